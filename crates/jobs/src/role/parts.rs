//! The roles of one group, seen as one: with all their packages, units, directories, resources and scripts.

use std::collections::BTreeSet;
use std::path::Path;

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::files;
use wolfpack_kinds::generic_service;
use wolfpack_types::valid_name;

use super::file::{self, Checks, Later, Scripts};
use super::text::quoted;
use super::{CHECKPOINTS, DEPENDS_ON, Instance, Values, set};

const PRELUDE: &str = "fail() { printf '%s\\n' \"$1\" >&2; exit 1; }\n";

/// The scripts of several roles as one. Each runs in a shell of its own, whose values come from variables
/// that no other script uses.
struct Joint<'a>(Vec<&'a Instance>);

impl Joint<'_> {
    fn variables(role: &Instance) -> impl Iterator<Item = (String, String)> {
        let lines =
            |all: &[String]| all.iter().fold(String::new(), |text, item| text + item + "\n");
        role.values.clone().into_iter().chain([
            ("WOLFPACK_UNITS".into(), lines(&role.units)),
            ("WOLFPACK_DATA".into(), lines(&role.data)),
        ])
    }

    fn values(&self) -> Values {
        let all = self.0.iter().enumerate();
        all.flat_map(|(number, role)| {
            Self::variables(role)
                .map(move |(name, value)| (format!("WOLFPACK_{number}_{name}"), value))
        })
        .collect()
    }

    fn script(&self, of: impl Fn(&Instance) -> Option<String>) -> String {
        let mut all = String::new();
        for (number, role) in self.0.iter().enumerate() {
            let Some(script) = of(role).filter(|script| !script.is_empty()) else { continue };
            all.extend(
                Self::variables(role)
                    .map(|(name, _)| format!("{name}=\"$WOLFPACK_{number}_{name}\" ")),
            );
            all += &format!("sh -ec {}\n", quoted(&[PRELUDE, &script].concat()));
        }
        all
    }
}

/// The scripts `convert` of these groups, and their environment. An empty parameter of that name turns one off.
pub(crate) fn conversion(roles: Vec<&Instance>) -> (String, Values) {
    let joint = Joint(roles.into_iter().flat_map(Instance::members).collect());
    (
        joint.script(|role| {
            role.values
                .get("convert")
                .is_none_or(|command| !command.is_empty())
                .then(|| role.later().convert)
        }),
        joint.values(),
    )
}

/// The parts of `role` that have a script `reconfigure` for a changed value, each with its former self.
pub(super) fn reconfigured<'a>(
    former: &'a Instance,
    role: &'a Instance,
) -> impl Iterator<Item = (&'a Instance, &'a Instance)> {
    role.members().filter_map(|new| {
        let old = former.members().find(|old| old.part == new.part && !old.is_replaced_by(new))?;
        let mut changed = new.values.keys().filter(|name| old.value(name) != new.value(name));
        changed.any(|name| new.reconfigures(name)).then_some((old, new))
    })
}

/// Their scripts for this node, and the environment. Configuration on a disk is only on the owner.
pub(crate) fn reconfiguration(
    former: &Instance,
    role: &Instance,
    node: &String,
    is_undo: bool,
) -> (String, Values) {
    let is_here = |part: &Instance| !part.replicated.is_empty() || role.nodes.first() == Some(node);
    let parts = reconfigured(former, role).filter(|(_, new)| is_here(new)).map(|(old, new)| {
        let (from, to) = if is_undo { (new, old) } else { (old, new) };
        let before = from.values.iter().map(|(name, was)| (format!("former_{name}"), was.clone()));
        Instance { values: to.values.clone().into_iter().chain(before).collect(), ..new.alone() }
    });
    let parts = Vec::from_iter(parts);
    let joint = Joint(parts.iter().collect());
    (joint.script(|part| Some(part.later().reconfigure)), joint.values())
}

fn mentions(script: &str, name: &str) -> bool {
    script.split(|c: char| !c.is_ascii_lowercase() && c != '_').any(|word| word == name)
}

pub(super) fn are_nested(a: &str, b: &str) -> bool {
    Path::new(a).starts_with(b) || Path::new(b).starts_with(a)
}

impl Instance {
    /// The group's first role, and its parts.
    pub fn members(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(&self.parts)
    }

    pub(super) fn alone(&self) -> Self {
        Self { parts: Vec::new(), ..self.clone() }
    }

    /// A script of today's role file. It is empty if that file is gone.
    fn of_today(&self, script: fn(Scripts) -> String) -> String {
        file::find(&self.role).map(|file| script(file.script)).unwrap_or_default()
    }

    /// The script that runs when the group's first role has become a plain server again.
    pub(crate) fn left(&self) -> String {
        self.of_today(|scripts| scripts.left)
    }

    /// Its script `leave` makes a plain server's files of the role's own.
    pub(crate) fn leaves_by_its_files(&self) -> bool {
        self.later().leave.contains("WOLFPACK_KEPT")
    }

    /// The script that names what a release before 0.5.0 has opened. It needs the values of [`Self::whole`].
    #[must_use]
    pub fn doors(&self) -> String {
        let doors = |role: &Self| (!role.is_closed).then(|| role.of_today(|scripts| scripts.doors));
        Joint(self.members().collect()).script(doors)
    }

    fn reconfigures(&self, name: &str) -> bool {
        mentions(&self.later().reconfigure, &format!("former_{name}"))
    }

    /// The script `configure` has used this value, runs only once, and no other one changes it.
    pub(super) fn has_configured(&self, name: &str) -> bool {
        mentions(&self.scripts.configure, name) && !self.reconfigures(name)
    }

    pub(super) fn find_part(&self, name: &str) -> Result<usize, String> {
        self.parts.iter().position(|role| role.part == name).ok_or_else(|| {
            let all = Vec::from_iter(self.parts.iter().map(|role| &*role.part)).join(", ");
            format!(
                "the group has no part '{name}'; beside its first role it has {}",
                if all.is_empty() { "none" } else { &all }
            )
        })
    }

    #[must_use]
    pub fn whole(&self) -> Self {
        self.beyond(None)
    }

    /// As one role, without what `other` has too.
    pub(crate) fn beyond(&self, other: Option<&Self>) -> Self {
        let others = || other.into_iter().flat_map(Self::members);
        let list = |of: fn(&Self) -> &Vec<String>| {
            let mut seen = BTreeSet::from_iter(others().flat_map(of));
            Vec::from_iter(self.members().flat_map(of).filter(|item| seen.insert(*item)).cloned())
        };
        let is_new = |role: &Self| {
            others().all(|other| other.part != role.part || other.is_replaced_by(role))
        };
        let is_changed = |role: &Self| others().all(|other| other.values != role.values);
        let joint = Joint(self.members().collect());
        let of_new = |of: fn(&Self) -> String| joint.script(|role| is_new(role).then(|| of(role)));
        let words = |of: fn(&Self) -> &str, between: &str| {
            let mut all = Vec::from_iter(
                self.members().filter(|role| is_new(role)).map(of).filter(|text| !text.is_empty()),
            );
            all.dedup();
            all.join(between)
        };
        let mut scripts = self.scripts.clone();
        scripts.prepare =
            joint.script(|role| is_changed(role).then(|| role.scripts.prepare.clone()));
        scripts.verify = of_new(|role| role.scripts.verify.clone());
        scripts.restore = of_new(|role| role.scripts.restore.clone());
        scripts.configure = of_new(|role| role.scripts.configure.clone());
        let files = self.members().flat_map(|role| role.files.clone());
        Self {
            packages: list(|role| &role.packages),
            users: list(|role| &role.users),
            units: list(|role| &role.units),
            data: list(|role| &role.data),
            replicated: list(|role| &role.replicated),
            listed: list(|role| &role.listed),
            programs: list(|role| &role.programs),
            files: files
                .filter(|(path, _)| others().all(|other| !other.files.contains_key(path)))
                .collect(),
            values: self.values.clone().into_iter().chain(joint.values()).collect(),
            scripts,
            checks: Some(Checks {
                inspect: joint.script(|role| {
                    (is_new(role) || role.data.is_empty() && is_changed(role))
                        .then(|| role.checks().inspect)
                }),
                needs: of_new(|role| role.checks().needs),
                test: of_new(|role| role.checks().test),
            }),
            later: Some(Later {
                confirm: of_new(|role| role.later().confirm),
                convert: of_new(|role| role.later().convert),
                leave: of_new(|role| role.later().leave),
                reconfigure: String::new(),
                try_login: of_new(|role| role.later().try_login),
            }),
            mount_options: words(|role| &role.mount_options, ","),
            changes: words(|role| &role.changes, "; "),
            note: words(|role| &role.note, " "),
            requests: self.all_requests(),
            parts: Vec::new(),
            ..self.clone()
        }
    }

    /// Other values have made another application of it, such as another version of PHP.
    pub(super) fn is_replaced_by(&self, other: &Self) -> bool {
        !self.units.is_empty()
            && !self.units.iter().any(|unit| other.units.contains(unit))
            && !self.data.iter().any(|path| other.data.contains(path))
    }

    /// With what several parts set at the address joined, and with the order that systemd had.
    fn all_requests(&self) -> Vec<Request> {
        let address = self.resource("address");
        let mut shared = Values::new();
        let mut all = Vec::new();
        for request in self.members().flat_map(|role| &role.requests) {
            match request {
                Request::ResourceSet { resource, set, .. } if *resource == address => {
                    for (key, value) in set {
                        let between = if key == CHECKPOINTS { ';' } else { ',' };
                        shared
                            .entry(key.clone())
                            .and_modify(|old| *old = format!("{old}{between}{value}"))
                            .or_insert_with(|| value.clone());
                    }
                }
                other => all.push(other.clone()),
            }
        }
        let names = self.resources();
        for request in self.members().flat_map(|role| &role.requests) {
            let Request::ResourceCreate { resource, depends_on, .. } = request else { continue };
            let more = self
                .found
                .order
                .iter()
                .filter(|(later, earlier)| later == resource && names.contains(earlier));
            let needs =
                Vec::from_iter(depends_on.iter().chain(more.map(|(_, earlier)| earlier)).cloned());
            if needs != *depends_on {
                all.push(set(resource, DEPENDS_ON, &needs.join(",")));
            }
        }
        // The probe port opens last, and closes first.
        let probe = self.resource(super::front::PROBE);
        if names.contains(&probe) {
            let others = all.iter().filter_map(|request| match request {
                Request::ResourceCreate { resource, group, .. }
                    if *group == self.name && *resource != probe =>
                {
                    Some(&**resource)
                }
                _ => None,
            });
            let needs = Vec::from_iter(others.chain([&*address])).join(",");
            all.push(set(&probe, DEPENDS_ON, &needs));
        }
        let listed = self.list_of_files();
        if !listed.is_empty() {
            let set = [(files::PATHS.into(), listed)].into();
            all.push(Request::GroupSet { group: self.name.clone(), set, expect: Values::new() });
        }
        all.into_iter().chain(shared.iter().map(|(key, value)| set(&address, key, value))).collect()
    }

    /// Name, type and properties of each resource but address and disk.
    pub(super) fn created(&self) -> impl Iterator<Item = (&String, &String, &Values)> {
        self.members().flat_map(|role| &role.requests).filter_map(|request| match request {
            Request::ResourceCreate { resource, kind, properties, .. } => {
                Some((resource, kind, properties))
            }
            _ => None,
        })
    }

    pub(super) fn resources(&self) -> Vec<String> {
        self.created().map(|(name, ..)| name.clone()).collect()
    }

    /// Resource, unit and check of each service.
    pub(super) fn services(&self) -> impl Iterator<Item = (&String, String, &str)> {
        self.created().filter_map(|(name, kind, properties)| {
            Some((
                name,
                unit_of(kind, properties)?,
                properties.get("check").map_or("", String::as_str),
            ))
        })
    }

    /// Whether the unit is that of a resource, and not one that the role disables.
    pub(crate) fn runs(&self, unit: &str) -> bool {
        self.services().any(|(_, own, _)| own == unit)
    }

    pub(super) fn list_of_files(&self) -> String {
        files::list(self.members().flat_map(|role| &role.listed).map(String::as_str))
    }

    /// What travels without a disk: checkpoints, and the list of files.
    pub(super) fn copied(&self) -> Vec<String> {
        let lists =
            self.members().flat_map(|role| &role.requests).filter_map(|request| match request {
                Request::ResourceCreate { properties: all, .. }
                | Request::ResourceSet { set: all, .. } => all.get(CHECKPOINTS),
                _ => None,
            });
        lists
            .flat_map(|list| list.split(';'))
            .map(str::trim)
            .filter(|path| !path.is_empty())
            .map(Into::into)
            .chain(self.members().flat_map(|role| role.listed.clone()))
            .collect()
    }

    /// All that travels with the group.
    pub(super) fn carried(&self) -> Vec<String> {
        self.members().flat_map(|role| role.data.clone()).chain(self.copied()).collect()
    }

    pub(crate) fn configuration(&self) -> impl Iterator<Item = String> {
        self.carried().into_iter().filter(|path| path.starts_with("/etc/"))
    }

    /// What a plain server starts at boot. A unit that is one of the role's files ends with the role.
    pub(crate) fn plain_units(&self) -> Vec<&String> {
        let runs = |unit: &&String| {
            self.found.enabled.contains(*unit)
                || self.runs(unit)
                || !self.replicated.is_empty() && unit.ends_with(".service")
        };
        self.units
            .iter()
            .filter(runs)
            .filter(|unit| !self.files.keys().any(|path| Path::new(path).ends_with(unit)))
            .collect()
    }

    /// Refuses names that are taken, and what another role has already.
    pub(super) fn check_room(
        &self,
        s: &ClusterStatus,
        others: &[Self],
        former: Option<&Self>,
    ) -> Result<(), String> {
        let members = Vec::from_iter(self.members().map(Self::alone));
        for (number, role) in members.iter().enumerate() {
            for other in &members[..number] {
                if let Some(what) = role.shared_with(other) {
                    let advice = if role.part == other.part {
                        "; 'wolfpack role set' changes a part, and --as names a second one"
                    } else {
                        ""
                    };
                    return Err(format!(
                        "{what} is in the group already, by its role {}{advice}",
                        other.role
                    ));
                }
                if role.part == other.part {
                    return Err(format!(
                        "the group has a part '{}' already; name this one with --as",
                        role.part
                    ));
                }
            }
        }
        let mut names = self.resources();
        match former {
            Some(former) => names.retain(|name| !former.resources().contains(name)),
            None => names.extend(["address", "data"].map(|name| self.resource(name))),
        }
        let groups = Vec::from_iter(
            [&self.name].into_iter().chain(&self.more_groups).filter(|_| former.is_none()).cloned(),
        );
        if let Some(name) =
            groups.iter().chain([&self.role]).chain(&names).find(|name| !valid_name(name))
        {
            return Err(format!(
                "'{name}' is too long, or has more than letters, digits, '-', '_' and '.'"
            ));
        }
        names.extend(groups.iter().skip(1).cloned());
        let among =
            |all: &[String], name: &str| all.iter().any(|own| own.eq_ignore_ascii_case(name));
        let taken = s.groups.iter().map(|g| &g.name).find(|name| among(&groups, name));
        if let Some(name) =
            taken.or_else(|| s.resources.iter().map(|r| &r.name).find(|name| among(&names, name)))
        {
            return Err(format!("'{name}' already exists; choose another name"));
        }
        for other in others.iter().filter(|other| former.is_none() || other.name != self.name) {
            let shared = if other.nodes.iter().any(|node| self.nodes.contains(node)) {
                self.whole().shared_with(&other.whole())
            } else {
                None
            };
            if let Some(what) =
                shared.or_else(|| (other.name == self.name).then(|| self.name.clone()))
            {
                return Err(format!(
                    "{what} belongs to group '{0}' until 'wolfpack role remove {0}'",
                    other.group_name(s)
                ));
            }
        }
        Ok(())
    }

    fn shared_with(&self, other: &Self) -> Option<String> {
        let unit = self.units.iter().find(|unit| other.units.contains(unit));
        let file = self.files.keys().find(|path| other.files.contains_key(*path));
        unit.or(file).cloned().or_else(|| {
            self.carried()
                .into_iter()
                .find(|own| other.carried().iter().any(|its| are_nested(own, its)))
        })
    }
}

pub(super) fn unit_of(kind: &str, properties: &Values) -> Option<String> {
    let unit = properties.get("unit")?;
    if kind != generic_service::NAME {
        return None;
    }
    Some(super::expand::with_ending(unit))
}

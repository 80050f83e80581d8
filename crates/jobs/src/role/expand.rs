//! Puts the values of one group into a role file. There is only substitution, and the choice of one case.

use std::collections::BTreeMap;
use std::path::Path;

use toml::{Spanned, Value};
use wolfpack_admin::api::Request;
use wolfpack_admin::files;
use wolfpack_admin::instances::NEEDS;
use wolfpack_admin::jobs::{NewRole, Storage};
use wolfpack_insight::declared::RESOURCE;
use wolfpack_kinds as kinds;
use wolfpack_kinds::domain::{Disk, Domain};
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::virtual_machine::DOMAIN;
use wolfpack_kinds::{generic_service, values};
use wolfpack_types::resource_type::ResourceType;
use wolfpack_types::valid_name;

use super::file::{Case, RoleFile, Text};
use super::front::has_clients;
use super::text::substitute;
use super::{Instance, READ, SERVERS, Values, disk, set};

type Fields = BTreeMap<String, Spanned<Value>>;

const BUILT_IN: [&str; 5] = ["name", "address", "host", "subnet", "source"];
/// Built in too, unless a parameter has this name.
const GROUP: &str = "group";
const OF_GUESTS: [&str; 5] = ["guest", "image", "image_format", "device", "storage"];
/// The resources that a role has without naming them.
const GIVEN: [&str; 2] = ["address", "data"];

pub(super) const START_GUARD: &str = "wolfpack-role.conf";

pub(super) fn start_guard_path(unit: &str) -> String {
    format!("/etc/systemd/system/{unit}.d/{START_GUARD}")
}

/// The drop-in that keeps a unit from starting outside the cluster, also before the resource exists and
/// after the package is gone. `is_replaced`: a keeper runs its server, so no node would obey a restart,
/// and that must not look like success.
fn start_guard(unit: &str, group: &str, is_replaced: bool) -> (String, String) {
    let permit = format!("/run/wolfpack/{}/%n", generic_service::PERMITS);
    let settings = if is_replaced {
        format!("AssertPathExists={permit}\nBefore=wolfpackd.service\n[Service]\nRestart=no")
    } else {
        format!("ConditionPathExists={permit}")
    };
    let content = format!(
        "# This unit belongs to group '{group}' of the cluster, which alone may start it.\n\
         [Unit]\n{settings}\n"
    );
    (start_guard_path(unit), content)
}

/// As `systemctl` reads a name.
pub(super) fn with_ending(unit: &str) -> String {
    let kinds = [
        "service",
        "socket",
        "timer",
        "path",
        "target",
        "mount",
        "automount",
        "slice",
        "scope",
        "swap",
        "device",
    ];
    let has_one = unit.rsplit_once('.').is_some_and(|(_, ending)| kinds.contains(&ending));
    if has_one { unit.into() } else { format!("{unit}.service") }
}

/// The values of [`OF_GUESTS`].
fn of_guest(new: &NewRole) -> Result<[String; 5], String> {
    let text = new.parameters.get(DOMAIN).map_or("", |text| text.expose());
    let domain = Domain::parse(text).map_err(|why| format!("--domain: {why}"))?;
    let (image, format, device, storage) =
        match (&new.storage, &domain.disks[..]) {
            (None, _) => ("", "", String::new(), "shared"),
            (Some(Storage::Disk { format: true, .. }), _) => {
                return Err("a guest needs no file system; leave out --format".into());
            }
            (Some(_), [Disk { path: Some(image), format, .. }, rest @ ..])
                if rest.iter().all(|disk| disk.path.is_some()) =>
            {
                (&**image, &**format, format!("/dev/wolfpack/{}-data", new.group), "group")
            }
            (Some(_), _) => return Err(
                "only disks that are files or devices can be copied; leave out --mirror and --disk"
                    .into(),
            ),
        };
    Ok([&domain.name, image, format, &device, storage].map(Into::into))
}

fn is_plain_path(path: &str) -> bool {
    path.strip_prefix('/')
        .is_some_and(|p| p.split('/').all(|part| !["", ".", ".."].contains(&part)))
}

impl RoleFile {
    /// Finds the mistakes that do not depend on values.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut values: Values = BUILT_IN.map(|name| (name.into(), "x".into())).into();
        values
            .extend(OF_GUESTS.iter().filter(|_| self.guest).map(|&name| (name.into(), "x".into())));
        self.list(
            self.parameter.values().flat_map(|p| p.default.iter().chain(&p.without_disk)),
            &values,
        )?;
        for (name, parameter) in &self.parameter {
            if parameter.detected && (parameter.default.is_none() || self.script.detect.is_empty())
            {
                return Err(self.wrong(name, "'detected' needs a default, and the script 'detect'"));
            }
            let text = name.get_ref();
            let plain =
                !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
            if !plain || values.insert(text.clone(), "x".into()).is_some() {
                let taken = BUILT_IN.join(", ");
                let why =
                    format!("a parameter's name has only a to z and '_', and is none of {taken}");
                return Err(self.wrong(name, &why));
            }
        }
        values.insert(GROUP.into(), "x".into());
        let lists = [
            &self.packages,
            &self.users,
            &self.disable,
            &self.data,
            &self.configuration,
            &self.replicated,
        ]
        .into_iter()
        .flatten();
        let single = [&self.mount_options, &self.changes, &self.note, &self.read_address]
            .into_iter()
            .flatten();
        self.list(lists.chain(single).chain(self.file.keys()).chain(self.file.values()), &values)?;
        self.check_cases(&values)?;
        let mut known = GIVEN.to_vec();
        for (name, fields) in self.resources() {
            let given = self.fields(fields, &values)?;
            if !valid_name(name.get_ref()) || known.contains(&name.get_ref().as_str()) {
                return Err(self.wrong(name, "this name of a resource is invalid or taken"));
            }
            let kind =
                given.get("type").ok_or_else(|| self.wrong(name, "the resource needs 'type'"))?;
            for (key, field) in fields {
                let is_common =
                    ["type", "depends_on", "every"].iter().chain(&RESOURCE).any(|k| k == key);
                let has = kinds::built_in(kind)
                    .is_none_or(|s| s.properties.iter().any(|p| p.name == *key));
                if !is_common && !has {
                    return Err(self.wrong(field, &format!("type {kind} has no property '{key}'")));
                }
            }
            let mut needs = given.get("depends_on").into_iter().flat_map(|all| all.split(','));
            if let Some(unknown) = needs.find(|need| !known.contains(need)) {
                let why =
                    format!("'{unknown}' is none of the resources before it: {}", known.join(", "));
                return Err(self.wrong(&fields["depends_on"], &why));
            }
            known.push(name.get_ref());
        }
        Ok(())
    }

    fn check_cases(&self, values: &Values) -> Result<(), String> {
        for (condition, case) in &self.when {
            let parts = condition.get_ref().split_once('=');
            if !parts.is_some_and(|(name, _)| self.parameter.contains_key(name)) {
                return Err(self.wrong(condition, "expected PARAMETER=VALUE"));
            }
            let lists = case.packages.iter().chain(&case.data).flatten();
            let files = case.file.iter().flat_map(|files| files.keys().chain(files.values()));
            self.list(lists.chain(files).chain(&case.changes).chain(&case.note), values)?;
        }
        Ok(())
    }

    /// The first one in the file that applies.
    fn case(&self, values: &Values) -> Option<&Case> {
        let holds = |(name, value): (&str, &str)| values.get(name).is_some_and(|v| v == value);
        let all = self.when.iter().filter(|(c, _)| c.get_ref().split_once('=').is_some_and(holds));
        all.min_by_key(|(condition, _)| condition.span().start).map(|(_, case)| case)
    }

    /// In the order of the file.
    fn resources(&self) -> Vec<(&Text, &Fields)> {
        let mut all: Vec<_> = self.resource.iter().collect();
        all.sort_by_key(|(name, _)| name.span().start);
        all
    }

    fn fill(&self, text: Option<&Text>, values: &Values) -> Result<String, String> {
        let Some(text) = text else { return Ok(String::new()) };
        substitute(text.get_ref(), values).map_err(|why| self.wrong(text, &why))
    }

    /// One parameter may stand for several items, separated by commas, or for none.
    fn list<'a>(
        &self,
        texts: impl IntoIterator<Item = &'a Text>,
        values: &Values,
    ) -> Result<Vec<String>, String> {
        let all: Result<Vec<_>, _> =
            texts.into_iter().map(|t| self.fill(Some(t), values)).collect();
        let all = all?.join(",");
        Ok(all.split(',').map(str::trim).filter(|item| !item.is_empty()).map(Into::into).collect())
    }

    /// Empty ones are left out.
    fn fields(&self, fields: &Fields, values: &Values) -> Result<Values, String> {
        let mut all = Values::new();
        for (key, field) in fields {
            let text = match field.get_ref() {
                Value::String(text) => Some(text.clone()),
                plain @ (Value::Integer(_) | Value::Boolean(_)) => Some(plain.to_string()),
                Value::Array(items) => items
                    .iter()
                    .map(Value::as_str)
                    .collect::<Option<Vec<_>>>()
                    .map(|all| all.join(",")),
                _ => None,
            };
            let text =
                text.ok_or_else(|| "expected a text, a whole number, true, false or names".into());
            let value =
                text.and_then(|t| substitute(&t, values)).map_err(|why| self.wrong(field, &why))?;
            if !value.is_empty() {
                all.insert(key.clone(), value);
            }
        }
        Ok(all)
    }

    fn values(&self, new: &NewRole, source: String, part: &str) -> Result<Values, String> {
        let [address, host, subnet] = self.addresses(&new.address)?;
        let name =
            if part.is_empty() { new.group.clone() } else { format!("{}-{part}", new.group) };
        let prefix = if part.is_empty() { String::new() } else { format!("{part}.") };
        let built_in = [name, address, host, subnet, source];
        let mut all: Values = BUILT_IN.map(String::from).into_iter().zip(built_in).collect();
        all.insert(GROUP.into(), new.group.clone());
        if let Some(name) = new.parameters.keys().find(|n| {
            !(self.parameter.contains_key(n.as_str()) || part.is_empty() && self.is_of_front(n))
        }) {
            return Err(format!(
                "there is no parameter '{name}'; see 'wolfpack role show {}'",
                new.role
            ));
        }
        for (name, parameter) in &self.parameter {
            let name = name.get_ref();
            let special =
                if new.storage.is_none() { parameter.without_disk.as_ref() } else { None };
            let default = special
                .or(parameter.default.as_ref())
                .filter(|text| text.get_ref() != "${subnet}" || has_clients(&all["subnet"]));
            let value = match (new.parameters.get(name), default) {
                (Some(given), _) => given.expose().to_owned(),
                (None, Some(default)) => self.fill(Some(default), &all)?,
                (None, None) => {
                    return Err(format!("add --set {prefix}{name}=VALUE: {}", parameter.about));
                }
            };
            if value.contains(char::is_control) && !(self.guest && name == DOMAIN) {
                return Err(format!("parameter '{name}' has a control character"));
            }
            all.insert(name.clone(), value);
        }
        if self.guest {
            all.extend(OF_GUESTS.map(String::from).into_iter().zip(of_guest(new)?));
        }
        Ok(all)
    }

    /// `part`: empty for the first role of a group.
    pub(super) fn expand(
        &self,
        new: &NewRole,
        nodes: Vec<String>,
        part: &str,
    ) -> Result<Instance, String> {
        let values = self.values(new, nodes.first().cloned().unwrap_or_default(), part)?;
        let usual = Case::default();
        let case = self.case(&values).unwrap_or(&usual);
        let scripts = case.script.as_ref().unwrap_or(&self.script);
        let (on_disk, without): (&[Text], &[Text]) = if new.storage.is_some() {
            (&self.configuration, &[])
        } else {
            (&[], &self.configuration)
        };
        let mut role = Instance {
            part: part.into(),
            is_closed: true,
            programs: self.programs.clone(),
            later: Some(scripts.later()),
            role: new.role.to_lowercase(),
            name: new.group.clone(),
            is_guest: self.guest,
            nodes,
            packages: self.list(case.packages.as_ref().unwrap_or(&self.packages), &values)?,
            users: self.list(&self.users, &values)?,
            units: self
                .list(&self.disable, &values)?
                .iter()
                .map(|unit| with_ending(unit))
                .collect(),
            data: self.directories(
                &[on_disk, case.data.as_ref().unwrap_or(&self.data)].concat(),
                &values,
            )?,
            replicated: self.list(&self.replicated, &values)?,
            read_address: self.fill(self.read_address.as_ref(), &values)?,
            scripts: scripts.clone(),
            checks: Some(scripts.checks()),
            changes: self.fill(case.changes.as_ref().or(self.changes.as_ref()), &values)?,
            note: self.fill(case.note.as_ref().or(self.note.as_ref()), &values)?,
            front: new
                .parameters
                .iter()
                .filter(|(name, _)| self.is_of_front(name))
                .map(|(name, value)| (name.clone(), value.expose().into()))
                .collect(),
            values,
            ..Instance::default()
        };
        role.mount_options = disk::options(self.list(&self.mount_options, &role.values)?, &role);
        for (path, content) in case.file.as_ref().unwrap_or(&self.file) {
            let filled = self.fill(Some(path), &role.values)?;
            if !is_plain_path(&filled) {
                return Err(
                    self.wrong(path, &format!("'{filled}' is no absolute path without '..'"))
                );
            }
            role.files.insert(filled, self.fill(Some(content), &role.values)?);
        }
        role.listed = self.directories(without, &role.values)?;
        for text in &self.files {
            role.listed.extend(files::items(&self.fill(Some(text), &role.values)?).map(Into::into));
        }
        files::check(files::PATHS, &role.listed.join(";"))?;
        self.add_resources(role, new.storage.is_some())
    }

    fn add_resources(&self, mut role: Instance, has_disk: bool) -> Result<Instance, String> {
        for (name, fields) in self.resources() {
            let fields = self.fields(fields, &role.values)?;
            role.add(name.get_ref(), fields, has_disk).map_err(|why| self.wrong(name, &why))?;
        }
        if !role.replicated.is_empty() {
            let services = role.units.iter().filter(|unit| unit.ends_with(".service"));
            let guards = services.map(|unit| start_guard(unit, &role.name, !role.runs(unit)));
            role.files.extend(Vec::from_iter(guards));
        }
        if self.address_last {
            let own = role.requests.iter().filter_map(|request| match request {
                Request::ResourceCreate { resource, group, .. } if *group == role.name => {
                    Some(&**resource)
                }
                _ => None,
            });
            let all: Vec<&str> = own.collect();
            role.requests.push(set(&role.resource("address"), "depends_on", &all.join(",")));
        }
        role.add_probes()?;
        role.note = role.for_clients(&role.note);
        if !role.read_address.is_empty() {
            role.more_groups.push(role.resource(READ));
        }
        Ok(role)
    }

    fn directories(&self, data: &[Text], values: &Values) -> Result<Vec<String>, String> {
        let mut all: Vec<String> = Vec::new();
        for item in data {
            for path in self.list([item], values)? {
                let path = path.trim_end_matches('/');
                let nested =
                    |o: &String| Path::new(o).starts_with(path) || Path::new(path).starts_with(o);
                if !is_plain_path(path) || path.contains('=') || all.iter().any(nested) {
                    let why =
                        "must be an absolute path without '..' and '=', apart from the other ones";
                    return Err(self.wrong(item, &format!("directory '{path}' {why}")));
                }
                all.push(path.into());
            }
        }
        Ok(all)
    }
}

impl Instance {
    fn own_resource(&self, name: &str) -> String {
        if self.part.is_empty() || GIVEN.contains(&name) {
            self.resource(name)
        } else {
            self.resource(&format!("{}-{name}", self.part))
        }
    }

    /// The group that runs on every node, which is made for its first resource.
    fn servers(&mut self) -> String {
        let group = self.resource(SERVERS);
        if self.more_groups.is_empty() {
            self.more_groups.push(group.clone());
            let every = Some(self.nodes.join(","));
            let set = [(NEEDS.into(), group.clone())].into();
            self.requests.extend([
                Request::GroupCreate { group: group.clone(), preferred: Vec::new(), every },
                Request::GroupSet { group: self.name.clone(), set, expect: Values::new() },
            ]);
        }
        group
    }

    fn add(&mut self, name: &str, mut fields: Values, has_disk: bool) -> Result<(), String> {
        let resource = self.own_resource(name);
        let kind = fields.remove("type").unwrap_or_default();
        let needs = fields.remove("depends_on").unwrap_or_default();
        let group = match fields.remove("every").as_deref() {
            Some("true") => self.servers(),
            Some("false") | None => self.name.clone(),
            Some(_) => return Err("'every' is true or false".into()),
        };
        let is_instance = group != self.name;
        let has =
            |need: &&str| !(is_instance && GIVEN.contains(need) || *need == "data" && !has_disk);
        let needs = needs.split_terminator(',').filter(has);
        let depends_on = needs.map(|need| self.own_resource(need)).collect();
        if is_instance && kind == generic_service::NAME {
            self.run_everywhere(&mut fields);
        }
        let (policy, mut properties): (Values, Values) =
            fields.into_iter().partition(|(key, _)| RESOURCE.contains(&key.as_str()));
        for known in kinds::built_in(&kind).iter().flat_map(|schema| &schema.properties) {
            if let Some(value) = properties.get_mut(&*known.name) {
                *value = values::property(&known.name, &known.value, value);
            }
        }
        if let Some(unit) = properties
            .get_mut("unit")
            .filter(|unit| kind == generic_service::NAME && unit.contains('.'))
        {
            *unit = with_ending(unit);
        }
        let known =
            ResourceType::parse(&kind).ok_or_else(|| format!("'{kind}' is no resource type"))?;
        let own = outside::without(&properties);
        kinds::validate(known, &own)?;
        if kind == generic_service::NAME {
            let unit = generic_service::read(&own).map_err(|e| e.to_string())?.unit;
            self.files.extend([start_guard(&unit, &self.name, false)]);
            self.units.retain(|disabled| *disabled != unit);
            self.units.push(unit);
        }
        let settings: Vec<_> =
            policy.iter().map(|(key, value)| set(&resource, key, value)).collect();
        self.requests.push(Request::ResourceCreate {
            resource,
            group,
            kind,
            properties,
            depends_on,
        });
        self.requests.extend(settings);
        Ok(())
    }
}

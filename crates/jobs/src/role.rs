//! Roles: files that describe an application, and the plans that make a group of them, check it, change
//! it and remove it.

pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod create;
pub(crate) mod detect;
mod difference;
mod disk;
mod draft;
mod everywhere;
mod expand;
pub mod file;
mod fitness;
mod front;
mod guest;
mod migrate;
mod moving;
mod neighbours;
mod parts;
pub(crate) mod remove;
#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, GroupStatus, NodeState, Request, ResourceStatus};
use wolfpack_admin::jobs::{NewRole, Order};

use self::file::{Checks, Later, Scripts};
pub(crate) use self::neighbours::survey_of;
pub(crate) use self::parts::{conversion, reconfiguration};
use crate::goal::resources;
use crate::job::{Action, Facts, Job, Step};
use crate::machine::Script;
use crate::step::role_of;

type Values = BTreeMap<String, String>;

const CHECKPOINTS: &str = "checkpoints";
const DEPENDS_ON: &str = "depends_on";
const OWNERS: &str = "possible_owners";
/// What follows a role's name in those of its groups on every node and with the standby.
const SERVERS: &str = "servers";
const READ: &str = "read";

/// A role with the values of one group. The database keeps it, so that a later change of the file
/// does not change what `role remove` cleans up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Instance {
    pub role: String,
    /// That of the group at its creation.
    pub name: String,
    pub(crate) group_id: Option<String>,
    /// The possible owners. The first one has the data.
    pub nodes: Vec<String>,
    pub values: BTreeMap<String, String>,
    pub packages: Vec<String>,
    pub users: Vec<String>,
    /// Those of its resources, and those that it disables.
    pub(crate) units: Vec<String>,
    pub data: Vec<String>,
    /// Directories that the application copies by itself.
    #[serde(default)]
    pub replicated: Vec<String>,
    /// Its part of the group's list of files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    listed: Vec<String>,
    /// Its other groups, in the order of their start.
    #[serde(default)]
    pub(crate) more_groups: Vec<String>,
    #[serde(default)]
    read_address: String,
    /// The parameters that no role file names.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    front: Values,
    #[serde(default)]
    pub(crate) is_guest: bool,
    /// Content by path, for every node.
    pub files: BTreeMap<String, String>,
    pub(crate) scripts: Scripts,
    /// None: 0.2.0 has stored the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) checks: Option<Checks>,
    mount_options: String,
    changes: String,
    note: String,
    /// What creates the role's own resources.
    requests: Vec<Request>,
    /// None: 0.2.0 has stored the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) later: Option<Later>,
    #[serde(default)]
    programs: Vec<String>,
    /// Its name within the group. The group's first role has none.
    #[serde(default)]
    pub part: String,
    /// The roles that were added to this one.
    #[serde(default)]
    pub parts: Vec<Self>,
    #[serde(default)]
    found: Found,
    /// At its creation it has admitted only those whom the command named.
    #[serde(default)]
    is_closed: bool,
}

/// What the server had when the group's applications moved in.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Found {
    /// The units that started at boot.
    enabled: BTreeSet<String>,
    /// Pairs of resources whose first one systemd starts after the second.
    order: BTreeSet<(String, String)>,
    /// The neighbours that the administrator has left outside.
    ignored: BTreeSet<String>,
}

impl Instance {
    /// Its group, which may have been renamed.
    #[must_use]
    pub fn group<'a>(&self, s: &'a ClusterStatus) -> Option<&'a GroupStatus> {
        s.groups
            .iter()
            .find(|g| self.group_id.as_ref().map_or(g.name == self.name, |id| g.id == *id))
    }

    /// The names of all its groups that exist.
    #[must_use]
    pub fn groups<'a>(&self, s: &'a ClusterStatus) -> Vec<&'a String> {
        let more = s.groups.iter().filter(|g| self.more_groups.contains(&g.name));
        self.group(s).into_iter().chain(more).map(|g| &g.name).collect()
    }

    /// For a group that 0.2.0 has made, those of today's role file.
    #[must_use]
    pub fn checks(&self) -> Checks {
        self.checks
            .clone()
            .or_else(|| Some(file::find(&self.role).ok()?.script.checks()))
            .unwrap_or_default()
    }

    fn later(&self) -> Later {
        self.later
            .clone()
            .or_else(|| Some(file::find(&self.role).ok()?.script.later()))
            .unwrap_or_default()
    }

    #[must_use]
    pub fn group_name<'a>(&'a self, s: &'a ClusterStatus) -> &'a String {
        self.group(s).map_or(&self.name, |g| &g.name)
    }

    /// The group's `address` or `data`, as the cluster has it now.
    fn given<'a>(&self, s: &'a ClusterStatus, name: &str) -> Option<&'a ResourceStatus> {
        s.resources.iter().find(|r| r.name == self.resource(name))
    }

    /// The possible owners as they are now, the owner first. `s` must have the policies.
    #[must_use]
    pub fn owners(&self, s: &ClusterStatus) -> Vec<String> {
        let Some(group) = self.group(s) else { return Vec::new() };
        let may_own = |node: &String| {
            let mut lists = resources(s, &group.name).filter_map(|r| r.policy.get(OWNERS));
            let mut mirrors = s.mirrors.iter().filter(|m| m.group.as_ref() == Some(&group.name));
            lists.all(|list| list.is_empty() || list.split(',').any(|owner| owner == node))
                && mirrors.all(|m| m.copies.iter().any(|copy| copy.node == *node))
        };
        let present = s.nodes.iter().filter(|n| n.state != NodeState::Evicted);
        let mut all = Vec::from_iter(present.map(|n| n.name.clone()).filter(may_own));
        all.sort_by_key(|node| group.owner.as_ref() != Some(node));
        all
    }

    /// Those that a node has reported with this state, such as `enabled`.
    pub(crate) fn units_in(&self, facts: &Facts, state: &str) -> Vec<String> {
        let has = |unit: &&String| {
            facts
                .get(&format!("unit {unit}"))
                .is_some_and(|all| all.split(' ').any(|word| word == state))
        };
        self.units.iter().filter(has).cloned().collect()
    }

    /// Whether the administrator has left this path outside the group, by `--ignore`.
    #[must_use]
    pub fn ignores(&self, path: &Path) -> bool {
        self.found.ignored.iter().any(|name| name.starts_with('/') && path.starts_with(name))
    }

    fn has_disk(&self) -> bool {
        !self.data.is_empty()
            || self.is_guest && self.values.get("device").is_some_and(|device| !device.is_empty())
    }

    /// A socket, path or timer that is only disabled. Those come and go with updates of a package.
    fn may_lack(&self, unit: &str) -> bool {
        let runs_it = |request: &Request| matches!(request, Request::ResourceCreate { properties, .. } if properties.values().any(|v| v == unit));
        !unit.ends_with(".service") && !self.requests.iter().any(runs_it)
    }

    pub(crate) fn resource(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    #[must_use]
    pub fn mount_point(&self) -> String {
        format!("/srv/wolfpack/{}", self.name)
    }

    fn inspection(&self) -> impl Iterator<Item = Step> {
        let inspect =
            |node: &String| Step::run(node, "check packages, users and units", Script::Inspect);
        self.nodes.iter().map(inspect).chain([Step::silent(Action::Decide)])
    }

    fn preparation(&self, node: &str) -> Step {
        let says = if self.units.is_empty() {
            "write the role's files".into()
        } else {
            format!("let only the cluster start {}", self.units.join(", "))
        };
        Step::run(node, says, Script::Prepare)
    }
}

fn find<'a>(s: &ClusterStatus, roles: &'a [Instance], group: &str) -> Result<&'a Instance, String> {
    let unknown = || format!("no group '{group}' was made from a role; see 'wolfpack role list'");
    roles.iter().find(|role| role.group_name(s) == group).ok_or_else(unknown)
}

pub(crate) fn is_member(s: &ClusterStatus, node: &str) -> bool {
    s.nodes.iter().any(|n| n.name == node && matches!(n.state, NodeState::Up | NodeState::Paused))
}

pub(crate) fn check_members(s: &ClusterStatus, nodes: &[String]) -> Result<(), String> {
    match nodes.iter().find(|node| !is_member(s, node)) {
        Some(node) if s.nodes.iter().any(|n| n.name == *node) => {
            Err(format!("node '{node}' is down; start it, or evict it"))
        }
        Some(node) => Err(format!("there is no node '{node}'; see 'wolfpack node list'")),
        None => Ok(()),
    }
}

/// What the orders have in common that may move an application in.
pub(crate) fn wish(order: &Order) -> Option<NewRole> {
    Some(match order.clone() {
        Order::RoleCreate(new) => new,
        Order::RoleAdd { group, part: p } => NewRole {
            role: p.role,
            group,
            storage: p.storage,
            existing_data: p.existing_data,
            from: p.from,
            parameters: p.parameters,
            with: p.with,
            ignore: p.ignore,
            ..NewRole::default()
        },
        Order::RoleSet { group, change: c } => NewRole {
            role: String::new(),
            group,
            address: c.address.unwrap_or_default(),
            network: c.network,
            nodes: c.nodes,
            storage: c.storage,
            existing_data: c.existing_data,
            from: c.from,
            parameters: c.parameters,
            with: c.with,
            ignore: c.ignore,
        },
        _ => return None,
    })
}

/// Goes on when all nodes are inspected. `s` must have the policies.
pub(crate) fn decide(s: &ClusterStatus, job: &mut Job) -> Result<(), String> {
    let mut role = role_of(job)?.clone();
    let Some(wish) = wish(&job.asked.order) else {
        let repair = matches!(job.asked.order, Order::RoleCheck { repair: true, .. });
        return check::decide(s, &role, repair, job);
    };
    if let Some(former) = &mut job.former {
        // A reinstalled node has its old name, and is prepared like a new one.
        let files = former.whole().files;
        let is_prepared = |facts: &Facts| {
            files.is_empty() || files.keys().any(|path| facts.contains_key(&format!("file {path}")))
        };
        former
            .nodes
            .retain(|node| *node == role.nodes[0] || job.facts.get(node).is_none_or(is_prepared));
    }
    neighbours::learn(&mut role, job);
    job.role = Some(role.clone());
    let entering = role.beyond(job.former.as_ref());
    let mut problems = fitness::differences(&role.whole(), &job.facts);
    problems.extend(disk::problems(s, &entering, &wish, &job.facts));
    problems.extend(guest::problems(s, &entering, &wish, &job.facts));
    problems.extend(neighbours::problems(&entering, &wish, job));
    if !problems.is_empty() {
        return Err(format!("nothing was changed:\n{}", problems.join("\n")));
    }
    match job.former.clone() {
        Some(former) => change::decide(s, (&former, &role), &wish, job),
        None => create::decide(s, &role, &wish, job),
    }
    Ok(())
}

pub(crate) fn set(resource: &str, property: &str, value: &str) -> Request {
    let set = [(property.into(), value.into())].into();
    Request::ResourceSet { resource: resource.into(), set, expect: BTreeMap::new() }
}

pub(crate) const fn together(changes: Vec<Request>, dry_run: bool) -> Request {
    Request::ConfigApply { changes, dry_run, text: None }
}

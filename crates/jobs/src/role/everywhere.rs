//! A server without data runs on every node, so that only its address moves.

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::instances::NEEDS;
use wolfpack_admin::jobs::NewRole;

use super::text::replace_address;
use super::{Instance, SERVERS, Values, set};
use crate::goal::Goal;
use crate::job::{Action, Duty, Step};

/// The parameter of such roles.
const EVERYWHERE: &str = "everywhere";
const DRAIN: &str = "drain_ms";
/// For so long the former owner serves the connections that are open at a move.
const DRAIN_MS: &str = "60000";

impl Instance {
    pub(super) fn is_everywhere(&self) -> bool {
        self.value(EVERYWHERE) == "true"
            && self.replicated.is_empty()
            && !self.more_groups.is_empty()
    }

    /// Adapts the fields of a service that gets an instance on every node.
    pub(super) fn run_everywhere(&mut self, fields: &mut Values) {
        // No move waits for its stop.
        fields.entry(DRAIN.into()).or_insert_with(|| "0".into());
        // At the group's address, each instance would ask the owner's.
        if let Some(check) = fields.get_mut("check") {
            let address = self.value("address");
            let loopback = if address.contains(':') { "::1" } else { "127.0.0.1" };
            *check = replace_address(check, address, loopback);
        }
        self.requests.push(set(&self.resource("address"), DRAIN, DRAIN_MS));
    }

    /// Why the server of this first role must run on the owner alone.
    fn needs_one_owner(&self, order: &NewRole, former: Option<&Self>) -> Option<&str> {
        if order.storage.is_some() {
            Some("the group has a disk")
        } else if self.parts.iter().any(|part| part.created().next().is_some()) {
            Some("the group's other applications run on the owner alone")
        } else if self.lacks_address() || !self.front.is_empty() {
            Some("the group's address is not announced on its network")
        } else if former.is_some_and(|former| !former.is_everywhere()) {
            Some("that is chosen when the group is created")
        } else {
            None
        }
    }

    /// Gives up what the group does not allow.
    pub(super) fn fit(mut self, order: &NewRole, former: Option<&Self>) -> Result<Self, String> {
        let on_the_owner = |role: &Self| {
            let changed = [(EVERYWHERE.into(), "false".to_owned().into())].into();
            role.again(&order.address, order.storage.clone(), changed)
        };
        for part in self.parts.iter_mut().filter(|part| part.is_everywhere()) {
            *part = on_the_owner(part)?;
        }
        if self.is_everywhere()
            && let Some(why) = self.needs_one_owner(order, former)
        {
            if order.parameters.contains_key(EVERYWHERE) {
                return Err(format!("the server cannot run on every node: {why}"));
            }
            self = on_the_owner(&self)?;
        }
        Ok(self)
    }
}

/// A server that has run on every node returns to its group, as when that gets a disk. Returns the steps
/// that precede the change, the first requests of the change, and those of its undo.
pub(super) fn retreat(
    s: &ClusterStatus,
    former: &Instance,
    role: &Instance,
) -> (Vec<Step>, [Vec<Request>; 2]) {
    let servers = former.resource(SERVERS);
    let Some(group) = role.group(s) else {
        return Default::default();
    };
    if !former.is_everywhere() || role.is_everywhere() {
        return Default::default();
    }
    let needs = |all: &[String]| Request::GroupSet {
        group: group.name.clone(),
        set: [(NEEDS.into(), all.join(","))].into(),
        expect: Values::new(),
    };
    let moved = |to: &String| {
        let all = s.resources.iter().filter(|resource| resource.group == servers);
        Vec::from_iter(all.flat_map(|r| {
            let creation = Request::ResourceCreate {
                resource: r.name.clone(),
                group: to.clone(),
                kind: r.kind.clone(),
                properties: r.properties.clone(),
                depends_on: Vec::new(),
            };
            [Request::ResourceDelete { resource: r.name.clone(), force: false }, creation]
        }))
    };
    let others = Vec::from_iter(group.needs.iter().filter(|need| **need != servers).cloned());
    let stop = vec![needs(&others), Request::GroupOffline { group: servers.clone() }];
    let restart = vec![Request::GroupOnline { group: servers.clone() }, needs(&group.needs)];
    let says = "stop the server on every node; it runs on the owner alone from now on, and the outage begins";
    let step = Step::change(says, stop, Goal::Offline(servers.clone()))
        .undone_by(Step::silent(Action::Change(restart, None)).with(Duty::Vital));
    let mut forward = moved(&group.name);
    forward.push(Request::GroupDelete { group: servers.clone() });
    let every = Some(former.nodes.join(","));
    let mut backward =
        vec![Request::GroupCreate { group: servers.clone(), preferred: Vec::new(), every }];
    backward.extend(moved(&servers));
    (vec![step], [forward, backward])
}

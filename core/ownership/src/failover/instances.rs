//! Keeps instances like their definitions, gives each to its node, and has groups follow a standby.

use wolfpack_admin::instances;
use wolfpack_admin::replica::Role;
use wolfpack_database::instances::counterpart;
use wolfpack_database::properties::Texts;
use wolfpack_database::{Database, is_down, new_group};
use wolfpack_types::event::Cause;
use wolfpack_types::objects::{Group, Resource, Wanted};
use wolfpack_types::policy::{Choice, Decision, Placing};
use wolfpack_types::update::{Object, PropertyChange, Update};
use wolfpack_types::{GroupId, NodeId, ResourceId};

use super::Planner;

/// The instance that a resource should have on a node.
fn derived(database: &Database, of: &Resource, node: NodeId) -> Resource {
    let ids =
        |ids: &Vec<ResourceId>| ids.iter().map(|id| ResourceId(counterpart(id.0, node))).collect();
    Resource {
        id: ResourceId(counterpart(of.id.0, node)),
        name: instances::name(&of.name, &database.node_name(node)),
        group: GroupId(counterpart(of.group.0, node)),
        depends_on: ids(&of.depends_on),
        any_of: of.any_of.iter().map(ids).collect(),
        placing: Placing { possible_owners: [node].into(), ..of.placing },
        ..of.clone()
    }
}

fn difference(object: Object, is: &Texts, wanted: &Texts) -> Option<Update> {
    let text = |all: &Texts, name| all.get(name).cloned().unwrap_or_default();
    let names = wanted.keys().chain(is.keys().filter(|name| !wanted.contains_key(*name)));
    let all = names.map(|name| PropertyChange {
        name: name.clone(),
        was: text(is, name),
        value: text(wanted, name),
    });
    let changes: Vec<_> = all.filter(|change| change.was != change.value).collect();
    (!changes.is_empty()).then_some(Update::SetProperties { object, changes })
}

/// The next update that makes an instance's resource like its definition.
fn next_change(database: &Database, wanted: Resource) -> Option<Update> {
    let Some(is) = database.resources().get(&wanted.id) else {
        return Some(Update::CreateResource(wanted));
    };
    if is.wanted != wanted.wanted {
        return Some(Update::SetResourceWanted { resource: is.id, wanted: wanted.wanted });
    }
    let same = (&is.properties, is.policy, &is.placing, &is.depends_on, &is.any_of)
        == (&wanted.properties, wanted.policy, &wanted.placing, &wanted.depends_on, &wanted.any_of);
    if same || wanted.depends_on.iter().any(|id| !database.resources().contains_key(id)) {
        return None;
    }
    difference(
        Object::Resource(is.id),
        &database.all_properties(is),
        &database.all_properties(&wanted),
    )
}

impl<'a> Planner<'a> {
    /// What depends on another of these updates is left to the next plan.
    fn propose(&mut self, updates: impl IntoIterator<Item = Update>) {
        let database = self.s.database;
        self.plan
            .updates
            .extend(updates.into_iter().filter(|update| database.check_one(update).is_ok()));
    }

    pub(super) fn definition(&mut self, group: &Group) {
        let database = self.s.database;
        for node in database.instance_nodes(group.id) {
            let id = GroupId(counterpart(group.id.0, node));
            let Some(instance) = database.groups().get(&id) else {
                let name = instances::name(&group.name, &database.node_name(node));
                self.propose([Update::CreateGroup(new_group(id, &name, vec![node]))]);
                continue;
            };
            let inherited = |g: &Group| {
                let mut all = database.group_properties(g);
                all.retain(|name, _| ["priority", "maintenance"].contains(&name.as_str()));
                all
            };
            self.propose(difference(Object::Group(id), &inherited(instance), &inherited(group)));
            let wanted = group.wanted;
            self.propose(
                (instance.wanted != wanted).then_some(Update::SetGroupWanted { group: id, wanted }),
            );
            let resources = database.resources_in(group.id);
            self.propose(
                resources.filter_map(|r| next_change(database, derived(database, r, node))),
            );
        }
    }

    pub(super) fn instance(&mut self, group: &'a Group, node: NodeId) {
        let s = self.s;
        let database = self.s.database;
        let present = group.owner.filter(|&owner| s.view.has(owner));
        let is_defined = database.instance_nodes(database.definition(group).id).contains(&node);
        for r in database.resources_in(group.id) {
            if is_defined && database.resource_instance(r.id, node).is_some() {
                continue;
            }
            self.propose(match r.wanted {
                Wanted::Online => {
                    Some(Update::SetResourceWanted { resource: r.id, wanted: Wanted::Offline })
                }
                Wanted::Offline => {
                    (is_down(r.state) || present.is_none()).then_some(Update::DeleteResource(r.id))
                }
            });
        }
        if !is_defined {
            return self.propose([Update::DeleteGroup(group.id)]);
        }
        // P7: the member is a later instance of the owner's node.
        let cause = match (group.owner, present) {
            (_, Some(owner)) if group.preempted.is_some() => return self.bring_back(group, owner),
            (_, Some(_)) => return,
            (None, _) => Cause::Created,
            _ if group.released => Cause::OwnerLeft { node },
            _ => Cause::OwnerRestarted { node },
        };
        let decision = Decision { because: Choice::Home, rejected: Vec::new() };
        self.assign(group, Some((node, decision)), cause);
    }

    /// Moves a group to the good standby of what it needs, or else to the primary.
    pub(super) fn follow_standby(&mut self, group: &'a Group, at: NodeId) {
        let database = self.s.database;
        let needed =
            database.needs(group).into_iter().find_map(|g| Some((g, database.replicated(g.id)?)));
        let Some((needed, resource)) = needed else { return };
        if group.moving.is_some() {
            return;
        }
        let members = self.members;
        let nodes = self.nodes();
        let with = |role| {
            members.iter().copied().filter(move |&n| database.report_of(resource, n).role == role)
        };
        let Some(primary) = with(Role::Primary).next() else { return };
        if at != primary && database.has_good_copy(resource, at) {
            return;
        }
        // A group that has failed on the standby would only fail there again.
        let has_fled = matches!(group.because, Cause::ResourceFailed { .. });
        let mut candidates = with(Role::Standby).filter(|_| !has_fled).chain([primary]);
        let takes = |&node: &NodeId| {
            nodes.bars(group, node).or_else(|| nodes.cuts_off(group, node)).is_none()
        };
        if let Some(to) = candidates.find(takes).filter(|&to| to != at) {
            let name = needed.name.clone();
            let cause = if to == primary {
                Cause::NoInstance { group: name }
            } else {
                Cause::Standby { group: name }
            };
            let decision = Decision { because: Choice::Only, rejected: Vec::new() };
            self.plan.updates.push(Update::MoveGroup { group: group.id, to, cause, decision });
        }
    }
}

//! What would prove that a node's work in another daemon has ended (P7): this node records its watchdog and
//! its fencing agents, and refuses updates that would make the cluster forget such work.

use wolfpack_kinds::properties::outside;
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::facts::{FENCES, WATCHDOG};
use wolfpack_types::monitor::WatchdogState;
use wolfpack_types::tree::{Transaction, TreeOp};
use wolfpack_types::update::{Object, PropertyChange, Refusal, Update};
use wolfpack_types::{Incarnation, Instant, ResourceId};

use crate::Core;

impl Core {
    /// Refuses what would make the cluster forget that a lost node may still run something under another
    /// daemon: a resource made anew for it could run twice.
    pub(crate) fn remembers(&self, update: &Update) -> Result<(), Refusal> {
        match update {
            Update::DeleteResource(id) => self.can_forget(*id),
            Update::SetProperties { object: Object::Resource(id), changes }
                if self.changes_how(*id, changes) =>
            {
                self.can_forget(*id)
            }
            Update::Tree(transaction) => {
                let types = transaction.ops.iter().filter_map(|op| self.database.redefined(op));
                types
                    .flat_map(|schema| self.judged_by(schema))
                    .try_for_each(|id| self.can_forget(id))
            }
            _ => Ok(()),
        }
    }

    fn can_forget(&self, id: ResourceId) -> Result<(), Refusal> {
        let database = &self.database;
        let Some(resource) = database.resources().get(&id) else {
            return Ok(());
        };
        if !database.runs_outside(id) {
            return Ok(());
        }
        let group = resource.group;
        let owner = database.groups().get(&group).and_then(|g| g.owner);
        let in_view = |who| self.membership.installed.as_ref().is_some_and(|v| v.has(who));
        let Some(owner) = owner.filter(|&who| !in_view(who)) else { return Ok(()) };
        let proven = self.membership.dead.get(&owner).copied();
        if database.unproven(group, owner, proven).is_none() {
            return Ok(());
        }
        let node = self.name(owner.node);
        Err(Refusal::State(format!(
            "node '{node}' is lost, and resource '{}' may still run there; wait \
             until the node returns, or, if you have checked that the machine is off, run 'wolfpack \
             node remove {node}' first",
            resource.name
        )))
    }

    /// Whether other proofs would count for a resource after these changes. An open question may still be
    /// answered: the group waits only for lack of that answer.
    fn changes_how(&self, id: ResourceId, changes: &[PropertyChange]) -> bool {
        let Some(resource) = self.database.resources().get(&id) else { return false };
        let mut properties = resource.properties.clone();
        for change in changes {
            properties.insert(change.name.clone(), change.value.clone());
        }
        let schema = self.database.schema(resource.kind);
        outside::of(resource.kind.name(), schema, &properties)
            != self.database.known_work_of(resource)
    }

    /// The resources for which other proofs would count if their type were this.
    fn judged_by(&self, schema: TypeSchema) -> impl Iterator<Item = ResourceId> {
        let all = self.database.resources().values().filter(move |r| {
            let name = r.kind.name();
            let how = || outside::of(name, Some(&schema), &r.properties);
            name == schema.name && how() != self.database.known_work_of(r)
        });
        all.map(|r| r.id)
    }

    /// Tells the others what proves this instance over, and which of them this node can end.
    pub(crate) fn tell_proofs(&mut self, now: Instant) {
        let database = &self.database;
        let matters = self.membership.installed.is_some()
            && database.resources().keys().any(|&id| database.runs_outside(id));
        if !matters {
            return;
        }
        let me = self.config.me;
        let mut wanted = Vec::new();
        let fenced: Vec<String> = self.config.fencing.keys().map(ToString::to_string).collect();
        if fenced != database.entries(FENCES, me.node) {
            wanted.push(FENCES.set(me.node, fenced));
        }
        let works = match self.watchdog {
            Some(WatchdogState::Rests { .. } | WatchdogState::Counts { .. }) => true,
            Some(WatchdogState::Failed { .. }) | None => false,
        };
        if works != database.has_watchdog(me) {
            wanted.push(WATCHDOG.set(me.node, if works { me.inc } else { Incarnation(0) }));
        }
        if wanted.is_empty() {
            return;
        }
        let ops =
            wanted.into_iter().flat_map(|set| [TreeOp::CreateKey { key: set.key().into() }, set]);
        let update = Update::Tree(Transaction { preconditions: Vec::new(), ops: ops.collect() });
        if !self.has_asked_for(&update) {
            self.submit(now, update, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wolfpack_database::Database;
    use wolfpack_database::fixtures::{
        apply, assign, cluster, group, instance, node, plug_in, resource, rid,
    };
    use wolfpack_kinds::properties::outside;
    use wolfpack_kinds::schema::{Traits, TypeSchema};
    use wolfpack_types::event::Cause;
    use wolfpack_types::objects::{Group, Resource, ResourceType, Wanted};
    use wolfpack_types::tree::Transaction;
    use wolfpack_types::update::{Object, PropertyChange, Update};

    fn application(command: &str) -> Resource {
        let kind = ResourceType::parse("generic-application").unwrap();
        let properties = [("command".to_owned(), command.to_owned())].into();
        Resource { kind, properties, wanted: Wanted::Online, ..resource(1, "guest", &[]) }
    }

    fn running(resource: Resource) -> Database {
        let mut db = cluster(3);
        apply(&mut db, Update::CreateGroup(Group { wanted: Wanted::Online, ..group(1, "vm") }));
        apply(&mut db, Update::CreateResource(resource));
        assign(&mut db, 1, instance(1, 1), Cause::Created);
        db
    }

    /// A resource that is made anew, or counts as another kind of work, could run twice.
    #[test]
    fn what_may_still_run_on_a_lost_node_cannot_be_forgotten() {
        let mut db = running(application("docker run nginx"));
        let traits = Traits { runs_outside: true, ..Traits::default() };
        let kind = plug_in(&mut db, traits);
        let made = Resource { kind, properties: BTreeMap::new(), ..resource(2, "x", &[]) };
        apply(&mut db, Update::CreateResource(made));
        assign(&mut db, 1, instance(3, 1), Cause::Created);
        let mut core = crate::nodes::tests::core();
        core.database = db;
        let set = |name: &str, value: &str| Update::SetProperties {
            object: Object::Resource(rid(1)),
            changes: vec![PropertyChange {
                name: name.into(),
                was: "".into(),
                value: value.into(),
            }],
        };
        let registered = |traits| {
            let schema = TypeSchema { traits, ..core.database.schema(kind).unwrap().clone() };
            Update::Tree(Transaction { preconditions: vec![], ops: vec![schema.traits_value()] })
        };
        let other = Traits { takes_addresses: true, runs_outside: true, ..Traits::default() };
        let free = [set("directory", "/srv"), registered(other)];
        let plain = registered(Traits::default());
        let bound = [Update::DeleteResource(rid(2)), set(outside::NAME, "false"), plain];
        for update in &free {
            assert_eq!(core.survivable(crate::nodes::tests::START, update), Ok(()), "{update:?}");
        }
        for update in &bound {
            let why = core.survivable(crate::nodes::tests::START, update).unwrap_err().to_string();
            assert!(why.contains("node remove"), "{why}");
        }
        core.database.nodes_mut().get_mut(&node(3)).unwrap().evicted = true;
        for update in &bound {
            assert_eq!(core.survivable(crate::nodes::tests::START, update), Ok(()), "{update:?}");
        }
    }
}

//! What a resource needs from outside its node's service: an array that answers, an address that
//! no stranger has, and a machine on which the application works. Scenes change them; nothing here
//! draws a random number.
//!
//! Each node also records a missing disk under its readiness key, as `missing_disks.rs` of the
//! service does: at its next look after a start has missed the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_types::facts::MISSING_DISKS;
use wolfpack_types::monitor::{MonitorCommand, MonitorEvent, Obstacle};
use wolfpack_types::{NodeId, NodeInc};

use crate::cluster::Cluster;
use crate::event::Event;
use crate::node::Queue;

/// Between two looks of a node at its disks.
const LOOK: Duration = Duration::from_secs(1);

/// Why nothing starts on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trouble {
    AbsentArray,
    Stranger,
    /// The application itself fails there, and nobody can tell when that ends.
    Broken,
}

/// The surroundings of all nodes.
#[derive(Debug, Default)]
pub struct Surroundings {
    troubles: BTreeMap<NodeId, Trouble>,
    /// Nodes that keep looking at a disk, and its name.
    looking: BTreeMap<NodeId, String>,
    /// Those of them that have recorded it as missing.
    recorded: BTreeSet<NodeId>,
    /// Requests that were made, for their numbers.
    asked: u64,
}

impl Cluster {
    /// A trouble begins on a node, and what runs there fails.
    pub(crate) fn trouble(&mut self, id: NodeId, trouble: Trouble) {
        self.say(id, || format!("its surroundings: {trouble:?}"));
        self.surroundings.troubles.insert(id, trouble);
        self.fail_resource(id);
    }

    /// The surroundings of a node are fit again.
    pub(crate) fn mend(&mut self, id: NodeId) {
        if self.surroundings.troubles.remove(&id).is_some() {
            self.say(id, || "its surroundings are fit".into());
        }
    }

    /// Answers a start that the node's trouble makes fail. False: the command is for the machine.
    pub(crate) fn refuses_start(&mut self, who: NodeInc, command: &MonitorCommand) -> bool {
        let MonitorCommand::Online { call, resource: spec, .. } = command else { return false };
        let Some(&trouble) = self.surroundings.troubles.get(&who.node) else { return false };
        let (call, resource, why) = (*call, spec.id, format!("{trouble:?}"));
        let by = match trouble {
            Trouble::AbsentArray => Some(Obstacle::Here),
            Trouble::Stranger => Some(Obstacle::Everywhere),
            Trouble::Broken => None,
        };
        if let Some(disk) = spec.properties.get("disk").filter(|_| by == Some(Obstacle::Here))
            && self.surroundings.looking.insert(who.node, disk.clone()).is_none()
        {
            self.after(LOOK, Event::LookAtDisk(who.node));
        }
        let blocked = by.map(|by| MonitorEvent::Blocked { call, resource, by, why: why.clone() });
        let done = MonitorEvent::Done { call, resource, outcome: Err(why) };
        for event in blocked.into_iter().chain([done]) {
            self.to_core(who, Queue::MonitorToCore, CoreInput::Monitor(event));
        }
        true
    }

    /// A node looks whether its disk is there, and records a change.
    pub(crate) fn look_at_disk(&mut self, id: NodeId) {
        let around = &mut self.surroundings;
        let absent = around.troubles.get(&id) == Some(&Trouble::AbsentArray);
        let (missing, news) = if absent {
            (around.looking.get(&id).cloned(), around.recorded.insert(id))
        } else {
            around.looking.remove(&id);
            (None, around.recorded.remove(&id))
        };
        if absent {
            self.after(LOOK, Event::LookAtDisk(id));
        }
        if news {
            let transaction = MISSING_DISKS.transaction(id, missing.into_iter().collect());
            self.ask_at(id, Request::TreeApply { transaction });
        }
    }

    /// Puts a request to a node, under a number that no administrator uses.
    pub(crate) fn ask_at(&mut self, id: NodeId, request: Request) {
        self.surroundings.asked += 1;
        if let Some(who) = self.instance(id) {
            self.ask(who, u64::MAX - self.surroundings.asked, request);
        }
    }
}

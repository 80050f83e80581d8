//! Fetches a resource's recent output from the node that has it. The asking service has checked the
//! caller's right.

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request, refused};
use wolfpack_admin::instances;
use wolfpack_core::{Core, Input};
use wolfpack_types::NodeInc;
use wolfpack_types::peer::{OutputMessage, PeerMessage};

use crate::effects::{Effects, refusal};

/// Requests of other nodes that wait for a monitor. One that has died never answers.
const WAITING_MAX: usize = 64;

impl Effects {
    pub(crate) fn ask_for_output(
        &self,
        core: &Core,
        id: u64,
        name: &str,
        node: Option<&str>,
    ) -> Result<Option<Input>, ErrorReply> {
        let database = core.database();
        let me = self.config.me;
        let named = database.resource_by_name(name).map_err(|e| refused(&e))?;
        let node = node
            .map(|node| database.node_by_name(node).map(|node| node.id))
            .transpose()
            .map_err(|e| refused(&e))?;
        let nodes = node.map_or_else(
            || [me].into_iter().chain(core.other_members()).collect(),
            |node| vec![node],
        );
        let instance = |node| {
            database.resource_by_name(&instances::name(name, &database.node_name(node))).ok()
        };
        let found = nodes.into_iter().find_map(instance).unwrap_or(named);
        let node = node.or_else(|| database.owner_of(found)).unwrap_or(me);
        let resource = found.name.clone();
        if node == me {
            return Ok(Some(of_this_node(id, resource)));
        }
        if self.other_members.contains(&node) {
            self.send(node, &PeerMessage::Output(OutputMessage::Ask { id, resource }));
            return Ok(None);
        }
        let what =
            format!("the output of resource '{name}' is on node '{}'", database.node_name(node));
        Err(refusal(ErrorKind::Invalid, what, "that node is no member now; see its journal"))
    }

    pub(crate) fn on_output(&mut self, from: NodeInc, message: OutputMessage) -> Option<Input> {
        match message {
            OutputMessage::Ask { id, resource } => {
                if self.output_askers.len() >= WAITING_MAX {
                    self.output_askers.pop_first();
                }
                let own = self.next_request();
                self.output_askers.insert(own, (from, id));
                Some(of_this_node(own, resource))
            }
            OutputMessage::Answer { to, .. } if to != self.me => None,
            OutputMessage::Answer { id, outcome, .. } => {
                self.reply(
                    id,
                    match outcome {
                        Ok(output) => Reply::Controlled { output },
                        Err(what) => Reply::Error(refusal(ErrorKind::Invalid, what, "")),
                    },
                );
                None
            }
        }
    }

    pub(crate) fn send_output(&self, (to, id): (NodeInc, u64), reply: Reply) {
        let outcome = match reply {
            Reply::Controlled { output } => Ok(output),
            Reply::Error(refusal) => Err(refusal.to_string()),
            _ => return,
        };
        self.send(to.node, &PeerMessage::Output(OutputMessage::Answer { to, id, outcome }));
    }
}

fn of_this_node(id: u64, resource: String) -> Input {
    Input::Request { id, entropy: 0, call: Request::ResourceOutput { resource, node: None }.into() }
}

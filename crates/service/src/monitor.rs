//! The service's side of the connection to a resource monitor: one thread sends, another receives.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Sender, bounded};
use wolfpack_resource::rpc::{Channel, RpcError};
use wolfpack_types::NodeInc;
use wolfpack_types::monitor::{MONITOR_PROTOCOL, MonitorCommand, MonitorEvent};

use crate::guard::Supervised;
use crate::post::Post;

/// Commands that may wait for a monitor; one that is further behind hangs.
const QUEUE: usize = 1024;
/// A monitor that does not take a command for this long hangs.
const SEND: Duration = Duration::from_secs(5);

/// The answer to a start whose resource has more properties than a packet takes. (Nobody waits for an
/// answer to the other command that has them: what runs goes on with the former ones.)
fn refusal(command: &MonitorCommand, bytes: usize) -> Option<MonitorEvent> {
    let MonitorCommand::Online { call, resource, .. } = command else { return None };
    let why =
        format!("its properties have {bytes} bytes in total, which is too much: shorten them");
    Some(MonitorEvent::Done { call: *call, resource: resource.id, outcome: Err(why) })
}

/// A running monitor.
#[derive(Debug)]
pub(crate) struct Monitor {
    pub(crate) generation: u64,
    channel: Arc<Channel<MonitorCommand, MonitorEvent>>,
    commands: Sender<MonitorCommand>,
}

impl Monitor {
    /// Greets the monitor behind `socket`, sends it `first` and starts to listen to it.
    pub(crate) fn start(
        socket: OwnedFd,
        me: NodeInc,
        generation: u64,
        first: Vec<MonitorCommand>,
        notify: Post<Supervised>,
    ) -> Result<Self, RpcError> {
        let channel = Arc::new(Channel::<MonitorCommand, MonitorEvent>::from_fd(socket)?);
        let (commands, queue) = bounded(QUEUE);
        let spawn = |name: &str, body: Box<dyn FnOnce() + Send>| {
            thread::Builder::new()
                .name(name.into())
                .stack_size(256 * 1024)
                .spawn(body)
                .map_err(|source| RpcError::Kernel { act: "start a thread", source })
        };
        let out = Arc::clone(&channel);
        let answers = notify.clone();
        spawn(
            "wolfpack-mon-tx",
            Box::new(move || {
                let hello = MonitorCommand::Hello { version: MONITOR_PROTOCOL, me };
                for command in std::iter::once(hello).chain(first).chain(queue) {
                    if let Err(e) = out.send(&command, SEND) {
                        tracing::error!("cannot send a command to the resource monitor: {e}");
                        if let RpcError::TooLong(bytes) = e {
                            // The monitor's other resources have nothing to do with it.
                            if let Some(event) = refusal(&command, bytes) {
                                // A service that does not listen any more ends.
                                let _ = answers.send(Supervised::Monitor { generation, event });
                            }
                            continue;
                        }
                        // The listener hears the end of the channel and reports it.
                        return out.shutdown();
                    }
                }
            }),
        )?;
        let listener = Arc::clone(&channel);
        spawn(
            "wolfpack-mon-rx",
            Box::new(move || {
                loop {
                    let said = match listener.recv(None) {
                        Ok(Some(r)) => Supervised::Monitor { generation, event: r.message },
                        Ok(None) => continue,
                        Err(e) => Supervised::MonitorLost { generation, why: e.to_string() },
                    };
                    let lost = matches!(said, Supervised::MonitorLost { .. });
                    if notify.send(said).is_err() || lost {
                        return;
                    }
                }
            }),
        )?;
        Ok(Self { generation, channel, commands })
    }

    /// Queues a command; never waits. A monitor that does not take its commands is given up.
    pub(crate) fn send(&self, command: MonitorCommand) {
        if self.commands.try_send(command).is_err() {
            self.give_up();
        }
    }

    /// Ends the connection: the listener reports the monitor as lost.
    pub(crate) fn give_up(&self) {
        self.channel.shutdown();
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_resource::rpc::Received;
    use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
    use wolfpack_types::objects::{Policy, ResourceType};
    use wolfpack_types::resource_type::Origin;
    use wolfpack_types::{Guid, Incarnation, NodeId, ResourceId};

    use super::*;
    use crate::post;

    #[test]
    fn a_start_with_too_many_words_is_answered_and_harms_no_other_resource() {
        let (ours, theirs) = Channel::<MonitorCommand, MonitorEvent>::pair().unwrap();
        let (notify, inbox) = post::queue(8);
        let me = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        let monitor = Monitor::start(ours.into_fd(), me, 1, Vec::new(), notify).unwrap();
        let words = |n: u8| (format!("p{n}"), "x".repeat(4096));
        let online = |call: u64, properties: u8| MonitorCommand::Online {
            call,
            mode: OnlineMode::Restore,
            resource: ResourceSpec {
                id: ResourceId(Guid(u128::from(call))),
                name: "r".into(),
                group: "g".into(),
                kind: ResourceType::parse("generic-script").unwrap(),
                properties: (0..properties).map(words).collect(),
                policy: Policy::default(),
                origin: Origin::BuiltIn,
                hold: None,
            },
        };
        monitor.send(online(1, 17));
        monitor.send(online(2, 2));
        let said = inbox.recv_timeout(Duration::from_secs(60)).unwrap();
        let Supervised::Monitor { event: MonitorEvent::Done { call: 1, outcome, .. }, .. } = said
        else {
            panic!("{said:?}")
        };
        assert!(outcome.unwrap_err().contains("bytes in total"));
        let hear = || theirs.recv(Some(Duration::from_secs(60))).unwrap().unwrap();
        assert!(matches!(hear(), Received { message: MonitorCommand::Hello { .. }, .. }));
        assert!(matches!(hear(), Received { message: MonitorCommand::Online { call: 2, .. }, .. }));
    }
}

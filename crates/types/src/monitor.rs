//! The protocol between the service, the guard and the resource monitors: commands for resources,
//! their results, and the numeric codes used in the shared section.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::hold::{HeldResource, HoldCommand, HoldEvent};
use crate::objects::ResourceType;
use crate::policy::Policy;
use crate::resource_type::Origin;
use crate::{NodeInc, ResourceId};

/// Version of this protocol; both sides say it first.
pub const MONITOR_PROTOCOL: u16 = 7;

/// The monitor that runs what needs no other.
pub const DEFAULT_MONITOR: u32 = 1;

/// Monitors are numbered 1 to this.
pub const MONITORS_MAX: u32 = 32;

/// Control codes from here on are a plug-in's own; the cluster keeps those below.
pub const CONTROL_OWN: u32 = 1000;
/// Asks the monitor for the recent output of a resource. No plug-in sees this code.
pub const CONTROL_OUTPUT: u32 = 2;
/// A planned move is next: a built-in resource does what would prolong its stop. While it answers
/// [`PREPARING`], it is asked again with that as the input, for at most [`PREPARATION_MAX`].
pub const CONTROL_PREPARE: u32 = 3;
pub const PREPARING: &str = "preparing";
pub const PREPARATION_MAX: Duration = Duration::from_secs(30);

/// Bytes of the input of a control code, and of its output.
pub const CONTROL_BYTES_MAX: usize = 16 << 10;

/// All that a monitor must know of a resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResourceSpec {
    pub id: ResourceId,
    pub name: String,
    pub group: String,
    pub kind: ResourceType,
    pub properties: BTreeMap<String, String>,
    pub policy: Policy,
    /// Where the code of a registered type is.
    pub origin: Origin,
    /// `None` if it cannot be held. Otherwise a fingerprint of its definition, by which an heir
    /// notices a change (H6).
    pub hold: Option<u32>,
}

/// How a resource comes online.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OnlineMode {
    /// Start it. `probe`: nothing proves that no other machine uses it (RFC 5227 probe first).
    Start { probe: bool },
    /// It was online here and its monitor died: attach to what still runs, start the rest.
    Restore,
}

/// Service to a monitor. `call` names the answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MonitorCommand {
    Hello {
        version: u16,
        me: NodeInc,
    },
    Online {
        call: u64,
        resource: ResourceSpec,
        mode: OnlineMode,
    },
    /// End it in order.
    Offline {
        call: u64,
        resource: ResourceId,
    },
    /// End it at once, whatever it does; may overtake a call that is under way.
    Terminate {
        call: u64,
        resource: ResourceId,
    },
    /// The owner of the group has said so again (every view change): say again that it is here.
    Announce {
        resource: ResourceId,
    },
    /// It is online and has other properties now: take over what can be taken over while it runs.
    Change {
        resource: ResourceSpec,
    },
    /// Copy its checkpoints now: somebody waits for it.
    Copy {
        resource: ResourceId,
    },
    /// It is deleted, and nothing of it runs: remove what stays of it while it is offline. Nobody waits for it.
    Forget {
        resource: ResourceSpec,
    },
    /// A code of its type's own, for the request of this number: [`MonitorEvent::Controlled`].
    Control {
        request: u64,
        resource: ResourceId,
        code: u32,
        input: String,
    },
    /// To all monitors: a regroup has begun, or is over.
    Regroup {
        begun: bool,
    },
    /// To all monitors: a hold is over. It only wakes them; the section says the rest.
    Thawed,
    /// Check it thoroughly now, even if it has failed. If it passes, it is online and watched again.
    Check {
        call: u64,
        resource: ResourceId,
    },
    /// Its pending timeout is longer now, also for the call under way.
    Extend {
        resource: ResourceId,
        pending_timeout_ms: u32,
    },
    /// Every leader waits longer for this resource's group, so the guard may do so too (H15). It applies
    /// until the resource stops, and is not answered.
    LongWait {
        resource: ResourceId,
    },
}

/// A monitor to the service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MonitorEvent {
    Hello {
        version: u16,
    },
    /// A call ended.
    Done {
        call: u64,
        resource: ResourceId,
        outcome: Result<(), String>,
    },
    /// The online of this call fails, and would fail here again: something is not installed, or the
    /// configuration is refused. Its `Done` follows.
    Unfit {
        call: u64,
        resource: ResourceId,
        why: String,
    },
    /// IsAlive failed, or the kernel said that it is gone.
    Failed {
        resource: ResourceId,
        why: String,
    },
    /// The monitor died. Made by the service from the crash record, not sent by a monitor.
    /// `blame`: the call that was under way.
    Crashed {
        monitor: u32,
        blame: Option<Blame>,
        /// Its signal or exit status, as a clause.
        how: String,
    },
    /// The monitor runs again and has no resource. Made by the service.
    Restarted {
        monitor: u32,
    },
    /// The guard has ended everything (lease end or lost service); what it saw. Made by the guard.
    Terminated {
        why: String,
        left: Vec<String>,
    },
    /// An entry point has not returned for so long. Said by the monitor, which may end itself for it
    /// next; or made by the service of a monitor that does not even say that.
    Hung {
        monitor: u32,
        blame: Blame,
        ms: u64,
        /// What the kernel says of the thread: state, wait channel, stack.
        evidence: String,
    },
    /// What a resource says of its load, at every check.
    Load {
        resource: ResourceId,
        load: u32,
    },
    /// Something about it that people should know, and that changes nothing. `trouble`: and look at.
    Remark {
        resource: ResourceId,
        trouble: bool,
        text: String,
    },
    /// The answer to [`MonitorCommand::Control`].
    Controlled {
        request: u64,
        outcome: Result<String, String>,
    },
    /// The online of this call fails because of the resource's surroundings, and may succeed at any
    /// later time. Its `Done` follows.
    Blocked {
        call: u64,
        resource: ResourceId,
        by: Obstacle,
        why: String,
    },
    Retired(crate::stored::Retired),
    /// The properties of a [`MonitorCommand::Change`] are in force.
    Adopted {
        resource: ResourceId,
        properties: BTreeMap<String, String>,
    },
    /// A person or a tool has stopped it, past the cluster. That says nothing against it or its node.
    Stopped {
        resource: ResourceId,
        why: String,
    },
    /// What is wrong with a resource that is starting or online, and has not failed. It holds until the
    /// next one, or until the resource is in another state.
    Concerns {
        resource: ResourceId,
        all: Vec<crate::condition::Concern>,
    },
    /// It has come online, and cannot be held, for a reason that the database does not show.
    NotHeld {
        resource: ResourceId,
    },
}

/// Where something outside a resource keeps it from starting.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Obstacle {
    /// On this node, and perhaps on others: its disk is absent.
    Here,
    /// On every node alike: another machine has its address.
    Everywhere,
}

/// Which entry point of which resource was being called.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Blame {
    pub resource: ResourceId,
    pub entry_point: EntryPoint,
}

/// Entry points of a resource type, as recorded before each call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryPoint {
    Startup,
    Open,
    Close,
    Online,
    Offline,
    Terminate,
    LooksAlive,
    IsAlive,
    Arbitrate,
    Release,
    ResourceControl,
    ResourceTypeControl,
}

impl std::fmt::Display for EntryPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Startup => "startup",
            Self::Open => "open",
            Self::Close => "close",
            Self::Online => "online",
            Self::Offline => "offline",
            Self::Terminate => "terminate",
            Self::LooksAlive => "looks-alive",
            Self::IsAlive => "is-alive",
            Self::Arbitrate => "arbitrate",
            Self::Release => "release",
            Self::ResourceControl => "resource-control",
            Self::ResourceTypeControl => "resource-type-control",
        })
    }
}

impl EntryPoint {
    /// All of them, in the order of their codes.
    pub const ALL: [Self; 12] = [
        Self::Startup,
        Self::Open,
        Self::Close,
        Self::Online,
        Self::Offline,
        Self::Terminate,
        Self::LooksAlive,
        Self::IsAlive,
        Self::Arbitrate,
        Self::Release,
        Self::ResourceControl,
        Self::ResourceTypeControl,
    ];

    /// The code in the shared section; 0 means none.
    #[must_use]
    pub fn code(self) -> u8 {
        u8::try_from(Self::ALL.iter().position(|&e| e == self).unwrap_or(0)).unwrap_or(0) + 1
    }

    /// The entry point of a code.
    #[must_use]
    pub fn of_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code.checked_sub(1)?)).copied()
    }
}

/// Service to guard (monitor 0). With `StartMonitor` the guard answers with a socket for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum GuardCommand {
    /// A service of this instance takes over; refused while things of a former instance run. Carries the
    /// descriptor of the shared section back.
    Attach {
        version: u16,
        me: NodeInc,
        margin_ms: u64,
    },
    StartMonitor {
        number: u32,
    },
    /// Everything of this instance is to be ended now (clean leave or exclusion).
    TerminateAll {
        why: String,
    },
    /// The cluster key file, or that of the nodes that joined later, has changed and was found good:
    /// what the guard says of ended instances is said under the key, and to the nodes, of now.
    ReloadKey,
    /// SIGKILL to a monitor that hangs as a whole; its end is said as any other.
    EndMonitor {
        number: u32,
    },
    Hold(HoldCommand),
    /// This instance is excluded: its resources are held for the next one if they can be (H6), and
    /// killed otherwise. The answer is `Bequeathed` or `Terminated`.
    Bequeath {
        why: String,
    },
}

/// The watchdog timer, which resets a machine that fails to stop its resources in time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WatchdogState {
    /// Nothing runs for which it would be needed.
    Rests { device: String, seconds: u64 },
    /// It resets the machine when it is not fed for so long.
    Counts { device: String, seconds: u64 },
    /// It cannot be used at present.
    Failed { device: String, why: String },
}

impl std::fmt::Display for WatchdogState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rests { device, seconds } => {
                write!(f, "{device}, {seconds} s, idle: nothing here needs it")
            }
            Self::Counts { device, seconds } => {
                write!(f, "{device}, {seconds} s, armed")
            }
            Self::Failed { why, .. } => write!(f, "NOT WORKING: {why}"),
        }
    }
}

/// Guard to service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum GuardEvent {
    /// With the shared section's descriptor, and what the former instance left frozen.
    Attached {
        version: u16,
        held: Vec<HeldResource>,
    },
    Refused {
        why: String,
    },
    /// With the monitor's socket.
    MonitorStarted {
        number: u32,
        pid: u32,
    },
    /// With the exit in words (signal or status).
    MonitorEnded {
        number: u32,
        how: String,
    },
    /// Nothing of this instance runs (`left` is empty), or what could not be ended.
    Terminated {
        me: NodeInc,
        why: String,
        left: Vec<String>,
    },
    /// How the watchdog timer is; said when a monitor was started and when it is another.
    Watchdog(WatchdogState),
    Hold(HoldEvent),
    /// The resources of this instance are frozen, and wait for the next one.
    Bequeathed,
}

#[cfg(test)]
mod watchdog_tests {
    use super::*;
    use crate::codec;

    #[test]
    fn the_guard_can_say_how_the_watchdog_is() {
        let device = || "/dev/watchdog".to_owned();
        for state in [
            WatchdogState::Rests { device: device(), seconds: 2 },
            WatchdogState::Counts { device: device(), seconds: 2 },
            WatchdogState::Failed { device: device(), why: "held".into() },
        ] {
            let event = GuardEvent::Watchdog(state);
            assert_eq!(codec::decode("event", &codec::encode(&event)), Ok(event));
        }
    }
}

//! Jobs: changes that take several steps on several machines. The service only stores the order;
//! `wolfpack-jobs` on the nodes plans it and carries it out.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::secrets::Secret;

use crate::drill::NewDrill;
use crate::mirror::asked::NewCopy;

/// Has a subkey for each recent job, and the following values while one is under way.
pub const KEY: &str = "ClusterJobs";
/// Its [`NewJob`]. The update that has set this value is the job's number.
pub const ORDER_VALUE: &str = "Order";
/// The number of a job that is to stop.
pub const CANCEL_VALUE: &str = "Cancel";
pub const ORDER_BYTES_MAX: usize = 48 << 10;
/// With a job's number: its [`Summary`], from its failure until somebody acts.
pub const FAILED_PREFIX: &str = "Failed-";
/// In a job's key: its steps. Only `wolfpack-jobs` reads them.
pub const JOB_VALUE: &str = "Job";
/// Beside it, once its plan is under way. Earlier releases write the steps without it.
pub const SUMMARY_VALUE: &str = "Summary";

#[must_use]
pub fn key(number: u64) -> String {
    format!("{KEY}/{number}")
}

/// A job that changes something, as far as every user may see it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobSummary")]
pub struct Summary {
    pub number: u64,
    pub title: String,
    /// Microseconds since 1970.
    pub began_us: u64,
    pub ended_us: Option<u64>,
    /// The present step's number in the plan, of so many; both 0 if that is not known.
    pub step: usize,
    pub steps: usize,
    pub doing: String,
    /// The node that an update has drained last, or that a drill silences.
    pub node: Option<String>,
    pub phase: Phase,
    /// The groups of its role, or those that it drills.
    pub groups: Vec<String>,
    pub failure: Option<String>,
    /// Why the present step makes no progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<String>,
}

/// How far the update of one node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "UpdatePhase")]
pub enum Phase {
    /// It must get no groups.
    Drained,
    /// The same, and it may be down.
    Restarting,
    /// A drill has cut it off.
    Silent,
    #[default]
    Resumed,
}

impl Summary {
    /// The node that must stay paused, or that a failure has left so.
    #[must_use]
    pub fn drained(&self) -> Option<&String> {
        if matches!(self.phase, Phase::Drained | Phase::Restarting) {
            self.node.as_ref()
        } else {
            None
        }
    }

    /// The node that the job makes absent.
    #[must_use]
    pub fn absent(&self) -> Option<&String> {
        if matches!(self.phase, Phase::Restarting | Phase::Silent) {
            self.node.as_ref()
        } else {
            None
        }
    }
}

/// A job that is asked for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// The member that plans it, and whose role files count.
    pub node: String,
    /// It ends after its checks, with the plan.
    #[serde(default)]
    pub plan_only: bool,
    pub order: Order,
}

/// What a job is to achieve.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Order {
    RoleCreate(NewRole),
    RoleCheck {
        group: String,
        /// Nodes that lack the role's preparation get it.
        #[serde(default)]
        repair: bool,
    },
    RoleRemove(Removal),
    RoleAdd {
        group: String,
        part: NewPart,
    },
    RoleSet {
        group: String,
        change: RoleChange,
    },
    NodeUpdate(NodeUpdate),
    /// Restarts the servers of a replicated group, one after the other.
    GroupRestart {
        group: String,
    },
    GroupRestore {
        group: String,
        restore: Restore,
    },
    GroupUpgrade {
        group: String,
        upgrade: Upgrade,
    },
    Drill(NewDrill),
    /// Starts `wolfpack node leave` on that node, outside the job, which needs the node as a member.
    NodeLeave {
        node: String,
    },
}

/// As the command that asks for it, without values.
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RoleCreate(new) => write!(f, "role create {:.64} {:.64}", new.role, new.group),
            Self::RoleCheck { group, .. } => write!(f, "role check {group:.64}"),
            Self::RoleRemove(removal) => write!(f, "role remove {:.64}", removal.group),
            Self::RoleAdd { group, part } => write!(f, "role add {group:.64} {:.64}", part.role),
            Self::RoleSet { group, .. } => write!(f, "role set {group:.64}"),
            Self::NodeUpdate(_) => f.write_str("node update"),
            Self::NodeLeave { node } => write!(f, "node leave {node:.64}"),
            Self::GroupRestart { group } => write!(f, "group restart {group:.64}"),
            Self::GroupRestore { group, .. } => write!(f, "group restore {group:.64}"),
            Self::GroupUpgrade { group, .. } => write!(f, "group upgrade {group:.64}"),
            Self::Drill(drill) if drill.schedule.is_some() => {
                write!(f, "drill {} --schedule", drill.subject())
            }
            Self::Drill(drill) => write!(f, "drill {}", drill.subject()),
        }
    }
}

/// A group that is to be made from a role file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewRole {
    pub role: String,
    pub group: String,
    /// With its prefix length.
    pub address: String,
    pub network: Option<String>,
    pub storage: Option<Storage>,
    /// What happens to data of the role that the disk has already. None: it is refused.
    pub existing_data: Option<ExistingData>,
    /// The possible owners. None: those of the mirror, or all nodes.
    pub nodes: Vec<String>,
    /// The node whose data moves in. None: the one that plans.
    pub from: Option<String>,
    /// `PART.NAME` is one of a part that `with` names.
    pub parameters: BTreeMap<String, Secret>,
    /// Further roles, services and timers, which become parts of the group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<String>,
    /// Neighbours of the application that stay outside the group, as a refusal names them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<String>,
}

/// A further role for a group, on the same disk and address. Its data comes from the group's owner.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewPart {
    /// A role, or a service or timer with its ending.
    pub role: String,
    /// None: that of the role or unit.
    pub name: Option<String>,
    /// Only if the group has no disk yet.
    pub storage: Option<Storage>,
    pub existing_data: Option<ExistingData>,
    /// The owner: its data moves in although another node has more.
    pub from: Option<String>,
    pub parameters: BTreeMap<String, Secret>,
    pub with: Vec<String>,
    pub ignore: Vec<String>,
}

/// New values for the roles of a group. What is left out stays.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RoleChange {
    /// With its prefix length.
    pub address: Option<String>,
    pub network: Option<String>,
    /// The possible owners.
    pub nodes: Vec<String>,
    /// Only if the group has no disk yet.
    pub storage: Option<Storage>,
    pub existing_data: Option<ExistingData>,
    /// The owner: its data moves in although another node has more.
    pub from: Option<String>,
    /// `NAME` is one of the group's first role, and `PART.NAME` one of a part.
    pub parameters: BTreeMap<String, Secret>,
    pub with: Vec<String>,
    pub ignore: Vec<String>,
}

/// The end of a group that was made from a role, or of one of its parts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Removal {
    pub group: String,
    /// The node that gets the newest data, and runs the application as a plain server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Only this part leaves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<String>,
    /// With `to`: the group stays on that node, with nothing but its address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_address: bool,
}

/// Where the data of a role is kept.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Storage {
    /// A new mirror with the group's name.
    Mirror { bytes: u64, on: Vec<NewCopy> },
    /// A disk or mirror of the cluster.
    Disk {
        name: String,
        /// It gets a file system if it is blank.
        #[serde(default)]
        format: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExistingData {
    Keep,
    /// It is renamed, not deleted.
    Replace,
}

/// An update of one node after the other.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NodeUpdate {
    /// In this order. None: all, the idle ones first.
    pub nodes: Vec<String>,
    /// A shell command in place of apt.
    pub command: Option<Secret>,
    pub reboot: Reboot,
    /// How long a node may take to return. None: 30 minutes.
    pub reboot_timeout_s: Option<u64>,
    /// Groups do not return to the nodes that had them.
    pub stay: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Reboot {
    #[default]
    IfNeeded,
    Always,
    Never,
}

/// How a replicated database is restored. It needs either `stanza` or `command`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "GroupRestore")]
pub struct Restore {
    /// The node whose copy the backup replaces. None: one with an up-to-date copy.
    pub node: Option<String>,
    /// The stanza of pgBackRest.
    pub stanza: Option<String>,
    /// The target of pgBackRest, with its time zone. None: the end of the archive.
    pub time: Option<String>,
    /// A shell command that fills the data directory, as the server's user.
    pub command: Option<Secret>,
    /// The only up-to-date copy is overwritten without being saved first.
    pub no_way_back: bool,
}

/// A major upgrade of a replicated PostgreSQL. It needs either `to` or `back`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "GroupUpgrade")]
pub struct Upgrade {
    /// The new major version.
    pub to: Option<u32>,
    /// The primary's files are linked, not copied. The way back is then the standby's copy.
    pub link: bool,
    /// Returns to the version before the last upgrade, unless a client has written since.
    pub back: bool,
    /// With `back`: gives such writes up.
    pub lose_writes: bool,
}

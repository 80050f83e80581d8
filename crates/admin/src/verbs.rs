//! The verb table: for each request, the right that it requires, the component that serves it, and
//! its effect. All dispatch and all checks derive from this table; a verb without a row does not
//! compile.

use std::collections::BTreeMap;

use wolfpack_types::caller::Right;
use wolfpack_types::disks::DISKS_KEY;
use wolfpack_types::tree::NOTES_KEY;

use crate::access::{API_KEY, AUTHORITY_KEY, CERTIFICATE_KEY};
use crate::api::Request;
use crate::replica::Instruction;

const MAINTENANCE: &str = "maintenance";

/// The part of the cluster service that a request goes to first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Server {
    /// The event log, which the connection reads itself.
    Journal,
    /// The connection itself, which checks and signs tokens.
    Access,
    /// The core.
    Core,
    /// The core, which answers again and again until the client hangs up.
    Watch,
    /// The service makes it a transaction on the records of one of its programs.
    Records,
    /// What is around the core: disks, files, keys, the network driver. The core may be asked then.
    Service,
}

/// What a request does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It changes nothing of the cluster.
    Question,
    /// It changes something, and can be tried without effect ([`crate::call::Call::dry_run`]).
    Change,
    /// It changes something that cannot be tried.
    Act,
}

/// A row of the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verb {
    pub right: Right,
    pub server: Server,
    pub effect: Effect,
}

const fn row(right: Right, server: Server, effect: Effect) -> Verb {
    Verb { right, server, effect }
}

impl Request {
    /// Its row in the table.
    #[must_use]
    pub fn verb(&self) -> Verb {
        use Effect::{Act, Change, Question};
        use Right::{Administrator, Operator, Superuser, Viewer};
        use Server::{Access, Core, Journal, Records, Service, Watch};
        match self {
            Self::ClusterCreate { .. } => row(Administrator, Service, Change),
            Self::ClusterShutdown => row(Administrator, Core, Change),
            Self::ClusterUpgrade => row(Administrator, Core, Change),
            Self::ClusterSet { set, .. } => row(to_set(set), Core, Change),
            Self::ClusterStatus => row(Viewer, Core, Question),
            Self::ClusterSummary => row(Viewer, Core, Question),

            Self::NodeStatus => row(Viewer, Core, Question),
            Self::NodePause { .. } => row(Operator, Core, Change),
            Self::NodeResume { .. } => row(Operator, Core, Change),
            Self::NodeSet { set, .. } => row(to_set(set), Core, Change),
            Self::NodeEvict { .. } => row(Administrator, Core, Change),
            Self::NodeAdd { .. } => row(Administrator, Core, Change),
            Self::NodeAdmit { .. } | Self::NodeReaddress { .. } => row(Administrator, Core, Change),
            Self::NodeDiscard => row(Superuser, Core, Change),

            Self::GroupStatus { .. } => row(Viewer, Core, Question),
            Self::GroupCreate { .. } | Self::GroupChoose { .. } => row(Administrator, Core, Change),
            Self::GroupSet { set, .. } => row(to_set(set), Core, Change),
            Self::GroupRename { .. } => row(Administrator, Core, Change),
            Self::GroupDelete { .. } => row(Administrator, Core, Change),
            Self::GroupOnline { .. } => row(Operator, Core, Change),
            Self::GroupOffline { .. } => row(Operator, Core, Change),
            Self::GroupMove { .. } => row(Operator, Core, Change),
            Self::GroupInstruct { instruction: Instruction::Synchronous, .. } => {
                row(Operator, Records, Change)
            }
            Self::GroupRehearse { .. } => row(Operator, Records, Change),
            Self::GroupInstruct { .. } | Self::GroupChooseFiles { .. } => {
                row(Administrator, Records, Change)
            }

            Self::ResourceStatus { .. } => row(Viewer, Core, Question),
            Self::ResourceCreate { .. } => row(Administrator, Core, Change),
            // Whether a hidden value is the expected one tells that value.
            Self::ResourceSet { expect, .. } if expect.keys().any(|name| name != MAINTENANCE) => {
                row(Administrator, Core, Change)
            }
            Self::ResourceSet { set, .. } => row(to_set(set), Core, Change),
            Self::ResourceRename { .. } => row(Administrator, Core, Change),
            Self::ResourceMove { .. } => row(Administrator, Core, Change),
            Self::ResourceDelete { .. } => row(Administrator, Core, Change),
            Self::ResourceOnline { .. } => row(Operator, Core, Change),
            Self::ResourceOffline { .. } => row(Operator, Core, Change),
            Self::ResourceControl { .. } => row(Administrator, Core, Act),
            Self::ResourceOutput { .. } => row(Administrator, Core, Question),
            Self::ResourceFail { .. } => row(Administrator, Core, Change),

            Self::ResourceTypeStatus { .. } => row(Viewer, Core, Question),
            Self::ResourceTypeAdd { .. } => row(Administrator, Core, Change),
            Self::ResourceTypeRemove { .. } => row(Administrator, Core, Change),

            Self::QuorumShow => row(Viewer, Core, Question),
            Self::QuorumExplain => row(Viewer, Core, Question),
            Self::QuorumSet { .. } => row(Administrator, Service, Change),
            Self::QuorumMove { .. } => row(Operator, Core, Change),
            Self::QuorumForce { .. } => row(Superuser, Core, Change),

            Self::NetworkStatus { .. } => row(Viewer, Core, Question),
            Self::NetworkInterfaceStatus => row(Viewer, Core, Question),
            Self::NetworkDriver => row(Viewer, Service, Question),

            Self::DiskAdd { .. } => row(Administrator, Service, Act),
            Self::DiskScan => row(Viewer, Service, Question),
            Self::MirrorCreate(_)
            | Self::MirrorGrow { .. }
            | Self::MirrorReplace { .. }
            | Self::MirrorVerify { .. }
            | Self::MirrorChoose { .. }
            | Self::MirrorSet { .. }
            | Self::MirrorRemove { .. } => row(Administrator, Service, Change),

            Self::NotifyAdd { .. } | Self::NotifyRemove { .. } | Self::NotifyTest { .. } => {
                row(Administrator, Records, Change)
            }
            Self::NotifyMute { .. } | Self::ProblemAcknowledge { .. } | Self::JobDismiss { .. } => {
                row(Operator, Records, Change)
            }

            Self::JobStart(_) | Self::JobCancel => row(Administrator, Records, Change),

            Self::Events(_) => row(Viewer, Journal, Question),
            Self::LogLevel { .. } => row(Administrator, Service, Act),
            Self::WhatIf(_) => row(Viewer, Core, Question),
            Self::ConfigApply { .. } => row(Administrator, Core, Change),

            // The root has no values: this is only a barrier.
            Self::TreeGet { key, name: Some(_) } if key.is_empty() => row(Viewer, Core, Question),
            Self::TreeGet { key, .. } => row(to_read(key), Core, Question),
            Self::TreeList { key, .. } => row(to_read(key), Core, Question),
            Self::TreeWatch { key, .. } => row(to_read(key), Watch, Question),
            Self::TreeApply { .. } => row(Administrator, Core, Change),
            Self::ObjectLog => row(Viewer, Core, Question),

            Self::Backup { .. } => row(Administrator, Service, Act),
            Self::Restore { .. } => row(Superuser, Service, Act),
            Self::StopForRestore { .. } => row(Superuser, Service, Act),
            Self::KeyReload => row(Superuser, Service, Act),
            Self::KeyRotate { .. } => row(Superuser, Service, Act),

            Self::AccessCheck => row(Viewer, Access, Question),
            Self::AccessLogIn { .. } | Self::AccessLogOut => row(Viewer, Access, Act),
            Self::AccessLink { .. } => row(Administrator, Access, Act),
            Self::AccessSession { .. } => row(Superuser, Access, Act),
            // The API's process may send these three for itself.
            Self::ApiKeys => row(Superuser, Access, Question),
            Self::ApiReport { .. } | Self::ApiRefused { .. } => row(Superuser, Access, Act),
        }
    }

    /// Whether it changes something.
    #[must_use]
    pub fn changes(&self) -> bool {
        self.verb().effect != Effect::Question
    }
}

/// Maintenance is for those who keep the cluster running; other properties are configuration.
fn to_set(set: &BTreeMap<String, String>) -> Right {
    let maintenance = !set.is_empty() && set.keys().all(|name| name == MAINTENANCE);
    if maintenance { Right::Operator } else { Right::Administrator }
}

/// What programs keep in the tree may be secret; the cluster's disks, who changed what, and the settings and
/// certificates of the API are not.
fn to_read(key: &str) -> Right {
    let below = |known: &str| {
        key.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let public = [DISKS_KEY, NOTES_KEY, API_KEY, AUTHORITY_KEY, CERTIFICATE_KEY];
    if public.into_iter().any(below) { Right::Viewer } else { Right::Administrator }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_depend_on_what_is_touched() {
        let set = |name: &str| Request::GroupSet {
            group: "web".into(),
            set: BTreeMap::from([(name.into(), "yes".into())]),
            expect: BTreeMap::new(),
        };
        assert_eq!(set("maintenance").verb().right, Right::Operator);
        assert_eq!(set("priority").verb().right, Right::Administrator);
        let read = |key: &str| Request::TreeGet { key: key.into(), name: None }.verb().right;
        assert_eq!((read("Disks"), read("Disks/web")), (Right::Viewer, Right::Viewer));
        assert_eq!((read(""), read("DisksOfMine")), (Right::Administrator, Right::Administrator));
    }
}

//! This node's own interfaces: records their faults in the tree, and says when addresses are to be
//! announced again. [`super::outage`] moves groups away from the faults.
//!
//! The service reports carrier and hosts. A port that has a carrier and passes nothing is known
//! only from the leader's verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wolfpack_admin::api::{InterfaceStatus, NetworkStatus};
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::facts::NETWORK_FAULTS;
use wolfpack_types::interfaces::{InterfaceReport, NetworkFault};
use wolfpack_types::networks::{InterfaceState, NetworkState, NetworkVerdict};
use wolfpack_types::update::Update;
use wolfpack_types::{Instant, NetworkId, NodeId};

use super::clients::Clients;
use super::outage::{GRACE, Outages};
use super::settle_span;
use crate::context::Context;

/// An update that has had no effect is proposed again after this time.
pub(super) const REPEAT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Interfaces {
    pub(super) reports: Vec<InterfaceReport>,
    faults: BTreeMap<NetworkId, NetworkFault>,
    /// Until when the verdict that this node's interface has failed is not believed.
    doubted: BTreeMap<NetworkId, Instant>,
    /// The record that was proposed last, and when.
    proposed: Option<(Vec<String>, Instant)>,
    /// Networks on which a path or this node's interface has come back.
    back: BTreeSet<NetworkId>,
    outages: Outages,
    pub(crate) clients: Clients,
}

impl Interfaces {
    /// The service has seen a change.
    pub(crate) fn report(&mut self, reports: Vec<InterfaceReport>) {
        self.reports = reports;
    }

    /// A path on the network works again. Neighbours may have missed the announcements meanwhile.
    pub(super) fn path_back(&mut self, network: NetworkId) {
        self.back.insert(network);
    }

    /// Whether addresses are to be announced again; said once.
    pub(crate) fn take_announcement(&mut self, cx: &Context<'_>) -> bool {
        std::mem::take(&mut self.back).into_iter().any(|network| {
            let name = Some(cx.config.network_name(network));
            cx.database.resources().values().any(|r| cx.database.network_of(r) == name)
        })
    }

    /// What to propose. `leased`: this node has a view and its lease.
    pub(super) fn tick(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &[NetworkVerdict],
        leased: bool,
    ) -> Vec<Update> {
        if self.reports.is_empty() {
            return Vec::new();
        }
        self.clients.update(cx, &self.reports, leased);
        // The last port of a switch that comes back looks like a dead one.
        let down = verdicts.iter().filter(|v| v.state == NetworkState::Down);
        let down = down.map(|v| (v.network, cx.now + GRACE));
        // A verdict outlasts the loss of a carrier that caused it.
        let lost = self.reports.iter().filter(|r| r.fault == Some(NetworkFault::NoCarrier));
        let lost = lost.map(|r| (r.network, cx.now + settle_span(&cx.config.times) * 2));
        for (network, until) in down.chain(lost) {
            self.doubted.entry(network).and_modify(|at| *at = until.max(*at)).or_insert(until);
        }
        let fault = |r: &InterfaceReport| Some((r.network, self.fault(cx, r, verdicts)?));
        let faults = self.reports.iter().filter_map(fault).collect();
        self.note(cx, faults);
        let mut updates = self.outages.tick(cx, &self.faults, leased);
        if leased {
            updates.extend(self.record(cx));
        }
        updates
    }

    fn fault(
        &self,
        cx: &Context<'_>,
        report: &InterfaceReport,
        verdicts: &[NetworkVerdict],
    ) -> Option<NetworkFault> {
        let verdict = verdicts.iter().find(|v| v.network == report.network);
        let failed = verdict
            .filter(|v| matches!(v.state, NetworkState::Up | NetworkState::Partitioned))
            .and_then(|v| v.interfaces.get(&cx.config.me.node))
            .is_some_and(|own| own.state == InterfaceState::Failed);
        let doubted = self.doubted.get(&report.network).is_some_and(|&until| cx.now < until);
        let isolated = (failed && !doubted).then_some(NetworkFault::Isolated);
        report.fault.filter(|f| f.is_certain()).or(isolated).or(report.fault)
    }

    /// Logs the changes that neither the network driver nor the leader reports.
    fn note(&mut self, cx: &mut Context<'_>, faults: BTreeMap<NetworkId, NetworkFault>) {
        let before = std::mem::replace(&mut self.faults, faults);
        for network in self.reports.iter().map(|r| r.network) {
            let old = before.get(&network).copied();
            let new = self.faults.get(&network).copied();
            let Some(fault) = new.or(old) else { continue };
            if old == new {
                continue;
            }
            if old.is_some() {
                self.back.insert(network);
            }
            if fault.is_certain() && !cx.config.client_networks.contains(&network) {
                continue;
            }
            let node = cx.config.me.node;
            let what = fault.lacks(&cx.config.network_name(network));
            let (severity, text) = match new {
                Some(_) => {
                    (Severity::Warning, format!("node {} does not have {what}", cx.name(node)))
                }
                None => (Severity::Info, format!("node {} has {what} again", cx.name(node))),
            };
            cx.event(
                severity,
                EventKind::InterfaceState { network, node, state: state(new) },
                text,
            );
        }
    }

    /// The update that brings this node's record up to date.
    fn record(&mut self, cx: &Context<'_>) -> Option<Update> {
        cx.database.cluster()?;
        let entry = |(&network, fault): (&NetworkId, &NetworkFault)| {
            format!("{} {}", cx.config.network_name(network), fault.code())
        };
        let entries: Vec<String> = self.faults.iter().map(entry).collect();
        if cx.database.entries(NETWORK_FAULTS, cx.config.me.node) == entries {
            self.proposed = None;
            return None;
        }
        if self
            .proposed
            .as_ref()
            .is_some_and(|(said, at)| *said == entries && cx.now < *at + REPEAT)
        {
            return None;
        }
        self.proposed = Some((entries.clone(), cx.now));
        Some(NETWORK_FAULTS.update(cx.config.me.node, entries))
    }
}

const fn state(fault: Option<NetworkFault>) -> InterfaceState {
    match fault {
        None => InterfaceState::Up,
        Some(NetworkFault::Unanswered) => InterfaceState::Unreachable,
        Some(NetworkFault::NoCarrier | NetworkFault::Isolated) => InterfaceState::Failed,
    }
}

/// Adds what a node has recorded to the leader's verdict on its interface. A network without
/// cluster traffic has no verdict.
pub(super) fn add_record(
    cx: &Context<'_>,
    (network, node): (NetworkId, NodeId),
    status: &mut InterfaceStatus,
) {
    let Some(view) = cx.view() else { return };
    if cx.config.client_networks.contains(&network) {
        status.state = Some(InterfaceState::Up);
        if !view.has_node(node) {
            status.state = Some(InterfaceState::Unavailable);
            status.why = format!("node {} is down", status.node);
        }
    }
    let open = matches!(status.state, Some(InterfaceState::Up | InterfaceState::Unreachable));
    if let Some(fault) = cx.database.network_fault(node, &status.network)
        && open
    {
        status.state = Some(state(Some(fault)));
        status.why = format!("the node does not have {}", fault.lacks(&status.network));
    }
}

/// Gives a network without cluster traffic the state that follows from its interfaces.
pub(super) fn judge_by_records(status: &mut NetworkStatus) {
    let states = || status.interfaces.iter().filter_map(|i| i.state);
    if states().any(|state| state == InterfaceState::Up) {
        status.state = Some(NetworkState::Up);
    } else if states().next().is_some() {
        status.state = Some(NetworkState::Down);
        status.why = "it works on no node; probable cause: a shared switch or gateway".into();
    }
}

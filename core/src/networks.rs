//! Network and interface states: the leader derives them from the reports of all members (`judge`),
//! waits for each verdict to settle, and sends it to every member. This module also builds what
//! administrators see of them.
//!
//! Membership counts a node as reachable over *any* path. These states decide where addresses run
//! ([`own`], [`outage`]), and who wins a split ([`clients`]).

mod clients;
mod judge;
mod outage;
mod own;
mod subnets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{
    DelayStatus, ErrorKind, ErrorReply, GapStatus, InterfaceStatus, NetworkStatus, PathDetail,
    Reply, Request, RoundTripStatus,
};
use wolfpack_ownership::resource::ResourceInput;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::heartbeat::{HeartbeatCommand, Reach};
use wolfpack_types::networks::{
    Delays, InterfaceState, NETWORKS_MAX, NetworkFigures, NetworkRows, NetworkState,
    NetworkVerdict, PathFigures,
};
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::{
    Ballot, Instant, NetworkId, NodeId, NodeInc, NodeSet, Times, View, micros, millis,
};

use crate::context::{Context, Outbox, context};
use crate::membership::Membership;
use crate::{Core, CoreConfig, Output};
use judge::{Reports, judge};
use own::Interfaces;

/// Questions that may wait for figures at once; the detector answers each at its next turn.
const QUESTIONS_MAX: usize = 64;
/// A reason in words is not longer than this; the own ones are bounded below it.
const WHY_BYTES_MAX: usize = 4096;

/// What the core keeps about networks.
#[derive(Debug, Default)]
pub(crate) struct Networks {
    pub(crate) interfaces: Interfaces,
    /// What this node itself hears.
    own: NetworkRows,
    /// What the detector said of each path, also before the peer's core said what it stands for.
    paths: BTreeMap<(NodeId, NetworkId), bool>,
    /// The verdicts in force, as the leader of `told_in` said them last.
    verdicts: Vec<NetworkVerdict>,
    /// The view to whose members this leader has told them.
    told_in: Ballot,
    settling: Settling,
    /// Who was there and what all said when the judgement was last the one in force: from the same,
    /// the same would follow.
    judged_from: Option<(NodeSet, BTreeMap<NodeId, NetworkRows>)>,
    next_question: u64,
    /// Requests that wait for the figures of the paths.
    questions: BTreeMap<u64, (u64, Request)>,
}

/// A judgement that differs from the one in force, until it is old enough to be told.
#[derive(Debug, Default)]
struct Settling {
    /// The newest judgement, and since when it is the same.
    newest: Option<(Vec<NetworkVerdict>, Instant)>,
    /// Since when it differs from the one in force.
    differs: Option<Instant>,
}

impl Settling {
    /// What to tell, now that this was judged: what has stood for `span`; or, where it changes on
    /// and on, the newest after five of these.
    fn settle(
        &mut self,
        now: Instant,
        judged: Vec<NetworkVerdict>,
        told: &[NetworkVerdict],
        span: Duration,
    ) -> Option<Vec<NetworkVerdict>> {
        if judged == told {
            *self = Self::default();
            return None;
        }
        let differs = *self.differs.get_or_insert(now);
        let since = match &self.newest {
            Some((newest, since)) if *newest == judged => *since,
            _ => now,
        };
        if now.since(since) >= span || now.since(differs) >= span * 5 {
            *self = Self::default();
            return Some(judged);
        }
        self.newest = Some((judged, since));
        None
    }
}

/// How long a judgement must stand: longer than paths need to be given up one after the other, and
/// than a node that dies needs to be known as dead.
fn settle_span(times: &Times) -> Duration {
    times.detect() / 2 + times.probe + times.suspected_wait + times.vote_budget
}

impl Networks {
    /// What this node itself hears over each network.
    pub(crate) const fn hears(&mut self, rows: NetworkRows) {
        self.own = rows;
    }

    /// Judges anew where this node leads, and tells what has settled. At every tick.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>, leads: bool) {
        let Some(view) = cx.view().filter(|_| leads) else {
            self.settling = Settling::default();
            return;
        };
        let ballot = view.ballot;
        let me = cx.config.me.node;
        if self.told_in == ballot && self.judged_already(cx, view) {
            return;
        }
        let reach = |node: &NodeId| cx.membership.peers.get(node).map(|peer| peer.reach);
        let members: NodeSet = view.members.keys().copied().collect();
        let doubt = |node: NodeId| node != me && reach(&node) != Some(Reach::Up);
        if members.iter().any(doubt) {
            // A member that dies takes its paths with it, one after the other: first comes a view.
            self.settling = Settling::default();
            return;
        }
        let peers = cx.membership.peers.iter();
        let mut rows: BTreeMap<NodeId, NetworkRows> =
            peers.map(|(&node, peer)| (node, peer.networks)).collect();
        rows.insert(me, self.own);
        let judged = judge(&Reports {
            networks: &cluster_networks(cx.config),
            nodes: &cx.config.nodes,
            live: members,
            rows: &rows,
        });
        let span = settle_span(&cx.config.times);
        let new = self.settling.settle(cx.now, judged, &self.verdicts, span);
        let in_force = new.is_none() && self.settling.newest.is_none();
        self.judged_from = in_force.then_some((members, rows));
        if new.is_none() && (self.told_in == ballot || self.verdicts.is_empty()) {
            return;
        }
        self.told_in = ballot;
        let verdicts = new.unwrap_or_else(|| self.verdicts.clone());
        for to in members.iter() {
            cx.out.send(to, PeerMessage::Networks { ballot, verdicts: verdicts.clone() });
        }
    }

    /// Whether nothing was said that was not judged already.
    fn judged_already(&self, cx: &Context<'_>, view: &View) -> bool {
        let Some((members, rows)) = &self.judged_from else { return false };
        let m = cx.membership;
        let me = cx.config.me.node;
        let up = |node: &NodeId| {
            *node == me || m.peers.get(node).is_some_and(|peer| peer.reach == Reach::Up)
        };
        let said = |node: &NodeId| {
            if *node == me { Some(&self.own) } else { m.peers.get(node).map(|p| &p.networks) }
        };
        view.members.keys().all(|node| members.contains(*node) && up(node))
            && view.members.len() == members.iter().count()
            && rows.len() == m.peers.len() + 1
            && rows.iter().all(|(node, row)| said(node) == Some(row))
    }

    /// The leader has judged.
    pub(crate) fn judged(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeInc,
        ballot: Ballot,
        verdicts: Vec<NetworkVerdict>,
    ) {
        let installed = cx.view().map(|view| view.ballot);
        let sound = verdicts.len() <= NETWORKS_MAX
            && verdicts.iter().all(|v| {
                v.why.len() <= WHY_BYTES_MAX
                    && v.interfaces.keys().all(|node| cx.config.nodes.contains_key(node))
                    && v.interfaces.values().all(|i| i.why.len() <= WHY_BYTES_MAX)
            });
        if ballot.node() != Some(from.node) || installed != Some(ballot) || !sound {
            return;
        }
        self.judged_from = None;
        let before = std::mem::replace(&mut self.verdicts, verdicts);
        for verdict in &self.verdicts {
            let old = before.iter().find(|old| old.network == verdict.network);
            tell_changes(cx, old, verdict);
        }
    }

    /// An administrator asks about networks. The figures are the detector's: it is asked first.
    fn ask(&mut self, id: u64, request: &Request, out: &mut Outbox) {
        if self.questions.len() >= QUESTIONS_MAX {
            self.questions.pop_first();
        }
        self.next_question += 1;
        let question = self.next_question;
        self.questions.insert(question, (id, request.clone()));
        out.output(Output::Heartbeat(HeartbeatCommand::Report { id: question }));
    }

    /// The detector has answered.
    pub(crate) fn answer(&mut self, cx: &mut Context<'_>, question: u64, figures: &NetworkFigures) {
        let Some((id, request)) = self.questions.remove(&question) else { return };
        let reply = match &request {
            Request::NetworkStatus { network, paths } => {
                self.network_status(cx, network.as_deref(), paths.then_some(figures), figures)
            }
            _ => {
                let all = all_networks(cx.config);
                let interfaces = all.keys().flat_map(|&n| self.interface_status(cx, n)).collect();
                Reply::NetworkInterfaces { interfaces }
            }
        };
        cx.out.output(Output::Reply { id, reply });
    }

    fn network_status(
        &self,
        cx: &Context<'_>,
        wanted: Option<&str>,
        paths: Option<&NetworkFigures>,
        figures: &NetworkFigures,
    ) -> Reply {
        let all = all_networks(cx.config);
        if let Some(wanted) = wanted
            && !all.values().any(|name| name == wanted)
        {
            let names: Vec<&str> = all.values().map(String::as_str).collect();
            let shown: String = wanted.chars().take(80).flat_map(char::escape_debug).collect();
            return Reply::Error(ErrorReply::new(
                ErrorKind::Unknown,
                format!("network '{shown}' does not exist"),
                format!("the networks are: {}", names.join(", ")),
            ));
        }
        let one = |(&network, name): (&NetworkId, &String)| {
            let verdict = self.verdict(cx, network);
            let paths = paths.map_or(&[][..], |figures| &figures.paths[..]);
            let paths = paths.iter().filter(|path| path.network == network);
            let mut status = NetworkStatus {
                name: name.clone(),
                state: verdict.map(|v| v.state),
                why: verdict.map_or_else(String::new, |v| v.why.clone()),
                interfaces: self.interface_status(cx, network),
                paths: paths.map(|path| path_detail(cx, path)).collect(),
            };
            if cx.config.client_networks.contains(&network) {
                own::judge_by_records(&mut status);
            }
            status
        };
        let shown = all.iter().filter(|&(_, name)| wanted.is_none_or(|wanted| name == wanted));
        let delays = figures.delays;
        Reply::Networks {
            networks: shown.map(one).collect(),
            delays: DelayStatus {
                worst_us: micros(delays.worst),
                worst_ever_us: micros(delays.worst_ever),
                allowed_us: micros(delays.allowed),
            },
        }
    }

    /// The verdict in force; without a view there is none.
    fn verdict(&self, cx: &Context<'_>, network: NetworkId) -> Option<&NetworkVerdict> {
        cx.view()?;
        self.verdicts.iter().find(|v| v.network == network)
    }

    fn interface_status(&self, cx: &Context<'_>, network: NetworkId) -> Vec<InterfaceStatus> {
        let verdict = self.verdict(cx, network);
        let nodes = cx.config.nodes.iter();
        nodes
            .map(|(node, name)| {
                let interface = verdict.and_then(|v| v.interfaces.get(node));
                let mut status = InterfaceStatus {
                    network: cx.config.network_name(network),
                    node: name.clone(),
                    state: interface.map(|i| i.state),
                    why: interface.map_or_else(String::new, |i| i.why.clone()),
                };
                own::add_record(cx, (network, *node), &mut status);
                status
            })
            .collect()
    }

    /// The detector has found that a path works, or does not any more.
    pub(crate) fn path_changed(
        &mut self,
        cx: &mut Context<'_>,
        network: NetworkId,
        node: NodeId,
        up: bool,
    ) {
        let was_up = self.is_up(cx, network);
        self.paths.insert((node, network), up);
        if up {
            self.interfaces.path_back(network);
        }
        let name = cx.config.network_name(network);
        let state = if up { "works" } else { "is broken" };
        let severity = if up { Severity::Info } else { Severity::Warning };
        let text = format!("the path to node {} over network '{name}' {state}", cx.name(node));
        cx.event(severity, EventKind::PathChanged { network, node, up }, text);
        let is_up = self.is_up(cx, network);
        if is_up != was_up {
            let state = if is_up { "works again" } else { "reaches no other node" };
            let text = format!("network '{name}' {state}");
            cx.event(severity, EventKind::NetworkChanged { network, name, up: is_up }, text);
        }
    }

    fn is_up(&self, cx: &Context<'_>, network: NetworkId) -> bool {
        self.paths
            .iter()
            .any(|((node, over), up)| *up && *over == network && cx.config.nodes.contains_key(node))
    }

    /// For each path, whether this node hears the peer over it, and the peer this node.
    pub(crate) fn two_way_paths(
        &self,
        membership: &Membership,
        me: NodeId,
    ) -> BTreeMap<(NodeId, NetworkId), bool> {
        let is_heard = |(node, network)| {
            membership.peers.get(&node).is_none_or(|peer| peer.networks.row(network).contains(me))
        };
        self.paths.iter().map(|(&path, &up)| (path, up && is_heard(path))).collect()
    }
}

impl Core {
    /// An administrator asks about networks.
    pub(crate) fn on_network_question(&mut self, id: u64, request: &Request) {
        self.networks.ask(id, request, &mut self.out);
    }

    /// Carries out what follows from the state of this node's interfaces. At every tick.
    pub(crate) fn mind_interfaces(&mut self, now: Instant) {
        let leased = self.has_lease(now) && !self.exiting;
        let Networks { interfaces, verdicts, .. } = &mut self.networks;
        let updates = interfaces.tick(&mut context!(self, now), verdicts, leased);
        if interfaces.take_announcement(&context!(self, now)) {
            self.manage(now, ResourceInput::NetworkBack);
        }
        updates.into_iter().for_each(|update| self.submit(now, update, None));
    }
}

/// All networks, by name.
fn all_networks(config: &CoreConfig) -> BTreeMap<NetworkId, String> {
    (0..=u8::MAX).map(NetworkId).zip(config.networks.iter().cloned()).take(NETWORKS_MAX).collect()
}

/// Networks that carry cluster traffic, by name.
fn cluster_networks(config: &CoreConfig) -> BTreeMap<NetworkId, String> {
    let mut all = all_networks(config);
    all.retain(|id, _| !config.client_networks.contains(id));
    all
}

fn tell_changes(cx: &mut Context<'_>, old: Option<&NetworkVerdict>, new: &NetworkVerdict) {
    let name = cx.config.network_name(new.network);
    for (&node, interface) in &new.interfaces {
        let before = old.and_then(|old| old.interfaces.get(&node)).map(|i| i.state);
        let state = interface.state;
        // That a node is down is said by others; that all is well at the start, by nobody.
        let news = match before {
            Some(before) => before != state && state != InterfaceState::Unavailable,
            None => matches!(state, InterfaceState::Failed | InterfaceState::Unreachable),
        };
        if !news {
            continue;
        }
        let severity = if state == InterfaceState::Up { Severity::Info } else { Severity::Warning };
        let text = with_reason(
            &format!("the interface of node {} on network '{name}' is {state}", cx.name(node)),
            &interface.why,
        );
        let kind = EventKind::InterfaceState { network: new.network, node, state };
        cx.event(severity, kind, text);
    }
    let state = new.state;
    let before = old.map(|old| old.state);
    let news = match before {
        Some(before) => before != state,
        None => matches!(state, NetworkState::Partitioned | NetworkState::Down),
    };
    if news {
        let severity = match state {
            NetworkState::Up | NetworkState::Unavailable => Severity::Info,
            NetworkState::Partitioned | NetworkState::Down => Severity::Warning,
        };
        let text = with_reason(&format!("network '{name}' is {state}"), &new.why);
        let kind = EventKind::NetworkState { network: new.network, name, state };
        cx.event(severity, kind, text);
    }
}

/// This machine is too slow for the times in force, or is quick enough again.
pub(crate) fn tell_delays(cx: &mut Context<'_>, safe: bool, delays: Delays) {
    let kind = EventKind::DelaysSafe {
        safe,
        worst_us: micros(delays.worst),
        allowed_us: micros(delays.allowed),
    };
    let (severity, text) = if safe {
        (
            Severity::Info,
            format!(
                "the network driver of this node is on time again: at most {:.1} ms late in the \
                 last minute; the limit is {:.1} ms",
                ms(delays.worst),
                ms(delays.allowed)
            ),
        )
    } else {
        (
            Severity::Warning,
            format!(
                "this node is too slow for its profile: its network driver ran {:.1} ms late, and \
                 the limit is {:.1} ms (a third of the detection time). Other nodes may take it \
                 for dead. Allow real-time scheduling (CAP_SYS_NICE), reduce the load of this \
                 machine, or choose a slower profile on all nodes",
                ms(delays.worst),
                ms(delays.allowed)
            ),
        )
    };
    cx.event(severity, kind, text);
}

fn path_detail(cx: &Context<'_>, path: &PathFigures) -> PathDetail {
    let kept = u32::from(path.history_len.min(64));
    let mark = |i: u32| if path.history >> i & 1 == 1 { 'x' } else { '.' };
    PathDetail {
        node: cx.name(path.node).to_owned(),
        up: path.up,
        silence_ms: millis(path.silence),
        sent: path.sent,
        received: path.received,
        lost: path.lost,
        reordered: path.reordered,
        loss_permille: path.loss_permille(),
        history: (0..kept).rev().map(mark).collect(),
        jitter_us: micros(path.jitter),
        round_trip: path.round_trip.map(|r| RoundTripStatus {
            last_us: micros(r.last),
            smoothed_us: micros(r.smoothed),
            min_us: micros(r.min),
            max_us: micros(r.max),
        }),
        gaps: path
            .gaps
            .iter()
            .map(|gap| GapStatus {
                ago_ms: millis(cx.now.since(gap.at)),
                missed: gap.missed,
                silence_ms: millis(gap.silence),
            })
            .collect(),
    }
}

fn ms(span: Duration) -> f64 {
    span.as_secs_f64() * 1000.0
}

fn with_reason(what: &str, why: &str) -> String {
    if why.is_empty() { what.to_owned() } else { format!("{what}: {why}") }
}

//! The console's first screen: a headline for the cluster and a summary of each part.
//! Pure except for its queries to the service.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, GroupStatus, NetworkStatus, Reply, Request};
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::lack::Lacking;
use wolfpack_admin::verdict::Grade;
use wolfpack_insight::incident::incidents;
use wolfpack_insight::overview::{GroupLine, NodeLine, Overview, QuorumLine};
use wolfpack_insight::problems::{Code, Problem as Trouble, is_silent};
use wolfpack_insight::story::Story;
use wolfpack_insight::{clock, forecast, source};
use wolfpack_kinds as kinds;
use wolfpack_types::caller::Right;
use wolfpack_types::event::{EventFilter, Severity};
use wolfpack_types::networks::NetworkState;
use wolfpack_types::objects::{GroupState, Wanted};

use crate::answer::{Answer, Context, unexpected};
use crate::call::Call;
use crate::feed::Feed;
use crate::problem::Problem;

/// By name, since when something is as it is, in microseconds since 1970.
type Since = BTreeMap<String, u64>;

#[derive(Serialize, Debug)]
pub(super) struct Screen {
    /// Of who looks.
    right: Right,
    now_us: u64,
    verdict: Headline,
    cluster: Option<String>,
    seen_by: String,
    problems: Vec<Trouble>,
    groups: Vec<Group>,
    nodes: Vec<Node>,
    quorum: Option<QuorumLine>,
    /// None: the cluster has none.
    witness: Option<Witness>,
    networks: Vec<Network>,
    /// None: no group has one.
    disks: Option<Disks>,
    mirrors: Vec<MirrorStatus>,
}

/// The whole in one sentence.
#[derive(PartialEq, Eq, Serialize, Debug)]
struct Headline {
    severity: Tone,
    text: String,
    since_us: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "kebab-case")]
enum Tone {
    Info,
    /// Something is on its way.
    Busy,
    Warning,
    Error,
}

#[derive(Serialize, Debug)]
struct Group {
    #[serde(flatten)]
    line: GroupLine,
    /// Why it is where it is.
    because: String,
    since_us: Option<u64>,
}

#[derive(Serialize, Debug)]
struct Node {
    #[serde(flatten)]
    line: NodeLine,
    since_us: Option<u64>,
}

#[derive(Serialize, Debug)]
struct Witness {
    works: bool,
}

#[derive(Serialize, Debug)]
struct Network {
    name: String,
    state: Option<NetworkState>,
}

/// The shared disks of groups.
#[derive(Serialize, Debug)]
struct Disks {
    count: usize,
    /// Where one could not go: a clause each.
    missing: Vec<String>,
}

pub(super) fn screen(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let (status, nodes) = source::status_since(&context.service)?;
    let networks = match context.ask(&Request::NetworkStatus { network: None, paths: false })? {
        Reply::Networks { networks, .. } => networks,
        other => return Err(unexpected(&other)),
    };
    let mut groups = groups_since(&context.feed);
    if status.groups.iter().any(|g| g.wanted == Wanted::Online && g.state != GroupState::Online) {
        // Each attempt changes the state, but the outage began with the first failure.
        let story = source::story(&context.service)?;
        for incident in incidents(&story).iter().filter(|incident| incident.lasts) {
            groups.extend(incident.groups.iter().map(|&group| (group.into(), incident.began_us())));
        }
    }
    let seen = Seen {
        groups,
        nodes,
        quorum_lost: quorum_lost(&context.feed, &status.node),
        now_us: clock::now_us(),
    };
    Answer::json(&Screen::new(&status, networks, &seen, context.right))
}

/// The addresses of all nodes, by network.
pub(super) fn addresses(context: &Context, _: &Call) -> Result<Answer, Problem> {
    match context.ask(&Request::NetworkDriver)? {
        Reply::NetworkDriver(driver) => Answer::json(&driver.networks),
        other => Err(unexpected(&other)),
    }
}

/// How long a group took to come online the last time.
pub(super) fn last_start(context: &Context, call: &Call) -> Result<Answer, Problem> {
    let group = call.text("group").unwrap_or_default();
    let about = EventFilter { group: Some(group.clone()), ..EventFilter::default() };
    let events = context.feed.last(&about, usize::MAX);
    let story = Story::new(events.iter().map(|event| event.as_ref().clone()).collect());
    Answer::json(&json!({ "last_start_us": forecast::last_start(&story, &group) }))
}

/// When each group last changed its state or its owner, as far back as events go.
fn groups_since(feed: &Feed) -> Since {
    let kinds = vec!["group-state".into(), "group-owner".into()];
    let events = feed.last(&EventFilter { kinds, ..EventFilter::default() }, usize::MAX);
    let mut since = Since::new();
    for event in events {
        if let Some(group) = &event.about.group {
            let newest = since.entry(group.clone()).or_default();
            *newest = event.wall_us.max(*newest);
        }
    }
    since
}

/// When this node lost the quorum the last time.
fn quorum_lost(feed: &Feed, node: &str) -> Option<u64> {
    let kinds = vec!["quorum-lost".into()];
    let events = feed.last(&EventFilter { kinds, ..EventFilter::default() }, usize::MAX);
    events.iter().rev().find(|event| event.node == node).map(|event| event.wall_us)
}

/// What the status does not know.
#[derive(Default, Debug)]
struct Seen {
    groups: Since,
    nodes: Since,
    quorum_lost: Option<u64>,
    now_us: u64,
}

impl Screen {
    fn new(s: &ClusterStatus, networks: Vec<NetworkStatus>, seen: &Seen, right: Right) -> Self {
        let overview = Overview::of(s, &seen.nodes, clock::now_us());
        let verdict = Headline::of(s, &overview, seen);
        let Overview { cluster, seen_by, mut problems, nodes, groups, mirrors, quorum, .. } =
            overview;
        for problem in problems.iter_mut().filter(|p| p.since_us.is_none()) {
            problem.since_us = match problem.code {
                Code::GroupDown => problem.group().and_then(|name| seen.groups.get(name)).copied(),
                Code::NoQuorum => seen.quorum_lost,
                _ => None,
            };
        }
        let lines = groups.into_iter().zip(&s.groups).map(|(line, g)| Group {
            since_us: seen.groups.get(&line.name).copied(),
            because: because(g),
            line,
        });
        let node = |line: NodeLine| Node { since_us: seen.nodes.get(&line.name).copied(), line };
        let network = |n: NetworkStatus| Network { name: n.name, state: n.state };
        Self {
            right,
            now_us: seen.now_us,
            verdict,
            cluster,
            seen_by,
            problems,
            groups: lines.collect(),
            nodes: nodes.into_iter().map(node).collect(),
            witness: s.quorum.witness.as_ref().map(|_| Witness { works: !s.quorum.witness_fails }),
            quorum,
            networks: networks.into_iter().map(network).collect(),
            disks: disks(s),
            mirrors,
        }
    }
}

fn disks(s: &ClusterStatus) -> Option<Disks> {
    let is_disk = |kind: &str| kinds::built_in(kind).is_some_and(|t| t.traits.disk.is_some());
    let mirrored = |name: &String| s.mirrors.iter().any(|m| m.resource.as_ref() == Some(name));
    let count = s.resources.iter().filter(|r| is_disk(&r.kind) && !mirrored(&r.name)).count();
    let missing = s.lacks.iter().filter(|lack| matches!(lack.of, Lacking::Disk { .. }));
    (count > 0).then(|| Disks { count, missing: missing.map(ToString::to_string).collect() })
}

fn because(g: &GroupStatus) -> String {
    match (&g.failed, g.wanted) {
        (Some(why), _) => why.clone(),
        (None, Wanted::Offline) => "an administrator took it offline".to_owned(),
        (None, Wanted::Online) => g.because.clone(),
    }
}

/// Whether clients cannot use a group, and it is not on its first way up.
fn is_missing(g: &GroupStatus, problems: &[Trouble]) -> bool {
    problems.iter().any(|p| {
        matches!(p.code, Code::GroupDown | Code::ResourceStopped)
            && p.severity == Severity::Error
            && p.group() == Some(&g.name)
    })
}

impl Headline {
    fn of(s: &ClusterStatus, overview: &Overview, seen: &Seen) -> Self {
        let Overview { quorum, problems, groups, .. } = overview;
        let since = &seen.groups;
        let said = |severity, text: String| Self { severity, text, since_us: None };
        let Some(quorum) = quorum else {
            return said(Tone::Error, "This node does not belong to a cluster yet".to_owned());
        };
        if !quorum.holds {
            // The others may have it, and serve.
            let text = format!("Node {} has no quorum: it runs nothing", s.node);
            return Self { severity: Tone::Error, text, since_us: seen.quorum_lost };
        }
        let wanted: Vec<&GroupStatus> =
            s.groups.iter().filter(|g| g.wanted == Wanted::Online).collect();
        let unserved = s.groups.iter().zip(groups).filter(|(_, line)| !line.serves).map(|(g, _)| g);
        // A job's own outage is no problem, but an outage all the same.
        let is_down = |g: &GroupStatus| {
            g.wanted == Wanted::Online
                && !g.as_wanted
                && !matches!(g.state, GroupState::Online | GroupState::Pending)
        };
        let missing = Vec::from_iter(unserved.filter(|g| is_down(g) || is_missing(g, problems)));
        let times = |groups: &[&GroupStatus]| {
            groups.iter().filter_map(|g| since.get(&g.name).copied()).collect::<Vec<u64>>()
        };
        if !missing.is_empty() {
            let text = match missing.as_slice() {
                [one] => format!("Group '{}' is not served", one.name),
                more => format!("{} of {} groups are not served", more.len(), wanted.len()),
            };
            let since_us = times(&missing).into_iter().min();
            return Self { severity: Tone::Error, text, since_us };
        }
        if let Some(r) = s.resources.iter().find(|r| wolfpack_insight::servers::serves_none(r)) {
            return said(Tone::Error, format!("Load balancer '{}' has no server", r.name));
        }
        let pending = |g: &&&GroupStatus| g.state == GroupState::Pending;
        let on_its_way: Vec<&GroupStatus> = wanted.iter().filter(pending).copied().collect();
        if let [first, more @ ..] = on_its_way.as_slice() {
            let text = match more.len() {
                0 => format!("Group '{}' is starting", first.name),
                more => format!("{} groups are starting", more + 1),
            };
            return Self {
                severity: Tone::Busy,
                text,
                since_us: times(&on_its_way).into_iter().min(),
            };
        }
        let serves = |node: &String| wanted.iter().any(|g| g.owner.as_ref() == Some(node));
        if let Some(node) = s.nodes.iter().find(|n| is_silent(n) && serves(&n.name)) {
            return said(
                Tone::Error,
                format!("Node {} does not answer: its groups may not be served", node.name),
            );
        }
        let since_us = times(&wanted).into_iter().max();
        let open = Vec::from_iter(problems.iter().filter(|p| p.severity > Severity::Info));
        let (severity, text) = match &open[..] {
            [] if s.jobs.running().is_some() => {
                (Tone::Busy, "Planned work is under way".to_owned())
            }
            [] if s.groups.is_empty() => {
                (Tone::Info, "The cluster is ready for its first group".to_owned())
            }
            _ if wanted.is_empty() && !s.groups.is_empty() => {
                (Tone::Warning, "Nothing is served: all groups were taken offline".to_owned())
            }
            [] if overview.awaits_rehearsal => {
                (Tone::Busy, "Everything is served; a first rehearsal is under way".to_owned())
            }
            [] => (Tone::Info, "Everything is served".to_owned()),
            all => {
                let grave = all.iter().any(|p| p.severity == Severity::Error);
                let tone = if grave { Tone::Error } else { Tone::Warning };
                let many = if all.len() == 1 {
                    "1 problem is"
                } else {
                    &format!("{} problems are", all.len())
                };
                let mut verdicts = groups.iter().flat_map(|g| &g.verdict);
                match verdicts.find(|verdict| verdict.grade == Grade::WouldFail) {
                    Some(lost) => (
                        tone,
                        format!(
                            "Everything is served, but '{}' would stop {}",
                            lost.group, lost.scenario
                        ),
                    ),
                    None => (tone, format!("Everything is served, but {many} open")),
                }
            }
        };
        Self { severity, text, since_us }
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::api::NodeState;

    use super::*;
    use crate::fixtures::{group, node, status};

    fn verdict(s: &ClusterStatus) -> (Tone, String, Option<u64>) {
        let groups = Since::from([("web".to_owned(), 7), ("db".to_owned(), 9)]);
        let seen = Seen { groups, quorum_lost: Some(5), ..Seen::default() };
        let Headline { severity, text, since_us } =
            Screen::new(s, vec![], &seen, Right::Viewer).verdict;
        (severity, text, since_us)
    }

    #[test]
    fn one_sentence_says_how_it_is() {
        let mut s = status();
        assert_eq!(verdict(&s), (Tone::Info, "Everything is served".into(), Some(7)));
        s.nodes[1] = node(2, "b", NodeState::Down);
        let (tone, text, _) = verdict(&s);
        assert_eq!(
            (tone, text.as_str()),
            (Tone::Warning, "Everything is served, but 'web' would stop if node a fails")
        );
        s.groups[0] = group(GroupState::Pending);
        assert_eq!(verdict(&s), (Tone::Busy, "Group 'web' is starting".into(), Some(7)));
        s.groups[0] = group(GroupState::Failed);
        assert_eq!(verdict(&s), (Tone::Error, "Group 'web' is not served".into(), Some(7)));
        s.groups.push(GroupStatus { name: "db".into(), ..group(GroupState::Offline) });
        assert_eq!(verdict(&s), (Tone::Error, "2 of 2 groups are not served".into(), Some(7)));
        // What somebody took offline is not missed.
        for group in &mut s.groups {
            (group.wanted, group.state) = (Wanted::Offline, GroupState::Offline);
        }
        assert_eq!(
            verdict(&s),
            (Tone::Warning, "Nothing is served: all groups were taken offline".into(), None)
        );
        s.quorum.has_quorum = false;
        assert_eq!(
            verdict(&s),
            (Tone::Error, "Node a has no quorum: it runs nothing".into(), Some(5))
        );
    }

    #[test]
    fn problems_of_groups_have_their_time() {
        let mut s = status();
        s.groups[0] = group(GroupState::Failed);
        let seen = Seen { groups: Since::from([("web".to_owned(), 7)]), ..Seen::default() };
        let screen = Screen::new(&s, vec![], &seen, Right::Viewer);
        assert_eq!(screen.problems[0].since_us, Some(7));
        let json = serde_json::to_value(&screen).unwrap();
        assert_eq!(
            (&json["groups"][0]["name"], &json["groups"][0]["since_us"]),
            (&"web".into(), &7.into())
        );
        assert_eq!(
            (&json["verdict"]["severity"], &json["right"]),
            (&"error".into(), &"viewer".into())
        );
    }
}

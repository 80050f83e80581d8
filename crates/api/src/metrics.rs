//! Cluster metrics in the Prometheus text format. Pure.
//!
//! Names follow the Prometheus conventions: `wolfpack_`, the subject, then the unit. Per-resource
//! series would take ten thousand lines, so resources are counted by state and only failed ones are
//! named.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use wolfpack_admin::api::{ClusterStatus, NetworkStatus, NodeState};
use wolfpack_admin::balance::ServerState;
use wolfpack_admin::copies::{Health, MirrorStatus};
use wolfpack_admin::instances::InstanceStatus;
use wolfpack_admin::replica::Role;
use wolfpack_admin::verdict::Grade;
use wolfpack_insight::incident::{Stage, incidents};
use wolfpack_insight::overview::Overview;
use wolfpack_insight::readiness;
use wolfpack_insight::story::Story;
use wolfpack_types::event::Severity;
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

use crate::counters::{Counters, Counts};

/// The metrics under way.
#[derive(Debug, Default)]
struct Page(String);

impl Page {
    fn gauge(&mut self, name: &str, help: &str) {
        self.head("gauge", name, help);
    }

    /// The head of the samples that follow.
    fn head(&mut self, kind: &str, name: &str, help: &str) {
        // Writing to a String does not fail.
        let _ = writeln!(self.0, "# HELP wolfpack_{name} {help}\n# TYPE wolfpack_{name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let label = |(name, value): &(&str, &str)| {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            format!("{name}=\"{value}\"")
        };
        let labels: Vec<String> = labels.iter().map(label).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.0, "wolfpack_{name}{labels} {value}");
    }

    fn one(&mut self, name: &str, help: &str, value: impl Display) {
        self.gauge(name, help);
        self.sample(name, &[], value);
    }
}

/// The last time that a failure moved or ended a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failover {
    from_us: u64,
    took_us: u64,
    stages: Vec<Stage>,
}

impl Failover {
    /// The newest in a story.
    pub(crate) fn last(story: &Story) -> Option<Self> {
        let all = incidents(story);
        let last = all.iter().find(|incident| incident.planned() == Some(false))?;
        let from_us = last.began_us();
        let took_us = last.ended_us().saturating_sub(from_us);
        Some(Self { from_us, took_us, stages: last.stages(None) })
    }
}

/// What `GET /metrics` answers.
pub(crate) fn page(
    s: &ClusterStatus,
    networks: &[NetworkStatus],
    last: Option<&Failover>,
    counters: &Counters,
) -> String {
    let mut page = Page::default();
    page.gauge("info", "The node that answers, and the functional level of its cluster.");
    let name = s.name.as_deref().unwrap_or_default();
    let level = s.protocol.to_string();
    let labels = [
        ("cluster", name),
        ("node", &s.node),
        ("version", env!("CARGO_PKG_VERSION")),
        ("functional_level", &level),
    ];
    page.sample("info", &labels, 1);
    quorum(&mut page, s);
    problems(&mut page, s);
    paths(&mut page, networks);
    // What a node without quorum knows of the others is old, and would hide their alerts.
    if !s.quorum.has_quorum {
        return page.0;
    }
    nodes(&mut page, s);
    groups(&mut page, s);
    history(&mut page, s, counters);
    resources(&mut page, s);
    mirrors(&mut page, &s.mirrors);
    s.api.iter().for_each(|api| expiries(&mut page, api));
    if let Some(last) = last {
        failover(&mut page, last);
    }
    page.0
}

fn quorum(page: &mut Page, s: &ClusterStatus) {
    let q = &s.quorum;
    page.one(
        "quorate",
        "Whether the node that answers is in a view with quorum.",
        u8::from(q.has_quorum),
    );
    page.one("votes_present", "Votes of the nodes and the witness that are there.", q.have);
    page.one("votes_configured", "Votes of all nodes and the witness.", q.total);
    page.gauge(
        "loss_ends_quorum",
        "Nodes, or (witness), whose loss alone would end the quorum now.",
    );
    q.critical.iter().for_each(|name| page.sample("loss_ends_quorum", &[("name", name)], 1));
    if q.witness.is_some() && q.has_quorum {
        page.gauge("witness_reachable", "Whether the witness answers each member.");
        for node in s.nodes.iter().filter(|n| matches!(n.state, NodeState::Up | NodeState::Paused))
        {
            let reached = !q.witness_fails && !q.without_witness.contains(&node.name);
            page.sample("witness_reachable", &[("node", &node.name)], u8::from(reached));
        }
    }
}

fn expiries(page: &mut Page, api: &wolfpack_admin::access::ApiStatus) {
    let name = "token_expiry_timestamp_seconds";
    page.gauge(name, "When a token of the API expires.");
    api.tokens_end_s.iter().for_each(|(token, end)| page.sample(name, &[("token", token)], end));
    if let Some(end) = api.certificate_ends_s {
        page.one(
            "certificate_expiry_timestamp_seconds",
            "When the API's own certificate expires.",
            end,
        );
    }
}

fn problems(page: &mut Page, s: &ClusterStatus) {
    page.gauge("problems", "Problems as 'wolfpack status' shows them, by severity.");
    let problems = readiness::problems(s);
    for (severity, name) in [(Severity::Error, "error"), (Severity::Warning, "warning")] {
        let count = problems.iter().filter(|problem| problem.severity == severity).count();
        page.sample("problems", &[("severity", name)], count);
    }
    page.gauge("problem", "An open problem; 0 while it is acknowledged or muted.");
    let mut ids = std::collections::BTreeSet::new();
    for p in problems.iter().filter(|p| ids.insert(&p.id)) {
        let severity = format!("{:?}", p.severity).to_lowercase();
        let mut labels = vec![("code", p.code.name()), ("id", &p.id), ("severity", &severity)];
        // Prometheus has a label `job` of its own.
        labels.extend(
            p.about
                .iter()
                .map(|(kind, name)| (&**kind, &**name))
                .filter(|(kind, _)| *kind != "job"),
        );
        page.sample("problem", &labels, u8::from(p.silence.is_none()));
    }
}

fn nodes(page: &mut Page, s: &ClusterStatus) {
    page.gauge("node_up", "Whether the node is a member of the cluster.");
    for node in s.nodes.iter().filter(|node| node.state != NodeState::Evicted) {
        let up = matches!(node.state, NodeState::Up | NodeState::Paused);
        page.sample("node_up", &[("node", &node.name)], u8::from(up));
    }
    page.gauge("node_paused", "Whether groups are kept off the node.");
    for node in &s.nodes {
        page.sample(
            "node_paused",
            &[("node", &node.name)],
            u8::from(node.state == NodeState::Paused),
        );
    }
}

fn groups(page: &mut Page, s: &ClusterStatus) {
    page.gauge("group_online", "Whether the group is online, on its owner.");
    for group in &s.groups {
        let labels =
            [("group", group.name.as_str()), ("node", group.owner.as_deref().unwrap_or_default())];
        page.sample("group_online", &labels, u8::from(group.state == GroupState::Online));
    }
    page.gauge("group_wanted_online", "Whether the group is to be online.");
    for group in &s.groups {
        let wanted = u8::from(group.wanted == Wanted::Online);
        page.sample("group_wanted_online", &[("group", &group.name)], wanted);
    }
    page.gauge("group_as_wanted", "Whether all of the group that is to be online is.");
    for group in &s.groups {
        let as_wanted = group.as_wanted || group.wanted == Wanted::Offline;
        page.sample("group_as_wanted", &[("group", &group.name)], u8::from(as_wanted));
    }
    page.gauge("group_recent_failovers", "Moves by failures that count for the group's threshold.");
    for group in &s.groups {
        let count = group.failovers_wall_ms.len();
        page.sample("group_recent_failovers", &[("group", &group.name)], count);
    }
    verdicts(page, s);
    instances(page, s);
    servers(page, s);
}

fn verdicts(page: &mut Page, s: &ClusterStatus) {
    let groups = Overview::of(s, &Default::default(), wolfpack_insight::clock::now_us()).groups;
    page.gauge(
        "group_serves",
        "Whether the group answers its clients, as far as the cluster knows.",
    );
    for group in &groups {
        page.sample("group_serves", &[("group", &group.name)], u8::from(group.serves));
    }
    let verdicts = || groups.iter().flat_map(|group| &group.verdict);
    page.gauge(
        "group_verdict",
        "Whether this is the group's worst verdict of all single failures.",
    );
    for verdict in verdicts() {
        for grade in Grade::ALL {
            let name = grade.to_string().replace(' ', "-");
            let labels = [("group", verdict.group.as_str()), ("verdict", &name)];
            page.sample("group_verdict", &labels, u8::from(grade == verdict.grade));
        }
    }
    page.gauge("group_drill_timestamp_seconds", "When the group last passed a drill.");
    for (verdict, drill) in
        verdicts().filter_map(|verdict| Some((verdict, verdict.measured.as_ref()?)))
    {
        page.sample(
            "group_drill_timestamp_seconds",
            &[("group", &verdict.group)],
            drill.at_us / 1_000_000,
        );
    }
}

fn servers(page: &mut Page, s: &ClusterStatus) {
    page.gauge("server_state", "Whether a server of a load balancer is in this state.");
    for (r, server) in
        s.resources.iter().flat_map(|r| r.servers.iter().map(move |server| (r, server)))
    {
        for state in
            [ServerState::Up, ServerState::Drained, ServerState::Down, ServerState::Fallback]
        {
            let labels = [
                ("resource", &*r.name),
                ("server", &server.address),
                ("state", &state.to_string()),
            ];
            page.sample("server_state", &labels, u8::from(server.state == state));
        }
    }
}

fn instances(page: &mut Page, s: &ClusterStatus) {
    let mut each = |name: &str, help: &str, value: fn(&InstanceStatus) -> Option<u64>| {
        page.gauge(name, help);
        for group in &s.groups {
            for (node, value) in group.instances.iter().filter_map(|i| Some((&i.node, value(i)?))) {
                page.sample(name, &[("group", &group.name), ("node", node)], value);
            }
        }
    };
    each("instance_online", "Whether the group is online on this one of its nodes.", |i| {
        Some((i.state == GroupState::Online).into())
    });
    each("instance_primary", "Whether it is the primary there.", |i| {
        Some((i.replica?.role == Role::Primary).into())
    });
    each("instance_good", "Whether it may be the primary there.", |i| Some(i.replica?.good.into()));
    each("instance_lag_bytes", "What the standby has still to apply, roughly.", |i| {
        Some(i.replica?.lag_bytes)
    });
}

fn history(page: &mut Page, s: &ClusterStatus, counters: &Counters) {
    let mut each = |name: &str, help: &str, value: fn(Counts) -> u64| {
        page.head("counter", name, help);
        s.groups
            .iter()
            .for_each(|g| page.sample(name, &[("group", &g.name)], value(counters.of(&g.name))));
    };
    each("group_failovers_total", "Moves of the group that any failure caused.", |c| c.failovers);
    each("group_failures_total", "Failures of the group's resources.", |c| c.failures);
    each("group_restarts_total", "Restarts of them on the same node.", |c| c.restarts);
    page.gauge("group_last_failover_timestamp_seconds", "When a failure moved the group last.");
    for group in &s.groups {
        let recorded = group.failovers_wall_ms.last().copied();
        if let Some(at_ms) = recorded.max(counters.of(&group.name).last_failover_ms) {
            let name = "group_last_failover_timestamp_seconds";
            page.sample(name, &[("group", &group.name)], Thousandths(at_ms));
        }
    }
}

fn failover(page: &mut Page, last: &Failover) {
    let name = "last_failover_timestamp_seconds";
    page.one(name, "When the last failover began.", Millionths(last.from_us));
    let name = "last_failover_duration_seconds";
    page.one(name, "How long it took, from the last sign of life.", Millionths(last.took_us));
    page.gauge("last_failover_stage_seconds", "How long each of its stages took.");
    for stage in &last.stages {
        let took = Millionths(stage.took_us);
        page.sample("last_failover_stage_seconds", &[("stage", stage.name)], took);
    }
}

fn resources(page: &mut Page, s: &ClusterStatus) {
    let mut states: BTreeMap<String, usize> = BTreeMap::new();
    for resource in &s.resources {
        *states.entry(resource.state.to_string()).or_default() += 1;
    }
    page.gauge("resources", "Resources by state.");
    states.iter().for_each(|(state, count)| page.sample("resources", &[("state", state)], count));
    page.gauge("resource_failed", "Resources that have failed.");
    for resource in s.resources.iter().filter(|r| r.state == ResourceState::Failed) {
        let labels = [("group", resource.group.as_str()), ("resource", &resource.name)];
        page.sample("resource_failed", &labels, 1);
    }
}

fn mirrors(page: &mut Page, mirrors: &[MirrorStatus]) {
    let mut each = |name: &str, help: &str, value: fn(&MirrorStatus) -> u64| {
        page.gauge(name, help);
        mirrors.iter().for_each(|m| page.sample(name, &[("disk", &m.name)], value(m)));
    };
    each("mirror_good_copies", "Copies that have every write and can be used now.", |m| {
        m.copies.iter().map(|copy| u64::from(copy.serves())).sum()
    });
    each("mirror_in_sync", "Whether each write goes to two equal copies.", |m| {
        (m.health == Health::InSync).into()
    });
    each("mirror_diverged", "Whether the copies differ in a way that needs a person.", |m| {
        matches!(m.health, Health::Diverged | Health::Differing).into()
    });
    each("mirror_to_go_bytes", "What a resynchronisation has still to copy.", |m| {
        m.to_go_bytes.unwrap_or(0)
    });
    each("mirror_size_bytes", "The size of the mirrored disk.", |m| m.bytes);
}

fn paths(page: &mut Page, networks: &[NetworkStatus]) {
    let paths = || networks.iter().flat_map(|n| n.paths.iter().map(|path| (n.name.as_str(), path)));
    page.gauge("path_up", "Whether heartbeats of the node come over the network.");
    for (network, path) in paths() {
        page.sample("path_up", &[("network", network), ("node", &path.node)], u8::from(path.up));
    }
    page.gauge("path_loss_ratio", "Part of the newest heartbeats that did not come.");
    for (network, path) in paths() {
        let labels = [("network", network), ("node", path.node.as_str())];
        page.sample("path_loss_ratio", &labels, Thousandths(path.loss_permille.into()));
    }
    page.gauge("path_round_trip_seconds", "Smoothed round trip of heartbeats.");
    for (network, path) in paths() {
        if let Some(trip) = &path.round_trip {
            let labels = [("network", network), ("node", path.node.as_str())];
            page.sample("path_round_trip_seconds", &labels, Millionths(trip.smoothed_us));
        }
    }
}

struct Thousandths(u64);

impl Display for Thousandths {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:03}", self.0 / 1000, self.0 % 1000)
    }
}

struct Millionths(u64);

impl Display for Millionths {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use super::*;
    use crate::fixtures;

    #[test]
    fn labels_cannot_break_out_and_numbers_have_units() {
        let mut page = Page::default();
        page.gauge("x", "Help.");
        page.sample("x", &[("a", "\"} 1\n\\"), ("b", "")], Thousandths(1_002));
        page.one("y", "Help.", Millionths(17));
        let expected = "# HELP wolfpack_x Help.\n# TYPE wolfpack_x gauge\n\
                        wolfpack_x{a=\"\\\"} 1\\n\\\\\",b=\"\"} 1.002\n\
                        # HELP wolfpack_y Help.\n# TYPE wolfpack_y gauge\nwolfpack_y 0.000017\n";
        assert_eq!(page.0, expected);
    }

    fn whole() -> String {
        let story = Story::new(fixtures::power_cut());
        page(&fixtures::status(), &[], Failover::last(&story).as_ref(), &Counters::default())
    }

    #[test]
    fn the_last_failover_has_its_stages() {
        let page = whole();
        for line in [
            "wolfpack_last_failover_timestamp_seconds 1795199000.000000\n",
            "wolfpack_last_failover_duration_seconds 2.500000\n",
            "wolfpack_last_failover_stage_seconds{stage=\"loss detected\"} 1.000000\n",
        ] {
            assert!(page.contains(line), "{line} in {page}");
        }
    }

    #[test]
    fn a_mirror_counts_the_copies_that_could_serve() {
        use wolfpack_admin::mirror::{CopyState, Good};
        let mut s = fixtures::status();
        s.mirrors
            .push(fixtures::shown(&fixtures::mirror(Good::Both, [CopyState::InSync; 2]), &[1]));
        let page = page(&s, &[], None, &Counters::default());
        assert!(page.contains("wolfpack_mirror_good_copies{disk=\"data\"} 1\n"), "{page}");
        assert!(page.contains("wolfpack_mirror_in_sync{disk=\"data\"} 0\n"), "{page}");
    }

    fn examples() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/monitoring")
    }

    /// The metrics that a text names.
    fn named(text: &str) -> BTreeSet<&str> {
        let ends = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        text.split(ends).filter(|word| word.starts_with("wolfpack_")).collect()
    }

    #[test]
    fn dashboard_and_alerts_use_metrics_that_there_are() {
        let page = whole();
        let heads = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let known: BTreeSet<&str> = heads.filter_map(|line| line.split(' ').next()).collect();
        for file in ["wolfpack.grafana.json", "wolfpack.rules.yml"] {
            let text = std::fs::read_to_string(examples().join(file)).unwrap();
            let named = named(&text);
            assert!(named.len() > 5, "{file}: {named:?}");
            assert!(named.is_subset(&known), "{file}: {:?}", named.difference(&known));
        }
    }

    #[test]
    #[ignore = "extended: needs Prometheus"]
    fn alerts_are_raised_when_they_should() {
        let mut promtool = Command::new("promtool");
        promtool.args(["test", "rules", "wolfpack.rules.test.yml"]).current_dir(examples());
        match promtool.output() {
            Ok(out) => assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr)),
            Err(e) => wolfpack_skip::skip(format!("'promtool' (Debian's package prometheus): {e}")),
        }
    }
}

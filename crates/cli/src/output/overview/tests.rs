//! Tests of the whole screen against expected text, and of small screens.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, GroupStatus};
use wolfpack_types::objects::ResourceState;

use super::*;
use crate::fixtures::{group, node, rehearsed, resource, status};

/// 2026-11-20 18:23:20Z
const NOW: u64 = 1_795_199_000_000_000;

fn plain(s: &ClusterStatus) -> String {
    let since = BTreeMap::from([("b".to_owned(), NOW - 185_000_000)]);
    overview(&Overview::of(s, &since, NOW), NOW, Screen::PLAIN)
}

#[test]
fn a_healthy_cluster() {
    let expected = "\
Cluster demo: all is well (as node a sees it, 18:23:20Z)

NODE  STATE       NETWORKS     RUNS
a     up, leader  (this node)  web
b     up          ok           -

GROUP  STATE   NODE  ADDRESS   SERVES  FAILOVER  RESOURCES
web    online  a     10.0.0.5  yes     expected  1 online
Verdict of web: expected if node a fails: node 'b' has rehearsed it (0 ms ago)
Failover of web: 0.9 s, because node 'a' has a short lease

Quorum node-and-disk: 3 of 3 votes, 2 needed; any one of nodes and witness may fail
";
    assert_eq!(plain(&rehearsed()), expected);
}

#[test]
fn what_is_wrong_comes_first_with_its_time_and_what_to_do() {
    let mut s = status();
    s.nodes[1] = node(2, "b", NodeState::Down);
    s.groups[0].state = GroupState::PartialOnline;
    s.resources.push(resource(ResourceState::Failed, "exit code 1"));
    s.quorum.critical = vec!["a".into(), "(witness)".into()];
    let text = plain(&s);
    let expected = "\
Cluster demo: 1 error, 1 warning (as node a sees it, 18:23:20Z)

ERROR    group 'web' on a should be online, but is partial-online: resource 'ip' failed on a: exit code 1
         correct the cause, then run 'wolfpack group start web'; 'wolfpack why group web' has the details
WARNING  node 'b' is down, since 18:20:15Z (3 min)
         check its console";
    assert!(text.starts_with(expected), "{text}");
    assert!(text.contains("  NO      would fail  1 of 2 online: ip failed\n"), "{text}");
    assert!(text.ends_with("; lost with the loss of node a or the witness\n"), "{text}");
}

#[test]
fn a_small_screen_is_not_overrun_and_shows_what_is_not_well() {
    let mut s = status();
    s.groups = (0..1000)
        .map(|i| GroupStatus { name: format!("g{i:04}"), ..group(GroupState::Online) })
        .collect();
    s.groups[777].state = GroupState::Pending;
    s.nodes = (1..=16).map(|i| node(i, &format!("n{i}"), NodeState::Up)).collect();
    for node in &mut s.nodes[3..9] {
        node.state = NodeState::Down;
    }
    for rows in [24, 50] {
        let seen = Overview::of(&s, &BTreeMap::new(), NOW);
        let text = overview(&seen, NOW, Screen::of(false, Some((rows, 80))));
        assert!(text.lines().count() < rows, "{rows} rows:\n{text}");
        assert!(text.contains("g0777") && text.contains("more groups"), "{text}");
        let problems = text.lines().filter(|l| l.starts_with("WARNING") || l.starts_with("   "));
        assert!(problems.clone().count() > 1);
        assert!(problems.clone().all(|l| l.chars().count() <= 80), "{text}");
    }
    assert_eq!(plain(&s).lines().filter(|l| l.starts_with("g0")).count(), 1000);
}

#[test]
fn mirrored_disks_have_their_table() {
    use wolfpack_admin::mirror::{CopyState, Good};

    use crate::fixtures::{mirror, shown};
    let mut s = status();
    s.mirrors.push(shown(&mirror(Good::Both, [CopyState::InSync; 2]), &[1, 2]));
    let table = "MIRROR  STATE    UP TO DATE  GROUP\ndata    in sync  a, b        web\n";
    assert!(plain(&s).contains(table) && plain(&s).contains("all is well"), "{}", plain(&s));
}

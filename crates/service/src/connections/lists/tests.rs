//! Tests of who is sent which list, and of what is tickled when.

use wolfpack_types::Guid;
use wolfpack_types::monitor::OnlineMode;
use wolfpack_types::objects::{Policy, ResourceType};
use wolfpack_types::resource_type::Origin;

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 5));
const RESOURCE: ResourceId = ResourceId(Guid(1));

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn node(number: u8) -> NodeId {
    NodeId::new(number).unwrap()
}

fn list(count: usize) -> ConnectionList {
    let connection =
        |client_port| Connection { client: [10, 0, 0, 9].into(), client_port, port: 80 };
    ConnectionList {
        address: ADDRESS,
        connections: (0..=u16::MAX).take(count).map(connection).collect(),
    }
}

/// Starts the address, and returns how many connections are tickled then.
fn start(lists: &mut Lists, now: Instant, outcome: Result<(), String>) -> usize {
    start_draining(lists, now, outcome, None)
}

fn start_draining(
    lists: &mut Lists,
    now: Instant,
    outcome: Result<(), String>,
    drain_ms: Option<u32>,
) -> usize {
    let properties = [("address", "10.0.0.5/24"), ("network", "public")];
    let mut resource = ResourceSpec {
        id: RESOURCE,
        name: "r".into(),
        group: "g".into(),
        kind: ResourceType::parse("ip-address").unwrap(),
        properties: properties.map(|(name, value)| (name.into(), value.into())).into(),
        policy: Policy::default(),
        origin: Origin::BuiltIn,
        hold: None,
    };
    resource.properties.extend(drain_ms.map(|ms| ("drain_ms".into(), ms.to_string())));
    lists.on_command(&MonitorCommand::Online { call: 7, resource, mode: OnlineMode::Restore });
    assert!(lists.due(now).is_empty(), "it is not online yet");
    lists.on_monitor(now, &MonitorEvent::Done { call: 7, resource: RESOURCE, outcome });
    lists.due(now).iter().map(|(_, connections)| connections.len()).sum()
}

#[test]
fn a_list_goes_to_each_member_once_and_an_idle_address_causes_none() {
    let mut lists = Lists::default();
    start(&mut lists, at(0), Ok(()));
    assert!(lists.watched().is_empty(), "nobody could take over");
    lists.tick(at(1), [node(2), node(3)].into());
    assert_eq!(lists.watched(), [ADDRESS].into());
    let told = |lists: &mut Lists, count, busy: u8| -> Vec<u8> {
        let listed = [(ADDRESS, list(count).connections)].into();
        let sent = lists.listed(listed, |node| node.get() != busy);
        assert!(sent.iter().all(|(_, sent)| *sent == list(count)));
        sent.iter().map(|(node, _)| node.get()).collect()
    };
    assert!(told(&mut lists, 0, 0).is_empty());
    assert_eq!(told(&mut lists, 2, 3), [2]);
    assert_eq!(told(&mut lists, 2, 0), [3]);
    assert!(told(&mut lists, 2, 0).is_empty());
    lists.tell_again(node(2));
    assert_eq!(told(&mut lists, 2, 0), [2]);
    lists.tick(at(1) + REFRESH, [node(2), node(3)].into());
    assert_eq!(told(&mut lists, 2, 0), [2, 3]);
    assert_eq!(told(&mut lists, 0, 0), [2, 3]);

    let gone = at(1) + REFRESH;
    lists.on_command(&MonitorCommand::Offline { call: 8, resource: RESOURCE });
    assert!(
        lists
            .on_monitor(gone, &MonitorEvent::Done { call: 8, resource: RESOURCE, outcome: Ok(()) })
    );
    assert_eq!(told(&mut lists, 1, 0), [2, 3], "a connection of the last moment");
    assert!(told(&mut lists, 0, 0).is_empty(), "its client has not seen it close");
    lists.tick(gone + LINGER, [node(2), node(3)].into());
    assert!(lists.watched().is_empty() && told(&mut lists, 2, 0).is_empty());
}

#[test]
fn a_former_owners_connections_are_tickled_a_few_times_and_ones_own_never() {
    let mut lists = Lists::default();
    lists.heard(at(0), node(2), list(5));
    lists.heard(at(0), node(2), list(3));
    lists.heard(at(0), node(3), list(0));
    assert_eq!(start(&mut lists, at(10), Err("no carrier".into())), 0);
    assert_eq!(start(&mut lists, at(10), Ok(())), 3);
    let rounds: Vec<u64> = (10..100).filter(|&s| !lists.due(at(s)).is_empty()).collect();
    assert_eq!(rounds, [11, 13, 19]);
    lists.heard(at(100), node(2), list(3));
    lists.heard(at(100), node(3), list(1));
    assert_eq!(lists.due(at(100)), [(ADDRESS, list(3).connections)], "late lists");
    lists.listed([(ADDRESS, list(2).connections)].into(), |_| true);
    assert_eq!(start(&mut lists, at(101), Ok(())), 0, "the same node has it again");
}

#[test]
fn what_outlasts_a_drain_is_tickled_at_its_end() {
    for (seconds, wanted) in [(2, &[1, 2, 3, 5, 11][..]), (60, &[1, 3, 9, 60, 61, 63, 69])] {
        let mut lists = Lists::default();
        lists.heard(at(0), node(2), list(3));
        assert_eq!(start_draining(&mut lists, at(0), Ok(()), Some(seconds * 1000)), 3);
        let rounds: Vec<u64> = (0..100).filter(|&s| !lists.due(at(s)).is_empty()).collect();
        assert_eq!(rounds, wanted);
    }
}

/// P10.46, for a drain of 20 s whose former owner leaves the view at `lost`. The mutant overlooks that.
fn drain_ends_in_time(lost: u64, overlooks_view: bool) -> bool {
    let mut lists = Lists::default();
    lists.heard(at(0), node(2), list(3));
    lists.drains.insert(RESOURCE, node(2));
    start_draining(&mut lists, at(0), Ok(()), Some(20_000));
    (1..30).all(|second| {
        let is_member = second < lost || overlooks_view;
        lists.tick(at(second), [node(3)].into_iter().chain(is_member.then(|| node(2))).collect());
        let (ended, tickled) = (lists.end_drains(at(second)), lists.due(at(second)));
        let is_reset = ended == [ADDRESS] && tickled == [(ADDRESS, list(3).connections)];
        (lists.draining().count() == 1) == (second < lost.min(20))
            && is_reset == (second == lost && lost < 20)
    })
}

#[test]
fn a_drain_ends_with_its_time_or_with_the_view_and_the_mutant_is_found() {
    assert!((1..30).all(|lost| drain_ends_in_time(lost, false)));
    assert!((1..20).all(|lost| !drain_ends_in_time(lost, true)));
}

#[test]
fn lists_are_bounded_in_size_and_age() {
    let mut lists = Lists::default();
    lists.heard(at(0), node(2), list(3 * CONNECTIONS_MAX));
    assert_eq!(start(&mut lists, at(1), Ok(())), 2 * CONNECTIONS_MAX);
    let mut lists = Lists::default();
    lists.heard(at(0), node(2), list(3));
    lists.tick(at(0) + KEPT, BTreeSet::new());
    assert_eq!(start(&mut lists, at(0) + KEPT, Ok(())), 0);
}

#[test]
fn the_last_new_connections_are_tickled_however_late_the_failover_is() {
    let mut lists = Lists::default();
    lists.opened(at(0), node(2), list(9));
    lists.opened(at(5), node(2), list(4));
    lists.heard(at(5), node(2), list(1));
    lists.tick(at(100), BTreeSet::new());
    assert_eq!(start(&mut lists, at(100), Ok(())), 4);
    lists.opened(at(101), node(2), list(3 * CONNECTIONS_MAX));
    assert_eq!(start(&mut lists, at(102), Ok(())), CONNECTIONS_MAX);
}

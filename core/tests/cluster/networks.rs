//! Groups whose address is on a network that does not work on their node. The simulator has the
//! timing (`scenes/ports.rs`); here are functional levels, policies and announcements.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{GroupStatus, Reply, Request};
use wolfpack_core::Input;
use wolfpack_types::NetworkId;
use wolfpack_types::heartbeat::HeartbeatNotice;
use wolfpack_types::interfaces::{InterfaceReport, NetworkFault};

use crate::rig::{Rig, n};

const NETWORK: NetworkId = NetworkId(0);
const A_WHILE: Duration = Duration::from_secs(10);

fn done(rig: &mut Rig, request: Request) {
    let reply = rig.ask(1, request);
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    rig.run(Duration::from_secs(1));
}

/// Three nodes, and a group with an address on node 1.
fn cluster() -> Rig {
    let mut rig = Rig::new(3);
    rig.run(Duration::from_millis(500));
    assert!(matches!(rig.create(1), Reply::Done { .. }), "{}", rig.tell());
    rig.run(A_WHILE);
    let preferred = ["node1", "node2", "node3"].map(String::from).into();
    done(&mut rig, Request::GroupCreate { group: "web".into(), preferred, every: None });
    let properties = [("address", "10.0.0.5/24"), ("network", "private")];
    let address = Request::ResourceCreate {
        resource: "address".into(),
        group: "web".into(),
        kind: "ip-address".into(),
        properties: properties.map(|(name, value)| (name.into(), value.into())).into(),
        depends_on: Vec::new(),
    };
    done(&mut rig, address);
    done(&mut rig, Request::GroupOnline { group: "web".into() });
    rig
}

fn carrier(rig: &mut Rig, i: u8, has: bool) {
    let fault = (!has).then_some(NetworkFault::NoCarrier);
    let report = InterfaceReport { network: NETWORK, fault, internal: false, subnets: Vec::new() };
    rig.input(n(i), Input::Interfaces(vec![report]));
    rig.run(A_WHILE);
}

fn web(rig: &mut Rig) -> GroupStatus {
    let reply = rig.ask(1, Request::GroupStatus { group: None });
    let Reply::Groups { mut groups } = reply else { panic!("{reply:?}") };
    groups.remove(0)
}

#[test]
fn a_group_leaves_a_node_without_a_carrier_uncounted() {
    let lacks = "it does not have a carrier on network 'private'";
    let mut rig = cluster();
    carrier(&mut rig, 2, false);
    let to = Some("node2".into());
    let refused = rig.ask(1, Request::GroupMove { group: "web".into(), to, force: false });
    assert!(matches!(&refused, Reply::Error(e) if e.what.ends_with(lacks)), "{refused:?}");
    carrier(&mut rig, 1, false);
    let web = web(&mut rig);
    assert_eq!(web.owner.as_deref(), Some("node3"), "{web:?}");
    assert!(web.as_wanted && web.failovers_wall_ms.is_empty(), "{web:?}");
    assert!(web.because.starts_with("network 'private' did not work on node node1"), "{web:?}");
    assert!(web.decision.rejected["node2"].starts_with(lacks), "{web:?}");
}

#[test]
fn a_group_in_maintenance_stays_until_that_ends() {
    let mut rig = cluster();
    let maintenance = |value: &str| {
        let set = BTreeMap::from([("maintenance".into(), value.into())]);
        Request::GroupSet { group: "web".into(), set, expect: BTreeMap::new() }
    };
    done(&mut rig, maintenance("yes"));
    carrier(&mut rig, 1, false);
    assert_eq!(web(&mut rig).owner.as_deref(), Some("node1"));
    done(&mut rig, maintenance("no"));
    assert_eq!(web(&mut rig).owner.as_deref(), Some("node2"));
}

#[test]
fn a_group_waits_for_its_patience() {
    let mut rig = cluster();
    let set = BTreeMap::from([("patience_ms".into(), "15s".into())]);
    done(&mut rig, Request::GroupSet { group: "web".into(), set, expect: BTreeMap::new() });
    carrier(&mut rig, 1, false);
    assert_eq!(web(&mut rig).owner.as_deref(), Some("node1"));
    rig.run(A_WHILE);
    assert_eq!(web(&mut rig).owner.as_deref(), Some("node2"));
}

#[test]
fn an_address_is_announced_when_a_path_comes_back() {
    let mut rig = cluster();
    let before = rig.announcements;
    for (up, announced) in [(false, 0), (true, 1)] {
        let silence = Duration::ZERO;
        let path = HeartbeatNotice::Path { network: NETWORK, node: n(2), up, silence };
        rig.input(n(1), Input::Heartbeat(path));
        rig.run(A_WHILE);
        assert_eq!(rig.announcements - before, announced);
    }
}

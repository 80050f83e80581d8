//! Scenes of the clients' network: switch ports that lose their carrier, or keep it and pass
//! nothing. The group has an address there, and the nodes have a second network.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_heartbeat::Input as DetectorInput;
use wolfpack_types::interfaces::{InterfaceReport, NetworkFault};
use wolfpack_types::{NetworkId, NodeId};

use super::{cut, ms, must};
use crate::cluster::{Cluster, End};
use crate::event::Event;
use crate::invariants::holds;

const CLIENTS: NetworkId = NetworkId(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Port {
    Works,
    NoCarrier,
    /// It has a carrier, and passes nothing.
    Dead,
    /// It reaches the other nodes, but not the gateway.
    NoGateway,
}

/// The ports of the nodes on the clients' network.
struct Switch(BTreeMap<NodeId, Port>);

impl Switch {
    /// Gives the group its address. Returns the switch, and the nodes with the owner first.
    fn new(cluster: &mut Cluster) -> (Self, Vec<NodeId>) {
        let mut nodes = cluster.ids();
        nodes.sort_by_key(|&node| !serves(cluster, node));
        let properties = [("address", "10.0.0.5/24"), ("network", "net1")];
        cluster.admin.ask_again(Request::ResourceCreate {
            resource: "address".into(),
            group: "g1".into(),
            kind: "ip-address".into(),
            properties: properties.map(|(name, value)| (name.into(), value.into())).into(),
            depends_on: Vec::new(),
        });
        cluster.admin.ask_again(Request::ResourceOnline { resource: "address".into() });
        must(cluster, ms(60_000), "the address is online", |c| {
            c.admin.is_done() && c.node(nodes[0]).machine.runs().count() == 2
        });
        cluster.only_asked();
        let mut switch = Self(BTreeMap::new());
        switch.set(cluster, &nodes, Port::Works);
        cluster.run_for(ms(1_000));
        (switch, nodes)
    }

    fn set(&mut self, cluster: &mut Cluster, nodes: &[NodeId], port: Port) {
        self.0.extend(nodes.iter().map(|&node| (node, port)));
        cluster.heal_links();
        for (&node, _) in self.0.iter().filter(|(_, p)| matches!(p, Port::NoCarrier | Port::Dead)) {
            for other in cluster.ids() {
                cluster.network.cut(CLIENTS, node, other);
                cluster.network.cut(CLIENTS, other, node);
            }
        }
        let fault = match port {
            Port::Works | Port::Dead => None,
            Port::NoCarrier => Some(NetworkFault::NoCarrier),
            Port::NoGateway => Some(NetworkFault::Unanswered),
        };
        for &node in nodes {
            let Some(who) = cluster.instance(node) else { continue };
            cluster.say(who, || format!("its port on the clients' network: {port:?}"));
            let link =
                DetectorInput::Interface { network: CLIENTS, works: port != Port::NoCarrier };
            cluster.soon(Event::ToDetector(who, Box::new(link)));
            let report =
                InterfaceReport { network: CLIENTS, fault, internal: false, subnets: Vec::new() };
            cluster.soon(Event::ToCore(who, Box::new(CoreInput::Interfaces(vec![report]))));
        }
    }
}

fn serves(cluster: &Cluster, node: NodeId) -> bool {
    cluster.node(node).machine.is_online("g1")
}

/// Lets time pass in which no move can help: nothing of the group may stop.
fn stays(cluster: &mut Cluster, owner: NodeId, span: Duration, during: &str) {
    let stopped = cluster.run_while_not(span, ms(1), |c| {
        !serves(c, owner) || c.node(owner).machine.runs().count() < 2
    });
    cluster.judge(holds(!stopped, "P7 no useless move", || {
        format!("the group on node {owner} was stopped during {during}")
    }));
}

fn arrives(cluster: &mut Cluster, at: NodeId, within: Duration) {
    must(cluster, within, "the group runs where its network works", |c| {
        serves(c, at) && c.node(at).machine.runs().count() == 2
    });
    cluster.run_for(ms(500));
}

/// Troubles that the owner shares with all others, or that are short.
pub(super) fn switch_restarts(cluster: &mut Cluster) {
    let (mut switch, nodes) = Switch::new(cluster);
    let (owner, others) = (nodes[0], &nodes[1..]);
    for (first, then, span, what) in [
        (Port::NoCarrier, None, 800, "a blip of its carrier"),
        (Port::NoCarrier, Some(500), 30_000, "a restart of the switch"),
        (Port::Dead, Some(0), 30_000, "a silence of the switch"),
        (Port::NoGateway, Some(1_200), 30_000, "a restart of the gateway"),
    ] {
        switch.set(cluster, &[owner], first);
        if let Some(later) = then {
            stays(cluster, owner, ms(later), what);
            switch.set(cluster, others, first);
        }
        stays(cluster, owner, ms(span), what);
        if then.is_some() {
            switch.set(cluster, others, Port::Works);
            stays(cluster, owner, ms(4_000), what);
        }
        switch.set(cluster, &[owner], Port::Works);
        stays(cluster, owner, ms(10_000), what);
    }
}

/// The only node whose record names no fault has lost all its links, and cannot correct it.
pub(super) fn stale_record(cluster: &mut Cluster) {
    let (mut switch, nodes) = Switch::new(cluster);
    let &[owner, second, silent] = nodes.as_slice() else { return };
    switch.set(cluster, &[second], Port::NoCarrier);
    cluster.run_for(ms(1_000));
    switch.set(cluster, &[owner], Port::NoCarrier);
    // When the owner has waited long enough, that node is suspected but still a member.
    stays(cluster, owner, ms(680), "the loss of its carrier");
    cut(cluster, silent.get(), owner.get());
    cut(cluster, silent.get(), second.get());
    stays(cluster, owner, ms(20_000), "the loss of the last node with a carrier");
}

/// One port after the other fails, more often than any threshold allows; then the owner is lost.
pub(super) fn ports_fail_in_turn(cluster: &mut Cluster) {
    let (mut switch, nodes) = Switch::new(cluster);
    let &[mut owner, mut spare, third] = nodes.as_slice() else { return };
    for (port, within) in [
        (Port::NoCarrier, 1_500),
        (Port::NoCarrier, 1_500),
        (Port::Dead, 3_000),
        (Port::NoGateway, 2_500),
    ] {
        // The third node is never better off. With a dead port it must witness that.
        let idle = if port == Port::Dead { Port::NoGateway } else { port };
        switch.set(cluster, &[third], idle);
        cluster.run_for(ms(10_000));
        switch.set(cluster, &[owner], port);
        arrives(cluster, spare, ms(within));
        switch.set(cluster, &[owner], Port::Works);
        stays(cluster, spare, ms(10_000), "the repair of its former node");
        (owner, spare) = (spare, owner);
    }
    // A gateway that nobody reaches does not make a carrier worthless.
    switch.set(cluster, &[owner, spare], Port::NoGateway);
    switch.set(cluster, &[third], Port::NoCarrier);
    let preferred = [owner, third, spare].map(crate::node::name_of).join(",");
    let set = BTreeMap::from([("preferred".to_owned(), preferred)]);
    cluster.admin.ask_again(Request::GroupSet { group: "g1".into(), set, expect: BTreeMap::new() });
    must(cluster, ms(60_000), "the group prefers the third node", |c| c.admin.is_done());
    stays(cluster, owner, ms(10_000), "a restart of the gateway");
    cluster.end(owner, End::PowerCut);
    must(cluster, ms(20_000), "the group starts again", |c| {
        [spare, third].iter().any(|&node| c.node(node).machine.runs().next().is_some())
    });
    must(cluster, ms(1), "it does so on the node with a carrier", |c| {
        c.node(spare).machine.runs().next().is_some()
    });
}

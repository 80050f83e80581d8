//! The IP Address type and the guard's renewal, on a real interface with a real neighbour.

use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_types::Times;
use wolfpack_types::monitor::{
    GuardEvent, MonitorCommand, MonitorEvent, Obstacle, OnlineMode, ResourceSpec,
};

use crate::lab::{self, LEASE, Lab, Monitor, Service, eventually, spec};

const IP: &str = "10.77.0.9";

fn setup() -> Option<(Lab, Service, Monitor, ResourceSpec)> {
    lab::can_run().then(|| {
        let lab = Lab::new();
        let service = Service::with_lease(&lab, 1);
        let monitor = service.start_monitor(1);
        (lab, service, monitor, address())
    })
}

fn address() -> ResourceSpec {
    let properties = [("address", "10.77.0.9/24"), ("network", "net")];
    spec(1, "ip-address", &properties)
}

/// Whether the peer reaches the address.
fn answers(lab: &Lab) -> bool {
    // The guard's namespace answers a closed port at once; a shut address never.
    let script = "import socket,sys\ns=socket.socket()\ns.settimeout(0.3)\n\
                  try: s.connect(('10.77.0.9',9)); print('yes')\n\
                  except ConnectionRefusedError: print('yes')\n\
                  except OSError: print('no')";
    lab.in_peer(&["python3", "-c", script]).trim() == "yes"
}

/// The hardware address that the peer has for it.
fn neighbour(lab: &Lab) -> String {
    lab.in_peer(&["ip", "neigh", "show", IP])
}

#[test]
fn an_address_answers_while_the_lease_is_renewed_and_goes_when_told() {
    let Some((lab, _service, monitor, address)) = setup() else { return };
    let call = monitor.begin_online(&address, OnlineMode::Start { probe: true });
    monitor.outcome(call).unwrap();
    assert!(lab.has_address(IP) && lab.has_lease(IP));
    let until = std::time::Instant::now() + LEASE * 3;
    while std::time::Instant::now() < until {
        assert!(answers(&lab), "the guard renews it without a gap");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(neighbour(&lab).contains("lladdr"), "{}", neighbour(&lab));
    monitor.send(&MonitorCommand::Announce { resource: address.id });
    monitor.offline(&address).unwrap();
    assert!(!lab.has_address(IP), "the address is still there");
    assert!(!answers(&lab), "the address still answers");
    // A renewal that was under way may have leased it once more.
    eventually("the lease is gone", || !lab.has_lease(IP));
}

#[test]
fn a_lost_service_takes_the_address_away() {
    let Some((lab, service, monitor, address)) = setup() else { return };
    let peer = lab.peer_socket();
    monitor.online(&address).unwrap();
    assert!(answers(&lab));
    service.die();
    lab::uninterrupted(|| peer.recv_from(&mut [0; 2048])).expect("AllTerminated");
    // Proclaimed only after it is gone.
    assert!(!lab.has_address(IP) && !lab.has_lease(IP));
}

#[test]
fn without_service_and_guard_the_kernel_shuts_the_address() {
    let Some((mut lab, service, monitor, address)) = setup() else { return };
    monitor.online(&address).unwrap();
    assert!(answers(&lab));
    service.die();
    lab.kill_guard();
    eventually("the lease runs out by itself", || !lab.has_lease(IP));
    assert!(lab.has_address(IP) || !answers(&lab));
    assert!(!answers(&lab));
    // A new guard clears up.
    lab.start_guard();
    drop(Service::with_lease(&lab, 2));
    assert!(!lab.has_address(IP));
}

#[test]
fn a_new_monitor_finds_the_address_and_it_never_goes() {
    let Some((lab, service, monitor, address)) = setup() else { return };
    monitor.online(&address).unwrap();
    monitor.kill();
    let (event, _) = service.event();
    assert!(matches!(event, GuardEvent::MonitorEnded { .. }));
    // Renewed by the guard, monitor or not.
    std::thread::sleep(LEASE + LEASE / 2);
    assert!(answers(&lab));
    let next = service.start_monitor(1);
    next.restore(&address).unwrap();
    assert!(answers(&lab));
    next.offline(&address).unwrap();
    assert!(!lab.has_address(IP));
}

#[test]
fn an_address_outlasts_its_link_and_is_announced_when_that_returns() {
    let Some((lab, _service, monitor, mut address)) = setup() else { return };
    (address.policy.looks_alive_ms, address.policy.is_alive_ms) = (0, 0);
    monitor.online(&address).unwrap();
    // More often than another program may remove an address.
    for _ in 0..5 {
        lab.in_node(&["ip", "link", "set", "v0", "down"]);
        lab.in_node(&["ip", "addr", "del", "10.77.0.9/24", "dev", "v0"]);
        lab.in_node(&["ip", "link", "set", "v0", "up"]);
        eventually("it answers again", || answers(&lab));
    }
    lab.in_peer(&["sysctl", "-qw", "net.ipv4.conf.v1.arp_accept=1"]);
    lab.in_peer(&["ip", "link", "set", "v1", "down"]);
    lab.in_peer(&["ip", "link", "set", "v1", "up"]);
    eventually("the peer learns it unasked", || neighbour(&lab).contains("lladdr"));
    lab.in_node(&["ip", "link", "set", "v0", "down"]);
    monitor.offline(&address).unwrap();
    let err = monitor.online(&address).unwrap_err();
    assert!(err.contains("v0"), "{err}");
    assert!(!lab.has_address(IP), "nothing half-made");
}

#[test]
fn an_address_follows_an_interface_that_is_made_again() {
    let Some((lab, _service, monitor, mut address)) = setup() else { return };
    (address.policy.looks_alive_ms, address.policy.is_alive_ms) = (0, 0);
    monitor.online(&address).unwrap();
    let commands = [
        "link set v0 down",
        "addr flush v0",
        "link set v0 name port",
        "link add v0 type bridge",
        "link set port master v0 up",
        "addr add 10.77.0.1/24 dev v0",
        "link set v0 up",
    ];
    for command in commands {
        lab.in_node(&Vec::from_iter(["ip"].into_iter().chain(command.split(' '))));
    }
    eventually("the new interface has it", || lab.has_address(IP) && answers(&lab));
}

/// What systemd-networkd and NetworkManager do when they set an interface up anew.
#[test]
fn an_address_that_somebody_removes_comes_back_behind_the_nodes_own() {
    let Some((lab, _service, monitor, mut address)) = setup() else { return };
    (address.policy.looks_alive_ms, address.policy.is_alive_ms) = (0, 0);
    // Its neighbour of the same subnet was there first: it does not take this one along.
    lab.in_node(&["sysctl", "-qw", "net.ipv4.conf.all.promote_secondaries=0"]);
    lab.in_node(&["sysctl", "-qw", "net.ipv4.conf.v0.promote_secondaries=0"]);
    monitor.online(&address).unwrap();
    lab.in_node(&["ip", "addr", "del", "10.77.0.1/24", "dev", "v0"]);
    assert!(lab.has_address(IP) && answers(&lab));
    for _ in 0..6 {
        lab.in_node(&["ip", "addr", "del", "10.77.0.9/24", "dev", "v0"]);
        eventually("it is added again", || lab.has_address(IP));
        eventually("and answers", || answers(&lab));
    }
    loop {
        match monitor.event() {
            MonitorEvent::Remark { .. } => {}
            MonitorEvent::Concerns { all, .. } if all[0].what.contains("KeepConfiguration") => {
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    lab.in_node(&["ip", "addr", "add", "10.77.0.1/24", "dev", "v0"]);
    eventually("the node's own address is the source again", || {
        lab.in_node(&["ip", "route", "get", "10.77.0.2"]).contains("src 10.77.0.1 ")
            && answers(&lab)
    });
    monitor.offline(&address).unwrap();
    assert!(!lab.has_address(IP) && !lab.has_lease(IP));
}

/// `ip address` shows alternative names as well, and finds interfaces by them.
#[test]
fn an_alternative_name_of_the_interface_will_do() {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    lab.in_node(&["ip", "link", "property", "add", "dev", "v0", "altname", "ens3"]);
    let text = std::fs::read_to_string(lab.path("config")).unwrap();
    std::fs::write(lab.path("config"), text.replace("'v0'", "'ens3'")).unwrap();
    lab.start_guard();
    let service = Service::with_lease(&lab, 1);
    let (monitor, address) = (service.start_monitor(1), address());
    monitor.online(&address).unwrap();
    assert!(answers(&lab));
    monitor.offline(&address).unwrap();
    assert!(!lab.has_address(IP));
}

#[test]
fn an_address_in_use_is_not_taken() {
    let Some((lab, _service, monitor, address)) = setup() else { return };
    lab.in_peer(&["ip", "addr", "add", "10.77.0.9/32", "dev", "v1"]);
    let mac = lab.in_peer(&["cat", "/sys/class/net/v1/address"]).trim().to_lowercase();
    let begun = boottime();
    let call = monitor.begin_online(&address, OnlineMode::Start { probe: true });
    let event = monitor.event();
    assert!(matches!(event, MonitorEvent::Blocked { by: Obstacle::Everywhere, .. }), "{event:?}");
    let err = monitor.outcome(call).unwrap_err();
    assert!(err.to_lowercase().contains(&mac), "{mac} in {err}");
    assert!(boottime().since(begun) >= Times::STANDARD.lease, "the former owner is given its time");
    assert!(!lab.has_address(IP));
    // The other goes away while it is asked again.
    let call = monitor.begin_online(&address, OnlineMode::Start { probe: true });
    lab.in_peer(&["ip", "addr", "del", "10.77.0.9/32", "dev", "v1"]);
    monitor.outcome(call).unwrap();
    assert!(answers(&lab));
}

#[test]
fn wrong_networks_are_refused_with_the_right_ones() {
    let Some((lab, _service, monitor, mut address)) = setup() else { return };
    address.properties.insert("network".into(), "lan".into());
    let err = monitor.online(&address).unwrap_err();
    assert!(err.contains("no network 'lan'; it has: net"), "{err}");
    // The node's own address is nobody's to take.
    let own = [("address", "10.77.0.1/24"), ("network", "net")];
    let err = monitor.online(&spec(2, "ip-address", &own)).unwrap_err();
    assert!(err.contains("10.77.0.1") && !err.contains("undone"), "{err}");
    assert_eq!(std::fs::read_dir(lab.run_dir().join("ledger")).unwrap().count(), 0);
    assert!(lab.has_address("10.77.0.1"), "and it stays");
}

//! The hold (P13) with a real guard, real monitors and applications, and the test as the service.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use wolfpack_types::hold::{HoldCommand, HoldEvent};
use wolfpack_types::monitor::{GuardCommand, GuardEvent, ResourceSpec};

use crate::lab::{
    self, LONG, Lab, Monitor, Service, ask_to_attach, eventually, instance, runs, spec,
};

const IP: &str = "10.77.0.9";
/// Long enough for a counter that runs to have counted.
const A_WHILE: Duration = Duration::from_millis(300);

fn holdable(spec: ResourceSpec) -> ResourceSpec {
    ResourceSpec { hold: Some(7), ..spec }
}

/// An application that appends to a file all the time. It also does so when it gets SIGTERM.
struct Counter<'a> {
    lab: &'a Lab,
    spec: ResourceSpec,
    pid: i32,
}

impl<'a> Counter<'a> {
    fn start(lab: &'a Lab, monitor: &Monitor, n: u128) -> Self {
        let script = format!(
            "trap \"echo >> r{n}\" TERM; echo > r{n}; echo $$ > pid{n}; \
             while true; do echo >> r{n}; sleep 0.01; done"
        );
        let spec = holdable(lab.application(n, &script));
        monitor.online(&spec).unwrap();
        Self { lab, pid: lab.pid_in(&format!("pid{n}")), spec }
    }

    fn count(&self) -> u64 {
        std::fs::metadata(self.lab.path(&self.spec.name)).unwrap().len()
    }

    /// It lives, and does nothing. Returns its count.
    fn is_frozen(&self) -> u64 {
        std::thread::sleep(A_WHILE);
        let count = self.count();
        std::thread::sleep(A_WHILE);
        assert!(runs(self.pid) && self.count() == count);
        count
    }

    fn counts(&self) {
        let count = self.count();
        eventually("it counts", || self.count() > count);
        assert!(runs(self.pid));
    }

    fn dies_at(&self, count: u64) {
        eventually("it is dead", || !runs(self.pid));
        assert_eq!(self.count(), count, "it was thawed before it was killed");
    }
}

/// The guard's next event, apart from the deaths of monitors and reports on a slow ending.
fn next(service: &Service) -> GuardEvent {
    loop {
        match service.event().0 {
            GuardEvent::MonitorEnded { .. } => {}
            GuardEvent::Terminated { left, .. } if !left.is_empty() => {}
            event => return event,
        }
    }
}

fn hold(service: &mut Service) {
    service.stop_lease();
    assert_eq!(next(service), GuardEvent::Hold(HoldEvent::Held));
}

fn thaw(service: &mut Service) {
    service.begin_lease();
    assert_eq!(next(service), GuardEvent::Hold(HoldEvent::Thawed));
}

fn ends_because(service: &Service, words: &str) {
    let event = next(service);
    assert!(
        matches!(&event, GuardEvent::Terminated { why, .. } if why.contains(words)),
        "{event:?}"
    );
}

fn address() -> ResourceSpec {
    holdable(spec(9, "ip-address", &[("address", "10.77.0.9/24"), ("network", "net")]))
}

fn is_filtered(lab: &Lab) -> bool {
    lab.in_node(&["nft", "list", "tables"]).contains("wolfpack_hold")
}

#[test]
fn a_hold_is_silent_proves_nothing_and_ends_with_a_lease() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let peer = lab.peer_socket();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let address = address();
    monitor.online(&address).unwrap();
    let counter = Counter::start(&lab, &monitor, 1);
    // More often than another program may remove an address.
    for _ in 0..4 {
        hold(&mut service);
        eventually("the address is gone", || !lab.has_address(IP) && !lab.has_lease(IP));
        counter.is_frozen();
        thaw(&mut service);
        assert!(lab.has_address(IP) && lab.has_lease(IP) && !is_filtered(&lab));
        counter.counts();
    }
    // The next event of the monitor is this answer: nothing has failed.
    monitor.offline(&address).unwrap();
    peer.set_nonblocking(true).unwrap();
    assert_eq!(peer.recv(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn the_kernel_does_not_answer_for_a_frozen_process() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let echo = "import socket\ns = socket.create_server((\"\", 7))\nc = s.accept()[0]\n\
                while True: c.send(c.recv(1))\n";
    std::fs::write(lab.path("echo.py"), echo).unwrap();
    monitor.online(&holdable(lab.application(1, "exec python3 echo.py"))).unwrap();
    // At the node's own address, which no lease protects.
    let to = "10.77.0.1:7".parse().unwrap();
    let connect = || lab.in_peer_network(move || TcpStream::connect_timeout(&to, A_WHILE));
    let mut first = None;
    eventually("it listens", || {
        first = connect().ok();
        first.is_some()
    });
    let mut stream = first.unwrap();
    hold(&mut service);
    for _ in 0..2 {
        eventually("the filter is in force", || is_filtered(&lab));
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::TimedOut);
        eventually("it is secured", || {
            lab.in_node(&["nft", "list", "tables"]).contains("wolfpack_held")
        });
        lab.in_node(&["nft", "flush", "ruleset"]);
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::TimedOut);
    }
    stream.write_all(b"x").unwrap();
    thaw(&mut service);
    stream.set_read_timeout(Some(LONG)).unwrap();
    let mut answer = [0];
    stream.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"x", "the connection has outlived the hold");
}

#[test]
fn a_hold_ends_at_its_limit_without_a_thaw() {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let config = std::fs::read_to_string(lab.path("config")).unwrap();
    std::fs::write(lab.path("config"), config + "[times]\nhold_ms = 4000\n").unwrap();
    lab.start_guard();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let counter = Counter::start(&lab, &monitor, 1);
    hold(&mut service);
    counter.dies_at(counter.is_frozen());
    ends_because(&service, "its limit");
    assert!(!is_filtered(&lab));
}

#[test]
fn a_new_guard_kills_what_its_predecessor_held() {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let Counter { spec, pid, .. } = Counter::start(&lab, &monitor, 1);
    hold(&mut service);
    lab.kill_guard();
    let count = Counter { lab: &lab, spec: spec.clone(), pid }.is_frozen();
    lab.start_guard();
    Counter { lab: &lab, spec, pid }.dies_at(count);
    // Neither the freeze nor the filter has outlived them.
    let service = Service::with_lease(&lab, 2);
    assert!(service.held.is_empty() && !is_filtered(&lab));
    let monitor = service.start_monitor_of(1, 2);
    Counter::start(&lab, &monitor, 2).counts();
}

#[test]
fn everything_ends_if_no_group_can_be_held() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let counter = Counter::start(&lab, &monitor, 1);
    monitor.online(&lab.application(2, "sleep 1000")).unwrap();
    service.stop_lease();
    ends_because(&service, "resource 'r2' cannot be held");
    assert!(!runs(counter.pid));
}

#[test]
fn a_group_that_cannot_be_held_ends_alone_and_its_script_cleans_up() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let counter = Counter::start(&lab, &monitor, 63_001);
    let (script, mount) = (lab.path("script"), lab.path("mount"));
    let verbs =
        format!("case $1 in online) touch {0};; terminate) rm -f {0};; esac", mount.display());
    lab.in_node(&[
        "sh",
        "-c",
        "printf '#!/bin/sh\\n%s' \"$1\" > $0; chmod +x $0",
        script.to_str().unwrap(),
        &verbs,
    ]);
    let other = [
        spec(63_002, "generic-script", &[("script", script.to_str().unwrap())]),
        holdable(lab.application(63_003, "echo $$ > other; exec sleep 1000")),
    ];
    for spec in other {
        monitor.online(&ResourceSpec { group: "other".into(), ..spec }).unwrap();
    }
    let pid = lab.pid_in("other");
    hold(&mut service);
    assert!(matches!(next(&service), GuardEvent::Hold(HoldEvent::Dropped(all)) if all.len() == 2));
    eventually("that group has ended", || !runs(pid) && !mount.exists());
    counter.is_frozen();
    thaw(&mut service);
    counter.counts();
}

#[test]
fn a_process_that_has_left_its_cgroup_is_held_unless_strangers_are_with_it() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    // Tags follow from this number, and the tests beside this one see the same processes.
    let counter = Counter::start(&lab, &monitor, 58_001);
    let node = std::fs::read_to_string(lab.run_dir().join("cgroup")).unwrap();
    let outside = std::path::PathBuf::from(node + "-session.scope");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("cgroup.procs"), counter.pid.to_string()).unwrap();
    hold(&mut service);
    counter.is_frozen();
    thaw(&mut service);
    counter.counts();
    let mut stranger = std::process::Command::new("sleep").arg("600").spawn().unwrap();
    std::fs::write(outside.join("cgroup.procs"), stranger.id().to_string()).unwrap();
    service.stop_lease();
    ends_because(&service, "has left its cgroup");
    assert!(!runs(counter.pid) && stranger.try_wait().unwrap().is_none());
    stranger.kill().unwrap();
    stranger.wait().unwrap();
    eventually("its cgroup is empty", || std::fs::remove_dir(&outside).is_ok());
}

#[test]
fn an_heir_thaws_what_it_keeps_and_nothing_else() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let address = address();
    monitor.online(&address).unwrap();
    let (kept, lost) = (Counter::start(&lab, &monitor, 1), Counter::start(&lab, &monitor, 2));
    // The lease is still valid.
    service.channel.send(&GuardCommand::Bequeath { why: "excluded".into() }, LONG).unwrap();
    assert_eq!(next(&service), GuardEvent::Hold(HoldEvent::Held));
    assert_eq!(next(&service), GuardEvent::Bequeathed);
    service.die();

    let mut heir = ask_to_attach(&lab, instance(2)).unwrap();
    assert_eq!(heir.held.iter().filter(|r| r.fingerprint == Some(7)).count(), 3);
    let monitor = heir.start_monitor_of(1, 2);
    heir.begin_lease();
    kept.is_frozen();
    let count = lost.is_frozen();
    let inherit = HoldCommand::Inherit { keep: vec![kept.spec.id] };
    heir.channel.send(&GuardCommand::Hold(inherit), LONG).unwrap();
    assert_eq!(next(&heir), GuardEvent::Hold(HoldEvent::Thawed));
    lost.dies_at(count);
    monitor.restore(&kept.spec).unwrap();
    monitor.outcome(monitor.begin_terminate(&lost.spec)).unwrap();
    kept.counts();
    assert!(!lab.has_address(IP) && !lab.has_lease(IP));
    assert_eq!(std::fs::read_dir(lab.run_dir().join("ledger")).unwrap().count(), 1);
}

#[test]
fn a_force_ends_the_hold_and_not_the_instance() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let counter = Counter::start(&lab, &monitor, 1);
    hold(&mut service);
    let count = counter.is_frozen();
    service.channel.send(&GuardCommand::Hold(HoldCommand::End), LONG).unwrap();
    assert_eq!(next(&service), GuardEvent::Hold(HoldEvent::Ended));
    counter.dies_at(count);
    service.begin_lease();
    let monitor = service.start_monitor(1);
    Counter::start(&lab, &monitor, 2).counts();
}

#[test]
fn an_instance_that_may_have_to_fence_outlives_what_cannot_be_held() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let peer = lab.peer_socket();
    let mut service = Service::with_lease(&lab, 1);
    service.writer.set_outlives_lease(true);
    let monitor = service.start_monitor(1);
    monitor.online(&lab.application(1, "echo $$ > pid1; exec sleep 600")).unwrap();
    let pid = lab.pid_in("pid1");
    service.stop_lease();
    assert_eq!(next(&service), GuardEvent::Hold(HoldEvent::Ending));
    assert_eq!(next(&service), GuardEvent::Hold(HoldEvent::Ended));
    assert!(!runs(pid));
    service.begin_lease();
    let monitor = service.start_monitor(1);
    Counter::start(&lab, &monitor, 2).counts();
    // A proof would let the owner commit alone while this node may still fence it.
    peer.set_nonblocking(true).unwrap();
    assert_eq!(peer.recv(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_thaw_by_somebody_else_ends_the_hold() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let counter = Counter::start(&lab, &monitor, 1);
    hold(&mut service);
    let node = std::fs::read_to_string(lab.run_dir().join("cgroup")).unwrap();
    std::fs::write(node + "/cgroup.freeze", "0").unwrap();
    ends_because(&service, "was thawed");
    assert!(!runs(counter.pid));
}

/// An application sends a request into a broken network, and is ended by `end`. When the network
/// returns, its server gets a reset and no request.
fn the_last_request_is_dropped(end: impl FnOnce(&mut Lab, Service, Monitor, &ResourceSpec)) {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::new();
    let server = lab.in_peer_network(|| TcpListener::bind("10.77.0.2:7")).unwrap();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let fault = "add table inet fault { chain out { type filter hook postrouting priority 0; tcp flags psh drop; }; }";
    lab.in_node(&["nft", fault]);
    let client = "exec 3<> /dev/tcp/10.77.0.2/7; echo request >&3; echo $$ > pid; exec sleep 600";
    std::fs::write(lab.path("client"), client).unwrap();
    let application = holdable(lab.application(1, "exec bash client"));
    monitor.online(&application).unwrap();
    lab.pid_in("pid");
    let (mut session, _) = server.accept().unwrap();
    end(&mut lab, service, monitor, &application);
    lab.in_node(&["nft", "delete table inet fault"]);
    session.set_read_timeout(Some(LONG)).unwrap();
    assert_eq!(session.read(&mut [0; 9]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn what_an_heir_has_killed_sends_nothing_more() {
    the_last_request_is_dropped(|lab, service, _monitor, _| {
        service.channel.send(&GuardCommand::Bequeath { why: "excluded".into() }, LONG).unwrap();
        while next(&service) != GuardEvent::Bequeathed {}
        service.die();
        let mut heir = ask_to_attach(lab, instance(2)).unwrap();
        heir.begin_lease();
        heir.channel
            .send(&GuardCommand::Hold(HoldCommand::Inherit { keep: vec![] }), LONG)
            .unwrap();
        assert_eq!(next(&heir), GuardEvent::Hold(HoldEvent::Thawed));
        assert!(!lab.in_node(&["ss", "-tan"]).contains("10.77.0.2:7"));
    });
}

#[test]
fn what_a_new_guard_has_killed_sends_nothing_more() {
    the_last_request_is_dropped(|lab, mut service, _monitor, _| {
        hold(&mut service);
        lab.kill_guard();
        lab.start_guard();
        Service::with_lease(lab, 2);
    });
}

#[test]
fn what_has_stopped_in_order_sends_nothing_more() {
    the_last_request_is_dropped(|lab, _service, monitor, application| {
        monitor.offline(application).unwrap();
        assert!(!lab.in_node(&["ss", "-tan"]).contains("10.77.0.2:7"));
    });
}

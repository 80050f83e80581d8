//! Resource monitors end to end: applications started, watched, lost and found again.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_resource::section::CallReader;
use wolfpack_types::monitor::{
    Blame, EntryPoint, GuardEvent, MonitorCommand, MonitorEvent, OnlineMode, ResourceSpec,
};
use wolfpack_types::objects::Policy;

use crate::lab::{self, Lab, Monitor, Service, eventually, runs, spec};

const SLEEPER: &str = "echo $$ > pid; exec sleep 1000";

/// Neither ends on SIGTERM nor leaves its pid file half written.
const DEAF: &str = "trap \"\" TERM; echo $$ > pid; while true; do sleep 1000; done";

fn setup() -> Option<(Lab, Service, Monitor)> {
    lab::can_run().then(|| {
        let lab = Lab::new();
        let service = Service::with_lease(&lab, 1);
        let monitor = service.start_monitor(1);
        (lab, service, monitor)
    })
}

fn forget_pid(lab: &Lab) {
    fs::remove_file(lab.path("pid")).unwrap();
}

fn failure(monitor: &Monitor) -> String {
    match monitor.event() {
        MonitorEvent::Failed { why, .. } => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_application_comes_online_with_its_environment_and_goes_in_order() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = "env > env.tmp; mv env.tmp env; trap \"echo bye > bye; exit 0\" TERM; \
                  echo $$ > pid; while true; do sleep 0.02; done";
    let mut app = lab.application(1, script);
    app.properties.insert("environment".into(), "COLOR=blue;SIZE=4".into());
    monitor.online(&app).unwrap();
    let pid = lab.pid_in("pid");
    let env = fs::read_to_string(lab.path("env")).unwrap();
    for line in
        ["COLOR=blue", "SIZE=4", "WOLFPACK_NODE=a", "WOLFPACK_GROUP=web", "WOLFPACK_RESOURCE=r1"]
    {
        assert!(env.lines().any(|l| l == line), "{line} in {env}");
    }
    // Online again is no second start.
    monitor.online(&app).unwrap();
    assert_eq!(lab.pid_in("pid"), pid);
    monitor.offline(&app).unwrap();
    assert!(!runs(pid));
    assert!(lab.path("bye").exists(), "it was given the time to end in order");
    // Offline again is nothing to do, and online a new start.
    monitor.offline(&app).unwrap();
    forget_pid(&lab);
    monitor.online(&app).unwrap();
    assert_ne!(lab.pid_in("pid"), pid);
}

#[test]
fn what_cannot_start_says_why() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let kind = "generic-application";
    let err = monitor.online(&spec(1, kind, &[("command", "/nonexistent/x")])).unwrap_err();
    assert!(err.contains("/nonexistent/x") && err.contains("No such file"), "{err}");
    let err = monitor.online(&spec(2, kind, &[("comand", "/bin/true")])).unwrap_err();
    assert!(err.contains("no property 'comand'"), "{err}");
    let err =
        monitor.online(&spec(3, kind, &[("command", "/bin/sleep 9"), ("directory", "/none")]));
    assert!(err.unwrap_err().contains("No such file"));
    let disk = spec(4, "physical-disk", &[("disk", "iscsi://127.0.0.1:1/iqn.x:y/1")]);
    let call = monitor.begin_online(&disk, OnlineMode::Start { probe: false });
    // A build without iSCSI cannot tell that the array is absent.
    if cfg!(feature = "iscsi") {
        assert!(matches!(monitor.event(), MonitorEvent::Blocked { .. }));
    }
    let err = monitor.outcome(call).unwrap_err();
    assert!(!err.is_empty(), "{err}");
    // Nothing half-made is left.
    assert_eq!(fs::read_dir(lab.run_dir().join("ledger")).unwrap().count(), 0);
    // Other properties for the same resource are taken.
    let mut app = lab.application(5, "exec /nonexistent");
    app.properties.insert("command".into(), "/nonexistent/x".into());
    monitor.online(&app).unwrap_err();
    app.properties = lab.application(5, SLEEPER).properties;
    monitor.online(&app).unwrap();
    assert!(runs(lab.pid_in("pid")));
}

#[test]
fn an_application_that_ends_is_reported_at_once() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let mut app = lab.application(1, SLEEPER);
    // Not by a poll.
    app.policy = Policy { looks_alive_ms: 0, is_alive_ms: 0, ..Policy::default() };
    monitor.online(&app).unwrap();
    kill(Pid::from_raw(lab.pid_in("pid")), Signal::SIGKILL).unwrap();
    let why = failure(&monitor);
    assert!(why.contains("signal: 9"), "{why}");
    // It may be started again without more ado.
    forget_pid(&lab);
    monitor.online(&app).unwrap();
    assert!(runs(lab.pid_in("pid")));
}

#[test]
fn offline_ends_what_ignores_sigterm_and_what_has_left_its_session() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = "(setsid sh -c \"echo \\$\\$ > stray; exec sleep 1000\" &); \
                  trap \"\" TERM; echo $$ > pid; while true; do sleep 1000; done";
    let mut app = lab.application(1, script);
    app.properties.insert("stop_timeout_ms".into(), "200".into());
    monitor.online(&app).unwrap();
    let pids = [lab.pid_in("pid"), lab.pid_in("stray")];
    monitor.offline(&app).unwrap();
    assert!(pids.iter().all(|&p| !runs(p)));
}

#[test]
fn without_cgroups_offline_ends_a_daemon_that_has_lost_session_and_environment() {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::without_guard(false);
    lab.start_guard();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let daemon = |number, file: &str| {
        let stray = format!("setsid env -i /bin/sh -c \"echo \\$\\$ > {file}; exec sleep 1000\"");
        let app = lab.application(number, &format!("({stray} &); exec sleep 1000"));
        monitor.online(&app).unwrap();
        (app, lab.pid_in(file))
    };
    let ((first, its), (second, others)) = (daemon(1, "first"), daemon(2, "second"));
    monitor.offline(&first).unwrap();
    assert!(!runs(its) && runs(others));
    monitor.offline(&second).unwrap();
    assert!(!runs(others));
}

#[test]
fn a_killed_monitor_leaves_its_applications_to_the_next() {
    let Some((lab, service, monitor)) = setup() else { return };
    let app = lab.application(1, SLEEPER);
    let other = lab.application(2, "echo $$ > other; exec sleep 1000");
    monitor.online(&app).unwrap();
    monitor.online(&other).unwrap();
    let pids = [lab.pid_in("pid"), lab.pid_in("other")];
    monitor.kill();
    let GuardEvent::MonitorEnded { number: 1, how } = service.event().0 else { panic!() };
    assert!(how.contains("SIGKILL"), "{how}");
    assert!(pids.iter().all(|&p| runs(p)));
    let next = service.start_monitor(1);
    next.restore(&app).unwrap();
    assert_eq!(lab.pid_in("pid"), pids[0]);
    // A restored one is watched like any other ...
    kill(Pid::from_raw(pids[0]), Signal::SIGKILL).unwrap();
    assert!(failure(&next).contains("exited"));
    // ... is started anew where nothing is left of it ...
    forget_pid(&lab);
    next.outcome(next.begin_terminate(&app)).unwrap();
    next.restore(&app).unwrap();
    assert!(runs(lab.pid_in("pid")));
    // ... and one that nobody restores can be ended all the same.
    next.outcome(next.begin_terminate(&other)).unwrap();
    assert!(!runs(pids[1]));
    next.offline(&app).unwrap();
    assert_eq!(fs::read_dir(lab.run_dir().join("ledger")).unwrap().count(), 0);
}

#[test]
fn a_start_finds_nothing_of_an_earlier_one() {
    let Some((lab, service, monitor)) = setup() else { return };
    let app = lab.application(1, SLEEPER);
    monitor.online(&app).unwrap();
    let pid = lab.pid_in("pid");
    monitor.kill();
    service.event();
    forget_pid(&lab);
    let next = service.start_monitor(1);
    next.online(&app).unwrap();
    assert!(!runs(pid) && runs(lab.pid_in("pid")));
}

#[test]
fn the_crash_record_names_resource_and_entry_point() {
    let Some((lab, service, monitor)) = setup() else { return };
    let mut app = lab.application(1, DEAF);
    app.properties.insert("stop_timeout_ms".into(), "60000".into());
    monitor.online(&app).unwrap();
    lab.pid_in("pid");
    monitor.begin_offline(&app);
    let record = CallReader::open(service.section.as_fd(), 1).unwrap();
    let want = Some(Blame { resource: app.id, entry_point: EntryPoint::Offline });
    eventually("it is in offline", || record.calls_in_progress().blame() == want);
    monitor.kill();
    assert!(matches!(service.event().0, GuardEvent::MonitorEnded { .. }));
    assert_eq!(record.calls_in_progress().blame(), want, "readable after the death");
    // A monitor that dies of a fault says which thread it was.
    let next = service.start_monitor(1);
    next.restore(&app).unwrap();
    next.begin_offline(&app);
    eventually("it is in offline", || record.calls_in_progress().blame() == want);
    let thread = record.calls_in_progress().calls[0].thread;
    let thread = i32::try_from(thread).unwrap();
    // To that very thread, as the kernel sends a fault.
    // SAFETY: tgkill takes three integers.
    let sent = unsafe { libc::syscall(libc::SYS_tgkill, next.pid, thread, libc::SIGSEGV) };
    assert_eq!(sent, 0);
    let GuardEvent::MonitorEnded { how, .. } = service.event().0 else { panic!() };
    assert!(how.contains("SIGSEGV"), "{how}");
    let report = record.calls_in_progress();
    assert_eq!(report.crashed_thread, Some(thread.unsigned_abs().into()));
    assert_eq!(report.blame(), want);
}

#[test]
fn terminate_overtakes_an_offline_that_is_patient() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let mut app = lab.application(1, DEAF);
    app.properties.insert("stop_timeout_ms".into(), "3600000".into());
    // Each time it is over then: what ended the last one does not end the next one.
    for _ in 0..30 {
        monitor.online(&app).unwrap();
        let pid = lab.pid_in("pid");
        let offline = monitor.begin_offline(&app);
        let terminate = monitor.begin_terminate(&app);
        monitor.outcome(offline).unwrap();
        monitor.outcome(terminate).unwrap();
        assert!(!runs(pid));
        forget_pid(&lab);
    }
}

#[test]
fn a_call_beyond_its_pending_timeout_is_ended() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let mut app = lab.application(1, DEAF);
    app.properties.insert("stop_timeout_ms".into(), "3600000".into());
    app.policy.pending_timeout_ms = 1500;
    monitor.online(&app).unwrap();
    let pid = lab.pid_in("pid");
    monitor.offline(&app).unwrap();
    assert!(!runs(pid));
}

fn script(lab: &Lab, text: &str) -> ResourceSpec {
    let path = lab.path("script");
    fs::write(&path, format!("#!/bin/sh\ncd $(dirname $0)\n{text}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    spec(1, "generic-script", &[("script", path.to_str().unwrap())])
}

#[test]
fn a_longer_pending_timeout_saves_the_start_under_way() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let mut slow = script(&lab, "[ $1 != online ] || sleep 3");
    slow.policy.pending_timeout_ms = 2_000;
    let call = monitor.begin_online(&slow, OnlineMode::Start { probe: false });
    monitor.send(&MonitorCommand::Extend { resource: slow.id, pending_timeout_ms: 600_000 });
    monitor.outcome(call).unwrap();
}

#[test]
fn what_has_failed_and_passes_a_check_is_watched_again() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let mut app = script(&lab, "[ ! -e broken ]");
    app.policy.looks_alive_ms = 100;
    monitor.online(&app).unwrap();
    let check = || {
        let call = monitor.call();
        monitor.send(&MonitorCommand::Check { call, resource: app.id });
        monitor.outcome(call)
    };
    for _ in 0..2 {
        fs::write(lab.path("broken"), "").unwrap();
        failure(&monitor);
        check().unwrap_err();
        fs::remove_file(lab.path("broken")).unwrap();
        check().unwrap();
    }
}

#[test]
fn a_monitor_that_is_told_nonsense_ends_and_harms_nothing() {
    use std::os::fd::AsRawFd;
    let Some((lab, service, monitor)) = setup() else { return };
    let app = lab.application(1, SLEEPER);
    monitor.online(&app).unwrap();
    let pid = lab.pid_in("pid");
    let fd = monitor.channel.as_fd().as_raw_fd();
    nix::sys::socket::send(fd, b"\xfe\xfe\xfe", nix::sys::socket::MsgFlags::empty()).unwrap();
    assert!(matches!(service.event().0, GuardEvent::MonitorEnded { number: 1, .. }));
    assert!(runs(pid));
    service.start_monitor(1).restore(&app).unwrap();
    assert_eq!(lab.pid_in("pid"), pid);
}

#[test]
fn many_resources_come_and_go_at_once() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let apps: Vec<_> = (1..=20)
        .map(|n| lab.application(n, &format!("echo $$ > pid{n}; exec sleep 1000")))
        .collect();
    let mode = OnlineMode::Start { probe: false };
    let mut calls: Vec<u64> = apps.iter().map(|app| monitor.begin_online(app, mode)).collect();
    let take_all = |calls: &mut Vec<u64>| {
        while !calls.is_empty() {
            let MonitorEvent::Done { call, outcome, .. } = monitor.event() else { panic!() };
            outcome.unwrap();
            calls.retain(|&c| c != call);
        }
    };
    take_all(&mut calls);
    let pids: Vec<i32> = (1..=20).map(|n| lab.pid_in(&format!("pid{n}"))).collect();
    monitor.send(&MonitorCommand::Announce { resource: apps[0].id });
    calls = apps.iter().map(|app| monitor.begin_offline(app)).collect();
    take_all(&mut calls);
    assert!(pids.iter().all(|&p| !runs(p)));
    assert!(Path::new(&lab.run_dir()).exists());
}

#[test]
fn nothing_is_started_when_everything_was_ended() {
    let Some((lab, mut service, monitor)) = setup() else { return };
    // Without a lease and held by nothing, the monitor lives on and refuses.
    service.stop_lease();
    service.writer.publish(wolfpack_host::boottime());
    let err = monitor.online(&lab.application(1, SLEEPER)).unwrap_err();
    assert!(err.contains("lease"), "{err}");
    std::thread::sleep(Duration::from_millis(50));
    assert!(!lab.path("pid").exists());
}

#[test]
fn a_program_that_everybody_can_write_or_nobody_can_run_is_refused() {
    use std::os::unix::fs::PermissionsExt;
    let Some((lab, _service, monitor)) = setup() else { return };
    let program = lab.path("program");
    fs::write(&program, "#!/bin/sh\nexec sleep 1000\n").unwrap();
    let kind = "generic-application";
    let app = spec(1, kind, &[("command", program.to_str().unwrap())]);
    for (mode, want) in [(0o757, "is world-writable"), (0o644, "Permission denied")] {
        fs::set_permissions(&program, fs::Permissions::from_mode(mode)).unwrap();
        let err = monitor.online(&app).unwrap_err();
        assert!(err.contains(want) && err.contains("program"), "{err}");
    }
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    monitor.online(&app).unwrap();
}

#[test]
fn a_sandbox_is_what_it_says() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = "touch /usr/wolfpack-was-here 2>/dev/null && echo wrote > usr; \
                  ls /tmp | wc -l > tmp; id -u > uid; grep NoNewPrivs /proc/self/status > nnp; \
                  echo $$ > pid; exec sleep 1000";
    let mut app = lab.application(1, script);
    fs::set_permissions(lab.dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
    for (name, value) in [
        ("user", "nobody"),
        ("no_new_privileges", "true"),
        ("read_only_system", "true"),
        ("private_tmp", "true"),
    ] {
        app.properties.insert(name.into(), value.into());
    }
    monitor.online(&app).unwrap();
    lab.pid_in("pid");
    let said = |file: &str| fs::read_to_string(lab.path(file)).unwrap();
    assert_eq!(said("tmp").trim(), "0", "its /tmp is its own");
    assert_eq!(said("uid").trim(), "65534");
    assert!(said("nnp").ends_with("\t1\n"));
    assert!(!lab.path("usr").exists());
    monitor.offline(&app).unwrap();
    // Root itself cannot write there.
    let mut app =
        lab.application(2, "touch /usr/wolfpack-was-here 2> why; echo $$ > pid2; exec sleep 1000");
    app.properties.insert("read_only_system".into(), "true".into());
    monitor.online(&app).unwrap();
    lab.pid_in("pid2");
    assert!(said("why").contains("Read-only file system"), "{}", said("why"));
    app.properties.insert("user".into(), "no-such-user".into());
    monitor.offline(&app).unwrap();
    assert!(monitor.online(&app).unwrap_err().contains("no user 'no-such-user'"));
}

#[test]
fn limits_hold_for_all_processes_of_a_resource_together() {
    let Some((lab, _service, monitor)) = setup() else { return };
    // Forks without end; what it forks prints without end and ignores SIGTERM.
    let script = "while true; do sh -c \"trap : TERM; echo \\$\\$ >> kids; while true; do echo x; \
                  done\" & done 2> why";
    let mut app = lab.application(1, script);
    app.properties.insert("pids_max".into(), "20".into());
    app.properties.insert("cpu_max".into(), "20".into());
    app.properties.insert("memory_max".into(), "64M".into());
    app.properties.insert("stop_timeout_ms".into(), "100".into());
    monitor.online(&app).unwrap();
    // A shell that cannot fork ends.
    let why = failure(&monitor);
    assert!(why.contains("exit status: 2") && why.contains("it reached pids_max"), "{why}");
    assert!(fs::read_to_string(lab.path("why")).unwrap().contains("fork"));
    let kids = || -> Vec<i32> {
        let text = fs::read_to_string(lab.path("kids")).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    };
    eventually("they run", || kids().iter().any(|&kid| runs(kid)));
    let other = lab.application(2, "echo $$ > pid2; exec sleep 1000");
    monitor.online(&other).unwrap();
    assert!(runs(lab.pid_in("pid2")), "others are not hindered");
    monitor.offline(&app).unwrap();
    let kids = kids();
    assert!((1..20).contains(&kids.len()), "{kids:?}");
    assert!(kids.iter().all(|&kid| !runs(kid)));
    monitor.offline(&other).unwrap();
    // What the kernel ends for its memory is reported as any other end.
    let mut hungry = lab.application(3, "exec tail /dev/zero");
    hungry.properties.insert("memory_max".into(), "16M".into());
    monitor.online(&hungry).unwrap();
    let why = failure(&monitor);
    assert!(why.contains("signal: 9") && why.contains("they reached memory_max"), "{why}");
}

#[test]
fn the_load_of_an_application_is_measured_at_its_control_group() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);
    // A child has the memory, and fills it before it finds that nobody reads.
    let mut app = lab.application(1, "dd if=/dev/zero bs=64M count=1 | sleep 1000");
    app.properties.insert("measure_load".into(), "memory".into());
    app.policy.looks_alive_ms = 100;
    monitor.online(&app).unwrap();
    eventually("64 MiB are measured", || match monitor.event() {
        MonitorEvent::Load { load, .. } => (64..100).contains(&load),
        other => panic!("{other:?}"),
    });
}

#[test]
fn a_terminated_application_leaves_no_zombie() {
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let application = lab.application(63_004, "echo $$ > pid; exec sleep 1000");
    monitor.online(&application).unwrap();
    let pid = lab.pid_in("pid");
    monitor.begin_terminate(&application);
    eventually("it is reaped", || !fs::exists(format!("/proc/{pid}")).unwrap());
}

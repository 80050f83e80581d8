//! OCF agents of Debian's package `resource-agents`, run by a real resource monitor below a real guard.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use wolfpack_types::monitor::{GuardEvent, MonitorCommand, MonitorEvent, OnlineMode, ResourceSpec};
use wolfpack_types::resource_type::Origin;

use crate::lab::{self, Lab, Monitor, Service, ask_to_attach, eventually, instance, runs, spec};

fn setup() -> Option<(Lab, Service, Monitor)> {
    (lab::has_agents() && lab::can_run()).then(|| {
        let lab = Lab::new();
        let service = Service::with_lease(&lab, 1);
        let monitor = service.start_monitor(1);
        (lab, service, monitor)
    })
}

fn agent(n: u128, name: &str, properties: &[(&str, &str)]) -> ResourceSpec {
    let kind = format!("ocf:heartbeat:{name}");
    let mut spec = spec(n, &kind, properties);
    spec.origin = Origin::Agent { agent: format!("heartbeat/{name}"), version: String::new() };
    spec
}

/// What fails must say so of itself; the state of `Dummy` is a file.
#[test]
fn an_agent_is_started_watched_lost_and_found_again() {
    let Some((lab, service, monitor)) = setup() else { return };
    let state = lab.path("state-file");
    let dummy = agent(1, "Dummy", &[("state", state.to_str().unwrap())]);
    monitor.online(&dummy).unwrap();
    assert!(state.exists());
    // Its monitor dies; the next one finds it as it was.
    let inode =
        |p: &std::path::Path| std::os::unix::fs::MetadataExt::ino(&fs::metadata(p).unwrap());
    let before = inode(&state);
    monitor.kill();
    assert!(matches!(service.event().0, GuardEvent::MonitorEnded { number: 1, .. }));
    let monitor = service.start_monitor(1);
    monitor.restore(&dummy).unwrap();
    assert_eq!(inode(&state), before, "it was not started anew");
    fs::remove_file(&state).unwrap();
    let MonitorEvent::Failed { why, .. } = monitor.event() else { panic!("no failure") };
    assert!(why.contains("has stopped"), "{why}");
    monitor.online(&dummy).unwrap();
    monitor.offline(&dummy).unwrap();
    assert!(!state.exists());
}

#[test]
fn an_agent_gets_a_parameter_from_a_secret_file() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let (secret, state) = (lab.path("secret"), lab.path("state;of=it"));
    let value = format!("secret-file:{}", secret.display());
    let refused = monitor.online(&agent(1, "Dummy", &[("state", &value)])).unwrap_err();
    assert!(refused.contains("cannot read the secret file"), "{refused}");
    fs::write(&secret, format!("{}\n", state.display())).unwrap();
    let dummy = agent(2, "Dummy", &[("state", &value)]);
    monitor.online(&dummy).unwrap();
    assert!(state.exists());
    fs::remove_file(&secret).unwrap();
    monitor.offline(&dummy).unwrap();
    assert!(!state.exists());
}

#[test]
fn what_can_never_run_here_says_so_at_once() {
    let Some((_lab, _service, monitor)) = setup() else { return };
    let cases = [
        (agent(1, "redis", &[("bin", "/no/such/redis")]), "not installed on this node"),
        (agent(2, "mysql", &[("binary", "/no/such")]), "couldn't find command"),
        (agent(3, "IPaddr2", &[("ip", "not-an-address")]), "configuration is invalid"),
    ];
    for (spec, want) in cases {
        let call = monitor.begin_online(&spec, OnlineMode::Start { probe: false });
        let event = monitor.event();
        let MonitorEvent::Unfit { why, .. } = &event else { panic!("{}: {event:?}", spec.name) };
        assert!(why.contains(want), "{why}");
        monitor.outcome(call).unwrap_err();
    }
    let mut unknown = agent(4, "NoSuchAgent", &[]);
    assert!(monitor.online(&unknown).unwrap_err().contains("there is no agent"));
    unknown.origin = Origin::Agent { agent: "../../../../bin/sh".into(), version: String::new() };
    assert!(monitor.online(&unknown).unwrap_err().contains("PROVIDER/NAME"));
}

/// As 'resource create' and 'resource set' ask: the words of the agent, and whether they hold everywhere.
#[test]
fn parameters_are_judged_before_there_is_a_resource() {
    if !lab::has_agents() {
        return;
    }
    let judge = |agent: &str, parameters: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_wolfpack-resmon"));
        command.args(["--validate", agent]).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(parameters.as_bytes()).unwrap();
        let out = child.wait_with_output().unwrap();
        (out.status.code().unwrap(), String::from_utf8(out.stderr).unwrap())
    };
    assert_eq!(judge("ocf:heartbeat:Dummy", "{}"), (0, String::new()));
    let (code, why) = judge("ocf:heartbeat:IPaddr2", r#"{"ip": "not-an-address"}"#);
    assert_eq!(code, 1, "{why}");
    for (agent, parameters, want) in [
        ("ocf:heartbeat:redis", r#"{"bin": "/no/such"}"#, "is not executable"),
        ("ocf:heartbeat:mysql", r#"{"binary": "/no/such"}"#, "couldn't find command"),
        ("ocf:heartbeat:NoSuchAgent", "{}", "there is no agent"),
        ("ocf:heartbeat:Dummy", "{", "EOF"),
    ] {
        let (code, why) = judge(agent, parameters);
        assert!(code == 3 && why.contains(want), "{agent}: {code}, {why}");
    }
}

/// `symlink` quotes the link that it refuses to replace.
#[test]
fn what_an_agent_prints_is_shown_without_its_secret() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let (link, file) = (lab.path("MARKER"), lab.path("password"));
    fs::write(&link, "").unwrap();
    fs::write(&file, link.to_str().unwrap()).unwrap();
    let secret = format!("secret-file:{}", file.display());
    let spec = agent(1, "symlink", &[("link", &secret), ("target", "/tmp")]);
    let call = monitor.begin_online(&spec, OnlineMode::Start { probe: false });
    for said in [format!("{:?}", monitor.event()), monitor.outcome(call).unwrap_err()] {
        assert!(said.contains("(hidden) exists") && !said.contains("MARKER"), "{said}");
    }
}

/// What an agent writes while it looks at parameters is in a directory of its own, and gone afterwards.
#[test]
fn parameters_are_judged_in_a_private_directory() {
    if !lab::can_run() || !lab::has_agents() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (agents, shared) = (dir.path().join("agents"), dir.path().join("shared"));
    fs::create_dir(&agents).unwrap();
    fs::create_dir(&shared).unwrap();
    let text = "#!/bin/sh\ncase $1 in\nmeta-data) echo '<resource-agent name=\"Own\"/>' ;;\n\
                *) touch $HA_RSCTMP/left; stat -c '%a %n' $HA_RSCTMP >&2; exit 2 ;;\nesac\n";
    fs::write(agents.join("Own"), text).unwrap();
    fs::set_permissions(agents.join("Own"), fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new("unshare");
    let script = "mount --bind $0 /usr/lib/ocf/resource.d/heartbeat && exec \"$@\"";
    command.args(["-m", "sh", "-c", script]).arg(&agents).env("TMPDIR", &shared);
    command.arg(env!("CARGO_BIN_EXE_wolfpack-resmon")).args(["--validate", "ocf:heartbeat:Own"]);
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"{}").unwrap();
    let out = child.wait_with_output().unwrap();
    let said = String::from_utf8(out.stderr).unwrap();
    let own = format!("700 {}/wolfpack-validate-", shared.display());
    assert!(out.status.code() == Some(1) && said.contains(&own), "{said}");
    assert_eq!(fs::read_dir(&shared).unwrap().count(), 0, "something is left");
}

/// `fake` of `Dummy` is there to be reloaded; its `state` is unique.
#[test]
fn parameters_are_taken_over_while_it_runs_or_wait_for_the_next_start() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let state = lab.path("state-file");
    let mut dummy = agent(1, "Dummy", &[("state", state.to_str().unwrap())]);
    monitor.online(&dummy).unwrap();
    let change = |spec: &ResourceSpec| {
        monitor.send(&MonitorCommand::Change { resource: spec.clone() });
        let event = monitor.event();
        let MonitorEvent::Remark { trouble: false, text, .. } = event else { panic!("{event:?}") };
        text
    };
    dummy.properties.insert("fake".into(), "other".into());
    assert_eq!(change(&dummy), "its new properties are in effect (reload)");
    assert!(matches!(monitor.event(), MonitorEvent::Adopted { .. }));
    let mut moved = dummy.clone();
    moved.properties.insert("state".into(), lab.path("elsewhere").to_str().unwrap().into());
    let said = change(&moved);
    assert!(said.contains("at the next start: the agent cannot change state"), "{said}");
    monitor.offline(&dummy).unwrap();
    assert!(!state.exists(), "it was ended by other parameters than it was started with");
}

/// `Stateful` keeps its role in a file, and does not stop while it is promoted.
#[test]
fn an_agent_with_roles_is_promoted_and_demoted() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let state = lab.path("role");
    let path = state.to_str().unwrap();
    let plain = agent(1, "Stateful", &[("state", path)]);
    monitor.online(&plain).unwrap();
    assert_eq!(fs::read_to_string(&state).unwrap().trim(), "slave");
    monitor.offline(&plain).unwrap();
    let promoted = agent(2, "Stateful", &[("state", path), ("promoted", "true")]);
    monitor.online(&promoted).unwrap();
    assert_eq!(fs::read_to_string(&state).unwrap().trim(), "master");
    // By a rename: a check must not find the file empty.
    fs::write(lab.path("next-role"), "slave\n").unwrap();
    fs::rename(lab.path("next-role"), &state).unwrap();
    let MonitorEvent::Failed { why, .. } = monitor.event() else { panic!("no failure") };
    assert!(why.contains("not promoted"), "{why}");
    monitor.outcome(monitor.begin_terminate(&promoted)).unwrap();
    monitor.online(&promoted).unwrap();
    monitor.outcome(monitor.begin_terminate(&promoted)).unwrap();
    assert!(!state.exists(), "it was not demoted before its stop");
    monitor.online(&promoted).unwrap();
    monitor.offline(&promoted).unwrap();
    assert!(!state.exists());
}

#[test]
fn a_check_that_a_terminate_kills_is_no_failure() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = lab.path("script");
    for (n, check, periods) in [(1, "looks-alive", (100, 0)), (2, "is-alive", (0, 100))] {
        let hang = format!("[ $1 != {check} ] || {{ echo $$ > pid; sleep 1000; }}");
        fs::write(&script, format!("#!/bin/sh\ncd $(dirname $0)\n[ -e hang ] || exit 0\n{hang}\n"))
            .unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        let mut spec = spec(n, "generic-script", &[("script", script.to_str().unwrap())]);
        (spec.policy.looks_alive_ms, spec.policy.is_alive_ms) = periods;
        monitor.online(&spec).unwrap();
        fs::write(lab.path("hang"), "").unwrap();
        let pid = lab.pid_in("pid");
        // This panics if the monitor reports a failure first.
        monitor.outcome(monitor.begin_terminate(&spec)).unwrap();
        assert!(!runs(pid));
        for file in ["hang", "pid"] {
            fs::remove_file(lab.path(file)).unwrap();
        }
    }
}

/// The daemon ends with the lease, and what is in the kernel is taken back by the agent, before anything
/// is said to have ended.
#[test]
fn at_lease_end_nothing_of_an_agent_is_left() {
    let Some((lab, mut service, monitor)) = setup() else { return };
    let address =
        agent(1, "IPaddr2", &[("ip", "10.77.0.9"), ("cidr_netmask", "24"), ("nic", "v0")]);
    monitor.online(&address).unwrap();
    assert!(lab.has_address("10.77.0.9"));
    let pid_file = lab.path("daemon.pid");
    let daemon = agent(
        2,
        "anything",
        &[
            ("binfile", "/bin/sleep"),
            ("cmdline_options", "1000"),
            ("pidfile", pid_file.to_str().unwrap()),
        ],
    );
    monitor.online(&daemon).unwrap();
    let pid = lab.pid_in("daemon.pid");
    assert!(runs(pid));
    service.stop_lease();
    eventually("everything has ended", || match service.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    assert!(!runs(pid), "the daemon runs");
    assert!(!lab.has_address("10.77.0.9"), "the address is there");
}

/// The same verdicts as by hand: start, monitor, stop, monitor of agents that need no machine of their own.
#[test]
#[ignore = "extended: needs Redis"]
fn agents_with_daemons_come_and_go() {
    if !lab::is_installed("/usr/bin/redis-check-rdb", "redis-tools") {
        return;
    }
    let Some((lab, _service, monitor)) = setup() else { return };
    let dir = lab.dir.path();
    // The server is in the package redis-tools too, under another name.
    let server = dir.join("redis-server");
    std::os::unix::fs::symlink("/usr/bin/redis-check-rdb", &server).unwrap();
    let conf = dir.join("redis.conf");
    fs::write(
        &conf,
        format!("port 6399\nbind 10.77.0.1\nprotected-mode no\ndir {}\n", dir.display()),
    )
    .unwrap();
    let text = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let (server, conf, link) = (text(&server), text(&conf), text(&dir.join("link")));
    let rundir = text(&dir.join("redis"));
    let redis =
        [("bin", server.as_str()), ("config", &conf), ("rundir", &rundir), ("user", "root")];
    let all = [
        agent(1, "Delay", &[("startdelay", "0"), ("stopdelay", "0"), ("mondelay", "0")]),
        agent(2, "Route", &[("destination", "10.99.0.0/24"), ("device", "v0")]),
        agent(3, "symlink", &[("link", &link), ("target", "/etc/hosts")]),
        agent(4, "redis", &redis),
    ];
    for spec in &all {
        let why = |e| panic!("{}: {e}", spec.kind);
        monitor.online(spec).unwrap_or_else(why);
    }
    let ping = ["redis-cli", "-h", "10.77.0.1", "-p", "6399", "ping"];
    assert_eq!(lab.in_node(&ping).trim(), "PONG");
    assert!(lab.in_node(&["ip", "route"]).contains("10.99.0.0/24"));
    for spec in &all {
        monitor.offline(spec).unwrap();
    }
    assert!(!lab.in_node(&["ip", "route"]).contains("10.99.0.0/24"));
    assert_ne!(lab.in_node(&ping).trim(), "PONG");
}

#[test]
fn what_a_new_monitor_refuses_to_take_over_is_ended() {
    let Some((lab, service, monitor)) = setup() else { return };
    let script = lab.path("script");
    let text = "#!/bin/sh\ncd $(dirname $0)\ncase $1 in\n\
                online) setsid sleep 1000 > /dev/null & echo $! > pid ;;\nesac\n";
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let spec = spec(1, "generic-script", &[("script", script.to_str().unwrap())]);
    monitor.online(&spec).unwrap();
    let pid = lab.pid_in("pid");
    monitor.kill();
    assert!(matches!(service.event().0, GuardEvent::MonitorEnded { number: 1, .. }));
    fs::set_permissions(&script, fs::Permissions::from_mode(0o757)).unwrap();
    let monitor = service.start_monitor(1);
    let call = monitor.begin_online(&spec, OnlineMode::Restore);
    let MonitorEvent::Unfit { why, .. } = monitor.event() else { panic!("it was taken over") };
    assert!(why.contains("world-writable"), "{why}");
    monitor.outcome(call).unwrap_err();
    // Its script cannot say that it has ended, but its processes have: nothing holds it here.
    assert!(!runs(pid));
}

/// The script of a resource that runs goes, or its interpreter: the end cannot be started any more.
#[test]
fn what_cannot_be_ended_in_order_has_ended_with_its_processes() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = lab.path("script");
    let text = "#!/bin/sh\ncd $(dirname $0)\ncase $1 in\n\
                online) setsid sleep 1000 > /dev/null & echo $! > pid ;;\nesac\n";
    let write = |text: &str| {
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    };
    let mut spec = spec(1, "generic-script", &[("script", script.to_str().unwrap())]);
    // Nobody but this test looks at it.
    (spec.policy.looks_alive_ms, spec.policy.is_alive_ms) = (0, 0);
    // Missing from the beginning: it is not tried again here, and nothing is to be undone.
    write("#!/no/such/interpreter\n");
    let call = monitor.begin_online(&spec, OnlineMode::Start { probe: false });
    let MonitorEvent::Unfit { why, .. } = monitor.event() else { panic!("it is unfit") };
    assert!(why.contains("'/no/such/interpreter', is not on this node"), "{why}");
    monitor.outcome(call).unwrap_err();
    let with_pid = |end: &dyn Fn()| {
        write(text);
        monitor.online(&spec).unwrap();
        let pid = lab.pid_in("pid");
        fs::remove_file(lab.path("pid")).unwrap();
        end();
        monitor.offline(&spec).unwrap();
        assert!(!runs(pid));
    };
    with_pid(&|| fs::remove_file(&script).unwrap());
    with_pid(&|| write("#!/no/such/interpreter\n"));
    // One without processes has left something that only its script can take back.
    write("#!/bin/sh\n");
    monitor.online(&spec).unwrap();
    fs::remove_file(&script).unwrap();
    monitor.offline(&spec).unwrap_err();
    write("#!/bin/sh\n");
    monitor.outcome(monitor.begin_terminate(&spec)).unwrap();
}

#[test]
fn a_stop_that_keeps_failing_is_reported_once_with_its_remedy() {
    let Some((lab, service, monitor)) = setup() else { return };
    let script = lab.path("script");
    let text = "#!/bin/sh\ncd $(dirname $0)\ncase $1 in offline|terminate)\n\
                echo >> attempts; echo \"busy at $(date +%N)\"; test -e mended ;;\nesac\n";
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    monitor.online(&spec(1, "generic-script", &[("script", script.to_str().unwrap())])).unwrap();
    drop(service);

    let attempts = || fs::read(lab.path("attempts")).unwrap_or_default().len();
    eventually("the stop is repeated", || attempts() >= 3);
    let refusals = [2, 2].map(|number| ask_to_attach(&lab, instance(number)).err().unwrap());
    assert_eq!(refusals[0], refusals[1]);
    for words in ["busy at", "by hand and delete", "reboot"] {
        assert!(refusals[0].contains(words), "{}", refusals[0]);
    }
    for line in ["the guard waits for resource", "attach refused"] {
        assert_eq!(lab.log().matches(line).count(), 1, "{}", lab.log());
    }
    fs::write(lab.path("mended"), "").unwrap();
    eventually("the next service attaches", || ask_to_attach(&lab, instance(2)).is_ok());
}

#[test]
fn a_script_starts_stops_and_checks() {
    let Some((lab, _service, monitor)) = setup() else { return };
    let script = lab.path("script");
    let text = "#!/bin/sh\ncd $(dirname $0)\necho $1 $WOLFPACK_RESOURCE >> said\ncase $1 in\n\
                online) setsid sleep 1000 & echo $! > pid ;;\noffline|terminate) ;;\n\
                *) cat load; test ! -e broken || { echo it is broken >&2; exit 1; } ;;\nesac\n";
    fs::write(&script, text).unwrap();
    let path = script.to_str().unwrap().to_owned();
    let spec = spec(1, "generic-script", &[("script", &path)]);
    let call = monitor.begin_online(&spec, OnlineMode::Start { probe: false });
    let MonitorEvent::Unfit { why, .. } = monitor.event() else { panic!("it is not executable") };
    assert!(why.contains("chmod +x"), "{why}");
    monitor.outcome(call).unwrap_err();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    monitor.online(&spec).unwrap();
    let pid = lab.pid_in("pid");
    fs::write(lab.path("load"), "busy\nWOLFPACK_LOAD=70\n").unwrap();
    let MonitorEvent::Load { load, .. } = monitor.event() else { panic!("no load") };
    assert_eq!(load, 70);
    fs::write(lab.path("broken"), "").unwrap();
    let why = loop {
        match monitor.event() {
            MonitorEvent::Load { load: 70, .. } => {}
            MonitorEvent::Failed { why, .. } => break why,
            other => panic!("{other:?}"),
        }
    };
    assert!(why.contains("it is broken"), "{why}");
    monitor.offline(&spec).unwrap();
    assert!(!runs(pid), "what it left running has ended with it");
    assert!(fs::read_to_string(lab.path("said")).unwrap().starts_with("online r1\n"));
}

//! Plug-ins in real monitors: the examples work, and to each bad one the cluster says what it did.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use wolfpack_kinds::schema::{Traits, TypeSchema};
use wolfpack_plugin::abi;
use wolfpack_resource::section::CallReader;
use wolfpack_types::monitor::{
    Blame, EntryPoint, GuardEvent, MonitorEvent, OnlineMode, ResourceSpec,
};
use wolfpack_types::resource_type::Origin;

use crate::lab::{self, Lab, Monitor, Service, eventually, spec};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Says loudly what is missing.
fn can_run() -> bool {
    let cc = Command::new("cc").arg("--version").output().is_ok_and(|out| out.status.success());
    if !cc {
        wolfpack_skip::skip("no C compiler (cc)");
    }
    cc && lab::can_run()
}

/// Compiles a C example.
fn compile(source: &str, to: &Path, flags: &[&str]) {
    let root = repository();
    let out = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-w", "-pthread", "-I"])
        .arg(root.join("crates/plugin/include"))
        .args(flags)
        .arg("-o")
        .arg(to)
        .arg(root.join("examples/plugins").join(source))
        .output()
        .unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    fs::set_permissions(to, fs::Permissions::from_mode(0o755)).unwrap();
}

/// A node with the plug-in `bad.so`.
fn setup() -> Option<(Lab, Service, Monitor)> {
    can_run().then(|| {
        let mut lab = Lab::without_guard(true);
        compile("bad.c", &lab.plugin_dir().join("bad.so"), &[]);
        lab.start_guard();
        let service = Service::with_lease(&lab, 1);
        let monitor = service.start_monitor(1);
        (lab, service, monitor)
    })
}

fn registered(n: u128, kind: &str, file: &str, properties: &[(&str, &str)]) -> ResourceSpec {
    let origin = Origin::Library { file: file.into(), version: String::new() };
    ResourceSpec { origin, ..spec(n, kind, properties) }
}

fn sinner(n: u128, sin: &str, place: &str) -> ResourceSpec {
    let properties = [("sin", sin), ("where", place), ("deadlock_timeout_ms", "1000")];
    registered(n, "bad", "bad.so", &properties)
}

/// One whose pending calls are waited for briefly.
fn impatient(n: u128, sin: &str, place: &str) -> ResourceSpec {
    let mut spec = sinner(n, sin, place);
    spec.policy.pending_timeout_ms = 1000;
    spec
}

fn describe(file: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_wolfpack-resmon"))
        .arg("--describe")
        .arg(file)
        .output()
        .unwrap()
}

#[test]
fn the_tables_of_c_and_rust_are_laid_out_alike() {
    if !can_run() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (source, program) = (dir.path().join("layout.c"), dir.path().join("layout"));
    let text = "#include <stdio.h>\n#include <stddef.h>\n#include \"wolfpack_resource.h\"\n\
        #define P(t, f) printf(#t \".\" #f \" %zu\\n\", offsetof(t, f))\n\
        int main(void) { printf(\"%zu %zu %zu\\n\", sizeof(wolfpack_property), \
        sizeof(wolfpack_callbacks), sizeof(wolfpack_type)); P(wolfpack_type, properties); \
        P(wolfpack_type, requires); P(wolfpack_type, startup); P(wolfpack_type, is_alive); \
        P(wolfpack_type, resource_type_control); P(wolfpack_property, choices); \
        P(wolfpack_property, flags); P(wolfpack_callbacks, wait); return 0; }";
    fs::write(&source, text).unwrap();
    let out = Command::new("cc")
        .arg("-I")
        .arg(repository().join("crates/plugin/include"))
        .arg("-o")
        .arg(&program)
        .arg(&source)
        .output()
        .unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let said = String::from_utf8(Command::new(&program).output().unwrap().stdout).unwrap();
    use std::mem::offset_of;
    let want = format!(
        "{} {} {}\nwolfpack_type.properties {}\nwolfpack_type.requires {}\n\
         wolfpack_type.startup {}\nwolfpack_type.is_alive {}\n\
         wolfpack_type.resource_type_control {}\nwolfpack_property.choices {}\n\
         wolfpack_property.flags {}\nwolfpack_callbacks.wait {}\n",
        size_of::<abi::Property>(),
        size_of::<abi::Callbacks>(),
        size_of::<abi::Type>(),
        offset_of!(abi::Type, properties),
        offset_of!(abi::Type, requires),
        offset_of!(abi::Type, startup),
        offset_of!(abi::Type, is_alive),
        offset_of!(abi::Type, resource_type_control),
        offset_of!(abi::Property, choices),
        offset_of!(abi::Property, flags),
        offset_of!(abi::Callbacks, wait),
    );
    assert_eq!(said, want);
}

#[test]
fn the_c_example_lives_as_its_header_says() {
    if !can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let file = lab.plugin_dir().join("heartbeat.so");
    compile("heartbeat_file.c", &file, &[]);
    let out = describe(&file);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let schema: TypeSchema = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(schema.name, "heartbeat-file");
    assert!(schema.properties.iter().any(|p| p.name == "age_max" && p.default.is_some()));
    assert_eq!((schema.unique, schema.traits.is_none()), (vec![vec!["path".into()]], true));
    lab.start_guard();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(2);
    let path = lab.path("beat");
    let heart =
        registered(1, "heartbeat-file", "heartbeat.so", &[("path", path.to_str().unwrap())]);
    monitor.online(&heart).unwrap();
    assert!(path.exists());
    monitor.offline(&heart).unwrap();
    assert!(!path.exists());
    // Said at once by the plug-in, not by a poll: its directory is gone.
    let nowhere = lab.path("dir");
    fs::create_dir(&nowhere).unwrap();
    let mut heart = registered(
        2,
        "heartbeat-file",
        "heartbeat.so",
        &[("path", nowhere.join("beat").to_str().unwrap())],
    );
    (heart.policy.looks_alive_ms, heart.policy.is_alive_ms) = (0, 0);
    monitor.online(&heart).unwrap();
    fs::remove_file(nowhere.join("beat")).unwrap();
    while fs::remove_dir(&nowhere).is_err() {
        let _ = fs::remove_file(nowhere.join("beat"));
    }
    match monitor.event() {
        MonitorEvent::Failed { why, .. } => assert!(why.contains("cannot be written"), "{why}"),
        other => panic!("{other:?}"),
    }
    // What its schema does not know is refused, also where nobody checked before.
    let wrong = registered(3, "heartbeat-file", "heartbeat.so", &[("pth", "/x")]);
    assert!(monitor.online(&wrong).unwrap_err().contains("no property 'pth'"));
    let other = registered(4, "flag-file", "heartbeat.so", &[("path", "/x")]);
    assert!(monitor.online(&other).unwrap_err().contains("is of type 'heartbeat-file'"));
    let missing = registered(5, "flag-file", "nothing.so", &[("path", "/x")]);
    assert!(monitor.online(&missing).unwrap_err().contains("install it on every node"));
}

#[test]
fn flags_say_what_the_cluster_does_for_a_type() {
    if !can_run() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let (source, file) = (dir.path().join("floating.c"), dir.path().join("floating.so"));
    let text = "#include \"wolfpack_resource.h\"\n\
        static wolfpack_resource *open_it(wolfpack_host h, const char *n) { return (void *)n; }\n\
        static void close_it(wolfpack_resource *r) { (void)r; }\n\
        static int32_t online(wolfpack_resource *r, int32_t m) { return WOLFPACK_OK; }\n\
        static int32_t act(wolfpack_resource *r) { return WOLFPACK_OK; }\n\
        static const wolfpack_property properties[] = {\n\
          {.size = sizeof(wolfpack_property), .name = \"ip\", .flags = WOLFPACK_ADDRESS},\n\
          {.size = sizeof(wolfpack_property), .name = \"zone\", .flags = SECOND}};\n\
        static const wolfpack_type type = {.size = sizeof(wolfpack_type),\n\
          .abi = WOLFPACK_RESOURCE_ABI, .name = \"floating\", .properties = properties,\n\
          .property_count = 2, .flags = WOLFPACK_RUNS_OUTSIDE | WOLFPACK_TAKES_ADDRESSES,\n\
          .open = open_it, .close = close_it, .online = online, .offline = act,\n\
          .terminate = act, .is_alive = act};\n\
        const wolfpack_type *wolfpack_resource_type(uint32_t abi) { return &type; }\n";
    fs::write(&source, text).unwrap();
    let build = |second: &str| {
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", second, "-I"]).arg(repository().join("crates/plugin/include"));
        assert!(cc.arg("-o").arg(&file).arg(&source).status().unwrap().success());
        describe(&file)
    };
    let schema: TypeSchema = serde_json::from_slice(&build("-DSECOND=0").stdout).unwrap();
    let want = Traits {
        address: Some("ip".into()),
        takes_addresses: true,
        runs_outside: true,
        ..Traits::default()
    };
    assert_eq!(schema.traits, want);
    let out = build("-DSECOND=WOLFPACK_ADDRESS");
    let said = String::from_utf8_lossy(&out.stderr);
    assert!(said.contains("'ip' and 'zone' are both marked as its address"), "{said}");
}

#[test]
fn lies_are_refused_in_words() {
    if !can_run() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let file = dir.path().join("bad.so");
    for (flag, want) in [
        ("-DLIE_SIZE", "its table has 1000000 bytes"),
        ("-DLIE_ABI", "uses another version of the plug-in interface than 1"),
        ("-DOLD", "uses another version of the plug-in interface than 1"),
        ("-DLIE_NAME", "its name is not in its memory"),
        ("-DBAD_NAME", "its name is not UTF-8"),
        ("-DLIE_COUNT", "it has 4000000000 properties"),
        ("-DLIE_POINTER", "property 0 of 2 is not in its memory"),
        ("-DLIE_PROPERTY_SIZE", "property 0 has 8 bytes, not"),
        ("-DNO_TERMINATE", "it has no function 'terminate'"),
        ("-DNO_ENTRY", "does not export wolfpack_resource_type()"),
        ("-DFAIL_STARTUP", "its startup failed"),
    ] {
        compile("bad.c", &file, &[flag]);
        let out = describe(&file);
        let said = String::from_utf8_lossy(&out.stderr);
        assert!(!out.status.success() && said.contains(want), "{flag}: {said}");
    }
    compile("bad.c", &file, &["-DCRASH_STARTUP"]);
    assert_eq!(describe(&file).status.code(), None, "it dies alone, of a signal");
    compile("bad.c", &file, &[]);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o775)).unwrap();
    let said = describe(&file).stderr;
    assert!(String::from_utf8_lossy(&said).contains("can be written by others (mode 775)"));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let said = describe(&file).stderr;
    assert!(String::from_utf8_lossy(&said).contains("its directory can be written by others"));
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    nix::unistd::chown(&file, Some(nix::unistd::Uid::from_raw(12_345)), None).unwrap();
    let said = describe(&file).stderr;
    assert!(String::from_utf8_lossy(&said).contains("belongs to user 12345, not to root"));
    fs::write(&file, "no ELF").unwrap();
    nix::unistd::chown(&file, Some(nix::unistd::Uid::from_raw(0)), None).unwrap();
    let said = describe(&file).stderr;
    assert!(String::from_utf8_lossy(&said).contains("cannot be loaded"));
    let said = describe(&dir.path().join("none.so")).stderr;
    assert!(String::from_utf8_lossy(&said).contains("there is no plug-in"));
}

/// Brings the resource to the entry point where it sins, without waiting for its end there.
fn lead_astray(monitor: &Monitor, sinner: &ResourceSpec, place: &str) {
    match place {
        // The first check may come before the answer.
        "open" | "online" | "looks_alive" | "is_alive" => {
            monitor.begin_online(sinner, OnlineMode::Start { probe: false });
        }
        "offline" | "close" => {
            monitor.online(sinner).unwrap();
            monitor.begin_offline(sinner);
        }
        "terminate" => {
            monitor.online(sinner).unwrap();
            monitor.begin_terminate(sinner);
        }
        other => panic!("{other}"),
    }
}

fn entry_point(place: &str) -> EntryPoint {
    let by_name = |e: &&EntryPoint| e.to_string().replace('-', "_") == place;
    *EntryPoint::ALL.iter().find(by_name).unwrap()
}

const PLACES: [&str; 7] =
    ["open", "online", "offline", "close", "terminate", "looks_alive", "is_alive"];

/// The monitor has ended; how, and whom the record blames.
fn verdict(service: &Service) -> (String, Option<Blame>) {
    let GuardEvent::MonitorEnded { how, .. } = service.event().0 else { panic!() };
    let record = CallReader::open(service.section.as_fd(), 1).unwrap();
    (how, record.calls_in_progress().blame())
}

#[test]
fn a_crash_in_each_entry_point_is_attributed() {
    let Some((_lab, service, mut monitor)) = setup() else { return };
    for (n, place) in PLACES.iter().enumerate() {
        let bad = sinner(n as u128, "crash", place);
        lead_astray(&monitor, &bad, place);
        let (how, blame) = verdict(&service);
        assert!(how.contains("SIGSEGV"), "{place}: {how}");
        let want = Blame { resource: bad.id, entry_point: entry_point(place) };
        assert_eq!(blame, Some(want), "{place}");
        monitor = service.start_monitor(1);
        // Its leavings are no obstacle for the next.
        let call = monitor.begin_terminate(&bad);
        monitor.outcome(call).unwrap();
    }
}

#[test]
fn a_hang_in_each_entry_point_is_attributed_and_told_with_its_stack() {
    let Some((_lab, service, mut monitor)) = setup() else { return };
    for (n, place) in PLACES.iter().enumerate() {
        let bad = impatient(n as u128, "hang", place);
        lead_astray(&monitor, &bad, place);
        let want = Blame { resource: bad.id, entry_point: entry_point(place) };
        let mut told = None;
        while let Ok(Some(received)) = monitor.channel.recv(Some(lab::LONG)) {
            match received.message {
                MonitorEvent::Hung { blame, ms, evidence, .. } => {
                    assert_eq!(blame, want, "{place}");
                    assert!(ms >= 1000, "{place}: {ms}");
                    told = Some(evidence);
                }
                // A hung check has failed; the cluster terminates the resource.
                MonitorEvent::Failed { why, .. } => {
                    assert!(why.contains("has not returned"), "{why}");
                    monitor.begin_terminate(&bad);
                }
                _ => {}
            }
        }
        let told = told.unwrap_or_else(|| panic!("{place}: nothing was said"));
        assert!(told.contains("state S"), "{place}: {told}");
        assert!(told.contains("kernel stack: ") && told.contains("pause"), "{place}: {told}");
        let (how, blame) = verdict(&service);
        assert!(how.contains("SIGABRT"), "{place}: {how}");
        assert_eq!(blame, Some(want), "{place}");
        monitor = service.start_monitor(1);
        let call = monitor.begin_terminate(&bad);
        monitor.outcome(call).unwrap();
    }
}

#[test]
fn what_is_taken_exclusively_is_released_after_a_pending_offline() {
    let Some((_lab, _service, monitor)) = setup() else { return };
    let soon = sinner(1, "soon", "offline");
    for _ in 0..2 {
        monitor.online(&soon).unwrap();
        monitor.offline(&soon).unwrap();
    }
}

#[test]
fn a_plugin_gets_a_property_from_a_secret_file() {
    let Some((lab, _service, monitor)) = setup() else { return };
    fs::write(lab.path("secret"), "soon\n").unwrap();
    let in_file = format!("secret-file:{}", lab.path("secret").display());
    // Only one resource can be `soon`, so the second shows what both were given.
    monitor.online(&sinner(1, &in_file, "offline")).unwrap();
    let refused = monitor.online(&sinner(2, &in_file, "offline")).unwrap_err();
    assert!(refused.contains("it was not released"), "{refused}");
}

#[test]
fn what_a_plugin_says_is_shown_without_its_secrets() {
    let Some((lab, _service, monitor)) = setup() else { return };
    fs::write(lab.path("secret"), "MARKER-in-a-file\n").unwrap();
    let in_file = format!("secret-file:{}", lab.path("secret").display());
    let refusal = monitor.online(&sinner(1, "blab", &in_file)).unwrap_err();
    eventually("the failure is logged", || lab.log().contains("failed: "));
    for said in [refusal, lab.log()] {
        assert!(said.contains("(hidden) is refused") && !said.contains("MARKER"), "{said}");
    }
}

#[test]
fn other_sins_harm_only_their_monitor() {
    let Some((lab, service, mut monitor)) = setup() else { return };
    // An application in another monitor goes on through all of this.
    let quiet = service.start_monitor(2);
    let app = lab.application(99, "echo $$ > pid; exec sleep 1000");
    quiet.online(&app).unwrap();
    let pid = lab.pid_in("pid");
    let refused = |monitor: &Monitor, n: u128, sin: &str| {
        monitor.online(&impatient(n, sin, "online")).unwrap_err()
    };
    assert!(refused(&monitor, 1, "nonsense").contains("returned an invalid value 77"));
    assert!(refused(&monitor, 2, "text").contains("is not in its memory"));
    let why = refused(&monitor, 3, "pending");
    assert!(why.contains("was not online after 1000 ms"), "{why}");
    // Answers after it was closed.
    let late = sinner(4, "late", "close");
    monitor.online(&late).unwrap();
    monitor.offline(&late).unwrap();
    eventually("late answers are said", || lab.log().contains("is closed or invalid"));
    // All descriptors leaked: what needs one fails in words, the monitor lives.
    let leak = sinner(5, "leak", "online");
    monitor.online(&leak).unwrap();
    let err = monitor.online(&lab.application(98, "exec sleep 1000")).unwrap_err();
    assert!(err.contains("Too many open files"), "{err}");
    monitor.kill();
    assert!(matches!(service.event().0, GuardEvent::MonitorEnded { number: 1, .. }));
    monitor = service.start_monitor(1);
    // Memory overwritten: the monitor dies, and its record still tells.
    let corrupt = sinner(6, "corrupt", "is_alive");
    // The first check may come before the answer is sent.
    monitor.begin_online(&corrupt, OnlineMode::Start { probe: false });
    let (_, blame) = verdict(&service);
    assert_eq!(blame, Some(Blame { resource: corrupt.id, entry_point: EntryPoint::IsAlive }));
    monitor = service.start_monitor(1);
    // exit() in a plug-in.
    monitor.begin_online(&sinner(7, "exit", "online"), OnlineMode::Start { probe: false });
    let (how, blame) = verdict(&service);
    assert!(how.contains("status 3"), "{how}");
    assert_eq!(blame.map(|b| b.entry_point), Some(EntryPoint::Online));
    assert!(lab::runs(pid), "nobody else was harmed");
    // 200 processes forked: the guard ends every one of them with the rest.
    monitor = service.start_monitor(1);
    monitor.online(&sinner(8, "fork", "online")).unwrap();
    drop(monitor);
    drop(quiet);
    drop(service);
    let mut lab = lab;
    lab.signal_guard(nix::sys::signal::Signal::SIGTERM);
    assert!(lab.wait_guard().success());
    assert!(!lab::runs(pid));
}

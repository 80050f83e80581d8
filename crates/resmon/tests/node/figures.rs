//! What resources cost: `cargo xtask bench resources` runs these in a release build. They assert
//! nothing but that the work was done; what they print is for people.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use wolfpack_host::boottime;
use wolfpack_resource::section::{CallRecorder, Section};
use wolfpack_types::monitor::{EntryPoint, MonitorEvent, OnlineMode, ResourceSpec};
use wolfpack_types::objects::Policy;
use wolfpack_types::resource_type::Origin;
use wolfpack_types::{Guid, ResourceId};

use crate::lab::{self, Lab, Monitor, Service, spec};

/// The monitor's processor time and resident memory.
fn needs(pid: i32) -> (Duration, u64) {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let rss = status.lines().find_map(|l| l.strip_prefix("VmRSS:")).unwrap();
    let kb: u64 = rss.trim().trim_end_matches(" kB").parse().unwrap();
    (Duration::from_millis(ticks * 10), kb)
}

fn threads(pid: i32) -> usize {
    fs::read_dir(format!("/proc/{pid}/task")).unwrap().count()
}

/// The plug-in `bad` without a sin does nothing: what is measured is the monitor.
fn nothing(n: u128) -> ResourceSpec {
    let origin = Origin::Library { file: "bad.so".into(), version: String::new() };
    let policy = Policy { looks_alive_ms: 5_000, is_alive_ms: 60_000, ..Policy::default() };
    // Serial numbers alone, because every guid must differ; this test runs alone.
    let id = ResourceId(Guid(n << 64 | u128::from(std::process::id())));
    ResourceSpec { id, origin, policy, ..spec(n, "bad", &[]) }
}

fn take_all(monitor: &Monitor, mut calls: usize) {
    while calls > 0 {
        match monitor.event() {
            MonitorEvent::Done { outcome: Ok(()), .. } => calls -= 1,
            other => panic!("{other:?}"),
        }
    }
}

/// Commands in portions, as the service's queue has them.
fn for_all(monitor: &Monitor, specs: &[ResourceSpec], act: impl Fn(&Monitor, &ResourceSpec)) {
    for part in specs.chunks(64) {
        part.iter().for_each(|spec| act(monitor, spec));
        take_all(monitor, part.len());
    }
}

/// `span`: how long an even load is watched.
fn polled(count: usize, span: Duration) {
    if !lab::can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let file = lab.plugin_dir().join("bad.so");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O2", "-w", "-pthread", "-I"])
        .arg(root.join("crates/plugin/include"))
        .arg("-o")
        .arg(&file)
        .arg(root.join("examples/plugins/bad.c"))
        .status();
    assert!(built.is_ok_and(|s| s.success()), "cc is needed");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    lab.start_guard();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let specs: Vec<_> = (1..=count).map(|n| nothing(n as u128)).collect();
    let began = Instant::now();
    for_all(&monitor, &specs, |m, s| {
        m.begin_online(s, OnlineMode::Start { probe: false });
    });
    let started = began.elapsed();
    // The first round of checks is over.
    std::thread::sleep(Duration::from_secs(6));
    let (before, _) = needs(monitor.pid);
    std::thread::sleep(span);
    let (after, rss) = needs(monitor.pid);
    let cpu = (after - before).as_secs_f64() / span.as_secs_f64() * 100.0;
    let count_threads = threads(monitor.pid);
    let began = Instant::now();
    for_all(&monitor, &specs, |m, s| {
        m.begin_offline(s);
    });
    println!(
        "{count} in-process resources polled every 5 s / 60 s: {cpu:.2} % of one processor, \
         {:.1} MB, {count_threads} threads; all online in {:.2} s, offline in {:.2} s",
        rss as f64 / 1024.0,
        started.as_secs_f64(),
        began.elapsed().as_secs_f64()
    );
}

const SPAN: Duration = Duration::from_secs(30);

#[test]
#[ignore = "figures: cargo xtask bench resources --quick"]
fn quick_figures() {
    polled(200, Duration::from_secs(5));
}

#[test]
#[ignore = "figures: cargo xtask bench resources"]
fn figures_of_1674() {
    polled(1674, SPAN);
}

#[test]
#[ignore = "figures: cargo xtask bench resources"]
fn figures_of_10000() {
    polled(10_000, SPAN);
}

#[test]
#[ignore = "figures: cargo xtask bench resources"]
fn figures_of_a_recorded_call() {
    const CALLS: u32 = 5_000_000;
    let section = Section::create(lab::instance(1)).unwrap();
    let recorder = CallRecorder::open(section.as_fd(), 1).unwrap();
    let mut lane = recorder.lane().unwrap();
    let id = ResourceId(Guid(7));
    let measure = |act: &mut dyn FnMut()| {
        let began = Instant::now();
        (0..CALLS).for_each(|_| act());
        began.elapsed().as_nanos() / u128::from(CALLS)
    };
    let now = boottime();
    let bare = measure(&mut || drop(lane.begin(EntryPoint::IsAlive, id, now)));
    let clocked = measure(&mut || drop(lane.begin(EntryPoint::IsAlive, id, boottime())));
    println!("crash record: {bare} ns per call, {clocked} ns with the clock");
}

//! Generic Service with a real systemd: a manager of its own (`systemd --user`) with a D-Bus of its own, for
//! machines where systemd is not the first process.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_types::monitor::{GuardEvent, MonitorEvent, OnlineMode, ResourceSpec};
use wolfpack_types::objects::Policy;

use crate::lab::{self, Lab, Service, eventually, runs, spec};

/// A cgroup of the manager's own in every hierarchy. One that starts in the machine's root cgroups takes
/// all that is there for its own: it moves every process, also strangers', into an `init.scope`, whose
/// processes may have no real-time scheduling where version 1 has the processor's controller.
struct Cgroups(Vec<PathBuf>);

impl Cgroups {
    fn create() -> Self {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let (mut dirs, count) = (Vec::new(), COUNT.fetch_add(1, Ordering::Relaxed));
        for line in mounts.lines() {
            let fields: Vec<&str> = line.split(' ').collect();
            let &[_, mount, "cgroup" | "cgroup2", ..] = fields.as_slice() else { continue };
            let mount = Path::new(mount);
            let dir = mount.join(format!("wolfpack-test-{}-{count}", std::process::id()));
            fs::create_dir(&dir).unwrap();
            // A new group of version 1 has none, and takes no process without.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if let Ok(all) = fs::read(mount.join(file)) {
                    fs::write(dir.join(file), all).unwrap();
                }
            }
            dirs.push(dir);
        }
        Self(dirs)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        let until = Instant::now() + Duration::from_secs(10);
        for dir in &self.0 {
            // Of version 2 alone; it ends what the manager has left, wherever else that is.
            let _ = fs::write(dir.join("cgroup.kill"), "1");
        }
        while self.0.iter().any(|dir| !remove(dir)) {
            if Instant::now() > until {
                eprintln!("processes of the test's systemd are left in {:?}", self.0);
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Removes a cgroup and those below it; whether it is gone.
fn remove(dir: &Path) -> bool {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove(&entry.path());
        }
    }
    fs::remove_dir(dir).is_ok() || !dir.exists()
}

/// The package that has these units, dbus-user-session, would also replace the machine's init.
const BUS_UNITS: [(&str, &str); 2] = [
    ("dbus.socket", "[Socket]\nListenStream=%t/bus\n"),
    (
        "dbus.service",
        "[Unit]\nRequires=dbus.socket\n[Service]\nType=notify\n\
         ExecStart=/usr/bin/dbus-daemon --session --address=systemd: --nofork --systemd-activation\n",
    ),
];

struct Systemd {
    process: Child,
    _cgroups: Cgroups,
}

impl Systemd {
    /// With these units; the address of its bus.
    fn start(dir: &Path, units: &[(&str, String)]) -> (Self, String) {
        let (config, run) = (dir.join("xdg-config"), dir.join("xdg-run"));
        let home = config.join("systemd/user");
        fs::create_dir_all(&home).unwrap();
        fs::create_dir_all(&run).unwrap();
        // For what is added until the next boot.
        fs::create_dir_all(run.join("systemd/user")).unwrap();
        for (name, text) in units {
            let path = home.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (name, text) in BUS_UNITS {
            fs::write(home.join(name), text).unwrap();
        }
        fs::create_dir_all(home.join("sockets.target.wants")).unwrap();
        symlink("../dbus.socket", home.join("sockets.target.wants/dbus.socket")).unwrap();
        let wants = home.join("default.target.wants");
        fs::create_dir_all(&wants).unwrap();
        symlink("../enabled.service", wants.join("enabled.service")).unwrap();
        // Another name of it.
        symlink("enabled.service", home.join("other.service")).unwrap();
        let cgroups = Cgroups::create();
        // It wants to believe that the system runs under systemd: in a /run of its own.
        let script = "for dir; do echo 0 >$dir/cgroup.procs || exit 1; done; \
                      mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && \
                      exec /lib/systemd/systemd --user --unit=basic.target";
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "-m", "sh", "-c", script, "sh"]);
        command.args(&cgroups.0);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");
        command.env("XDG_RUNTIME_DIR", &run).env("XDG_CONFIG_HOME", &config);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let systemd = Self { process: command.spawn().unwrap(), _cgroups: cgroups };
        let bus = format!("unix:path={}", run.join("bus").display());
        eventually("systemd is on its bus", || {
            let mut ask = Command::new("busctl");
            ask.args(["--system", "--timeout=2", "status", "org.freedesktop.systemd1"]);
            ask.env("DBUS_SYSTEM_BUS_ADDRESS", &bus).stdout(Stdio::null()).stderr(Stdio::null());
            ask.status().is_ok_and(|s| s.success())
        });
        (systemd, bus)
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        // In order, so that it ends its units.
        let _ = kill(Pid::from_raw(i32::try_from(self.process.id()).unwrap()), Signal::SIGTERM);
        let _ = self.process.wait();
    }
}

fn service(n: u128, unit: &str) -> ResourceSpec {
    let mut spec = spec(n, "generic-service", &[("unit", unit)]);
    // No polls: what happens is told.
    spec.policy = Policy { looks_alive_ms: 0, is_alive_ms: 0, ..Policy::default() };
    spec
}

fn can_run() -> bool {
    lab::is_installed("/lib/systemd/systemd", "systemd")
        && lab::is_installed("/usr/bin/dbus-daemon", "dbus-daemon")
        && lab::can_run()
}

#[test]
fn what_a_timer_or_socket_starts_ends_with_it_and_with_the_lease() {
    if !can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let job = |name: &str, trap: &str| {
        format!(
            "[Service]\nTimeoutStopSec=1000\nExecStart=/bin/sh -c '{trap} echo $$$$ > {}; while :; do sleep 1; done'\n",
            lab.path(name).display()
        )
    };
    let timer = |more: &str| format!("[Timer]\nOnActiveSec=100ms\nAccuracySec=1ms\n{more}\n");
    let socket = |name: &str, accept: &str| {
        format!("[Socket]\nListenStream={}\nAccept={accept}\n", lab.path(name).display())
    };
    let units = [
        ("job.timer", timer("")),
        ("job.service", job("job", "")),
        // In a slice that is not there yet; and systemd alone would take long to stop it.
        ("deaf.timer", timer("Unit=deaf@1.service")),
        ("deaf@.service", job("deaf", "trap \"\" TERM;")),
        ("door.socket", socket("door.sock", "no")),
        ("door.service", job("door", "")),
        ("each.socket", socket("each.sock", "yes")),
        ("each@.service", job("each", "")),
    ];
    let (_systemd, bus) = Systemd::start(lab.dir.path(), &units);
    lab.environment.push(("DBUS_SYSTEM_BUS_ADDRESS".into(), bus));
    let run = lab.path("xdg-run").display().to_string();
    lab.environment.push(("XDG_RUNTIME_DIR".into(), run));
    lab.start_guard();
    let mut instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);

    let call = monitor.begin_online(&service(2, "each.socket"), OnlineMode::Start { probe: false });
    let MonitorEvent::Unfit { why, .. } = monitor.event() else { panic!("it was accepted") };
    assert!(why.contains("Accept=no"), "{why}");
    monitor.outcome(call).unwrap_err();
    let (timer, socket) = (service(3, "job.timer"), service(4, "door.socket"));
    monitor.online(&timer).unwrap();
    monitor.online(&socket).unwrap();
    let _client = UnixStream::connect(lab.path("door.sock")).unwrap();
    for (resource, file) in [(&timer, "job"), (&socket, "door")] {
        let pid = lab.pid_in(file);
        monitor.offline(resource).unwrap();
        assert!(!runs(pid), "{file} goes on");
    }
    UnixStream::connect(lab.path("door.sock")).unwrap_err();

    monitor.online(&service(5, "deaf.timer")).unwrap();
    let pid = lab.pid_in("deaf");
    instance.stop_lease();
    eventually("everything has ended", || match instance.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    assert!(!runs(pid), "a job runs after the lease's end");
}

#[test]
fn a_unit_runs_where_its_resource_is_online_and_ends_with_the_lease() {
    if !can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let pid = lab.path("pid");
    let steady = format!(
        "[Service]\nExecStart=/bin/sh -c 'echo $$$$ > {}; exec sleep 1000'\n",
        pid.display()
    );
    let broken = "[Service]\nType=oneshot\nExecStart=/bin/false\n".to_owned();
    let enabled =
        "[Service]\nExecStart=/bin/sleep 9\n[Install]\nWantedBy=default.target\n".to_owned();
    // It starts for ever, and does not end when it is asked to.
    let slow = format!(
        "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'trap \"\" TERM; echo $$$$ > {}; while :; do sleep 1; \
         done'\n",
        lab.path("slow").display()
    );
    // It is started again at once, whoever has ended it. A drop-in takes the guard of that from one of them.
    let restless = |name: &str| {
        format!(
            "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=always\nRestartSec=0\n\
             ExecStart=/bin/sh -c 'trap \"\" TERM; echo $$$$ >> {}; while :; do sleep 1; done'\n",
            lab.path(name).display()
        )
    };
    let units = [
        ("restless.service", restless("restless")),
        ("wild.service", restless("wild")),
        ("wild.service.d/zzz.conf", "[Service]\nExecCondition=\n".to_owned()),
        ("steady.service", steady),
        ("broken.service", broken),
        ("enabled.service", enabled),
        ("slow.service", slow),
    ];
    let own_cgroups = || fs::read_to_string("/proc/self/cgroup").unwrap();
    let before = own_cgroups();
    let (_systemd, bus) = Systemd::start(lab.dir.path(), &units);
    lab.environment.push(("DBUS_SYSTEM_BUS_ADDRESS".into(), bus));
    let run = lab.path("xdg-run").display().to_string();
    lab.environment.push(("XDG_RUNTIME_DIR".into(), run));
    lab.start_guard();
    let mut instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);

    let steady = service(1, "steady");
    monitor.online(&steady).unwrap();
    let first = lab.pid_in("pid");
    assert!(runs(first));
    fs::remove_file(&pid).unwrap();
    kill(Pid::from_raw(first), Signal::SIGKILL).unwrap();
    let MonitorEvent::Failed { why, .. } = monitor.event() else { panic!("no failure") };
    assert!(why.contains("result signal"), "{why}");
    monitor.online(&steady).unwrap();
    let second = lab.pid_in("pid");
    monitor.offline(&steady).unwrap();
    assert!(!runs(second));

    // A new monitor that must not have the unit ends what the former one has started.
    fs::remove_file(&pid).unwrap();
    monitor.online(&steady).unwrap();
    let former = lab.pid_in("pid");
    monitor.kill();
    assert!(matches!(instance.event().0, GuardEvent::MonitorEnded { number: 1, .. }));
    let monitor = instance.start_monitor(1);
    let missing = ResourceSpec { id: steady.id, ..service(1, "missing") };
    let call = monitor.begin_online(&missing, OnlineMode::Restore);
    let MonitorEvent::Unfit { why, .. } = monitor.event() else { panic!("it was taken over") };
    assert!(why.contains("does not exist"), "{why}");
    monitor.outcome(call).unwrap_err();
    assert!(!runs(former), "it may start on another node now");

    let why = monitor.online(&service(2, "broken")).unwrap_err();
    assert!(why.contains("result exit-code"), "{why}");
    for spec in [service(3, "enabled"), service(4, "other")] {
        monitor.online(&spec).unwrap();
        monitor.offline(&spec).unwrap();
    }

    fs::remove_file(&pid).unwrap();
    monitor.online(&steady).unwrap();
    let third = lab.pid_in("pid");
    for (n, name) in [(6, "restless"), (7, "wild")] {
        monitor.online(&service(n, name)).unwrap();
        eventually("it runs", || lab.path(name).exists());
    }
    monitor.begin_online(&service(5, "slow"), OnlineMode::Start { probe: false });
    let slow = lab.pid_in("slow");
    // Its control group is looked for after systemd has started it.
    std::thread::sleep(Duration::from_secs(1));
    instance.stop_lease();
    eventually("everything has ended", || match instance.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    assert!(!runs(third) && !runs(slow), "a service runs after the lease's end");
    let started = |name: &str| -> Vec<i32> {
        let text = fs::read_to_string(lab.path(name)).unwrap();
        text.lines().map(|pid| pid.parse().unwrap()).collect()
    };
    assert_eq!(started("restless").len(), 1, "systemd has started it again");
    assert!(!started("wild").into_iter().any(runs), "it runs again after the lease's end");
    assert_eq!(own_cgroups(), before, "the test's systemd has moved strangers");
}

#[test]
fn the_jobs_of_the_machines_own_tools_are_no_failures() {
    if !can_run() {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let (pid, program) = (lab.path("pid"), lab.path("sleep"));
    assert!(Command::new("cp").arg("/bin/sleep").arg(&program).status().unwrap().success());
    let unit = format!(
        "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sh -c 'echo $$$$ > {}; exec {} 1000'\n\
         Restart=on-failure\nRestartSec=1\n[Install]\nWantedBy=default.target\n",
        pid.display(),
        program.display()
    );
    let (_systemd, bus) = Systemd::start(lab.dir.path(), &[("app.service", unit)]);
    let (run, dir) =
        (lab.path("xdg-run").display().to_string(), lab.dir.path().display().to_string());
    let variables =
        [("DBUS_SYSTEM_BUS_ADDRESS", &bus), ("XDG_RUNTIME_DIR", &run), ("DPKG_ADMINDIR", &dir)];
    lab.environment.extend(variables.map(|(name, value)| (name.into(), value.clone())));
    lab.start_guard();
    let instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);
    let job = |method: &str| {
        let _ = fs::remove_file(&pid);
        let manager = [
            "org.freedesktop.systemd1",
            "/org/freedesktop/systemd1",
            "org.freedesktop.systemd1.Manager",
        ];
        let mut call = Command::new("busctl");
        call.args(["--address", &bus, "-q", "call"]).args(manager).args([
            method,
            "ss",
            "app.service",
            "replace",
        ]);
        assert!(call.status().unwrap().success());
    };
    // The first event that is no concern, or the concern with these words.
    let next = |words: &str| loop {
        match monitor.event() {
            MonitorEvent::Concerns { all, .. } if all.iter().all(|c| !c.what.contains(words)) => {}
            event => break event,
        }
    };
    let mut app = service(1, "app");
    app.policy.looks_alive_ms = 200;

    monitor.online(&app).unwrap();
    kill(Pid::from_raw(lab.pid_in("pid")), Signal::SIGTERM).unwrap();
    assert!(matches!(monitor.event(), MonitorEvent::Failed { .. }), "a clean exit is no stop job");
    fs::remove_file(&pid).unwrap();
    monitor.online(&app).unwrap();
    lab.pid_in("pid");

    for crash in 1..=5 {
        let main = lab.pid_in("pid");
        fs::remove_file(&pid).unwrap();
        kill(Pid::from_raw(main), Signal::SIGKILL).unwrap();
        match monitor.event() {
            MonitorEvent::Remark { text, .. } if crash < 5 => assert!(text.contains("restarts")),
            MonitorEvent::Failed { why, .. } => assert!(why.contains("5 times"), "{why}"),
            other => panic!("crash {crash}: {other:?}"),
        }
    }
    monitor.offline(&app).unwrap();
    let _ = fs::remove_file(&pid);
    monitor.online(&app).unwrap();
    lab.pid_in("pid");

    job("StopUnit");
    assert!(matches!(next("stays stopped"), MonitorEvent::Concerns { .. }));
    job("StartUnit");
    lab.pid_in("pid");
    let is_well = |event| matches!(event, MonitorEvent::Concerns { all, .. } if all.is_empty());
    assert!(is_well(monitor.event()));

    job("RestartUnit");
    let exe = format!("/proc/{}/exe", lab.pid_in("pid"));
    eventually("the program runs", || fs::read_link(&exe).unwrap().ends_with("sleep"));
    fs::remove_file(&program).unwrap();
    assert!(matches!(next("replaced or deleted"), MonitorEvent::Concerns { .. }));

    let dpkg = fs::File::create(lab.path("lock-frontend")).unwrap();
    let lock = libc::flock { l_type: 1, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    nix::fcntl::fcntl(&dpkg, nix::fcntl::FcntlArg::F_SETLK(&lock)).unwrap();
    job("StopUnit");
    assert!(matches!(next("while packages are installed"), MonitorEvent::Concerns { .. }));
    drop(dpkg);
    assert!(matches!(monitor.event(), MonitorEvent::Stopped { .. }));
}

//! A real virtual machine of libvirt and a real container of podman as resources, by the agents of the package
//! `resource-agents`: what becomes of them at lease end. What the daemons keep is in directories of the test,
//! mounted over the system's for them alone.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_types::monitor::{GuardEvent, MonitorEvent, OnlineMode, ResourceSpec};
use wolfpack_types::resource_type::Origin;

use crate::lab::{self, Lab, Monitor, Service, eventually, runs, spec};

fn can_run(programs: &[&str]) -> bool {
    let agents = "/usr/lib/ocf/resource.d/heartbeat/VirtualDomain";
    let missing = |p: &&&str| {
        !Path::new("/usr/bin").join(p).exists() && !Path::new("/usr/sbin").join(p).exists()
    };
    if let Some(program) = programs.iter().find(missing) {
        wolfpack_skip::skip(format!(
            "{program} is missing (packages libvirt-daemon-driver-qemu, libvirt-clients, podman, \
             runc): what becomes of real virtual machines and containers is not tested"
        ));
        return false;
    }
    if !Path::new(agents).exists() {
        wolfpack_skip::skip(format!("{agents} is missing (package resource-agents)"));
        return false;
    }
    lab::can_run()
}

fn agent(name: &str, properties: &[(&str, &str)]) -> ResourceSpec {
    let mut spec = spec(1, &format!("ocf:heartbeat:{name}"), properties);
    spec.origin = Origin::Agent { agent: format!("heartbeat/{name}"), version: String::new() };
    spec
}

/// For an agent and the daemon that it asks; never reached when all is well.
const TIMEOUT: Duration = Duration::from_secs(120);

fn online(monitor: &Monitor, spec: &ResourceSpec) {
    let call = monitor.begin_online(spec, OnlineMode::Start { probe: false });
    let event = monitor.channel.recv(Some(TIMEOUT)).unwrap().expect("an event").message;
    let MonitorEvent::Done { call: done, outcome, .. } = event else { panic!("{event:?}") };
    assert_eq!((done, outcome), (call, Ok(())));
}

/// The next time that the guard says what is left of the instance that it ends.
fn left(service: &Service) -> Vec<String> {
    loop {
        let event = service.channel.recv(Some(TIMEOUT)).unwrap().expect("an event").message;
        if let GuardEvent::Terminated { left, .. } = event {
            return left;
        }
    }
}

/// `$1`: the test's directory. It ends with everything that it runs. The shell is the first process of its namespace:
/// it reaps the emulators that libvirtd has started and ended, which waits for that.
const LIBVIRTD: &str = r#"set -e
for dir in /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt; do
  mkdir -p $dir; mount -t tmpfs none $dir
done
mkdir -p /run/libvirt; mount --bind $1/run-libvirt /run/libvirt
(cat /etc/passwd; echo 'libvirt-qemu:x:64055:64055::/:/bin/false') > $1/passwd
(cat /etc/group; echo 'libvirt-qemu:x:64055:'; echo 'kvm:x:64056:') > $1/group
mount --bind $1/passwd /etc/passwd; mount --bind $1/group /etc/group
cat > /etc/libvirt/qemu.conf <<X
security_driver = "none"
user = "root"
group = "root"
remember_owner = 0
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
X
echo 'auth_unix_rw = "none"' > /etc/libvirt/libvirtd.conf
libvirtd -f /etc/libvirt/libvirtd.conf > $1/libvirtd.log 2>&1 &
wait $!"#;

/// Without disk and system: its firmware finds nothing to start, and waits.
const MACHINE: &str = "<domain type='qemu'>
  <name>guest</name>
  <memory>16384</memory>
  <os><type arch='x86_64' machine='pc'>hvm</type></os>
  <devices><emulator>/usr/bin/qemu-system-x86_64</emulator></devices>
</domain>
";

struct Libvirt {
    outer: Child,
    daemon: Pid,
}

impl Libvirt {
    fn start(lab: &mut Lab) -> Self {
        let dir = lab.dir.path().display().to_string();
        fs::create_dir(lab.path("run-libvirt")).unwrap();
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "-m", "-p", "--mount-proc", "--fork"]);
        command.args(["--kill-child", "sh", "-c", LIBVIRTD, "sh", &dir]);
        let mut outer = command.stdin(Stdio::null()).spawn().unwrap();
        let socket = lab.path("run-libvirt/libvirt-sock");
        eventually("libvirtd listens", || {
            assert_eq!(outer.try_wait().unwrap(), None, "libvirtd does not run: see its log");
            socket.exists()
        });
        let shell = first_child(i32::try_from(outer.id()).unwrap());
        let daemon = Pid::from_raw(first_child(shell));
        let mounts =
            "mkdir -p /run/libvirt; mount --bind $0/run-libvirt /run/libvirt && exec \"$@\"";
        lab.inside = ["unshare", "-m", "sh", "-c", mounts, &dir].map(Into::into).into();
        Self { outer, daemon }
    }
}

fn first_child(pid: i32) -> i32 {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    children.split_whitespace().next().expect("it has a child").parse().unwrap()
}

impl Drop for Libvirt {
    fn drop(&mut self) {
        let _ = self.outer.kill();
        let _ = self.outer.wait();
    }
}

/// The machine's process is a child of libvirtd, which alone can end it: while that hangs, nobody is told that
/// nothing runs.
#[test]
#[ignore = "extended: needs libvirt"]
fn a_virtual_machine_is_ended_at_lease_end_or_nothing_is_proven() {
    if !can_run(&["libvirtd", "virsh", "qemu-system-x86_64"]) {
        return;
    }
    let mut lab = Lab::without_guard(true);
    let libvirt = Libvirt::start(&mut lab);
    fs::write(lab.path("guest.xml"), MACHINE).unwrap();
    lab.start_guard();
    let peer = lab.peer_socket();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let config = lab.path("guest.xml").display().to_string();
    let guest = agent("VirtualDomain", &[("config", &config), ("hypervisor", "qemu:///system")]);
    online(&monitor, &guest);
    let machines = || {
        let mut virsh = lab.beside("virsh");
        let out = virsh.args(["-c", "qemu:///system", "list", "--name"]).output().unwrap();
        String::from_utf8(out.stdout).unwrap().trim().to_owned()
    };
    assert_eq!(machines(), "guest");

    kill(libvirt.daemon, Signal::SIGSTOP).unwrap();
    service.stop_lease();
    assert!(!left(&service).is_empty(), "libvirtd hangs, and its machine is said to have ended");
    peer.set_nonblocking(true).unwrap();
    assert!(peer.recv_from(&mut [0; 2048]).is_err(), "the peers were told that nothing runs");
    kill(libvirt.daemon, Signal::SIGCONT).unwrap();
    assert!(left(&service).is_empty());
    assert_eq!(machines(), "");
    peer.set_nonblocking(false).unwrap();
    peer.recv_from(&mut [0; 2048]).expect("the peers are told");
}

/// `$0`: the test's directory.
const CONTAINERS: &str = "mount --bind $0/containers /etc/containers && exec \"$@\"";

/// Where podman keeps what, and how it can run here: `runtime` depends on the machine's control groups.
fn configure_podman(lab: &Lab, runtime: &str) {
    let dir = lab.dir.path().display();
    let file =
        |name: &str, text: String| fs::write(lab.path("containers").join(name), text).unwrap();
    file("policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#.into());
    file(
        "storage.conf",
        format!("[storage]\ndriver = 'vfs'\nrunroot = '{dir}/pod-run'\ngraphroot = '{dir}/pod'\n"),
    );
    file(
        "containers.conf",
        format!(
            "[containers]\ndefault_ulimits = ['nofile=1000:1000', 'nproc=1000:1000']\nnetns = 'none'\n\
             [engine]\nruntime = '{runtime}'\ncgroup_manager = 'cgroupfs'\nevents_logger = 'file'\n\
             lock_type = 'file'\ntmp_dir = '{dir}/pod-tmp'\n"
        ),
    );
}

/// With the mounts of the guard; `$0` is the test's directory.
fn shell(lab: &Lab, script: &str) -> Result<String, String> {
    let out = lab.beside("sh").args(["-c", script]).arg(lab.dir.path()).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

#[test]
#[ignore = "extended: needs podman"]
fn a_container_ends_with_the_lease() {
    if !can_run(&["podman"]) {
        return;
    }
    if !Path::new("/etc/containers").is_dir() {
        wolfpack_skip::skip("/etc/containers is missing (package podman)");
        return;
    }
    let mut lab = Lab::without_guard(true);
    for dir in ["containers", "root", "root/usr", "root/proc", "root/sys", "root/dev"] {
        fs::create_dir(lab.path(dir)).unwrap();
    }
    for link in ["bin", "lib", "lib64"] {
        std::os::unix::fs::symlink(format!("usr/{link}"), lab.path("root").join(link)).unwrap();
    }
    let dir = lab.dir.path().display().to_string();
    lab.inside = ["unshare", "-m", "sh", "-c", CONTAINERS, &dir].map(Into::into).into();
    let script = "tar c -C $0/root . | podman import - wolfpack-test && \
                  podman run --rm -v /usr:/usr:ro wolfpack-test /bin/true";
    let mut why = Vec::new();
    let works = ["crun", "runc"].into_iter().any(|runtime| {
        configure_podman(&lab, runtime);
        let tried = shell(&lab, script);
        why.extend(tried.as_ref().err().cloned());
        tried.is_ok()
    });
    if !works {
        wolfpack_skip::skip(format!("podman can run no container here: {}", why.join("; ")));
        return;
    }
    lab.start_guard();
    let mut service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let web = agent(
        "podman",
        &[
            ("image", "localhost/wolfpack-test:latest"),
            ("name", "web"),
            ("run_opts", "-v /usr:/usr:ro"),
            ("run_cmd", "/bin/sleep 1000"),
        ],
    );
    online(&monitor, &web);
    let pid = shell(&lab, "podman inspect --format '{{.State.Pid}}' web").unwrap();
    let pid: i32 = pid.parse().unwrap();
    assert!(runs(pid));
    service.stop_lease();
    while !left(&service).is_empty() {}
    assert!(!runs(pid), "the container outlives the lease");
}

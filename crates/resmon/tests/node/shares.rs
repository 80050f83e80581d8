//! File Share on the real `exportfs` and the real Samba, with a client in another network. What the programs
//! write into the system is in directories of the test, mounted over the system's for them alone.
//!
//! This kernel may have no NFS server: what its files in /proc say is the test's there.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use wolfpack_types::monitor::{GuardEvent, MonitorEvent};

use crate::lab::{self, Lab, Service, eventually, spec};

/// Directories of the system that are the test's for the guard and the servers.
const OURS: [&str; 3] = ["/var/lib/nfs", "/proc/fs/nfsd", "/etc/samba"];

/// `$1`: the test's directory. Mounts what is in it over the system's, and runs the rest.
const INSIDE: &str = r#"base=$1; shift
for dir in /var/lib/nfs /proc/fs/nfsd /etc/samba; do
  [ ! -d $base$dir ] || mount --bind $base$dir $dir || exit 1
done
exec "$@""#;

fn setup(programs: &[&str]) -> Option<Lab> {
    let missing = |p: &&&str| {
        !Path::new("/usr/sbin").join(p).exists() && !Path::new("/usr/bin").join(p).exists()
    };
    if let Some(program) = programs.iter().find(missing) {
        wolfpack_skip::skip(format!(
            "missing {program} (packages nfs-kernel-server, samba, smbclient)"
        ));
        return None;
    }
    if !lab::can_run() {
        return None;
    }
    let mut lab = Lab::without_guard(true);
    let base = lab.dir.path().display().to_string();
    for dir in OURS.iter().filter(|d| Path::new(d).is_dir()) {
        fs::create_dir_all(format!("{base}{dir}")).unwrap();
    }
    if Path::new(OURS[0]).is_dir() {
        // The package makes it.
        fs::write(lab.path("var/lib/nfs/etab"), "").unwrap();
    }
    fs::create_dir(lab.path("data")).unwrap();
    fs::write(lab.path("data/file"), "content\n").unwrap();
    lab.inside = ["unshare", "-m", "sh", "-c", INSIDE, "sh", &base].map(Into::into).into();
    Some(lab)
}

fn exports(lab: &Lab) -> String {
    fs::read_to_string(lab.path("var/lib/nfs/etab")).unwrap_or_default()
}

/// The file system that the kernel unlocks: it answers a text without newline with EINVAL.
fn unlocked(server: &Path) -> String {
    let text = fs::read_to_string(server.join("unlock_filesystem")).unwrap();
    let path = text.strip_suffix('\n');
    path.unwrap_or_else(|| panic!("the kernel refuses {text:?}: no newline")).into()
}

#[test]
#[ignore = "extended: needs the NFS server"]
fn an_nfs_export_is_there_as_long_as_its_resource_is_online() {
    let Some(mut lab) = setup(&["exportfs"]) else { return };
    if !Path::new("/proc/fs/nfsd").is_dir() {
        wolfpack_skip::skip("this kernel was built without an NFS server");
        return;
    }
    lab.start_guard();
    let mut instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);
    let path = lab.path("data").display().to_string();
    let with = |n, options| {
        let clients = "10.77.0.0/24 2001:db8::/64";
        let given =
            [("path", &*path), ("protocol", "nfs"), ("clients", clients), ("options", options)];
        spec(n, "file-share", &given)
    };
    let share = with(1, "rw,no_subtree_check");
    let why = monitor.online(&share).unwrap_err();
    assert!(why.contains("the NFS server does not run"), "{why}");
    assert_eq!(exports(&lab), "", "what failed has left an export");

    let server = lab.path("proc/fs/nfsd");
    fs::write(server.join("threads"), "8\n").unwrap();
    fs::write(server.join("unlock_filesystem"), "").unwrap();
    let why = monitor.online(&with(2, "rw,no_such_option")).unwrap_err();
    assert!(why.contains("unknown keyword"), "{why}");
    monitor.online(&share).unwrap();
    let id = format!("fsid={}", share.id);
    assert_eq!(exports(&lab).matches(&id).count(), 2, "{}", exports(&lab));
    // A start of the server does this.
    fs::write(lab.path("var/lib/nfs/etab"), "").unwrap();
    let MonitorEvent::Remark { text, .. } = monitor.event() else { panic!("no repair") };
    assert!(text.contains("is no longer exported to"), "{text}");
    assert_eq!(exports(&lab).matches(&id).count(), 2, "{}", exports(&lab));
    monitor.offline(&share).unwrap();
    assert_eq!(exports(&lab), "");
    assert_eq!(unlocked(&server), path);
    // However the id is written: exportfs writes it in its own way.
    for fsid in ["007", "3000000000"] {
        let clients = ("clients", "10.77.0.0/24");
        let given = [("path", &*path), ("protocol", "nfs"), clients, ("fsid", fsid)];
        let share = spec(3, "file-share", &given);
        monitor.online(&share).unwrap();
        assert!(exports(&lab).contains(&path));
        monitor.offline(&share).unwrap();
        assert_eq!(exports(&lab), "", "fsid={fsid}");
    }

    monitor.online(&share).unwrap();
    instance.stop_lease();
    eventually("everything has ended", || match instance.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    assert_eq!(exports(&lab), "", "it is exported after the lease's end");

    let instance = Service::with_lease(&lab, 2);
    let monitor = instance.start_monitor_of(1, 2);
    monitor.online(&share).unwrap();
    lab.kill_guard();
    assert!(exports(&lab).contains(&id));
    lab.start_guard();
    eventually("the next guard has taken it back", || exports(&lab).is_empty());
}

/// The real server, beside the guard: in its network, with its configuration.
struct Samba(Child);

impl Samba {
    fn start(lab: &Lab) -> Self {
        let mut command = lab.beside("smbd");
        command.args(["--foreground", "--no-process-group"]).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let samba = Self(command.spawn().unwrap());
        eventually("smbd answers", || output(lab.beside("smbcontrol").args(["smbd", "ping"])).0);
        samba
    }
}

impl Drop for Samba {
    fn drop(&mut self) {
        let group = Pid::from_raw(i32::try_from(self.0.id()).unwrap());
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

fn output(command: &mut Command) -> (bool, String) {
    let out = command.stdin(Stdio::null()).output().unwrap();
    let words = [out.stdout, out.stderr].concat();
    (out.status.success(), String::from_utf8_lossy(&words).into_owned())
}

fn configure(lab: &Lab, include: &str) {
    let dir = lab.path("samba");
    fs::create_dir_all(&dir).unwrap();
    let mut text = String::from("[global]\nmap to guest = bad user\n");
    for name in ["lock", "state", "cache", "private", "pid", "ncalrpc"] {
        let kind = if name == "ncalrpc" { "dir" } else { "directory" };
        let place = dir.join(name);
        fs::create_dir_all(&place).unwrap();
        text += &format!("{name} {kind} = {}\n", place.display());
    }
    text += &format!("log file = {}/log\n{include}\n", dir.display());
    fs::write(lab.path("etc/samba/smb.conf"), text).unwrap();
}

#[test]
#[ignore = "extended: needs Samba"]
fn a_samba_share_is_reached_where_its_resource_is_online() {
    let Some(mut lab) = setup(&["smbd", "smbclient", "net"]) else { return };
    configure(&lab, "");
    lab.start_guard();
    let mut instance = Service::with_lease(&lab, 1);
    let monitor = instance.start_monitor(1);
    let path = lab.path("data").display().to_string();
    let with = |n, path: &str, options: &str| {
        let given =
            [("path", path), ("protocol", "smb"), ("share", "our files"), ("options", options)];
        spec(n, "file-share", &given)
    };
    let share = with(1, &path, "guest ok = yes; read only = no; force user = root");
    let why = monitor.online(&share).unwrap_err();
    assert!(why.contains("add 'include = registry'"), "{why}");
    configure(&lab, "include = registry");
    let why = monitor.online(&share).unwrap_err();
    assert!(why.contains("smbd does not run"), "{why}");
    let _samba = Samba::start(&lab);
    let why = monitor.online(&with(2, &path, "read only = perhaps")).unwrap_err();
    assert!(why.contains("refuses the share"), "{why}");

    let read = || lab.in_peer(&["smbclient", "-N", "//10.77.0.1/our files", "-c", "get file -"]);
    assert!(!read().contains("content"));
    monitor.online(&share).unwrap();
    assert!(read().contains("content"), "{}", read());
    // One that is refused takes neither the other away nor its connections.
    let mut client = Command::new("ip");
    client.args(["netns", "exec", lab.peer_ns(), "smbclient", "-N", "//10.77.0.1/our files"]);
    client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut client = client.spawn().unwrap();
    eventually("a client is connected", || {
        output(lab.beside("smbstatus").arg("--shares")).1.contains("our files")
    });
    let why = monitor.online(&with(3, "/tmp", "guest ok = yes")).unwrap_err();
    assert!(why.contains("already has a share 'our files'"), "{why}");
    client.stdin.take().unwrap().write_all(b"get file -\n").unwrap();
    let said = client.wait_with_output().unwrap().stdout;
    assert!(String::from_utf8_lossy(&said).contains("content"), "its connection was closed");
    monitor.offline(&share).unwrap();
    assert!(!read().contains("content"));

    monitor.online(&share).unwrap();
    instance.stop_lease();
    eventually("everything has ended", || match instance.event().0 {
        GuardEvent::Terminated { left, .. } => left.is_empty(),
        _ => false,
    });
    let (_, left) = output(lab.beside("net").args(["conf", "listshares"]));
    assert!(!left.contains("our files"), "{left}");
}

//! Makes an image: packages by mmdebstrap, the kernel beside it, the lab's own files into it, then
//! file systems and archive.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use wolfpack_lab::netns::{output, run};

use super::cpio::Archive;

/// The packages of the machines. Recommended ones are not taken.
const PACKAGES: &[&str] = &[
    "busybox-static",
    "dbus",
    "dmsetup",
    "drbd-utils",
    "e2fsprogs",
    "ethtool",
    "iproute2",
    "iputils-arping",
    "iputils-ping",
    "kmod",
    "libiscsi7",
    "lsscsi",
    "lvm2",
    "multipath-tools",
    "nfs-kernel-server",
    "nftables",
    "nvme-cli",
    "open-iscsi",
    "procps",
    "psmisc",
    "qemu-guest-agent",
    "sg3-utils",
    "socat",
    "systemd-sysv",
    "tcpdump",
    "thin-provisioning-tools",
    "udev",
    "util-linux",
    "wireguard-tools",
    "xfsprogs",
];

/// Directories of kernel modules that are taken whole (below `kernel/`).
const MODULES: &[&str] = &[
    "arch",
    "block",
    "crypto",
    "lib",
    "mm",
    "fs",
    "net",
    "drivers/ata",
    "drivers/block",
    "drivers/cdrom",
    "drivers/char",
    "drivers/md",
    "drivers/net/bonding",
    "drivers/net/dummy.ko",
    "drivers/net/macvlan.ko",
    "drivers/net/net_failover.ko",
    "drivers/net/tun.ko",
    "drivers/net/veth.ko",
    "drivers/net/virtio_net.ko",
    "drivers/net/wireguard",
    "drivers/nvdimm",
    "drivers/nvme",
    "drivers/scsi",
    "drivers/target",
    "drivers/virtio",
    "drivers/watchdog",
];

/// What of them is of no use here (below `kernel/`).
const USELESS: &[&str] = &[
    "arch/x86/kvm",
    "fs/afs",
    "fs/btrfs",
    "fs/ceph",
    "fs/cifs",
    "fs/f2fs",
    "fs/gfs2",
    "fs/jfs",
    "fs/ntfs3",
    "fs/ocfs2",
    "fs/reiserfs",
    "fs/ubifs",
    "fs/udf",
    "net/batman-adv",
    "net/bluetooth",
    "net/can",
    "net/ceph",
    "net/dccp",
    "net/mac80211",
    "net/mac802154",
    "net/nfc",
    "net/openvswitch",
    "net/rds",
    "net/rxrpc",
    "net/sctp",
    "net/smc",
    "net/tipc",
    "net/wireless",
];

/// Modules that the first program loads, with what they need.
const FIRST_MODULES: &[&str] = &[
    "virtio_blk",
    "virtio_pci",
    "ext4",
    "overlay",
    "virtio_net",
    "virtio_console",
    "9p",
    "9pnet_virtio",
];

/// Units that a machine of the lab does without: they cost seconds of the start, or would touch
/// the scenarios' disks by themselves.
const MASKED: &[&str] = &[
    "apt-daily-upgrade.timer",
    "apt-daily.timer",
    "dev-hugepages.mount",
    "dev-mqueue.mount",
    "dm-event.socket",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty.target",
    "getty@tty1.service",
    "ldconfig.service",
    "lvm2-lvmpolld.socket",
    "lvm2-monitor.service",
    "modprobe@configfs.service",
    "modprobe@dm_mod.service",
    "modprobe@drm.service",
    "modprobe@efi_pstore.service",
    "modprobe@fuse.service",
    "modprobe@loop.service",
    "multipathd.service",
    "multipathd.socket",
    "nfs-blkmap.service",
    "nfs-client.target",
    "nvmefc-boot-connections.service",
    "nvmf-autoconnect.service",
    "serial-getty@ttyS0.service",
    "sys-fs-fuse-connections.mount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-ask-password-console.path",
    "systemd-ask-password-wall.path",
    "systemd-hwdb-update.service",
    "systemd-journal-flush.service",
    "systemd-pstore.service",
    "systemd-random-seed.service",
    "systemd-sysusers.service",
    "systemd-tmpfiles-clean.timer",
    "systemd-update-utmp-runlevel.service",
    "systemd-update-utmp.service",
];

/// Units that their packages would start with the machine, and that a scenario has the cluster start.
const DISABLED: &[&str] = &["nfs-server.service"];

/// Unit generators that have nothing to find here.
const GENERATORS: &[&str] =
    &["gpt-auto", "fstab", "getty", "cryptsetup", "rc-local", "hibernate-resume", "bless-boot"];

const SETUP: &str = include_str!("../../guest/setup.sh");
const INIT: &str = include_str!("../../guest/init.sh");
const SETUP_UNIT: &str = include_str!("../../guest/wplab-setup.service");
const UP_UNIT: &str = include_str!("../../guest/wplab-up.service");
const ISCSI: &str = include_str!("../../guest/iscsid.conf");

const QUIET: &str = "[Service]\nLogLevelMax=notice\n";

/// Megabytes of a machine's own disk.
const BLANK_MB: u64 = 256;

/// Everything that an image is made from.
pub(super) fn ingredients(take: &mut dyn FnMut(&[u8])) {
    for list in [PACKAGES, MODULES, USELESS, FIRST_MODULES, MASKED, DISABLED, GENERATORS] {
        take(list.join(" ").as_bytes());
    }
    for text in [SETUP, INIT, SETUP_UNIT, UP_UNIT, ISCSI, QUIET] {
        take(text.as_bytes());
    }
    take(&BLANK_MB.to_le_bytes());
}

/// Makes it in an empty directory.
pub(super) fn build(
    to: &Path,
    more: &[&str],
    customize: &str,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let work = Work { dir: to.join("work") };
    fs::create_dir_all(&work.dir)?;
    let (root, kernel_root) = (work.dir.join("root"), work.dir.join("kernel"));
    // The kernel's package is fetched and unpacked while the others are installed.
    let fetched = std::thread::scope(|scope| {
        let kernel = scope.spawn(|| kernel(&work.dir, &kernel_root));
        let packages = packages(&root, more);
        let kernel = kernel.join().unwrap_or_else(|_| bail!("fetching the kernel panicked"));
        packages?;
        kernel
    });
    let version = fetched?;
    say(&format!("Debian packages and kernel {version} are unpacked"));
    modules(&root, &kernel_root, &version)?;
    furnish(&root)?;
    run("chroot", &[text(&root)?, "sh", "-ec", customize], None)?;
    fs::write(to.join("initrd"), archive(&root, &version)?)?;
    uncompressed(&kernel_root.join(format!("boot/vmlinuz-{version}")), &to.join("vmlinux"))?;
    let used = output("du", &["-sm", text(&root)?], None)?;
    let used: u64 = used.split_whitespace().next().unwrap_or_default().parse()?;
    file_system(&to.join("root.ext4"), used + used / 8 + 60, Some(&root))?;
    file_system(&to.join("blank.ext4"), BLANK_MB, None)?;
    Ok(())
}

/// The directory of the work, removed in the end.
struct Work {
    dir: PathBuf,
}

impl Drop for Work {
    fn drop(&mut self) {
        // What is left is removed with the half image at the next build.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("the path {} is not UTF-8", path.display()))
}

/// The Debian release of this machine, which is the machines' too: programs built here run there.
fn codename() -> Result<String> {
    let release = fs::read_to_string("/etc/os-release").context("/etc/os-release")?;
    let line = release.lines().find_map(|l| l.strip_prefix("VERSION_CODENAME="));
    Ok(line.context("/etc/os-release names no VERSION_CODENAME: is this Debian?")?.trim().into())
}

fn packages(root: &Path, more: &[&str]) -> Result<()> {
    let include = format!("--include={}", [PACKAGES, more].concat().join(","));
    let (codename, root) = (codename()?, text(root)?);
    let mut args =
        vec!["-q", "--mode=root", "--variant=minbase", "--dpkgopt=force-unsafe-io", &include];
    // What apt is told about the way to the mirror here holds for the image too.
    let proxies = output("apt-config", &["dump", "--format", "%f \"%v\";%n", "Acquire"], None)?;
    let proxies: Vec<String> = proxies
        .lines()
        .filter(|l| l.contains("::Proxy") && !l.contains("\"\""))
        .map(|l| format!("--aptopt={l}"))
        .collect();
    args.extend(proxies.iter().map(String::as_str));
    args.extend([codename.as_str(), root]);
    let sources = ["/etc/apt/sources.list", "/etc/apt/sources.list.d/debian.sources"];
    args.extend(sources.into_iter().filter(|s| Path::new(s).exists()));
    run("mmdebstrap", &args, None).context("making the machines' root file system")
}

/// Fetches and unpacks the newest stock kernel; its version.
fn kernel(work: &Path, to: &Path) -> Result<String> {
    let package = fetch_kernel(work).or_else(|first| {
        // This machine's lists may be old, or not there at all.
        run("apt-get", &["-q", "update"], None).with_context(|| format!("{first:#}"))?;
        fetch_kernel(work)
    })?;
    let archive = fs::read_dir(work)?
        .flatten()
        .map(|e| e.path())
        .find(|p| p.extension().is_some_and(|e| e == "deb"))
        .context("apt-get downloaded no kernel")?;
    run("dpkg-deb", &["-x", text(&archive)?, text(to)?], None)?;
    Ok(package.trim_start_matches("linux-image-").to_owned())
}

/// Fetches the package of the newest stock kernel; its name.
fn fetch_kernel(work: &Path) -> Result<String> {
    let depends = output("apt-cache", &["depends", "linux-image-amd64"], None)?;
    let package = depends
        .lines()
        .filter_map(|l| l.trim().strip_prefix("Depends: "))
        .find(|p| p.starts_with("linux-image-"))
        .context("apt knows no kernel package")?;
    let mut command = Command::new("apt-get");
    command.args(["-q", "-o", "APT::Sandbox::User=root", "download", package]).current_dir(work);
    let out = command.stdin(Stdio::null()).output().context("starting apt-get")?;
    if !out.status.success() {
        let said = String::from_utf8_lossy(&out.stderr);
        bail!("`apt-get download {package}` failed: {}", said.trim());
    }
    Ok(package.to_owned())
}

/// Copies the modules that are of use into the root, and indexes them.
fn modules(root: &Path, kernel: &Path, version: &str) -> Result<()> {
    let usr = kernel.join("usr/lib/modules");
    let from = if usr.exists() { usr } else { kernel.join("lib/modules") }.join(version);
    let to = root.join("lib/modules").join(version);
    fs::create_dir_all(to.join("kernel"))?;
    for index in ["modules.order", "modules.builtin", "modules.builtin.modinfo"] {
        fs::copy(from.join(index), to.join(index)).with_context(|| index.to_owned())?;
    }
    for module in MODULES {
        let (source, parent) = (from.join("kernel").join(module), Path::new(module).parent());
        let target = to.join("kernel").join(parent.unwrap_or_else(|| Path::new("")));
        fs::create_dir_all(&target)?;
        run("cp", &["-r", text(&source)?, text(&target)?], None)?;
    }
    // Needed by net_failover, and moved about between versions.
    let failover = from.join("kernel/net/core/failover.ko");
    if failover.exists() {
        fs::create_dir_all(to.join("kernel/net/core"))?;
        fs::copy(failover, to.join("kernel/net/core/failover.ko"))?;
    }
    for module in USELESS {
        let path = to.join("kernel").join(module);
        if path.exists() {
            fs::remove_dir_all(path)?;
        }
    }
    run("chroot", &[text(root)?, "depmod", version], None)
}

/// Puts the lab's own files into the root, and takes away what only costs time.
fn furnish(root: &Path) -> Result<()> {
    let units = root.join("etc/systemd/system");
    let setup = root.join("usr/local/sbin/wplab-setup");
    fs::write(&setup, SETUP)?;
    fs::set_permissions(&setup, fs::Permissions::from_mode(0o755))?;
    for (name, unit, wanted_by) in [
        ("wplab-setup.service", SETUP_UNIT, "sysinit.target"),
        ("wplab-up.service", UP_UNIT, "multi-user.target"),
    ] {
        fs::write(units.join(name), unit)?;
        let wants = units.join(format!("{wanted_by}.wants"));
        fs::create_dir_all(&wants)?;
        symlink(format!("../{name}"), wants.join(name))?;
    }
    for unit in MASKED {
        let path = units.join(unit);
        if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        symlink("/dev/null", &path).with_context(|| (*unit).to_owned())?;
    }
    for unit in DISABLED {
        fs::remove_file(units.join("multi-user.target.wants").join(unit))
            .with_context(|| format!("{unit} is not enabled"))?;
    }
    for generator in GENERATORS {
        let name = format!("usr/lib/systemd/system-generators/systemd-{generator}-generator");
        let path = root.join(name);
        if path.exists() {
            fs::remove_file(path)?;
        }
    }
    fs::write(root.join("etc/iscsi/iscsid.conf"), ISCSI)?;
    // It would write a line into the journal for every question that the lab asks.
    let quiet = units.join("qemu-guest-agent.service.d");
    fs::create_dir_all(&quiet)?;
    fs::write(quiet.join("quiet.conf"), QUIET)?;
    fs::write(root.join("etc/fstab"), "")?;
    fs::write(root.join("etc/machine-id"), "")?;
    for dir in ["state", "share", "var/lib/wolfpack", "etc/wolfpack", "etc/iscsi/nodes"] {
        fs::create_dir_all(root.join(dir))?;
    }
    for dir in ["var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man"] {
        let path = root.join(dir);
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        fs::create_dir_all(&path)?;
    }
    Ok(())
}

/// The archive with the first program and the modules that it loads.
fn archive(root: &Path, version: &str) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    for dir in ["bin", "proc", "sys", "dev", "ro", "rw", "new", "lib"] {
        archive.directory(dir);
    }
    archive.file("init", INIT.as_bytes());
    archive.file("bin/busybox", &fs::read(root.join("bin/busybox"))?);
    let mut order: Vec<String> = Vec::new();
    for module in FIRST_MODULES {
        let args = [text(root)?, "modprobe", "-S", version, "--show-depends", module];
        let needed = output("chroot", &args, None)?;
        for path in needed.lines().filter_map(|l| l.strip_prefix("insmod ")) {
            let path = path.trim().trim_start_matches('/');
            let name = Path::new(path).file_name().and_then(|n| n.to_str());
            let name = name.with_context(|| format!("modprobe says '{path}'"))?.to_owned();
            if !order.contains(&name) {
                archive.file(&format!("lib/{name}"), &fs::read(root.join(path))?);
                order.push(name);
            }
        }
    }
    archive.file("lib/order", order.join("\n").as_bytes());
    Ok(archive.finish())
}

/// Takes the kernel out of its compressed image: unpacking it under emulation costs a second of
/// every start.
fn uncompressed(image: &Path, to: &Path) -> Result<()> {
    const MAGIC: &[u8] = b"\xfd7zXZ\0";
    let image = fs::read(image).with_context(|| format!("the kernel {}", image.display()))?;
    let packed = to.with_extension("xz");
    for at in (0..image.len()).filter(|&at| image[at..].starts_with(MAGIC)) {
        fs::write(&packed, &image[at..])?;
        let mut xz = Command::new("xz");
        xz.args(["-dc", "--single-stream"]).arg(&packed).stdout(fs::File::create(to)?);
        // What follows the stream in the image is no compressed data, which xz minds or does not.
        let _ = xz.stderr(Stdio::null()).status().context("starting xz")?;
        let mut magic = [0; 4];
        let read = fs::File::open(to).and_then(|mut f| std::io::Read::read(&mut f, &mut magic))?;
        if read == 4 && magic == *b"\x7fELF" {
            return Ok(fs::remove_file(&packed)?);
        }
    }
    bail!("no kernel was found in the package's image: is it packed by something else than xz?")
}

/// Makes an ext4 file system of so many megabytes in a file, with the content of a directory.
fn file_system(path: &Path, megabytes: u64, content: Option<&Path>) -> Result<()> {
    let size = format!("{megabytes}M");
    // The read-only root needs no journal; a machine's own disk must survive power cuts.
    let features = if content.is_some() { "^has_journal,^metadata_csum" } else { "has_journal" };
    let mut args = vec!["-q", "-t", "ext4", "-O", features, "-m", "0"];
    if let Some(dir) = content {
        args.extend(["-d", text(dir)?]);
    }
    args.extend([text(path)?, &size]);
    run("mke2fs", &args, None).with_context(|| format!("making {}", path.display()))
}

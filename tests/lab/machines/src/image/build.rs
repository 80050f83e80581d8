//! Makes an image: packages by mmdebstrap, the kernel beside it, the lab's own files into it, then
//! file systems and archive.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use wolfpack_lab::netns::{output, run};

use super::cpio::Archive;
use crate::Debian;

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

/// Unpacks the newest stock kernel beside the root. Installing it would build an initramfs that nobody uses.
const FETCH_KERNEL: &str = r#"--customize-hook=set -e; cd "$1/.."; export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
apt-get -q -o APT::Sandbox::User=root download \
    $(apt-cache depends linux-image-amd64 | sed -n 's/.* Depends: linux-image/linux-image/p')
dpkg-deb -x linux-image-*.deb kernel"#;

/// Megabytes of a machine's own disk.
const BLANK_MB: u64 = 256;

/// Everything that an image is made from.
pub(super) fn ingredients() -> String {
    let lists = [PACKAGES, MODULES, USELESS, FIRST_MODULES, MASKED, DISABLED, GENERATORS];
    let texts = [SETUP, INIT, SETUP_UNIT, UP_UNIT, ISCSI, QUIET];
    format!("{lists:?} {texts:?} {BLANK_MB}")
}

/// Makes it in an empty directory.
pub(super) fn build(to: &Path, debian: Debian, more: &[&str], customize: &str) -> Result<()> {
    let work = Work { dir: to.join("work") };
    fs::create_dir_all(&work.dir)?;
    let (root, kernel_root) = (work.dir.join("root"), work.dir.join("kernel"));
    debian.bootstrap(&root, &[PACKAGES, more].concat(), &[FETCH_KERNEL])?;
    let version = fs::read_dir(kernel_root.join("boot"))?
        .flatten()
        .find_map(|file| Some(file.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()))
        .context("the kernel's package has no kernel")?;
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
        let source = if source.exists() { source } else { source.with_extension("ko.xz") };
        run("cp", &["-r", text(&source)?, text(&target)?], None)?;
    }
    for module in USELESS {
        let path = to.join("kernel").join(module);
        if path.exists() {
            fs::remove_dir_all(path)?;
        }
    }
    // Debian 13 compresses its modules, and unpacking them under emulation is slow.
    run("find", &[text(&to)?, "-name", "*.ko.xz", "-exec", "unxz", "{}", "+"], None)?;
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
    const FORMATS: [(&[u8], &str); 2] = [(b"\xfd7zXZ\0", "xz"), (b"\x28\xb5\x2f\xfd", "zstd")];
    let image = fs::read(image).with_context(|| format!("the kernel {}", image.display()))?;
    let packed = to.with_extension("packed");
    for at in 0..image.len() {
        let format = FORMATS.iter().find(|(magic, _)| image[at..].starts_with(magic));
        let Some((_, program)) = format else { continue };
        fs::write(&packed, &image[at..])?;
        let mut unpack = Command::new(program);
        unpack.arg("-dc").stdin(fs::File::open(&packed)?).stdout(fs::File::create(to)?);
        // What follows the stream in the image is no compressed data, so the program fails at its end.
        let _ =
            unpack.stderr(Stdio::null()).status().with_context(|| format!("starting {program}"))?;
        let mut magic = [0; 4];
        let read = fs::File::open(to).and_then(|mut f| std::io::Read::read(&mut f, &mut magic))?;
        if read == 4 && magic == *b"\x7fELF" {
            return Ok(fs::remove_file(&packed)?);
        }
    }
    bail!("no kernel was found in the package's image: is it packed by neither xz nor zstd?")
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

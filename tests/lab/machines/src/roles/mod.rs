//! Machines with the real servers and clients that roles are tried with.

mod trial;

use anyhow::Result;

pub use self::trial::{Trial, play};
use crate::{ClusterOptions, Debian, mirror};

const PACKAGES: &[&str] = &[
    "bind9",
    "bind9-dnsutils",
    "busybox-static",
    "cups-client",
    "cups-daemon",
    "curl",
    "dovecot-imapd",
    "haproxy",
    "kea-dhcp4-server",
    "libnfs-utils",
    "mariadb-server",
    "nginx",
    "openssh-server",
    "podman",
    "podman-compose",
    "postfix",
    "postgresql",
    "python3-apt",
    "python3-pika",
    "qemu-block-extra",
    "qemu-utils",
    "rabbitmq-server",
    "redis-server",
    "rsync",
    "samba",
    "smbclient",
    "tgt",
    "xz-utils",
];

/// Together the servers would take minutes to boot, and some would want the same port.
const NO_SERVERS: &str = include_str!("../../guest/no-servers.sh");
const ON_MACHINES: &str =
    concat!(include_str!("../../guest/no-servers.sh"), include_str!("../../guest/keep-etc.sh"));
/// libvirt does without what a container lacks.
const LIBVIRT: &str = include_str!("../../guest/libvirt.sh");

/// Two containers with the applications of all roles. No server starts at boot.
#[must_use]
pub fn containers(debian: Debian) -> ClusterOptions {
    let mut options = ClusterOptions::containers().on(&[debian]);
    (options.lab.packages, options.lab.customize) = (packages(debian), NO_SERVERS);
    options
}

/// Two containers with Debian's Docker, which starts at boot, and without podman.
#[must_use]
pub fn with_docker(debian: Debian) -> ClusterOptions {
    let mut options = ClusterOptions::containers().on(&[debian]);
    options.lab.packages = vec!["busybox-static", "docker-compose", "docker.io"];
    options.lab.packages.extend((debian == Debian::Thirteen).then_some("docker-cli"));
    options
}

/// Gives containers Debian's libvirt and QEMU.
pub fn add_libvirt(options: &mut ClusterOptions) {
    options.lab.packages.extend([
        "libvirt-daemon-system",
        "qemu-system-x86",
        "qemu-utils",
        "systemd-container",
    ]);
    options.lab.customize = LIBVIRT;
}

/// The applications of all roles on virtual machines with a local disk each, whose `/etc` survives a power cut.
///
/// # Errors
/// The environment names an unknown release of Debian.
pub fn machines() -> Result<ClusterOptions> {
    let mut options = ClusterOptions { packaged: true, ..mirror::options(2) };
    (options.lab.packages, options.lab.customize) = (packages(Debian::usual()?), ON_MACHINES);
    (options.lab.machine.memory, options.lab.machine.local_disk) = (2048, Some(2 << 30));
    Ok(options)
}

fn packages(debian: Debian) -> Vec<&'static str> {
    let own: &[&str] = match debian {
        // Its crun makes no control group on a host that limits locked memory, so `container` takes runc.
        Debian::Twelve => &["crun", "runc"],
        Debian::Thirteen => &["valkey-server"],
    };
    [PACKAGES, own].concat()
}

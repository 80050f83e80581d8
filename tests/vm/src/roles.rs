//! Machines with the real servers and clients that roles are tried with.

use crate::{ClusterOptions, mirror};

const PACKAGES: &[&str] = &[
    "bind9",
    "bind9-dnsutils",
    "cups-client",
    "cups-daemon",
    "curl",
    "dovecot-imapd",
    "haproxy",
    "kea-dhcp4-server",
    "libnfs-utils",
    "mariadb-server",
    "nginx",
    "podman",
    "podman-compose",
    "postfix",
    "postgresql",
    "python3-pika",
    "qemu-block-extra",
    "qemu-utils",
    "rabbitmq-server",
    "redis-server",
    "rsync",
    "samba",
    "smbclient",
    "tgt",
];

/// Two machines with a local disk each. No server starts at boot, and `/etc` survives a power cut.
#[must_use]
pub fn options() -> ClusterOptions {
    let mut options = mirror::options(2);
    (options.lab.packages, options.lab.customize) = (PACKAGES, include_str!("../guest/roles.sh"));
    (options.lab.machine.memory, options.lab.machine.local_disk) = (2048, Some(2 << 30));
    options
}

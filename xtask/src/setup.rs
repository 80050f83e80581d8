//! Installs the Debian packages that a command needs. A user who is not root gets one complete
//! `apt install` line instead. No package is ever removed.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{as_from_a_shell, step};

/// A Debian package, and what it is for.
pub type Package = (&'static str, &'static str);

const ISCSI: Package = ("libiscsi-dev", "userspace iSCSI, to build with");

/// What a build of all programs links to.
const LIBRARIES: &[Package] = &[ISCSI, ("libpam0g-dev", "passwords of users, to build with")];

/// What makes a signed apt repository.
const RELEASE: &[Package] = &[
    ("apt-utils", "the index of a repository (apt-ftparchive)"),
    ("gpg", "its signatures"),
    ("gpg-agent", "what keeps the key for those"),
];

/// What a cluster in network namespaces needs.
const LAB: &[Package] = &[
    ("iproute2", "network namespaces (ip)"),
    ("nftables", "the kernel's lease on addresses, and faults of networks (nft)"),
    ("tgt", "the disk array (tgtd)"),
    ISCSI,
];

/// What `cargo xtask test` needs beside [`LIBRARIES`] and [`LAB`].
const BASIC_TESTS: &[Package] = &[
    ("git", "the commit, which chooses seeds"),
    ("procps", "what looks at processes (ps)"),
    ("e2fsprogs", "file systems of images and disks (mke2fs)"),
    ("resource-agents", "the OCF agents that are tested as resource types"),
    ("systemd", "a manager of services to test with"),
    ("dbus-daemon", "the bus to speak with it"),
    ("rsync", "what copies the data of a role"),
    ("curl", "a client of the Cluster API"),
    ("python3", "small clients"),
];

/// What all other tests need beside those.
const TESTS: &[Package] = &[
    ("lintian", "the checker of Debian packages"),
    ("qemu-system-x86", "the virtual machines of their laboratory"),
    ("mmdebstrap", "what runs in them, made from Debian packages"),
    ("xz-utils", "their kernel, unpacked"),
    ("zstd", "the same on Debian 13"),
    ("systemd-container", "the lab of containers (systemd-nspawn)"),
    ("debian-archive-keyring", "the keys of the Debian releases in its images"),
    ("dpkg-dev", "a repository of packages for them (dpkg-scanpackages)"),
    (
        "redis-tools",
        "a real application for agents and units (its server is in it, under another name)",
    ),
    ("nfs-kernel-server", "exports of file shares (exportfs)"),
    ("samba", "the other server of file shares"),
    ("smbclient", "a client of it"),
    ("postgresql", "a database whose commits must outlive a failover"),
    ("nginx", "a web server for an OCF agent"),
    ("apache2-bin", "another one"),
    ("mariadb-server-core", "another database for one"),
    ("mariadb-client", "what asks it"),
    ("mariadb-backup", "what clones it"),
    ("resource-agents-paf", "a promotable agent (pgsqlms)"),
    ("libxml2-utils", "what ocf-tester reads the agents' descriptions with (xmllint)"),
    ("kmod", "what the agent Filesystem asks for (modprobe)"),
    ("rpm", "packages of the other kind (rpmbuild)"),
    ("libvirt-daemon", "virtual machines that another daemon runs (libvirtd)"),
    ("libvirt-daemon-driver-qemu", "the same, with QEMU"),
    ("libvirt-clients", "what their agent asks for them with (virsh)"),
    ("qemu-utils", "the shared storage of their disks (qemu-nbd)"),
    ("tini", "what reaps their processes"),
    ("conntrack", "what takes UDP flows away from a dead server"),
    ("bird2", "a router that speaks BGP"),
    ("haproxy", "a load balancer that asks probe ports"),
    ("socat", "clients, and the mock of a provider"),
    ("podman", "containers"),
    ("runc", "what runs them where control groups are of version 1"),
    ("bind9", "a DNS server that takes names"),
    ("bind9-dnsutils", "what changes and asks for them (nsupdate, dig)"),
    ("prometheus", "what tests the alert rules (promtool)"),
    ("chromium", "a browser for the console"),
    ("chromium-driver", "what drives it (chromedriver)"),
    ("python3-aiosmtpd", "a mail server for notifications"),
    ("openssl", "certificates of the servers in tests"),
    ("mypy", "the type checker for Python"),
    ("pyflakes3", "its linter"),
    ("shellcheck", "the linter for scripts"),
    ("ansible-core", "what keeps a cluster as declared (ansible-playbook)"),
    ("openssh-client", "how it reaches virtual machines"),
];

/// What the network driver is measured beside, and what makes a machine busy.
const PEERS: &[Package] = &[
    ("corosync", "the peer of the network driver (benchmark)"),
    ("libcpg-dev", "its client library, to build a client with (benchmark)"),
    ("gcc", "to build that client (benchmark)"),
    ("keepalived", "the peer of a failover of an address (benchmark)"),
    ("stress-ng", "a busy machine (benchmark)"),
];

/// What the core is measured beside.
const CORE_PEERS: &[Package] = &[
    ("etcd-server", "a peer of global updates (benchmark)"),
    ("corosync", "what Pacemaker speaks through (benchmark)"),
    ("pacemaker", "a peer of global updates (benchmark)"),
    ("pacemaker-cli-utils", "its commands (benchmark)"),
    ("util-linux", "namespaces of its nodes (benchmark)"),
];

/// What the planner is measured beside.
const SCHEDULER: &[Package] =
    &[("pacemaker-cli-utils", "Pacemaker's scheduler, crm_simulate (benchmark)")];

/// Installs what the benchmark of the planner lacks.
///
/// # Errors
/// As [`run`].
pub fn scheduler() -> Result<()> {
    install_quietly(SCHEDULER)
}

/// Installs what the benchmark of the network driver lacks.
///
/// # Errors
/// As [`run`].
pub fn peers() -> Result<()> {
    install_quietly(PEERS)
}

/// Installs what the benchmark of the core lacks.
///
/// # Errors
/// As [`run`].
pub fn core_peers() -> Result<()> {
    install_quietly(CORE_PEERS)
}

/// Installs what the benchmark of the witness lacks.
///
/// # Errors
/// As [`run`].
pub fn witness_peers() -> Result<()> {
    core_peers()?;
    install_quietly(&[
        ("corosync-qnetd", "the peer of the witness (benchmark)"),
        ("corosync-qdevice", "what asks it on the nodes (benchmark)"),
    ])
}

/// Installs what the benchmark of replicated databases lacks.
///
/// # Errors
/// As [`run`].
pub fn database() -> Result<()> {
    demo(&[("postgresql", "the database (benchmark)")])
}

/// Installs what the benchmark of load balancing lacks.
///
/// # Errors
/// As [`run`].
pub fn balance_peers() -> Result<()> {
    demo(&[
        ("haproxy", "the peer of load balancers (benchmark)"),
        ("keepalived", "what moves its address (benchmark)"),
        ("nginx", "the servers (benchmark)"),
        ("wrk", "their clients (benchmark)"),
    ])
}

/// Installs what the benchmark of migrations lacks.
///
/// # Errors
/// As [`run`].
pub fn libvirt() -> Result<()> {
    demo(&Vec::from_iter(TESTS.iter().copied().filter(|(name, _)| {
        ["libvirt", "qemu", "tini"].iter().any(|start| name.starts_with(start))
    })))
}

/// Installs what the benchmark of the Cluster API lacks.
///
/// # Errors
/// As [`run`].
pub fn api_peers() -> Result<()> {
    core_peers()?;
    install_quietly(&[("pcs", "the peer of the Cluster API (benchmark)")])
}

/// Installs, and starts none of the services: a policy forbids it meanwhile.
fn install_quietly(packages: &[Package]) -> Result<()> {
    let policy = Path::new("/usr/sbin/policy-rc.d");
    let ours = !policy.exists() && packages.iter().any(|(name, _)| !installed(name));
    if ours && nix::unistd::geteuid().is_root() {
        std::fs::write(policy, "#!/bin/sh\nexit 101\n")?;
        std::fs::set_permissions(policy, std::fs::Permissions::from_mode(0o755))?;
    }
    let absent: Vec<_> = SERVERS.iter().filter(|(package, _)| !installed(package)).collect();
    let done = install(packages);
    let new = absent.into_iter().filter(|(package, _)| installed(package));
    let units: Vec<&str> = new.map(|(_, unit)| *unit).collect();
    if ours && policy.exists() {
        std::fs::remove_file(policy)?;
    }
    if !units.is_empty() {
        // Where there is no systemd nothing is enabled.
        let _ = Command::new("systemctl").args(["--quiet", "disable"]).args(units).output();
    }
    done
}

/// Packages and their servers, which tests start themselves: no boot of this machine is to start them unless
/// somebody had them before.
const SERVERS: &[(&str, &str)] = &[
    ("prometheus", "prometheus"),
    ("corosync", "corosync"),
    ("pacemaker", "pacemaker"),
    ("patroni", "patroni"),
    ("etcd-server", "etcd"),
    ("corosync-qnetd", "corosync-qnetd"),
    ("corosync-qdevice", "corosync-qdevice"),
    ("pcs", "pcsd"),
    ("pcs", "pcsd-ruby"),
    ("tgt", "tgt"),
    ("nginx", "nginx"),
    ("postgresql", "postgresql"),
    ("rpcbind", "rpcbind.service"),
    ("rpcbind", "rpcbind.socket"),
    ("samba", "smbd"),
    ("samba", "nmbd"),
    ("samba", "samba-ad-dc"),
    ("bind9", "named"),
    ("nfs-kernel-server", "nfs-server"),
    ("podman", "podman.socket"),
    // Only Debian 13 has these packages, and gets libvirt's units with them.
    ("libvirt-daemon-log", "virtlogd"),
    ("libvirt-daemon-common", "libvirtd"),
    ("libvirt-daemon-common", "libvirt-guests"),
];

/// Installs what `cargo xtask test` needs.
///
/// # Errors
/// As [`run`].
pub fn basic_tests() -> Result<()> {
    install_quietly(&[LIBRARIES, LAB, BASIC_TESTS].concat())
}

const CHECKERS: &[Package] =
    &[("python3-venv", "a place for schemathesis"), ("g++", "to build libFuzzer")];

/// Installs what all tests need.
///
/// # Errors
/// Not root (with the line to run), or apt-get fails.
pub fn run() -> Result<()> {
    install_quietly(
        &[LIBRARIES, LAB, BASIC_TESTS, TESTS, CHECKERS, RELEASE, &[fence_dummy()]].concat(),
    )
}

/// From Debian 13 on each agent has its own package, and `fence-agents` brings all of them, with
/// multipathd and the libraries of every cloud.
fn fence_dummy() -> Package {
    let version = std::fs::read_to_string("/etc/debian_version").unwrap_or_default();
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    let name = if major >= Some(13) { "fence-agents-dummy" } else { "fence-agents" };
    (name, "a real fencing agent to test with (fence_dummy)")
}

/// Installs what the demo needs, and `more` for its scenario.
///
/// # Errors
/// As [`run`].
pub fn demo(more: &[Package]) -> Result<()> {
    install_quietly(&[LAB, more].concat())
}

/// Installs what the build of a witness for arm64 needs, beside Rust's library for it.
///
/// # Errors
/// As [`run`].
pub fn arm64() -> Result<()> {
    install(&[
        ("gcc-aarch64-linux-gnu", "to link for arm64"),
        ("libc6-dev-arm64-cross", "the C library of arm64"),
    ])
}

/// Installs what the build of a package needs.
///
/// # Errors
/// As [`run`].
pub fn package() -> Result<()> {
    install(LIBRARIES)
}

/// Installs what a release needs beside [`package`].
///
/// # Errors
/// As [`run`].
pub fn release() -> Result<()> {
    install(RELEASE)
}

fn install(packages: &[Package]) -> Result<()> {
    if !step::works("dpkg-query", &["--version"]) {
        let names: Vec<&str> = packages.iter().map(|(name, _)| *name).collect();
        eprintln!("    this is not Debian: install the equivalents of {}", names.join(" "));
        return Ok(());
    }
    let missing: BTreeMap<_, _> =
        packages.iter().copied().filter(|(name, _)| !installed(name)).collect();
    if missing.is_empty() {
        eprintln!("    all Debian packages that are needed are installed");
        return Ok(());
    }
    let names: Vec<&str> = missing.keys().copied().collect();
    if !nix::unistd::geteuid().is_root() {
        bail!(
            "packages are missing; run this, then try again:\n\n    \
             sudo apt update; sudo apt install --no-remove --no-install-recommends {}\n",
            names.join(" ")
        );
    }
    for (name, purpose) in missing {
        eprintln!("    will install {name}: {purpose}");
    }
    // A fresh machine has no package lists. One source that is down need not stop the rest.
    if let Err(e) = apt(&["update"]) {
        eprintln!("    {e}: trying with the package lists that are here");
    }
    let install =
        [&["install", "-y", "--no-remove", "--no-install-recommends"], &names[..]].concat();
    apt(&install).context(
        "nothing was removed. If apt wanted to remove a package, such as a qemu-utils from \
         backports, replace or remove that yourself, and try again",
    )
}

fn apt(args: &[&str]) -> Result<()> {
    let mut command = Command::new("apt-get");
    command.args(["-q", "-o", "DPkg::Lock::Timeout=120"]).args(args);
    let status = as_from_a_shell(command.env("DEBIAN_FRONTEND", "noninteractive")).status();
    let status = status.context("starting apt-get")?;
    if !status.success() {
        bail!("`apt-get {}` failed: {status}", args.join(" "));
    }
    Ok(())
}

fn installed(package: &str) -> bool {
    let mut command = Command::new("dpkg-query");
    command.args(["-W", "-f", "${db:Status-Status}", package]);
    command.output().is_ok_and(|out| out.status.success() && out.stdout == b"installed")
}

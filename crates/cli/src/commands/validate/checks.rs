//! The checks of `wolfpack validate`. They inspect kernel files, tool output, the configuration,
//! and the service if it is running.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use wolfpack_admin::api::{ClusterStatus, Reply, Request, ServiceState};
use wolfpack_admin::verdict::{self, Verdict};
use wolfpack_host::units::{self, Unit};
use wolfpack_host::{Host, Program};
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::config::{CLUSTER_PORT, Config, joined_path};
use wolfpack_types::membership::is_remote_witness;
use wolfpack_types::{Guid, Times};

use super::{
    Finding, Topic, firewall, interface, mirrors, readiness, rights, services, watchdog, wire,
};
use crate::commands::disk;
use crate::session::Session;
use crate::setup::{Places, machine};

const KERNEL: Topic = Topic("Kernel");
const MACHINE: Topic = Topic("Machine");
const NETWORKS: Topic = Topic("Networks");
const NODE: Topic = Topic("Configuration of this node");
const CLUSTER: Topic = Topic("Cluster");
const DISKS: Topic = Topic("Disks");

/// The oldest stock kernel that has all that is used.
const KERNEL_MIN: (u32, u32) = (5, 10);
/// IPv6 asks for it, and heartbeats with their headers fit.
const MTU_MIN: u32 = 1280;

/// None: the tool is missing or fails, which the caller reports as unknown.
pub(super) fn tool(program: &str, arguments: &[&str]) -> Option<String> {
    Program::new(program).args(arguments).run().ok()
}

pub(super) fn cluster_port(config: Option<&Config>, rules: Option<&str>) -> Finding {
    let interfaces = Vec::from_iter(
        config.iter().flat_map(|c| &c.networks).map(|n| interface::kernel_name(&n.interface)),
    );
    let interfaces: Vec<&str> = interfaces.iter().map(String::as_str).collect();
    firewall::judge(rules, config.map_or(CLUSTER_PORT, |c| c.port), &interfaces)
}

/// None: the API is off.
pub(super) fn api_port(session: &Session, rules: Option<&str>) -> Option<Finding> {
    let api = wolfpack_insight::access::read_public(&session.service()).ok()?.api;
    let found = api.enabled.then(|| firewall::judge_for(rules, &["tcp"], api.port, &[]))?;
    // No failover needs the API.
    let grade = found.grade.min(super::Grade::Warning);
    Some(Finding { grade, what: format!("API and console: {}", found.what), ..found })
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

/// Everything.
pub(super) fn all(session: &Session) -> Vec<Finding> {
    let mut found = kernel();
    found.extend(of_machine());
    let places = Places::default();
    let config = config(&places, &mut found);
    networks(config.as_ref(), &mut found);
    if let Some(config) = &config {
        found.extend(interface::all(config));
        found.extend(interface::carriers(config));
        found.extend(wire::sizes(config));
        if nix::unistd::geteuid().is_root() {
            found.extend(wire::duplicates(config));
            found.extend(wire::copies(config));
        }
    }
    let rules = tool("nft", &["list", "ruleset"]);
    found.push(cluster_port(config.as_ref(), rules.as_deref()));
    let timer = config.as_ref().and_then(|c| c.watchdog.as_ref());
    let has_systemd = Path::new("/run/systemd/system").is_dir();
    let systemd = units::show(&[], &["RuntimeWatchdogUSec", "WatchdogDevice"]).run();
    if let Err(e) = &systemd
        && has_systemd
    {
        found.push(MACHINE.unknown(format!("whether systemd uses the watchdog: {e}")));
    }
    found.extend(watchdog::all(Path::new("/"), timer, &Unit::parse(&systemd.unwrap_or_default())));
    if config.is_some() && has_systemd {
        found.extend(services::all(&Host::Local));
    }
    found.extend(readiness::all(config.as_ref().map(|c| c.state_dir.as_path())));
    match session.ask(&Request::ClusterStatus) {
        Ok(Reply::Cluster(status)) => {
            cluster(&status, &mut found);
            found.extend(identities(&status, machine::identity().ok()));
            paths(session, &mut found);
            disks(session, &status, &mut found);
            found.extend(config.as_ref().and_then(|c| witness_time(&status, &c.times)));
            found.extend(api_port(session, rules.as_deref()));
            found.extend(mirrors::all(&status, rules.as_deref()));
        }
        _ if config.is_some() => found.push(CLUSTER.bad(
            "the cluster service does not answer",
            "see 'systemctl status wolfpackd wolfpack-guard'",
        )),
        _ => found
            .push(CLUSTER.unknown("no cluster on this machine yet ('wolfpack cluster create')")),
    }
    found
}

fn kernel() -> Vec<Finding> {
    let release = read("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut found = vec![version(&release)];
    let has = |what: &str, path: &str, needed_for: &str, advice: &str| {
        // A device file exists before its driver is loaded, and also if there is no driver.
        let error = fs::File::open(path).err();
        if error.is_none_or(|e| e.kind() == std::io::ErrorKind::PermissionDenied) {
            KERNEL.good(format!("{what} is present"))
        } else {
            KERNEL.warning(format!("{what} is missing: needed for {needed_for}"), advice)
        }
    };
    found.push(has(
        "device-mapper",
        "/dev/mapper/control",
        "kernel devices as disks",
        "run 'modprobe dm_mod'",
    ));
    found.push(has(
        "control groups version 2",
        "/sys/fs/cgroup/cgroup.controllers",
        "limits of applications",
        "start the kernel with systemd.unified_cgroup_hierarchy=1",
    ));
    if nix::unistd::geteuid().is_root() {
        found.extend(rights::all());
    } else {
        found.push(KERNEL.unknown("not root: packet filter, disks and keys could not be checked"));
    }
    found
}

fn version(release: &str) -> Finding {
    let mut parts = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    match (parts.next(), parts.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= KERNEL_MIN => {
            KERNEL.good(format!("Linux {release}"))
        }
        _ => {
            let (major, minor) = KERNEL_MIN;
            KERNEL.bad(
                format!("Linux {release} is older than {major}.{minor}"),
                "install a newer kernel",
            )
        }
    }
}

fn of_machine() -> Vec<Finding> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let synced = tool("timedatectl", &["show", "--property=NTPSynchronized", "--value"]);
    let mut found = vec![clock(now, synced.as_deref().map(str::trim))];
    found.push(match machine::identity() {
        Ok(_) => MACHINE.good("it has a unique identity (/etc/machine-id)"),
        Err(e) => MACHINE.bad(e.what, e.advice),
    });
    found.push(if Path::new("/run/systemd/system").is_dir() {
        MACHINE.good("it runs systemd")
    } else {
        MACHINE.warning(
            "it does not run systemd",
            "make sure that guard and service are restarted when they fail",
        )
    });
    found.extend(rights::writable(MACHINE));
    found
}

fn clock(now: u64, synced: Option<&str>) -> Finding {
    if !wolfpack_types::may_be_now(now) {
        let what = "the clock is wrong by years, and so are times in logs and backups";
        return MACHINE
            .warning(what, "set it ('timedatectl set-ntp true'); no decision depends on it");
    }
    match synced {
        Some("yes") => MACHINE.good("the clock is synchronized"),
        _ => MACHINE.warning(
            "the clock is not synchronized: events of the nodes are hard to compare",
            "run 'timedatectl set-ntp true', or chrony",
        ),
    }
}

fn config(places: &Places, found: &mut Vec<Finding>) -> Option<Config> {
    let path = places.config.display();
    let text = match wolfpack_host::read_config(&places.config) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return None,
        Err(e) => {
            found.push(NODE.unknown(format!("{path} cannot be read: {e}")));
            return None;
        }
    };
    let joined = fs::read_to_string(joined_path(&places.config)).unwrap_or_default();
    let config = match Config::parse_with(&text, &joined) {
        Ok(config) => config,
        Err(e) => {
            found.push(
                NODE.bad(format!("{path}: {e}"), "correct it; the service cannot start with it"),
            );
            return None;
        }
    };
    found.push(NODE.good(format!("{path} is valid: node '{}'", config.name)));
    found.extend(renamed(&config.name, &machine::host_name()));
    found.push(match ClusterKey::load(&config.key_file) {
        Ok(_) => NODE.good("only root can read the cluster key"),
        Err(e) => NODE.bad(e.to_string(), ""),
    });
    let unnamed = config.nodes.values().filter(|n| n.public_key.is_none()).count();
    if unnamed > 0 {
        found.push(NODE.warning(
            format!(
                "{unnamed} nodes have no public_key: any holder of the cluster key can impersonate \
                 them"
            ),
            "'wolfpack key node' prints a machine's key, for its [[peer]] section on all nodes",
        ));
    }
    Some(config)
}

/// The machine's name was perhaps the node's once, and has changed.
fn renamed(node: &str, machine: &str) -> Option<Finding> {
    let what =
        format!("the host name is '{machine}' and the node name '{node}', which is harmless");
    (node != machine).then(|| NODE.good(what))
}

/// Machines that joined are known by their identity: a copy has that of another.
fn identities(status: &ClusterStatus, own: Option<Guid>) -> Option<Finding> {
    let others = status.nodes.iter().filter(|node| node.name != status.node);
    let twin = others.into_iter().find(|node| own.is_some() && node.machine == own)?;
    Some(MACHINE.bad(
        format!(
            "it has the identity of node '{}' (/etc/machine-id): one is a copy of the other",
            twin.name
        ),
        "on the copy, run 'rm -f /etc/machine-id /var/lib/dbus/machine-id; \
         systemd-machine-id-setup' and restart it",
    ))
}

fn networks(config: Option<&Config>, found: &mut Vec<Finding>) {
    let all = match config.map_or_else(machine::usual_interfaces, |_| machine::interfaces(|_| true))
    {
        Ok(all) => all,
        Err(e) => return found.push(NETWORKS.unknown(e.what)),
    };
    let count = config.map_or_else(|| machine::networks(&all).len(), |c| c.networks.len());
    found.push(match count {
        0 => NETWORKS.bad("there is no interface with an address", "configure one"),
        1 => NETWORKS.warning(
            "there is one network: when it fails, the nodes lose contact",
            "add a second one that uses other switches",
        ),
        n => NETWORKS.good(format!("there are {n} networks")),
    });
    let Some(config) = config else { return };
    let own = config.nodes.get(&config.me);
    for network in &config.networks {
        let name = &network.name;
        let interface = interface::kernel_name(&network.interface);
        let Some(address) = own.and_then(|own| own.addresses.get(&network.id)) else { continue };
        let mtu = read(&format!("/sys/class/net/{interface}/mtu"));
        let mtu: Option<u32> = mtu.and_then(|mtu| mtu.parse().ok());
        found.push(match mtu {
            None => NETWORKS
                .bad(format!("{name}: there is no interface '{interface}'"), "see 'ip link'"),
            Some(mtu) if mtu < MTU_MIN => NETWORKS.warning(
                format!("{name}: the MTU of {interface} is only {mtu}"),
                format!("set the MTU to {MTU_MIN} or more"),
            ),
            Some(_) if !all.iter().any(|i| i.address == *address) && !address.is_ipv6() => {
                let what = format!("{name}: {interface} does not have address {address}");
                NETWORKS.bad(what, "see 'ip address', and compare it with the configuration")
            }
            Some(mtu) => NETWORKS.good(format!("{name}: {address} on {interface}, MTU {mtu}")),
        });
    }
}

fn cluster(status: &ClusterStatus, found: &mut Vec<Finding>) {
    if status.state != ServiceState::Member {
        let why = status.waiting_for.as_deref().unwrap_or("something unspecified");
        found.push(CLUSTER.bad(
            format!("node '{}' is not a member: it is waiting for {why}", status.node),
            "'wolfpack quorum explain' shows what is missing",
        ));
        return;
    }
    found.push(CLUSTER.good(format!("node '{}' is a member", status.node)));
    for node in &status.nodes {
        use wolfpack_admin::api::NodeState::{Down, Joining};
        if matches!(node.state, Down | Joining) {
            let what = format!("node '{}' is not up", node.name);
            found.push(CLUSTER.warning(what, "check that machine: 'systemctl status wolfpackd'"));
        }
    }
    let quorum = &status.quorum;
    if let Some(pair) = crate::readiness::pair(status) {
        found.push(CLUSTER.bad(pair.what, pair.advice));
    }
    found.push(CLUSTER.good(format!("quorum: {}", quorum.explanation)));
}

fn paths(session: &Session, found: &mut Vec<Finding>) {
    let request = Request::NetworkStatus { network: None, paths: true };
    let Ok(Reply::Networks { networks, delays }) = session.ask(&request) else {
        return found.push(NETWORKS.unknown("the paths to the other nodes"));
    };
    for network in networks {
        for path in network.paths {
            let name = format!("{}: the path to node '{}'", network.name, path.node);
            found.push(if !path.up {
                let advice = "check cables, switches and firewalls between the two";
                NETWORKS.bad(format!("{name} is down"), advice)
            } else if path.loss_permille > 10 {
                let percent = f64::from(path.loss_permille) / 10.0;
                NETWORKS.warning(format!("{name} loses {percent} %"), "check its ports for errors")
            } else {
                let trip = path.round_trip.map_or(0, |t| t.last_us);
                NETWORKS.good(format!("{name} is up, round trip {trip} us"))
            });
        }
    }
    found.push(if delays.worst_us > delays.allowed_us {
        MACHINE.bad(
            format!(
                "it was {} ms late; the limit is {}",
                delays.worst_us / 1000,
                delays.allowed_us / 1000
            ),
            "reduce its load, or choose profile 'standard' or 'wan'",
        )
    } else {
        MACHINE.good("it is fast enough for the profile")
    });
}

/// What a failover allows a witness on another machine that is in time. One that is not is a finding of [`disks`].
fn witness_time(status: &ClusterStatus, times: &Times) -> Option<Finding> {
    let quorum = &status.quorum;
    let in_time = !quorum.witness_fails && !quorum.witness_slow;
    let ms = times.witness_answer().as_millis();
    (in_time && is_remote_witness(quorum.witness.as_deref()?))
        .then(|| DISKS.good(format!("a failover allows {ms} ms for each answer of the witness")))
}

fn disks(session: &Session, status: &ClusterStatus, found: &mut Vec<Finding>) {
    match (&status.quorum.witness, status.quorum.exclusion.as_deref()) {
        (Some(place), _) if status.quorum.witness_fails => found.push(DISKS.bad(
            format!("the witness {place} does not answer"),
            "check the connection to the disk or share; 'wolfpack quorum explain' shows what may \
             still fail",
        )),
        (Some(place), _) if status.quorum.witness_slow => found.push(DISKS.bad(
            format!("the witness {place} answers too late for this profile"),
            "'wolfpack quorum explain' shows the times",
        )),
        (Some(place), Some("none")) if place.starts_with("/dev") || place.starts_with("iscsi") => {
            found.push(DISKS.warning(
                format!("the witness {place} is not reserved"),
                "if another disk supports reservations, run 'wolfpack quorum set --witness DISK --exclusion \
                 reserve'",
            ));
        }
        (Some(place), _) => found.push(DISKS.good(format!("the witness is {place}"))),
        (None, _) => {}
    }
    if status.quorum.witness_sealed == Some(false) {
        found.push(DISKS.warning(
            "the witness is not sealed: any machine that can write to it can change the cluster",
            "'wolfpack quorum explain' shows how to seal it",
        ));
    }
    for verdict in wolfpack_insight::verdict::all(status, crate::clock::now_us()) {
        let Verdict { group, grade, scenario, .. } = &verdict;
        for evidence in verdict.evidence.iter().filter(|evidence| evidence.grade == *grade) {
            let what = format!("group '{group}' {scenario}: {grade}: {}", evidence.what);
            found.push(match grade {
                verdict::Grade::Proved | verdict::Grade::Expected => {
                    readiness::READINESS.good(what)
                }
                // A cluster may be checked before its second node joins.
                verdict::Grade::WouldFail if evidence.problem.is_some() => {
                    readiness::READINESS.bad(what, &evidence.advice)
                }
                verdict::Grade::Doubtful | verdict::Grade::WouldFail => {
                    readiness::READINESS.warning(what, &evidence.advice)
                }
            });
        }
    }
    let failed = crate::problems::of_groups(status)
        .filter(|p| p.severity == wolfpack_types::event::Severity::Error);
    found.extend(failed.map(|p| readiness::READINESS.bad(p.what, p.advice)));
    let Ok(all) = disk::all(session) else {
        return found.push(DISKS.unknown("the cluster's disks"));
    };
    for disk in all {
        let name = &disk.name;
        found.push(if disk.proven_by.is_empty() {
            DISKS.warning(
                format!("the reservations of disk '{name}' were never tested"),
                format!("run 'wolfpack disk prove {name}' while no group uses it"),
            )
        } else {
            let by = disk.proven_by.join(" and ");
            DISKS.good(format!("disk '{name}': exclusion {}, tested by {by}", disk.exclusion))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn old_kernels_and_wrong_clocks_are_found() {
        assert_eq!(version("6.1.0-18-amd64").grade, Grade::Good);
        assert_eq!(version("5.10.0").grade, Grade::Good);
        assert_eq!(version("4.19.0").grade, Grade::Bad);
        assert_eq!(version("").grade, Grade::Bad);
        const LATER: u64 = 1_800_000_000;
        assert_eq!(clock(LATER, Some("yes")).grade, Grade::Good);
        assert_eq!(clock(LATER, Some("no")).grade, Grade::Warning);
        assert!(clock(0, Some("yes")).what.contains("wrong by years"));
    }

    #[test]
    fn a_copy_is_known_by_the_identity_of_its_original() {
        use wolfpack_admin::api::NodeState;

        use crate::output::render::tests::{node, status};
        let mut status = status();
        status.node = "a".into();
        status.nodes = vec![node(1, "a", NodeState::Up), node(2, "b", NodeState::Up)];
        let own = Guid(7);
        // Of nodes that a configuration made, nothing is known.
        assert_eq!(identities(&status, Some(own)), None);
        assert_eq!(identities(&status, None), None);
        status.nodes[0].machine = Some(own);
        assert_eq!(identities(&status, Some(own)), None);
        status.nodes[1].machine = Some(own);
        let found = identities(&status, Some(own)).unwrap();
        assert!(found.grade == Grade::Bad && found.what.contains("node 'b'"), "{found:?}");
        assert_eq!(renamed("a", "a"), None);
        assert!(renamed("a", "x").unwrap().what.contains("the host name is 'x'"));
    }
}

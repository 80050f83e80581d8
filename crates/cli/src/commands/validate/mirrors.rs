//! Checks what this node needs for its copies of mirrored disks: kernel module, tools, space, and a
//! link that is fast enough and not blocked.

use std::fs;
use std::path::Path;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::copies::{CopyStatus, Health, MirrorStatus, POOL_FULL, size};
use wolfpack_host::Host;
use wolfpack_host::units::Unit;

use super::checks::tool;
use super::{Finding, Topic, firewall};

const MIRRORS: Topic = Topic("Mirrored disks");

/// What the machine says of DRBD.
#[derive(Clone, Debug, Default)]
struct Kernel {
    /// Of the module that is loaded, or would be.
    version: Option<String>,
    loaded: bool,
    signed: bool,
    /// Only signed modules are loaded.
    locked: bool,
    panics_on_warning: bool,
}

/// Where a copy is kept.
#[derive(Clone, Debug, PartialEq)]
enum Room {
    /// The volume exists; of a thin one, how full its pool is in percent.
    Made(Option<f64>),
    /// It is still to be made, where so much is free.
    Free(String, u64),
    /// What is missing.
    Lacks(String),
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn has_tool(name: &str) -> bool {
    Host::Local.has_program(name) == Ok(true)
}

/// Everything; nothing where this node has no copy. `rules`: of the packet filter.
pub(super) fn all(status: &ClusterStatus, rules: Option<&str>) -> Vec<Finding> {
    let own = status.mirrors.iter();
    let own: Vec<_> =
        own.filter_map(|m| Some((m, m.copies.iter().find(|c| c.node == status.node)?))).collect();
    if own.is_empty() {
        return Vec::new();
    }
    let mut found = kernel(&look_at_kernel());
    let lvm = own.iter().any(|(m, copy)| group_of(m, copy).is_some());
    for (program, package, needed) in [("drbdmeta", "drbd-utils", true), ("lvm", "lvm2", lvm)] {
        found.extend(needed.then(|| {
            if has_tool(program) {
                MIRRORS.good(format!("{program} is installed"))
            } else {
                MIRRORS
                    .bad(format!("{program} is missing"), format!("install the package {package}"))
            }
        }));
    }
    for (mirror, copy) in own {
        found.push(state(mirror));
        found.extend(look_at_room(mirror, copy).map(|seen| room(mirror, copy, &seen)));
        let ip = copy.address.ip().to_string();
        let Some(said) = tool("ip", &["-o", "address", "show", "to", &ip]) else {
            found.push(MIRRORS.unknown(format!("the interface of {ip}: 'ip address' fails")));
            continue;
        };
        let interface = said.split_whitespace().nth(1);
        let speed = interface.and_then(|name| read(&format!("/sys/class/net/{name}/speed")));
        found.push(line(mirror, copy, interface, speed.and_then(|mbit| mbit.parse().ok())));
        found.extend(interface.and_then(|interface| tunnel(mirror, interface)));
        let filter =
            firewall::judge_for(rules, &["tcp"], copy.address.port(), interface.as_slice());
        found.push(Finding { about: MIRRORS.0, ..filter });
    }
    found
}

fn look_at_kernel() -> Kernel {
    let said = |field| tool("modinfo", &["-F", field, "drbd"]).map(|text| text.trim().to_owned());
    let running = read("/sys/module/drbd/version");
    let lockdown = read("/sys/kernel/security/lockdown").is_some_and(|s| !s.contains("[none]"));
    Kernel {
        loaded: running.is_some(),
        version: running.or_else(|| said("version")),
        signed: said("signer").is_some_and(|signer| !signer.is_empty()),
        locked: lockdown
            || read("/sys/module/module/parameters/sig_enforce").as_deref() == Some("Y"),
        panics_on_warning: read("/proc/sys/kernel/panic_on_warn").is_some_and(|on| on != "0"),
    }
}

fn kernel(k: &Kernel) -> Vec<Finding> {
    let mut found = vec![match &k.version {
        None => MIRRORS.bad(
            "the kernel has no module drbd",
            "install linux-image-amd64 on Debian, linux-modules-extra on Ubuntu, or ELRepo's kmod-drbd84 on RHEL",
        ),
        Some(version) if !version.starts_with("8.4.") => MIRRORS.bad(
            format!("the module drbd has version {version}, and only 8.4 is supported"),
            "remove drbd-dkms or kmod-drbd9x and reboot: the kernels of Debian and Ubuntu have 8.4, and for RHEL it is ELRepo's kmod-drbd84",
        ),
        Some(_) if k.locked && !k.signed && !k.loaded => MIRRORS.bad(
            "the module drbd is not signed, and this kernel loads only signed ones (Secure Boot)",
            "use the module that came with the kernel, or sign it and enrol the key with mokutil",
        ),
        Some(version) => MIRRORS.good(format!("the module drbd has version {version}")),
    }];
    if k.panics_on_warning {
        found.push(MIRRORS.warning(
            "kernel.panic_on_warn is set, and DRBD may print a warning when it loses its peer: then the \
             last node would stop too",
            "run 'sysctl -w kernel.panic_on_warn=0', and keep that in /etc/sysctl.d",
        ));
    }
    found
}

fn state(m: &MirrorStatus) -> Finding {
    let what = format!("disk '{}': {}", m.name, m.summary);
    let advice = "see 'wolfpack status'";
    match m.health {
        Health::InSync => MIRRORS.good(what),
        Health::New | Health::Syncing => MIRRORS.warning(what, advice),
        Health::Differing | Health::Degraded | Health::Diverged | Health::Unavailable => {
            MIRRORS.bad(what, advice)
        }
    }
}

/// The volume group of a copy that is a logical volume of the mirror's own.
fn group_of<'a>(m: &MirrorStatus, copy: &'a CopyStatus) -> Option<&'a str> {
    copy.volume.strip_prefix("/dev/")?.strip_suffix(&format!("/wolfpack-{}", m.name))
}

/// None: it cannot be looked at.
fn look_at_room(m: &MirrorStatus, copy: &CopyStatus) -> Option<Room> {
    let path = Path::new(&copy.volume);
    let lvm = |program, field, of: &str| {
        let said = tool(program, &["--noheadings", "--nosuffix", "--units", "b", "-o", field, of])?;
        Some(said.trim().replace(',', "."))
    };
    if let Some(group) = group_of(m, copy) {
        (nix::unistd::geteuid().is_root() && has_tool("lvm")).then_some(())?;
        if let Some(pool) = lvm("lvs", "pool_lv", &format!("{group}/wolfpack-{}", m.name)) {
            let pool = Some(pool).filter(|pool| !pool.is_empty());
            let full = pool.and_then(|pool| lvm("lvs", "data_percent", &format!("{group}/{pool}")));
            return Some(Room::Made(full.and_then(|percent| percent.parse().ok())));
        }
        let place = format!("volume group {group}");
        return match lvm("vgs", "vg_free", group) {
            Some(free) => Some(Room::Free(place, free.parse().ok()?)),
            None => Some(Room::Lacks(place)),
        };
    }
    if path.try_exists().ok()? {
        return Some(Room::Made(None));
    }
    let directory = if path.starts_with("/dev") { None } else { path.parent() };
    let Some(directory) = directory else { return Some(Room::Lacks(copy.volume.clone())) };
    let place = directory.display().to_string();
    Some(match nix::sys::statvfs::statvfs(directory) {
        Ok(stat) => Room::Free(place, stat.blocks_available().saturating_mul(stat.fragment_size())),
        Err(_) => Room::Lacks(place),
    })
}

fn room(m: &MirrorStatus, copy: &CopyStatus, seen: &Room) -> Finding {
    let name = &m.name;
    let volume = &copy.volume;
    match seen {
        Room::Made(Some(percent)) if *percent >= POOL_FULL => MIRRORS.warning(
            format!(
                "the thin pool of {volume} is {percent:.0} % full; when it is full, this copy fails"
            ),
            "enlarge the pool with lvextend",
        ),
        Room::Made(_) if copy.write_cache => MIRRORS.good(format!(
            "disk '{name}' has its volume {volume}, with a volatile write cache (see Limits in \
             'man wolfpack-mirror')"
        )),
        Room::Made(_) => MIRRORS.good(format!("disk '{name}' has its volume {volume}")),
        Room::Free(place, free) if *free <= m.bytes => MIRRORS.bad(
            format!(
                "disk '{name}' needs more than {}, and {place} has {} free",
                size(m.bytes),
                size(*free)
            ),
            "make room there, unless the volume is to be a thin one",
        ),
        Room::Free(place, free) => {
            MIRRORS.good(format!("{place} has {} free for disk '{name}'", size(*free)))
        }
        Room::Lacks(what) => MIRRORS.bad(
            format!("disk '{name}' needs {what}, which does not exist"),
            format!("bring it back, or see 'wolfpack disk show {name}'"),
        ),
    }
}

/// A tunnel that stops before the group has moved leaves the only good copy on the node that shuts down.
fn tunnel(m: &MirrorStatus, interface: &str) -> Option<Finding> {
    let about = |file| read(&format!("/sys/class/net/{interface}/{file}"));
    let what = format!("disk '{}' is copied through the tunnel {interface}", m.name);
    if about("tun_flags").is_some() {
        return Some(MIRRORS.unknown(format!(
            "{what}: whether the unit of its program has Before=wolfpack-mirror.service"
        )));
    }
    about("uevent").filter(|uevent| uevent.contains("DEVTYPE=wireguard"))?;
    let unit = match Host::Local.units(&[&format!("wg-quick@{interface}.service")], &["Before"]) {
        Ok(mut units) => units.pop().filter(Unit::is_active)?,
        Err(e) => return Some(MIRRORS.unknown(format!("{what}: {e}"))),
    };
    Some(if unit.get("Before").contains("wolfpack-") {
        MIRRORS.good(format!("{what}, which stops after the mirrors"))
    } else {
        MIRRORS.warning(
            format!("{what}, which may stop before the group has moved at a shutdown"),
            "see 'journalctl -u wolfpack-mirror', which orders it within a minute",
        )
    })
}

/// `mbit`: the speed of the interface that has the copy's address.
fn line(
    m: &MirrorStatus,
    copy: &CopyStatus,
    interface: Option<&str>,
    mbit: Option<u64>,
) -> Finding {
    let name = &m.name;
    let rate = size(m.rate_bytes);
    let Some(interface) = interface else {
        let what = format!(
            "disk '{name}' is copied from {}, which this node does not have",
            copy.address.ip()
        );
        return MIRRORS.bad(what, "bring up its interface or tunnel, also at boot");
    };
    let Some(mbit) = mbit.filter(|mbit| *mbit > 0) else {
        return MIRRORS
            .unknown(format!("the speed of {interface}, over which disk '{name}' is copied"));
    };
    let bytes = mbit.saturating_mul(125_000);
    let what = format!(
        "disk '{name}' is resynchronised at up to {rate}/s over {interface} ({mbit} Mbit/s)"
    );
    // Headers take a part of the line, and heartbeats must not wait.
    if m.rate_bytes <= bytes / 10 * 9 {
        return MIRRORS.good(what);
    }
    let less = ((bytes / 2) >> 20).max(1);
    let advice = format!("run 'wolfpack disk set {name} --rate {less}M'");
    MIRRORS.warning(format!("{what}: that leaves no room for writes and heartbeats"), advice)
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::mirror::{CopyState, Good};

    use super::super::Grade;
    use super::*;
    use crate::fixtures::{mirror, shown};

    #[test]
    fn only_a_module_of_version_8_4_that_can_be_loaded_will_do() {
        let grades = |k: &Kernel| kernel(k).iter().map(|f| f.grade).collect::<Vec<_>>();
        let stock = Kernel { version: Some("8.4.11".into()), ..Kernel::default() };
        assert_eq!(grades(&stock), [Grade::Good]);
        assert_eq!(grades(&Kernel::default()), [Grade::Bad]);
        assert_eq!(
            grades(&Kernel { version: Some("9.2.8".into()), ..stock.clone() }),
            [Grade::Bad]
        );
        let locked = Kernel { locked: true, ..stock.clone() };
        assert!(kernel(&locked)[0].what.contains("not signed"));
        assert_eq!(grades(&Kernel { signed: true, ..locked }), [Grade::Good]);
        assert_eq!(
            grades(&Kernel { panics_on_warning: true, ..stock }),
            [Grade::Good, Grade::Warning]
        );
    }

    #[test]
    fn room_line_and_port_are_judged_by_what_the_disk_needs() {
        let m = shown(&mirror(Good::Both, [CopyState::InSync; 2]), &[1, 2]);
        let copy = &m.copies[0];
        assert_eq!(group_of(&m, copy), Some("vg0"));
        let free = |gib: u64| room(&m, copy, &Room::Free("vg0".into(), gib << 30)).grade;
        assert_eq!((free(100), free(101)), (Grade::Bad, Grade::Good));
        assert_eq!(room(&m, copy, &Room::Made(Some(97.5))).grade, Grade::Warning);
        let over = |mbit| line(&m, copy, Some("eth1"), mbit);
        assert_eq!((over(Some(1000)).grade, over(None).grade), (Grade::Good, Grade::Unknown));
        assert_eq!(over(Some(100)).advice, "run 'wolfpack disk set data --rate 5M'");
        assert_eq!(line(&m, copy, None, None).grade, Grade::Bad);
        let rules = "chain input {\ntype filter hook input priority 0; policy drop;\ntcp dport 7400 accept\n}";
        let port = |port| firewall::judge_for(Some(rules), &["tcp"], port, &[]);
        assert_eq!(port(7400).grade, Grade::Good);
        assert_eq!(port(7401).advice, "allow TCP port 7401 from the cluster's networks");

        let file = CopyStatus { volume: "/nowhere/data.img".into(), ..copy.clone() };
        assert_eq!(look_at_room(&m, &file), Some(Room::Lacks("/nowhere".into())));
    }
}

//! Inspects this machine: its name, identity, networks, and disks that could be a witness.

use std::fs::{self, File};
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};
use wolfpack_host::Program;
use wolfpack_netdrv::join;
use wolfpack_types::Guid;

use crate::exit::{Exit, Failure};

/// Interfaces whose names begin so belong to containers and virtual machines.
const NOT_OURS: [&str; 11] =
    ["docker", "virbr", "veth", "br-", "cni", "cali", "flannel", "podman", "lxc", "lxd", "kube-"];
/// A disk for a witness is small: a large one is likely meant for data. The smallest is what
/// `required_bytes` of the crate `diskarb` says for 16 nodes.
const WITNESS_BYTES: std::ops::RangeInclusive<u64> = 98 << 20..=10 << 30;

/// An address of an interface.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    /// Bits of the network.
    pub(crate) prefix: u8,
}

impl Interface {
    /// Whether another address is of the same network.
    pub(crate) fn reaches(&self, other: IpAddr) -> bool {
        let same = |a: u128, b: u128, bits: u32| {
            let rest = bits - u32::from(self.prefix).min(bits);
            a.checked_shr(rest) == b.checked_shr(rest)
        };
        match (self.address, other) {
            (IpAddr::V4(a), IpAddr::V4(b)) => same(a.to_bits().into(), b.to_bits().into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => same(a.to_bits(), b.to_bits(), 128),
            _ => false,
        }
    }
}

fn address(of: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = of.as_sockaddr_in().map(|v4| v4.ip().into());
    v4.or_else(|| of.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

fn prefix(mask: IpAddr) -> u8 {
    let ones = match mask {
        IpAddr::V4(mask) => mask.to_bits().count_ones(),
        IpAddr::V6(mask) => mask.to_bits().count_ones(),
    };
    u8::try_from(ones).unwrap_or(u8::MAX)
}

/// How well an address suits a cluster if nobody has named its interface. The best is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suitability {
    Subnet,
    Single,
    Tunnel,
    OnlyByName,
}

fn ranked() -> Result<Vec<(Suitability, Interface)>, Failure> {
    let all = getifaddrs().map_err(|e| {
        Failure::new(Exit::Internal, format!("cannot list the network interfaces: {e}"), "")
    })?;
    let useful = all.filter(|i| {
        i.flags.contains(InterfaceFlags::IFF_UP) && !i.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let mut found = Vec::from_iter(useful.filter_map(|i| {
        let address = address(i.address.as_ref()?)?;
        let prefix = prefix(self::address(i.netmask.as_ref()?)?);
        let begins = |names: &[&str]| names.iter().any(|name| i.interface_name.starts_with(name));
        let rank = match (address, prefix) {
            (IpAddr::V4(v4), _) if v4.is_link_local() => return None,
            (IpAddr::V6(v6), _) if v6.is_unicast_link_local() => return None,
            _ if begins(&NOT_OURS) => Suitability::OnlyByName,
            _ if begins(&["wg", "tun"]) || i.flags.contains(InterfaceFlags::IFF_POINTOPOINT) => {
                Suitability::Tunnel
            }
            (IpAddr::V4(_), 32) | (_, 128) => Suitability::Single,
            _ => Suitability::Subnet,
        };
        Some((rank, Interface { name: i.interface_name, address, prefix }))
    }));
    found.sort_by_key(|(rank, _)| *rank);
    Ok(found)
}

/// All addresses through which other machines could be reached. Those of containers count only if `is_named`.
pub(crate) fn interfaces(is_named: impl Fn(&Interface) -> bool) -> Result<Vec<Interface>, Failure> {
    Ok(ranked()?
        .into_iter()
        .filter(|(rank, i)| *rank != Suitability::OnlyByName || is_named(i))
        .map(|(_, i)| i)
        .collect())
}

/// All addresses of the interfaces that suit best.
pub(crate) fn usual_interfaces() -> Result<Vec<Interface>, Failure> {
    let all = ranked()?;
    let is_best = |name: &str| all.iter().any(|(rank, i)| i.name == name && *rank == all[0].0);
    Ok(all.iter().filter(|(_, i)| is_best(&i.name)).map(|(_, i)| i.clone()).collect())
}

/// One address of each interface, IPv4 where there is one.
pub(crate) fn networks(all: &[Interface]) -> Vec<Interface> {
    let mut chosen: Vec<Interface> = Vec::new();
    let (v4, v6): (Vec<_>, Vec<_>) = all.iter().partition(|i| i.address.is_ipv4());
    for interface in v4.into_iter().chain(v6) {
        if !chosen.iter().any(|c| c.name == interface.name) {
            chosen.push(interface.clone());
        }
    }
    chosen
}

/// Whether a default route leaves by this interface.
pub(crate) fn has_gateway(interface: &str) -> bool {
    let found =
        wolfpack_ipowner::Links::open().and_then(|mut links| links.surroundings(&[interface]));
    found.is_ok_and(|all| all.iter().any(|one| !one.gateways.is_empty()))
}

/// The machine's name without its domain.
pub(crate) fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().split('.').next().unwrap_or_default().to_owned()
}

/// What tells this machine from all others.
pub(crate) fn identity() -> Result<Guid, Failure> {
    let path = Path::new("/etc/machine-id");
    let text = fs::read_to_string(path).unwrap_or_default();
    if text.trim().len() != 32 {
        let what = "this machine has no identity: /etc/machine-id is missing or empty";
        return Err(Failure::new(Exit::Invalid, what, "run 'systemd-machine-id-setup'"));
    }
    Ok(join::machine(&text))
}

/// A disk that could be a witness.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) place: PathBuf,
    pub(crate) bytes: u64,
    pub(crate) model: String,
    /// It is a witness already: of the cluster with this name, which may be empty.
    pub(crate) of: Option<String>,
}

/// Small disks of a storage network with nothing on them, by names that other machines have for them
/// too. What cannot be told is left out: the administrator can always name a disk.
pub(crate) fn witness_candidates() -> Vec<Candidate> {
    let columns = "NAME,SIZE,TYPE,TRAN,FSTYPE,MOUNTPOINT,MODEL";
    let listed = Program::new("lsblk").args(["--json", "--bytes", "--output", columns]).run();
    let disks = listed.map(|text| candidates(text.as_bytes())).unwrap_or_default();
    let named = disks.into_iter().filter_map(|(name, bytes, model)| {
        let place = lasting_name(&name)?;
        let mut block = Vec::new();
        // What cannot be read is refused when it is to be the witness.
        let _ = File::open(&place).and_then(|disk| disk.take(512).read_to_end(&mut block));
        Some(Candidate { place, bytes, model, of: witness_of(&block) })
    });
    named.collect()
}

/// The name of the cluster whose witness begins with this block, as far as it has one: `docs/format.md` says
/// what is where. No tool of the system knows a witness; to them the disk is blank.
fn witness_of(block: &[u8]) -> Option<String> {
    const LABEL: &[u8] = b"WPLABEL1";
    const ID_BYTES: usize = 16;
    let rest = block.strip_prefix(b"WOLFPACK")?;
    let name = || {
        let at = rest.windows(LABEL.len()).position(|bytes| bytes == LABEL)?;
        let (&length, name) = rest.get(at + LABEL.len() + ID_BYTES..)?.split_first()?;
        let name = String::from_utf8_lossy(name.get(..usize::from(length))?);
        Some(name.chars().filter(|c| !c.is_control()).collect())
    };
    Some(name().unwrap_or_default())
}

fn candidates(listed: &[u8]) -> Vec<(String, u64, String)> {
    let all: serde_json::Value = serde_json::from_slice(listed).unwrap_or_default();
    let disks = all["blockdevices"].as_array().cloned().unwrap_or_default();
    let fit = disks.into_iter().filter_map(|disk| {
        let text = |key: &str| disk[key].as_str().unwrap_or_default().trim().to_owned();
        let bytes = disk["size"].as_u64()?;
        let shared = ["iscsi", "fc", "sas", "fcoe"].contains(&text("tran").as_str());
        let blank = disk["children"].is_null() && disk["fstype"].is_null();
        let unused = blank && disk["mountpoint"].is_null();
        let fits = text("type") == "disk" && shared && unused && WITNESS_BYTES.contains(&bytes);
        fits.then(|| (text("name"), bytes, text("model")))
    });
    fit.collect()
}

/// The name of a disk by its identity: the same on all machines, and after each start.
fn lasting_name(disk: &str) -> Option<PathBuf> {
    let device = Path::new("/dev").join(disk);
    let links = fs::read_dir("/dev/disk/by-id").ok()?.flatten().map(|entry| entry.path());
    let mut names: Vec<PathBuf> =
        links.filter(|link| fs::canonicalize(link).is_ok_and(|to| to == device)).collect();
    names.sort_by_key(|path| {
        let name = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        (!name.starts_with("wwn-"), !name.starts_with("scsi-3"), name)
    });
    names.into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str, address: &str, prefix: u8) -> Interface {
        Interface { name: name.into(), address: address.parse().unwrap(), prefix }
    }

    #[test]
    fn a_network_is_told_by_its_prefix() {
        let lan = interface("eth0", "10.77.0.1", 24);
        let reaches = |other: &str| lan.reaches(other.parse().unwrap());
        assert!(reaches("10.77.0.200") && !reaches("10.77.1.1") && !reaches("fe80::1"));
        let all = interface("eth0", "10.77.0.1", 0);
        assert!(all.reaches("1.2.3.4".parse().unwrap()));
        let v6 = interface("eth0", "2001:db8::1", 64);
        assert!(v6.reaches("2001:db8::9:9".parse().unwrap()));
        assert!(!v6.reaches("2001:db8:1::1".parse().unwrap()));
    }

    #[test]
    fn each_interface_is_one_network() {
        let all = [
            interface("eth0", "2001:db8::1", 64),
            interface("eth0", "10.0.0.1", 24),
            interface("eth0", "10.0.9.1", 24),
            interface("eth1", "2001:db8:1::1", 64),
        ];
        let chosen: Vec<String> =
            networks(&all).into_iter().map(|i| i.address.to_string()).collect();
        assert_eq!(chosen, ["10.0.0.1", "2001:db8:1::1"]);
        // This machine's own can be read.
        usual_interfaces().unwrap();
    }

    #[test]
    fn a_witness_is_no_blank_disk() {
        assert_eq!(witness_of(&[0; 512]), None);
        assert_eq!(witness_of(b""), None);
        let mut block = [0; 512];
        block[..8].copy_from_slice(b"WOLFPACK");
        assert_eq!(witness_of(&block).as_deref(), Some(""));
        block[256..264].copy_from_slice(b"WPLABEL1");
        block[280] = 4;
        block[281..285].copy_from_slice(b"demo");
        assert_eq!(witness_of(&block).as_deref(), Some("demo"));
        block[280] = 255;
        assert_eq!(witness_of(&block).as_deref(), Some(""));
    }

    #[test]
    fn only_small_blank_disks_of_a_storage_network_are_proposed() {
        let disk = |name: &str, more: &str| {
            format!(
                r#"{{"name":"{name}","type":"disk","mountpoint":null,"model":"VIRTUAL-DISK   "{more}}}"#
            )
        };
        let good = r#","size":268435456,"tran":"iscsi","fstype":null"#;
        let text = format!(
            r#"{{"blockdevices":[{},{},{},{},{},{}]}}"#,
            disk("sda", good),
            disk("sdb", &good.replace("null", "\"ext4\"")),
            disk("sdc", &good.replace("268435456", "1099511627776")),
            disk("sdd", &good.replace("iscsi", "sata")),
            disk("sde", &format!(r#"{good},"children":[]"#)),
            disk("sdf", &good.replace("268435456", "67108864")),
        );
        let found = candidates(text.as_bytes());
        assert_eq!(found, [("sda".into(), 268_435_456, "VIRTUAL-DISK".into())]);
        assert_eq!(candidates(b"no lsblk"), []);
    }
}

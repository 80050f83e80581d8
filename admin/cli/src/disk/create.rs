//! `wolfpack disk mirror`: writes the plan for a new mirror, which `wolfpack-mirror` on the nodes
//! then creates.

use std::net::{IpAddr, SocketAddr};

use clap::{Args, ValueEnum};
use wolfpack_types::api::{AddressStatus, NodeState, Reply, Request};
use wolfpack_types::copies::size;
use wolfpack_types::disks::{Disk, DiskSpec};
use wolfpack_types::mirror::{
    BLANK_VALUE, Good, MINOR_FIRST, MIRRORS_MAX, Mirror, MirrorRecord, NAME_BYTES_MAX, Origin,
    PLAN_VALUE, PORT_FIRST, Plan, Replica, Volume, set,
};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};
use wolfpack_types::values::parse_size;
use wolfpack_types::{NodeId, VersionRange, kinds, valid_name};

use super::mirror::{self, Seen};
use super::unexpected;
use super::waiting::{Goal, wait};
use crate::clock::{SECOND, now_us};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::table::clean;

const BLOCK: u64 = 4096;
const BYTES_MIN: u64 = 8 << 20;
/// What DRBD 8.4 can mirror.
const BYTES_MAX: u64 = 1 << 50;
/// `mkfs.xfs` refuses less.
const XFS_BYTES_MIN: u64 = 300 << 20;
/// What DRBD takes as the least speed of a resynchronisation, and as the most.
const RATES: std::ops::RangeInclusive<u64> = (256 << 10)..=(4 << 30);

const EXAMPLES: &str = "\
Examples:
  wolfpack disk mirror data --size 100G --on a:vg0,b:vg0
  wolfpack disk mirror data --on a:/dev/sdb1,b:/dev/sdb1 --adopt";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Create {
    name: String,
    /// What applications get, such as 100G; default: all of two devices
    #[arg(long, value_parser = bytes)]
    size: Option<u64>,
    /// The two copies. VOLUME is a volume group (vg0), a thin pool (vg0/pool), a device (/dev/...), or the
    /// path of a new file
    #[arg(long, value_name = "NODE:VOLUME,NODE:VOLUME", value_delimiter = ',', required = true, value_parser = place)]
    on: Vec<(String, Volume)>,
    /// The file system to make; default: ext4
    #[arg(long, value_enum, conflicts_with = "adopt")]
    filesystem: Option<Filesystem>,
    #[command(flatten)]
    line: Line,
    /// TCP port on both nodes; default: the first free one from 7400
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Bytes a second that a resynchronisation may take
    #[arg(long, default_value = "100M", value_parser = rate)]
    rate: u64,
    /// Take over the devices of a DRBD resource that was taken down, with their data
    #[arg(long)]
    adopt: bool,
    /// Do not wait until the disk can be used
    #[arg(long)]
    no_wait: bool,
}

/// Between which addresses the data is copied.
#[derive(Args, Debug)]
pub(crate) struct Line {
    /// The network of the cluster that carries the data; default: an internal one
    #[arg(long, value_name = "NETWORK", conflicts_with = "addresses")]
    network: Option<String>,
    /// Other addresses of the nodes, for example those of a WireGuard tunnel
    #[arg(long, value_name = "NODE=IP,NODE=IP", value_delimiter = ',', value_parser = address)]
    addresses: Vec<(String, IpAddr)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Filesystem {
    Ext4,
    Xfs,
    None,
}

pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).filter(|bytes| (BYTES_MIN..=BYTES_MAX).contains(bytes));
    let bytes = bytes.ok_or("expected a size from 8M to 1024T, such as 100G")?;
    Ok(bytes.next_multiple_of(BLOCK))
}

pub(super) fn rate(text: &str) -> Result<u64, String> {
    let rate = parse_size(text.strip_suffix("/s").unwrap_or(text)).filter(|r| RATES.contains(r));
    rate.ok_or_else(|| "expected bytes a second from 256K to 4G, such as 100M".into())
}

pub(super) fn place(text: &str) -> Result<(String, Volume), String> {
    let (node, volume) = text.split_once(':').ok_or("expected NODE:VOLUME, such as a:vg0")?;
    Ok((node.to_owned(), Volume::parse(volume)?))
}

fn address(text: &str) -> Result<(String, IpAddr), String> {
    let (node, ip) = text.split_once('=').ok_or("expected NODE=IP, such as a=10.9.0.1")?;
    let ip = ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified() && !ip.is_multicast());
    Ok((node.to_owned(), ip.ok_or("expected the IP address of one machine after '='")?))
}

pub(super) fn invalid(what: impl AsRef<str>, advice: impl AsRef<str>) -> Failure {
    Failure::new(Exit::Invalid, clean(what.as_ref()), clean(advice.as_ref()))
}

/// What is random about new copies.
#[derive(Clone, Debug)]
pub(super) struct Fresh {
    pub(super) secret: String,
    pub(super) ids: [u64; 2],
    pub(super) wall_s: u64,
}

impl Fresh {
    pub(super) fn draw() -> Result<Self, Failure> {
        let draw = || {
            getrandom::u64()
                .map_err(|e| Failure::new(Exit::Internal, format!("no entropy: {e}"), ""))
        };
        let secret = format!("{:016x}{:016x}", draw()?, draw()?);
        Ok(Self { secret, ids: [draw()?.max(1), draw()?.max(1)], wall_s: now_us() / SECOND })
    }
}

/// What a new copy must get along with, besides other mirrors.
#[derive(Clone, Debug)]
pub(super) struct Around {
    pub(super) networks: Vec<AddressStatus>,
    pub(super) disks: Vec<Disk>,
}

impl Around {
    pub(super) fn read(session: &Session) -> Result<Self, Failure> {
        match session.ask(&Request::NetworkDriver)? {
            Reply::NetworkDriver(driver) => {
                Ok(Self { networks: driver.networks, disks: super::all(session)? })
            }
            other => Err(unexpected(&other)),
        }
    }
}

impl Line {
    pub(super) const fn is_given(&self) -> bool {
        self.network.is_some() || !self.addresses.is_empty()
    }

    /// The addresses of two nodes. `keep`: the one that the first has, which chooses the network.
    pub(super) fn between(
        &self,
        networks: &[AddressStatus],
        nodes: [&str; 2],
        keep: Option<IpAddr>,
    ) -> Result<[IpAddr; 2], Failure> {
        let [a, b] = nodes;
        let otherwise = format!("give them with --addresses {a}=IP,{b}=IP");
        let found = if self.addresses.is_empty() {
            let wanted = |n: &&AddressStatus| match (&self.network, keep) {
                (Some(name), _) => n.name == *name,
                (None, Some(ip)) => n.addresses.get(a) == Some(&ip),
                (None, None) => n.cluster,
            };
            if let Some(name) =
                self.network.as_ref().filter(|_| !networks.iter().any(|n| wanted(&n)))
            {
                let names: Vec<&str> = networks.iter().map(|n| n.name.as_str()).collect();
                let what = clean(&format!("network '{name}' does not exist"));
                let advice = format!("the networks are {}", names.join(", "));
                return Err(Failure::new(Exit::Unknown, what, advice));
            }
            let both =
                |n: &AddressStatus| Some((n.clients, [*n.addresses.get(a)?, *n.addresses.get(b)?]));
            let best =
                networks.iter().filter(wanted).filter_map(both).min_by_key(|(clients, _)| *clients);
            let none = || {
                invalid(
                    format!("the addresses of '{a}' and '{b}' for the mirror are not known"),
                    &otherwise,
                )
            };
            best.ok_or_else(none)?.1
        } else {
            let of = |node: &str| self.addresses.iter().find(|(n, _)| n == node).map(|(_, ip)| *ip);
            match (of(a), of(b), self.addresses.len()) {
                (Some(a), Some(b), 2) => [a, b],
                _ => {
                    return Err(invalid(
                        "--addresses must name the two nodes of the mirror",
                        otherwise,
                    ));
                }
            }
        };
        let [first, second] = found;
        if first == second || first.is_ipv4() != second.is_ipv4() {
            let what = format!("data cannot be copied between {first} and {second}");
            return Err(invalid(
                what,
                format!("they must be two addresses of one kind: {otherwise}"),
            ));
        }
        Ok(found)
    }
}

/// Refuses a node that is gone, and a volume or a port that something else has. `name`: of the copy's own mirror.
pub(super) fn check_copy(
    seen: &Seen,
    around: &Around,
    name: &str,
    copy: &Replica,
) -> Result<(), Failure> {
    let (node, path) = (seen.name(copy.node), copy.volume.path(name));
    if seen.status.nodes.iter().any(|n| n.name == node && n.state == NodeState::Evicted) {
        return Err(invalid(format!("node '{node}' is evicted"), "choose another node"));
    }
    for other in seen.all.iter().map(|s| &s.mirror).filter(|m| m.name != name) {
        let Some(there) = other.plan.copies.iter().find(|c| c.node == copy.node) else { continue };
        let by = format!("on node '{node}' is already used by disk '{}'", other.name);
        if there.volume.path(&other.name) == path {
            return Err(invalid(format!("{path} {by}"), "choose another volume"));
        }
        if there.address.port() == copy.address.port() {
            let what = format!("port {} {by}", copy.address.port());
            return Err(invalid(what, "choose another with --port"));
        }
    }
    let spec = DiskSpec::Device(path.clone());
    if let Some(disk) = around.disks.iter().find(|d| d.spec == spec) {
        let what = format!("{path} is the shared disk '{}'", disk.name);
        return Err(invalid(what, "choose a volume of the node itself"));
    }
    if seen.status.quorum.witness.as_deref().map(|w| w.trim_start_matches("file:")) == Some(&path) {
        return Err(invalid(
            format!("{path} is the witness"),
            "choose a volume of the node itself",
        ));
    }
    Ok(())
}

impl Create {
    fn blank(&self) -> Option<&'static str> {
        match self.filesystem.unwrap_or(Filesystem::Ext4) {
            _ if self.adopt => None,
            Filesystem::Ext4 => Some("ext4"),
            Filesystem::Xfs => Some("xfs"),
            Filesystem::None => None,
        }
    }

    /// What is wrong with the command, whatever the cluster has.
    fn checked(&self) -> Result<&[(String, Volume); 2], Failure> {
        let name = &self.name;
        if !valid_name(name) || name.len() > NAME_BYTES_MAX || DiskSpec::parse(name).is_ok() {
            let advice = "use letters, digits, '-' and '_'";
            return Err(invalid(format!("'{name:.100}' cannot be the name of a disk"), advice));
        }
        let on = <&[_; 2]>::try_from(&self.on[..]).ok().filter(|[a, b]| a.0 != b.0);
        let on = on.ok_or_else(|| {
            invalid(
                "a mirror has two copies, on two nodes",
                "give them like this: --on a:vg0,b:vg0",
            )
        })?;
        let devices = on.iter().all(|(_, volume)| matches!(volume, Volume::Device(_)));
        if self.adopt && (!devices || self.size.is_some()) {
            let advice =
                "give the two devices that 'disk' names in its configuration, and no --size";
            return Err(invalid(
                "--adopt takes over the devices of a DRBD resource as they are",
                advice,
            ));
        }
        if !devices && self.size.is_none() {
            return Err(invalid(
                "volumes that are to be made need a size",
                "add --size, such as --size 100G",
            ));
        }
        if self.blank() == Some("xfs") && self.size.is_some_and(|size| size < XFS_BYTES_MIN) {
            return Err(invalid("xfs needs at least 300M", "give a larger --size, or use ext4"));
        }
        Ok(on)
    }

    pub(super) fn transaction(
        &self,
        seen: &Seen,
        around: &Around,
        fresh: Fresh,
    ) -> Result<Transaction, Failure> {
        let (name, [first, second]) = (&self.name, self.checked()?);
        if seen.status.protocol < VersionRange::SECOND {
            let advice = "install this release on all nodes, then run 'wolfpack cluster upgrade'";
            return Err(invalid("mirrored disks need a newer protocol version", advice));
        }
        if seen.one(name).is_ok() || around.disks.iter().any(|d| d.name == *name) {
            let advice = "choose another name, or remove it first";
            return Err(invalid(format!("disk '{name}' already exists"), advice));
        }
        let nodes = [seen.node(&first.0)?, seen.node(&second.0)?];
        let [a, b] = self.line.between(&around.networks, [&first.0, &second.0], None)?;
        let plans = || seen.all.iter().map(|s| &s.mirror.plan);
        let minor =
            (MINOR_FIRST..MINOR_FIRST + MIRRORS_MAX).find(|m| plans().all(|p| p.minor != *m));
        let minor = minor.ok_or_else(|| {
            let what = format!("the cluster has {MIRRORS_MAX} mirrored disks, which is the limit");
            invalid(what, "remove one, or put LVM on top of one")
        })?;
        let own = PORT_FIRST + u16::try_from(minor - MINOR_FIRST).unwrap_or(0);
        let free = |port: &u16| plans().flat_map(|p| &p.copies).all(|c| c.address.port() != *port);
        let port = self.port.or_else(|| (own..u16::MAX).find(free)).unwrap_or(own);
        let copy = |node: NodeId, volume: &Volume, ip, id| Replica {
            node,
            volume: volume.clone(),
            address: SocketAddr::new(ip, port),
            id,
            origin: if self.adopt { Origin::Adopted } else { Origin::New },
        };
        let copies =
            [copy(nodes[0], &first.1, a, fresh.ids[0]), copy(nodes[1], &second.1, b, fresh.ids[1])];
        copies.iter().try_for_each(|copy| check_copy(seen, around, name, copy))?;
        let (bytes, rate_bytes) = (self.size.unwrap_or(0), self.rate);
        let plan = Plan { minor, bytes, rate_bytes, secret: fresh.secret, copies, comparisons: 0 };
        let standing =
            MirrorRecord { version: 1, good: Good::New, choice: None, since_s: fresh.wall_s };
        let mut ops = vec![set(name, PLAN_VALUE, &plan)];
        ops.extend(standing.to_tree(name));
        ops.extend(self.blank().map(|kind| TreeOp::SetValue {
            key: Mirror::key(name),
            name: BLANK_VALUE.into(),
            value: TreeValue::Sz(kind.into()),
        }));
        let mut preconditions = vec![seen.same_names.clone()];
        preconditions.extend(
            [Mirror::key(name), Disk::key(name)].map(|key| Precondition::KeyAbsent { key }),
        );
        preconditions.extend(seen.all.iter().map(|s| s.same_plan.clone()));
        Ok(Transaction { preconditions, ops })
    }
}

pub(super) fn run(session: &Session, output: &mut Output, wanted: &Create) -> Result<(), Failure> {
    wanted.checked()?;
    let name = &wanted.name;
    let (seen, around) = (Seen::read(session)?, Around::read(session)?);
    mirror::apply(session, wanted.transaction(&seen, &around, Fresh::draw()?)?)?;
    let made = wait(session, output, name, (!wanted.no_wait).then_some(Goal::Usable))?;
    let state = match wanted.no_wait {
        true => format!("is being set up; 'wolfpack disk show {name}' shows how far it is"),
        // The copies have only just met: what they have reported so far is no state to tell.
        false => format!(
            "has {} and can be used; 'wolfpack disk show {name}' shows whether both copies are good yet",
            size(made.bytes)
        ),
    };
    let mount = if wanted.filesystem == Some(Filesystem::None) {
        String::new()
    } else {
        format!(" --set mount_point=/srv/{name}")
    };
    let kind = kinds::all().iter().find(|schema| schema.traits.disk.is_some());
    let kind = kind.map_or("TYPE", |schema| &schema.name);
    let text = format!(
        "mirrored disk '{name}' {state}\nTo give it to a group:\n  wolfpack resource create {name} \
         --group GROUP --type {kind} --set disk={name}{mount}"
    );
    mirror::reply(output, made, &text)
}

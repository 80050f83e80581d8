//! The plan of a new mirror, and the checks that every new copy must pass.

use std::net::{IpAddr, SocketAddr};

use wolfpack_admin::api::{AddressStatus, ErrorKind, ErrorReply, NodeState};
use wolfpack_admin::mirror::asked::{
    BLOCK_BYTES, Filesystem, Line, NewCopy, NewMirror, RATES, SIZES,
};
use wolfpack_admin::mirror::{
    BLANK_VALUE, Good, MINOR_FIRST, MIRRORS_MAX, Mirror, MirrorRecord, NAME_BYTES_MAX, Origin,
    PLAN_VALUE, PORT_FIRST, Plan, Replica, Volume, set,
};
use wolfpack_types::disks::{Disk, DiskSpec};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};
use wolfpack_types::{NodeId, valid_name};

use super::seen::{Fresh, Seen};
use super::{invalid, refusal};

/// `mkfs.xfs` refuses less.
const XFS_BYTES_MIN: u64 = 300 << 20;
const USUAL_RATE: u64 = 100 << 20;

pub(super) fn checked_size(bytes: u64) -> Result<u64, ErrorReply> {
    let wrong = || invalid(format!("a mirror cannot have {bytes} bytes"), "give 8M to 1024T");
    SIZES.contains(&bytes).then(|| bytes.next_multiple_of(BLOCK_BYTES)).ok_or_else(wrong)
}

pub(super) fn checked_rate(bytes: u64) -> Result<u64, ErrorReply> {
    let wrong =
        || invalid(format!("{bytes} bytes a second is no rate for DRBD"), "give 256K to 4G");
    RATES.contains(&bytes).then_some(bytes).ok_or_else(wrong)
}

pub(super) fn volume(copy: &NewCopy) -> Result<Volume, ErrorReply> {
    Volume::parse(&copy.volume).map_err(|why| invalid(why, ""))
}

/// The addresses of two nodes. `keep`: the one that the first has, which chooses the network.
pub(super) fn between(
    line: &Line,
    networks: &[AddressStatus],
    nodes: [&str; 2],
    keep: Option<IpAddr>,
) -> Result<[IpAddr; 2], ErrorReply> {
    let [a, b] = nodes;
    let otherwise = format!("give them with --addresses {a}=IP,{b}=IP");
    if line.network.is_some() && !line.addresses.is_empty() {
        return Err(invalid("a network and addresses are given", "give one of the two"));
    }
    let found = if line.addresses.is_empty() {
        let wanted = |n: &&AddressStatus| match (&line.network, keep) {
            (Some(name), _) => n.name == *name,
            (None, Some(ip)) => n.addresses.get(a) == Some(&ip),
            (None, None) => n.cluster,
        };
        if let Some(name) = line.network.as_ref()
            && !networks.iter().any(|n| wanted(&n))
        {
            let names: Vec<&str> = networks.iter().map(|n| n.name.as_str()).collect();
            let what = format!("network '{name}' does not exist");
            let advice = format!("the networks are {}", names.join(", "));
            return Err(refusal(ErrorKind::Unknown, what, advice));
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
        let of = |node: &str| line.addresses.get(node).copied();
        match (of(a), of(b), line.addresses.len()) {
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
    let unusable = |ip: IpAddr| ip.is_unspecified() || ip.is_multicast();
    if first == second || found.into_iter().any(unusable) || first.is_ipv4() != second.is_ipv4() {
        let what = format!("data cannot be copied between {first} and {second}");
        return Err(invalid(what, format!("they must be two addresses of one kind: {otherwise}")));
    }
    Ok(found)
}

/// Refuses a node that is gone, and a volume or a port that something else has. `name`: of the copy's own mirror.
pub(super) fn check_copy(seen: &Seen, name: &str, copy: &Replica) -> Result<(), ErrorReply> {
    let node = seen.name(copy.node);
    let path = copy.volume.path(name);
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
    if let Some(disk) = seen.disks.iter().find(|d| d.spec == spec) {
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

fn blank(new: &NewMirror) -> Option<&'static str> {
    match new.filesystem.unwrap_or(Filesystem::Ext4) {
        _ if new.adopt => None,
        Filesystem::Ext4 => Some("ext4"),
        Filesystem::Xfs => Some("xfs"),
        Filesystem::None => None,
    }
}

/// What is wrong with the command, whatever the cluster has.
fn checked(new: &NewMirror) -> Result<[(&str, Volume); 2], ErrorReply> {
    let name = &new.disk;
    if !valid_name(name) || name.len() > NAME_BYTES_MAX || DiskSpec::parse(name).is_ok() {
        let advice = "use letters, digits, '-' and '_'";
        return Err(invalid(format!("'{name:.100}' cannot be the name of a disk"), advice));
    }
    let on = <&[_; 2]>::try_from(&new.on[..]).ok().filter(|[a, b]| a.node != b.node);
    let [a, b] = on.ok_or_else(|| {
        invalid("a mirror has two copies, on two nodes", "give them like this: --on a:vg0,b:vg0")
    })?;
    let on = [(&*a.node, volume(a)?), (&*b.node, volume(b)?)];
    let devices = on.iter().all(|(_, volume)| matches!(volume, Volume::Device(_)));
    if new.adopt && (!devices || new.bytes.is_some()) {
        let advice = "give the two devices that 'disk' names in its configuration, and no --size";
        return Err(invalid(
            "--adopt takes over the devices of a DRBD resource as they are",
            advice,
        ));
    }
    if new.adopt && new.filesystem.is_some() {
        return Err(invalid("adopted volumes keep their file system", "name none"));
    }
    if new.port == Some(0) {
        return Err(invalid("0 is no port", "name none to get the first free one"));
    }
    if !devices && new.bytes.is_none() {
        return Err(invalid(
            "volumes that are to be made need a size",
            "add --size, such as --size 100G",
        ));
    }
    if blank(new) == Some("xfs") && new.bytes.is_some_and(|size| size < XFS_BYTES_MIN) {
        return Err(invalid("xfs needs at least 300M", "give a larger --size, or use ext4"));
    }
    Ok(on)
}

pub(super) fn mirror(
    seen: &Seen,
    new: &NewMirror,
    fresh: Fresh,
) -> Result<Transaction, ErrorReply> {
    let name = &new.disk;
    let [first, second] = checked(new)?;
    if seen.names.contains(name) || seen.disks.iter().any(|d| d.name == *name) {
        let advice = "choose another name, or remove it first";
        return Err(refusal(ErrorKind::Exists, format!("disk '{name}' already exists"), advice));
    }
    let nodes = [seen.node(first.0)?, seen.node(second.0)?];
    let [a, b] = between(&new.line, &seen.networks, [first.0, second.0], None)?;
    let plans = || seen.all.iter().map(|s| &s.mirror.plan);
    let minor = (MINOR_FIRST..MINOR_FIRST + MIRRORS_MAX).find(|m| plans().all(|p| p.minor != *m));
    let minor = minor.ok_or_else(|| {
        let what = format!("the cluster has {MIRRORS_MAX} mirrored disks, which is the limit");
        invalid(what, "remove one, or put LVM on top of one")
    })?;
    let own = PORT_FIRST + u16::try_from(minor - MINOR_FIRST).unwrap_or(0);
    let free = |port: &u16| plans().flat_map(|p| &p.copies).all(|c| c.address.port() != *port);
    let port = new.port.or_else(|| (own..u16::MAX).find(free)).unwrap_or(own);
    let copy = |node: NodeId, volume: &Volume, ip, id| Replica {
        node,
        volume: volume.clone(),
        address: SocketAddr::new(ip, port),
        id,
        origin: if new.adopt { Origin::Adopted } else { Origin::New },
    };
    let copies =
        [copy(nodes[0], &first.1, a, fresh.ids[0]), copy(nodes[1], &second.1, b, fresh.ids[1])];
    copies.iter().try_for_each(|copy| check_copy(seen, name, copy))?;
    let bytes = new.bytes.map_or(Ok(0), checked_size)?;
    let rate_bytes = checked_rate(new.rate_bytes.unwrap_or(USUAL_RATE))?;
    let plan = Plan {
        minor,
        bytes,
        rate_bytes,
        secret: fresh.secret,
        copies,
        comparisons: 0,
        wait_s: None,
        fill_bytes: None,
    };
    let standing = MirrorRecord::new(1, Good::New, fresh.wall_s);
    let mut ops = vec![set(name, PLAN_VALUE, &plan)];
    ops.extend(standing.to_tree(name));
    ops.extend(blank(new).map(|kind| TreeOp::SetValue {
        key: Mirror::key(name),
        name: BLANK_VALUE.into(),
        value: TreeValue::Sz(kind.into()),
    }));
    let mut preconditions = vec![seen.same_names.clone()];
    preconditions
        .extend([Mirror::key(name), Disk::key(name)].map(|key| Precondition::KeyAbsent { key }));
    preconditions.extend(seen.all.iter().map(|s| s.same_plan.clone()));
    Ok(Transaction { preconditions, ops })
}

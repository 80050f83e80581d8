//! The transactions that change or remove a mirror.

use std::net::SocketAddr;

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reason};
use wolfpack_admin::copies::{Health, MirrorStatus, size};
use wolfpack_admin::mirror::asked::{Line, NewCopy, WAIT_S_MAX};
use wolfpack_admin::mirror::{
    Choice, CopyState, Good, Mirror, MirrorRecord, Origin, PLAN_VALUE, Plan, Replica, report_value,
    set,
};
use wolfpack_types::NodeId;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};

use super::create::{between, check_copy, checked_rate, checked_size, volume};
use super::seen::{Fresh, Seen, Stored};
use super::{invalid, refusal};

fn replanned(stored: &Stored, plan: &Plan) -> Transaction {
    let ops = vec![set(&stored.mirror.name, PLAN_VALUE, plan)];
    Transaction { preconditions: vec![stored.same_plan.clone()], ops }
}

fn not_now(shown: &MirrorStatus, verb: &str) -> ErrorReply {
    let name = &shown.name;
    let summary = &shown.summary;
    let what = format!("disk '{name}' can be {verb} only while it is in sync; now: {summary}");
    refusal(ErrorKind::Busy, what, format!("see 'wolfpack disk show {name}'"))
        .because(Reason::State)
}

/// The place of a node's copy.
fn place_of(seen: &Seen, mirror: &Mirror, node: &str) -> Result<usize, ErrorReply> {
    mirror.place_of(seen.node(node)?).ok_or_else(|| {
        let [a, b] = mirror.plan.copies.each_ref().map(|copy| seen.name(copy.node));
        let what = format!("node '{node}' has no copy of disk '{}'", mirror.name);
        invalid(what, format!("the copies are on '{a}' and '{b}'"))
    })
}

/// Whether applications of a member use the disk, or are about to.
fn runs(seen: &Seen, shown: &MirrorStatus, place: usize) -> bool {
    let copy = &shown.copies[place];
    let mut users =
        seen.status.resources.iter().filter(|r| Some(&r.name) == shown.resource.as_ref());
    let there = users.any(|r| {
        let down = matches!(r.state, ResourceState::Offline | ResourceState::Failed);
        r.node.as_ref() == Some(&copy.node) && (!down || r.not_ended)
    });
    copy.up && (copy.primary || there)
}

pub(super) fn grow(
    seen: &Seen,
    name: &str,
    bytes: u64,
    device_only: bool,
) -> Result<Transaction, ErrorReply> {
    let stored = seen.one(name)?;
    let bytes = checked_size(bytes)?;
    let shown = seen.shown(&stored.mirror);
    // A size that was asked for and could not be had may be taken back, unless a volume has it already.
    let room = stored.mirror.reports.iter().flatten().map(|r| r.room_bytes).max().unwrap_or(0);
    let has = shown.bytes.max(room);
    if bytes < has {
        let what = format!("disk '{name}' has {}, and cannot shrink", size(has));
        return Err(invalid(what, "make a smaller one, and copy the data"));
    }
    if !matches!(shown.health, Health::InSync | Health::Differing)
        && bytes > stored.mirror.plan.bytes
    {
        return Err(not_now(&shown, "enlarged"));
    }
    let fill_bytes = (!device_only).then_some(bytes);
    Ok(replanned(stored, &Plan { bytes, fill_bytes, ..stored.mirror.plan.clone() }))
}

pub(super) fn settings(
    seen: &Seen,
    name: &str,
    rate_bytes: Option<u64>,
    wait_s: Option<u64>,
    line: Option<&Line>,
) -> Result<Transaction, ErrorReply> {
    let stored = seen.one(name)?;
    let mut plan = stored.mirror.plan.clone();
    plan.rate_bytes = rate_bytes.map_or(Ok(plan.rate_bytes), checked_rate)?;
    if let Some(line) = line {
        let [a, b] = plan.copies.each_ref().map(|copy| seen.name(copy.node));
        let addresses = between(line, &seen.networks, [&a, &b], None)?;
        plan.copies.iter_mut().zip(addresses).for_each(|(copy, ip)| copy.address.set_ip(ip));
    }
    match wait_s {
        None if rate_bytes.is_none() && line.is_none() => {
            return Err(invalid("nothing is set", "name a rate, a wait or addresses"));
        }
        None => {}
        Some(wait @ 0..=WAIT_S_MAX) => plan.wait_s = (wait > 0).then_some(wait),
        Some(_) => {
            return Err(invalid("the wait is too long", "give at most a week, or 0: for ever"));
        }
    }
    Ok(replanned(stored, &plan))
}

/// Also one that is damaged. The locker refuses it while a resource names the disk.
pub(super) fn remove(seen: &Seen, name: &str) -> Result<Transaction, ErrorReply> {
    if !seen.names.iter().any(|known| known == name) {
        seen.one(name)?;
    }
    let key = Mirror::key(name);
    let preconditions = vec![Precondition::KeyExists { key: key.clone() }];
    Ok(Transaction { preconditions, ops: vec![TreeOp::DeleteKey { key, subkeys: true }] })
}

pub(super) fn verify(seen: &Seen, name: &str) -> Result<Transaction, ErrorReply> {
    let stored = seen.one(name)?;
    let plan = &stored.mirror.plan;
    let shown = seen.shown(&stored.mirror);
    if !matches!(shown.health, Health::InSync | Health::Differing) {
        return Err(not_now(&shown, "compared"));
    }
    // One that is under way is joined.
    let open = stored.mirror.reports[0].as_ref().is_some_and(|r| r.compared < plan.comparisons);
    let comparisons = plan.comparisons.saturating_add(u32::from(!open));
    Ok(replanned(stored, &Plan { comparisons, ..plan.clone() }))
}

pub(super) fn choose(
    seen: &Seen,
    name: &str,
    keep: &str,
    wall_s: u64,
) -> Result<Transaction, ErrorReply> {
    let stored = seen.one(name)?;
    let mirror = &stored.mirror;
    let shown = seen.shown(mirror);
    let place = place_of(seen, mirror, keep)?;
    let kept = &shown.copies[place];
    let other = &shown.copies[1 - place];
    let look = format!("see 'wolfpack disk show {name}'");
    let needless = match shown.health {
        Health::Diverged | Health::Differing => false,
        Health::Unavailable => kept.good && !kept.in_doubt && kept.state != Some(CopyState::Failed),
        Health::Degraded => kept.good,
        Health::New | Health::InSync | Health::Syncing => true,
    };
    if needless {
        let what = format!("there is nothing to choose for disk '{name}': {}", shown.summary);
        return Err(invalid(what, look));
    }
    if !kept.up || kept.silent || kept.state == Some(CopyState::Missing) {
        let what = format!("the copy on '{keep}' cannot be chosen: {}", kept.doing());
        return Err(invalid(what, look));
    }
    if !kept.whole {
        let what = format!(
            "the copy on '{keep}' cannot be chosen: it was never complete, or a resynchronisation has \
             overwritten a part of it"
        );
        return Err(invalid(
            what,
            format!("bring back the copy on '{}', or restore a backup", other.node),
        ));
    }
    if runs(seen, &shown, 1 - place) {
        let group = shown.group.as_deref().unwrap_or("GROUP");
        let what = format!("node '{}' is using disk '{name}'", other.node);
        let first = match shown.health {
            Health::Differing => format!("move {group} --to {keep}"),
            _ => format!("offline {group}"),
        };
        return Err(invalid(what, format!("run 'wolfpack group {first}' first")));
    }
    let good = Good::Only(mirror.plan.copies[place].node);
    // A choice would send the same blocks, and interrupt the owner's writes.
    let repair = shown.health == Health::Differing;
    let choice = (!repair).then_some(Choice::Made);
    let standing = MirrorRecord { repair, ..mirror.standing.then(good, choice, wall_s) };
    let preconditions = vec![stored.same_plan.clone(), mirror.standing.unchanged(name)];
    Ok(Transaction { preconditions, ops: standing.to_tree(name).into() })
}

/// `given_up`: the node whose copy is replaced.
pub(super) fn replace(
    seen: &Seen,
    name: &str,
    given_up: &str,
    (on, line): (&NewCopy, &Line),
    fresh: Fresh,
) -> Result<Transaction, ErrorReply> {
    let stored = seen.one(name)?;
    let mirror = &stored.mirror;
    let shown = seen.shown(mirror);
    let place = place_of(seen, mirror, given_up)?;
    let old = &mirror.plan.copies[place];
    let survivor = &mirror.plan.copies[1 - place];
    let left = &shown.copies[1 - place];
    let node = seen.node(&on.node)?;
    can_be_given_up(seen, &shown, place)?;
    if node == survivor.node {
        let what = format!("node '{}' has the other copy of disk '{name}'", left.node);
        return Err(invalid(what, "choose another node"));
    }
    let [own, new] = if node == old.node && *line == Line::default() {
        [survivor.address.ip(), old.address.ip()]
    } else {
        let keep = Some(survivor.address.ip());
        between(line, &seen.networks, [&left.node, &on.node], keep)?
    };
    let mut plan = Plan { secret: fresh.secret, ..mirror.plan.clone() };
    if plan.bytes == 0 {
        plan.bytes = mirror.reports[1 - place].as_ref().map_or(0, |r| r.bytes);
    }
    if plan.bytes == 0 {
        let what = format!("node '{}' has not reported the size of disk '{name}'", left.node);
        return Err(refusal(ErrorKind::Busy, what, "see 'systemctl status wolfpack-mirror' there"));
    }
    plan.copies[1 - place].address.set_ip(own);
    plan.copies[place] = Replica {
        node,
        volume: volume(on)?,
        address: SocketAddr::new(new, old.address.port()),
        id: fresh.ids[0],
        origin: Origin::Replaces(old.id),
    };
    check_copy(seen, name, &plan.copies[place])?;
    let good = Good::Only(survivor.node);
    // A choice that its copy has not taken yet must not be forgotten.
    let choice =
        mirror.standing.choice.filter(|c| *c != Choice::Taken && mirror.standing.good == good);
    let mut ops = vec![set(name, PLAN_VALUE, &plan)];
    ops.extend(mirror.standing.then(good, choice, fresh.wall_s).to_tree(name));
    ops.extend(forget_report(name, old.node));
    let mut preconditions = vec![mirror.standing.unchanged(name), seen.same_names.clone()];
    preconditions.extend(seen.all.iter().map(|s| s.same_plan.clone()));
    Ok(Transaction { preconditions, ops })
}

fn can_be_given_up(seen: &Seen, shown: &MirrorStatus, place: usize) -> Result<(), ErrorReply> {
    let name = &shown.name;
    let node = &shown.copies[place].node;
    let left = &shown.copies[1 - place];
    if shown.health == Health::New {
        let advice = format!("run 'wolfpack disk remove {name}', and make it again");
        return Err(invalid(format!("disk '{name}' has no up-to-date copy yet"), advice));
    }
    if !left.serves() {
        let why = if left.good { left.doing() } else { "it is outdated" };
        let what = format!("no new copy can be made from the one on '{}': {why}", left.node);
        return Err(invalid(what, format!("see 'wolfpack disk show {name}'")));
    }
    if runs(seen, shown, place) {
        let group = shown.group.as_deref().unwrap_or("GROUP");
        let advice = format!("run 'wolfpack group move {group} --to {}' first", left.node);
        return Err(invalid(format!("node '{node}' is using disk '{name}'"), advice));
    }
    Ok(())
}

/// Whether there is one or not.
fn forget_report(name: &str, node: NodeId) -> [TreeOp; 2] {
    let key = Mirror::key(name);
    let name = report_value(node);
    let value = TreeValue::Dword(0);
    [
        TreeOp::SetValue { key: key.clone(), name: name.clone(), value },
        TreeOp::DeleteValue { key, name },
    ]
}

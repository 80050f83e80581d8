//! Commands that change a mirrored disk. Each is one transaction, conditional on the state against
//! which it was validated. `wolfpack-mirror` on the nodes carries it out.

use std::net::SocketAddr;

use clap::{Args, Subcommand};
use wolfpack_insight::mirrors::{copy_in_words, for_differences, loss_in_words};
use wolfpack_types::copies::{CopyStatus, Health, MirrorStatus, size};
use wolfpack_types::mirror::{
    Choice, CopyState, Good, Mirror, Origin, PLAN_VALUE, Plan, Replica, Volume, report_value, set,
};
use wolfpack_types::objects::ResourceState;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};
use wolfpack_types::{NodeId, valid_name};

use super::create::{Around, Fresh, Line, bytes, check_copy, invalid, place, rate};
use super::mirror::{self, Seen, Stored};
use super::waiting::{Goal, wait};
use crate::clock::{SECOND, now_us};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::table::clean;

#[derive(Subcommand, Debug)]
pub(crate) enum Change {
    /// Make a mirrored disk larger
    Grow {
        name: String,
        /// The new size, such as 200G. Devices must have been enlarged before
        #[arg(long, value_parser = bytes)]
        size: u64,
        /// Do not wait until both copies have it
        #[arg(long)]
        no_wait: bool,
    },
    /// Give up one copy of a mirrored disk, and make a new one from the other
    Replace(Replace),
    /// Compare the two copies of a mirrored disk, while it is in use
    Verify {
        name: String,
        /// Do not wait for the result
        #[arg(long)]
        no_wait: bool,
    },
    /// Go on with one copy of a mirrored disk, and lose what only the other has
    Choose {
        name: String,
        /// The node whose copy is kept
        #[arg(long, value_name = "NODE")]
        keep: String,
        /// Confirm the loss
        #[arg(long, alias = "force")]
        yes: bool,
    },
    /// Change how fast a mirrored disk is resynchronised
    Set {
        name: String,
        /// Bytes a second, such as 100M
        #[arg(long, value_parser = rate)]
        rate: u64,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Replace {
    name: String,
    /// The node whose copy is given up
    #[arg(long, value_name = "NODE")]
    node: String,
    /// The new copy, on the same node or another; the same volume is overwritten
    #[arg(long, value_name = "NODE:VOLUME", value_parser = place)]
    on: (String, Volume),
    #[command(flatten)]
    line: Line,
    /// Do not wait until the copying has begun
    #[arg(long)]
    no_wait: bool,
}

fn replanned(stored: &Stored, plan: &Plan) -> Transaction {
    let ops = vec![set(&stored.mirror.name, PLAN_VALUE, plan)];
    Transaction { preconditions: vec![stored.same_plan.clone()], ops }
}

fn not_now(shown: &MirrorStatus, verb: &str) -> Failure {
    let (name, summary) = (&shown.name, &shown.summary);
    let what = format!("disk '{name}' can be {verb} only while it is in sync; now: {summary}");
    Failure::new(Exit::Busy, what, format!("see 'wolfpack disk show {name}'"))
}

/// The place of a node's copy.
fn place_of(seen: &Seen, mirror: &Mirror, node: &str) -> Result<usize, Failure> {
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

pub(super) fn grow(seen: &Seen, name: &str, bytes: u64) -> Result<Transaction, Failure> {
    let stored = seen.one(name)?;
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
    Ok(replanned(stored, &Plan { bytes, ..stored.mirror.plan.clone() }))
}

/// With the number of the comparison.
pub(super) fn verify(seen: &Seen, name: &str) -> Result<(Transaction, u32), Failure> {
    let stored = seen.one(name)?;
    let (plan, shown) = (&stored.mirror.plan, seen.shown(&stored.mirror));
    if !matches!(shown.health, Health::InSync | Health::Differing) {
        return Err(not_now(&shown, "compared"));
    }
    // One that is under way is joined.
    let open = stored.mirror.reports[0].as_ref().is_some_and(|r| r.compared < plan.comparisons);
    let comparisons = plan.comparisons.saturating_add(u32::from(!open));
    Ok((replanned(stored, &Plan { comparisons, ..plan.clone() }), comparisons))
}

pub(super) fn choose(
    seen: &Seen,
    name: &str,
    keep: &str,
    wall_s: u64,
) -> Result<Transaction, Failure> {
    let stored = seen.one(name)?;
    let mirror = &stored.mirror;
    let (shown, place) = (seen.shown(mirror), place_of(seen, mirror, keep)?);
    let (kept, other) = (&shown.copies[place], &shown.copies[1 - place]);
    let look = format!("see 'wolfpack disk show {name}'");
    let needless = match shown.health {
        Health::Diverged => false,
        Health::Unavailable => kept.good && kept.state != Some(CopyState::Failed),
        Health::Degraded => kept.good,
        Health::New | Health::InSync | Health::Differing | Health::Syncing => true,
    };
    if needless {
        let what = format!("there is nothing to choose for disk '{name}': {}", shown.summary);
        return Err(invalid(what, look));
    }
    if !kept.up || kept.state == Some(CopyState::Missing) {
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
        return Err(invalid(what, format!("run 'wolfpack group offline {group}' first")));
    }
    let good = Good::Only(mirror.plan.copies[place].node);
    let standing = mirror.standing.then(good, Some(Choice::Made), wall_s);
    let preconditions = vec![stored.same_plan.clone(), mirror.standing.unchanged(name)];
    Ok(Transaction { preconditions, ops: standing.to_tree(name).into() })
}

impl Replace {
    pub(super) fn transaction(
        &self,
        seen: &Seen,
        around: &Around,
        fresh: Fresh,
    ) -> Result<Transaction, Failure> {
        let (name, stored) = (&self.name, seen.one(&self.name)?);
        let mirror = &stored.mirror;
        let (shown, place) = (seen.shown(mirror), place_of(seen, mirror, &self.node)?);
        let (old, survivor) = (&mirror.plan.copies[place], &mirror.plan.copies[1 - place]);
        let (left, node) = (&shown.copies[1 - place], seen.node(&self.on.0)?);
        self.check(seen, &shown, place)?;
        if node == survivor.node {
            let what = format!("node '{}' has the other copy of disk '{name}'", left.node);
            return Err(invalid(what, "choose another node"));
        }
        let [own, new] = match node == old.node && !self.line.is_given() {
            true => [survivor.address.ip(), old.address.ip()],
            false => {
                let keep = Some(survivor.address.ip());
                self.line.between(&around.networks, [&left.node, &self.on.0], keep)?
            }
        };
        let mut plan = Plan { secret: fresh.secret, ..mirror.plan.clone() };
        if plan.bytes == 0 {
            plan.bytes = mirror.reports[1 - place].as_ref().map_or(0, |r| r.bytes);
        }
        if plan.bytes == 0 {
            let what = format!("node '{}' has not reported the size of disk '{name}'", left.node);
            return Err(Failure::new(
                Exit::Busy,
                what,
                "see 'systemctl status wolfpack-mirror' there",
            ));
        }
        plan.copies[1 - place].address.set_ip(own);
        plan.copies[place] = Replica {
            node,
            volume: self.on.1.clone(),
            address: SocketAddr::new(new, old.address.port()),
            id: fresh.ids[0],
            origin: Origin::Replaces(old.id),
        };
        check_copy(seen, around, name, &plan.copies[place])?;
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

    /// Whether the copy in this place can be given up.
    fn check(&self, seen: &Seen, shown: &MirrorStatus, place: usize) -> Result<(), Failure> {
        let (name, node, left) = (&self.name, &self.node, &shown.copies[1 - place]);
        if shown.health == Health::New {
            let advice = format!("run 'wolfpack disk remove {name}', and make it again");
            return Err(invalid(format!("disk '{name}' has no good copy yet"), advice));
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
}

/// Whether there is one or not.
fn forget_report(name: &str, node: NodeId) -> [TreeOp; 2] {
    let (key, name) = (Mirror::key(name), report_value(node));
    let value = TreeValue::Dword(0);
    [
        TreeOp::SetValue { key: key.clone(), name: name.clone(), value },
        TreeOp::DeleteValue { key, name },
    ]
}

pub(super) fn run(session: &Session, output: &mut Output, wanted: &Change) -> Result<(), Failure> {
    let seen = Seen::read(session)?;
    let mut carry_out = |name: &str, transaction, goal| {
        mirror::apply(session, transaction)?;
        wait(session, output, name, goal)
    };
    let (shown, text) = match wanted {
        Change::Grow { name, size: bytes, no_wait } => {
            let goal = (!no_wait).then_some(Goal::Bytes(*bytes));
            let shown = carry_out(name, grow(&seen, name, *bytes)?, goal)?;
            let text = format!(
                "disk '{name}' {} {}\nIts resource sees the new size from its next start on: move or restart \
                 its group, then enlarge the file system there with resize2fs or xfs_growfs",
                if *no_wait { "grows to" } else { "has" },
                size(*bytes)
            );
            (shown, text)
        }
        Change::Replace(replace) => {
            let Replace { name, node, on, no_wait, .. } = replace;
            let transaction =
                replace.transaction(&seen, &Around::read(session)?, Fresh::draw()?)?;
            let mirror = &seen.one(name)?.mirror;
            let old = mirror.plan.copies[place_of(&seen, mirror, node)?].volume.path(name);
            let shown = carry_out(name, transaction, (!no_wait).then_some(Goal::Met))?;
            let mut text =
                format!("disk '{name}' gets a new copy on '{}': {}", on.0, shown.summary);
            if on.0 != *node || on.1.path(name) != old {
                text +=
                    &format!("\nThe former volume is kept, and no longer used: {old} on '{node}'");
            }
            (shown, text)
        }
        Change::Verify { name, no_wait } => {
            let (transaction, number) = verify(&seen, name)?;
            let shown = carry_out(name, transaction, (!no_wait).then_some(Goal::Compared(number)))?;
            let text = match no_wait {
                true => format!(
                    "the copies are being compared; 'wolfpack disk show {name}' has the result"
                ),
                false => compared(&shown)?,
            };
            (shown, text)
        }
        Change::Choose { name, keep, yes } => {
            let transaction = choose(&seen, name, keep, now_us() / SECOND)?;
            if !yes {
                return Err(unconfirmed(&seen.shown(&seen.one(name)?.mirror), keep));
            }
            let shown = carry_out(name, transaction, Some(Goal::Chosen))?;
            (shown, format!("disk '{name}' goes on with the copy on '{keep}'"))
        }
        Change::Set { name, rate } => {
            let stored = seen.one(name)?;
            let plan = Plan { rate_bytes: *rate, ..stored.mirror.plan.clone() };
            let shown = carry_out(name, replanned(stored, &plan), None)?;
            (shown, format!("disk '{name}' is resynchronised at {}/s at most", size(*rate)))
        }
    };
    mirror::reply(output, shown, &text)
}

fn compared(shown: &MirrorStatus) -> Result<String, Failure> {
    let name = &shown.name;
    match shown.copies[0].differing_bytes {
        0 => Ok(format!("the copies of disk '{name}' are the same")),
        bytes => {
            let what = format!("the copies of disk '{name}' differ in {}", size(bytes));
            Err(Failure::new(Exit::Failed, what, for_differences(name)))
        }
    }
}

/// Both copies, and what a choice would lose.
pub(super) fn unconfirmed(shown: &MirrorStatus, keep: &str) -> Failure {
    let now = now_us();
    let what = format!("nothing was done: this gives up a copy of disk '{}'", shown.name);
    let copy = |c: &CopyStatus| {
        let fate = if c.node == keep { "kept" } else { "overwritten" };
        clean(&format!("To be {fate}: the copy on '{}', {}", c.node, copy_in_words(shown, c, now)))
    };
    let mut lines: Vec<String> = shown.copies.iter().map(copy).collect();
    lines.push(format!("Lost for good: {}.", loss_in_words(shown, keep, now)));
    lines.push("To continue, add --yes".into());
    Failure::new(Exit::Usage, what, lines.join("\n  "))
}

/// False: there is no mirror of this name.
pub(super) fn remove(session: &Session, output: &mut Output, name: &str) -> Result<bool, Failure> {
    let key = Mirror::key(name);
    if !valid_name(name) || mirror::tree_key(session, &key)?.is_none() {
        return Ok(false);
    }
    let shown = mirror::status(session, name)?;
    // The locker refuses it while a resource names the disk.
    let preconditions = vec![Precondition::KeyExists { key: key.clone() }];
    let ops = vec![TreeOp::DeleteKey { key, subkeys: true }];
    let reply = mirror::apply(session, Transaction { preconditions, ops })?;
    let mut text = format!("disk '{name}' is removed; its volumes and their data are kept");
    for copy in shown.iter().flat_map(|m| &m.copies).filter(|c| c.state.is_some()) {
        let outdated = if copy.good { "" } else { " (not a good copy)" };
        text += &format!("\n  {}: {}{outdated}", copy.node, copy.volume);
    }
    output.reply(&reply, || text)?;
    Ok(true)
}

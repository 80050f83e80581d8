//! Commands that change a mirrored disk: each sends one request, and waits until `wolfpack-mirror` on the nodes has
//! carried it out.

use std::path::Path;

use clap::{Args, Subcommand};
use wolfpack_admin::api::Request;
use wolfpack_admin::copies::{CopyStatus, MirrorStatus, size};
use wolfpack_admin::mirror::asked::{NewCopy, WAIT_S_MAX};
use wolfpack_admin::mirror::{Mirror, Volume};
use wolfpack_insight::mirrors::{copy_in_words, for_differences, loss_in_words};
use wolfpack_types::valid_name;

use super::create::{Line, bytes, place, rate};
use super::mirror;
use super::waiting::{Goal, wait};
use crate::clock::now_us;
use crate::exit::{Exit, Failure};
use crate::flags::seconds;
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

#[derive(Subcommand, Debug)]
pub(crate) enum Change {
    /// Make a mirrored disk and its file system larger, while it is in use
    Grow {
        name: String,
        /// The new size, such as 200G. Devices must have been enlarged before
        #[arg(long, value_parser = bytes)]
        size: u64,
        /// Leave the size of the file system as it is
        #[arg(long)]
        device_only: bool,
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
        #[arg(long)]
        yes: bool,
    },
    /// Change a mirrored disk's network, its speed of resynchronisation, or the wait after a crash
    Set {
        name: String,
        /// Bytes a second, such as 100M
        #[arg(long, value_parser = rate, required_unless_present_any = ["wait_after_crash", "network", "addresses"])]
        rate: Option<u64>,
        /// How long a copy waits for the other after a crash of both nodes, such as 10m. It then goes on, and may
        /// lack the last writes. Default: forever
        #[arg(long, value_name = "TIME", value_parser = wait_s)]
        wait_after_crash: Option<u64>,
        #[command(flatten)]
        line: Line,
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
    on: NewCopy,
    #[command(flatten)]
    line: Line,
    /// Do not wait until the copying has begun
    #[arg(long)]
    no_wait: bool,
}

/// 0: for ever.
fn wait_s(text: &str) -> Result<u64, String> {
    match text {
        "forever" => Ok(0),
        _ => seconds(text, WAIT_S_MAX).map_err(|why| format!("{why}, or 'forever'")),
    }
}

pub(super) fn run(session: &Session, output: &mut Output, wanted: &Change) -> Result<(), Failure> {
    let mut carry_out = |name: &str, request: Request, goal| {
        session.ask(&request)?;
        wait(session, output, name, goal)
    };
    let (shown, text) = match wanted {
        Change::Grow { name, size: bytes, device_only, no_wait } => {
            let bytes = *bytes;
            let request =
                Request::MirrorGrow { disk: name.clone(), bytes, device_only: *device_only };
            let shown = carry_out(name, request, (!no_wait).then_some(Goal::Bytes(bytes)))?;
            (shown, grown(&mirror::read(session, name)?.0, *no_wait))
        }
        Change::Replace(Replace { name, node, on, line, no_wait }) => {
            let before = mirror::status(session, name)?.map(|m| m.copies).unwrap_or_default();
            let disk = name.clone();
            let line = line.asked()?;
            let request = Request::MirrorReplace { disk, node: node.clone(), on: on.clone(), line };
            let shown = carry_out(name, request, (!no_wait).then_some(Goal::Met))?;
            let mut text =
                format!("disk '{name}' gets a new copy on '{}': {}", on.node, shown.summary);
            let stays = |old: &CopyStatus| {
                shown.copies.iter().any(|c| (&c.node, &c.volume) == (&old.node, &old.volume))
            };
            if let Some(old) = before.iter().find(|old| !stays(old)).map(|old| &old.volume) {
                text +=
                    &format!("\nThe former volume is kept, and no longer used: {old} on '{node}'");
            }
            (shown, text)
        }
        Change::Verify { name, no_wait } => {
            let request = Request::MirrorVerify { disk: name.clone() };
            let shown = carry_out(name, request, (!no_wait).then_some(Goal::Compared))?;
            let text = if *no_wait {
                format!("the copies are being compared; 'wolfpack disk show {name}' has the result")
            } else {
                compared(&shown)?
            };
            (shown, text)
        }
        Change::Choose { name, keep, yes } => {
            let request = Request::MirrorChoose { disk: name.clone(), keep: keep.clone() };
            if !yes {
                session.service().dry_run().ask(&request)?;
                return Err(unconfirmed(&mirror::read(session, name)?.1, keep));
            }
            let shown = carry_out(name, request, Some(Goal::Chosen))?;
            (shown, format!("disk '{name}' goes on with the copy on '{keep}'"))
        }
        Change::Set { name, rate, wait_after_crash, line } => {
            let disk = name.clone();
            let rate_bytes = *rate;
            let wait_s = *wait_after_crash;
            let line = Some(line.asked()?).filter(|line| *line != Default::default());
            let shown =
                carry_out(name, Request::MirrorSet { disk, rate_bytes, wait_s, line }, None)?;
            let text = format!(
                "disk '{name}' is resynchronised at {}/s at most; after a crash of both nodes, a \
                 copy waits {} for the other",
                size(shown.rate_bytes),
                shown.wait_s.map_or_else(|| "for ever".into(), |s| format!("{s} s"))
            );
            (shown, text)
        }
    };
    mirror::reply(output, shown, &text)
}

/// Gives this node a new copy of a mirror whose volume it lacks, in a volume of the same name.
pub(crate) fn renew_copy(
    session: &Session,
    output: &mut Output,
    name: &str,
    node: &str,
) -> Result<(), Failure> {
    let (mirror, shown) = mirror::read(session, name)?;
    let mut copies = mirror.plan.copies.iter().zip(&shown.copies);
    let lost = copies.find(|(_, copy)| copy.node == node && !Path::new(&copy.volume).exists());
    let Some((planned, copy)) = lost else { return Ok(()) };
    if let Volume::Device(_) = planned.volume {
        let what = format!("this machine has no {}", copy.volume);
        let advice = format!(
            "choose another: wolfpack disk replace {name} --node {node} --on {node}:VOLUME"
        );
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    let on = NewCopy { node: node.into(), volume: planned.volume.to_string() };
    let replace =
        Replace { name: name.into(), node: node.into(), on, line: Line::default(), no_wait: false };
    run(session, output, &Change::Replace(replace))
}

fn grown(mirror: &Mirror, no_wait: bool) -> String {
    let above = match mirror.plan.fill_bytes {
        Some(_) => {
            "A file system directly on it grows with it. Enlarge partitions and LVM on it yourself"
        }
        None => {
            "Its resource sees the new size from its next start on: move or restart its group, then \
             enlarge the file system there with resize2fs or xfs_growfs"
        }
    };
    format!(
        "disk '{}' {} {}\n{above}\nThe group cannot move until the new part is synchronised",
        mirror.name,
        if no_wait { "grows to" } else { "has" },
        size(mirror.plan.bytes)
    )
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
fn unconfirmed(shown: &MirrorStatus, keep: &str) -> Failure {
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
    if !valid_name(name) || mirror::tree_key(session, &Mirror::key(name))?.is_none() {
        return Ok(false);
    }
    let shown = mirror::status(session, name)?;
    let reply = session.ask(&Request::MirrorRemove { disk: name.into() })?;
    let mut text = format!("disk '{name}' is removed; its volumes and their data are kept");
    for copy in shown.iter().flat_map(|m| &m.copies).filter(|c| c.state.is_some()) {
        let outdated = if copy.good { "" } else { " (not an up-to-date copy)" };
        text += &format!("\n  {}: {}{outdated}", copy.node, copy.volume);
    }
    output.reply(&reply, || text)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::mirror::{CopyState, Good};
    use wolfpack_types::NodeId;

    use super::*;
    use crate::fixtures::{mirror, shown};

    #[test]
    fn a_choice_says_first_what_it_would_lose() {
        let data = mirror(Good::Only(NodeId::new(1).unwrap()), [CopyState::Alone; 2]);
        let told = unconfirmed(&shown(&data, &[2]), "b").advice;
        assert!(
            told.contains("overwritten: the copy on 'a'") && told.contains("only on 'a' since"),
            "{told}"
        );
    }
}

//! Diagnoses mirrored disks: the problem, what choosing either copy would lose, and the remedy.
//! Pure.

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::copies::{CopyStatus, Health, MirrorStatus, size};
use wolfpack_admin::mirror::CopyState;

use crate::clock::{self, SECOND};
use crate::problems::{Code, Problem};

fn at(seconds: u64, now_us: u64) -> String {
    clock::at(seconds.saturating_mul(SECOND), now_us)
}

/// Of all mirrors of a cluster.
#[must_use]
pub fn problems(s: &ClusterStatus, now_us: u64) -> Vec<Problem> {
    let damaged = s.damaged_mirrors.iter().enumerate().map(|(index, why)| {
        let name = s.damaged_disks.get(index).map_or("", String::as_str);
        let advice = "correct it with 'wolfpack database set', or 'wolfpack disk remove' the disk";
        Code::MirrorDamaged.error(&[name], format!("a mirrored disk cannot be used: {why}"), advice)
    });
    damaged.chain(s.mirrors.iter().flat_map(|m| problems_of(m, now_us))).collect()
}

/// What is wrong with one.
#[must_use]
pub fn problems_of(m: &MirrorStatus, now_us: u64) -> Vec<Problem> {
    let name = &m.name;
    let main = match m.health {
        Health::InSync => None,
        Health::New => {
            let what = format!(
                "mirrored disk '{name}' is being set up: {}",
                each(m, |c| c.doing().into())
            );
            Some(Code::MirrorDegraded.warning(
                &[name],
                what,
                m.copies.iter().find_map(|c| remedy(m, c)).unwrap_or_else(|| line(m)),
            ))
        }
        Health::Differing => {
            let what = format!("mirrored disk '{name}': {}", m.summary);
            Some(Code::MirrorDiverged.error(&[name], what, for_differences(name)))
        }
        Health::Syncing | Health::Degraded => {
            let behind = m.copies.iter().find(|c| !c.serves()).map(|c| &c.node);
            Some(degraded(m, now_us).explained_by(behind))
        }
        Health::Diverged => {
            let what = format!(
                "the copies of mirrored disk '{name}' have diverged, and stay apart: {}",
                each(m, |c| copy_in_words(m, c, now_us))
            );
            let advice = format!(
                "'wolfpack disk choose {name} --keep NODE' shows what each choice would lose"
            );
            Some(Code::MirrorDiverged.error(&[name], what, advice))
        }
        Health::Unavailable => Some(unavailable(m, now_us)),
    };
    let of_copies = m.copies.iter().filter(|c| c.up).flat_map(|c| problems_of_copy(name, c));
    main.into_iter().chain(of_copies).collect()
}

fn problems_of_copy(name: &str, c: &CopyStatus) -> Vec<Problem> {
    let about = |what: &str| format!("mirrored disk '{name}' on node '{}': {what}", c.node);
    let said = c.trouble.iter().chain(&c.warnings);
    let mut all: Vec<Problem> = said
        .map(|what| {
            Code::MirrorCopy
                .warning(&[name, &c.node], about(what), "see 'journalctl -u wolfpack-mirror' there")
                .explained_by(&c.node)
        })
        .collect();
    if c.silent && c.primary {
        let what = "without wolfpack-mirror, writes stop if the other node or the link to it fails";
        all.push(Code::MirrorCopy.error(
            &[name, &c.node],
            about(what),
            "run 'systemctl restart wolfpack-mirror' there",
        ));
    }
    all
}

/// What to do about differences that a comparison has found.
#[must_use]
pub fn for_differences(name: &str) -> String {
    format!(
        "find the faulty disk in the kernels' logs, then copy the differing blocks from the other: \
         'wolfpack disk choose {name} --keep NODE'"
    )
}

fn each(m: &MirrorStatus, words: impl Fn(&CopyStatus) -> String) -> String {
    let all: Vec<String> =
        m.copies.iter().map(|c| format!("on '{}' {}", c.node, words(c))).collect();
    all.join("; ")
}

/// What brings back a copy that is away for a reason of its own.
fn remedy(m: &MirrorStatus, c: &CopyStatus) -> Option<String> {
    let node = &c.node;
    let instead = match m.health {
        Health::New => format!("'wolfpack disk remove {}'", m.name),
        _ => format!("'wolfpack disk replace {} --node {node} --on NODE:VOLUME'", m.name),
    };
    match c.state {
        _ if !c.up => Some(format!("start node '{node}'; if it is gone for good, {instead}")),
        None => Some(format!("see 'systemctl status wolfpack-mirror' on '{node}'")),
        _ if c.is_broken() => Some(format!("repair {} on '{node}', or {instead}", c.volume)),
        Some(_) => None,
    }
}

fn line(m: &MirrorStatus) -> String {
    let addresses: Vec<String> = m.copies.iter().map(|c| c.address.to_string()).collect();
    format!(
        "if it lasts, check that {} reach each other, and 'systemctl status wolfpack-mirror' on both nodes",
        addresses.join(" and ")
    )
}

fn degraded(m: &MirrorStatus, now_us: u64) -> Problem {
    let name = &m.name;
    let mut advice = m.copies.iter().find_map(|c| remedy(m, c)).unwrap_or_else(|| line(m));
    let mut other = m.copies.iter().find(|c| !c.serves()).map_or("", CopyStatus::doing).to_owned();
    if m.health == Health::Syncing {
        other = format!("it is being resynchronised, {}", m.summary);
        advice = format!("wait; 'wolfpack disk set {name} --rate RATE' changes the speed");
    }
    let Some(last) = m.last_copy() else {
        return Code::MirrorDegraded.warning(
            &[name],
            format!("mirrored disk '{name}': {}", m.summary),
            advice,
        );
    };
    let node = &last.node;
    let state = if m.copies.iter().all(|c| c.good) {
        "is available".to_owned()
    } else {
        format!("is good since {}", at(m.since_s, now_us))
    };
    let hurts = m
        .group
        .as_ref()
        .map_or_else(|| "the disk is gone".into(), |g| format!("group '{g}' stops"));
    let what = format!(
        "only one copy of mirrored disk '{name}' {state}, on '{node}': if that node or its volume \
         fails, {hurts}. The other copy: {other}"
    );
    Code::MirrorDegraded.warning(&[name], what, advice)
}

/// M5.
fn unavailable(m: &MirrorStatus, now_us: u64) -> Problem {
    let name = &m.name;
    let who = m.group.as_ref().map_or_else(|| "it".into(), |g| format!("group '{g}'"));
    // A copy in doubt waits for the other one.
    let awaited = |c: &&CopyStatus| if m.reset { !c.up } else { c.good && !(c.up && c.in_doubt) };
    let good: Vec<&CopyStatus> = m.copies.iter().filter(awaited).collect();
    let nodes: Vec<String> = good.iter().map(|c| format!("'{}'", c.node)).collect();
    let event = match nodes[..] {
        [] => "the copies to meet".into(),
        _ => format!("node {}", nodes.join(if m.reset { " and " } else { " or " })),
    };
    let what = format!(
        "no up-to-date copy of mirrored disk '{name}' is available, and {who} waits for {event}: {}",
        each(m, |c| copy_in_words(m, c, now_us))
    );
    let first = good.first().map_or_else(
        || line(m),
        |c| match c.up {
            true if c.silent => format!("run 'systemctl restart wolfpack-mirror' on '{}'", c.node),
            true => format!("repair {} on '{}'", c.volume, c.node),
            false => format!("start node '{}'", c.node),
        },
    );
    let usable = |c: &&CopyStatus| c.up && c.whole && c.state != Some(CopyState::Missing);
    let last = m.copies.iter().filter(usable).min_by_key(|c| c.is_broken()).map(|c| {
        format!(
            "; if that cannot be, 'wolfpack disk choose {name} --keep {}' goes on, and loses {}",
            c.node,
            loss_in_words(m, &c.node, now_us)
        )
    });
    let advice = first + &last.unwrap_or_default();
    if m.group.is_some() {
        Code::MirrorUnavailable.error(&[name], what, advice)
    } else {
        Code::MirrorUnavailable.warning(&[name], what, advice)
    }
}

/// A copy with its time and amount.
#[must_use]
pub fn copy_in_words(m: &MirrorStatus, c: &CopyStatus, now_us: u64) -> String {
    let mut said = vec![match (c.good, m.copies.iter().any(|c| c.good)) {
        (false, _) if m.reset => "in doubt since a forced quorum or a restore".to_owned(),
        (true, _) if c.up && c.in_doubt => "in doubt".to_owned(),
        (true, _) => "good".to_owned(),
        (false, true) => format!("outdated since {}", at(m.since_s, now_us)),
        (false, false) => "new".to_owned(),
    }];
    said.push(c.doing().into());
    if c.up && c.primary {
        said.push("in use".into());
    }
    if c.state.is_some() && !c.whole && !c.good {
        said.push("incomplete".into());
    }
    if c.differing_bytes > 0 {
        said.push(format!("{} differ", size(c.differing_bytes)));
    }
    said.extend(c.written_s.map(|s| format!("last written at {}", at(s, now_us))));
    said.join(", ")
}

/// What is lost if the copy on this node is kept.
#[must_use]
pub fn loss_in_words(m: &MirrorStatus, keep: &str, now_us: u64) -> String {
    let Some(other) = m.copies.iter().find(|c| c.node != keep) else { return "nothing".into() };
    let node = &other.node;
    let kept_is_good = m.copies.iter().any(|c| c.node == keep && c.good);
    let since = if kept_is_good || m.reset {
        String::new()
    } else {
        format!(" since {}", at(m.since_s, now_us))
    };
    let amount = match (other.differing_bytes, other.up) {
        (0, _) => String::new(),
        (bytes, true) => format!(" (up to {})", size(bytes)),
        (bytes, false) => format!(" ({} at its last report)", size(bytes)),
    };
    format!("all that was written only on '{node}'{since}{amount}")
}

#[cfg(test)]
mod tests;

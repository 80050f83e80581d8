//! `wolfpack status`: renders the overview as text. Pure.
//!
//! If the screen size is known, items that do not fit are counted instead of listed, healthy ones
//! first.

use std::collections::BTreeMap;

use wolfpack_admin::api::NodeState;
use wolfpack_admin::copies::{Health, MirrorStatus};
use wolfpack_admin::verdict::Grade;
use wolfpack_insight::overview::{GroupLine, NodeLine, Overview, QuorumLine};
use wolfpack_insight::{silences, verdict};
use wolfpack_types::event::Severity;
use wolfpack_types::objects::{GroupState, Wanted};

use crate::clock;
use crate::output::render::UNKNOWN;
use crate::output::screen::{Screen, Tint};
use crate::output::table::{Table, clean};
use crate::problems::{Code, Problem};

/// Columns before the text of a problem.
const LABEL: usize = 9;
/// Lines that are neither problems nor rows: headings, what lies between, the quorum.
const FRAME: usize = 12;
/// Groups, or resources, that are named in a cell.
const NAMES_MAX: usize = 4;
/// Verdicts, and failover times, that are explained on a screen.
const LINES_MAX: usize = 2;

/// The overview on a screen.
pub(crate) fn overview(seen: &Overview, now_us: u64, screen: Screen) -> String {
    let mut out = headline(seen, now_us, screen);
    let failovers = failovers(&seen.groups, now_us, screen);
    let rows =
        screen.size.map(|(rows, _)| rows.saturating_sub(FRAME + failovers.lines().count()).max(4));
    // Problems may take half of the screen, nodes half of the rest.
    let (shown, lines) = told(&seen.problems, now_us, screen, rows.map(|r| r / 2));
    out.push_str(&shown);
    let rows = rows.map(|r| r.saturating_sub(lines));
    if !seen.nodes.is_empty() {
        out.push('\n');
        out.push_str(&nodes(seen, screen, rows.map(|r| (r / 2).max(2))));
    }
    let rows = rows.map(|r| r.saturating_sub(seen.nodes.len().min((r / 2).max(2))).max(2));
    // Mirrors take a third of what is left, with their heading.
    let of_mirrors = rows.map(|r| (r / 3).max(1));
    let taken = match seen.mirrors.len() {
        0 => 0,
        count => count.min(of_mirrors.unwrap_or(0)) + 3,
    };
    let rows = rows.map(|r| r.saturating_sub(taken).max(2));
    if !seen.groups.is_empty() {
        out.push('\n');
        out.push_str(&groups(&seen.groups, screen, rows));
        out.push_str(&failovers);
    }
    if !seen.mirrors.is_empty() {
        out.push('\n');
        out.push_str(&mirrors(&seen.mirrors, screen, of_mirrors));
    }
    if let Some(q) = &seen.quorum {
        out.push('\n');
        out.push_str(&quorum(q, screen));
    }
    out
}

fn headline(seen: &Overview, now_us: u64, screen: Screen) -> String {
    let name = match &seen.cluster {
        Some(name) => format!("Cluster {}", clean(name)),
        None if seen.quorum.is_some() => "The cluster".to_owned(),
        None => "No cluster yet".to_owned(),
    };
    let errors = seen.count(Severity::Error);
    let warnings = seen.count(Severity::Warning);
    let many = |n: usize, what: &str| match n {
        0 => None,
        1 => Some(format!("1 {what}")),
        _ => Some(format!("{n} {what}s")),
    };
    let state: Vec<String> =
        [many(errors, "error"), many(warnings, "warning")].into_iter().flatten().collect();
    let is_doubted =
        |g: &&GroupLine| g.verdict.as_ref().is_some_and(|v| v.grade >= Grade::Doubtful);
    let doubted = Vec::from_iter(seen.groups.iter().filter(is_doubted).map(|g| clean(&g.name)));
    let (state, tint) = match (errors, warnings) {
        (0, 0) if seen.problems.iter().any(|p| p.code == Code::JobRunning) => {
            ("planned work is under way".to_owned(), Tint::Plain)
        }
        (0, 0) if seen.awaits_rehearsal => {
            ("a first rehearsal is under way".to_owned(), Tint::Plain)
        }
        (0, 0) if !doubted.is_empty() => {
            (format!("all is well, except for the failover of {}", doubted.join(", ")), Tint::Plain)
        }
        (0, 0) => ("all is well".to_owned(), Tint::Good),
        (0, _) => (state.join(", "), Tint::Warn),
        _ => (state.join(", "), Tint::Bad),
    };
    let state = seen.waiting.iter().fold(state, |state, waiting| format!("{state}: {waiting}"));
    let by = format!("(as node {} sees it, {})", clean(&seen.seen_by), clock::at(now_us, now_us));
    format!(
        "{}: {} {}\n",
        screen.paint(Tint::Strong, &name),
        screen.paint(tint, &state),
        screen.paint(Tint::Faint, &by)
    )
}

/// The problems, and how many lines they take.
fn told(problems: &[Problem], now_us: u64, screen: Screen, rows: Option<usize>) -> (String, usize) {
    let mut out = String::new();
    let mut lines = 0;
    for (i, p) in problems.iter().enumerate() {
        let (label, tint) = match p.severity {
            Severity::Error => ("ERROR", Tint::Bad),
            Severity::Warning => ("WARNING", Tint::Warn),
            Severity::Info => ("NOTE", Tint::Plain),
        };
        let what = wrapped(&since_when(p, now_us), screen);
        let mut advice = wrapped(&p.advice, screen);
        advice.extend(p.silence.iter().flat_map(|s| wrapped(&silences::in_words(s), screen)));
        if rows.is_some_and(|rows| i > 0 && lines + what.len() + advice.len() > rows) {
            let more = format!("and {} more: enlarge the window", problems.len() - i);
            out.push_str(&format!("{:LABEL$}{}\n", "", screen.paint(Tint::Faint, &more)));
            return (out, lines + 1);
        }
        if i == 0 {
            out.push('\n');
        }
        lines += what.len() + advice.len();
        for (i, line) in what.iter().enumerate() {
            let label = if i == 0 { label } else { "" };
            let gap = " ".repeat(LABEL - label.len());
            out.push_str(&format!("{}{gap}{line}\n", screen.paint(tint, label)));
        }
        for line in advice {
            out.push_str(&format!("{:LABEL$}{}\n", "", screen.paint(Tint::Faint, &line)));
        }
    }
    (out, lines)
}

/// "node 'b' is down" with the time from which on that is so.
fn since_when(problem: &Problem, now_us: u64) -> String {
    match problem.since_us {
        Some(at) => {
            let ago = clock::span(now_us.saturating_sub(at));
            format!("{}, since {} ({ago})", problem.what, clock::at(at, now_us))
        }
        None => problem.what.clone(),
    }
}

/// The text in lines that fit beside the label.
fn wrapped(text: &str, screen: Screen) -> Vec<String> {
    let width =
        screen.size.map_or(usize::MAX, |(_, columns)| columns.saturating_sub(LABEL).max(20));
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.retain(|line| !line.is_empty());
    lines
}

fn nodes(seen: &Overview, screen: Screen, rows: Option<usize>) -> String {
    let mut table = Table::new(&["NODE", "STATE", "NETWORKS", "RUNS"]);
    let (shown, hidden) = fitting(&seen.nodes, rows, |n: &NodeLine| n.well);
    for n in shown {
        let (state, tint) = match n.state {
            _ if n.unknown => (UNKNOWN, Tint::Warn),
            _ if n.silent => ("SILENT", Tint::Bad),
            NodeState::Up => ("up", Tint::Good),
            NodeState::Down => ("DOWN", Tint::Bad),
            NodeState::Joining => ("joining", Tint::Warn),
            NodeState::Paused => ("paused", Tint::Warn),
            NodeState::Evicted => ("evicted", Tint::Plain),
        };
        let state = if n.leader { format!("{state}, leader") } else { state.to_owned() };
        let (paths, path_tint) = match n.state {
            NodeState::Down | NodeState::Evicted => (String::new(), Tint::Plain),
            _ if n.name == seen.seen_by => ("(this node)".to_owned(), Tint::Plain),
            _ if n.broken.is_empty() => ("ok".to_owned(), Tint::Good),
            _ => {
                let broken: Vec<String> = n.broken.iter().map(|n| format!("{n} BROKEN")).collect();
                (broken.join(", "), Tint::Warn)
            }
        };
        let runs = names(&n.runs);
        table.tinted(&[
            (&n.name, Tint::Strong),
            (&state, tint),
            (&paths, path_tint),
            (&runs, Tint::Plain),
        ]);
    }
    table.render_on(screen, 0) + &more(hidden, "nodes", screen)
}

fn groups(groups: &[GroupLine], screen: Screen, rows: Option<usize>) -> String {
    let mut table =
        Table::new(&["GROUP", "STATE", "NODE", "ADDRESS", "SERVES", "FAILOVER", "RESOURCES"]);
    let (shown, hidden) =
        fitting(groups, rows, |g| g.well && g.verdict.iter().all(|v| v.grade.is_good()));
    for g in shown {
        if g.unknown {
            let last = g.owner.as_ref().map(|owner| format!("was {owner}")).unwrap_or_default();
            table.tinted(&[
                (&g.name, Tint::Strong),
                (UNKNOWN, Tint::Warn),
                (&last, Tint::Plain),
                (&names(&g.addresses), Tint::Plain),
                (UNKNOWN, Tint::Warn),
                ("", Tint::Plain),
                ("", Tint::Plain),
            ]);
            continue;
        }
        let tint = match g.state {
            GroupState::Online => Tint::Good,
            GroupState::Pending => Tint::Warn,
            GroupState::Offline if g.wanted == Wanted::Offline => Tint::Plain,
            GroupState::Offline | GroupState::PartialOnline | GroupState::Failed => Tint::Bad,
        };
        let state = match (&g.moving_to, g.wanted) {
            (Some(to), _) => format!("{}, moves to {to}", g.state),
            (None, Wanted::Offline) if g.state == GroupState::Offline => {
                "offline, as wanted".into()
            }
            _ => g.state.to_string(),
        };
        let serves = match (g.serves, g.wanted) {
            (true, _) if g.unwell => ("unsure", Tint::Warn),
            (true, _) => ("yes", Tint::Good),
            (false, Wanted::Offline) => ("no", Tint::Plain),
            (false, Wanted::Online) => ("NO", Tint::Bad),
        };
        let grade = g.verdict.as_ref().map(|verdict| verdict.grade);
        let grade_tint = match grade {
            Some(Grade::WouldFail) => Tint::Bad,
            Some(Grade::Doubtful) => Tint::Warn,
            _ => Tint::Good,
        };
        table.tinted(&[
            (&g.name, Tint::Strong),
            (&state, tint),
            (g.owner.as_deref().or(g.instances.as_deref()).unwrap_or(""), Tint::Plain),
            (&names(&g.addresses), Tint::Plain),
            serves,
            (&grade.map(|grade| grade.to_string()).unwrap_or_default(), grade_tint),
            (&resources(g), Tint::Plain),
        ]);
    }
    table.render_on(screen, 0) + &more(hidden, "groups", screen)
}

/// The evidence of each verdict, the worst first; then each failover time with its reason, the longest first.
fn failovers(groups: &[GroupLine], now_us: u64, screen: Screen) -> String {
    let mut reasons: BTreeMap<(Grade, String), Vec<String>> = BTreeMap::new();
    let mut times: BTreeMap<(u64, String), Vec<String>> = BTreeMap::new();
    for group in groups {
        let Some(verdict) = &group.verdict else { continue };
        let evidence = verdict.evidence.first().map(|evidence| verdict::dated(evidence, now_us));
        let reason =
            format!("{} {}: {}", verdict.grade, verdict.scenario, evidence.unwrap_or_default());
        reasons.entry((verdict.grade, reason)).or_default().push(group.name.clone());
        if let Some(time) = group.failover.as_ref()
            && verdict.grade != Grade::WouldFail
        {
            times.entry((time.ms, time.to_string())).or_default().push(group.name.clone());
        }
    }
    let most = screen.size.map_or(usize::MAX, |_| LINES_MAX);
    let reasons = reasons
        .iter()
        .rev()
        .take(most)
        .map(|((_, why), all)| format!("Verdict of {}: {why}", names(all)));
    let times = times
        .iter()
        .rev()
        .take(most)
        .map(|((_, time), all)| format!("Failover of {}: {time}", names(all)));
    let lines = reasons.chain(times).flat_map(|text| wrapped(&clean(&text), screen));
    lines.map(|line| format!("{}\n", screen.paint(Tint::Faint, &line))).collect()
}

fn mirrors(mirrors: &[MirrorStatus], screen: Screen, rows: Option<usize>) -> String {
    let mut table = Table::new(&["MIRROR", "STATE", "UP TO DATE", "GROUP"]);
    let (shown, hidden) = fitting(mirrors, rows, |m| m.health == Health::InSync);
    for m in shown {
        let tint = match m.health {
            Health::InSync => Tint::Good,
            Health::New | Health::Syncing | Health::Degraded => Tint::Warn,
            Health::Differing | Health::Diverged | Health::Unavailable => Tint::Bad,
        };
        let good: Vec<String> =
            m.copies.iter().filter(|c| c.good && !c.in_doubt).map(|c| c.node.clone()).collect();
        table.tinted(&[
            (&m.name, Tint::Strong),
            (&m.summary, tint),
            (&names(&good), Tint::Plain),
            (m.group.as_deref().unwrap_or(""), Tint::Plain),
        ]);
    }
    table.render_on(screen, 0) + &more(hidden, "mirrored disks", screen)
}

/// "3 online", or how many of how many and what the others are.
fn resources(g: &GroupLine) -> String {
    let online = g.resources - g.not_online.len();
    if g.resources == 0 {
        return "none".into();
    }
    if g.not_online.is_empty() {
        let details =
            if g.details.is_empty() { String::new() } else { format!("; {}", names(&g.details)) };
        return format!("{online} online{details}");
    }
    if g.state == GroupState::Offline && g.wanted == Wanted::Offline {
        return format!("{}", g.resources);
    }
    let others: Vec<String> =
        g.not_online.iter().map(|(r, state)| format!("{r} {state}")).collect();
    format!("{online} of {} online: {}", g.resources, names(&others))
}

fn quorum(q: &QuorumLine, screen: Screen) -> String {
    let kind = q.kind.map_or_else(|| "unknown".to_owned(), |k| k.to_string());
    let votes = format!("{} of {} votes, {} needed", q.have, q.total, q.needed);
    let heading = screen.paint(Tint::Strong, "Quorum");
    if let Some(pair) = &q.pair {
        let (lost, tint) = if q.holds {
            ("", if q.critical.is_empty() { Tint::Good } else { Tint::Warn })
        } else {
            ("LOST; ", Tint::Bad)
        };
        let text = screen.paint(tint, &clean(&format!("{lost}{pair}")));
        return format!("{heading} without a witness: {text}\n");
    }
    let (rest, tint) = if !q.holds {
        ("LOST".to_owned(), Tint::Bad)
    } else if q.critical.is_empty() {
        let witness = q.kind.is_some_and(|kind| kind.has_witness());
        let voters = if witness { "one of nodes and witness" } else { "one node" };
        (format!("any {voters} may fail"), Tint::Good)
    } else {
        let critical: Vec<String> = q.critical.iter().map(|v| voter(v)).collect();
        (format!("lost with the loss of {}", critical.join(" or ")), Tint::Warn)
    };
    format!("{heading} {kind}: {votes}; {}\n", screen.paint(tint, &clean(&rest)))
}

fn voter(name: &str) -> String {
    if name == "(witness)" { "the witness".into() } else { format!("node {name}") }
}

/// Names in a cell, the first few of many.
fn names(all: &[String]) -> String {
    let shown = all.iter().take(NAMES_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// As many as fit, those that are not well before the others; and how many are left out.
fn fitting<T>(all: &[T], rows: Option<usize>, well: impl Fn(&T) -> bool) -> (Vec<&T>, usize) {
    let mut shown: Vec<&T> = all.iter().collect();
    shown.sort_by_key(|item| well(item));
    let rows = rows.unwrap_or(usize::MAX);
    let hidden = shown.len().saturating_sub(rows);
    shown.truncate(rows);
    (shown, hidden)
}

fn more(hidden: usize, what: &str, screen: Screen) -> String {
    match hidden {
        0 => String::new(),
        _ => screen.paint(Tint::Faint, &format!("and {hidden} more {what}")) + "\n",
    }
}

#[cfg(test)]
mod tests;

//! The status of mirrored disks: combines the record, the nodes' reports and which nodes are up
//! into one assessment, without the secret.
//!
//! The core fills it in for `status`. All code that displays a mirror takes its wording from here.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::NodeId;

use crate::mirror::{CopyState, Good, Mirror, MirrorRecord, Replica, Report};

/// A thin pool that is fuller than this, in percent, is soon full.
pub const POOL_FULL: f64 = 90.0;

/// Begins the clause of [`crate::api::GroupStatus::because`] that says why a drain waits.
pub const STAYS: &str = "it cannot go yet to node";

/// The state of a mirror. With `in-sync`, each write goes to both copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// The copies have not met yet.
    New,
    InSync,
    /// Each write goes to both copies, but `disk verify` has found blocks that differ.
    Differing,
    /// One copy is up to date, and the other gets what it lacks.
    Syncing,
    /// Only one copy is up to date, or the two do not reach each other.
    Degraded,
    /// Each copy has changes that the other lacks. `disk choose` decides between them.
    Diverged,
    /// No up-to-date copy can be used, so the disk's group waits.
    Unavailable,
}

/// One mirrored disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MirrorStatus {
    pub name: String,
    pub health: Health,
    /// The health in a few words, for people.
    pub summary: String,
    /// The size that applications get; 0 while that is not known.
    pub bytes: u64,
    /// The limit of a resynchronisation, in bytes a second.
    pub rate_bytes: u64,
    /// DRBD's device on both nodes.
    pub device: String,
    /// Since when the same copies are up to date, in seconds since 1970.
    pub since_s: u64,
    /// What a resynchronisation has still to copy.
    pub to_go_bytes: Option<u64>,
    /// How long a resynchronisation still takes at its present speed.
    pub to_go_s: Option<u64>,
    /// The file system that is still to be made.
    pub blank: Option<String>,
    /// The resource that uses it, and its group.
    pub resource: Option<String>,
    pub group: Option<String>,
    /// No copy counts as up to date since a forced quorum or a restore, until the two have met.
    #[serde(default)]
    pub reset: bool,
    /// How long a copy in doubt waits for the other. None: without a limit.
    #[serde(default)]
    pub wait_s: Option<u64>,
    /// Always two.
    pub copies: Vec<CopyStatus>,
}

/// One copy of a mirror. While its node is down, the fields are as that node last reported them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CopyStatus {
    pub node: String,
    /// Its node is a member.
    pub up: bool,
    /// The path of its volume there.
    pub volume: String,
    pub address: SocketAddr,
    /// The copy is up to date: it has every write that was acknowledged.
    pub good: bool,
    /// None: its node has not reported yet, or is `silent`.
    pub state: Option<CopyState>,
    pub trouble: Option<String>,
    /// Applications of its node write to it.
    pub primary: bool,
    /// No resynchronisation has overwritten a part of it.
    pub whole: bool,
    /// What is known to differ from the other copy.
    pub differing_bytes: u64,
    /// When it was last written to while apart from the other; seconds since 1970.
    pub written_s: Option<u64>,
    /// `disk verify` is under way.
    pub comparing: bool,
    /// It may lack the last writes before a crash, and waits for the other copy.
    #[serde(default)]
    pub in_doubt: bool,
    /// `wolfpack-mirror` does not answer on its node.
    #[serde(default)]
    pub silent: bool,
    /// What puts it at risk, though it works.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Its volume has a volatile write cache.
    #[serde(default)]
    pub write_cache: bool,
}

impl CopyStatus {
    /// Its volume has failed or cannot be had.
    #[must_use]
    pub const fn is_broken(&self) -> bool {
        matches!(self.state, Some(CopyState::Failed | CopyState::Missing))
    }

    /// Applications could use it now.
    #[must_use]
    pub const fn serves(&self) -> bool {
        let usable = !self.is_broken() && !self.in_doubt && (self.primary || !self.silent);
        self.up && self.good && usable
    }

    /// What it is doing, in a few words.
    #[must_use]
    pub const fn doing(&self) -> &'static str {
        match self.state {
            _ if !self.up => "its node is down",
            None if self.silent => "wolfpack-mirror does not answer there",
            None => "its node has not reported",
            Some(CopyState::Starting) => "its volume is being prepared",
            Some(CopyState::Missing) => "its volume cannot be used",
            Some(CopyState::Failed) => "its volume has failed",
            Some(CopyState::Alone) if self.in_doubt => {
                "it may lack the last writes before a crash, and waits for the other copy"
            }
            Some(CopyState::Alone) => "it does not reach the other copy",
            Some(CopyState::Diverged) => "it has diverged from the other copy",
            Some(CopyState::Sending) => "it sends what the other copy lacks",
            Some(CopyState::Receiving) => "it gets what it lacks",
            Some(CopyState::InSync) => "it is in sync",
        }
    }
}

impl MirrorStatus {
    /// Without its user. `name`: of a node; `up`: whether that is a member.
    #[must_use]
    pub fn of(
        mirror: &Mirror,
        name: impl Fn(NodeId) -> String,
        up: impl Fn(NodeId) -> bool,
    ) -> Self {
        let copy = |(copy, report): (&Replica, &Option<Report>)| {
            let said = report.clone().unwrap_or_default();
            CopyStatus {
                node: name(copy.node),
                up: up(copy.node),
                volume: copy.volume.path(&mirror.name),
                address: copy.address,
                good: mirror.standing.good.has(copy.node),
                state: report.as_ref().filter(|r| !r.silent).map(|r| r.state),
                trouble: said.trouble.filter(|_| !said.silent),
                primary: said.primary,
                whole: said.whole,
                differing_bytes: said.differing_bytes,
                written_s: said.written_s,
                comparing: said.comparing,
                in_doubt: said.in_doubt,
                silent: said.silent,
                warnings: said.warnings,
                write_cache: said.write_cache,
            }
        };
        let copies: Vec<_> = mirror.plan.copies.iter().zip(&mirror.reports).map(copy).collect();
        let health = health(&mirror.standing, &copies);
        let left = if health == Health::Syncing { to_go(mirror) } else { None };
        let reported = mirror.reports.iter().flatten().map(|r| r.bytes).max().filter(|&b| b > 0);
        let mut status = Self {
            name: mirror.name.clone(),
            health,
            summary: String::new(),
            bytes: reported.unwrap_or(mirror.plan.bytes),
            rate_bytes: mirror.plan.rate_bytes,
            device: format!("/dev/drbd{}", mirror.plan.minor),
            since_s: mirror.standing.since_s,
            to_go_bytes: left.map(|(bytes, _)| bytes),
            to_go_s: left.and_then(|(_, seconds)| seconds),
            blank: mirror.blank.clone(),
            resource: None,
            group: None,
            reset: mirror.standing.reset,
            wait_s: mirror.plan.wait_s,
            copies,
        };
        status.summary = status.summarised();
        status
    }

    fn summarised(&self) -> String {
        let good = self.copies.iter().filter(|c| c.good).count();
        match self.health {
            Health::New => "being set up".into(),
            Health::InSync if self.copies.iter().any(|c| c.comparing) => {
                "in sync, being compared".into()
            }
            Health::InSync => "in sync".into(),
            Health::Differing => format!("the copies differ in {}", size(self.differing_bytes())),
            Health::Syncing if self.to_go_bytes == Some(0) => "synchronising".into(),
            Health::Syncing => left_in_words(self.to_go_bytes.unwrap_or(0), self.to_go_s),
            Health::Degraded if good == 1 => "only one copy is good".into(),
            Health::Degraded if let Some(copy) = self.copies.iter().find(|c| c.up && c.silent) => {
                format!("wolfpack-mirror does not answer on '{}'", copy.node)
            }
            Health::Degraded => "the copies are not connected".into(),
            Health::Diverged => "the copies have diverged".into(),
            Health::Unavailable => "no up-to-date copy is available".into(),
        }
    }

    /// The most that a copy knows to differ.
    #[must_use]
    pub fn differing_bytes(&self) -> u64 {
        self.copies.iter().map(|c| c.differing_bytes).max().unwrap_or(0)
    }

    /// The copy without which the data could not be had now.
    #[must_use]
    pub fn last_copy(&self) -> Option<&CopyStatus> {
        let mut serving = self.copies.iter().filter(|c| c.serves());
        serving.next().filter(|_| serving.next().is_none())
    }
}

fn health(record: &MirrorRecord, copies: &[CopyStatus]) -> Health {
    let any = |state| copies.iter().any(|c| c.up && c.state == Some(state));
    let all_up = copies.iter().all(|c| c.up && !c.is_broken());
    if any(CopyState::Diverged) {
        Health::Diverged
    } else if record.good == Good::New && !record.reset {
        Health::New
    } else if !copies.iter().any(CopyStatus::serves) {
        Health::Unavailable
    } else if all_up && (any(CopyState::Sending) || any(CopyState::Receiving)) {
        Health::Syncing
    } else if !copies.iter().all(|c| c.serves() && c.state == Some(CopyState::InSync)) {
        Health::Degraded
    } else if copies.iter().any(|c| c.differing_bytes > 0) {
        Health::Differing
    } else {
        Health::InSync
    }
}

/// The bytes that a resynchronisation has still to copy, and the seconds for that; none without one.
#[must_use]
pub fn to_go(mirror: &Mirror) -> Option<(u64, Option<u64>)> {
    let of = |state| mirror.reports.iter().flatten().find(|r| r.state == state);
    let report = of(CopyState::Receiving).or_else(|| of(CopyState::Sending))?;
    let bytes = report.differing_bytes;
    Some((bytes, (report.bytes_per_s > 0).then(|| bytes.div_ceil(report.bytes_per_s))))
}

/// `31.0 GiB to go (6 minutes)`.
#[must_use]
pub fn left_in_words(bytes: u64, seconds: Option<u64>) -> String {
    let time = match seconds {
        None => String::new(),
        Some(0..60) => " (less than a minute)".into(),
        Some(60..90) => " (1 minute)".into(),
        Some(s @ 90..7200) => format!(" ({} minutes)", (s + 30) / 60),
        Some(s) => format!(" ({} hours)", s / 3600 + s % 3600 / 1800),
    };
    format!("{} to go{time}", size(bytes))
}

/// Bytes in the unit that says most: `1.5 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    const UNITS: [(&str, u64); 4] =
        [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match UNITS.into_iter().find(|(_, of)| bytes >= *of) {
        Some((unit, of)) => format!("{}.{} {unit}", bytes / of, (bytes % of) * 10 / of),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::{MINOR_FIRST, Origin, Plan, Volume};

    #[test]
    fn record_reports_and_members_make_one_judgement() {
        use CopyState::{Alone, Diverged, Failed, InSync, Receiving, Sending};
        let node = |n| NodeId::new(n).unwrap();
        let copy = |n: u8| Replica {
            node: node(n),
            volume: Volume::Lvm { group: "vg0".into(), pool: None },
            address: SocketAddr::from(([10, 0, 0, n], 7400)),
            id: n.into(),
            origin: Origin::New,
        };
        let secret = "5e".repeat(16);
        let judged = |good, states: [CopyState; 2], differing_bytes, up: &[u8]| {
            let report = |state| {
                Some(Report { state, differing_bytes, bytes_per_s: 90 << 20, ..Report::default() })
            };
            let plan = Plan {
                minor: MINOR_FIRST,
                bytes: 100 << 30,
                rate_bytes: 100 << 20,
                secret: secret.clone().into(),
                copies: [copy(1), copy(2)],
                comparisons: 0,
                wait_s: None,
                fill_bytes: None,
            };
            let standing = MirrorRecord::new(1, good, 5);
            let (name, reports) = ("data".into(), states.map(report));
            let mirror = Mirror { name, plan, standing, blank: None, reports };
            let status = MirrorStatus::of(&mirror, |n| format!("n{n}"), |n| up.contains(&n.get()));
            assert!(!serde_json::to_string(&status).unwrap().contains(&secret));
            status.summary
        };
        let first = Good::Only(node(1));
        for (good, states, differing, up, said) in [
            (Good::New, [Alone, Alone], 0, &[1, 2][..], "being set up"),
            (Good::Both, [InSync, InSync], 0, &[1, 2], "in sync"),
            (Good::Both, [InSync, InSync], 8192, &[1, 2], "the copies differ in 8.0 KiB"),
            (Good::Both, [InSync, InSync], 0, &[1], "the copies are not connected"),
            (first, [Sending, Receiving], 31 << 30, &[1, 2], "31.0 GiB to go (6 minutes)"),
            (first, [Sending, Receiving], 0, &[1, 2], "synchronising"),
            // What a node said before it was lost is no progress.
            (first, [Alone, Receiving], 31 << 30, &[1], "only one copy is good"),
            (first, [InSync, Alone], 0, &[2], "no up-to-date copy is available"),
            (first, [Failed, Alone], 0, &[1, 2], "no up-to-date copy is available"),
            (first, [Diverged, Alone], 0, &[1, 2], "the copies have diverged"),
        ] {
            assert_eq!(judged(good, states, differing, up), said);
        }
        assert!(left_in_words(u64::MAX, Some(u64::MAX)).ends_with("hours)"));
    }
}

//! Compares a copy's timelines and position with the primary's: the evidence for a rebuild (R6).

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result};

use super::Postgresql;
use crate::engine::{Finding, LOOK, field, number};
use crate::process::output;

const SEGMENT_NAME_BYTES: usize = 24;
const REPLAYED: &str = "SELECT concat_ws(E'\\n', 'replayed:' || pg_last_wal_replay_lsn(), \
    'received:' || pg_last_wal_receive_lsn(), 'paused:' || pg_is_wal_replay_paused())";

/// A timeline, and a position in the log.
type Point = (u64, u64);

#[derive(Debug)]
struct History {
    /// Where each timeline before the newest has ended.
    forks: Vec<Point>,
    newest: u64,
    /// How far the data is. A copy may know of a timeline that it has not reached.
    end: Point,
}

fn position(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    Some(hexadecimal(high)? << 32 | hexadecimal(low)?)
}

fn hexadecimal(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

fn forks(file: &str) -> Vec<Point> {
    let fork = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse().ok()?, position(words.next()?)?))
    };
    file.lines().filter_map(fork).collect()
}

fn judge(copy: &History, primary: &History) -> Finding {
    let (timeline, end) = copy.end;
    let fork = |of: u64| primary.forks.iter().find(|fork| fork.0 == of).map(|fork| fork.1);
    let is_ancestor = primary.forks.starts_with(&copy.forks)
        && (copy.newest == primary.newest || fork(copy.newest).is_some());
    match fork(timeline) {
        // Every promotion takes a higher number, so this primary has been set back.
        _ if timeline > primary.newest => Finding::Ahead,
        _ if !is_ancestor => Finding::Diverged,
        Some(fork) if end > fork => Finding::Diverged,
        None if timeline != primary.newest => Finding::Diverged,
        None if end > primary.end.1 => Finding::Ahead,
        _ => Finding::Unknown,
    }
}

impl Postgresql<'_> {
    pub(super) fn compare(&mut self, source: SocketAddr, runs: bool) -> Result<Finding> {
        // A standby answers only once it is consistent.
        let state = runs.then(|| self.sql(REPLAYED, LOOK).ok()).flatten().unwrap_or_default();
        let control = self.control()?;
        let replayed = position(field(&state, "replayed"));
        let copy = self
            .own_history(&control, replayed)
            .context("its control file or history is unreadable")?;
        let finding = judge(&copy, &self.history_of(source)?);
        // A gap does not make a server exit, and a paused one has not tried its archive.
        if finding != Finding::Unknown || !runs || field(&state, "paused") == "true" {
            return Ok(finding);
        }
        // After a rewind the control file is the primary's, until the server has found its first record.
        let label =
            fs::read_to_string(self.site.properties.data.join("backup_label")).unwrap_or_default();
        let start = field(&label, "START WAL LOCATION").split(' ').next().and_then(position);
        let redo = start.or_else(|| position(field(&control, "Latest checkpoint's REDO location")));
        let next = replayed.max(position(field(&state, "received"))).or(redo);
        let bytes = number(&control, "Bytes per WAL segment");
        let segment = next.and_then(|next| {
            Some(format!("{:08X}{:08X}", next >> 32, (next & 0xFFFF_FFFF).checked_div(bytes)?))
        });
        Ok(match segment {
            Some(segment) if self.has_removed(source, &segment)? => Finding::Gap,
            _ => Finding::Unknown,
        })
    }

    fn own_history(&self, control: &str, replayed: Option<u64>) -> Option<History> {
        let timeline = number(control, "Latest checkpoint's TimeLineID")
            .max(number(control, "Min recovery ending loc's timeline"));
        // This is where the record begins; the other positions are ends.
        let checkpoint = position(field(control, "Latest checkpoint location"))? + 1;
        let least = position(field(control, "Minimum recovery ending location"))?;
        let end = (timeline, checkpoint.max(least).max(replayed.unwrap_or_default()));
        let files = self.list("pg_wal");
        let known = files.iter().filter_map(|name| hexadecimal(name.strip_suffix(".history")?));
        let Some(newest) = known.max() else {
            return Some(History { forks: Vec::new(), newest: timeline, end });
        };
        let file = fs::read(self.site.properties.data.join(format!("pg_wal/{newest:08X}.history")))
            .ok()?;
        // The control file of a running server lags a change of timeline, whose segments it gets only by following.
        let segments =
            files.iter().filter(|name| name.len() == SEGMENT_NAME_BYTES && replayed.is_some());
        let followed =
            segments.filter_map(|name| hexadecimal(name.get(..8)?)).filter(|&of| of <= newest);
        let end = (followed.fold(timeline, u64::max), end.1);
        Some(History { forks: forks(&String::from_utf8_lossy(&file)), newest, end })
    }

    fn history_of(&self, source: SocketAddr) -> Result<History> {
        let identity = output(self.replication(source, "IDENTIFY_SYSTEM"))?;
        let point = |row: &str| {
            let mut columns = row.split('|').skip(1);
            Some((columns.next()?.parse().ok()?, position(columns.next()?)?))
        };
        let end: Point =
            identity.lines().find_map(point).context("the primary names no timeline")?;
        // The first timeline has no such file.
        if end.0 == 1 {
            return Ok(History { forks: Vec::new(), newest: 1, end });
        }
        let row = output(self.replication(source, &format!("TIMELINE_HISTORY {}", end.0)))?;
        let forks = forks(row.split_once('|').unwrap_or_default().1);
        let history = History { forks, newest: end.0, end };
        Some(history)
            .filter(|history| !history.forks.is_empty())
            .context("the primary's history is unreadable")
    }

    /// The name is without its timeline. Older segments prove nothing: they may wait for the archive.
    fn has_removed(&self, source: SocketAddr, segment: &str) -> Result<bool> {
        let query = format!(
            "SELECT 'removed:' || (min(segment) > '{segment}') FROM (SELECT substr(name, 9) COLLATE \"C\" \
             FROM pg_ls_dir('pg_wal', false, false) name WHERE name ~ '^[0-9A-F]{{24}}$') log (segment) \
             WHERE segment >= '{segment}'"
        );
        let row = output(self.tool("psql", &["-XwAt", "-c", &query, &self.remote(source)]))?;
        Ok(field(&row, "removed") == "true")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_outside_the_primarys_history_has_diverged() {
        let file =
            "1\t0/64\tno recovery target specified\n\n2\t0/C8\tbefore 2026-01-01 10:00:00+00\n";
        let primary = History { forks: forks(file), newest: 4, end: (4, 300) };
        let (first, both) = (&[(1, 100)][..], &[(1, 100), (2, 200)][..]);
        for (forks, newest, end, expected) in [
            (&[][..], 1, (1, 100), Finding::Unknown),
            (first, 2, (2, 200), Finding::Unknown),
            (first, 2, (2, 201), Finding::Diverged),
            (both, 4, (2, 201), Finding::Diverged),
            (both, 4, (4, 300), Finding::Unknown),
            (both, 4, (4, 301), Finding::Ahead),
            (&[(1, 100), (2, 200), (4, 250)], 5, (5, 260), Finding::Ahead),
            // An abandoned timeline, and one whose number was taken twice.
            (both, 3, (3, 210), Finding::Diverged),
            (&[(1, 100), (2, 190)], 4, (4, 250), Finding::Diverged),
        ] {
            let copy = History { forks: forks.into(), newest, end };
            assert_eq!(judge(&copy, &primary), expected, "{copy:?}");
        }
    }
}

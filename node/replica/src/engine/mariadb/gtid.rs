//! Reads the position of a MariaDB server from its GTIDs, which are `DOMAIN-SERVER-NUMBER`. Pure.

use std::collections::BTreeMap;

use wolfpack_replica::comparison::{Mark, Position};

use crate::engine::{field, number};

pub(super) const STATE: &str = "SELECT @@gtid_binlog_state AS logged, @@gtid_slave_pos AS applied";

fn marks<'a>(state: &'a str, name: &str) -> impl Iterator<Item = Mark> + use<'a> {
    field(state, name).split(',').filter_map(|gtid| {
        let (sequence, number) = gtid.trim().rsplit_once('-')?;
        Some((sequence.into(), number.parse().ok()?))
    })
}

fn domain(sequence: &str) -> String {
    sequence.split('-').next().unwrap_or_default().into()
}

/// The relay log is lost to an error, and deleted when both threads start again.
fn can_apply(state: &str) -> bool {
    let runs = |thread: &&str| !["", "No"].contains(&field(state, thread));
    number(state, "Last_SQL_Errno") == 0
        && ["Slave_IO_Running", "Slave_SQL_Running"].iter().any(runs)
}

pub(super) fn position(state: &str) -> Position {
    let received = marks(state, "Gtid_IO_Pos").filter(|_| can_apply(state));
    let applied = marks(state, "applied").chain(received);
    let mut earlier: Vec<_> = applied.chain(marks(state, "logged")).collect();
    // Of two GTIDs with one number, the logged one stays last: that is a write on a standby.
    earlier.sort_by_key(|(_, number)| *number);
    let last = BTreeMap::from_iter(earlier.iter().map(|mark| (domain(&mark.0), mark.clone())));
    Position { last: last.into_values().collect(), earlier, is_estimate: false }
}

/// How many transactions a standby has received, and how many it has applied.
pub(super) fn replay(state: &str) -> (u64, u64) {
    let sum = |name| marks(state, name).map(|(_, number)| number).fold(0, u64::saturating_add);
    (sum("Gtid_IO_Pos"), sum("applied"))
}

/// The transactions that this server has itself written.
pub(super) fn own_writes(state: &str, server: u8) -> Vec<Mark> {
    let ending = format!("-{server}");
    marks(state, "logged").filter(|(sequence, _)| sequence.ends_with(&ending)).collect()
}

/// Whether the primary's log has overtaken these writes of a standby, so that they are the primary's too.
pub(super) fn are_replicated(state: &str, former: &[Mark]) -> bool {
    former.iter().all(|(sequence, number)| {
        marks(state, "applied").any(|own| domain(&own.0) == domain(sequence) && own.1 >= *number)
    })
}

/// Whether the events of this server in the output of `SHOW BINLOG EVENTS` have changed no data, and include
/// its newest ones.
pub(super) fn are_harmless(events: &str, server: u8, newest: &[Mark]) -> bool {
    let own = events.split("*************************** ").filter(|event| {
        number(event, "Server_id") == u64::from(server)
            && !["Binlog_checkpoint", "Gtid_list"].contains(&field(event, "Event_type"))
    });
    let mut seen = Vec::new();
    for event in own {
        let info = field(event, "Info").to_ascii_uppercase();
        let statement = info.strip_prefix("USE `").and_then(|rest| rest.split_once("`; "));
        let statement = statement.map_or(&*info, |(_, statement)| statement);
        match field(event, "Event_type") {
            "Gtid" => seen.extend(info.split(' ').map(str::to_owned)),
            "Query"
                if ["FLUSH ", "ANALYZE TABLE ", "OPTIMIZE TABLE "]
                    .iter()
                    .any(|it| statement.starts_with(it)) => {}
            _ => return false,
        }
    }
    newest.iter().all(|(sequence, number)| seen.contains(&format!("{sequence}-{number}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_log_counts_only_while_it_can_be_applied() {
        let of = |more: &str| {
            position(&format!(
                "{more}\nlogged: 0-2-4,0-1-7,5-1-2\napplied: 0-1-7\nGtid_IO_Pos: 0-1-9"
            ))
        };
        let (running, stopped) = (of("Slave_IO_Running: Connecting"), of("Slave_IO_Running: No"));
        assert_eq!(running.last, [("0-1".into(), 9), ("5-1".into(), 2)]);
        assert!(running.contains(&stopped) && !stopped.contains(&running));
        assert_eq!(of("Slave_IO_Running: Yes\nLast_SQL_Errno: 1062"), stopped);
        // A clone knows only the newest GTIDs.
        assert!(position("applied: 0-1-7,5-1-2").contains(&stopped));
        assert!(position("logged: 0-1-7,0-2-8\napplied: 0-1-7").exceeds(&running));
    }

    #[test]
    fn only_upkeep_on_a_standby_is_harmless() {
        let event = |server: u8, kind: &str, info: &str| {
            let stars = "*".repeat(27);
            format!(
                "{stars} 1. row {stars}\nEvent_type: {kind}\nServer_id: {server}\nInfo: {info}\n"
            )
        };
        let before = event(1, "Write_rows_v1", "") + &event(2, "Gtid", "GTID 0-2-8");
        for (statement, newest, expected) in [
            ("use `app`; flush privileges", 8, true),
            ("ANALYZE TABLE t", 8, true),
            ("FLUSH PRIVILEGES", 9, false),
            ("DROP TABLE t", 8, false),
        ] {
            let events = before.clone() + &event(2, "Query", statement);
            assert_eq!(
                are_harmless(&events, 2, &[("0-2".into(), newest)]),
                expected,
                "{statement}"
            );
        }
    }
}

//! What is wanted of the network driver, and whether the figures of a run meet it: by how much, or
//! missed by how much. Pure.

use std::fmt::Write as _;

use serde::Serialize;

use super::Report;
use super::idle::{IdleRow, Side};
use super::messages::MessageRow;
use super::power::PowerRow;
use super::stress::{CrowdRow, FloodRow, SuspicionRow};

/// A flood that its sender could not make is judged by what a datagram costs.
const FLOOD_RATE_MIN: f64 = 190_000.0;

/// One want.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Verdict {
    want: String,
    measured: String,
    met: bool,
    /// By what part of the limit it is met or missed.
    by_percent: f64,
}

impl Verdict {
    /// A figure that must not exceed a limit.
    fn at_most(want: &str, measured: String, figure: f64, limit: f64) -> Self {
        let by_percent = (figure - limit).abs() / limit * 100.0;
        Self { want: want.to_owned(), measured, met: figure <= limit, by_percent }
    }

    /// A number of what must not happen at all.
    fn none(want: &str, measured: String, count: u64) -> Self {
        Self { want: want.to_owned(), measured, met: count == 0, by_percent: 0.0 }
    }

    fn in_words(&self) -> String {
        match (self.met, self.by_percent) {
            (true, 0.0) => "met".to_owned(),
            (true, by) => format!("met by {by:.0} %"),
            (false, 0.0) => "MISSED".to_owned(),
            (false, by) => format!("MISSED by {by:.0} %"),
        }
    }
}

/// All wants of which there are figures.
pub(crate) fn judge(report: &Report) -> Vec<Verdict> {
    let mut all = idle(&report.idle);
    all.extend(messages(&report.messages));
    all.extend(suspicions(&report.suspicions));
    all.extend(report.flood.iter().flat_map(flood));
    all.extend(report.crowd.iter().map(crowd));
    all.extend(report.power.iter().filter_map(power));
    all
}

/// The worst of some ratios, with the row that it is of.
fn worst<'a, T>(
    rows: impl Iterator<Item = &'a T>,
    ratio: impl Fn(&T) -> f64,
) -> Option<(&'a T, f64)> {
    rows.map(|row| (row, ratio(row))).max_by(|a, b| a.1.total_cmp(&b.1))
}

fn idle(rows: &[IdleRow]) -> Vec<Verdict> {
    let mut all = Vec::new();
    let both = |row: &IdleRow| Some((row.ours?, row.corosync?));
    let ratio = |of: fn(Side) -> f64| {
        move |row: &IdleRow| both(row).map_or(f64::INFINITY, |(a, b)| of(a) / of(b))
    };
    for (detection_ms, limit) in [(6300, 1.0), (145, 0.2)] {
        let of_these = rows.iter().filter(|row| row.detection_ms == detection_ms);
        if let Some((row, cpu)) = worst(of_these, ratio(|s| s.cpu_percent)) {
            let want = format!(
                "idle, silence reported within {detection_ms} ms: processor time <= {limit} x Corosync"
            );
            let measured = format!("at worst {cpu:.2} x, {} nodes", row.nodes);
            all.push(Verdict::at_most(&want, measured, cpu, limit));
        }
    }
    if let Some((row, memory)) = worst(rows.iter(), ratio(|s| s.rss_mb)) {
        let measured = format!("at worst {memory:.2} x, {} nodes", row.nodes);
        all.push(Verdict::at_most("resident memory <= 0.2 x Corosync", measured, memory, 0.2));
    }
    all
}

/// What is wanted of a row of messages, and the ratio to Corosync that shows it.
type MessageWant = (&'static str, fn(&MessageRow) -> f64);

fn messages(rows: &[MessageRow]) -> Vec<Verdict> {
    let wants: [MessageWant; 3] = [
        ("messages to all: rate >= Corosync (theirs / ours <= 1)", |row| {
            row.corosync.per_second / row.ours.per_second
        }),
        ("round trip back to back: median <= 1 x Corosync", |row| {
            row.ours.p50_us[0] / row.corosync.p50_us[0]
        }),
        ("round trip after 50 ms idle: median <= 1 x Corosync", |row| {
            row.ours.p50_us[1] / row.corosync.p50_us[1]
        }),
    ];
    let judge = |(want, ratio): MessageWant| {
        let (row, ratio) = worst(rows.iter(), ratio)?;
        let measured = format!("at worst {ratio:.2}, {} nodes, {} bytes", row.nodes, row.bytes);
        Some(Verdict::at_most(want, measured, ratio, 1.0))
    };
    wants.into_iter().filter_map(judge).collect()
}

fn suspicions(rows: &[SuspicionRow]) -> Vec<Verdict> {
    let ours = || rows.iter().filter(|row| row.ours);
    let mut all = Vec::new();
    for realtime in [true, false] {
        let of_these = || ours().filter(|row| row.realtime == realtime);
        if of_these().next().is_none() {
            continue;
        }
        // Without real time an alarm is forgiven where the service had refused or warned before.
        let counts = |row: &&SuspicionRow| realtime || row.before.is_empty();
        let alarms = of_these().filter(counts).map(|row| row.false_alarms).sum();
        let named: Vec<String> = of_these()
            .filter(|row| row.false_alarms > 0)
            .map(|row| format!("{}: {} ({})", row.who, row.false_alarms, row.before))
            .collect();
        let named = if named.is_empty() { "none".to_owned() } else { named.join("; ") };
        let want = if realtime {
            "busy machine, real time: no false suspicion in any profile"
        } else {
            "busy machine, no real time: none, or refused or warned about before"
        };
        all.push(Verdict::none(want, named, alarms));
    }
    all
}

fn flood(row: &FloodRow) -> Vec<Verdict> {
    let rate = row.sent_per_second;
    let alarms = Verdict::none(
        "flood of garbage: no false suspicion",
        format!("{} at {rate:.0} datagrams/s", row.false_alarms),
        row.false_alarms,
    );
    let cost = row.driver_cpu_percent;
    let cpu = if rate >= FLOOD_RATE_MIN {
        let measured = format!("{cpu:.1} % at {rate:.0} datagrams/s", cpu = cost);
        Verdict::at_most("flood of 200,000/s: driver <= 60 % of a core", measured, cost, 60.0)
    } else {
        let us = cost / 100.0 * 1e6 / rate;
        let measured = format!("{us:.2} us a datagram; the sender could do {rate:.0}/s only");
        Verdict::at_most("flood: driver < 2 us a datagram", measured, us, 2.0)
    };
    vec![alarms, cpu]
}

fn crowd(row: &CrowdRow) -> Verdict {
    let want = format!("{} daemons' heartbeats: driver <= 5 % of a core", row.daemons);
    let measured = format!("{:.2} % ({})", row.driver_cpu_percent, row.event_loop);
    Verdict::at_most(&want, measured, row.driver_cpu_percent, 5.0)
}

fn power(row: &PowerRow) -> Option<Verdict> {
    row.ours.then(|| {
        let want = format!("power cut to first answer <= 200 ms (median): {}", row.who);
        let measured = format!("{:.0} / {:.0} / {:.0} ms", row.min_ms, row.median_ms, row.max_ms);
        Verdict::at_most(&want, measured, row.median_ms, 200.0)
    })
}

/// The verdicts for people.
pub(crate) fn table(verdicts: &[Verdict]) -> String {
    if verdicts.is_empty() {
        return String::new();
    }
    let mut out = String::from("\n| wanted | measured | verdict |\n|---|---|---|\n");
    for v in verdicts {
        // Writing to a String does not fail.
        let _ = writeln!(out, "| {} | {} | {} |", v.want, v.measured, v.in_words());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(cpu_percent: f64, rss_mb: f64) -> Option<Side> {
        Some(Side { cpu_percent, rss_mb, detected_ms: 0.0 })
    }

    fn row(nodes: u8, detection_ms: u32, ours: f64, corosync: f64) -> IdleRow {
        let (ours, corosync) = (side(ours, 6.0), side(corosync, 80.0));
        IdleRow { nodes, detection_ms, ours, corosync, note: String::new() }
    }

    fn words(verdicts: &[Verdict]) -> Vec<String> {
        verdicts.iter().map(Verdict::in_words).collect()
    }

    #[test]
    fn the_worst_row_decides_and_its_distance_is_said() {
        let rows = [row(2, 6300, 0.1, 0.5), row(2, 145, 0.5, 5.0), row(16, 145, 1.5, 5.0)];
        let all = idle(&rows);
        assert_eq!(words(&all), ["met by 80 %", "MISSED by 50 %", "met by 62 %"]);
        assert!(all[1].measured.contains("0.30 x, 16 nodes"), "{all:?}");
        // A side without figures is no success.
        let lost = [IdleRow { corosync: None, ..row(2, 145, 0.1, 1.0) }];
        assert!(!idle(&lost)[0].met);
    }

    #[test]
    fn an_alarm_without_real_time_is_forgiven_only_after_a_word() {
        let row = |realtime, false_alarms, before: &str| SuspicionRow {
            who: "turbo".into(),
            ours: true,
            realtime,
            false_alarms,
            suspected: 0,
            worst_delay_ms: None,
            before: before.into(),
        };
        let verdict = |rows: &[SuspicionRow]| words(&suspicions(rows));
        assert_eq!(verdict(&[row(true, 0, ""), row(false, 1, "refused")]), ["met", "met"]);
        assert_eq!(verdict(&[row(true, 1, "warned"), row(false, 1, "")]), ["MISSED", "MISSED"]);
    }

    #[test]
    fn a_flood_that_could_not_be_made_is_judged_by_the_datagram() {
        let row = |sent_per_second, driver_cpu_percent| FloodRow {
            sent_per_second,
            driver_cpu_percent,
            false_alarms: 0,
        };
        assert_eq!(words(&flood(&row(200_000.0, 30.0))), ["met", "met by 50 %"]);
        assert_eq!(words(&flood(&row(70_000.0, 28.0))), ["met", "MISSED by 100 %"]);
    }
}

//! Converts the network driver's statistics to the local API's types. Pure.

use wolfpack_admin::api::{DelayStatus, DriverStatus, LatenessStatus, RefusedStatus};
use wolfpack_netdrv::{DELAY_BUCKETS, DriverStats, DropKind};
use wolfpack_types::{Times, micros};

/// What the driver counts, in words; `times` say how late it may run.
pub(crate) fn driver_status(stats: &DriverStats, times: &Times) -> DriverStatus {
    let lateness = stats.delays.iter().enumerate().filter(|&(_, &count)| count > 0);
    let lateness = lateness.map(|(n, &count)| LatenessStatus {
        below_us: (n + 1 < DELAY_BUCKETS).then(|| 1 << n),
        count,
    });
    let refused = DropKind::ALL.into_iter().zip(stats.refused).filter(|&(_, count)| count > 0);
    let refused = refused.map(|(kind, count)| {
        let (kind, meaning) = kind.in_words();
        RefusedStatus { kind: kind.into(), meaning: meaning.into(), count }
    });
    DriverStatus {
        event_loop: stats.event_loop.into(),
        realtime: stats.realtime,
        memory_locked: stats.memory_locked,
        delays: DelayStatus {
            worst_us: micros(stats.recent_worst_delay),
            worst_ever_us: micros(stats.worst_delay),
            allowed_us: micros(times.delay_allowed()),
        },
        lateness: lateness.collect(),
        received: stats.received,
        sent: stats.sent,
        turns: stats.turns,
        refused: refused.collect(),
        networks: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_occurred_is_said_and_the_last_bucket_has_no_end() {
        let mut stats = DriverStats { event_loop: "epoll", received: 7, ..DriverStats::default() };
        stats.delays[0] = 3;
        stats.delays[10] = 2;
        stats.delays[DELAY_BUCKETS - 1] = 1;
        stats.refused[DropKind::Replayed as usize] = 5;
        let status = driver_status(&stats, &Times::STANDARD);
        let late: Vec<_> = status.lateness.iter().map(|l| (l.below_us, l.count)).collect();
        assert_eq!(late, [(Some(1), 3), (Some(1024), 2), (None, 1)]);
        assert_eq!((status.refused.len(), &*status.refused[0].kind), (1, "replayed"));
        assert_eq!(status.refused[0].count, 5);
        assert_eq!(status.delays.allowed_us, 333_333);
    }
}

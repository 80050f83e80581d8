//! Tests of the pause detector: real pauses of this machine, and delay or drift that resembles one.

use super::*;
use crate::pause::PauseWatch;

#[test]
fn delay_is_no_pause_and_a_clock_that_stood_still_is() {
    let mut lab = Lab::new(&[2]);
    let paused =
        |lab: &Lab| lab.notices().iter().any(|n| matches!(n, HeartbeatNotice::Paused { .. }));
    let theirs = |lab: &Lab, ahead: Duration| Instant(lab.now.0 + 77_000_000_000) + ahead;
    for n in 0..50 {
        // The delay varies between 0 and 900 ms.
        let clock = theirs(&lab, Duration::ZERO).before(ms(n * 37 % 900));
        lab.hear_on(A, 2, beat(3, clock));
        lab.pass(ms(100));
    }
    assert!(!paused(&lab));
    // A pause of 400 ms is below L/4 and goes unnoticed. Another 600 ms are detected.
    let clock = theirs(&lab, ms(400));
    lab.hear_on(A, 2, beat(3, clock));
    assert!(!paused(&lab));
    lab.pass(ms(100));
    let clock = theirs(&lab, ms(1000));
    lab.hear_on(A, 2, beat(3, clock));
    assert!(paused(&lab), "{:?}", lab.notices());
    lab.take();
    lab.pass(ms(100));
    let clock = theirs(&lab, ms(1000));
    lab.hear_on(A, 2, beat(3, clock));
    assert!(!paused(&lab), "said once");
}

#[test]
fn heartbeats_that_waited_before_a_frozen_machine_tell_it_of_the_pause() {
    let mut lab = Lab::new(&[2]);
    let theirs = |lab: &Lab, ahead: Duration| Instant(lab.now.0 + 77_000_000_000) + ahead;
    for _ in 0..50 {
        let clock = theirs(&lab, Duration::ZERO);
        lab.hear_on(A, 2, beat(3, clock));
        lab.pass(ms(100));
    }
    // The machine was frozen for two seconds; the peer's heartbeats queued up in its network card.
    for n in 0..20 {
        let clock = theirs(&lab, ms(100) * n);
        lab.hear_on(A, 2, beat(3, clock));
    }
    let paused = |n: &HeartbeatNotice| matches!(n, HeartbeatNotice::Paused { .. });
    assert!(lab.notices().iter().any(paused), "the baseline crept up with them");
}

#[test]
fn a_pause_is_noticed_though_most_of_what_waited_was_lost() {
    let mut lab = Lab::new(&[2]);
    let theirs = |lab: &Lab, ahead: Duration| Instant(lab.now.0 + 77_000_000_000) + ahead;
    for _ in 0..50 {
        let clock = theirs(&lab, Duration::ZERO);
        lab.hear_on(A, 2, beat(3, clock));
        lab.pass(ms(100));
    }
    // The machine was frozen for 700 ms, more than L/4. A heartbeat from the middle of the pause
    // arrives first. It reveals no pause by itself, and must not become the baseline for the next.
    for ahead in [400, 700] {
        let clock = theirs(&lab, ms(ahead));
        lab.hear_on(A, 2, beat(3, clock));
        lab.pass(ms(60));
    }
    let paused = |n: &HeartbeatNotice| matches!(n, HeartbeatNotice::Paused { .. });
    assert!(lab.notices().iter().any(paused), "the baseline rose by the first");
}

#[test]
fn a_pause_is_noticed_just_after_the_lease_has_changed_its_length() {
    let long = Times { misses: 8, ..Times::STANDARD };
    let short = Times { misses: 4, ..long };
    for (before, after, heartbeats) in [(short, long, 4), (short, long, 50), (long, short, 50)] {
        let (mut watch, mut now) = (PauseWatch::new(START, START), START);
        for _ in 0..heartbeats {
            now += before.heartbeat;
            assert_eq!(watch.observe(now, now, &before), None);
        }
        assert!(watch.observe(now, now + after.lease, &after).is_some(), "after {heartbeats}");
    }
}

#[test]
fn after_a_pause_no_earlier_grant_counts() {
    let mut lab = Lab::new(&[2]);
    lab.command(terms(vec![table(&[(1, 1), (2, 1)], 1)], true));
    lab.command(HeartbeatCommand::RegisterGrant { sent: START });
    for _ in 0..20 {
        let heartbeat = acking(3, lab.now, lab.now);
        lab.hear_on(A, 2, heartbeat);
        lab.pass(ms(100));
    }
    assert!(lab.detector.lease_end() > lab.now);
    // The machine was frozen for five seconds; an earlier heartbeat is acknowledged only now.
    let heartbeat = acking(3, lab.now + ms(5000), lab.now.before(ms(1)));
    lab.hear_on(A, 2, heartbeat);
    assert_eq!(lab.detector.lease_end(), Instant::ZERO);
    lab.command(HeartbeatCommand::RegisterGrant { sent: lab.now.before(ms(1)) });
    assert_eq!(lab.detector.lease_end(), Instant::ZERO);
    lab.pass(ms(100));
    let heartbeat = acking(3, lab.now + ms(5000), lab.now);
    lab.hear_on(A, 2, heartbeat);
    assert!(lab.detector.lease_end() > lab.now, "what was sent since counts");
}

#[test]
fn first_heartbeats_that_waited_together_are_no_pause() {
    let mut lab = Lab::new(&[2]);
    lab.stall(ms(2000));
    for age in [1900, 1800, 0] {
        // Sent over two seconds and read all at once; most of the heartbeats in between were lost.
        let heartbeat = beat(3, lab.now.before(ms(age)));
        lab.hear_on(A, 2, heartbeat);
    }
    let paused = |n: &HeartbeatNotice| matches!(n, HeartbeatNotice::Paused { .. });
    assert!(!lab.notices().iter().any(paused));
}

#[test]
fn drift_within_its_bound_is_no_pause_however_long_it_lasts() {
    let mut lab = Lab::new(&[2]);
    for n in 0..20_000u64 {
        // The clocks drift apart by 0.2 %, the maximum allowed, for half an hour.
        let clock = Instant(lab.now.0 + n * 200_000);
        lab.hear_on(A, 2, beat(3, clock));
        lab.pass(ms(100));
        lab.out.retain(|(_, o)| matches!(o, Output::Notice(HeartbeatNotice::Paused { .. })));
    }
    assert_eq!(lab.out, []);
}

#[test]
fn drift_over_a_long_silence_is_no_pause() {
    let mut lab = Lab::new(&[2]);
    for _ in 0..20 {
        lab.hear(2, 3);
        lab.pass(ms(100));
    }
    // The peer is silent for an hour, while its clock gains on ours at the maximum rate.
    lab.pass(ms(3_600_000));
    lab.out.clear();
    let heartbeat = beat(3, lab.now + ms(7_200));
    lab.hear_on(A, 2, heartbeat);
    let paused = |n: &HeartbeatNotice| matches!(n, HeartbeatNotice::Paused { .. });
    assert!(!lab.notices().iter().any(paused));
    let heartbeat = beat(3, lab.now + ms(8_000));
    lab.hear_on(A, 2, heartbeat);
    assert!(lab.notices().iter().any(paused), "more than drift explains");
}

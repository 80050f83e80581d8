//! The guard's notifications to systemd: readiness, and that its loop is running (`WatchdogSec`).
//!
//! PID 1 is one of the four mechanisms that act at lease end: it kills a hung guard with everything
//! in its unit. systemd's socket may block, so a separate thread sends the notifications, and only
//! if the loop has run since the last one.
//!
//! If the machine has a watchdog timer ([`crate::watchdog_timer`]), that fires first: PID 1 waits
//! longer than the timer's timeout. (Some drivers restart the countdown when the timer's holder is
//! killed.)

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use sd_notify::NotifyState;

use crate::priority;

/// Counts the rounds of the guard's loop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pulse {
    rounds: Arc<AtomicU64>,
}

impl Pulse {
    /// Starts the thread. Without systemd there is nobody to talk to and no thread. `timer`: what the machine's
    /// watchdog timer counts.
    pub(crate) fn start(timer: Option<Duration>, lease: Duration) -> Self {
        let pulse = Self::default();
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return pulse;
        }
        let limit = sd_notify::watchdog_enabled();
        if let Some(longer) = limit.and_then(|limit| longer(limit, timer, lease)) {
            tell(&[NotifyState::WatchdogUsec(longer)]);
        }
        let period = limit.map(|limit| limit / 4);
        let rounds = Arc::clone(&pulse.rounds);
        let talk = move || talk(&rounds, period);
        // Without the thread systemd takes the guard for hung and starts it anew: loud enough.
        match thread::Builder::new()
            .name("watchdog".into())
            .stack_size(wolfpack_supervision::STACK)
            .spawn(talk)
        {
            Ok(thread) => priority::for_watchdog(&thread),
            Err(e) => tracing::error!("cannot start a thread to notify systemd: {e}"),
        }
        pulse
    }

    /// The loop has gone round.
    pub(crate) fn beat(&self) {
        self.rounds.fetch_add(1, Ordering::Relaxed);
    }
}

/// How long PID 1 is to wait instead, in microseconds, if it would be faster than the timer, or would end
/// everything for a stall that the lease outlasts.
fn longer(limit: Duration, timer: Option<Duration>, lease: Duration) -> Option<u32> {
    // The timer may have been fed some time after the loop last went round.
    let wanted =
        timer.map_or_else(|| lease.saturating_sub(AFTER_TIMER), |timer| timer + AFTER_TIMER);
    (wanted > limit).then(|| u32::try_from(wanted.as_micros()).unwrap_or(u32::MAX))
}

const AFTER_TIMER: Duration = Duration::from_secs(3);

fn talk(rounds: &AtomicU64, period: Option<Duration>) {
    let mut seen = 0;
    let mut ready = false;
    loop {
        let now = rounds.load(Ordering::Relaxed);
        if now != seen && !ready {
            ready = tell(&[NotifyState::Ready]);
        } else if now != seen && period.is_some() {
            tell(&[NotifyState::Watchdog]);
        }
        seen = now;
        match period {
            // No watchdog: this thread was needed for the first word only.
            None if ready => return,
            period => thread::sleep(period.unwrap_or(FIRST_LOOK).clamp(FIRST_LOOK, LAST_LOOK)),
        }
    }
}

const FIRST_LOOK: Duration = Duration::from_millis(10);
const LAST_LOOK: Duration = Duration::from_secs(1);

fn tell(state: &[NotifyState<'_>]) -> bool {
    sd_notify::notify(state).inspect_err(|e| tracing::warn!("cannot notify systemd: {e}")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_1_is_slower_than_the_timer_of_the_machine() {
        let s = Duration::from_secs;
        assert_eq!(longer(s(5), Some(s(2)), s(2)), None);
        assert_eq!(longer(s(5), Some(s(10)), s(9)), Some(13_000_000));
        assert_eq!((longer(s(5), None, s(2)), longer(s(5), None, s(20))), (None, Some(17_000_000)));
    }
}

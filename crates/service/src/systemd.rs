//! Notifications to systemd: ready, stopping, status and watchdog.
//!
//! A separate thread feeds the watchdog, because systemd's socket may block. It does so only while
//! all essential parts make progress: the core's event loop, the network driver's thread and the
//! store's thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use sd_notify::NotifyState;
use wolfpack_netdrv::DriverPulse;
use wolfpack_store::StorePulse;

/// Tells systemd something; without systemd it does nothing.
fn tell(states: &[NotifyState<'_>]) {
    if let Err(e) = sd_notify::notify(states) {
        tracing::warn!("cannot notify systemd: {e}");
    }
}

/// What the service waits for, in words.
pub(crate) fn status(text: &str) {
    tell(&[NotifyState::Status(text)]);
}

/// The service still starts, and must not be killed for that.
pub(crate) fn still_starting() {
    tell(&[NotifyState::ExtendTimeoutUsec(30_000_000)]);
}

/// The service works.
pub(crate) fn ready() {
    tell(&[NotifyState::Ready, NotifyState::Status("running")]);
}

/// The service does nothing, on purpose: it must neither hold up the boot nor be restarted.
pub(crate) fn idles(why: &str) {
    tell(&[NotifyState::Ready, NotifyState::Watchdog, NotifyState::Status(why)]);
}

/// The service ends.
pub(crate) fn stopping() {
    tell(&[NotifyState::Stopping]);
}

/// The service still ends its resources, and must not be killed for it: an application may take longer than
/// `TimeoutStopSec=`, which is for a service that hangs.
pub(crate) fn still_stopping() {
    tell(&[NotifyState::ExtendTimeoutUsec(30_000_000)]);
}

/// Counts the rounds of the core's loop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pulse(Arc<AtomicU64>);

impl Pulse {
    pub(crate) fn beat(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What must turn for the watchdog to be fed.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    pub(crate) core: Pulse,
    pub(crate) driver: DriverPulse,
    pub(crate) store: StorePulse,
    /// A part that stands still for longer hangs.
    pub(crate) timeout: Duration,
    pub(crate) lease: Duration,
}

/// A restart would end all applications, and not thaw a disk that a backup has frozen.
const FROZEN_DISK: Duration = Duration::from_mins(10);

impl Chain {
    /// Which part hangs, in words.
    fn hangs(&self, core_turned: bool) -> Option<String> {
        if !core_turned {
            return Some("the main loop does not respond".into());
        }
        let driver = self.driver.silent_for();
        let store = self.store.busy_for();
        if driver > self.timeout {
            return Some(format!(
                "the network driver has not responded for {} ms",
                driver.as_millis()
            ));
        }
        (store > self.timeout.max(FROZEN_DISK)).then(|| {
            format!("the database has been waiting for the disk for {} ms", store.as_millis())
        })
    }
}

/// Starts to feed the watchdog, if systemd wants it.
pub(crate) fn watch(chain: Chain) -> std::io::Result<()> {
    let Some(limit) = sd_notify::watchdog_enabled() else { return Ok(()) };
    // A stall that the lease outlasts is no reason to end the instance.
    if chain.lease > limit {
        tell(&[NotifyState::WatchdogUsec(
            u32::try_from(chain.lease.as_micros()).unwrap_or(u32::MAX),
        )]);
    }
    let period = (limit / 4).max(Duration::from_millis(10));
    thread::Builder::new().name("wolfpack-watchd".into()).stack_size(128 * 1024).spawn(
        move || {
            let mut seen = chain.core.0.load(Ordering::Relaxed);
            let mut hung = false;
            loop {
                thread::sleep(period);
                let now = chain.core.0.load(Ordering::Relaxed);
                let hangs = chain.hangs(now != seen);
                match &hangs {
                    None => tell(&[NotifyState::Watchdog]),
                    Some(why) if !hung => {
                        tracing::error!("{why}: the watchdog of systemd will restart the service");
                        status(why);
                    }
                    Some(_) => {}
                }
                if hung && hangs.is_none() {
                    status("running");
                }
                hung = hangs.is_some();
                seen = now;
            }
        },
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crossbeam_channel::bounded;
    use wolfpack_netdrv::{
        ClusterKey, DriverConfig, DriverNetwork, EventLoop, Security, start as start_driver,
    };
    use wolfpack_types::{Incarnation, NetworkId, NodeId, NodeInc, Rules, Times};

    use super::*;

    #[test]
    fn the_watchdog_is_fed_only_while_all_parts_turn() {
        let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let me = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        let network = DriverNetwork {
            id: NetworkId(0),
            name: "lo".into(),
            interface: "lo".into(),
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            peers: BTreeMap::new(),
            priority: 0,
        };
        let config = DriverConfig {
            me,
            key: ClusterKey::from_bytes([1; 32]),
            times: Times::STANDARD,
            port,
            networks: vec![network],
            realtime: false,
            event_loop: EventLoop::Auto,
            rules: Rules::ALL,
            security: Security::default(),
        };
        let (notify, _events) = bounded(100);
        let driver = start_driver(config, Box::new(|_| {}), notify).unwrap();
        let chain = Chain {
            core: Pulse::default(),
            driver: driver.pulse(),
            store: StorePulse::default(),
            lease: Duration::ZERO,
            timeout: Duration::from_secs(5),
        };
        assert_eq!(chain.hangs(true), None);
        assert!(chain.hangs(false).is_some_and(|why| why.contains("main loop")));
        driver.stop();
        let impatient = Chain { timeout: Duration::ZERO, ..chain };
        thread::sleep(Duration::from_millis(1));
        let why = impatient.hangs(true);
        assert!(why.as_ref().is_some_and(|why| why.contains("network driver")), "{why:?}");
    }
}

//! Operates the timer from a separate thread, so that the guard does not block when the driver
//! waits for its hardware. A BMC's driver does that, including while the BMC restarts.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_types::Instant;

use super::{Timer, WatchdogError};
use crate::priority;

/// A driver that takes longer is said to be out of order.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Apart {
    name: String,
    orders: Option<Sender<Order>>,
    seen: Arc<Mutex<Seen>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Copy, Debug)]
enum Order {
    Start,
    Feed { latest: Instant },
    Stop,
}

/// What the thread has come to.
#[derive(Debug)]
struct Seen {
    /// Orders that are not carried out yet, and since when there are any.
    waiting: usize,
    since: Instant,
    /// Of the last one that was.
    outcome: Result<(), WatchdogError>,
}

impl Apart {
    /// Hands a timer that rests to a thread.
    pub(super) fn start(timer: Box<dyn Timer>) -> Result<Self, WatchdogError> {
        let name = timer.name();
        let (orders, receiver) = channel();
        let seen = Seen { waiting: 0, since: Instant::ZERO, outcome: Ok(()) };
        let seen = Arc::new(Mutex::new(seen));
        let shared = Arc::clone(&seen);
        let failed = fault(&name, "start a thread for it");
        let thread = thread::Builder::new()
            .name("watchdog-timer".into())
            .stack_size(wolfpack_supervision::STACK);
        let thread = thread.spawn(move || work(timer, &receiver, &shared));
        let thread = thread.map_err(|e| failed(e.to_string()))?;
        priority::for_watchdog(&thread);
        Ok(Self { name, orders: Some(orders), seen, thread: Some(thread) })
    }

    /// Gives an order, and says what is known of those before.
    fn order(&self, order: Order) -> Result<(), WatchdogError> {
        let mut seen = lock(&self.seen);
        let waited = boottime().since(seen.since);
        let late = seen.waiting > 0 && waited >= TIMEOUT;
        // Feeding may wait for nothing: the next one comes soon.
        if seen.waiting == 0 || !matches!(order, Order::Feed { .. }) {
            if seen.waiting == 0 {
                seen.since = boottime();
            }
            seen.waiting += 1;
            // The thread ends with this.
            let _ = self.orders.as_ref().map(|orders| orders.send(order));
        }
        if late {
            let why = format!("its driver has not answered for {} ms", waited.as_millis());
            return Err(fault(&self.name, "reach it")(why));
        }
        seen.outcome.clone()
    }
}

impl Timer for Apart {
    fn start(&mut self) -> Result<(), WatchdogError> {
        self.order(Order::Start)
    }

    fn feed(&mut self, latest: Instant) -> Result<(), WatchdogError> {
        self.order(Order::Feed { latest })
    }

    fn stop(&mut self) -> Result<(), WatchdogError> {
        self.order(Order::Stop)
    }

    fn name(&self) -> String {
        self.name.clone()
    }
}

impl Drop for Apart {
    /// A timer that was to be stopped is, before the process ends: else it would reset the machine.
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            // It panicked: then the timer goes on counting, which is what it is for.
            let _ = thread.join();
        }
    }
}

fn work(mut timer: Box<dyn Timer>, orders: &Receiver<Order>, seen: &Mutex<Seen>) {
    let mut counts = false;
    for order in orders {
        let outcome = match order {
            Order::Feed { latest } if counts => timer.feed(latest),
            // It could not be started before.
            Order::Start | Order::Feed { .. } => timer.start().inspect(|()| counts = true),
            Order::Stop => {
                counts = false;
                timer.stop()
            }
        };
        let mut seen = lock(seen);
        seen.waiting -= 1;
        seen.since = boottime();
        seen.outcome = outcome;
    }
}

fn fault(name: &str, act: &'static str) -> impl Fn(String) -> WatchdogError + use<> {
    let path = PathBuf::from(name);
    move |why| WatchdogError::Failed { path: path.clone(), act, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Says what it does, and goes on only when it is told to.
    #[derive(Debug)]
    struct Slow {
        said: Sender<&'static str>,
        go_on: Receiver<()>,
    }

    impl Slow {
        fn act(&self, what: &'static str) -> Result<(), WatchdogError> {
            let _ = self.said.send(what);
            let _ = self.go_on.recv();
            Ok(())
        }
    }

    impl Timer for Slow {
        fn start(&mut self) -> Result<(), WatchdogError> {
            self.act("start")
        }
        fn feed(&mut self, _: Instant) -> Result<(), WatchdogError> {
            self.act("feed")
        }
        fn stop(&mut self) -> Result<(), WatchdogError> {
            self.act("stop")
        }
        fn name(&self) -> String {
            "/dev/w".into()
        }
    }

    #[test]
    fn a_driver_that_does_not_answer_holds_nobody_up_and_is_told() {
        let ((said, hear), (tell, go_on)) = (channel(), channel());
        let mut timer = Apart::start(Box::new(Slow { said, go_on })).unwrap();
        assert_eq!(timer.start(), Ok(()));
        assert_eq!(hear.recv(), Ok("start"));
        let why = loop {
            if let Err(e) = timer.feed(Instant::FAR) {
                break e.to_string();
            }
            thread::sleep(Duration::from_millis(10));
        };
        assert!(why.contains("its driver has not answered for"), "{why}");
        let _ = timer.stop();
        for _ in 0..2 {
            tell.send(()).unwrap();
        }
        // Ended only when the timer was stopped.
        drop(timer);
        assert_eq!(hear.try_iter().collect::<Vec<_>>(), ["stop"]);
    }
}

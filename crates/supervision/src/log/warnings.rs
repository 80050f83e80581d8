//! Forwards warnings and errors that are logged about resources, so that they become events. They
//! are rate-limited: a plug-in that logs in a loop must not push everything else out of every
//! node's event log.

use std::fmt;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use wolfpack_host::{boottime, lock};
use wolfpack_types::Instant;

/// Of one monitor, so many within so long.
const LINES_MAX: usize = 20;
const WITHIN: Duration = Duration::from_mins(1);

/// Takes the name of a resource and a text.
type Taker = Box<dyn Fn(String, String) + Send + Sync>;

static TAKER: OnceLock<Taker> = OnceLock::new();
static RECENT: Mutex<Recent> = Mutex::new(Recent(Vec::new()));

/// From now on. `take` must neither wait nor log.
pub fn share_warnings(take: impl Fn(String, String) + Send + Sync + 'static) {
    TAKER.get_or_init(|| Box::new(take));
}

#[derive(Clone, Default, PartialEq)]
struct Line {
    resource: String,
    text: String,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "resource" => self.resource = format!("{value:?}"),
            "message" => self.text = format!("{value:?}"),
            _ => {}
        }
    }
}

/// What was handed on lately.
struct Recent(Vec<(Instant, Line)>);

impl Recent {
    fn admits(&mut self, now: Instant, line: &Line) -> bool {
        self.0.retain(|(at, _)| now.since(*at) < WITHIN);
        let news = self.0.len() < LINES_MAX && self.0.iter().all(|(_, known)| known != line);
        if news {
            self.0.push((now, line.clone()));
        }
        news
    }
}

pub(super) struct Warnings;

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(take) = TAKER.get() else {
            return;
        };
        if *event.metadata().level() > Level::WARN {
            return;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let mut recent = lock(&RECENT);
        if !line.resource.is_empty() && recent.admits(boottime(), &line) {
            take(line.resource, line.text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_and_floods_are_left_in_the_log() {
        let line = |n: usize| Line { resource: "r".into(), text: n.to_string() };
        let (mut recent, now) = (Recent(Vec::new()), Instant::ZERO);
        assert!(recent.admits(now, &line(0)) && !recent.admits(now, &line(0)));
        assert_eq!((1..100).filter(|&n| recent.admits(now, &line(n))).count(), LINES_MAX - 1);
        assert!(recent.admits(now + WITHIN, &line(0)));
    }
}

//! `wolfpack status`, once or live: fetches the cluster's status and the time of each node's last
//! state change.

use std::io::{self, Write};
use std::time::Duration;

use serde_json::{Value, json};
use wolfpack_admin::api::{ClusterStatus, Reply};
use wolfpack_insight::{source, verdict};
use wolfpack_types::event::{EventQuery, StampedEvent};

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::keys::Keys;
use crate::output::overview::overview;
use crate::output::screen::{Screen, Tint};
use crate::output::table::clean;
use crate::output::{Output, render};
use crate::readiness::problems;
use crate::session::Session;

/// Between two looks of `--watch`.
const PERIOD: Duration = Duration::from_secs(1);
/// The other screen, without a cursor; and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// The status with its problems and verdicts, as one JSON object.
fn with_problems(status: &ClusterStatus) -> Result<Value, Failure> {
    let mut value = serde_json::to_value(Reply::Cluster(Box::new(status.clone())))
        .map_err(|e| Failure::new(Exit::Internal, e.to_string(), ""))?;
    value["problems"] = json!(problems(status));
    value["verdicts"] = json!(verdict::all(status, clock::now_us()));
    Ok(value)
}

/// Shows the cluster once.
pub(crate) fn status(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let service = session.service();
    if session.json {
        return output.local(&with_problems(&service.status()?)?, "");
    }
    output.text(&overview(&source::overview(&service)?, clock::now_us(), Screen::here()))
}

/// Shows the cluster until a key is pressed. Where there is no terminal: one status after the other.
pub(crate) fn watch(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let screen = Screen::here();
    let keys = if !session.json && screen.size.is_some() { Keys::open() } else { None };
    let Some(keys) = keys else {
        loop {
            status(session, output)?;
            std::thread::sleep(PERIOD);
        }
    };
    let mut out = io::stdout().lock();
    let broken = |e: io::Error| Failure::new(Exit::Internal, format!("cannot write: {e}"), "");
    write!(out, "{ENTER}").map_err(broken)?;
    let result = loop {
        // The window may have another size than before.
        let page = page(session, Screen::here());
        if let Err(e) = write!(out, "\x1b[H{page}\x1b[J").and_then(|()| out.flush()) {
            break Err(broken(e));
        }
        if keys.pressed(PERIOD) {
            break Ok(());
        }
    };
    write!(out, "{LEAVE}").and_then(|()| out.flush()).map_err(broken)?;
    result
}

/// What a screen shows: the overview, the newest events in the rows that are left, and how to leave.
fn page(session: &Session, screen: Screen) -> String {
    let (rows, columns) = screen.size.unwrap_or((24, 80));
    let now = clock::now_us();
    let mut lines: Vec<String> = match source::overview(&session.service()).map_err(Failure::from) {
        Ok(seen) => overview(&seen, now, screen).lines().map(str::to_owned).collect(),
        Err(failure) => {
            let what = screen.paint(Tint::Bad, &clean(&failure.what));
            vec![what, clean(&failure.advice), String::new(), "It is asked again.".to_owned()]
        }
    };
    let left = rows.saturating_sub(lines.len() + 3);
    if left > 1 {
        lines.push(String::new());
        lines.push(screen.paint(Tint::Faint, "LATELY"));
        let events = newest(session, left - 1).unwrap_or_default();
        lines.extend(events.iter().map(|e| render::brief(e, columns, screen)));
    }
    lines.truncate(rows.saturating_sub(1));
    lines.resize(rows.saturating_sub(1), String::new());
    lines.push(screen.paint(Tint::Faint, "q ends"));
    lines.join("\x1b[K\r\n") + "\x1b[K"
}

fn newest(session: &Session, count: usize) -> Result<Vec<StampedEvent>, Failure> {
    let last = u32::try_from(count).ok();
    let query = EventQuery { all_nodes: true, last, ..EventQuery::default() };
    Ok(session.service().events(query)?.collect::<Result<_, _>>()?)
}

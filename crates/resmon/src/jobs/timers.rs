//! Records the last run of each timer in the cluster database, so that the next owner does not repeat it.
//!
//! A timer that is active on every node elapses at another moment on each: by `RandomizedDelaySec=`,
//! `AccuracySec=`, or `Persistent=` after a boot.

use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use wolfpack_client::{ClientError, Service};
use wolfpack_host::{Host, Program};
use wolfpack_resource::kind::Fault;
use wolfpack_types::record;

/// Has a value for each timer, by the name of its unit.
const KEY: &str = "ClusterTimers";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LastRun {
    pub(crate) node: String,
    /// Seconds since 1970.
    pub(crate) at_s: u64,
}

impl LastRun {
    /// The next run replaces a record that is damaged.
    pub(crate) fn read(service: &Service, timer: &str) -> Result<Option<Self>, ClientError> {
        Ok(record::if_readable(service.value(KEY, timer)?.as_ref()))
    }

    pub(crate) fn write(&self, service: &Service, timer: &str) -> Result<(), ClientError> {
        service.apply(Vec::new(), vec![record::set(KEY.into(), timer, self)])
    }
}

/// A start by a timer that has only calendar events.
pub(super) struct Run {
    service: Service,
    timer: String,
    this: LastRun,
    /// No event has come since another node's run.
    pub(super) is_repeated: bool,
}

impl Run {
    /// Of a unit that is starting. None: a person has started it, or another kind of timer.
    pub(super) fn of(run_dir: &Path, unit: &str) -> Result<Option<Self>, Fault> {
        let show = |names: &[&str], properties: &[&str]| {
            Host::Local.units(names, properties).map_err(|e| Fault::of(&e))
        };
        let own = show(&[unit], &["TriggeredBy"])?;
        let triggers = Vec::from_iter(own.iter().flat_map(|own| own.words(&["TriggeredBy"])));
        let triggers = show(&triggers, &["SubState", "TimersCalendar", "TimersMonotonic"])?;
        // `$TRIGGER_UNIT` would not tell: systemd keeps it for a later start by hand.
        let Some(shown) = triggers.iter().find(|trigger| trigger.get("SubState") == "running")
        else {
            return Ok(None);
        };
        let events = Vec::from_iter(shown.lines("TimersCalendar").filter_map(event));
        if events.is_empty() || !shown.get("TimersMonotonic").is_empty() {
            return Ok(None);
        }
        let timer = shown.get("Id");
        let service = Service::of_node(run_dir);
        let this = LastRun {
            node: service.summary().map_err(|e| Fault::of(&e))?.node,
            at_s: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs()),
        };
        let is_repeated = match LastRun::read(&service, timer).map_err(|e| Fault::of(&e))? {
            Some(last) if last.node != this.node => is_one_period(&events, last.at_s, this.at_s)?,
            _ => false,
        };
        Ok(Some(Self { service, timer: timer.into(), this, is_repeated }))
    }

    pub(super) fn record(self) -> Result<(), Fault> {
        let written = self.this.write(&self.service, &self.timer);
        written.map_err(|e| Fault::of(&e).while_doing("recording the timer's run"))
    }
}

/// Of a line such as `{ OnCalendar=*-*-* 06:00:00 ; next_elapse=... }`.
fn event(line: &str) -> Option<&str> {
    Some(line.split_once("OnCalendar=")?.1.split_once(" ;")?.0)
}

/// Whether none of the events lies between two times: then the same ones follow both.
fn is_one_period(events: &[&str], first_s: u64, second_s: u64) -> Result<bool, Fault> {
    let next = |after_s| {
        let base = format!("--base-time=@{after_s}");
        let program = Program::isolated("systemd-analyze").args(["calendar", &base, "--"]);
        let said = program.args(events).run().map_err(|e| Fault::of(&e))?;
        let times = said.lines().filter_map(|line| line.trim().strip_prefix("Next elapse:"));
        match Vec::from_iter(times.map(String::from)) {
            times if times.is_empty() => Err(Fault("systemd-analyze names no next event".into())),
            times => Ok(times),
        }
    };
    Ok(next(first_s)? == next(second_s)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_systemd_has_its_event() {
        let line = "{ OnCalendar=*-*-* 06,18:00:00 ; next_elapse=Sat 2027-01-09 18:00:00 UTC }";
        assert_eq!(event(line), Some("*-*-* 06,18:00:00"));
    }
}

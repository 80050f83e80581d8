//! Drills: their orders, their schedules, and the results that verdicts rest on.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::text::shell_word;

use crate::rehearsal::{Drift, DriftCode};

/// Has a value for each scheduled drill.
pub const SCHEDULES_KEY: &str = "ClusterDrills";
pub const LIMIT_S_MAX: u64 = 3600;

const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const DAY_MINUTES: u64 = 24 * 60;

/// A drill of a group or of a node's failure. It needs either `group` or `node_fails`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewDrill {
    pub group: Option<String>,
    pub node_fails: Option<String>,
    /// The longest outage that one attempt may cause. None: it follows from the last start.
    pub limit_s: Option<u64>,
    /// Confirms that the node's groups with a disk or a virtual machine acknowledge only what they
    /// have flushed.
    pub crash_safe: bool,
    /// A window such as `Sun 02:00-04:00`, in which it runs instead of now. `off` deletes that.
    pub schedule: Option<String>,
}

impl NewDrill {
    /// The arguments of `wolfpack drill` that name its subject.
    #[must_use]
    pub fn subject(&self) -> String {
        match (&self.group, &self.node_fails) {
            (_, Some(node)) => format!("--node-fails {node:.64}"),
            (group, None) => format!("{:.64}", group.as_deref().unwrap_or_default()),
        }
    }
}

/// How a group fared on one node in a drill.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrillResult {
    /// The node that was to serve.
    pub node: String,
    /// The node that fell silent. None: the group was moved.
    pub failed_node: Option<String>,
    /// Microseconds since 1970.
    pub at_us: u64,
    /// From the stop or the last heartbeat until the group was online.
    pub outage_ms: Option<u64>,
    /// Why the group did not serve.
    pub failure: Option<String>,
    /// The group has an address, but no other node could ask it even before the drill.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unasked: bool,
    /// The `basis` of the node's rehearsal at that time.
    pub basis: String,
}

/// The name of a node's [`DrillResult`]. A move proves less than a failover, so it replaces none.
#[must_use]
pub fn result_value(node: &str, is_failover: bool) -> String {
    format!("{}-{node}", if is_failover { "FailedOver" } else { "Moved" })
}

impl DrillResult {
    /// A failure counts as a rehearsal's finding does, until it is acknowledged or a drill passes.
    #[must_use]
    pub fn finding(&self, group: &str) -> Option<Drift> {
        let (thing, subject) = match &self.failed_node {
            Some(node) => ("failover", format!("--node-fails {}", shell_word(node))),
            None => ("move", shell_word(group)),
        };
        let what =
            format!("a drill has failed on node '{}': {}", self.node, self.failure.as_ref()?);
        let remedy = format!("correct the cause, then run 'wolfpack drill {subject}'");
        let drift = Drift::new(DriftCode::DrillFailed, &self.node, thing.into(), what, remedy);
        Some(Drift { bars: true, sides: vec![self.at_us.to_string()], ..drift })
    }
}

/// The hours of some weekdays, in local time. A window may end on the next day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// Monday is the first.
    days: [bool; 7],
    /// Minutes after midnight.
    from: u64,
    to: u64,
}

impl Window {
    /// When the window that is open at this time began. Both are local seconds since 1970.
    #[must_use]
    pub fn opened(&self, local_s: u64) -> Option<u64> {
        let length = (self.to + DAY_MINUTES - self.from - 1) % DAY_MINUTES + 1;
        let minute = local_s / 60;
        let day = minute.checked_sub(self.from)? / DAY_MINUTES;
        let began = day * DAY_MINUTES + self.from;
        // 1970 began on a Thursday.
        let is_open = self.days[((day + 3) % 7) as usize] && minute < began + length;
        is_open.then_some(began * 60)
    }
}

fn minutes(time: &str) -> Option<u64> {
    let time = time.trim();
    let (hour, minute) = time.split_once(':').unwrap_or((time, "0"));
    let hour: u8 = hour.parse().ok()?;
    let minute: u8 = minute.parse().ok().filter(|minute| *minute < 60)?;
    Some(u64::from(hour) * 60 + u64::from(minute)).filter(|total| *total <= DAY_MINUTES)
}

fn weekday(name: &str) -> Option<usize> {
    DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(name))
}

impl FromStr for Window {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.to_lowercase();
        let parse = || {
            let (names, hours) = lower.split_at(lower.find(|c: char| c.is_ascii_digit())?);
            let names = Vec::from_iter(names.split([',', ' ']).filter(|name| !name.is_empty()));
            let mut days = [names.is_empty() || names == ["daily"]; 7];
            for range in names.into_iter().filter(|name| *name != "daily") {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                let first = weekday(first)?;
                let count = (weekday(last)? + 7 - first) % 7;
                (first..=first + count).for_each(|day| days[day % 7] = true);
            }
            let (from, to) = hours.split_once('-')?;
            let from = minutes(from).filter(|from| *from < DAY_MINUTES)?;
            Some(Self { days, from, to: minutes(to).filter(|to| *to != from)? })
        };
        parse().ok_or_else(|| {
            format!(
                "'{:.100}' is no window; expected days and hours, such as 'Sun 02:00-04:00', \
                 'Mon-Fri 22-23' or 'daily 3-4'",
                text.escape_debug()
            )
        })
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = DAYS.iter().zip(self.days).filter(|(_, is_set)| *is_set);
        let names = Vec::from_iter(days.map(|(day, _)| day[..1].to_uppercase() + &day[1..3]));
        let days = if names.len() == DAYS.len() { "daily".into() } else { names.join(",") };
        let time = |minutes: u64| format!("{:02}:{:02}", minutes / 60, minutes % 60);
        write!(f, "{days} {}-{}", time(self.from), time(self.to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-04, a Sunday.
    const SUNDAY_S: u64 = 1_767_484_800;
    const HOUR_S: u64 = 3600;

    #[test]
    fn a_window_is_read_as_people_type_it() {
        for (typed, meant) in [
            ("Sun 02:00-04:00", "Sun 02:00-04:00"),
            (" SUNDAY, wed 2 - 4:30 ", "Wed,Sun 02:00-04:30"),
            ("Sat-Mon 23-1", "Mon,Sat,Sun 23:00-01:00"),
            ("0-24", "daily 00:00-24:00"),
        ] {
            let window: Window = typed.parse().unwrap();
            assert_eq!(window.to_string(), meant);
            assert_eq!(meant.parse(), Ok(window));
        }
        for wrong in ["", "Sun", "S 2-4", "Sun 2", "2-2", "24-1", "2-25", "2:60-4", "é 1-2"] {
            wrong.parse::<Window>().unwrap_err();
        }
    }

    #[test]
    fn a_window_belongs_to_the_day_on_which_it_opens() {
        let window: Window = "Sun 23-1".parse().unwrap();
        let opened = |hour: u64| window.opened(SUNDAY_S + hour * HOUR_S);
        let began = Some(SUNDAY_S + 23 * HOUR_S);
        assert_eq!([0, 22, 23, 24, 25, 47].map(opened), [None, None, began, began, None, None]);
        let always: Window = "0-24".parse().unwrap();
        assert_eq!(always.opened(SUNDAY_S + 24 * HOUR_S - 1), Some(SUNDAY_S));
    }
}

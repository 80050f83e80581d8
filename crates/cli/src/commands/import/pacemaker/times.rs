//! Converts a resource's operation timeouts and monitor intervals.

use std::collections::BTreeMap;

use roxmltree::Node;

use super::values::{DAY_MS, is_true, milliseconds};
use super::{Cib, Texts};

/// How long a resource may take to start where nobody says more.
const PENDING_MS: u64 = 180_000;

#[derive(Debug, Default)]
pub(super) struct Times {
    start: Option<u64>,
    stop: Option<u64>,
    monitor: Option<u64>,
    interval: Option<u64>,
    /// `OCF_CHECK_LEVEL` of the thorough check, and how often.
    deep: Option<(String, u64)>,
}

impl<'a> Cib<'a> {
    /// Reads the operations of a resource or its template; what was read before wins.
    pub(super) fn times(&mut self, id: &str, source: Node<'a, 'a>, times: &mut Times) {
        for operations in self.children(source, "operations") {
            let Some(operations) = self.referred(operations) else { continue };
            for op in self.children(operations, "op") {
                if let Some(op) = self.referred(op) {
                    self.operation(id, op, times);
                }
            }
        }
    }

    fn operation(&mut self, id: &str, op: Node<'a, 'a>, times: &mut Times) {
        let line = self.line(op);
        // Both places are allowed for the same things.
        let mut more = self.pairs(op, "meta_attributes");
        let mut said = |cib: &mut Self, name: &'static str| -> Option<String> {
            let inside = more.remove(name);
            cib.get(op, name).map(ToOwned::to_owned).or(inside)
        };
        let name = said(self, "name").unwrap_or_default();
        let why = if said(self, "enabled").is_some_and(|v| !is_true(&v)) {
            Some("it is switched off there".to_owned())
        } else {
            let role = said(self, "role").filter(|role| !role.eq_ignore_ascii_case("Started"));
            role.map(|role| format!("it is for the role {role}"))
        };
        if let Some(why) = why {
            let what = format!("action '{name}' of '{id}': {why}");
            self.report.left_out(line, what);
            return self.close(op);
        }
        let [timeout, interval] = ["timeout", "interval"].map(|name| {
            let text = said(self, name)?;
            let ms = milliseconds(&text);
            if ms.is_none() {
                let what = format!("{name} '{text}' of '{id}' is not a time");
                self.report.left_out(line, what);
            }
            ms.filter(|&ms| ms > 0)
        });
        let then = said(self, "on-fail").filter(|then| !then.eq_ignore_ascii_case("restart"));
        if let Some(then) = then {
            let what = format!("on-fail={then} of '{id}': see 'resource set --restart-action'");
            self.report.left_out(line, what);
        }
        for name in more.keys() {
            self.once(line, format!("{name} of operations has no equivalent"));
        }
        let mut parameters = self.pairs(op, "instance_attributes");
        let level = parameters.remove("OCF_CHECK_LEVEL").filter(|level| level != "0");
        for name in parameters.keys() {
            self.once(line, format!("parameter {name} for a single action has no equivalent"));
        }
        match name.as_str() {
            "start" => times.start = times.start.or(timeout),
            "stop" => times.stop = times.stop.or(timeout),
            "monitor" => {
                times.monitor = times.monitor.max(timeout);
                match (level, interval) {
                    (Some(level), Some(interval)) => times.deep = Some((level, interval)),
                    _ => times.interval = times.interval.or(interval),
                }
            }
            other => {
                let what = format!("action '{other}' of '{id}' is not called");
                self.report.left_out(line, what);
            }
        }
    }

    /// As properties: OCF agents have a time for each action, other types one for start and stop.
    pub(super) fn write_times(
        &mut self,
        line: usize,
        id: &str,
        times: &Times,
        fields: &mut BTreeMap<&'static str, String>,
    ) {
        let agent = fields["type"].starts_with("ocf:");
        let address = fields["type"] == "ip-address";
        let mut set = |name, ms: Option<u64>| {
            if let Some(ms) = ms {
                fields.insert(name, ms.to_string());
            }
        };
        set("looks_alive_ms", times.interval.map(|ms| ms.max(1000)));
        let longest = times.start.max(times.stop);
        if agent {
            set("start_timeout_ms", times.start);
            set("stop_timeout_ms", times.stop);
            set("monitor_timeout_ms", times.monitor);
            let all = longest.unwrap_or(0) + 2 * times.monitor.unwrap_or(0);
            set("pending_timeout_ms", Some(all.min(DAY_MS)).filter(|&ms| ms > PENDING_MS));
            if let Some((level, interval)) = &times.deep {
                set("is_alive_ms", Some((*interval).max(1000)));
                fields.insert("check_level", level.clone());
            }
            return;
        }
        // An address is there at once, or not at all.
        if address {
            return;
        }
        set("pending_timeout_ms", longest);
        let mut other: Vec<String> = Vec::new();
        if let (Some(start), Some(stop)) = (times.start, times.stop)
            && start != stop
        {
            other.push(format!(
                "start and stop have a common time limit ({} s)",
                start.max(stop) / 1000
            ));
        }
        if let Some(monitor) = times.monitor {
            other.push(format!("a check has no separate time limit ({} s there)", monitor / 1000));
        }
        if !other.is_empty() {
            self.report.changed(line, format!("times of '{id}': {}", other.join("; ")));
        }
    }
}

/// Whether a text of the CIB says that a resource is out of the cluster's hands.
pub(super) fn unmanaged(meta: &Texts) -> bool {
    let is = |name: &str| meta.get(name).map(|v| is_true(v));
    is("maintenance") == Some(true) || is("is-managed") == Some(false)
}

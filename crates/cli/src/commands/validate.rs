//! `wolfpack validate`: checks that this machine and its cluster meet the requirements of a
//! failover. It writes nothing, and can run before a cluster is created or at any time after.
//!
//! Each finding states what was checked, the result, and the remedy. `checks` gathers the findings;
//! this module reports them and gives the verdict.

mod checks;
mod firewall;
mod interface;
mod mirrors;
mod readiness;
mod rights;
mod services;
mod watchdog;
mod wire;

use serde::Serialize;
use serde_json::json;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

/// How it is with one thing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Grade {
    Good,
    /// It could not be looked at.
    Unknown,
    /// It works, and will not always.
    Warning,
    /// The cluster does not work so, or not safely.
    Bad,
}

/// What was found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) about: &'static str,
    pub(crate) grade: Grade,
    pub(crate) what: String,
    /// What to do; empty where nothing is.
    pub(crate) advice: String,
}

/// Makes findings about one thing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Topic(pub(crate) &'static str);

impl Topic {
    fn say(self, grade: Grade, what: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { about: self.0, grade, what: what.into(), advice: advice.into() }
    }

    pub(crate) fn good(self, what: impl Into<String>) -> Finding {
        self.say(Grade::Good, what, "")
    }

    pub(crate) fn unknown(self, what: impl Into<String>) -> Finding {
        self.say(Grade::Unknown, what, "")
    }

    pub(crate) fn warning(self, what: impl Into<String>, advice: impl Into<String>) -> Finding {
        self.say(Grade::Warning, what, advice)
    }

    pub(crate) fn bad(self, what: impl Into<String>, advice: impl Into<String>) -> Finding {
        self.say(Grade::Bad, what, advice)
    }
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let findings = checks::all(session);
    let worst = findings.iter().map(|f| f.grade).max().unwrap_or(Grade::Good);
    output.local(&json!({ "reply": "validation", "findings": findings }), &in_words(&findings))?;
    if worst < Grade::Bad {
        return Ok(());
    }
    let count = findings.iter().filter(|f| f.grade == Grade::Bad).count();
    Err(Failure::new(
        Exit::Failed,
        format!("{count} errors would prevent a failover or the cluster itself"),
        "",
    ))
}

/// For set-up, which succeeds on this node although no other could join it.
pub(crate) fn warn_of_firewall(output: &mut Output) {
    let Ok(config) = wolfpack_host::load_config(&crate::setup::Places::default().config) else {
        return;
    };
    let found =
        checks::cluster_port(Some(&config), checks::tool("nft", &["list", "ruleset"]).as_deref());
    if found.grade == Grade::Bad {
        output.progress(&format!("warning: {}: {}", found.what, found.advice));
    }
}

pub(crate) fn warn_of_api_port(session: &Session, output: &mut Output) {
    let found = checks::api_port(session, checks::tool("nft", &["list", "ruleset"]).as_deref());
    if let Some(found) = found.filter(|found| found.grade == Grade::Warning) {
        output.progress(&format!("warning: {}: {}", found.what, found.advice));
    }
}

fn in_words(findings: &[Finding]) -> String {
    let mut text = String::new();
    let mut about = "";
    let mut by_topic: Vec<&Finding> = findings.iter().collect();
    by_topic.sort_by_cached_key(|f| findings.iter().position(|first| first.about == f.about));
    for finding in by_topic {
        if finding.about != about {
            about = finding.about;
            text += &format!("{about}\n");
        }
        let mark = match finding.grade {
            Grade::Good => "ok",
            Grade::Unknown => "?",
            Grade::Warning => "warn",
            Grade::Bad => "BAD",
        };
        text += &format!("  {mark:<5}{}\n", finding.what);
        if !finding.advice.is_empty() {
            text += &format!("       -> {}\n", finding.advice);
        }
    }
    let count = |grade| findings.iter().filter(|f| f.grade == grade).count();
    let bad = count(Grade::Bad);
    let warnings = count(Grade::Warning);
    text + &format!("{} checks: {bad} bad, {warnings} warnings\n", findings.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finding_says_what_to_do() {
        let disks = Topic("Disks");
        let text = in_words(&[
            Topic("Kernel").good("Linux 6.1"),
            disks.warning("disk 'web' was not proven", "run 'wolfpack disk prove web'"),
            disks.bad("the witness is gone", "look at the way to it"),
        ]);
        assert_eq!(
            text,
            "Kernel\n  ok   Linux 6.1\nDisks\n  warn disk 'web' was not proven\n       -> run \
             'wolfpack disk prove web'\n  BAD  the witness is gone\n       -> look at the way to \
             it\n3 checks: 1 bad, 1 warnings\n"
        );
    }
}

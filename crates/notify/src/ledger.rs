//! The ledger: which problems and incidents have been reported, and the messages that some receiver
//! has not accepted yet. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wolfpack_insight::problems::{About, Code, Problem};
use wolfpack_insight::silences;
use wolfpack_types::event::Severity;
use wolfpack_types::record::encode;

use crate::message::{Kind, Message, line};

/// Of each severity. Further problems are reported when others close.
const OPEN_MAX: usize = 50;
/// Older messages are only counted. The whole is one value of the tree.
const MESSAGES_MAX: usize = 100;
const BYTES_MAX: usize = 128 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The node that writes it.
    pub(crate) composer: String,
    /// The number of the newest message.
    pub(crate) last: u64,
    pub(crate) messages: Vec<Message>,
    /// By id. None after a composer of 0.2.0, which knows only `open`.
    pub(crate) problems: Option<BTreeMap<String, Open>>,
    /// See [`crate::migrate`].
    pub(crate) open: BTreeMap<String, (Severity, String)>,
    /// By the number of each node, its last event that was looked at for incidents.
    pub(crate) events: BTreeMap<u8, u64>,
    /// By group.
    #[serde(default)]
    pub(crate) troubles: BTreeMap<String, Trouble>,
}

/// A problem that receivers know of.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    /// The gravest that was reported.
    pub(crate) severity: Severity,
    pub(crate) what: String,
    pub(crate) about: About,
    pub(crate) acknowledged: bool,
}

/// A group whose resources have failed lately.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Trouble {
    pub(crate) failed_us: u64,
    pub(crate) told: Told,
}

/// How much receivers know of a trouble. Only more than this is news.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Told {
    Failure,
    SecondFailure,
    /// By a problem, or a failover. Now only an error is news.
    Lasting,
}

impl Ledger {
    pub(crate) fn add(&mut self, message: Message) {
        self.last += 1;
        self.messages.push(Message { number: self.last, ..message });
    }

    /// Forgets the messages up to this number, and those that do not fit: errors last.
    pub(crate) fn prune(&mut self, delivered: u64) {
        self.messages.retain(|m| m.number > delivered);
        while self.messages.len() > MESSAGES_MAX
            || self.messages.len() > 1 && encode(self).len() > BYTES_MAX
        {
            let least = self.messages.iter().position(|m| m.rank() < Severity::Error);
            self.messages.remove(least.unwrap_or(0));
        }
    }

    pub(crate) fn known(&self, id: &str) -> Option<&Open> {
        self.problems.as_ref()?.get(id)
    }

    pub(crate) fn open(&mut self, problem: &Problem, wall_us: u64) {
        let Problem { id, severity, what, advice, about, .. } = problem;
        let all = self.problems.get_or_insert_default();
        if all.values().filter(|open| open.severity == *severity).count() < OPEN_MAX {
            let open = Open {
                severity: *severity,
                what: line(what),
                about: about.clone(),
                acknowledged: false,
            };
            all.insert(id.clone(), open.clone());
            self.add(Message::new(Kind::Opened, *severity, wall_us, what, advice).of(id, &open));
        }
    }

    /// Tells once that somebody looks after an open problem.
    pub(crate) fn acknowledge(&mut self, problem: &Problem, wall_us: u64) {
        let Some(open) = self.problems.get_or_insert_default().get_mut(&problem.id) else { return };
        let silence = problem.silence.as_ref().filter(|silence| silence.until_s.is_none());
        if let Some(silence) = silence
            && !open.acknowledged
        {
            open.acknowledged = true;
            let what = format!("{} ({})", open.what, silences::in_words(silence));
            let message = Message::new(Kind::Acknowledged, Severity::Info, wall_us, &what, "")
                .of(&problem.id, open);
            self.add(message);
        }
    }

    /// Reports a problem again whose acknowledgement was taken back.
    pub(crate) fn unacknowledge(&mut self, problem: &Problem, wall_us: u64) {
        let open = self.problems.get_or_insert_default().get_mut(&problem.id);
        let Some(open) = open.filter(|open| open.acknowledged) else { return };
        open.acknowledged = false;
        let message =
            Message::new(Kind::Opened, open.severity, wall_us, &problem.what, &problem.advice)
                .of(&problem.id, open);
        self.add(message);
    }

    /// `words`: in place of those with which it was opened.
    pub(crate) fn close(&mut self, id: &str, words: Option<&str>, wall_us: u64) {
        let Some(open) = self.problems.get_or_insert_default().remove(id) else { return };
        if let Some(group) = open.about.get("group")
            && Code::of_id(id) == Some(Code::GroupDown)
        {
            self.troubles.remove(group);
        }
        self.add(
            Message::new(Kind::Closed, Severity::Info, wall_us, words.unwrap_or(&open.what), "")
                .of(id, &open),
        );
    }
}

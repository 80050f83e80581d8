//! One problem. Its identity is its code and its objects; its sentences are only for people.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_admin::silence::Silence;
use wolfpack_types::event::Severity;

use super::Code;
use crate::clean;

/// More problems of one code on one node are counted on a screen.
const SHOWN_MAX: usize = 3;

/// Names by kind of object, such as `node` and `group`.
pub type About = BTreeMap<String, String>;

/// Something that an administrator should look at. `wolfpack status` shows these at the top.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// Stays the same while the problem lasts, such as `node-down/b`.
    pub id: String,
    /// The manual's page "Problems" lists them. Later releases have more.
    #[schemars(with = "String")]
    pub code: Code,
    /// The objects that it concerns, by their kind, such as `node` and `group`.
    pub about: About,
    /// `error`: something is not served. `warning`: the next failure may stop something. `info`: a
    /// job or a mute is under way.
    pub severity: Severity,
    /// What is wrong, for people.
    pub what: String,
    /// What to do, for people.
    pub advice: String,
    /// Commands that help, each as the arguments of `wolfpack`.
    pub actions: Vec<Vec<String>>,
    /// The acknowledgement or mute that covers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence: Option<Silence>,
    /// The node whose absence or return would explain it.
    #[serde(skip)]
    pub explained_by: Option<String>,
    /// A group that it concerns would not work on its node.
    #[serde(skip)]
    pub bars: bool,
    /// When it began, in microseconds since 1970, where that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_us: Option<u64>,
}

impl Code {
    /// `names`: those of [`Self::objects`].
    pub fn warning(
        self,
        names: &[&str],
        what: impl AsRef<str>,
        advice: impl AsRef<str>,
    ) -> Problem {
        debug_assert_eq!(names.len(), self.objects().count(), "{self:?}");
        let objects = || self.objects().zip(names.iter().map(|name| clean(name)));
        let word = |word: &str| {
            objects().find(|(kind, _)| *kind == word).map_or_else(|| word.into(), |(_, name)| name)
        };
        // An id is typed into a shell.
        let part = |name: String| name.replace(['\'', '"', '(', ')'], "").replace(' ', "-");
        Problem {
            id: objects().fold(self.name().into(), |id, (_, name)| id + "/" + &part(name)),
            code: self,
            about: objects().map(|(kind, name)| (kind.to_lowercase(), name)).collect(),
            severity: Severity::Warning,
            what: clean(what.as_ref()),
            advice: clean(advice.as_ref()),
            actions: self
                .commands()
                .iter()
                .map(|line| line.split(' ').map(word).collect())
                .collect(),
            silence: None,
            explained_by: None,
            bars: false,
            since_us: None,
        }
    }

    pub fn error(self, names: &[&str], what: impl AsRef<str>, advice: impl AsRef<str>) -> Problem {
        Problem { severity: Severity::Error, ..self.warning(names, what, advice) }
    }

    pub fn note(self, names: &[&str], what: impl AsRef<str>, advice: impl AsRef<str>) -> Problem {
        Problem { severity: Severity::Info, ..self.warning(names, what, advice) }
    }
}

impl Problem {
    #[must_use]
    pub fn node(&self) -> Option<&String> {
        self.about.get("node")
    }

    #[must_use]
    pub fn group(&self) -> Option<&String> {
        self.about.get("group")
    }

    pub(crate) fn explained_by<'a>(self, node: impl Into<Option<&'a String>>) -> Self {
        Self { explained_by: node.into().cloned(), ..self }
    }

    pub(crate) fn barring(self, bars: bool) -> Self {
        Self { bars, ..self }
    }

    pub(crate) fn offering(mut self, arguments: &[&str]) -> Self {
        self.actions.insert(0, arguments.iter().map(|&word| word.into()).collect());
        self
    }
}

/// For a screen: one lost disk or cable may concern a thousand groups. Groups that are down all stay.
#[must_use]
pub fn folded(all: Vec<Problem>) -> Vec<Problem> {
    let kind = |p: &Problem| (p.code, p.severity, p.node().cloned(), p.silence.is_some());
    let mut shown = Vec::new();
    let mut counts = BTreeMap::new();
    for problem in all {
        let (count, last) = counts.entry(kind(&problem)).or_insert((0, 0));
        *count += usize::from(problem.code != Code::GroupDown);
        if *count <= SHOWN_MAX {
            *last = shown.len();
            shown.push(problem);
        }
    }
    for (count, last) in counts.into_values().filter(|(count, _)| *count > SHOWN_MAX) {
        shown[last].what += &format!(", and {} more ('wolfpack problem list')", count - SHOWN_MAX);
    }
    shown
}

//! A message, and the texts and the JSON that receivers get of it. Pure.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wolfpack_insight::problems::{About, Code};
use wolfpack_insight::{clean, clock};
use wolfpack_types::event::Severity;

use crate::ledger::Open;

/// These keep a notification below the 4,096 bytes that ntfy shows.
const TEXT_BYTES_MAX: usize = 1000;
const LINE_BYTES_MAX: usize = 200;
const FOLDED_MAX: usize = 12;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Incident,
    Opened,
    Acknowledged,
    Closed,
    Summary,
    Test,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Message {
    /// Its place in its ledger, from 1.
    pub(crate) number: u64,
    pub(crate) kind: Kind,
    pub(crate) severity: Severity,
    pub(crate) wall_us: u64,
    pub(crate) what: String,
    pub(crate) advice: String,
    /// Of a problem; or `failover`, `move` or `failure`.
    pub(crate) code: Option<String>,
    /// The id of its problem, and the severity at which that was opened.
    pub(crate) problem: Option<(String, Severity)>,
    #[serde(default)]
    pub(crate) about: About,
    /// Of a summary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) items: Vec<Self>,
}

/// The beginning of a text, on one line.
pub(crate) fn line(text: &str) -> String {
    cut(text, LINE_BYTES_MAX)
}

fn cut(text: &str, bytes: usize) -> String {
    let more = if text.len() > bytes { " ..." } else { "" };
    clean(&text[..text.floor_char_boundary(bytes)]) + more
}

impl Message {
    pub(crate) fn new(
        kind: Kind,
        severity: Severity,
        wall_us: u64,
        what: &str,
        advice: &str,
    ) -> Self {
        let [what, advice] = [what, advice].map(|text| cut(text, TEXT_BYTES_MAX));
        let (code, problem, about, items) = Default::default();
        Self { number: 0, kind, severity, wall_us, what, advice, code, problem, about, items }
    }

    pub(crate) fn of(self, id: &str, open: &Open) -> Self {
        let code = Code::of_id(id).map(|code| code.name().into());
        Self { code, problem: Some((id.into(), open.severity)), about: open.about.clone(), ..self }
    }

    /// The severity by which receivers choose. Who gets a problem also gets its end.
    pub(crate) fn rank(&self) -> Severity {
        self.problem.as_ref().map_or(self.severity, |(_, opened)| *opened)
    }

    fn fields(&self) -> Value {
        let Self { kind, severity, wall_us, what, advice, code, about, .. } = self;
        json!({
            "kind": kind, "severity": severity, "wall_us": wall_us, "what": what, "advice": advice,
            "code": code, "about": about, "problem": self.problem.as_ref().map(|(id, _)| id),
        })
    }

    /// One message in place of `count`, of which these are still kept. It lists the newest errors first of all.
    pub(crate) fn fold(kept: &[Self], count: u64) -> Option<Self> {
        let mut listed: Vec<&Self> = kept.iter().collect();
        listed.sort_by_key(|m| std::cmp::Reverse((m.severity == Severity::Error, m.number)));
        listed.truncate(FOLDED_MAX);
        listed.sort_by_key(|m| m.number);
        let last = kept.last()?;
        let lines = listed.iter().map(|m| {
            format!("\n{} {}: {}", clock::at(m.wall_us, last.wall_us), m.label(), line(&m.what))
        });
        let among = if listed.len() as u64 == count { "" } else { ", among them" };
        let advice = "'wolfpack status' shows what is wrong now, and 'wolfpack log' what happened";
        Some(Self {
            number: last.number,
            what: format!("{count} notifications{among}:{}", lines.collect::<String>()),
            items: kept
                .iter()
                .map(|m| Self { what: line(&m.what), advice: line(&m.advice), ..m.clone() })
                .collect(),
            ..Self::new(
                Kind::Summary,
                kept.iter().map(|m| m.severity).max()?,
                last.wall_us,
                "",
                advice,
            )
        })
    }

    pub(crate) fn label(&self) -> &'static str {
        match (self.kind, self.severity) {
            (Kind::Test, _) => "TEST",
            (Kind::Closed, _) if self.code.as_deref() != Some(Code::JobRunning.name()) => {
                "RESOLVED"
            }
            (Kind::Acknowledged, _) => "ACKNOWLEDGED",
            (_, Severity::Info) => "INFO",
            (_, Severity::Warning) => "WARNING",
            (_, Severity::Error) => "ERROR",
        }
    }
}

/// A message with its sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Notification {
    pub(crate) cluster: String,
    pub(crate) node: String,
    pub(crate) message: Message,
}

impl Notification {
    /// The same at each attempt, from whichever node.
    pub(crate) fn id(&self) -> String {
        format!("{}-{}", self.message.wall_us, self.message.number)
    }

    pub(crate) fn title(&self) -> String {
        format!("[{}] {}: {}", self.cluster, self.message.label(), line(&self.message.what))
    }

    pub(crate) fn body(&self) -> String {
        let Message { what, advice, wall_us, .. } = &self.message;
        let advice = if advice.is_empty() { String::new() } else { format!("Next: {advice}\n") };
        format!("{what}\n{advice}({}, sent by node {})", clock::utc(*wall_us), self.node)
    }

    /// For a receiver that refuses the whole text. Of a summary, the newest of the gravest items stays.
    pub(crate) fn short(&self) -> Self {
        let gravest = self.message.items.iter().max_by_key(|item| item.severity);
        let what = line(&gravest.map_or_else(
            || self.message.what.clone(),
            |item| format!("{}: {}", item.label(), item.what),
        ));
        let advice = "this message is shortened; see 'wolfpack status' and 'wolfpack log'".into();
        Self {
            message: Message { what, advice, items: Vec::new(), ..self.message.clone() },
            ..self.clone()
        }
    }

    /// In a block of code, what an application has written is no markup, link or mention.
    pub(crate) fn markdown(&self) -> String {
        format!(
            "{} in cluster `{}`\n```\n{}\n```",
            self.message.label(),
            self.cluster,
            self.body().replace('`', "'")
        )
    }

    /// Slack finds mentions in a block of code too.
    pub(crate) fn escaped(&self) -> String {
        self.markdown().replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
    }

    pub(crate) fn json(&self) -> Value {
        let mut json = self.message.fields();
        let texts = [("text", self.escaped()), ("title", self.title()), ("message", self.body())];
        let sender =
            [("id", self.id()), ("cluster", self.cluster.clone()), ("node", self.node.clone())];
        texts.into_iter().chain(sender).for_each(|(name, text)| json[name] = text.into());
        json["items"] = self.message.items.iter().map(Message::fields).collect();
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(message: Message) -> Value {
        Notification { cluster: "shop".into(), node: "a".into(), message }.json()
    }

    #[test]
    fn what_an_application_wrote_stays_text() {
        let json =
            sent(Message::new(Kind::Opened, Severity::Error, 0, "```\r\n<!channel> & \"", ""));
        assert_eq!(json["title"], "[shop] ERROR: ```  <!channel> & \"");
        let text = json["text"].as_str().unwrap();
        assert!(
            text.contains("&lt;!channel&gt; &amp;") && text.matches("```").count() == 2,
            "{text}"
        );
    }

    #[test]
    fn a_storm_fits_one_message_and_keeps_its_error() {
        let long = Message::new(Kind::Opened, Severity::Warning, 0, &"\u{fc}".repeat(9000), "");
        let mut all: Vec<Message> =
            (1..=100).map(|number| Message { number, ..long.clone() }).collect();
        (all[3].severity, all[3].what) = (Severity::Error, "the database is down".into());
        let message = Message::fold(&all, 1000).unwrap();
        let json = sent(message);
        assert_eq!(json["items"][3]["severity"], "error");
        let body = json["message"].as_str().unwrap();
        assert!(
            body.len() < 4096 && body.starts_with("1000 ") && body.contains("database is down"),
            "{body}"
        );
        assert_eq!((&json["severity"], &json["id"]), (&"error".into(), &"0-100".into()));
    }
}

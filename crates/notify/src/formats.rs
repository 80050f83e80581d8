//! The request that each kind of webhook gets, within its documented size. Pure.

use serde_json::{Value, json};
use wolfpack_admin::notify::Format;
use wolfpack_insight::clock;
use wolfpack_types::event::Severity;

use crate::message::{Kind, Notification};

const DEDUP_KEY_BYTES_MAX: usize = 255;
/// ntfy shows less, and refuses more than 8,192.
const NTFY_BODY_BYTES_MAX: usize = 8000;

#[derive(Clone, Copy)]
pub(crate) struct Webhook<'a> {
    pub(crate) format: Format,
    pub(crate) url: &'a str,
    /// ntfy's topic, or PagerDuty's routing key.
    pub(crate) key: Option<&'a str>,
}

impl Webhook<'_> {
    /// Of the whole body, which is never less than the characters of a field in it.
    const fn bytes_max(self) -> usize {
        match self.format {
            Format::Discord => 2000,
            Format::Slack | Format::Mattermost | Format::GoogleChat | Format::Ntfy => 4000,
            Format::Teams => 28_000,
            Format::Pagerduty | Format::Json => 512_000,
        }
    }

    /// The URL, and the bodies to post to it in this order.
    pub(crate) fn requests(self, notification: &Notification) -> (String, Vec<String>) {
        let (path, query) = self.url.split_at(self.url.find('?').unwrap_or(self.url.len()));
        let (parent, last) = path.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
        let url = match self.format {
            // At a topic's own URL, ntfy would publish the JSON as text.
            Format::Ntfy
                if self.key.is_none_or(|topic| topic == last && !parent.ends_with('/')) =>
            {
                format!("{parent}/{query}")
            }
            Format::Discord if last == "slack" => format!("{parent}{query}"),
            Format::Pagerduty if alert_actions(notification).is_empty() => {
                format!("{parent}/change/{last}{query}")
            }
            _ => self.url.into(),
        };
        let bodies = |n: &Notification| self.bodies(n, self.key.unwrap_or(last));
        let whole = Some(bodies(notification))
            .filter(|all| all.iter().all(|body| body.to_string().len() <= self.bytes_max()));
        let all = whole.unwrap_or_else(|| bodies(&notification.short()));
        (url, all.iter().map(|body| self.with_fields(body, notification)).collect())
    }

    /// A user's own program may be behind a topic or a workflow, and has had the fields of `json` since 0.2.0.
    fn with_fields(self, body: &Value, n: &Notification) -> String {
        let bytes_max = match self.format {
            Format::Ntfy if self.key.is_some() => NTFY_BODY_BYTES_MAX,
            Format::Teams if self.url.contains("/triggers/manual/") => self.bytes_max(),
            _ => return body.to_string(),
        };
        let merged = |n: &Notification| {
            let mut all = n.json();
            body.as_object()
                .into_iter()
                .flatten()
                .for_each(|(name, value)| all[name] = value.clone());
            all.to_string()
        };
        Some(merged(n)).filter(|all| all.len() <= bytes_max).unwrap_or_else(|| merged(&n.short()))
    }

    fn bodies(self, n: &Notification, key: &str) -> Vec<Value> {
        vec![match self.format {
            Format::Json => n.json(),
            Format::Slack => json!({ "text": n.escaped() }),
            // Both find mentions such as <!channel> and <users/all> anywhere, and show entities as they are.
            Format::Mattermost | Format::GoogleChat => {
                json!({ "text": n.markdown().replace('<', "\u{2039}") })
            }
            Format::Discord => {
                json!({ "content": n.markdown(), "allowed_mentions": { "parse": [] } })
            }
            Format::Ntfy => {
                let priority = if n.message.severity == Severity::Error { 5 } else { 3 };
                json!({ "topic": key, "title": n.title(), "message": n.body(), "priority": priority })
            }
            Format::Teams => card(n),
            Format::Pagerduty => return events(n, key),
        }]
    }
}

/// An Adaptive Card. Unlike a `TextBlock`, a `TextRun` has no Markdown.
fn card(n: &Notification) -> Value {
    let block = |text: &str, weight: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text, "weight": weight }] });
    let mut body =
        vec![block(&format!("{} in cluster {}", n.message.label(), n.cluster), "bolder")];
    body.extend(n.body().lines().map(|line| block(line, "default")));
    let content = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard", "version": "1.2", "body": body,
    });
    let attachment = json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": content });
    json!({ "type": "message", "attachments": [attachment] })
}

/// None for what has no end that could resolve an alert, or should wake nobody: that is a change event.
fn alert_actions(n: &Notification) -> &'static [&'static str] {
    match n.message.kind {
        Kind::Test => &["trigger", "resolve"],
        _ if n.message.rank() == Severity::Info => &[],
        Kind::Opened => &["trigger"],
        Kind::Acknowledged => &["acknowledge"],
        Kind::Closed => &["resolve"],
        Kind::Incident | Kind::Summary => &[],
    }
}

/// For PagerDuty's Events API, version 2.
fn events(n: &Notification, routing_key: &str) -> Vec<Value> {
    let m = &n.message;
    let mut payload = json!({
        "summary": n.title(), "source": n.cluster,
        "timestamp": format!("{}T{}Z", clock::date(m.wall_us), clock::time_ms(m.wall_us)),
        "custom_details": { "what": m.what, "advice": m.advice, "about": m.about },
    });
    if alert_actions(n).is_empty() {
        return vec![json!({ "routing_key": routing_key, "payload": payload })];
    }
    (payload["severity"], payload["class"]) =
        (json!(m.rank()), json!(m.code.as_deref().unwrap_or("test")));
    let mut dedup_key = format!(
        "{}/{}",
        n.cluster,
        m.problem.as_ref().map_or_else(|| n.id(), |(id, _)| id.clone())
    );
    dedup_key.truncate(dedup_key.floor_char_boundary(DEDUP_KEY_BYTES_MAX));
    let event = |action| json!({ "routing_key": routing_key, "event_action": action, "dedup_key": dedup_key, "payload": payload });
    alert_actions(n).iter().map(event).collect()
}

#[cfg(test)]
mod tests {
    use wolfpack_insight::problems::Code;

    use super::*;
    use crate::ledger::Ledger;
    use crate::message::Message;

    fn posted(format: Format, url: &str, message: &Message) -> (String, Value) {
        let notification =
            Notification { cluster: "shop".into(), node: "a".into(), message: message.clone() };
        let webhook = Webhook { format, url, key: None };
        let (url, bodies) = webhook.requests(&notification);
        assert!(bodies[0].len() <= webhook.bytes_max(), "{format}: {}", bodies[0].len());
        (url, serde_json::from_str(&bodies[0]).unwrap())
    }

    #[test]
    fn a_storm_fits_every_format_and_keeps_its_error() {
        use Format::*;
        for filler in ["x", "\"", "&", "<", "\u{1f43a}"] {
            let long = filler.repeat(5000);
            let mut all = vec![Message::new(Kind::Opened, Severity::Warning, 0, &long, &long); 100];
            all[3] = Message::new(Kind::Opened, Severity::Error, 0, &format!("DOWN {long}"), &long);
            for format in [Json, Slack, Mattermost, Teams, Discord, Ntfy, GoogleChat, Pagerduty] {
                for message in [&all[3], &Message::fold(&all, 100).unwrap()] {
                    assert!(
                        posted(format, "http://h/x", message).1.to_string().contains("DOWN"),
                        "{format}"
                    );
                }
            }
        }
    }

    #[test]
    fn topics_and_workflows_keep_the_released_fields() {
        let one = Message::new(Kind::Opened, Severity::Error, 0, &"&".repeat(5000), "");
        for message in [Message::fold(&vec![one.clone(); 100], 100).unwrap(), one] {
            let n = Notification { cluster: "shop".into(), node: "a".into(), message };
            for (format, own, bytes) in
                [(Format::Ntfy, "topic", 8192), (Format::Teams, "attachments", 28_000)]
            {
                let (_, bodies) =
                    Webhook { format, url: "http://h/triggers/manual/x", key: Some("t") }
                        .requests(&n);
                let json: Value = serde_json::from_str(&bodies[0]).unwrap();
                assert!(bodies[0].len() <= bytes, "{format}");
                for field in
                    [own, "what", "advice", "kind", "severity", "cluster", "node", "id", "text"]
                {
                    assert!(!json[field].is_null(), "{format} lacks {field}");
                }
            }
        }
    }

    #[test]
    fn urls_are_taken_as_people_copy_them() {
        let message = Message::new(Kind::Incident, Severity::Warning, 0, "x", "");
        for (format, given, used) in [
            (Format::Ntfy, "https://h/shop/?auth=x/y", "https://h/?auth=x/y"),
            (Format::Discord, "https://h/1/x/slack?thread_id=2", "https://h/1/x?thread_id=2"),
            (Format::Pagerduty, "https://h/v2/enqueue", "https://h/v2/change/enqueue"),
        ] {
            assert_eq!(posted(format, given, &message).0, used);
        }
        assert_eq!(posted(Format::Ntfy, "https://h/shop", &message).1["topic"], "shop");
    }

    #[test]
    fn a_pager_resolves_the_alert_that_it_has_triggered() {
        let mut ledger = Ledger::default();
        ledger.open(&Code::NodeDown.warning(&["b"], "x", ""), 1);
        ledger.close("node-down/b", None, 2);
        for (index, action) in ["trigger", "resolve"].into_iter().enumerate() {
            let (_, event) =
                posted(Format::Pagerduty, "http://h/v2/enqueue", &ledger.messages[index]);
            assert_eq!([&event["event_action"], &event["dedup_key"]], [action, "shop/node-down/b"]);
        }
    }
}

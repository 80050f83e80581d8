//! Which messages a receiver gets, and in which form.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_kinds::health::url_host;
use wolfpack_types::event::Severity;
use wolfpack_types::record::encode;
use wolfpack_types::secrets::Secret;

use super::{CHANNEL_BYTES_MAX, Channel};

/// The sender sets these itself.
const OWN_HEADERS: [&str; 3] = ["content-length", "content-type", "transfer-encoding"];

/// Further settings of a receiver.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "ReceiverOptions")]
pub struct Options {
    pub min_severity: Option<Severity>,
    /// None: guessed from the URL.
    pub format: Option<Format>,
    /// Each `Name: value`.
    pub headers: Vec<Secret>,
    /// PagerDuty's integration key.
    pub routing_key: Option<Secret>,
}

/// The body that a webhook gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "WebhookFormat")]
pub enum Format {
    Json,
    Slack,
    Mattermost,
    Teams,
    Discord,
    Ntfy,
    GoogleChat,
    Pagerduty,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(encode(self).trim_matches('"'))
    }
}

impl Format {
    /// Only by hosts that no program of a user has: those must keep getting all fields.
    fn of_url(url: &str) -> Self {
        let host = url_host(url, ["http", "https"]).unwrap_or_default().to_lowercase();
        let host = format!(".{}", host.split(':').next().unwrap_or_default());
        let is_in = |domains: &[&str]| domains.iter().any(|domain| host.ends_with(domain));
        match () {
            () if is_in(&[".hooks.slack.com"]) && url.contains("/services/") => Self::Slack,
            () if is_in(&[".discord.com", ".discordapp.com"]) => Self::Discord,
            () if is_in(&[".chat.googleapis.com"]) => Self::GoogleChat,
            () if is_in(&[".pagerduty.com"]) && url.contains("/v2/enqueue") => Self::Pagerduty,
            () if is_in(&[".webhook.office.com"]) => Self::Teams,
            () if is_in(&[".logic.azure.com", ".api.powerplatform.com"])
                && url.contains("/triggers/manual/") =>
            {
                Self::Teams
            }
            () if host.starts_with(".ntfy.") => Self::Ntfy,
            () if host.contains(".mattermost.") => Self::Mattermost,
            () => Self::Json,
        }
    }
}

impl Options {
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// None: the channel is no webhook.
    #[must_use]
    pub fn format_for(&self, channel: &Channel) -> Option<Format> {
        let Channel::Webhook { url, topic } = channel else { return None };
        Some(self.format.unwrap_or_else(|| match (topic, &self.routing_key) {
            (Some(_), _) => Format::Ntfy,
            (_, Some(_)) => Format::Pagerduty,
            _ => Format::of_url(url.expose()),
        }))
    }

    /// # Errors
    /// Why they cannot work with this channel. The text quotes no secret.
    pub fn check(&self, channel: &Channel) -> Result<(), String> {
        let Channel::Webhook { url, topic } = channel else {
            let rest = Self { min_severity: None, ..self.clone() };
            let why = "only a webhook has a format, headers or a routing key";
            return if rest.is_default() { Ok(()) } else { Err(why.into()) };
        };
        if encode(self).len() > CHANNEL_BYTES_MAX {
            return Err(format!("its options are longer than {CHANNEL_BYTES_MAX} bytes"));
        }
        if let Some(index) = self.headers.iter().position(|line| !is_header(line.expose())) {
            let number = index + 1;
            let own = OWN_HEADERS.join(", ");
            return Err(format!(
                "header {number} must be 'Name: value' in ASCII, and none of {own}"
            ));
        }
        let has_key = self.routing_key.as_ref().is_some_and(|key| !key.expose().is_empty());
        let url = url.expose().split('?').next().unwrap_or_default().trim_end_matches('/');
        Err(match self.format_for(channel).unwrap_or(Format::Json) {
            Format::Pagerduty if !has_key => "PagerDuty needs its integration key as --routing-key",
            Format::Pagerduty if !url.ends_with("/enqueue") => {
                "PagerDuty's URL ends with /v2/enqueue"
            }
            Format::Ntfy if topic.is_none() && url.matches('/').count() < 3 => {
                "ntfy needs a topic, in its URL or as --topic"
            }
            format if has_key && format != Format::Pagerduty => "only PagerDuty has a routing key",
            format if topic.is_some() && format != Format::Ntfy => "only ntfy has a topic",
            _ => return Ok(()),
        }
        .into())
    }
}

fn is_header(line: &str) -> bool {
    line.split_once(':').is_some_and(|(name, value)| {
        !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
            && !OWN_HEADERS.contains(&&*name.to_lowercase())
            && value.chars().all(|c| c == ' ' || c.is_ascii_graphic())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_guessed_from_the_host() {
        for (url, format) in [
            ("https://hooks.slack.com/services/T/B/x", "slack"),
            ("https://hooks.slack.com/triggers/T/1/x", "json"),
            ("https://Canary.Discord.com/api/webhooks/1/x", "discord"),
            ("https://notdiscord.com/discord.com", "json"),
            (
                "https://prod-1.westeurope.logic.azure.com:443/workflows/x/triggers/manual/paths/invoke?sig=y",
                "teams",
            ),
            ("https://chat.googleapis.com/v1/spaces/x/messages?key=y", "google-chat"),
            ("https://events.eu.pagerduty.com/v2/enqueue", "pagerduty"),
            ("https://me:word@ntfy.sh/shop", "ntfy"),
            ("https://mattermost.example.com/hooks/x", "mattermost"),
        ] {
            assert_eq!(Format::of_url(url).to_string(), format, "{url}");
        }
    }

    #[test]
    fn what_cannot_work_is_refused_without_its_secret() {
        let check = |url: &str, header: &str| {
            let options = Options { headers: vec![header.into()], ..Options::default() };
            options.check(&Channel::Webhook { url: url.into(), topic: None })
        };
        check("https://ntfy.sh/MARKER", "Authorization: Bearer MARKER").unwrap();
        for (url, header) in [
            ("https://ntfy.sh/?auth=MARKER/", "A: b"),
            ("https://events.pagerduty.com/v2/enqueue", "A: b"),
            ("http://h", "MARKER"),
            ("http://h", "A: MARKER\r\nB: c"),
            ("http://h", "Content-Length: 1"),
        ] {
            assert!(!check(url, header).unwrap_err().contains("MARKER"));
        }
    }
}

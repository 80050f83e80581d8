//! Notifications: their receivers, and how these are kept in the tree. `wolfpack-notify` composes and
//! sends the messages.

mod options;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::options::{Format, Options};
use wolfpack_kinds::health::{command, url_host};
use wolfpack_types::event::Severity;
use wolfpack_types::record::encode;
use wolfpack_types::secrets::Secret;

/// Has a subkey for each receiver, with the following values.
pub const KEY: &str = "Notifications";
/// Its [`Channel`].
pub const CHANNEL_VALUE: &str = "Channel";
/// Its [`Options`], unless they are the default.
pub const OPTIONS_VALUE: &str = "Options";
/// Its [`Delivery`].
pub const DELIVERY_VALUE: &str = "Delivery";
/// The last [`Test`] that was asked for.
pub const TEST_VALUE: &str = "Test";

pub const RECEIVERS_MAX: usize = 32;
const CHANNEL_BYTES_MAX: usize = 8192;

/// How a receiver gets its messages.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Channel {
    /// `topic` is for ntfy, which takes it from the body.
    Webhook {
        url: Secret,
        topic: Option<Secret>,
    },
    /// `server` is an `smtp://` or `smtps://` URL.
    Mail {
        to: Vec<String>,
        from: Option<String>,
        server: Secret,
    },
    Run {
        command: Secret,
    },
}

impl Channel {
    /// Describes it without its secrets.
    ///
    /// # Errors
    /// Why it cannot work. The text quotes no secret.
    pub fn describe(&self) -> Result<String, String> {
        if encode(self).len() > CHANNEL_BYTES_MAX {
            return Err(format!("its settings are longer than {CHANNEL_BYTES_MAX} bytes"));
        }
        match self {
            Self::Webhook { url, .. } => {
                Ok(format!("webhook at {}", url_host(url.expose(), ["http", "https"])?))
            }
            Self::Mail { to, .. } if to.is_empty() => Err("it has no mail address".into()),
            Self::Mail { to, from, server } => {
                if let Some(wrong) = to.iter().chain(from).find(|a| !is_mail_address(a)) {
                    let wrong = format!("{wrong:.100}").escape_debug().to_string();
                    return Err(format!("'{wrong}' is no mail address such as ops@example.com"));
                }
                let host = url_host(server.expose(), ["smtp", "smtps"])?;
                Ok(format!("mail to {} through {host}", to.join(", ")))
            }
            Self::Run { command: line } => Ok(format!("program {}", command(line.expose())?.0)),
        }
    }
}

fn is_mail_address(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_graphic() && !"@<>()[],;:\\\"".contains(c);
    let is_part = |part: &str| !part.is_empty() && part.chars().all(plain);
    text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}

/// How far a receiver has got.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Delivery {
    /// The number of the last message that it has accepted.
    pub delivered: u64,
    /// The node that makes the next attempt.
    pub sender: String,
    /// Attempts that have failed in a row, and why the last one did.
    pub failures: u32,
    pub trouble: Option<String>,
}

/// A request for a test message from each of these nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Test {
    pub id: String,
    pub nodes: Vec<String>,
}

/// A node's answer to a [`Test`], under [`tested_value`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tested {
    pub id: String,
    pub trouble: Option<String>,
}

#[must_use]
pub fn tested_value(node: &str) -> String {
    format!("Tested-{node}")
}

#[must_use]
pub fn key(receiver: &str) -> String {
    format!("{KEY}/{receiver}")
}

/// Notifications as `status` has them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NotifyStatus {
    pub receivers: Vec<ReceiverStatus>,
    /// Members on which `wolfpack-notify` does not run.
    pub silent: Vec<String>,
}

/// One receiver.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverStatus {
    pub name: String,
    /// For people, without secrets.
    pub channel: String,
    /// Of a webhook: as chosen, or guessed from its URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_severity: Option<Severity>,
    /// Why the last attempt has failed.
    pub trouble: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_is_described_and_refused_without_its_secret() {
        let hook = |url: &str| Channel::Webhook { url: url.into(), topic: None }.describe();
        assert_eq!(hook("HTTPS://u:MARKER@chat:8/MARKER?MARKER").unwrap(), "webhook at chat:8");
        for wrong in ["MARKER", "ftp://MARKER", "http://u:MARKER/x@chat", "http://h/MARKER x"] {
            assert!(!hook(wrong).unwrap_err().contains("MARKER"), "{wrong}");
        }
        hook(&format!("http://h/{}", "x".repeat(CHANNEL_BYTES_MAX))).unwrap_err();
        let mail = |to: &str| {
            let server = "smtps://u:MARKER@mx".into();
            Channel::Mail { to: vec![to.into()], from: None, server }.describe()
        };
        assert_eq!(mail("ops+x@example.com").unwrap(), "mail to ops+x@example.com through mx");
        for wrong in ["ops", "a@b@c", "a@b\r\nBcc: c", "@b"] {
            assert!(mail(wrong).unwrap_err().contains("no mail address"), "{wrong}");
        }
        let run = Channel::Run { command: "/bin/page --key MARKER".into() };
        assert_eq!(run.describe().unwrap(), "program /bin/page");
    }
}

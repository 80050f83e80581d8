//! A handler's response type, and the context in which it runs.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Bytes;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_client::ClientError;
use wolfpack_insight::Service;
use wolfpack_insight::goal::Goal;
use wolfpack_types::caller::Right;

use crate::call::Call;
use crate::feed::Feed;
use crate::problem::{Kind, Problem};

pub(crate) const JSON: &str = "application/json";
pub(crate) const TOML: &str = "application/toml";
/// The text format of Prometheus.
pub(crate) const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) kind: &'static str,
    pub(crate) body: Bytes,
    /// Stands for the configuration of the object, not for its state.
    pub(crate) tag: Option<String>,
    pub(crate) location: Option<String>,
    /// A change that has only begun: what it is to come to.
    pub(crate) goal: Option<Goal>,
}

impl Answer {
    pub(crate) fn text(kind: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            status: StatusCode::OK,
            kind,
            body: body.into(),
            tag: None,
            location: None,
            goal: None,
        }
    }

    pub(crate) fn json(value: &impl Serialize) -> Result<Self, Problem> {
        let body = serde_json::to_vec(value).map_err(|e| {
            Problem::new(Kind::Internal, format!("the answer has no JSON: {e}"), "")
        })?;
        Ok(Self::text(JSON, body))
    }

    pub(crate) fn tagged(self, tag: String) -> Self {
        Self { tag: Some(tag), ..self }
    }

    /// Something was made, and is there.
    pub(crate) fn made(self, path: &str, name: &str) -> Self {
        let location = Some(format!("{path}/{}", encoded(name)));
        Self { status: StatusCode::CREATED, location, ..self }
    }
}

/// A name as a part of an address.
pub(crate) fn encoded(name: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'~');
    let encode = |b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") };
    name.bytes().map(encode).collect()
}

/// The entity tag of what is configured.
pub(crate) fn tag(configured: &impl Serialize) -> String {
    let text = serde_json::to_vec(configured).unwrap_or_default();
    let digest = Sha256::digest(text);
    let digits: String = digest.iter().take(12).map(|byte| format!("{byte:02x}")).collect();
    format!("\"{digits}\"")
}

/// What a handler works with.
#[derive(Debug)]
pub(crate) struct Context {
    /// The service, asked on behalf of who calls.
    pub(crate) service: Service,
    /// Of who calls.
    pub(crate) right: Right,
    pub(crate) feed: Arc<Feed>,
}

impl Context {
    pub(crate) fn ask(&self, request: &Request) -> Result<Reply, Problem> {
        self.check(request)?;
        Ok(self.service.ask(request)?)
    }

    /// Carries a change out, or only says what would come of it.
    pub(crate) fn change(&self, call: &Call, request: &Request) -> Result<Answer, Problem> {
        self.check(request)?;
        done(call, &self.service_for(call).ask(request)?)
    }

    /// The service; for a dry run, one that only tries changes.
    pub(crate) fn service_for(&self, call: &Call) -> Service {
        if call.flag("dry_run") { self.service.dry_run() } else { self.service.clone() }
    }

    /// The service would refuse it too, as something that is not valid: it has no other kind of refusal.
    fn check(&self, request: &Request) -> Result<(), Problem> {
        let has = self.right;
        let needs = request.verb().right;
        if has >= needs {
            return Ok(());
        }
        Err(forbidden(has, needs))
    }
}

/// The answer to a change that was made or tried.
pub(crate) fn done(call: &Call, reply: &Reply) -> Result<Answer, Problem> {
    match reply {
        Reply::Done { seq } => {
            Answer::json(&json!({ "seq": seq, "dry_run": call.flag("dry_run") }))
        }
        other => Err(unexpected(other)),
    }
}

pub(crate) fn forbidden(has: Right, needs: Right) -> Problem {
    let what = format!("the token has the right {has}, and this needs {needs}");
    let advice = match needs {
        Right::Superuser => "no token has it: run the command as root on a node",
        _ => "use a token with that right ('wolfpack access create')",
    };
    Problem { needs: Some(needs), ..Problem::new(Kind::Forbidden, what, advice) }
}

/// The service has answered something else than was asked.
pub(crate) fn unexpected(reply: &Reply) -> Problem {
    let got: String = format!("{reply:?}").chars().take(200).collect();
    ClientError::Unexpected { got }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stand_in_addresses_and_tags_follow_content() {
        assert_eq!(encoded("a/b c\u{fc}<"), "a%2Fb%20c%C3%BC%3C");
        assert_ne!(tag(&("a", 1)), tag(&("a", 2)));
        assert_eq!(tag(&"a").len(), 26);
    }
}

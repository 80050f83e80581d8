//! A request in transit, together with its caller and whether it is a dry run.

mod words;

use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::event::{Event, EventKind, Severity};
use wolfpack_types::secrets::Secret;

use crate::api::{ErrorKind, LINE_BYTES_MAX, Reason, Reply, Request};

/// Characters of a reason in the event log.
const WHY_MAX: usize = 400;

/// A request as it is handed on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "Written")]
pub struct Call {
    /// None: the service itself asks. On the socket only a front end says it; others are known by their connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<Caller>,
    /// What the client of a front end has shown. The connection checks it, and takes it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// Only say what the answer would be, and change nothing. `ConfigApply` has it in itself: see [`Self::is_trial`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    #[serde(flatten)]
    pub request: Request,
}

/// As it is written.
#[derive(Deserialize)]
struct Written {
    #[serde(default)]
    caller: Option<Caller>,
    #[serde(default)]
    token: Option<Secret>,
    #[serde(default)]
    dry_run: bool,
    #[serde(flatten)]
    request: Request,
}

/// A `config-apply` of many megabytes. [`Written`] would buffer all of it twice, at thirty times its size.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Large {
    #[serde(rename = "verb")]
    _verb: serde::de::IgnoredAny,
    caller: Option<Caller>,
    token: Option<Secret>,
    #[serde(default)]
    dry_run: bool,
    changes: Vec<Request>,
    text: Option<String>,
}

/// The same for `tree-apply`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LargeTree {
    #[serde(rename = "verb")]
    _verb: serde::de::IgnoredAny,
    caller: Option<Caller>,
    token: Option<Secret>,
    #[serde(default)]
    dry_run: bool,
    transaction: wolfpack_types::tree::Transaction,
}

/// What is read of a large request first.
#[derive(Deserialize)]
struct Head {
    verb: String,
}

impl From<Written> for Call {
    fn from(written: Written) -> Self {
        let Written { caller, token, dry_run, request } = written;
        let call = Self { caller, token, ..request.into() };
        if dry_run { call.on_trial() } else { call }
    }
}

impl From<Request> for Call {
    fn from(request: Request) -> Self {
        Self { caller: None, token: None, dry_run: false, request }
    }
}

impl Request {
    /// Decodes a request; not generic, for the reason given at [`Call::from_json`].
    ///
    /// # Errors
    /// The value is not a request.
    pub fn from_json_value(value: serde_json::Value) -> serde_json::Result<Self> {
        serde_json::from_value(value)
    }
}

impl Call {
    /// Decodes a call. Not generic, so that the large decoder is compiled once for all programs.
    ///
    /// # Errors
    /// The line is not a call.
    pub fn from_json(line: &[u8]) -> serde_json::Result<Self> {
        if line.len() <= LINE_BYTES_MAX {
            return serde_json::from_slice(line);
        }
        let Head { verb } = serde_json::from_slice(line)?;
        if verb == "config-apply" {
            let Large { caller, token, dry_run, changes, text, .. } = serde_json::from_slice(line)?;
            let request = Request::ConfigApply { changes, dry_run, text };
            return Ok(Self { caller, token, ..request.into() });
        }
        if verb == "tree-apply" {
            let LargeTree { caller, token, dry_run, transaction, .. } =
                serde_json::from_slice(line)?;
            return Ok(Self {
                caller,
                token,
                dry_run,
                request: Request::TreeApply { transaction },
            });
        }
        Err(serde_json::Error::custom(format!(
            "only 'config-apply' and 'tree-apply' may have more than {LINE_BYTES_MAX} bytes"
        )))
    }

    /// The same request, of which only the answer is wanted.
    #[must_use]
    pub fn on_trial(mut self) -> Self {
        match &mut self.request {
            Request::ConfigApply { dry_run, .. } => *dry_run = true,
            _ => self.dry_run = true,
        }
        self
    }

    /// Whether only the answer is wanted.
    #[must_use]
    pub const fn is_trial(&self) -> bool {
        self.dry_run || matches!(self.request, Request::ConfigApply { dry_run: true, .. })
    }

    /// Whether it can change something, so that a lost answer leaves its outcome open.
    #[must_use]
    pub fn has_effect(&self) -> bool {
        self.request.changes() && !self.is_trial()
    }

    /// Whether the event log has it: not questions and trials, and not data that programs keep in the cluster, where
    /// there may be thousands of changes a second.
    #[must_use]
    pub fn is_logged(&self) -> bool {
        let data = matches!(&self.request, Request::TreeApply { transaction }
            if self.caller.is_none() || !transaction.ops.iter().any(words::administers));
        self.has_effect() && !data
    }

    /// What the event log says when it comes.
    #[must_use]
    pub fn event(&self) -> Option<Event> {
        let event = || self.entry().event(Severity::Info, "administrator's request", None);
        self.is_logged().then(event)
    }

    /// For what the event log says of its end.
    #[must_use]
    pub fn entry(&self) -> Entry {
        let values = matches!(
            self.request,
            Request::ClusterSet { .. }
                | Request::NodeSet { .. }
                | Request::GroupSet { .. }
                | Request::ResourceSet { .. }
                | Request::ResourceCreate { .. }
                | Request::ConfigApply { .. }
                | Request::TreeApply { .. }
        );
        Entry { request: self.request.in_words(), by: self.caller.clone(), values }
    }
}

/// What the event log says of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    request: String,
    by: Option<Caller>,
    /// It has values of properties, which an answer may repeat: not everybody who reads events may see them.
    values: bool,
}

impl Entry {
    /// Of a request that the API has refused itself.
    #[must_use]
    pub fn of_api(request: &str, by: Option<Caller>) -> Self {
        let request = format!("{request:.WHY_MAX$}").replace(char::is_control, " ");
        Self { request, by, values: false }
    }

    fn event(&self, severity: Severity, what: &str, error: Option<String>) -> Event {
        let request = self.request.clone();
        let by = self.by.clone();
        let who = match &by {
            Some(caller) if !caller.is_root() => {
                format!(" (user {}, {})", caller.user, caller.way)
            }
            _ => String::new(),
        };
        let why = error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let text = format!("{what}: {request}{who}{why}");
        Event { kind: EventKind::AdministratorAsked { request, by, error }, severity, text }
    }

    /// The user lacks the right that is `needed`; none: a valid token or password. `more`: requests of the same user
    /// that were refused since the last such event.
    #[must_use]
    pub fn lacks(&self, needed: Option<Right>, more: u64) -> Event {
        let more = match more {
            0 => String::new(),
            more => format!(" ({more} more refused requests of this user are not listed)"),
        };
        let why = needed.map_or_else(
            || format!("the token or password is wrong, expired or revoked{more}"),
            |needed| format!("it needs the right '{needed}'{more}"),
        );
        self.event(Severity::Warning, "request refused", Some(why))
    }

    /// The request was answered so; none if that is no failure.
    #[must_use]
    pub fn failed(&self, reply: &Reply) -> Option<Event> {
        let why = match reply {
            Reply::Error(e) if e.reason == Some(Reason::InDoubt) => e.what.clone(),
            Reply::Error(e) if self.values && e.kind == ErrorKind::Invalid => {
                "a value was not accepted".into()
            }
            Reply::Error(e) if self.values && e.kind == ErrorKind::Busy => {
                "the cluster was busy, or a value has changed since it was read".into()
            }
            Reply::Error(e) => e.what.chars().take(WHY_MAX).collect(),
            Reply::Mistakes { mistakes } => format!("it has {} mistakes", mistakes.len()),
            _ => return None,
        };
        Some(self.event(Severity::Info, "request failed", Some(why)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ErrorReply;

    fn online() -> Request {
        Request::GroupOnline { group: "web".into() }
    }

    #[test]
    fn a_request_alone_is_a_call_and_unknown_fields_are_refused() {
        let plain = serde_json::to_string(&online()).unwrap();
        assert_eq!(serde_json::from_str::<Call>(&plain).unwrap(), online().into());
        assert_eq!(serde_json::to_string(&Call::from(online())).unwrap(), plain);
        for wrong in [
            r#"{"verb":"group-online","group":"web","more":1}"#,
            r#"{"verb":"group-online"}"#,
            r#"{"verb":"eclipse"}"#,
            r#"{"caller":{"user":"a"},"verb":"cluster-status"}"#,
            "[]",
        ] {
            serde_json::from_str::<Call>(wrong).unwrap_err();
        }
    }

    #[test]
    fn who_asks_and_a_trial_travel_with_every_verb() {
        let anna = Caller { way: "api 10.0.0.7".into(), ..Caller::local("anna", Right::Operator) };
        let apply = |dry_run| Request::ConfigApply { changes: vec![online()], dry_run, text: None };
        for request in [online(), Request::ClusterShutdown, apply(false), apply(true)] {
            let call = Call { caller: Some(anna.clone()), ..request.into() }.on_trial();
            let line = serde_json::to_string(&call).unwrap();
            assert_eq!(line.matches("dry_run").count(), 1, "{line}");
            let back: Call = serde_json::from_str(&line).unwrap();
            assert!(back == call && back.is_trial(), "{line}");
            assert_eq!(call.event(), None);
        }
        // As the released command line writes it.
        let old = r#"{"verb":"config-apply","changes":[],"dry_run":true}"#;
        assert!(serde_json::from_str::<Call>(old).unwrap().is_trial());
    }

    #[test]
    fn a_large_request_reads_like_a_small_one_or_is_refused_unread() {
        let changes = vec![online(); LINE_BYTES_MAX / 30];
        let ops = vec![wolfpack_types::tree::TreeOp::CreateKey { key: "k".repeat(LINE_BYTES_MAX) }];
        let transaction = wolfpack_types::tree::Transaction { preconditions: Vec::new(), ops };
        let apply = Request::ConfigApply { changes, dry_run: false, text: Some("t".into()) };
        for request in [apply, Request::TreeApply { transaction }] {
            let call = Call { token: Some("t".into()), ..request.into() }.on_trial();
            let line = serde_json::to_vec(&call).unwrap();
            assert!(line.len() > LINE_BYTES_MAX && Call::from_json(&line).unwrap() == call);
        }
        let numbers = "1,".repeat(LINE_BYTES_MAX);
        for (head, why) in [
            ("", "missing field `verb`"),
            (r#""verb":"group-online","#, "only 'config-apply'"),
            (r#""verb":"config-apply","#, "unknown field `samples`"),
        ] {
            let line = format!(r#"{{{head}"samples":[{numbers}1]}}"#);
            let e = Call::from_json(line.as_bytes()).unwrap_err();
            assert!(e.to_string().contains(why), "{e}");
        }
    }

    #[test]
    fn the_event_names_who_is_not_root_at_the_node() {
        let said = |caller| Call { caller, ..online().into() }.event().unwrap().text;
        let plain = "administrator's request: group-online group=web";
        assert_eq!(said(None), plain);
        assert_eq!(said(Some(Caller::local("root", Right::Superuser))), plain);
        let anna = Caller::local("anna\n", Right::Operator).cleaned();
        assert_eq!(said(Some(anna)), format!("{plain} (user anna , local)"));
    }

    #[test]
    fn a_refusal_names_request_user_and_reason_but_no_value() {
        let error = |kind, what: &str| Reply::Error(ErrorReply::new(kind, what, ""));
        let anna = Some(Caller::local("anna", Right::Viewer));
        let entry = Call { caller: anna, ..online().into() }.entry();
        let plain = "group-online group=web (user anna, local)";
        assert_eq!(
            entry.lacks(Some(Right::Operator), 0).text,
            format!("request refused: {plain}: it needs the right 'operator'")
        );
        assert!(entry.lacks(Some(Right::Operator), 7).text.contains("7 more"));
        let failed = entry.failed(&error(ErrorKind::Unknown, "group 'web' does not exist"));
        let text = format!("request failed: {plain}: group 'web' does not exist");
        assert_eq!(failed.unwrap().text, text);
        assert_eq!(entry.failed(&Reply::Done { seq: 1 }), None);
        let set = [("environment".to_owned(), "PASSWORD=hunter2".to_owned())].into();
        let resource = "db".to_owned();
        let set = Call::from(Request::ResourceSet { resource, set, expect: Default::default() });
        let failed = set.entry().failed(&error(ErrorKind::Busy, "environment is PASSWORD=hunter2"));
        assert!(!format!("{:?}", failed.unwrap()).contains("hunter2"));
    }
}

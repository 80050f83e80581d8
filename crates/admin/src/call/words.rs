//! Requests as the event log and refusals name them. No [`wolfpack_types::secrets::Secret`] and no value of a resource's property is shown.

use serde_json::Value;
use wolfpack_types::disks::DISKS_KEY;
use wolfpack_types::membership::shown_place;
use wolfpack_types::secrets::redacted;
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};

use crate::access::{ACCESS_KEY, SESSIONS_KEY};
use crate::api::Request;
use crate::mirror::{MIRRORS_KEY, PLAN_VALUE};

const FIELD_MAX: usize = 100;
const FIELDS_MAX: usize = 12;
const CHANGES_MAX: usize = 5;

impl Request {
    /// The request on one line: its verb and its plain fields. For people.
    #[must_use]
    pub fn in_words(&self) -> String {
        // These may have megabytes, and no plain field.
        match self {
            Self::TreeApply { transaction } => return format!("tree-apply{}", own(transaction)),
            Self::ConfigApply { changes, dry_run, text } if !changes.is_empty() => {
                let head = Self::ConfigApply {
                    changes: Vec::new(),
                    dry_run: *dry_run,
                    text: text.clone(),
                }
                .in_words();
                let plain = changes.iter().filter(|c| !matches!(c, Self::ConfigApply { .. }));
                let mut named: Vec<String> = plain.take(CHANGES_MAX).map(Self::in_words).collect();
                if changes.len() > named.len() {
                    named.push(format!("{} more", changes.len() - named.len()));
                }
                return format!("{head}: {}", named.join("; "));
            }
            _ => {}
        }
        let Value::Object(mut fields) = redacted(self) else { return String::new() };
        if let Self::QuorumSet { witness: Some(place), .. } = self {
            fields.insert("witness".into(), shown_place(place.expose()).into());
        }
        let plain = |value: &Value| match value {
            Value::String(s) if !s.is_empty() => Some(s.chars().take(FIELD_MAX).collect()),
            Value::Number(n) => Some(n.to_string()),
            Value::Bool(true) => Some("yes".to_owned()),
            _ => None,
        };
        let verb = fields.get("verb").and_then(plain).unwrap_or_default();
        let rest = fields.iter().filter(|(name, _)| *name != "verb");
        let rest = rest.filter_map(|(name, value)| Some(format!(" {name}={}", plain(value)?)));
        rest.chain(self.settings()).take(FIELDS_MAX).fold(verb, |words, field| words + &field)
    }

    /// What it sets. The values of a resource may be passwords.
    fn settings(&self) -> Vec<String> {
        let (set, shown) = match self {
            Self::ClusterSet { set, .. }
            | Self::NodeSet { set, .. }
            | Self::GroupSet { set, .. } => (set, true),
            Self::ResourceSet { set, .. } => (set, false),
            Self::JobStart(job) => {
                return vec![format!(": {}", job.order).replace(char::is_control, " ")];
            }
            _ => return Vec::new(),
        };
        let word = |(name, value): (&String, &String)| {
            if shown {
                format!(" {name:.FIELD_MAX$}={value:.FIELD_MAX$}")
            } else {
                format!(" set={name:.FIELD_MAX$}")
            }
        };
        set.iter().take(FIELDS_MAX).map(|pair| word(pair).replace(char::is_control, " ")).collect()
    }
}

/// Whether an operation administers the cluster. All others change data, of programs or of the nodes themselves.
pub(super) fn administers(op: &TreeOp) -> bool {
    let key = op.key();
    let top = op.key().split('/').next().unwrap_or_default();
    match op {
        TreeOp::CreateKey { .. } => false,
        TreeOp::SetValue { name, .. } | TreeOp::DeleteValue { name, .. } if top == MIRRORS_KEY => {
            name == PLAN_VALUE
        }
        _ => [ACCESS_KEY, DISKS_KEY, MIRRORS_KEY].contains(&top) && key != SESSIONS_KEY,
    }
}

/// What a transaction does to the cluster's own keys. Of values it shows only small numbers and rights.
fn own(transaction: &Transaction) -> String {
    let mut words = Vec::new();
    let mut last = "";
    for op in transaction.ops.iter().filter(|op| administers(op)) {
        if let TreeOp::DeleteKey { key, .. } = op {
            words.push(format!(" delete={key:.FIELD_MAX$}"));
            continue;
        }
        if std::mem::replace(&mut last, op.key()) != op.key() {
            words.push(format!(" set={last:.FIELD_MAX$}"));
        }
        match op {
            TreeOp::SetValue { name, value: TreeValue::Dword(n), .. } => {
                words.push(format!(" {name:.FIELD_MAX$}={n}"));
            }
            TreeOp::SetValue { name, value: TreeValue::Sz(right), .. } if name == "right" => {
                words.push(format!(" right={right:.FIELD_MAX$}"));
            }
            TreeOp::SetValue { key, name, .. } if key == crate::access::USERS_KEY => {
                words.push(format!(" user={name:.FIELD_MAX$}"));
            }
            _ => {}
        }
    }
    words.into_iter().take(FIELDS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use wolfpack_types::caller::Right;

    use super::*;
    use crate::access::{AUTHORITY_KEY, ApiSettings, Authority, Token};

    #[test]
    fn changes_of_access_are_named_without_their_secrets() {
        let authority = Authority { key: "MARKER".into(), ..Authority::default() };
        let (name, hash) = ("ci".to_owned(), vec![7; 32]);
        let token = Token { name, right: Right::Viewer, hash, made_s: 1, ends_s: 2 };
        let data = TreeOp::DeleteKey { key: "Accessories".into(), subkeys: true };
        let api = ApiSettings { enabled: true, ..ApiSettings::default() };
        let ops = [api.ops(), authority.ops(AUTHORITY_KEY), token.ops(), vec![data]].concat();
        let transaction = Transaction { preconditions: Vec::new(), ops };
        assert_eq!(
            Request::TreeApply { transaction }.in_words(),
            "tree-apply set=Access/Api enabled=1 port=3344 delete=Access/Authority \
             set=Access/Authority set=Access/Tokens/ci right=viewer"
        );
    }

    #[test]
    fn a_secret_field_is_hidden_by_its_type() {
        let control =
            Request::ResourceControl { resource: "db".into(), code: 7, input: "MARKER".into() };
        assert_eq!(control.in_words(), "resource-control code=7 input=(hidden) resource=db");
        // Also a line that has lost its end when it was copied.
        let line =
            r#"{"verb":"quorum-set","weights":{},"witness":"wolfpack-witness1-box-3345-MARKER"}"#;
        let set: Request = serde_json::from_str(line).unwrap();
        assert_eq!(set.in_words(), "quorum-set witness=wolfpack-witness1-box-3345");
    }
}

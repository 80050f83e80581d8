//! Access control for the Cluster API, stored in the tree below the key [`ACCESS_KEY`]:
//!
//! ```text
//! Access/Api           enabled, port, names, listen
//! Access/Authority     certificate, key, fingerprint, scope, earlier, sessions: the CA that signs the nodes' certificates
//! Access/Certificate   certificate, key, fingerprint, ends: the administrator's own; overrides those
//! Access/Tokens/NAME   hash, right, made, ends: one per token; the token itself is never stored
//! Access/Sessions      by identity: the original expiry time of each revoked session
//! Access/Users         by name: the time up to which the user's sessions are revoked
//! ```
//!
//! The command line writes these keys. The service checks tokens against them, and the Cluster API follows them.

mod scope;
mod session;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::scope::Scope;
pub use self::session::Session;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::{Bytes, TreeEntry, TreeKey, TreeOp, TreeValue};

/// The key that all of it is below.
pub const ACCESS_KEY: &str = "Access";
/// The resource that `cluster set --address` creates for clients of the API.
pub const CLUSTER_ADDRESS: &str = "cluster-address";
/// The settings of the API.
pub const API_KEY: &str = "Access/Api";
/// The authority of its certificates.
pub const AUTHORITY_KEY: &str = "Access/Authority";
/// The administrator's own certificate.
pub const CERTIFICATE_KEY: &str = "Access/Certificate";
/// A key for each token is below this one.
pub const TOKENS_KEY: &str = "Access/Tokens";
/// Sessions that were ended before their time.
pub const SESSIONS_KEY: &str = "Access/Sessions";
/// Users all of whose sessions were ended.
pub const USERS_KEY: &str = "Access/Users";
/// Where `wolfpack-login` answers, beside the socket of the service.
pub const LOGIN_SOCKET: &str = "login.sock";
/// How long a session lasts at most, in seconds: a day's work.
pub const SESSION_S: u64 = 12 * 3600;
/// The TCP port unless told otherwise: the one after the cluster's own.
pub const API_PORT: u16 = 3344;
/// Tokens at a time: each request is held against all of them.
pub const TOKENS_MAX: usize = 1000;
/// What a token begins with, so that people and scanners know one when they see it.
pub const TOKEN_PREFIX: &str = "wolfpack_";
/// The values of [`AUTHORITY_KEY`] and [`CERTIFICATE_KEY`] that are private keys.
pub const PRIVATE_VALUES: [&str; 2] = ["key", "sessions"];
/// Seconds between two reports of a node's API to its service.
pub const REPORT_S: u64 = 5;
/// `status` warns so many seconds before a token or certificate expires.
pub const NOTICE_S: u64 = 14 * 86_400;

const NAME_BYTES_MAX: usize = 64;

/// The settings of the API, the same on all nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiSettings {
    pub enabled: bool,
    pub port: u16,
    /// DNS names that its certificates have beside those of the nodes.
    pub names: Vec<String>,
    /// The addresses, and names of networks, on which it listens. Empty: all.
    pub listen: Vec<String>,
}

impl Default for ApiSettings {
    fn default() -> Self {
        Self { enabled: false, port: API_PORT, names: Vec::new(), listen: Vec::new() }
    }
}

/// The question whether a user of this node has this password: one line of JSON to `wolfpack-login`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Login {
    pub user: String,
    pub password: Secret,
    /// The address that the user asks from, for the log of the machine.
    pub from: String,
}

/// Its answer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoginReply {
    /// What the user may do. None: another password, no such user, or one without any right.
    pub right: Option<Right>,
    /// The token of the user's new session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<Secret>,
    /// Why there is none, although the password is right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// A certificate with its key: above all what vouches for the certificates of all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Authority {
    /// In PEM: what clients are told to trust.
    pub certificate: String,
    /// In PEM.
    pub key: Secret,
    /// SHA-256 of the certificate, in hexadecimal digits.
    pub fingerprint: String,
    /// When an administrator's own certificate expires, in seconds since 1970.
    pub ends_s: Option<u64>,
    /// What the authority may vouch for. None: any site, as those that were made below functional level 3.
    pub scope: Option<Scope>,
    /// The certificates that the same key had with a narrower scope, in PEM. Clients still trust them.
    pub earlier: Vec<String>,
    /// The key that signs sessions and links, which only the service reads. None: `key` signs them.
    pub sessions: Option<Secret>,
}

/// The private keys that the API needs for TLS.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TlsKeys {
    pub authority: Option<Secret>,
    pub certificate: Option<Secret>,
}

/// The state of the Cluster API.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiStatus {
    /// By node: empty if its API listens, else why it cannot. Nodes whose API does not run are left out.
    pub nodes: BTreeMap<String, String>,
    /// By name: when each token expires, in seconds since 1970.
    pub tokens_end_s: BTreeMap<String, u64>,
    /// Tokens that were made for less than 28 days. Their expiry causes no warning.
    pub short_lived: Vec<String>,
    /// When the administrator's own certificate expires.
    pub certificate_ends_s: Option<u64>,
    /// Names of nodes and of the API for which the authority cannot vouch.
    pub uncovered: Vec<String>,
}

/// Something that a program shows to be let in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Token {
    pub name: String,
    pub right: Right,
    /// SHA-256 of the token.
    pub hash: Vec<u8>,
    /// When it was made and when it ends, in seconds since 1970.
    pub made_s: u64,
    pub ends_s: u64,
}

/// Sessions that were ended before their time. Others are kept nowhere: they prove themselves.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ended {
    /// By identity: when they would have ended, in seconds since 1970.
    pub sessions: BTreeMap<String, u64>,
    /// By user: sessions that began until then are over.
    pub users: BTreeMap<String, u64>,
}

/// All of it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Access {
    pub api: ApiSettings,
    pub authority: Option<Authority>,
    /// The administrator's own certificate, with those that vouch for it; its fingerprint is that of the first.
    pub certificate: Option<Authority>,
    pub tokens: Vec<Token>,
    pub ended: Ended,
}

impl Access {
    /// Reads the keys below [`ACCESS_KEY`]. What cannot be understood opens nothing: a token without a right or an
    /// end is none.
    #[must_use]
    pub fn read(keys: &[TreeKey]) -> Self {
        let mut access = Self::default();
        for key in keys {
            match key.key.as_str() {
                API_KEY => access.api = ApiSettings::read(&key.values),
                AUTHORITY_KEY => access.authority = Authority::read(&key.values),
                CERTIFICATE_KEY => access.certificate = Authority::read(&key.values),
                SESSIONS_KEY => access.ended.sessions = times(&key.values),
                USERS_KEY => access.ended.users = times(&key.values),
                other => {
                    let name = other.strip_prefix(TOKENS_KEY).and_then(|n| n.strip_prefix('/'));
                    access.tokens.extend(name.and_then(|name| Token::read(name, &key.values)));
                }
            }
        }
        access
    }

    /// Puts in the keys that a reply of the tree hides.
    pub fn unlock(&mut self, keys: TlsKeys) {
        let pairs =
            [(&mut self.authority, keys.authority), (&mut self.certificate, keys.certificate)];
        for (owner, key) in pairs {
            *owner = owner.take().zip(key).map(|(owner, key)| Authority { key, ..owner });
        }
    }
}

impl ApiSettings {
    fn read(values: &[TreeEntry]) -> Self {
        let port = number(values, "port").and_then(|port| u16::try_from(port).ok());
        Self {
            enabled: number(values, "enabled") == Some(1),
            port: port.filter(|port| *port > 0).unwrap_or(API_PORT),
            names: list(values, "names"),
            listen: list(values, "listen"),
        }
    }

    /// The changes that make it so.
    #[must_use]
    pub fn ops(&self) -> Vec<TreeOp> {
        vec![
            set(API_KEY, "enabled", TreeValue::Dword(self.enabled.into())),
            set(API_KEY, "port", TreeValue::Dword(self.port.into())),
            set(API_KEY, "names", TreeValue::MultiSz(self.names.clone())),
            set(API_KEY, "listen", TreeValue::MultiSz(self.listen.clone())),
        ]
    }
}

impl Authority {
    fn read(values: &[TreeEntry]) -> Option<Self> {
        let scope = list(values, "scope");
        Some(Self {
            certificate: text(values, "certificate")?,
            key: text(values, "key")?.into(),
            fingerprint: text(values, "fingerprint")?,
            ends_s: number(values, "ends"),
            scope: (!scope.is_empty()).then(|| Scope::from(scope)),
            earlier: list(values, "earlier"),
            sessions: text(values, "sessions").map(Secret::from),
        })
    }

    /// The changes that make it the one of this key, in place of any other.
    #[must_use]
    pub fn ops(&self, key: &str) -> Vec<TreeOp> {
        let mut ops = vec![
            TreeOp::CreateKey { key: key.into() },
            TreeOp::DeleteKey { key: key.into(), subkeys: true },
        ];
        let private = [Some(&self.key), self.sessions.as_ref()];
        for (name, secret) in PRIVATE_VALUES.into_iter().zip(private) {
            ops.extend(secret.map(|s| set(key, name, TreeValue::Sz(s.expose().into()))));
        }
        [ops, self.public_ops(key)].concat()
    }

    /// The changes that replace its certificate, and keep its keys.
    #[must_use]
    pub fn public_ops(&self, key: &str) -> Vec<TreeOp> {
        let all = [
            ("certificate", Some(TreeValue::Sz(self.certificate.clone()))),
            ("fingerprint", Some(TreeValue::Sz(self.fingerprint.clone()))),
            ("ends", self.ends_s.map(TreeValue::Qword)),
            ("scope", self.scope.clone().map(|scope| TreeValue::MultiSz(scope.into()))),
            ("earlier", self.scope.as_ref().map(|_| TreeValue::MultiSz(self.earlier.clone()))),
        ];
        all.into_iter().filter_map(|(name, value)| Some(set(key, name, value?))).collect()
    }
}

impl Token {
    fn read(name: &str, values: &[TreeEntry]) -> Option<Self> {
        let Some(TreeValue::Binary(Bytes(hash))) = value(values, "hash") else { return None };
        let right: Right = text(values, "right")?.parse().ok()?;
        // Forced quorum, restore and keys need a shell on a node.
        if right > Right::Administrator {
            return None;
        }
        Some(Self {
            name: check_token_name(name).ok()?.to_owned(),
            right,
            hash: hash.clone(),
            made_s: number(values, "made")?,
            ends_s: number(values, "ends")?,
        })
    }

    /// Its key in the tree.
    #[must_use]
    pub fn key(name: &str) -> String {
        format!("{TOKENS_KEY}/{name}")
    }

    /// The changes that make it so.
    #[must_use]
    pub fn ops(&self) -> Vec<TreeOp> {
        let key = Self::key(&self.name);
        vec![
            set(&key, "hash", TreeValue::Binary(Bytes(self.hash.clone()))),
            set(&key, "right", TreeValue::Sz(self.right.to_string())),
            set(&key, "made", TreeValue::Qword(self.made_s)),
            set(&key, "ends", TreeValue::Qword(self.ends_s)),
        ]
    }

    /// Whether it lets anybody in at this time, in seconds since 1970.
    #[must_use]
    pub const fn is_valid(&self, now_s: u64) -> bool {
        now_s < self.ends_s
    }

    /// Tells it from a later token of the same name.
    #[must_use]
    pub fn id(&self) -> String {
        Bytes(self.hash.iter().take(8).copied().collect()).to_string()
    }
}

impl Ended {
    /// Whether a session is over, though its time is not.
    #[must_use]
    pub fn has(&self, id: &str, user: &str, began_s: u64) -> bool {
        self.sessions.contains_key(id) || self.users.get(user).is_some_and(|end| began_s <= *end)
    }

    /// The changes that end a session, and forget those whose time is over anyway.
    #[must_use]
    pub fn session(&self, id: &str, ends_s: u64, now_s: u64) -> Vec<TreeOp> {
        let old = self.sessions.iter().filter(|(_, ends_s)| **ends_s <= now_s);
        let mut ops: Vec<TreeOp> = old.map(|(id, _)| delete(SESSIONS_KEY, id)).collect();
        ops.push(set(SESSIONS_KEY, id, TreeValue::Qword(ends_s)));
        ops
    }

    /// The same for all sessions of a user.
    #[must_use]
    pub fn user(&self, user: &str, now_s: u64) -> Vec<TreeOp> {
        let old = self
            .users
            .iter()
            .filter(|(name, end)| name.as_str() != user && end.saturating_add(SESSION_S) <= now_s);
        let mut ops: Vec<TreeOp> = old.map(|(name, _)| delete(USERS_KEY, name)).collect();
        ops.push(set(USERS_KEY, user, TreeValue::Qword(now_s)));
        ops
    }
}

/// Whether this can name a token: it is shown in events and logs, and is part of a key.
///
/// # Errors
/// What is wrong with it, in words.
pub fn check_token_name(name: &str) -> Result<&str, String> {
    let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(plain) {
        return Err(format!(
            "'{}' is not a valid token name: use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' \
             and '.'",
            name.chars().take(NAME_BYTES_MAX).collect::<String>().escape_debug()
        ));
    }
    Ok(name)
}

fn set(key: &str, name: &str, value: TreeValue) -> TreeOp {
    TreeOp::SetValue { key: key.into(), name: name.into(), value }
}

fn delete(key: &str, name: &str) -> TreeOp {
    TreeOp::DeleteValue { key: key.into(), name: name.into() }
}

fn times(values: &[TreeEntry]) -> BTreeMap<String, u64> {
    let time = |entry: &TreeEntry| Some((entry.name.clone(), number(values, &entry.name)?));
    values.iter().filter_map(time).collect()
}

fn value<'a>(values: &'a [TreeEntry], name: &str) -> Option<&'a TreeValue> {
    values.iter().find(|entry| entry.name == name).map(|entry| &entry.value)
}

fn text(values: &[TreeEntry], name: &str) -> Option<String> {
    match value(values, name)? {
        TreeValue::Sz(text) => Some(text.clone()),
        _ => None,
    }
}

fn list(values: &[TreeEntry], name: &str) -> Vec<String> {
    match value(values, name) {
        Some(TreeValue::MultiSz(all)) => all.clone(),
        _ => Vec::new(),
    }
}

fn number(values: &[TreeEntry], name: &str) -> Option<u64> {
    match value(values, name)? {
        TreeValue::Dword(n) => Some((*n).into()),
        TreeValue::Qword(n) => Some(*n),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys that the changes leave behind.
    fn kept(ops: Vec<TreeOp>) -> Vec<TreeKey> {
        let mut keys: BTreeMap<String, Vec<TreeEntry>> = BTreeMap::new();
        for op in ops {
            let TreeOp::SetValue { key, name, value } = op else { continue };
            keys.entry(key).or_default().push(TreeEntry { name, value, changed: 1 });
        }
        let key = |(key, values)| TreeKey {
            key,
            changed: 1,
            values,
            subkeys: Vec::new(),
            of_object: false,
        };
        keys.into_iter().map(key).collect()
    }

    fn token() -> Token {
        let (name, hash) = ("ci.deploy-1".to_owned(), vec![7; 32]);
        Token { name, right: Right::Operator, hash, made_s: 10, ends_s: 20 }
    }

    #[test]
    fn what_is_kept_is_read_back() {
        let access = Access {
            api: ApiSettings {
                enabled: true,
                port: 8443,
                names: vec!["c.example.com".into()],
                listen: vec!["public".into()],
            },
            authority: Some(Authority {
                certificate: "c".into(),
                key: "k".into(),
                fingerprint: "f".into(),
                ends_s: Some(9),
                scope: Some(Scope::from(vec!["a".to_owned(), "10.0.0.0/24".to_owned()])),
                earlier: vec!["e".into()],
                sessions: Some("k".into()),
            }),
            certificate: None,
            tokens: vec![token()],
            ended: Ended {
                sessions: BTreeMap::from([("07".into(), 30)]),
                users: BTreeMap::from([("anna".into(), 5)]),
            },
        };
        let authority = access.authority.as_ref().map(|one| one.ops(AUTHORITY_KEY));
        let authority = authority.unwrap_or_default();
        let none = Ended::default();
        let ended = [none.session("07", 30, 10), none.user("anna", 5)].concat();
        let ops = [access.api.ops(), authority, access.tokens[0].ops(), ended].concat();
        assert_eq!(Access::read(&kept(ops)), access);
        assert!(!format!("{access:?}").contains("\"k\""), "the key is not for logs");
    }

    #[test]
    fn what_is_not_understood_opens_nothing() {
        assert_eq!(Access::read(&[]), Access::default());
        for missing in ["hash", "right", "ends"] {
            let mut keys = kept(token().ops());
            keys[0].values.retain(|entry| entry.name != missing);
            assert_eq!(Access::read(&keys).tokens, [], "without {missing}");
        }
        let mut keys = kept(token().ops());
        for right in ["god", "superuser"] {
            keys[0].values.iter_mut().filter(|e| e.name == "right").for_each(|entry| {
                entry.value = TreeValue::Sz(right.into());
            });
            assert_eq!(Access::read(&keys).tokens, [], "{right}");
        }
        assert!(token().is_valid(19) && !token().is_valid(20));
    }

    #[test]
    fn sessions_end_and_are_forgotten_in_time() {
        let ended = Ended {
            sessions: BTreeMap::from([("old".into(), 9), ("new".into(), 90)]),
            users: BTreeMap::from([("anna".into(), 7)]),
        };
        assert!(ended.has("new", "berta", 8) && !ended.has("other", "berta", 8));
        assert!(ended.has("other", "anna", 7) && !ended.has("other", "anna", 8));
        let forget = delete(SESSIONS_KEY, "old");
        let end = set(SESSIONS_KEY, "x", TreeValue::Qword(50));
        assert_eq!(ended.session("x", 50, 10), [forget, end]);
        let end = set(USERS_KEY, "berta", TreeValue::Qword(10));
        assert_eq!(ended.user("berta", 10), [end]);
        let later = SESSION_S + 7;
        let end = set(USERS_KEY, "berta", TreeValue::Qword(later));
        assert_eq!(ended.user("berta", later), [delete(USERS_KEY, "anna"), end]);
    }

    #[test]
    fn names_of_tokens_are_plain() {
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        for bad in ["", "a/b", "a b", "\u{1b}[31m", "<b>", "\u{fc}", &long] {
            assert!(check_token_name(bad).is_err(), "{bad:?}");
        }
        assert_eq!(check_token_name("ci.deploy-1_b"), Ok("ci.deploy-1_b"));
    }
}

//! Creates, lists and revokes the tokens of the Cluster API. The database stores only their hashes.

use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest, Sha256};
use wolfpack_admin::access::{TOKEN_PREFIX, TOKENS_MAX, Token, check_token_name};
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_client::ClientError;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::{Bytes, Precondition, Transaction, TreeOp};

use crate::source::refusal;
use crate::{Service, access, clock};

pub const DAYS: u64 = 90;
pub const DAYS_MAX: u64 = 3650;

/// A token without its secret.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TokenStatus {
    pub name: String,
    pub right: Right,
    /// Milliseconds since 1970.
    pub made_ms: u64,
    /// When it expires, in milliseconds since 1970.
    pub ends_ms: u64,
    pub valid: bool,
}

/// A new token. Its secret is shown this once.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MadeToken {
    pub name: String,
    pub right: Right,
    /// When it expires, in milliseconds since 1970.
    pub ends_ms: u64,
    pub token: Secret,
}

fn now_s() -> u64 {
    clock::now_us() / clock::SECOND
}

fn apply(
    service: &Service,
    preconditions: Vec<Precondition>,
    ops: Vec<TreeOp>,
) -> Result<Reply, ClientError> {
    service.ask(&Request::TreeApply { transaction: Transaction { preconditions, ops } })
}

fn delete(name: &str) -> TreeOp {
    TreeOp::DeleteKey { key: Token::key(name), subkeys: true }
}

/// # Errors
/// As [`Service::ask`].
pub fn list(service: &Service) -> Result<Vec<TokenStatus>, ClientError> {
    let status = |t: Token| TokenStatus {
        valid: t.is_valid(now_s()),
        name: t.name,
        right: t.right,
        made_ms: t.made_s * 1000,
        ends_ms: t.ends_s * 1000,
    };
    Ok(access::read(service)?.tokens.into_iter().map(status).collect())
}

/// # Errors
/// The name is taken, a value is not valid, or there are too many tokens.
pub fn create(
    service: &Service,
    name: &str,
    right: Right,
    days: u64,
) -> Result<MadeToken, ClientError> {
    check_token_name(name).map_err(|why| refusal(ErrorKind::Invalid, why, ""))?;
    if right > Right::Administrator || !(1..=DAYS_MAX).contains(&days) {
        let what =
            format!("a token has at most the right administrator, and lasts 1 to {DAYS_MAX} days");
        return Err(refusal(ErrorKind::Invalid, what, ""));
    }
    let tokens = list(service)?;
    if tokens.iter().any(|token| token.name == name) {
        let advice = format!("choose another name, or run 'wolfpack access remove {name}' first");
        return Err(refusal(ErrorKind::Exists, format!("token '{name}' already exists"), advice));
    }
    // At the limit, the token that has expired first makes room.
    let full = tokens.len() >= TOKENS_MAX;
    let expired = tokens.iter().filter(|t| full && !t.valid).min_by_key(|t| t.ends_ms);
    if full && expired.is_none() {
        let what = format!("there are {TOKENS_MAX} tokens, which is the limit");
        return Err(refusal(ErrorKind::Invalid, what, "revoke some (see 'wolfpack access list')"));
    }
    let mut random = vec![0; 16];
    getrandom::fill(&mut random).map_err(|e| {
        refusal(ErrorKind::Internal, format!("the system gives no random numbers: {e}"), "")
    })?;
    let secret = format!("{TOKEN_PREFIX}{}", Bytes(random));
    let hash = Sha256::digest(&secret).to_vec();
    let made_s = now_s();
    let token = Token {
        name: name.into(),
        right,
        hash,
        made_s,
        ends_s: made_s + days * clock::DAY_SECONDS,
    };
    let ops = token.ops().into_iter().chain(expired.map(|old| delete(&old.name))).collect();
    apply(service, vec![Precondition::KeyAbsent { key: Token::key(name) }], ops)?;
    Ok(MadeToken { name: token.name, right, ends_ms: token.ends_s * 1000, token: secret.into() })
}

/// # Errors
/// There is no such token.
pub fn revoke(service: &Service, name: &str) -> Result<Reply, ClientError> {
    if !list(service)?.iter().any(|token| token.name == name) {
        let what = format!("there is no token '{}'", name.escape_debug());
        return Err(refusal(ErrorKind::Unknown, what, "'wolfpack access list' lists all tokens"));
    }
    apply(service, Vec::new(), vec![delete(name)])
}

/// Ends all sessions that a user has begun so far.
///
/// # Errors
/// As [`Service::ask`].
pub fn end_sessions(service: &Service, user: &str) -> Result<Reply, ClientError> {
    apply(service, Vec::new(), access::read(service)?.ended.user(user, now_s()))
}

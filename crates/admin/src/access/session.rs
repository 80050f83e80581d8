//! Login sessions. A session's token says who has logged in and until when, and the service signs it.
//!
//! No node stores the token, so every node can check it, also one without quorum. Only sessions that were ended early
//! are in the database.

use serde::{Deserialize, Serialize};
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::Bytes;

use super::{Access, TOKEN_PREFIX};

/// After the prefix that all tokens have.
const KIND: &str = "session_";

/// Who has logged in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    pub id: String,
    pub user: String,
    pub right: Right,
    /// In seconds since 1970.
    pub began_s: u64,
    pub ends_s: u64,
    /// The [`super::Token::id`] of the token `user`, if the session was exchanged for that and ends with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of_token: Option<String>,
}

impl Session {
    /// What its owner shows from now on. `sign` gives the signature of what it says.
    pub fn token(&self, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> Secret {
        let said = serde_json::to_vec(self).unwrap_or_default();
        let signature = Bytes(sign(&said));
        format!("{TOKEN_PREFIX}{KIND}{}_{signature}", Bytes(said)).into()
    }

    /// The session that a token stands for. `is_signed` checks what it says against its signature.
    pub fn read(token: &Secret, is_signed: impl FnOnce(&[u8], &[u8]) -> bool) -> Option<Self> {
        let rest = token.expose().strip_prefix(TOKEN_PREFIX)?.strip_prefix(KIND)?;
        let (said, signature) = rest.split_once('_')?;
        let said = Bytes::parse(said)?.0;
        let signature = Bytes::parse(signature)?.0;
        is_signed(&said, &signature).then(|| serde_json::from_slice(&said).ok())?
    }

    /// Whether it has neither expired nor been ended.
    #[must_use]
    pub fn lasts(&self, access: &Access, now_s: u64) -> bool {
        let has_token = |id: &String| access.tokens.iter().any(|token| token.id() == *id);
        now_s < self.ends_s
            && !access.ended.has(&self.id, &self.user, self.began_s)
            && self.of_token.as_ref().is_none_or(has_token)
    }
}

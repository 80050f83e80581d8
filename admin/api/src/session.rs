//! Login sessions. A user who logs in gets a token that states identity and expiry, signed with the
//! key of the cluster's certificate authority.
//!
//! No node stores the token, so every node can verify it, including one without quorum, which is
//! when an administrator needs access most. Only sessions that were ended early are recorded in the
//! cluster database. Pure except for generating the session id.

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use wolfpack_types::access::{Access, Authority, SESSION_S, TOKEN_PREFIX};
use wolfpack_types::caller::Right;
use wolfpack_types::tree::Bytes;

/// After the prefix that all tokens have.
const KIND: &str = "session_";
/// So that the key signs nothing else that could pass for a session.
const PURPOSE: &[u8] = b"wolfpack session 1\n";

/// Who has logged in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) user: String,
    pub(crate) right: Right,
    /// In seconds since 1970.
    pub(crate) began_s: u64,
    pub(crate) ends_s: u64,
}

impl Session {
    /// Begins one. What needs a shell on a node is not to be had by it, whoever logs in.
    pub(crate) fn begin(user: &str, right: Right, now_s: u64) -> Result<Self, getrandom::Error> {
        let mut id = vec![0; 8];
        getrandom::fill(&mut id)?;
        let (id, user) = (Bytes(id).to_string(), user.to_owned());
        let right = right.min(Right::Administrator);
        Ok(Self { id, user, right, began_s: now_s, ends_s: now_s + SESSION_S })
    }

    /// What its owner shows from now on.
    pub(crate) fn token(&self, authority: &Authority) -> String {
        let said = serde_json::to_vec(self).unwrap_or_default();
        let signature = Bytes(signature(authority, &said).finalize().into_bytes().to_vec());
        format!("{TOKEN_PREFIX}{KIND}{}_{signature}", Bytes(said))
    }

    /// Reads a token of this cluster whose session is not over.
    pub(crate) fn read(token: &str, access: &Access, now_s: u64) -> Option<Self> {
        let said = token.strip_prefix(TOKEN_PREFIX)?.strip_prefix(KIND)?;
        let (said, shown) = said.split_once('_')?;
        let (said, shown) = (Bytes::parse(said)?.0, Bytes::parse(shown)?.0);
        signature(access.authority.as_ref()?, &said).verify_slice(&shown).ok()?;
        let session: Self = serde_json::from_slice(&said).ok()?;
        let session = Self { right: session.right.min(Right::Administrator), ..session };
        let over = now_s >= session.ends_s
            || access.ended.has(&session.id, &session.user, session.began_s);
        (!over).then_some(session)
    }
}

fn signature(authority: &Authority, said: &[u8]) -> Hmac<Sha256> {
    let key = <Hmac<Sha256> as KeyInit>::new_from_slice(authority.key.as_bytes());
    key.expect("takes any length").chain_update(PURPOSE).chain_update(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(key: &str) -> Access {
        let authority =
            Authority { certificate: String::new(), key: key.into(), fingerprint: String::new() };
        Access { authority: Some(authority), ..Access::default() }
    }

    #[test]
    fn a_session_proves_itself_until_its_end() {
        let here = access("key");
        let session = Session::begin("anna", Right::Superuser, 1000).unwrap();
        assert_eq!(session.right, Right::Administrator);
        let token = session.token(here.authority.as_ref().unwrap());
        assert_eq!(Session::read(&token, &here, 1000), Some(session.clone()));
        assert_eq!(Session::read(&token, &here, 1000 + SESSION_S), None);
        // Of another cluster, and changed.
        assert_eq!(Session::read(&token, &access("other"), 1000), None);
        let anna = Bytes(b"anna".to_vec()).to_string();
        let root = Bytes(b"root".to_vec()).to_string();
        assert!(token.contains(&anna));
        assert_eq!(Session::read(&token.replace(&anna, &root), &here, 1000), None);
        for bad in ["", "wolfpack_session_", "wolfpack_session_7b7d_", "wolfpack_session_x_y"] {
            assert_eq!(Session::read(bad, &here, 1000), None);
        }
        let mut later = here;
        later.ended.sessions.insert(session.id, 1000 + SESSION_S);
        assert_eq!(Session::read(&token, &later, 1000), None);
    }
}

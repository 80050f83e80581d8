//! Checks tokens, and signs and checks sessions and links. Pure.
//!
//! The service does this and not the Cluster API, so that the process which faces the network cannot grant a right.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use wolfpack_admin::access::{Access, Authority, SESSION_S, Session};
use wolfpack_admin::remote::LoggedIn;
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;
use wolfpack_types::tree::Bytes;

/// So that a signature of one kind cannot pass for the other.
const SESSION: &[u8] = b"wolfpack session 1\n";
const LINK: &[u8] = b"wolfpack console link 1\n";
/// How long a link is good.
const LINK_S: u64 = 300;
/// Of a link's signature: too many to guess, and few enough for a terminal.
const SIGNATURE_BYTES: usize = 16;

fn signature(authority: &Authority, purpose: &[u8], said: &[u8]) -> Hmac<Sha256> {
    let key = authority.sessions.as_ref().unwrap_or(&authority.key);
    let mac = <Hmac<Sha256> as KeyInit>::new_from_slice(key.expose().as_bytes());
    mac.expect("takes any length").chain_update(purpose).chain_update(said)
}

/// The holder of a valid token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Visitor {
    pub(super) user: String,
    pub(super) right: Right,
    ends_s: u64,
    pub(super) token: Secret,
    pub(super) kind: Kind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// With the id of its token.
    Program(String),
    Session(Session),
}

impl Visitor {
    pub(super) fn known(access: &Access, token: Secret, now_s: u64) -> Option<Self> {
        let is_signed = |said: &[u8], shown: &[u8]| {
            let authority = access.authority.as_ref();
            authority.is_some_and(|a| signature(a, SESSION, said).verify_slice(shown).is_ok())
        };
        if let Some(session) = Session::read(&token, is_signed) {
            return session.lasts(access, now_s).then(|| Self::of(session, token));
        }
        // The time that a comparison of hashes takes says nothing of the token.
        let hash = Sha256::digest(token.expose());
        let known =
            access.tokens.iter().find(|t| t.is_valid(now_s) && t.hash == hash.as_slice())?;
        Some(Self {
            user: known.name.clone(),
            right: known.right,
            ends_s: known.ends_s,
            token,
            kind: Kind::Program(known.id()),
        })
    }

    fn of(session: Session, token: Secret) -> Self {
        // What needs a shell on a node is not to be had by a session.
        Self {
            user: session.user.clone(),
            right: session.right.min(Right::Administrator),
            ends_s: session.ends_s,
            token,
            kind: Kind::Session(session),
        }
    }

    /// A user with a new session.
    pub(super) fn begin(signer: &Signer<'_>, user: &str, right: Right) -> Self {
        let session = signer.session(user, right);
        let token = signer.sign(&session);
        Self::of(session, token)
    }

    pub(super) fn told(&self) -> LoggedIn {
        LoggedIn {
            user: self.user.clone(),
            right: self.right,
            ends_ms: self.ends_s.saturating_mul(1000),
            token: None,
            session: None,
        }
    }

    /// The answer to a login. A program's token also gets a session, which ends with it.
    pub(super) fn welcomed(&self, signer: &Signer<'_>) -> LoggedIn {
        let session = match &self.kind {
            Kind::Session(_) => self.token.clone(),
            Kind::Program(id) => {
                let new = signer.session(&self.user, self.right);
                // A display on a wall is not logged in again every day.
                let lasts = self.right == Right::Viewer;
                let ends_s = if lasts { self.ends_s } else { new.ends_s.min(self.ends_s) };
                signer.sign(&Session { ends_s, of_token: Some(id.clone()), ..new })
            }
        };
        LoggedIn { token: Some(self.token.clone()), session: Some(session), ..self.told() }
    }
}

/// Makes one session or link.
#[derive(Debug)]
pub(super) struct Signer<'a> {
    pub(super) authority: &'a Authority,
    pub(super) now_s: u64,
    pub(super) random: u128,
}

impl Signer<'_> {
    fn id(&self) -> String {
        format!("{:016x}", self.random >> 64)
    }

    fn session(&self, user: &str, right: Right) -> Session {
        let began_s = self.now_s;
        let right = right.min(Right::Administrator);
        let ends_s = began_s + SESSION_S;
        Session { id: self.id(), user: user.to_owned(), right, began_s, ends_s, of_token: None }
    }

    fn sign(&self, session: &Session) -> Secret {
        session
            .token(|said| signature(self.authority, SESSION, said).finalize().into_bytes().to_vec())
    }

    /// The code that stands in the address of a link.
    pub(super) fn link(&self, user: &str, right: Right) -> Secret {
        let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
        let user: String = user.chars().take(100).map(plain).collect();
        let right = right.min(Right::Administrator);
        let said = format!("{}.{right}.{}.{user}", self.id(), self.now_s + LINK_S);
        let signature = signature(self.authority, LINK, said.as_bytes()).finalize().into_bytes();
        format!("{}.{said}", Bytes(signature[..SIGNATURE_BYTES].to_vec())).into()
    }
}

/// Whom a link lets in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Link {
    pub(super) id: String,
    pub(super) right: Right,
    pub(super) ends_s: u64,
    pub(super) user: String,
}

impl Link {
    pub(super) fn read(code: &Secret, authority: &Authority) -> Option<Self> {
        let (shown, said) = code.expose().split_once('.')?;
        let shown = Bytes::parse(shown).filter(|shown| shown.0.len() == SIGNATURE_BYTES)?;
        signature(authority, LINK, said.as_bytes()).verify_truncated_left(&shown.0).ok()?;
        let mut parts = said.splitn(4, '.');
        let id = parts.next()?.to_owned();
        let right = parts.next()?.parse().ok()?;
        let ends_s = parts.next()?.parse().ok()?;
        let user = parts.next()?.to_owned();
        Some(Self { id, right, ends_s, user })
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::access::Token;

    use super::*;

    fn access(key: &str, sessions: Option<&str>) -> Access {
        let sessions = sessions.map(Secret::from);
        let authority = Authority { key: key.into(), sessions, ..Authority::default() };
        Access { authority: Some(authority), ..Access::default() }
    }

    fn signer(access: &Access) -> Signer<'_> {
        Signer { authority: access.authority.as_ref().unwrap(), now_s: 1000, random: 7 << 64 }
    }

    #[test]
    fn a_session_proves_itself_until_its_end() {
        let mut here = access("key", Some("own"));
        let anna = Visitor::begin(&signer(&here), "anna", Right::Superuser);
        assert_eq!(anna.right, Right::Administrator);
        let known = |access: &Access, now_s| Visitor::known(access, anna.token.clone(), now_s);
        assert_eq!(known(&here, 1000).as_ref(), Some(&anna));
        assert_eq!(known(&here, 1000 + SESSION_S), None);
        assert_eq!(known(&access("key", Some("other")), 1000), None);
        let [from, to] = [b"anna", b"root"].map(|name| Bytes(name.to_vec()).to_string());
        let changed = anna.token.expose().replace(&from, &to);
        for bad in ["", "wolfpack_session_", "wolfpack_session_7b7d_", &changed] {
            assert_eq!(Visitor::known(&here, bad.into(), 1000), None);
        }
        here.ended.sessions.insert(signer(&here).id(), 1000 + SESSION_S);
        assert_eq!(known(&here, 1000), None);
    }

    /// The API's process has the key of the certificates.
    #[test]
    fn that_key_signs_sessions_only_for_an_authority_of_an_earlier_release() {
        let earlier = access("key", None);
        let said = br#"{"id":"07","user":"anna","right":"operator","began_s":1,"ends_s":2000}"#;
        let mac = <Hmac<Sha256> as KeyInit>::new_from_slice(b"key").unwrap();
        let mac = mac.chain_update(b"wolfpack session 1\n").chain_update(said).finalize();
        let (said, mac) = (Bytes(said.to_vec()), Bytes(mac.into_bytes().to_vec()));
        let token = Secret::from(format!("wolfpack_session_{said}_{mac}"));
        assert_eq!(Visitor::known(&earlier, token.clone(), 1000).unwrap().right, Right::Operator);
        assert_eq!(Visitor::known(&access("key", Some("own")), token, 1000), None);
    }

    #[test]
    fn the_session_of_a_token_ends_with_it() {
        let mut here = access("key", Some("own"));
        let token = |text: &str| {
            let (name, hash) = ("ci".to_owned(), Sha256::digest(text).to_vec());
            Token { name, right: Right::Operator, hash, made_s: 0, ends_s: 1500 }
        };
        here.tokens = vec![token("first")];
        let login = Visitor::known(&here, "first".into(), 1000).unwrap().welcomed(&signer(&here));
        let session = login.session.unwrap();
        assert!(login.token == Some("first".into()) && !session.expose().contains("first"));
        assert_eq!(Visitor::known(&here, session.clone(), 1499).unwrap().user, "ci");
        assert_eq!(Visitor::known(&here, session.clone(), 1500), None);
        here.tokens = vec![token("second")];
        assert_eq!(Visitor::known(&here, session, 1000), None);
    }

    #[test]
    fn a_link_says_who_and_until_when_and_cannot_be_changed() {
        let (here, other) = (access("key", Some("own")), access("key", None));
        let read = |code: &str, access: &Access| Link::read(&code.into(), signer(access).authority);
        let code = signer(&here).link("anna.b c", Right::Superuser);
        let link = read(code.expose(), &here).unwrap();
        assert_eq!(
            (&*link.user, link.right, link.ends_s),
            ("anna.b_c", Right::Administrator, 1300)
        );
        assert_eq!(read(code.expose(), &other), None);
        let (signature, said) = code.expose().split_once('.').unwrap();
        let later = code.expose().replace(".1300.", ".9999.");
        for bad in ["", ".", "a.b.c.d.e", said, &format!("{}.{said}", &signature[..2]), &later] {
            assert_eq!(read(bad, &here), None, "{bad}");
        }
    }
}

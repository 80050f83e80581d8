//! One-time login links. `wolfpack console` creates them on a node, for any user who can read the
//! key of the cluster's certificate authority there. Links are signed, so they also work without
//! quorum. Used links are recorded in the cluster database.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hmac::{Hmac, KeyInit, Mac};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::Deserialize;
use sha2::Sha256;
use wolfpack_insight::clock;
use wolfpack_os::lock;
use wolfpack_types::access::{Access, Authority, SESSIONS_KEY};
use wolfpack_types::api::Request as Question;
use wolfpack_types::caller::Right;
use wolfpack_types::tree::{Bytes, Precondition, Transaction};

use crate::call::Call;
use crate::login;
use crate::problem::{Kind, Problem};
use crate::server::{Body, Peer, Server, body};

/// So that the key signs nothing else that could pass for a link.
const PURPOSE: &[u8] = b"wolfpack console link 1\n";
/// How long a link is good.
const LASTS_S: u64 = 300;
/// Of its signature: more than anybody can guess, and short enough for a terminal.
const SIGNATURE_BYTES: usize = 16;
const CODE_MAX: usize = 1024;
const ADVICE: &str = "'wolfpack console' on a node prints a new one";

/// For whom a link is to be: what `wolfpack-api link` reads.
#[derive(Deserialize, Debug)]
pub(crate) struct Wanted {
    pub(crate) authority: Authority,
    pub(crate) user: String,
    pub(crate) right: Right,
}

/// Whom a link lets in.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Link {
    id: String,
    right: Right,
    ends_s: u64,
    user: String,
}

impl Link {
    fn new(user: &str, right: Right, now_s: u64) -> Result<Self, getrandom::Error> {
        let mut id = vec![0; 8];
        getrandom::fill(&mut id)?;
        // The name is a part of an address.
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let user = user.chars().map(|c| if plain(c) { c } else { '_' }).collect();
        let right = right.min(Right::Administrator);
        Ok(Self { id: Bytes(id).to_string(), right, ends_s: now_s + LASTS_S, user })
    }

    /// What stands in the address.
    fn code(&self, authority: &Authority) -> String {
        let said = format!("{}.{}.{}.{}", self.id, self.right, self.ends_s, self.user);
        let signature = signature(authority, &said).finalize().into_bytes();
        let signature = signature.iter().take(SIGNATURE_BYTES).copied().collect();
        format!("{}.{said}", Bytes(signature))
    }

    fn read(code: &str, authority: &Authority) -> Option<Self> {
        let (shown, said) = code.split_once('.')?;
        let shown = Bytes::parse(shown).filter(|shown| shown.0.len() == SIGNATURE_BYTES)?;
        signature(authority, said).verify_truncated_left(&shown.0).ok()?;
        let mut parts = said.splitn(4, '.');
        let (id, right) = (parts.next()?.to_owned(), parts.next()?.parse().ok()?);
        let (ends_s, user) = (parts.next()?.parse().ok()?, parts.next()?.to_owned());
        Some(Self { id, right, ends_s, user })
    }
}

fn signature(authority: &Authority, said: &str) -> Hmac<Sha256> {
    let key = <Hmac<Sha256> as KeyInit>::new_from_slice(authority.key.as_bytes());
    key.expect("takes any length").chain_update(PURPOSE).chain_update(said)
}

/// The code of a new link.
pub(crate) fn make(wanted: &Wanted) -> std::io::Result<String> {
    let link = Link::new(&wanted.user, wanted.right, now_s()).map_err(std::io::Error::other)?;
    Ok(link.code(&wanted.authority))
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct Shown {
    code: String,
}

/// Begins a session for who has a link.
pub(crate) async fn log_in(
    server: &Arc<Server>,
    peer: &Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Problem> {
    login::check_page(request.headers())?;
    server.check_gate(peer)?;
    let body = body(request.into_body(), CODE_MAX).await?;
    let Shown { code } = Call { body, ..Call::default() }.body()?;
    let access = server.access().unwrap_or_default();
    let link = access.authority.as_ref().and_then(|authority| Link::read(&code, authority));
    let Some(link) = link else {
        return Err(server.wrong(peer, "this link is not one of this cluster", ADVICE));
    };
    if now_s() >= link.ends_s || access.ended.sessions.contains_key(&link.id) {
        return Err(used());
    }
    use_up(server, &access, &link).await?;
    let token = login::begin(server, &link.user, link.right)?;
    login::welcome(server, peer, &token)
}

fn used() -> Problem {
    Problem::new(Kind::NotLoggedIn, "this link is used or too old", ADVICE)
}

/// Of two who show the same link, one gets in.
async fn use_up(server: &Arc<Server>, access: &Access, link: &Link) -> Result<(), Problem> {
    // Here at once; without quorum this is all that can be done.
    static USED: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());
    {
        let mut all = lock(&USED);
        all.retain(|_, ends_s| *ends_s > now_s());
        if all.insert(link.id.clone(), link.ends_s).is_some() {
            return Err(used());
        }
    }
    let ops = access.ended.session(&link.id, link.ends_s, now_s());
    let alone = ops.last().cloned().into_iter().collect();
    let (key, name) = (SESSIONS_KEY.to_owned(), link.id.clone());
    let once = Precondition::ValueAbsent { key, name };
    let kept = server.own(move |service| {
        let keep = |ops| {
            let transaction = Transaction { preconditions: vec![once.clone()], ops };
            service.ask(&Question::TreeApply { transaction })
        };
        // Another node may forget the same old ones at this moment; then this one alone.
        keep(ops).or_else(|_| keep(alone))
    });
    match kept.await {
        Err(problem) if problem.kind == Kind::Busy => Err(used()),
        Err(problem) if problem.kind != Kind::NoQuorum => Err(problem),
        _ => Ok(()),
    }
}

fn now_s() -> u64 {
    clock::now_us() / clock::SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_says_who_and_until_when_and_cannot_be_changed() {
        let authority = |key: &str| Authority {
            certificate: String::new(),
            key: key.into(),
            fingerprint: String::new(),
        };
        let (here, other) = (authority("key"), authority("other"));
        let link = Link::new("anna.b c", Right::Superuser, 1000).unwrap();
        assert_eq!((link.user.as_str(), link.right), ("anna.b_c", Right::Administrator));
        assert_eq!(link.ends_s, 1000 + LASTS_S);
        let code = link.code(&here);
        assert_eq!(Link::read(&code, &here), Some(link));
        assert_eq!(Link::read(&code, &other), None);
        let later = code.replace(&(1000 + LASTS_S).to_string(), "99999999999");
        assert!(later != code && Link::read(&later, &here).is_none());
        let (signature, said) = code.split_once('.').unwrap();
        for bad in [
            "",
            ".",
            "a.b.c.d.e",
            said,
            &format!("{}.{said}", &signature[..2]),
            &format!(".{said}"),
        ] {
            assert_eq!(Link::read(bad, &here), None, "{bad}");
        }
    }
}

//! Finds out who sends a request, so that the API can refuse early and share its limits fairly. The service checks
//! the token again with every call, and has the last word.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use wolfpack_admin::access::{Access, Session};
use wolfpack_admin::api::{ErrorKind, Request};
use wolfpack_admin::remote::LoggedIn;
use wolfpack_client::ClientError;
use wolfpack_host::lock;
use wolfpack_insight::{Service, clock};
use wolfpack_types::caller::{Caller, Right};
use wolfpack_types::secrets::Secret;

use crate::problem::{Kind, Problem};

/// Sessions whose signature the service is asked about at a time. Forged ones wait here, and hold up no other.
const CHECKS: usize = 2;
const TURN: Duration = Duration::from_secs(10);
/// Sessions whose signature is remembered.
const SIGNED_MAX: usize = 10_000;

/// The holder of a valid token.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    pub(crate) caller: Caller,
    pub(crate) token: Secret,
    ends_s: u64,
    /// Of a session: the key of the authority under which it was checked.
    under: Option<Secret>,
}

impl Visitor {
    /// Whom a token stands for if it is genuine. Only the service can check the signature of a session.
    pub(crate) fn claimed(access: &Access, token: &Secret) -> Option<Self> {
        let now_s = clock::now_us() / clock::SECOND;
        let of = |user: &str, right: Right, ends_s, under| {
            let right = right.min(Right::Administrator);
            let caller = Caller { user: user.into(), right, way: "api".into() };
            Self { caller, token: token.clone(), ends_s, under }
        };
        if let Some(session) = Session::read(token, |_, _| true) {
            let key = Some(access.authority.as_ref()?.key.clone());
            let lasts = session.lasts(access, now_s);
            return lasts.then(|| of(&session.user, session.right, session.ends_s, key));
        }
        let hash = Sha256::digest(token.expose());
        let known =
            access.tokens.iter().find(|t| t.is_valid(now_s) && t.hash == hash.as_slice())?;
        Some(of(&known.name, known.right, known.ends_s, None))
    }

    /// Whether the token is still valid.
    pub(crate) fn lasts(&self, access: &Access) -> bool {
        Self::claimed(access, &self.token).is_some_and(|now| now.under == self.under)
    }

    pub(crate) fn told(&self) -> LoggedIn {
        let Caller { user, right, .. } = self.caller.clone();
        LoggedIn {
            user,
            right,
            ends_ms: self.ends_s.saturating_mul(1000),
            token: None,
            session: None,
        }
    }

    /// The service, asked on behalf of this visitor.
    pub(crate) fn at(&self, service: &Service) -> Service {
        service.on_behalf(self.caller.clone(), Some(self.token.clone()))
    }
}

#[derive(Debug)]
pub(crate) struct Visitors {
    /// By the hash of a session's token: the key of the authority under which the service has accepted it.
    signed: Mutex<HashMap<Vec<u8>, Secret>>,
    checks: Arc<Semaphore>,
}

impl Visitors {
    pub(crate) fn new() -> Self {
        Self { signed: Mutex::default(), checks: Arc::new(Semaphore::new(CHECKS)) }
    }

    /// None: the token is not valid.
    pub(crate) async fn known(
        &self,
        service: &Service,
        access: &Access,
        token: &Secret,
    ) -> Result<Option<Visitor>, Problem> {
        let Some(visitor) = Visitor::claimed(access, token) else { return Ok(None) };
        let hash = Sha256::digest(token.expose()).to_vec();
        let unchecked = |key: &&Secret| lock(&self.signed).get(&hash) != Some(key);
        let Some(key) = visitor.under.as_ref().filter(unchecked) else { return Ok(Some(visitor)) };
        let turn = Arc::clone(&self.checks).acquire_owned();
        let Ok(Ok(turn)) = tokio::time::timeout_at((Instant::now() + TURN).into(), turn).await
        else {
            let what = "too many new sessions are being checked";
            return Err(Problem::new(Kind::Busy, what, "try again in a moment"));
        };
        let service = visitor.at(service);
        let checked =
            tokio::task::spawn_blocking(move || (service.ask(&Request::AccessCheck), turn).0);
        match checked.await.map_err(|e| Problem::new(Kind::Internal, e.to_string(), ""))? {
            Err(ClientError::Refused(refusal)) if refusal.kind == ErrorKind::Invalid => {
                return Ok(None);
            }
            checked => checked?,
        };
        let mut signed = lock(&self.signed);
        if signed.len() >= SIGNED_MAX {
            signed.clear();
        }
        signed.insert(hash, key.clone());
        Ok(Some(visitor))
    }
}

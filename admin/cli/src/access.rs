//! `wolfpack access`: tokens for programs that use the Cluster API.
//!
//! The database stores only their hashes, so a token is shown once, when it is created.

use clap::Subcommand;
use serde_json::json;
use sha2::{Digest, Sha256};
use wolfpack_insight::{access, clock};
use wolfpack_types::access::{TOKEN_PREFIX, TOKENS_MAX, Token, check_token_name};
use wolfpack_types::api::Request;
use wolfpack_types::caller::Right;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::table::{Table, clean};

const DAY_S: u64 = clock::DAY_SECONDS;

#[derive(Subcommand, Debug)]
pub(crate) enum Access {
    /// Create a token for a program; it is shown once
    Create {
        /// Who will use it; events and logs have this name
        name: String,
        /// viewer: see everything; operator: also online, offline, move, pause; administrator: change everything
        #[arg(long, value_parser = right)]
        right: Right,
        /// Days until it expires
        #[arg(long, value_name = "NUMBER", default_value_t = 90,
              value_parser = clap::value_parser!(u64).range(1..=3650))]
        days: u64,
    },
    /// List the tokens
    List,
    /// Revoke a token; it is refused from now on
    Revoke {
        name: String,
        /// End all sessions of the user of this name instead, of the console too
        #[arg(long)]
        sessions: bool,
    },
}

pub(crate) fn right(text: &str) -> Result<Right, String> {
    let right = text.parse().ok().filter(|right| *right <= Right::Administrator);
    right.ok_or_else(|| "expected viewer, operator or administrator".to_owned())
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Access) -> Result<(), Failure> {
    match command {
        Access::Create { name, right, days } => create(session, output, name, *right, *days),
        Access::List => list(session, output),
        Access::Revoke { name, sessions: false } => revoke(session, output, name),
        Access::Revoke { name, sessions: true } => end_sessions(session, output, name),
    }
}

fn create(
    session: &Session,
    output: &mut Output,
    name: &str,
    right: Right,
    days: u64,
) -> Result<(), Failure> {
    check_token_name(name).map_err(|why| Failure::new(Exit::Usage, why, ""))?;
    let tokens = access::read(&session.service())?.tokens;
    if tokens.iter().any(|token| token.name == name) {
        let what = format!("token '{name}' already exists");
        let advice = format!("choose another name, or run 'wolfpack access revoke {name}' first");
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    let made_s = clock::now_us() / clock::SECOND;
    // At the limit, the token that has expired first makes room.
    let expired = tokens.iter().filter(|t| tokens.len() >= TOKENS_MAX && !t.is_valid(made_s));
    let expired = expired.min_by_key(|token| token.ends_s);
    if tokens.len() >= TOKENS_MAX && expired.is_none() {
        let what = format!("there are {TOKENS_MAX} tokens, which is the limit");
        return Err(Failure::new(Exit::Invalid, what, "revoke some (see 'wolfpack access list')"));
    }
    let mut secret = [0; 16];
    getrandom::fill(&mut secret).map_err(|e| {
        Failure::new(Exit::Internal, format!("the system gives no random numbers: {e}"), "")
    })?;
    let digits: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let secret = format!("{TOKEN_PREFIX}{digits}");
    let ends_s = made_s + days * DAY_S;
    let hash = Sha256::digest(&secret).to_vec();
    let token = Token { name: name.to_owned(), right, hash, made_s, ends_s };
    let preconditions = vec![Precondition::KeyAbsent { key: Token::key(name) }];
    let forget = expired.map(|old| TreeOp::DeleteKey { key: Token::key(&old.name), subkeys: true });
    let transaction =
        Transaction { preconditions, ops: token.ops().into_iter().chain(forget).collect() };
    session.service().ask(&Request::TreeApply { transaction })?;
    let ends = clock::date(ends_s * clock::SECOND);
    let text = format!(
        "Token '{name}', {right}, until {ends}. It is not shown again:\n\n  {secret}\n\n\
         Send it as the header 'Authorization: Bearer TOKEN'."
    );
    let value = json!({
        "reply": "access-token", "name": name, "right": right, "ends_ms": ends_s * 1000, "token": secret,
    });
    output.local(&value, &text)
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let tokens = access::read(&session.service())?.tokens;
    let now_s = clock::now_us() / clock::SECOND;
    let mut table = Table::new(&["NAME", "RIGHT", "MADE", "ENDS"]);
    for token in &tokens {
        let ends = clock::date(token.ends_s * clock::SECOND);
        let ends = if token.is_valid(now_s) { ends } else { format!("{ends} (ended)") };
        let made = clock::date(token.made_s * clock::SECOND);
        table.row(&[&token.name, &token.right.to_string(), &made, &ends]);
    }
    let text = match tokens.as_slice() {
        [] => "there are no tokens; create one with 'wolfpack access create'".to_owned(),
        _ => table.render(0),
    };
    let tokens: Vec<_> = tokens
        .iter()
        .map(|t| {
            let valid = t.is_valid(now_s);
            let (made_ms, ends_ms) = (t.made_s * 1000, t.ends_s * 1000);
            json!({ "name": t.name, "right": t.right, "made_ms": made_ms, "ends_ms": ends_ms, "valid": valid })
        })
        .collect();
    output.local(&json!({ "reply": "access-tokens", "tokens": tokens }), &text)
}

fn revoke(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    let unknown = || {
        let what = format!("there is no token '{}'", name.escape_debug());
        Failure::new(Exit::Unknown, what, "'wolfpack access list' lists all tokens")
    };
    check_token_name(name).map_err(|_| unknown())?;
    if !access::read(&session.service())?.tokens.iter().any(|token| token.name == name) {
        return Err(unknown());
    }
    let ops = vec![TreeOp::DeleteKey { key: Token::key(name), subkeys: true }];
    let transaction = Transaction { preconditions: Vec::new(), ops };
    let reply = session.service().ask(&Request::TreeApply { transaction })?;
    output.reply(&reply, || format!("token '{name}' is revoked"))
}

fn end_sessions(session: &Session, output: &mut Output, user: &str) -> Result<(), Failure> {
    let now_s = clock::now_us() / clock::SECOND;
    let ops = access::read(&session.service())?.ended.user(user, now_s);
    let transaction = Transaction { preconditions: Vec::new(), ops };
    let reply = session.service().ask(&Request::TreeApply { transaction })?;
    output.reply(&reply, || format!("all sessions of user '{}' are ended", clean(user)))
}

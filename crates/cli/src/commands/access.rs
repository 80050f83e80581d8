//! `wolfpack access`: tokens for programs that use the Cluster API.
//!
//! The database stores only their hashes, so a token is shown once, when it is created.

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::access::check_token_name;
use wolfpack_insight::{clock, tokens};
use wolfpack_types::caller::Right;

use crate::exit::{Exit, Failure, keep_named};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

#[derive(Subcommand, Debug)]
pub(crate) enum Access {
    /// Create a token for a program; it is shown once
    Create {
        /// Who will use it; events and logs have this name
        name: String,
        /// viewer: see states, settings and events; operator: also start, stop, move, drain; administrator: change everything
        #[arg(long, value_parser = right)]
        right: Right,
        /// Days until it expires
        #[arg(long, value_name = "NUMBER", default_value_t = tokens::DAYS,
              value_parser = clap::value_parser!(u64).range(1..=tokens::DAYS_MAX))]
        days: u64,
    },
    /// List the tokens
    List,
    /// Show the right and the dates of one token
    Show { name: String },
    /// Revoke a token; it is refused from now on
    #[command(visible_alias = "revoke", alias = "delete")]
    Remove {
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
        Access::List => list(session, output, None),
        Access::Show { name } => list(session, output, Some(name)),
        Access::Remove { name, sessions: false } => revoke(session, output, name),
        Access::Remove { name, sessions: true } => end_sessions(session, output, name),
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
    let made = tokens::create(&session.service(), name, right, days)?;
    let ends = clock::date(made.ends_ms * 1000);
    let secret = made.token.expose();
    let text = format!(
        "Token '{name}', {right}, until {ends}. It is not shown again:\n\n  {secret}\n\n\
         Send it as the header 'Authorization: Bearer TOKEN'."
    );
    let value = json!({
        "reply": "access-token", "name": name, "right": right, "ends_ms": made.ends_ms, "token": secret,
    });
    output.local(&value, &text)
}

fn list(session: &Session, output: &mut Output, only: Option<&str>) -> Result<(), Failure> {
    let mut tokens = tokens::list(&session.service())?;
    keep_named(&mut tokens, "access", only, |token| &token.name)?;
    let mut table = Table::new(&["NAME", "RIGHT", "MADE", "ENDS"]);
    for token in &tokens {
        let ends = clock::date(token.ends_ms * 1000);
        let ends = if token.valid { ends } else { format!("{ends} (ended)") };
        let made = clock::date(token.made_ms * 1000);
        table.row(&[&token.name, &token.right.to_string(), &made, &ends]);
    }
    let text = match tokens.as_slice() {
        [] => "there are no tokens; create one with 'wolfpack access create'".to_owned(),
        _ => table.render(0),
    };
    output.local(&json!({ "reply": "access-tokens", "tokens": tokens }), &text)
}

fn revoke(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    let reply = tokens::revoke(&session.service(), name)?;
    output.reply(&reply, || format!("token '{name}' is revoked"))
}

fn end_sessions(session: &Session, output: &mut Output, user: &str) -> Result<(), Failure> {
    let reply = tokens::end_sessions(&session.service(), user)?;
    output.reply(&reply, || format!("all sessions of user '{}' are ended", clean(user)))
}

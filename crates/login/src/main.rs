//! `wolfpack-login`: checks a local user's password, and has the cluster service begin a session.
//!
//! Only root can do this, and the Cluster API is not root, so systemd starts this program for each
//! check. It reads one line and writes one line. It stores nothing, and gives a reason for a
//! refusal only if the password is right.

#![forbid(unsafe_code)]

use std::ffi::{CString, OsStr, OsString};
use std::io::{self, BufRead, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use nix::unistd::{Group, User, getgrouplist};
use nonstick::items::ItemsMut;
use nonstick::{
    AuthnFlags, ConversationAdapter, ErrorCode, PamShared, Result as Answer, Transaction,
    TransactionBuilder,
};
use wolfpack_admin::access::{Login, LoginReply};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_client::{Client, DEFAULT_SOCKET};
use wolfpack_types::caller::{GROUPS, Right};

/// Its rules are in `/etc/pam.d/wolfpack`.
const SERVICE: &str = "wolfpack";
const LINE_MAX: u64 = 8192;
const NAME_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    match answer() {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("wolfpack-login: {e}");
            ExitCode::FAILURE
        }
    }
}

fn answer() -> io::Result<()> {
    let mut line = String::new();
    io::stdin().lock().take(LINE_MAX).read_line(&mut line)?;
    let login: Login = serde_json::from_str(&line)?;
    let reply = match right(&login) {
        Ok(right) => begin(&login.user, right),
        Err(why) => LoginReply { why, ..LoginReply::default() },
    };
    writeln!(io::stdout(), "{}", serde_json::to_string(&reply)?)
}

/// Only root can have a session made for a user.
fn begin(user: &str, right: Right) -> LoginReply {
    let socket = std::env::var_os("WOLFPACK_SOCKET").unwrap_or_else(|| DEFAULT_SOCKET.into());
    let request = Request::AccessSession { user: user.to_owned(), right };
    let asked = Client::connect(Path::new(&socket), TIMEOUT).and_then(|mut c| c.request(&request));
    let (session, why) = match asked {
        Ok(Reply::LoggedIn(login)) => (login.session, None),
        Ok(_) => (None, Some("the cluster service has begun no session".to_owned())),
        Err(e) => (None, Some(e.to_string())),
    };
    LoginReply { right: Some(right), session, why }
}

/// The error is a reason that the user may be told.
fn right(login: &Login) -> Result<Right, Option<String>> {
    let plain = |text: &str| !text.is_empty() && text.len() <= NAME_MAX;
    let named = plain(&login.user) && !login.user.chars().any(char::is_control);
    let password = login.password.expose();
    // Users without a password may be let in at the machine itself, but not from the network.
    if !named || password.is_empty() || password.contains('\0') {
        return Err(None);
    }
    // Some directories know a user under other spellings too: sessions are ended by this one.
    let known = User::from_name(&login.user).ok().flatten().filter(|user| user.name == login.user);
    let right = known.as_ref().and_then(of_groups);
    // Who has no right is not told by the time that it takes whether the password is one of this machine: it is asked
    // about one that nobody has, as sshd does it.
    let password = match right {
        Some(_) => password.to_owned(),
        None => "\u{8}".repeat(password.len()),
    };
    let (refused, told) = match (right, authenticate(login, password)) {
        (Some(right), Ok(Ok(()))) => return Ok(right),
        (Some(_), Ok(Err(e))) => (format!("is refused: {e}"), Some(of_account(e))),
        (Some(_), Err(e)) => (format!("is refused: {e}"), None),
        (None, _) => ("is in no group of Wolfpack".to_owned(), None),
    };
    // Some type their password for their name: only names that there are go to the log.
    match known {
        Some(user) => eprintln!("user '{}' {refused}", user.name.escape_debug()),
        None => eprintln!("an unknown user is refused"),
    }
    Err(told)
}

fn of_account(refusal: ErrorCode) -> String {
    match refusal {
        ErrorCode::NewAuthTokRequired => "the password must be changed first, on a node".into(),
        other => format!("the password is right, but PAM refuses the account: {other}"),
    }
}

/// Answers the one question that there is.
struct Password(String);

impl ConversationAdapter for Password {
    fn prompt(&self, _: impl AsRef<OsStr>) -> Answer<OsString> {
        Err(ErrorCode::ConversationError)
    }

    fn masked_prompt(&self, _: impl AsRef<OsStr>) -> Answer<OsString> {
        Ok(self.0.clone().into())
    }

    fn error_msg(&self, _: impl AsRef<OsStr>) {}

    fn info_msg(&self, _: impl AsRef<OsStr>) {}
}

/// The outer error is about the password, the inner one about the account.
fn authenticate(Login { user, from, .. }: &Login, password: String) -> Answer<Answer<()>> {
    let builder = TransactionBuilder::new_with_service(SERVICE).username(user);
    let mut pam = builder.build(Password(password).into_conversation())?;
    // For the log of the machine, and for what reads it.
    pam.items_mut().set_remote_host(Some(from.as_ref()))?;
    // With `nullok`, as Debian has it, any password would be right for a user who has none.
    pam.authenticate(AuthnFlags::DISALLOW_NULL_AUTHTOK)?;
    Ok(pam.account_management(AuthnFlags::DISALLOW_NULL_AUTHTOK))
}

/// What the groups of a user permit: the greatest right.
fn of_groups(user: &User) -> Option<Right> {
    let mine = getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok()?;
    let member = |name: &str| {
        Group::from_name(name).ok().flatten().is_some_and(|group| mine.contains(&group.gid))
    };
    GROUPS.iter().filter(|(name, _)| member(name)).map(|(_, right)| *right).max()
}

//! `wolfpack-login`: checks a local user's password and returns the user's rights in the cluster.
//!
//! Only root can do this, and the Cluster API is not root, so systemd starts this program for each
//! check. It reads one line and writes one line. It stores nothing and gives no reason for a
//! refusal.

#![forbid(unsafe_code)]

use std::ffi::{CString, OsStr, OsString};
use std::io::{self, BufRead, Read, Write};
use std::process::ExitCode;

use nix::unistd::{Group, User, getgrouplist};
use nonstick::items::ItemsMut;
use nonstick::{
    AuthnFlags, ConversationAdapter, ErrorCode, PamShared, Result as Answer, Transaction,
    TransactionBuilder,
};
use wolfpack_types::access::{Login, LoginReply};
use wolfpack_types::caller::{GROUPS, Right};

/// Its rules are in `/etc/pam.d/wolfpack`.
const SERVICE: &str = "wolfpack";
const LINE_MAX: u64 = 8192;
const NAME_MAX: usize = 256;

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
    let reply = LoginReply { right: right(login) };
    writeln!(io::stdout(), "{}", serde_json::to_string(&reply)?)
}

fn right(login: Login) -> Option<Right> {
    let plain = |text: &str| !text.is_empty() && text.len() <= NAME_MAX;
    let named = plain(&login.user) && !login.user.chars().any(char::is_control);
    // Users without a password may be let in at the machine itself, but not from the network.
    if !named || login.password.is_empty() || login.password.contains('\0') {
        return None;
    }
    // Some directories know a user under other spellings too: sessions are ended by this one.
    let known = User::from_name(&login.user).ok().flatten().filter(|user| user.name == login.user);
    let right = known.as_ref().and_then(of_groups);
    // Who has no right is not told by the time that it takes whether the password is one of this machine: it is asked
    // about one that nobody has, as sshd does it.
    let password = match right {
        Some(_) => login.password,
        None => "\u{8}".repeat(login.password.len()),
    };
    let answer = authenticate(Login { password, ..login });
    let refused = match (right, answer) {
        (Some(right), Ok(())) => return Some(right),
        (Some(_), Err(e)) => format!("is refused: {e}"),
        (None, _) => "is in no group of Wolfpack".to_owned(),
    };
    // Some type their password for their name: only names that there are go to the log.
    match known {
        Some(user) => eprintln!("user '{}' {refused}", user.name.escape_debug()),
        None => eprintln!("an unknown user is refused"),
    }
    None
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

fn authenticate(Login { user, password, from }: Login) -> Answer<()> {
    let builder = TransactionBuilder::new_with_service(SERVICE).username(user);
    let mut pam = builder.build(Password(password).into_conversation())?;
    // For the log of the machine, and for what reads it.
    pam.items_mut().set_remote_host(Some(from.as_ref()))?;
    // With `nullok`, as Debian has it, any password would be right for a user who has none.
    pam.authenticate(AuthnFlags::DISALLOW_NULL_AUTHTOK)?;
    pam.account_management(AuthnFlags::DISALLOW_NULL_AUTHTOK)
}

/// What the groups of a user permit: the greatest right.
fn of_groups(user: &User) -> Option<Right> {
    let mine = getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok()?;
    let member = |name: &str| {
        Group::from_name(name).ok().flatten().is_some_and(|group| mine.contains(&group.gid))
    };
    GROUPS.iter().filter(|(name, _)| member(name)).map(|(_, right)| *right).max()
}

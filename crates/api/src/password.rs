//! Checks the passwords of this node's users through `wolfpack-login`, a small program that systemd
//! starts as root for each check. This process cannot read any stored password.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_admin::access::{LOGIN_SOCKET, Login, LoginReply};
use wolfpack_host::write_json_line;
use wolfpack_types::secrets::Secret;

use crate::problem::{Kind, Problem};
use crate::server::Server;

/// The same words for all reasons: who guesses learns nothing from them.
const REFUSED: &str = "the user name or the password is wrong, or this user has no right";
const ADVICE: &str = "members of the groups wolfpack-viewer, wolfpack-operator and wolfpack-admin of \
                                 this node can log in";
/// A wrong password is answered late on purpose.
const TIMEOUT: Duration = Duration::from_secs(30);
const REPLY_MAX: u64 = 4096;

/// The token of a new session, if the password is right.
pub(crate) async fn session(server: &Server, login: Login) -> Result<Secret, Problem> {
    let socket = server.service().socket().with_file_name(LOGIN_SOCKET);
    let ask = move || {
        ask(&socket, &login).map_err(|e| {
            let what = format!("this node cannot check passwords: {e}");
            let advice = "use a token ('wolfpack access create'), or start wolfpack-login.socket";
            Problem::new(Kind::NotRunning, what, advice)
        })
    };
    match in_turn(server, ask).await? {
        LoginReply { session: Some(session), .. } => Ok(session),
        LoginReply { right: Some(_), why, .. } => Err(Problem::new(
            Kind::NotRunning,
            why.unwrap_or_default(),
            "try again, or ask another node",
        )),
        LoginReply { why: Some(why), .. } => Err(Problem::new(Kind::NotLoggedIn, why, "")),
        LoginReply { .. } => Err(Problem::new(Kind::NotLoggedIn, REFUSED, ADVICE)),
    }
}

/// Runs a check for a client that has not logged in. It holds up none that has.
pub(crate) async fn in_turn<T: Send + 'static>(
    server: &Server,
    check: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let Ok(turn) = Arc::clone(&server.passwords).try_acquire_owned() else {
        let what = "too many users are logging in on this node";
        return Err(Problem::new(Kind::Busy, what, "try again in a moment"));
    };
    let checked = tokio::task::spawn_blocking(move || (check(), turn).0).await;
    checked.unwrap_or_else(|e| Err(Problem::new(Kind::Internal, e.to_string(), "")))
}

fn ask(socket: &Path, login: &Login) -> std::io::Result<LoginReply> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write_json_line(&stream, login)?;
    let mut reply = String::new();
    BufReader::new(stream.take(REPLY_MAX)).read_line(&mut reply)?;
    Ok(serde_json::from_str(&reply)?)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixListener;

    use wolfpack_types::caller::Right;

    use super::*;

    #[test]
    fn only_a_whole_answer_lets_somebody_in() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        let answers = ["{\"right\":\"operator\"}\n", "{\"right\":null}\n", "{\"right\":\"oper", ""];
        let helper = std::thread::spawn(move || {
            answers.map(|answer| {
                let (stream, _) = listener.accept().unwrap();
                let mut line = String::new();
                BufReader::new(&stream).read_line(&mut line).unwrap();
                (&stream).write_all(answer.as_bytes()).unwrap();
                line
            })
        });
        let (user, password) = ("anna".to_owned(), "a\n\"b".into());
        let login = Login { user, password, from: "192.0.2.7".into() };
        let said = answers.map(|_| ask(&socket, &login).ok().map(|reply| reply.right));
        assert_eq!(said, [Some(Some(Right::Operator)), Some(None), None, None]);
        let asked = helper.join().unwrap();
        assert_eq!(serde_json::from_str::<Login>(&asked[0]).unwrap().password.expose(), "a\n\"b");
    }
}

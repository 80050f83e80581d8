//! The control socket: carries an administrator's commands to the running server on the same
//! machine. A request has one argument per line, and gets one reply.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_netdrv::digits::encode;

use crate::report;
use crate::server::Shared;

/// Longest request.
const REQUEST_BYTES_MAX: u64 = 16 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Answers one after the other, for ever.
pub(crate) fn serve(shared: &Arc<Shared>, socket: &UnixListener) {
    for stream in socket.incoming() {
        if let Err(e) = stream.and_then(|stream| answer(shared, stream)) {
            tracing::debug!("a command was not answered: {e}");
        }
    }
}

fn answer(shared: &Arc<Shared>, mut stream: UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let mut text = String::new();
    (&stream).take(REQUEST_BYTES_MAX).read_to_string(&mut text)?;
    let words: Vec<&str> = text.lines().collect();
    let said = match carry_out(shared, &words) {
        Ok(said) => format!("+{said}"),
        Err(why) => format!("-{why}"),
    };
    stream.write_all(said.as_bytes())
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

fn carry_out(shared: &Arc<Shared>, words: &[&str]) -> Result<String, String> {
    let registers = &shared.registers;
    match words {
        ["invite", name, mib, calls @ ..] => {
            let mib = mib.parse().map_err(|_| format!("'{mib}' is not a size"))?;
            let secret = shared.invite(name, mib, owned(calls))?;
            Ok(format!("{}\n{}", shared.port, encode(secret.as_slice())))
        }
        ["call", name, calls @ ..] => shared.set_calls(name, owned(calls)).map(|()| String::new()),
        ["remove", name] => shared.remove(name).map(|()| String::new()),
        ["trust", name] => {
            registers.trust(name).map(|()| format!("the witness serves '{name}' again\n"))
        }
        ["status"] => Ok(report::status(registers)),
        ["metrics"] => Ok(report::metrics(registers, shared.connections())),
        _ => Err("this request is unknown: use the 'wolfpack-witness' of the same release".into()),
    }
}

/// Asks the server of this machine.
///
/// # Errors
/// It does not run, or refuses: why, in words.
pub fn ask(socket: &Path, words: &[&str]) -> Result<String, String> {
    let unreachable = |e: io::Error| {
        let advice = match e.kind() {
            io::ErrorKind::PermissionDenied => "run this command as root",
            _ => "start it with 'systemctl start wolfpack-witness'",
        };
        format!("the witness on this machine does not answer ({}: {e}): {advice}", socket.display())
    };
    let talk = || -> io::Result<String> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(words.join("\n").as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        let mut said = String::new();
        stream.read_to_string(&mut said)?;
        Ok(said)
    };
    let said = talk().map_err(unreachable)?;
    match said.split_at_checked(1) {
        Some(("+", said)) => Ok(said.to_owned()),
        Some(("-", why)) => Err(why.to_owned()),
        _ => Err("the witness on this machine gave no answer".into()),
    }
}

//! Fetches the `wolfpack validate` report for this machine. The command needs root, so systemd runs
//! it for each connection to a socket. Nothing is sent to it.

use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::{Kind, Problem};

/// Beside the socket of the service.
const SOCKET: &str = "validate.sock";
/// As `RuntimeMaxSec=` of the unit.
const TIMEOUT: Duration = Duration::from_secs(120);
const REPORT_MAX: u64 = 16 << 20;

pub(super) fn validate(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let report = read(&context.service.socket().with_file_name(SOCKET)).map_err(|e| {
        let advice = "start wolfpack-validate.socket, or run 'wolfpack validate' there as root";
        Problem::new(Kind::NotRunning, format!("this node gives no report: {e}"), advice)
    })?;
    Answer::json(&report)
}

fn read(socket: &Path) -> io::Result<Value> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(stream.take(REPORT_MAX)).read_line(&mut line)?;
    let report = serde_json::from_str::<Value>(&line).ok().filter(|r| r["findings"].is_array());
    report.ok_or_else(|| io::Error::other("the check ended early, or others are under way"))
}

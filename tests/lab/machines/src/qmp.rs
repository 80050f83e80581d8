//! Orders to QEMU itself, by its machine protocol (QMP): pause, snapshot, reset. One connection for
//! each order, so that nothing of an earlier one can be taken for an answer.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

/// QEMU answers at once, or hangs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Carries out one order.
///
/// # Errors
/// QEMU is not there, does not answer, or refuses: what it says.
pub(crate) fn order(socket: &Path, command: &str, arguments: &Value) -> Result<Value> {
    let stream = UnixStream::connect(socket)
        .with_context(|| format!("QEMU's control socket {}", socket.display()))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut writer = stream;
    // The greeting, then the two orders; events may come between.
    let mut ask = |order: &Value| -> Result<()> { Ok(writeln!(writer, "{order}")?) };
    ask(&json!({"execute": "qmp_capabilities"}))?;
    answer(&mut reader, "qmp_capabilities")?;
    ask(&json!({"execute": command, "arguments": arguments}))?;
    answer(&mut reader, command)
}

fn answer(reader: &mut impl BufRead, command: &str) -> Result<Value> {
    loop {
        let mut line = String::new();
        let read = reader.read_line(&mut line).with_context(|| format!("waiting for {command}"))?;
        if read == 0 {
            bail!("QEMU ended while it was asked for {command}");
        }
        let mut said: Value = serde_json::from_str(&line)?;
        if let Some(error) = said.get("error") {
            bail!("QEMU refused {command}: {error}");
        }
        if let Some(found) = said.get_mut("return") {
            return Ok(found.take());
        }
    }
}

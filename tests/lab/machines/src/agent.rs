//! Commands in a machine through the guest agent, by a serial line of QEMU: no network of the lab
//! is needed for it, so it works whatever is cut.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

/// How long the agent may take for one answer. It answers while commands run.
const ANSWER: Duration = Duration::from_secs(20);
/// How long it may take to be there at first (the machine may start just now).
const THERE: Duration = Duration::from_secs(90);
/// Bytes of a command's input that are sent at once.
const INPUT_MAX: usize = 8 << 20;

/// How a command ended and what it said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Output {
    /// Its exit status; of a command that a signal ended, 128 and the signal's number.
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// Whether it ended with status 0.
    #[must_use]
    pub const fn success(&self) -> bool {
        self.status == 0
    }

    /// What it printed, if it ended well.
    ///
    /// # Errors
    /// It did not: its status, and all it said.
    pub fn ok(self) -> Result<String> {
        ensure!(
            self.success(),
            "it ended with status {}: {}",
            self.status,
            [self.stdout.trim(), self.stderr.trim()].join("\n").trim()
        );
        Ok(self.stdout)
    }
}

/// The line to one machine's agent.
#[derive(Debug)]
pub(crate) struct Agent {
    socket: PathBuf,
    line: Mutex<Option<BufReader<UnixStream>>>,
}

impl Agent {
    pub(crate) fn new(socket: &Path) -> Self {
        Self { socket: socket.into(), line: Mutex::new(None) }
    }

    /// Forgets the line: the machine has ended or starts anew.
    pub(crate) fn hang_up(&self) {
        *self.line.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Starts a command; the agent's number for it.
    pub(crate) fn start(&self, command: &str, input: Option<&[u8]>) -> Result<i64> {
        let mut arguments = json!({
            "path": "/bin/bash", "arg": ["-c", command], "capture-output": true,
        });
        if let Some(input) = input {
            ensure!(input.len() <= INPUT_MAX, "more than {INPUT_MAX} bytes of input for a command");
            arguments["input-data"] = Value::String(encode(input));
        }
        let started = self.ask("guest-exec", &arguments)?;
        started["pid"].as_i64().with_context(|| format!("the agent answered {started}"))
    }

    /// Asks how a command goes; its end if it has ended.
    pub(crate) fn look(&self, pid: i64) -> Result<Option<Output>> {
        let now = self.ask("guest-exec-status", &json!({ "pid": pid }))?;
        if now["exited"] != Value::Bool(true) {
            return Ok(None);
        }
        let status = match (now["exitcode"].as_i64(), now["signal"].as_i64()) {
            (Some(code), _) => code,
            (None, Some(signal)) => 128 + signal,
            (None, None) => bail!("the agent does not say how the command ended: {now}"),
        };
        let stream = |name: &str| decode(now[name].as_str().unwrap_or_default());
        Ok(Some(Output {
            status: i32::try_from(status)?,
            stdout: stream("out-data")?,
            stderr: stream("err-data")?,
        }))
    }

    /// One question; where the line is not open or has failed before, it is opened first.
    fn ask(&self, command: &str, arguments: &Value) -> Result<Value> {
        let mut guard = self.line.lock().unwrap_or_else(PoisonError::into_inner);
        if guard.is_none() {
            *guard = Some(connect(&self.socket)?);
        }
        let line = guard.as_mut().context("no line")?;
        let answer = exchange(line, &json!({"execute": command, "arguments": arguments}));
        let mut answer = match answer {
            Ok(answer) => answer,
            Err(e) => {
                // An answer that comes late must not be taken for that of the next question.
                *guard = None;
                return Err(e).with_context(|| format!("asking the machine's agent for {command}"));
            }
        };
        if let Some(error) = answer.get("error") {
            bail!("the machine's agent refused {command}: {error}");
        }
        Ok(answer["return"].take())
    }
}

fn exchange(line: &mut BufReader<UnixStream>, question: &Value) -> Result<Value> {
    let mut text = question.to_string();
    text.push('\n');
    line.get_mut().write_all(text.as_bytes())?;
    let mut answer = Vec::new();
    let read = line.read_until(b'\n', &mut answer).context("no answer")?;
    ensure!(read > 0, "the line is closed");
    Ok(serde_json::from_slice(&answer)?)
}

/// Opens the line, and waits until the agent answers to a number that no one has used before: what
/// is left of earlier talks is passed over.
fn connect(socket: &Path) -> Result<BufReader<UnixStream>> {
    let end = Instant::now() + THERE;
    loop {
        match try_connect(socket) {
            Ok(line) => return Ok(line),
            Err(e) if Instant::now() >= end => {
                return Err(e).with_context(|| {
                    format!("the machine's agent did not answer in {} s", THERE.as_secs())
                });
            }
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn try_connect(socket: &Path) -> Result<BufReader<UnixStream>> {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(1);
    let id = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.set_write_timeout(Some(ANSWER))?;
    let mut line = BufReader::new(stream);
    // The byte makes the agent drop half a question, and stands before its answer.
    let question = json!({"execute": "guest-sync-delimited", "arguments": {"id": id}});
    line.get_mut().write_all(&[&b"\xff"[..], question.to_string().as_bytes(), b"\n"].concat())?;
    let mut answer = Vec::new();
    loop {
        answer.clear();
        ensure!(line.read_until(0xff, &mut answer)? > 0, "the line is closed");
        answer.clear();
        ensure!(line.read_until(b'\n', &mut answer)? > 0, "the line is closed");
        let said: Value = serde_json::from_slice(&answer)?;
        if said["return"].as_u64() == Some(id.into()) {
            line.get_ref().set_read_timeout(Some(ANSWER))?;
            return Ok(line);
        }
    }
}

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Base64 (RFC 4648 §4), which the agent wants.
fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let at = |n: usize| u32::from(chunk.get(n).copied().unwrap_or(0));
        let word = at(0) << 16 | at(1) << 8 | at(2);
        for n in 0..4 {
            let symbol = ALPHABET[(word >> (18 - 6 * n) & 63) as usize];
            text.push(if n <= chunk.len() { char::from(symbol) } else { '=' });
        }
    }
    text
}

/// The text in Base64; bytes that are no UTF-8 are replaced.
fn decode(text: &str) -> Result<String> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    let (mut word, mut bits) = (0u32, 0u32);
    for symbol in text.bytes().filter(|&b| b != b'=') {
        let value = ALPHABET.iter().position(|&a| a == symbol);
        let value = value.context("the agent sent something that is no Base64")?;
        word = word << 6 | u32::try_from(value)?;
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            bytes.push(u8::try_from(word >> bits & 0xff)?);
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_that_of_the_rfc() {
        // RFC 4648 §10.
        let pairs = [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("fooba", "Zm9vYmE="),
            ("foobar", "Zm9vYmFy"),
        ];
        for (plain, coded) in pairs {
            assert_eq!(encode(plain.as_bytes()), coded);
            assert_eq!(decode(coded).unwrap(), plain);
        }
        assert!(decode("Zm9!").is_err());
    }
}

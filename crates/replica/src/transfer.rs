//! Carries the files of a clone from the primary's keeper to a standby's, for a server that cannot send
//! them itself.
//!
//! The standby calls the primary's keeper through the tunnel. That answers with frames of length, kind
//! and content, so that a backup which has failed is never taken for a whole one.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;

use anyhow::{Context, Result, bail, ensure};
use nix::poll::{PollFd, PollFlags, poll};

use crate::process::TIMEOUT;

const DATA_BYTES_MAX: usize = 1 << 16;
/// An idle sender shows so often that it is alive.
const PULSE_MS: u16 = 1000;

/// The kinds of frames. An empty one of data is the pulse.
const DATA: u8 = 0;
const END: u8 = 1;
const FAILED: u8 = 2;

fn write_frame(mut stream: &UnixStream, kind: u8, content: &[u8]) -> Result<()> {
    let length = u32::try_from(content.len())?.to_be_bytes();
    Ok(stream.write_all(&[&length[..], &[kind], content].concat())?)
}

fn read_frame(mut stream: &UnixStream) -> Result<(u8, Vec<u8>)> {
    let mut head = [0; 5];
    stream.read_exact(&mut head)?;
    let [length @ .., kind] = head;
    let length = usize::try_from(u32::from_be_bytes(length))?;
    ensure!(length <= DATA_BYTES_MAX, "a frame is too long");
    let mut content = vec![0; length];
    stream.read_exact(&mut content)?;
    Ok((kind, content))
}

/// The primary's side, in a thread. It gives up when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Sender(Option<(JoinHandle<()>, Arc<AtomicBool>)>);

impl Sender {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.as_ref().is_none_or(|(thread, _)| thread.is_finished())
    }

    /// `source` writes the files to its standard output.
    pub(crate) fn start(&mut self, standby: UnixStream, source: Command) {
        let ends = Arc::new(AtomicBool::new(false));
        let theirs = Arc::clone(&ends);
        let thread = std::thread::spawn(move || {
            if let Err(e) = send(&standby, source, &theirs) {
                eprintln!("sending the files of a clone: {e:#}");
            }
        });
        self.0 = Some((thread, ends));
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.0.iter().for_each(|(_, ends)| ends.store(true, Relaxed));
    }
}

fn send(standby: &UnixStream, mut source: Command, ends: &AtomicBool) -> Result<()> {
    // A backup holds locks, which a standby without power must not prolong.
    standby.set_write_timeout(Some(TIMEOUT))?;
    let mut child = source.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let said = child.stderr.take().map(|errors| std::thread::spawn(|| last_words(errors)));
    let forwarded = forward(standby, &mut child, ends);
    if forwarded.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    forwarded?;
    if status.success() {
        return write_frame(standby, END, &[]);
    }
    let said = said.and_then(|thread| thread.join().ok()).unwrap_or_default();
    write_frame(standby, FAILED, format!("{said:.2000} ({status})").as_bytes())
}

fn last_words(errors: impl Read) -> String {
    let lines = io::BufRead::split(io::BufReader::new(errors), b'\n').map_while(Result::ok);
    let last = lines.fold([Vec::new(), Vec::new()], |[_, former], line| [former, line]);
    String::from_utf8_lossy(&last.join(&b"; "[..])).into()
}

fn forward(standby: &UnixStream, child: &mut Child, ends: &AtomicBool) -> Result<()> {
    let mut output = child.stdout.take().context("no pipe")?;
    let mut bytes = vec![0; DATA_BYTES_MAX];
    loop {
        ensure!(!ends.load(Relaxed), "the server is stopped");
        let count = match poll(&mut [PollFd::new(output.as_fd(), PollFlags::POLLIN)], PULSE_MS) {
            Ok(1) => match output.read(&mut bytes)? {
                0 => return Ok(()),
                count => count,
            },
            _ => 0,
        };
        write_frame(standby, DATA, &bytes[..count])?;
    }
}

/// The standby's side: writes the whole stream to `sink`, or fails. `go_on` is asked often, with the bytes
/// so far.
pub(crate) fn receive(
    primary: &UnixStream,
    mut sink: impl Write,
    mut go_on: impl FnMut(u64) -> Result<()>,
) -> Result<()> {
    primary.set_read_timeout(Some(TIMEOUT))?;
    let mut bytes = 0;
    loop {
        go_on(bytes)?;
        match read_frame(primary).context("the primary's keeper has stopped sending")? {
            (DATA, content) => {
                sink.write_all(&content)?;
                bytes += content.len() as u64;
            }
            (END, _) => return Ok(()),
            (_, why) => bail!("on the primary: {}", String::from_utf8_lossy(&why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transfer(script: &str) -> Result<Vec<u8>> {
        let (primary, standby) = UnixStream::pair()?;
        let mut source = Command::new("sh");
        source.args(["-c", script]);
        let mut sender = Sender::default();
        sender.start(standby, source);
        let mut files = Vec::new();
        receive(&primary, &mut files, |_| Ok(()))?;
        Ok(files)
    }

    #[test]
    fn only_a_whole_stream_of_the_primary_is_taken() {
        let expected: String = (1..=50_000).map(|n| format!("{n}\n")).collect();
        assert!(transfer("seq 50000").unwrap() == expected.as_bytes());
        let failure = transfer("echo half; echo no room >&2; exit 1").unwrap_err().to_string();
        assert!(failure.contains("no room"), "{failure}");
    }
}

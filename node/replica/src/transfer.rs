//! Carries the files of a clone from the primary's keeper to a standby's, for a server that cannot send
//! them itself.
//!
//! The standby listens on the port of its stopped server, which firewalls admit already. The primary
//! connects, and sends a random salt and then frames: length, kind and content, authentication code. The
//! key is made of the cluster's password, the salt, and the number with which the standby has asked.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chacha20poly1305::ChaCha20Poly1305;
use chacha20poly1305::aead::AeadInOut;
use hmac::{Hmac, KeyInit, Mac};
use nix::poll::{PollFd, PollFlags, poll};
use sha2::Sha256;

use crate::process::{PATIENCE, Stopwatch, random};

const DATA_BYTES_MAX: usize = 1 << 16;
const CODE_BYTES: usize = 16;
/// Clients of the database knock at this port too, and wait for a greeting.
const GREETING: Duration = Duration::from_millis(500);
/// An idle sender shows so often that it is alive.
const PULSE_MS: u16 = 1000;

/// The kinds of frames. An empty one of data is the greeting and the pulse.
const DATA: u8 = 0;
const END: u8 = 1;
const FAILED: u8 = 2;
/// The standby's answer to the greeting. Without it, no backup burdens the primary.
const READY: [u8; 8] = *b"wolfpack";

/// The cluster's password, and the standby's number.
pub(crate) type Ticket = (String, u64);

struct Channel {
    stream: TcpStream,
    cipher: ChaCha20Poly1305,
    frames: u64,
}

impl Channel {
    fn new(stream: TcpStream, (password, number): &Ticket, salt: [u8; 8]) -> Self {
        let mac = Hmac::<Sha256>::new_from_slice(password.as_bytes()).expect("any length fits");
        let key = mac.chain_update(number.to_be_bytes()).chain_update(salt).finalize().into_bytes();
        Self { stream, cipher: ChaCha20Poly1305::new(&key), frames: 0 }
    }

    fn nonce(&mut self) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.frames.to_be_bytes());
        self.frames += 1;
        nonce
    }

    fn send(&mut self, kind: u8, content: &[u8]) -> Result<()> {
        let length = u32::try_from(content.len())?.to_be_bytes();
        let (mut frame, nonce) = ([&length[..], &[kind], content].concat(), self.nonce());
        let code =
            self.cipher.encrypt_inout_detached((&nonce).into(), &[], (&mut frame[4..]).into());
        frame.extend(code.expect("a frame is far below the cipher's limit"));
        Ok(self.stream.write_all(&frame)?)
    }

    fn receive(&mut self) -> Result<(u8, Vec<u8>)> {
        let (mut length, mut code) = ([0; 4], [0; CODE_BYTES]);
        self.stream.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length))?;
        ensure!(length <= DATA_BYTES_MAX, "a frame is too long");
        let (mut frame, nonce) = (vec![0; 1 + length], self.nonce());
        self.stream.read_exact(&mut frame).and_then(|()| self.stream.read_exact(&mut code))?;
        let (nonce, code) = ((&nonce).into(), (&code).into());
        let opened = self.cipher.decrypt_inout_detached(nonce, &[], (&mut frame[..]).into(), code);
        ensure!(opened.is_ok(), "a frame is not the primary's");
        Ok((frame.remove(0), frame))
    }
}

/// The primary's side, in a thread. It gives up when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Sender(Option<(JoinHandle<()>, Arc<AtomicBool>)>);

impl Sender {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.as_ref().is_none_or(|(thread, _)| thread.is_finished())
    }

    /// `source` writes the files to its standard output.
    pub(crate) fn start(&mut self, addresses: Vec<SocketAddr>, ticket: Ticket, source: Command) {
        let ends = Arc::new(AtomicBool::new(false));
        let theirs = Arc::clone(&ends);
        let thread = std::thread::spawn(move || {
            // The standby listens only when it has emptied its directory.
            if let Some(channel) = addresses.iter().find_map(|to| greet(to, &ticket).ok())
                && let Err(e) = send(channel, source, &theirs)
            {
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

fn greet(to: &SocketAddr, ticket: &Ticket) -> Result<Channel> {
    let (mut stream, salt) = (TcpStream::connect_timeout(to, GREETING)?, random()?.to_be_bytes());
    stream.set_read_timeout(Some(PATIENCE))?;
    // A backup holds locks, which a standby without power must not prolong.
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    stream.write_all(&salt)?;
    let (mut channel, mut answer) = (Channel::new(stream, ticket, salt), [0; READY.len()]);
    channel.send(DATA, &[])?;
    channel.stream.read_exact(&mut answer)?;
    ensure!(answer == READY, "another program has answered");
    Ok(channel)
}

fn send(mut channel: Channel, mut source: Command, ends: &AtomicBool) -> Result<()> {
    let mut child = source.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let said = child.stderr.take().map(|errors| std::thread::spawn(|| last_words(errors)));
    let forwarded = forward(&mut channel, &mut child, ends);
    if forwarded.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    forwarded?;
    if status.success() {
        return channel.send(END, &[]);
    }
    let said = said.and_then(|thread| thread.join().ok()).unwrap_or_default();
    channel.send(FAILED, format!("{said:.2000} ({status})").as_bytes())
}

fn last_words(errors: impl Read) -> String {
    let lines = io::BufRead::split(io::BufReader::new(errors), b'\n').map_while(Result::ok);
    let last = lines.fold([Vec::new(), Vec::new()], |[_, former], line| [former, line]);
    String::from_utf8_lossy(&last.join(&b"; "[..])).into()
}

fn forward(channel: &mut Channel, child: &mut Child, ends: &AtomicBool) -> Result<()> {
    let (mut output, mut bytes) =
        (child.stdout.take().context("no pipe")?, vec![0; DATA_BYTES_MAX]);
    loop {
        ensure!(!ends.load(Relaxed), "the server is stopped");
        let count = match poll(&mut [PollFd::new(output.as_fd(), PollFlags::POLLIN)], PULSE_MS) {
            Ok(1) => match output.read(&mut bytes)? {
                0 => return Ok(()),
                count => count,
            },
            _ => 0,
        };
        channel.send(DATA, &bytes[..count])?;
    }
}

/// The standby's side: writes the whole stream to `sink`, or fails. `go_on` is asked often, with the bytes
/// so far.
pub(crate) fn receive(
    port: u16,
    ticket: &Ticket,
    mut sink: impl Write,
    mut go_on: impl FnMut(u64) -> Result<()>,
) -> Result<()> {
    let (mut channel, mut bytes) = (accept(port, ticket, &mut go_on)?, 0);
    loop {
        go_on(bytes)?;
        match channel.receive().context("the primary's keeper has stopped sending")? {
            (DATA, content) => {
                sink.write_all(&content)?;
                bytes += content.len() as u64;
            }
            (END, _) => return Ok(()),
            (_, why) => bail!("on the primary: {}", String::from_utf8_lossy(&why)),
        }
    }
}

fn accept(
    port: u16,
    ticket: &Ticket,
    go_on: &mut impl FnMut(u64) -> Result<()>,
) -> Result<Channel> {
    // The second one fails where the first has both families.
    let both: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
    let (listeners, mut time) =
        (Vec::from_iter(both.iter().flat_map(TcpListener::bind)), Stopwatch::default());
    listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
    while time.elapsed() < PATIENCE {
        go_on(0)?;
        for listener in &listeners {
            match listener.accept() {
                Ok((stream, _)) => {
                    if let Ok(channel) = answer(stream, ticket) {
                        return Ok(channel);
                    }
                }
                Err(_) => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }
    bail!("the primary's node does not reach TCP port {port} here: check the firewall")
}

fn answer(mut stream: TcpStream, ticket: &Ticket) -> Result<Channel> {
    let mut salt = [0; 8];
    stream.set_read_timeout(Some(GREETING))?;
    stream.read_exact(&mut salt)?;
    let mut channel = Channel::new(stream, ticket, salt);
    channel.receive()?;
    channel.stream.set_read_timeout(Some(PATIENCE))?;
    channel.stream.write_all(&READY)?;
    channel.stream.shutdown(Shutdown::Write)?;
    Ok(channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A silent client and a sender with another password come first.
    fn transfer(script: &str) -> Result<Vec<u8>> {
        let to = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let (mut sender, mut files, mut strangers) = (Sender::default(), Vec::new(), None);
        let mut passwords = ["wrong"].into_iter().chain(std::iter::repeat("right"));
        receive(to.port(), &("right".into(), 7), &mut files, |_| {
            strangers.get_or_insert_with(|| TcpStream::connect(to));
            if sender.is_idle() {
                let mut source = Command::new("sh");
                source.args(["-c", script]);
                sender.start(vec![to], (passwords.next().unwrap().into(), 7), source);
            }
            Ok(())
        })?;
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

//! Clients of PostgreSQL that insert numbers, and remember which were acknowledged and when. They speak
//! the protocol themselves, because libpq has no timeout below 2 s.

use std::io::{BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use wolfpack_host::lock;

use crate::clock::wait_for;
use crate::netns::Netns;

const CONNECT: Duration = Duration::from_millis(100);
const ANSWER: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Shared {
    stops: AtomicBool,
    next: AtomicU64,
    acknowledged: Mutex<Vec<(u64, Instant)>>,
}

/// One client for each address, until it is dropped. The table `t` must exist.
#[derive(Debug)]
pub struct Commits(Arc<Shared>);

impl Commits {
    /// # Errors
    /// There can be no thread in the namespace.
    pub fn start(netns: &Netns, addresses: &[Ipv4Addr]) -> Result<Self> {
        let commits = Self(Arc::default());
        for &address in addresses {
            let shared = Arc::clone(&commits.0);
            netns.thread("commits", move || {
                while shared.insert(address).is_err() && !shared.stops.load(Ordering::Relaxed) {
                    std::thread::sleep(2 * PAUSE);
                }
            })?;
        }
        Ok(commits)
    }

    #[must_use]
    pub fn numbers(&self) -> Vec<u64> {
        lock(&self.0.acknowledged).iter().map(|(number, _)| *number).collect()
    }

    /// Waits for further commits, and returns the longest time without one since `since`.
    ///
    /// # Errors
    /// There are none.
    pub fn outage(&self, since: Instant) -> Result<Duration> {
        let enough = self.numbers().len() + 5;
        wait_for("commits", Duration::from_mins(2), || {
            (lock(&self.0.acknowledged).len() >= enough)
                .then_some(())
                .ok_or_else(|| "there are none".into())
        })?;
        let all = lock(&self.0.acknowledged);
        Ok(all
            .windows(2)
            .filter(|two| two[1].1 > since)
            .map(|two| two[1].1 - two[0].1)
            .max()
            .unwrap_or_default())
    }
}

impl Drop for Commits {
    fn drop(&mut self) {
        self.0.stops.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn insert(&self, address: Ipv4Addr) -> Result<()> {
        let stream = TcpStream::connect_timeout(&(address, 5432).into(), CONNECT)?;
        stream.set_read_timeout(Some(ANSWER))?;
        let mut stream = BufReader::new(stream);
        exchange(&mut stream, "", "\0\x03\0\0user\0postgres\0")?;
        while !self.stops.load(Ordering::Relaxed) {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            // A standby would log each refusal.
            let query = format!(
                "DO 'BEGIN IF pg_is_in_recovery() THEN RAISE INFO ''standby''; ELSE INSERT INTO t VALUES ({number}); END IF; END'"
            );
            if exchange(&mut stream, "Q", &query)? {
                lock(&self.acknowledged).push((number, Instant::now()));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }
}

/// Sends a message, and reads until the server is ready. False: it has said that it is a standby.
fn exchange(stream: &mut BufReader<TcpStream>, kind: &str, text: &str) -> Result<bool> {
    let length = u32::try_from(text.len() + 5)?.to_be_bytes();
    stream.get_mut().write_all(&[kind.as_bytes(), &length, text.as_bytes(), &[0]].concat())?;
    let (mut head, mut is_primary) = ([0; 5], true);
    loop {
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let mut body = vec![0; u32::from_be_bytes(length).saturating_sub(4) as usize];
        stream.read_exact(&mut body)?;
        match kind {
            b'E' => bail!("{}", String::from_utf8_lossy(&body)),
            b'N' if body.starts_with(b"SINFO") => is_primary = false,
            b'Z' => return Ok(is_primary),
            _ => {}
        }
    }
}

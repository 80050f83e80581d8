//! Clients of real applications: each does one thing after another until it is acknowledged, and counts.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::stage::Stage;
use crate::clock::wait_for;
use crate::lab::TIMEOUT;
use crate::netns::Netns;

/// The server is in the package redis-tools too, under another name.
pub(super) const REDIS: &str = "/usr/bin/redis-check-rdb";

/// A client in the client's network.
pub(super) struct Asker {
    what: &'static str,
    acknowledged: Arc<AtomicU32>,
    end: Arc<AtomicBool>,
    thread: JoinHandle<Result<()>>,
}

impl Asker {
    /// `act` does the thing of this number; true: it was acknowledged. Without an answer it is done again.
    pub(super) fn start(
        ns: &Netns,
        what: &'static str,
        mut act: impl FnMut(u32) -> bool + Send + 'static,
    ) -> Result<Self> {
        let (acknowledged, end) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicBool::new(false)));
        let (count, stop) = (Arc::clone(&acknowledged), Arc::clone(&end));
        let ask = move || {
            while !stop.load(Ordering::SeqCst) {
                if act(count.load(Ordering::SeqCst)) {
                    count.fetch_add(1, Ordering::SeqCst);
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        Ok(Self { what, acknowledged, end, thread: ns.thread("asker", ask)? })
    }

    /// Waits until more is acknowledged than now.
    pub(super) fn wait_more(&self) -> Result<()> {
        let before = self.acknowledged.load(Ordering::SeqCst);
        wait_for(&format!("{} to be acknowledged", self.what), TIMEOUT, || {
            match self.acknowledged.load(Ordering::SeqCst) {
                now if now > before + 10 => Ok(()),
                now => Err(format!("{now} are, and {before} were before")),
            }
        })
    }

    /// How many were acknowledged in all.
    pub(super) fn stop(self) -> Result<u32> {
        self.end.store(true, Ordering::SeqCst);
        self.thread.join().map_err(|_| anyhow!("the client panicked"))??;
        Ok(self.acknowledged.load(Ordering::SeqCst))
    }
}

/// Waits until a group is online on a node.
pub(super) fn wait_online(stage: &Stage<'_>, node: &str, group: &str) -> Result<()> {
    wait_for(&format!("group {group} to be online on node {node}"), TIMEOUT, || {
        match stage.lab.wait_online(node, group) {
            Ok(owner) if owner == node => Ok(()),
            Ok(owner) => Err(format!("it is on node {owner}")),
            Err(e) => Err(e.to_string()),
        }
    })
}

/// Says a line to a server, on a connection of its own, and gives the first of its answer.
pub(super) fn ask_line(at: (Ipv4Addr, u16), line: &str) -> std::io::Result<String> {
    let limit = Duration::from_secs(1);
    let stream = TcpStream::connect_timeout(&SocketAddr::from(at), limit)?;
    stream.set_read_timeout(Some(limit))?;
    (&stream).write_all(line.as_bytes())?;
    let mut answer = String::new();
    BufReader::new(&stream).read_line(&mut answer)?;
    Ok(answer.trim_end().to_owned())
}

/// One command of Redis.
pub(super) fn ask_redis(at: (Ipv4Addr, u16), command: &str) -> std::io::Result<String> {
    ask_line(at, &format!("{command}\r\n"))
}

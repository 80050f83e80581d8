//! A server outside the cluster that writes down what a worker sends to it over TCP.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use anyhow::Result;
use wolfpack_lab::netns::Netns;

const PORT: u16 = 7001;
const PERIOD: Duration = Duration::from_millis(20);

/// The server runs until the result is dropped.
pub(crate) fn start(client: &Netns, ledger: &Path) -> Result<Sender<()>> {
    let (mut ledger, (running, end)) = (File::create(ledger)?, mpsc::channel());
    client.thread("sink", move || -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
        listener.set_nonblocking(true)?;
        let mut runs = Vec::new();
        while end.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
            if let Ok((stream, _)) = listener.accept() {
                stream.set_nonblocking(true)?;
                runs.push((stream, Vec::new()));
            }
            // The newest is read first and written last, so a slow server never makes a line look late.
            for (stream, received) in runs.iter_mut().rev() {
                // An empty or reset connection is an error, which keeps what was read before it.
                drop(stream.read_to_end(received));
            }
            for (_, received) in &mut runs {
                let whole =
                    received.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
                ledger.write_all(received.drain(..whole).as_slice())?;
            }
        }
        Ok(())
    })?;
    Ok(running)
}

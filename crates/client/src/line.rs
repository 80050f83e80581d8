//! Line I/O over a stream, with a length limit and a deadline for each line.
//!
//! A socket timeout bounds only one `read`, so a peer that trickles single bytes could block a
//! caller indefinitely. Here one deadline covers the whole line.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use wolfpack_admin::api::{REPLY_BYTES_MAX, REQUEST_BYTES_MAX};

const CHUNK: usize = 64 * 1024;

/// A stream cut into lines.
#[derive(Debug)]
pub(crate) struct Lines {
    stream: UnixStream,
    /// None: wait for ever.
    timeout: Option<Duration>,
    buffer: Vec<u8>,
    /// Bytes of `buffer` known to hold no line end.
    searched: usize,
}

impl Lines {
    pub(crate) fn new(stream: UnixStream, timeout: Duration) -> io::Result<Self> {
        // Zero would mean "for ever" to the kernel.
        let timeout = timeout.max(Duration::from_millis(1));
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self { stream, timeout: Some(timeout), buffer: Vec::new(), searched: 0 })
    }

    pub(crate) fn wait_for_ever(&mut self) -> io::Result<()> {
        self.timeout = None;
        Ok(())
    }

    /// Waits until there is something to read; whether there is. A poll, because the kernel also wakes a
    /// blocked read when the other side has read what was written.
    fn readable(&self, deadline: Option<Instant>) -> io::Result<bool> {
        let timeout = match deadline {
            Some(deadline) => {
                let left = deadline.saturating_duration_since(Instant::now());
                let ms = left.as_micros().div_ceil(1000);
                // What is longer is waited for in several turns.
                PollTimeout::try_from(ms).unwrap_or(PollTimeout::MAX)
            }
            None => PollTimeout::NONE,
        };
        let mut fds = [PollFd::new(self.stream.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, timeout) {
            Ok(ready) => Ok(ready > 0),
            Err(Errno::EINTR) => Ok(false),
            Err(e) => Err(e.into()),
        }
    }

    pub(crate) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if line.len() > REQUEST_BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("the request has {} bytes; the limit is {REQUEST_BYTES_MAX}", line.len()),
            ));
        }
        self.stream.write_all(line)
    }

    /// The next line without its end, or None when the peer has closed.
    pub(crate) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let deadline = self.timeout.map(|t| Instant::now() + t);
        loop {
            if let Some(at) = self.buffer[self.searched..].iter().position(|&b| b == b'\n') {
                let end = self.searched + at;
                // The shorter part is copied: a line may have megabytes.
                let mut line = if end > CHUNK {
                    let rest = self.buffer.split_off(end + 1);
                    std::mem::replace(&mut self.buffer, rest)
                } else {
                    self.buffer.drain(..=end).collect()
                };
                line.pop();
                self.searched = 0;
                return Ok(Some(line));
            }
            self.searched = self.buffer.len();
            if self.buffer.len() > REPLY_BYTES_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is too long"));
            }
            if !self.readable(deadline)? {
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                continue;
            }
            let mut chunk = [0; CHUNK];
            match self.stream.read(&mut chunk) {
                Ok(0) if self.buffer.is_empty() => return Ok(None),
                Ok(0) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is incomplete"));
                }
                Ok(n) => self.buffer.extend_from_slice(&chunk[..n]),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }
}

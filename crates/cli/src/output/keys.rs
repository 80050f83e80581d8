//! Reads single key presses from the terminal, so that the user can quit a live display.

use std::io;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// The terminal while it gives keys at once; dropping this makes it as it was.
#[derive(Debug)]
pub(crate) struct Keys {
    before: Termios,
}

impl Keys {
    /// None: standard input is no terminal.
    pub(crate) fn open() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut now = before.clone();
        // Ctrl-C is a key as well: it must not leave the terminal as it is now.
        now.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        tcsetattr(io::stdin(), OptionalActions::Now, &now).ok()?;
        Some(Self { before })
    }

    /// Waits so long; whether a key has said that it is enough: q, Escape, Ctrl-C, Ctrl-D.
    pub(crate) fn pressed(&self, timeout: Duration) -> bool {
        let stdin = io::stdin();
        let timeout = Timespec::try_from(timeout).ok();
        let mut fds = [PollFd::new(&stdin, PollFlags::IN)];
        if !matches!(poll(&mut fds, timeout.as_ref()), Ok(1..)) {
            return false;
        }
        let mut keys = [0; 64];
        match rustix::io::read(&stdin, &mut keys) {
            // The terminal is gone.
            Ok(0) | Err(_) => true,
            Ok(n) => keys[..n].iter().any(|key| matches!(key, b'q' | b'Q' | 0x1b | 0x03 | 0x04)),
        }
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        // There is nobody left to tell.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

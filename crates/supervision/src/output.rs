//! Passes an application's output on to the monitor's own, and keeps its end for the report of a
//! failure.
//!
//! The output goes through a named pipe, which the application has open for reading too. So it gets
//! no SIGPIPE when its monitor dies, and the next monitor reads on.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::Mode;
use wolfpack_host::{boottime, lock};

use crate::action::WORDS_MAX;

const LINES: usize = 3;
const LINE_CHARS: usize = 200;
const STACK_BYTES: usize = 128 << 10;
/// How long a report waits for output that is still in the pipe.
const DRAIN: Duration = Duration::from_millis(200);

/// The reading end.
#[derive(Debug)]
pub struct Output {
    path: PathBuf,
    pipe: Arc<Pipe>,
}

#[derive(Debug)]
struct Pipe {
    file: File,
    tail: Mutex<Vec<u8>>,
}

impl Output {
    /// Makes a new pipe. The file is the application's end.
    pub fn create(path: &Path) -> io::Result<(Self, File)> {
        path.parent().map(fs::create_dir_all).transpose()?;
        // Only a monitor that was killed leaves one.
        let _ = fs::remove_file(path);
        nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
        let theirs = OpenOptions::new().read(true).write(true).open(path)?;
        Ok((Self::attach(path)?, theirs))
    }

    /// Reads the pipe until the last process has closed it.
    pub fn attach(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        let pipe = Arc::new(Pipe { file, tail: Mutex::default() });
        let read = Arc::clone(&pipe);
        thread::Builder::new()
            .name("output".into())
            .stack_size(STACK_BYTES)
            .spawn(move || read.pass_on())?;
        Ok(Self { path: path.to_owned(), pipe })
    }

    pub fn tail(&self) -> String {
        let until = boottime() + DRAIN;
        while self.pipe.has_data(PollTimeout::ZERO) && boottime() < until {
            thread::sleep(Duration::from_millis(1));
        }
        String::from_utf8_lossy(&lock(&self.pipe.tail)).into_owned()
    }

    /// The application has ended.
    pub fn remove(self) {
        // The next start replaces one that is left.
        let _ = fs::remove_file(self.path);
    }
}

impl Pipe {
    fn has_data(&self, wait: PollTimeout) -> bool {
        let mut fds = [PollFd::new(self.file.as_fd(), PollFlags::POLLIN)];
        poll(&mut fds, wait).is_ok()
            && fds[0].revents().is_some_and(|r| r.contains(PollFlags::POLLIN))
    }

    fn pass_on(&self) {
        let mut piece = [0; 16 << 10];
        loop {
            // Locked during the read, so that an empty pipe means a complete tail.
            let mut tail = lock(&self.tail);
            match (&self.file).read(&mut piece) {
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    drop(tail);
                    self.has_data(PollTimeout::NONE);
                }
                Ok(0) | Err(_) => return,
                Ok(count) => {
                    tail.extend_from_slice(&piece[..count]);
                    let over = tail.len().saturating_sub(WORDS_MAX);
                    tail.drain(..over);
                    drop(tail);
                    // A journal that is gone must not stop the application.
                    let _ = io::stderr().write_all(&piece[..count]);
                }
            }
        }
    }
}

/// The last lines of a program's output as one short line of plain text; none if it is blank.
pub(crate) fn last_lines(output: &str) -> Option<String> {
    let mut last: Vec<String> =
        output.lines().rev().map(plain).filter(|l| !l.is_empty()).take(LINES).collect();
    last.reverse();
    (!last.is_empty()).then(|| last.join("; "))
}

/// All lines of a program's output, as plain text.
pub fn plain_lines(output: &str) -> String {
    output.lines().map(plain).collect::<Vec<_>>().join("\n")
}

/// Without colours, and without characters that move the cursor or turn the text around.
fn plain(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next();
    let rest = parts.filter_map(|part| Some(part.split_once(|c| ('@'..='~').contains(&c))?.1));
    let hidden =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let text = first.into_iter().chain(rest).collect::<String>().replace(hidden, " ");
    let text = text.trim();
    let length = text.chars().count();
    if length <= LINE_CHARS {
        return text.into();
    }
    // A line of a log begins with time and source, and ends with the reason.
    let end: String = text.chars().skip(length - LINE_CHARS / 2).collect();
    format!("{text:.*} ... {end}", LINE_CHARS / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_short_and_plain() {
        let said = last_lines("one\ntwo\r\n\n\x1b[1;31mthree\x1b[0m\nfo\u{202e}ur\x07\n\x1b[0m\n");
        assert_eq!(said.unwrap(), "two; three; fo ur");
        let long = last_lines(&("x".repeat(4000) + "reason")).unwrap();
        assert!(long.len() == LINE_CHARS + 5 && long.ends_with("reason"), "{long}");
        assert_eq!(last_lines(" \n"), None);
    }
}

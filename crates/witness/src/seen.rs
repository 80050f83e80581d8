//! A node's record of the witnesses that it uses, by which a witness that was rolled back to an
//! older state is detected. The record outlives sessions, and most of it also survives a restart of
//! the process.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use wolfpack_host::{lock, replace_file};
use wolfpack_netdrv::join::TokenName;
use wolfpack_types::NodeId;

use crate::Mark;
use crate::wire::Span;

/// Of each witness, as each node that this process is (in tests it is several).
pub(crate) type Key = (TokenName, NodeId);

/// How often what is new is written down. A mark that is somewhat old only makes a witness that was restarted wait for
/// other nodes.
const PERIOD: Duration = Duration::from_secs(10);
/// Witnesses in the file: the one in use, and some before it.
const KEPT_MAX: usize = 16;

/// What is known of a witness.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Seen {
    /// The newest mark.
    pub(crate) mark: Option<Mark>,
    /// Where it was reached.
    pub(crate) address: Option<IpAddr>,
    /// What was read after the last write of one block: the next such write brings it along.
    pub(crate) habit: Option<Span>,
    /// By this process.
    used: bool,
}

impl Seen {
    /// Answers of two sessions may overtake each other.
    pub(crate) fn note(&mut self, mark: Mark) {
        if self.mark.is_none_or(|seen| seen.writes <= mark.writes) {
            self.mark = Some(mark);
        }
    }
}

static SEEN: Mutex<BTreeMap<Key, Seen>> = Mutex::new(BTreeMap::new());

/// Looks at what is known of a witness, or changes it.
pub(crate) fn with<T>(key: Key, change: impl FnOnce(&mut Seen) -> T) -> T {
    let mut all = lock(&SEEN);
    let seen = all.entry(key).or_default();
    seen.used = true;
    change(seen)
}

/// Keeps what is known in this file from now on, and reads what an earlier process has left there.
///
/// # Errors
/// Only if no thread can be made: a file that cannot be read is as none.
pub fn keep_in(file: PathBuf) -> io::Result<()> {
    let mut text = match fs::read_to_string(&file) {
        Ok(text) => text,
        Err(e) => {
            if e.kind() != io::ErrorKind::NotFound {
                tracing::warn!("cannot read {}: {e}", file.display());
            }
            String::new()
        }
    };
    {
        let mut all = lock(&SEEN);
        for (key, seen) in text.lines().take(KEPT_MAX).filter_map(parse) {
            all.entry(key).or_insert(seen);
        }
    }
    let keep = move || loop {
        thread::sleep(PERIOD);
        let now = to_text(&lock(&SEEN));
        if now != text {
            match replace_file(&file, now.as_bytes(), 0o600) {
                Ok(()) => text = now,
                Err(e) => tracing::debug!("cannot write {}: {e}", file.display()),
            }
        }
    };
    thread::Builder::new().name("witness-marks".into()).stack_size(128 << 10).spawn(keep).map(drop)
}

/// A line for each witness: name of its line, node, term, writes, address.
fn to_text(all: &BTreeMap<Key, Seen>) -> String {
    let mut known: Vec<_> = all.iter().collect();
    known.sort_by_key(|(_, seen)| !seen.used);
    let mut text = String::new();
    for ((token, node), seen) in known.into_iter().take(KEPT_MAX) {
        let Some(Mark { term, writes }) = seen.mark else { continue };
        let token = u64::from_be_bytes(*token);
        let address = seen.address.map_or_else(|| "-".to_owned(), |address| address.to_string());
        let _ = writeln!(text, "{token:016x} {node} {term:016x} {writes} {address}");
    }
    text
}

fn parse(line: &str) -> Option<(Key, Seen)> {
    let hex = |word| u64::from_str_radix(word, 16).ok();
    let words: Vec<&str> = line.split(' ').collect();
    let [token, node, term, writes, address] = words[..] else { return None };
    let token = hex(token)?.to_be_bytes();
    let node = NodeId::new(node.parse().ok()?).ok()?;
    let mark = Some(Mark { term: hex(term)?, writes: writes.parse().ok()? });
    Some(((token, node), Seen { mark, address: address.parse().ok(), ..Seen::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_read_back() {
        let node = |id| NodeId::new(id).unwrap();
        let mark = Some(Mark { term: u64::MAX, writes: 7 });
        let mut all = BTreeMap::new();
        let address = Some(IpAddr::from([10, 0, 0, 9]));
        all.insert(([1; 8], node(1)), Seen { mark, address, ..Seen::default() });
        all.insert(([0xf2; 8], node(64)), Seen { mark, ..Seen::default() });
        // Never reached.
        all.insert(([3; 8], node(1)), Seen::default());
        let text = to_text(&all);
        let read: BTreeMap<Key, Seen> = text.lines().filter_map(parse).collect();
        all.remove(&([3; 8], node(1)));
        assert_eq!(read, all);
        for wrong in ["", "x 1 2 3 -", "00 0 1 1 -", "00 1 1", "00 1 1 -1 -"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_witness_in_use_is_kept_before_former_ones() {
        let node = NodeId::new(1).unwrap();
        let mark = Some(Mark::default());
        let one = |number: u8| {
            (([number; 8], node), Seen { mark, used: number == 99, ..Seen::default() })
        };
        let all: BTreeMap<Key, Seen> = (50..100).map(one).collect();
        let text = to_text(&all);
        assert_eq!(text.lines().count(), KEPT_MAX);
        assert!(text.starts_with("6363636363636363 1 "), "{text}");
    }
}

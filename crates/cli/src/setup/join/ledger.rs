//! Stores issued tokens in root-only files that a reboot discards. A token is valid for a limited
//! time and for one machine, which may retry for a few minutes in case it lost the reply.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_host::boottime;
use wolfpack_netdrv::join::{TokenName, TokenSecret, token_name};
use wolfpack_types::Instant;
use wolfpack_types::security::PublicKey;
use zeroize::Zeroizing;

use crate::exit::{Exit, Failure};
use crate::setup::{Places, write_secret};

pub(super) const ANOTHER: &str =
    "create another token on a node of the cluster: 'wolfpack node token'";
/// From its first use on a token is good for so long, and for its machine alone.
const SPENT: Duration = Duration::from_secs(5 * 60);
/// A token that is over is remembered for so long, to say so.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

#[derive(Serialize, Deserialize)]
struct Entry {
    secret: [u8; 16],
    /// On the clock that runs since the machine was started.
    until: Instant,
    used_by: Option<PublicKey>,
}

/// How it is with a token.
#[derive(Debug)]
pub(super) enum Look {
    Good(TokenSecret),
    Expired,
    Unknown,
}

/// A token that somebody can still use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Open {
    pub(crate) left: Duration,
    /// By one machine, which may ask again.
    pub(crate) used: bool,
}

/// The directory of the tokens.
#[derive(Clone, Debug)]
pub(crate) struct Ledger(PathBuf);

impl Ledger {
    pub(crate) fn new(places: &Places) -> Self {
        Self(places.run.join("tokens"))
    }

    fn file(&self, name: TokenName) -> PathBuf {
        self.0.join(format!("{:016x}", u64::from_be_bytes(name)))
    }

    pub(super) fn give(&self, secret: &TokenSecret, valid: Duration) -> Result<(), Failure> {
        crate::setup::make_directory(&self.0, 0o700)?;
        self.write(&Entry { secret: **secret, until: boottime() + valid, used_by: None })
    }

    fn write(&self, entry: &Entry) -> Result<(), Failure> {
        let name = token_name(&Zeroizing::new(entry.secret));
        let text = Zeroizing::new(serde_json::to_string(entry).unwrap_or_default());
        write_secret(&self.file(name), &text)
    }

    fn read(path: &PathBuf) -> Option<Entry> {
        serde_json::from_slice(&Zeroizing::new(fs::read(path).ok()?)).ok()
    }

    pub(super) fn look(&self, name: TokenName) -> Look {
        match Self::read(&self.file(name)) {
            None => Look::Unknown,
            Some(entry) if boottime() >= entry.until => Look::Expired,
            Some(entry) => Look::Good(Zeroizing::new(entry.secret)),
        }
    }

    /// Has the machine taken in, if the token is still good for it: since [`Self::look`] its time may have
    /// ended, and others may have come with it. From then on it is good for this machine alone, unless
    /// that one is refused. `take_in` is told whether the machine comes again.
    pub(super) fn spend<T>(
        &self,
        name: TokenName,
        by: PublicKey,
        take_in: impl FnOnce(bool) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let refuse = |what: &str| Err(Failure::new(Exit::Invalid, what, ANOTHER));
        // Until it is known whether this one is taken in, others with the same token wait.
        let _turn = self.turn(name).map_err(|e| {
            Failure::new(Exit::Internal, format!("the token cannot be checked: {e}"), "try again")
        })?;
        let Some(entry) = Self::read(&self.file(name)).filter(|e| boottime() < e.until) else {
            return refuse("this token has expired");
        };
        if entry.used_by.is_some_and(|first| first != by) {
            return refuse("this token was used by another machine");
        }
        // Before the machine is a node: nobody else can use it if this process ends in between.
        let until = entry.until.min(boottime() + SPENT);
        self.write(&Entry { used_by: Some(by), until, ..entry })?;
        let done = take_in(entry.used_by.is_some());
        // Of any other failure nobody knows whether the machine is a node now.
        if done.as_ref().is_err_and(|e| e.exit == Exit::Invalid) {
            // If it cannot be written, the token is still good for this machine.
            let _ = self.write(&entry);
        }
        done
    }

    /// Waits until nobody else uses this token; it is this caller's turn while the file is open.
    fn turn(&self, name: TokenName) -> io::Result<File> {
        // The token's own file is replaced when it is written: a lock on it would be one on the old file.
        let path = self.file(name).with_extension("lock");
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.lock()?;
        Ok(file)
    }

    /// The tokens that can still be used by somebody. Those that are long over are forgotten.
    pub(crate) fn open(&self) -> Vec<Open> {
        let now = boottime();
        let mut open = Vec::new();
        for (path, entry) in self.entries() {
            if now < entry.until {
                open.push(Open { left: entry.until.since(now), used: entry.used_by.is_some() });
            } else if now >= entry.until + REMEMBERED {
                // Tried again next time.
                let _ = fs::remove_file(&path);
                let _ = fs::remove_file(path.with_extension("lock"));
            }
        }
        open
    }

    fn entries(&self) -> impl Iterator<Item = (PathBuf, Entry)> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten().map(|file| file.path());
        files.filter_map(|path| Self::read(&path).map(|entry| (path, entry)))
    }

    /// Ends all tokens, or this one; how many were open. A machine that is just being taken in is waited
    /// for.
    pub(super) fn revoke(&self, only: Option<TokenName>) -> Result<usize, Failure> {
        let names = self.entries().map(|(_, entry)| token_name(&Zeroizing::new(entry.secret)));
        let names: Vec<TokenName> =
            names.filter(|name| only.is_none_or(|only| only == *name)).collect();
        let mut open = 0;
        for name in names {
            let _turn = self.turn(name).map_err(|e| {
                Failure::new(Exit::Internal, format!("a token cannot be revoked: {e}"), "try again")
            })?;
            // As it is now: while it was waited for it may have been used.
            let Some(entry) = Self::read(&self.file(name)) else { continue };
            let now = boottime();
            if now < entry.until {
                self.write(&Entry { until: now, ..entry })?;
                open += 1;
            }
        }
        Ok(open)
    }
}

/// The open tokens in words, for who has just shut somebody out; nothing if there are none.
pub(crate) fn open_in_words(open: &[Open]) -> String {
    let minutes = |token: &Open| token.left.as_secs().div_ceil(60);
    let Some(longest) = open.iter().map(minutes).max() else { return String::new() };
    let used = open.iter().filter(|token| token.used).count();
    let tokens = if open.len() == 1 { "token is" } else { "tokens are" };
    let used = match used {
        0 => String::new(),
        used => format!(" ({used} of them only for the machine that has used it)"),
    };
    format!(
        "{} {tokens} valid on this node, for up to {longest} min{used}; to revoke them: 'wolfpack \
         node token --revoke'",
        open.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used_by(ledger: &Ledger, name: TokenName) -> Option<PublicKey> {
        Ledger::read(&ledger.file(name)).unwrap().used_by
    }

    #[test]
    fn a_token_is_good_for_its_time_and_for_one_machine() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger(dir.path().join("tokens"));
        assert!(ledger.open().is_empty());
        let secret: TokenSecret = Zeroizing::new([7; 16]);
        let name = token_name(&secret);
        assert!(matches!(ledger.look(name), Look::Unknown));
        ledger.give(&secret, Duration::from_secs(60)).unwrap();
        assert!(ledger.open().iter().all(|open| !open.used) && ledger.open().len() == 1);
        assert!(matches!(ledger.look(name), Look::Good(s) if s == secret));
        let (machine, other) = (PublicKey([3; 32]), PublicKey([4; 32]));
        let used_by = || used_by(&ledger, name);
        let fail = |exit| move |_| Err::<(), _>(Failure::new(exit, "no", ""));
        ledger.spend(name, other, fail(Exit::Invalid)).unwrap_err();
        assert_eq!(used_by(), None, "who is refused has not used it");
        let spent = ledger.spend(name, machine, |again| Ok((used_by(), again)));
        assert_eq!(
            spent.unwrap(),
            (Some(machine), false),
            "it is used before the machine is a node"
        );
        assert!(ledger.spend(name, machine, Ok).unwrap(), "it comes again");
        let e = ledger.spend(name, other, |_| -> Result<(), _> { panic!("taken in") }).unwrap_err();
        assert!(e.what.contains("another machine"), "{e:?}");
        ledger.spend(name, machine, fail(Exit::Invalid)).unwrap_err();
        assert_eq!(used_by(), Some(machine), "it may come again, and nobody else");
        ledger.give(&secret, Duration::ZERO).unwrap();
        assert!(matches!(ledger.look(name), Look::Expired) && ledger.open().is_empty());
        let e = ledger.spend(name, machine, |_| -> Result<(), _> { panic!("taken in") });
        assert!(e.unwrap_err().what.contains("expired"));
    }

    #[test]
    fn a_token_is_soon_over_when_it_was_used() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger(dir.path().join("tokens"));
        let day = Duration::from_secs(24 * 3600);
        let (secret, machine) = (Zeroizing::new([7; 16]), PublicKey([3; 32]));
        ledger.give(&secret, day).unwrap();
        let refused = |_| Err::<(), _>(Failure::new(Exit::Invalid, "no", ""));
        ledger.spend(token_name(&secret), machine, refused).unwrap_err();
        assert!(ledger.open()[0].left > SPENT, "who is refused has not used it");
        for _ in 0..2 {
            ledger.spend(token_name(&secret), machine, |_| Ok(())).unwrap();
            let [Open { left, used: true }] = ledger.open()[..] else {
                panic!("{:?}", ledger.open())
            };
            assert!(left <= SPENT);
        }
    }

    #[test]
    fn tokens_can_be_revoked() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger(dir.path().join("tokens"));
        assert_eq!(ledger.revoke(None).unwrap(), 0);
        let secrets = [1, 2, 3].map(|n| Zeroizing::new([n; 16]));
        for secret in &secrets {
            ledger.give(secret, Duration::from_secs(60)).unwrap();
        }
        let name = token_name(&secrets[1]);
        assert_eq!(ledger.revoke(Some(name)).unwrap(), 1);
        assert!(matches!(ledger.look(name), Look::Expired) && ledger.open().len() == 2);
        let words = open_in_words(&ledger.open());
        assert!(words.starts_with("2 tokens are valid on this node, for up to 1 min;"), "{words}");
        assert_eq!(ledger.revoke(None).unwrap(), 2);
        assert_eq!(
            (ledger.revoke(None).unwrap(), open_in_words(&ledger.open())),
            (0, String::new())
        );
    }

    #[test]
    fn a_token_stays_used_when_nobody_knows_what_came_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger(dir.path().join("tokens"));
        let (secret, machine) = (Zeroizing::new([7; 16]), PublicKey([3; 32]));
        let name = token_name(&secret);
        ledger.give(&secret, Duration::from_secs(60)).unwrap();
        let lost = |_| Err::<(), _>(Failure::new(Exit::NotRunning, "no answer", ""));
        ledger.spend(name, machine, lost).unwrap_err();
        assert_eq!(used_by(&ledger, name), Some(machine));
    }

    /// The refusal of one conversation must not take back what another one has used.
    #[test]
    fn one_after_the_other_uses_a_token() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger(dir.path().join("tokens"));
        let (secret, machine) = (Zeroizing::new([7; 16]), PublicKey([3; 32]));
        let name = token_name(&secret);
        ledger.give(&secret, Duration::from_secs(60)).unwrap();
        let (done, second) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let refused = ledger.spend(name, machine, |_| {
                let ledger = &ledger;
                scope.spawn(move || {
                    ledger.spend(name, machine, |_| Ok(())).unwrap();
                    done.send(()).unwrap();
                });
                // It would come at once if it did not wait.
                second.recv_timeout(Duration::from_millis(300)).unwrap_err();
                Err::<(), _>(Failure::new(Exit::Invalid, "no", ""))
            });
            refused.unwrap_err();
        });
        assert_eq!(used_by(&ledger, name), Some(machine));
    }
}

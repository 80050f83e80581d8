//! The keeper's socket, and all else that wakes it.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use wolfpack_host::{lock, write_json_line};
use wolfpack_replica::control::{self, Ask, Health, Setup};

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) health: Health,
    pub(crate) stops: bool,
    /// The keeper of an agent cannot.
    pub(crate) can_prepare: bool,
    /// When something last happened.
    pub(crate) news: Option<Instant>,
    holders: usize,
    woken: bool,
}

impl State {
    /// Whether this node is to be the primary.
    pub(crate) const fn is_wanted(&self) -> bool {
        self.holders > 0 && !self.stops
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox(Arc<(Mutex<State>, Condvar)>);

impl Inbox {
    pub(crate) fn listen(setup: &Setup) -> Result<Self> {
        let path = control::socket(&setup.run_dir, &setup.group);
        fs::create_dir_all(path.with_file_name(""))?;
        // That of a former keeper. If it stays, the bind says so.
        let _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path).with_context(|| path.display().to_string())?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        let inbox = Self::default();
        let theirs = inbox.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let inbox = theirs.clone();
                thread::spawn(move || inbox.serve(&connection));
            }
        });
        Ok(inbox)
    }

    fn serve(&self, mut connection: &UnixStream) -> io::Result<()> {
        let mut line = String::new();
        BufReader::new(connection).read_line(&mut line)?;
        let ask = serde_json::from_str(&line)?;
        if ask == Ask::Prepare {
            self.wake(|state| state.health.prepares = state.can_prepare);
        }
        let health = self.state().health.clone();
        write_json_line(connection, &health)?;
        match ask {
            Ask::Health | Ask::Prepare => {}
            Ask::Stop => self.wake(|state| state.stops = true),
            Ask::Hold => {
                self.wake(|state| state.holders += 1);
                // An error ends the hold too.
                let _ = io::copy(&mut connection, &mut io::sink());
                self.wake(|state| {
                    state.holders -= 1;
                    (state.health.serves, state.health.refusal) = (false, None);
                });
            }
        }
        Ok(())
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0.0)
    }

    pub(crate) fn wake(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        (state.woken, state.news) = (true, Some(Instant::now()));
        self.0.1.notify_all();
    }

    /// Waits for so long, unless something happens or has happened.
    pub(crate) fn rest(&self, span: Duration) {
        if let Ok((mut state, _)) =
            self.0.1.wait_timeout_while(self.state(), span, |state| !state.woken)
        {
            state.woken = false;
        }
    }

    /// Answers the request to be the primary, if there still is one.
    pub(crate) fn answer(&self, serves: bool, refusal: Option<&str>) {
        let mut state = self.state();
        state.health.serves = serves && state.is_wanted();
        state.health.refusal = refusal.filter(|_| state.is_wanted()).map(Into::into);
    }
}

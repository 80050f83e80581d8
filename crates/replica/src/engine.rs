//! The steps that a kind of server supplies, and what they all use.

mod listen;
mod mariadb;
mod postgresql;
mod redis;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::unistd::User;
use wolfpack_admin::replica::Answers;
use wolfpack_host::replace_file;
use wolfpack_kinds::replica::{self, Options, ReplicaProperties};
use wolfpack_replica::comparison::Position;
use wolfpack_replica::control::Setup;
use wolfpack_types::NodeId;

use crate::cluster::Peer;
use crate::copy::note::{Log, Notebook};
use crate::inbox::Inbox;
use crate::links::Links;
use crate::process::{self, Stopwatch, Tool};
use crate::unit::Unit;

/// The user as which the servers log in to each other.
const LOGIN: &str = "wolfpack";
/// How long a look at the server may take.
pub(crate) const LOOK: Duration = Duration::from_secs(10);
/// Each new text of progress is sent to all nodes.
const PROGRESS: Duration = Duration::from_secs(2);

/// The first two numbers of a version.
pub(crate) type Series = (u32, u32);

/// How the servers log in to each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Login {
    /// Hexadecimal digits.
    pub(crate) password: String,
    /// The addresses from which it works beside those of the tunnel. None: all, as 0.4.0 has it.
    pub(crate) from: Option<BTreeSet<IpAddr>>,
}

/// What a server says of itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Look {
    pub(crate) is_primary: bool,
    /// Of a primary: those that receive its log, and for which commits could wait.
    pub(crate) standbys: Vec<NodeId>,
    /// Of a primary that acknowledges before it copies: some standby receives its log, however late.
    pub(crate) is_followed: bool,
    pub(crate) streams: bool,
    /// When its stream ends, the standby must be compared and told to follow again.
    pub(crate) cannot_reconnect: bool,
    /// Changes with its data.
    pub(crate) position: String,
    /// Of a server that can forget writes, once it has loaded its data.
    pub(crate) contents: Option<Position>,
    pub(crate) log: Log,
    pub(crate) lag_bytes: u64,
    /// How much a standby has received and how much it has applied, in any unit.
    pub(crate) replay: (u64, u64),
    /// The replay waits for a reader's lock.
    pub(crate) is_blocked: bool,
    /// Why a standby would not work as the primary.
    pub(crate) obstacle: Option<String>,
    /// As the primary it refuses writes while no standby follows.
    pub(crate) needs_standby: bool,
    /// The logical slots that should outlast a failover; of a standby, those that would.
    pub(crate) failover_slots: Vec<String>,
    /// Of a server that can replicate with other versions.
    pub(crate) series: Option<Series>,
    /// Somebody else has told it to stop. Nothing else is known then.
    pub(crate) is_stopping: bool,
    /// Of a primary, once: the positions of the other copies have lost their meaning.
    pub(crate) has_reset_log: bool,
    /// Of a primary: the nodes for which it keeps its log.
    pub(crate) slots: Vec<NodeId>,
    pub(crate) concern: Option<String>,
    /// Less urgent than what an audit finds.
    pub(crate) reminder: Option<String>,
    pub(crate) answers: Answers,
}

/// How the server is to be set up. It follows at its start, and at the next look.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Wishes {
    pub(crate) options: Options,
    /// The nodes for which it keeps its log while it is the primary.
    pub(crate) slots: Vec<NodeId>,
    /// The primary does that for this node.
    pub(crate) has_slot: bool,
}

/// Why a copy does not follow a primary that it reaches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Finding {
    /// The copy has left the primary's history.
    Diverged,
    /// The primary no longer has the log that the copy needs next.
    Gap,
    /// The copy is further on in the primary's own history.
    Ahead,
    /// Replication has ended with an error that says nothing about the data.
    Interrupted,
    Unknown,
}

/// Which of its writes a kind of server still has after a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Keeps {
    Received,
    Applied,
    /// Those of its last snapshot or of its append-only file.
    Saved,
}

/// In the error of an audit: a new connection is refused, as one after a promotion would be.
#[derive(Debug)]
pub(crate) struct LoginFails(&'static str);

impl std::fmt::Display for LoginFails {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

/// Checks what only the next failure would otherwise show. Runs in a thread; its error is a warning.
pub(crate) type Audit = Box<dyn FnOnce() -> Result<()> + Send>;

/// [`wolfpack_replica::keeper::Step`] says what each step must achieve.
pub(crate) trait Engine {
    /// A file that every data directory has.
    fn sign(&self) -> &'static str;
    fn keeps(&self) -> Keeps;
    /// Whether the data is a backup or clone on which no server has run yet.
    fn is_backup(&self) -> bool {
        false
    }
    /// A person has chosen this data. `is_first`: the cluster has had no other.
    fn adopt(&self, _is_first: bool) -> Result<()> {
        Ok(())
    }
    /// Returns the command that runs the server as a standby.
    fn prepare(&mut self) -> Result<Command>;
    /// Whether the data is that of a primary which has stopped in order (R10).
    fn can_resume(&mut self) -> bool {
        false
    }
    /// Returns the command that runs such a server as the primary. [`Engine::promote`] follows.
    fn prepare_resumption(&mut self) -> Result<Command> {
        self.prepare()
    }
    fn wish(&mut self, _wishes: Wishes) {}
    /// Gives the running server the site's login. Its connections stay.
    fn renew_login(&mut self) -> Result<()>;
    /// Fails if the running server is known not to start again.
    fn check_restart(&mut self) -> Result<()> {
        Ok(())
    }
    /// The settings that only a restart puts into force.
    fn pending_settings(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
    fn look(&mut self, peers: &[Peer]) -> Result<Look>;
    /// Logs in to the primary as a standby would.
    fn reach(&self, source: SocketAddr) -> Result<()>;
    /// `primary`: the source's position, if it has named one.
    fn follow(&mut self, source: SocketAddr, primary: Option<&Position>) -> Result<()>;
    /// Keeps a server that has lost its primary from letting the next one overwrite its data (R12). Returns
    /// whether it must then be told again whom to follow.
    fn detach(&mut self) -> Result<bool> {
        Ok(false)
    }
    /// Compares the copy with the primary (R6). `runs`: its own server has not exited.
    fn examine(&mut self, _source: SocketAddr, _runs: bool) -> Result<Finding> {
        Ok(Finding::Unknown)
    }
    fn audit(&self) -> Option<Audit> {
        None
    }
    /// Stops receiving and applies the rest, if [`Engine::promote`] does not do that durably.
    fn catch_up(&mut self) -> Result<()> {
        Ok(())
    }
    /// Returns the node for which its commits wait.
    fn promote(&mut self, server: &mut Child) -> Result<Option<NodeId>>;
    /// Whether the data proves that the server, which has ended, never opened for writes (R8).
    fn has_stayed_standby(&self) -> bool {
        false
    }
    fn wait_for(&mut self, standby: Option<NodeId>) -> Result<()>;
    /// Returns a command whose success is the proof.
    fn proof(&self, standby: NodeId) -> Command;
    /// Returns a command that does the slow part of a stop while the primary serves.
    fn before_move(&self, _successor: Option<NodeId>) -> Option<Command> {
        None
    }
    /// Pauses the writes of a server that acknowledges before it copies.
    fn pause(&mut self) -> Result<()> {
        anyhow::bail!("this server cannot be paused")
    }
    /// Waits until the successor has all writes that were acknowledged so far. An error is the own server's.
    fn await_successor(&mut self, _successor: &Peer, _limit: Duration) -> Result<bool> {
        Ok(true)
    }
    /// Makes the paused primary a standby that follows no server (R1).
    fn demote(&mut self) -> Result<()> {
        anyhow::bail!("this server cannot be demoted")
    }
    /// Before a stop: makes the server take no more writes. Returns whether the next look is worth noting.
    fn settle(&mut self) -> Result<bool> {
        Ok(false)
    }
    /// Begins to stop a primary whose successor waits. Returns whether the successor has all writes, and
    /// the server only cleans up.
    fn retire(&mut self, _server: &mut Child, _limit: Duration) -> Result<bool> {
        Ok(false)
    }
    /// After `limit` it need not be orderly.
    fn stop(&mut self, server: &mut Child, limit: Duration) -> Result<()>;
    /// The keeper ends, so its stopped server may next run without one.
    fn leave(&self) -> Result<()> {
        Ok(())
    }
    /// Saves what only the stopped copy has, before a rewind or clone.
    fn release(&mut self) -> Result<()> {
        Ok(())
    }
    /// Fails if a clone would do harm, or could not succeed. The copy is still whole.
    fn plan_clone(&mut self, _source: SocketAddr, _primary: &Peer) -> Result<()> {
        Ok(())
    }
    /// Returns the command whose output is the files of the running server, if this node has one.
    fn file_stream(&self) -> Option<Command> {
        None
    }
    /// Returns the command that rewinds the stopped copy, if this kind of server has one.
    fn rewind(&mut self, _source: SocketAddr) -> Result<Option<Command>> {
        Ok(None)
    }
    /// Fills the empty directory, durably.
    fn clone_from(&mut self, source: SocketAddr) -> Result<()>;
}

/// Where a server runs.
#[derive(Debug)]
pub(crate) struct Site<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) properties: &'a ReplicaProperties,
    pub(crate) inbox: &'a Inbox,
    pub(crate) user: User,
    pub(crate) links: Links<'a>,
    pub(crate) login: RefCell<Login>,
    /// Where the next server listens beside the addresses of its own configuration. None: everywhere.
    pub(crate) listens_at: RefCell<Option<BTreeSet<IpAddr>>>,
    /// The highest age of its copy that this keeper has written, or a former one has reported.
    pub(crate) age: Arc<AtomicU64>,
    pub(crate) notebook: Notebook,
}

impl Site<'_> {
    pub(crate) fn engine(&self) -> Box<dyn Engine + '_> {
        match self.properties.engine {
            replica::Engine::Postgresql => Box::new(postgresql::Postgresql::new(self)),
            replica::Engine::Mariadb => Box::new(mariadb::Mariadb::new(self)),
            replica::Engine::Redis => Box::new(redis::Redis::new(self)),
        }
    }

    fn password(&self) -> String {
        self.login.borrow().password.clone()
    }

    /// A program beside the server's, or in PATH.
    fn tool(&self, name: &str) -> PathBuf {
        Some(self.properties.program.with_file_name(name))
            .filter(|path| path.exists())
            .unwrap_or_else(|| name.into())
    }

    /// Runs as the server's user. Root writes no file where that user could have put a link.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let User { uid, gid, dir, .. } = &self.user;
        let mut command = process::command("setpriv");
        command
            .args([format!("--reuid={uid}"), format!("--regid={gid}")])
            .args(["--init-groups", "--"]);
        command.arg(program).env("HOME", dir);
        command
    }

    /// Runs the server as its own unit would.
    fn server(&self) -> Result<Command> {
        let unit = Unit::read(self);
        unit.make_directories(&self.user)?;
        Ok(unit.command(self, &self.properties.program))
    }

    /// Runs a script in the data directory.
    pub(crate) fn shell(&self, script: &str, arguments: &[&str]) -> Result<()> {
        let mut command = self.command(Path::new("sh"));
        command.args(["-ec", script, "sh"]).args(arguments).current_dir(&self.properties.data);
        Tool::start(command)?.finish(|_| Ok(())).map(drop)
    }

    /// The keeper's configuration file, which includes the user's. A clone would overwrite it in the data.
    fn own_config(&self) -> PathBuf {
        self.setup.run_dir.join(format!("replicas/{}.conf", self.setup.group))
    }

    fn configure(&self, text: &str) -> Result<()> {
        self.write_private(&self.own_config(), text).context("writing its configuration")
    }

    /// Replaces a file that only the server's user can read.
    fn write_private(&self, path: &Path, text: &str) -> Result<()> {
        let new = path.with_extension("next");
        replace_file(&new, text.as_bytes(), 0o600)?;
        std::os::unix::fs::chown(&new, Some(self.user.uid.as_raw()), None)?;
        Ok(fs::rename(new, path)?)
    }

    /// Runs a command whose time grows with the data, and shows its last line meanwhile.
    pub(crate) fn rebuild(&self, doing: &str, command: Command) -> Result<()> {
        self.attend(doing, Tool::start(command)?)
    }

    fn attend(&self, doing: &str, tool: Tool) -> Result<()> {
        let mut attendant = self.attendant(doing);
        tool.finish(|tool| attendant(&|| tool.last_lines(1))).map(drop).context(doing.to_owned())
    }

    /// Returns what long work calls often, with its progress. That fails if the work must end.
    fn attendant(&self, doing: &str) -> impl FnMut(&dyn Fn() -> String) -> Result<()> {
        let mut time = Stopwatch::default();
        let mut due = Duration::ZERO;
        move |progress| {
            self.make_room()?;
            let mut state = self.inbox.state();
            if time.elapsed() >= due {
                due += PROGRESS;
                state.health.concern =
                    Some(format!("{doing}: {}", progress()).trim_end_matches(": ").into());
            }
            ensure!(!state.stops, "it was stopped");
            Ok(())
        }
    }

    /// Fails when a promotion under way is no longer wanted.
    fn is_still_wanted(&self) -> Result<()> {
        ensure!(self.inbox.state().is_wanted(), "its promotion was given up");
        Ok(())
    }
}

/// The value in a line `NAME: VALUE`.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    text.lines()
        .find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(':'))
        .unwrap_or_default()
        .trim()
}

fn number(text: &str, name: &str) -> u64 {
    field(text, name).parse().unwrap_or_default()
}

fn series(version: &str) -> Option<Series> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

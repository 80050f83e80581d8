//! Redis 7 and later, and Valkey. They acknowledge a write before they copy it, so a good copy is only
//! a recent one.

mod history;
mod lag;
mod settings;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_replica::comparison::Position;
use wolfpack_tunnel::stand_in;
use wolfpack_types::NodeId;

use self::history::History;
use self::lag::Lag;
use self::settings::Settings;
use super::{Engine, Finding, Keeps, LOGIN, LOOK, Look, Site, field, listen, number, series};
use crate::cluster::Peer;
use crate::copy::note::Log;
use crate::process::{END, Session, Stopwatch, TIMEOUT, end, output};

/// A standby that has been silent for so many seconds is no longer good.
const SILENCE_S: u64 = 3;
/// Each full copy is a fork of the primary. A server that cannot load one asks again at once, for ever.
const FULL_COPIES_MAX: u64 = 3;
/// Writes stay paused for longer than a hold can interrupt a demotion.
const PAUSE_MS: u64 = 3_600_000;
/// A server that cannot save refuses PING, and needs its standbys all the more.
const GREETING: [&str; 2] = ["ECHO", "hello"];
const ALL: &str = "* -::*";
/// Keeps a server a standby.
const NOBODY: &str = "127.0.0.1 0";

pub(super) struct Redis<'a> {
    site: &'a Site<'a>,
    session: Session,
    /// The primary's count of full copies at the first examination of this attempt to follow.
    full_copies: Option<u64>,
    /// Too many have failed since it last followed.
    cannot_copy: bool,
    history: History,
    lag: Lag,
    /// What is wrong with the configuration of a group that was made before that was refused.
    flaw: Option<String>,
    /// It has been told to follow, and its append-only file may still have the data from before that.
    may_rewrite: bool,
    /// The configuration has not renamed CONFIG.
    has_config: bool,
    /// The standby lacks the password for another connection to its primary.
    is_login_revoked: bool,
    /// The one that the own server has.
    password: String,
}

/// How much of the stream of writes a server has. A snapshot keeps the number; an append-only file does not.
fn offset(info: &str) -> u64 {
    number(info, "master_repl_offset")
}

/// The offset that a standby has acknowledged, if it follows and is not silent.
fn acknowledged(info: &str, peer: &Peer) -> Option<u64> {
    info.lines().find_map(|line| {
        let value = |name: &str| {
            line.trim().split(',').find_map(|part| part.strip_prefix(name)?.parse::<u64>().ok())
        };
        let mut addresses = peer.report.addresses.iter().copied().chain([stand_in(peer.id).into()]);
        let is_peer = addresses.any(|ip| line.contains(&format!("ip={ip},")));
        let follows = is_peer && line.contains("state=online") && value("lag=")? < SILENCE_S;
        if follows { value("offset=") } else { None }
    })
}

impl<'a> Redis<'a> {
    pub(super) fn new(site: &'a Site<'a>) -> Self {
        Self {
            site,
            session: Session::default(),
            full_copies: None,
            cannot_copy: false,
            history: History::default(),
            lag: Lag::default(),
            flaw: None,
            may_rewrite: false,
            has_config: false,
            is_login_revoked: false,
            password: site.password(),
        }
    }

    fn own_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.site.properties.port).into()
    }

    fn own_client(&self, arguments: &[&str]) -> Command {
        let mut command = self.client(self.own_address(), arguments);
        command.env("REDISCLI_AUTH", &self.password);
        command
    }

    fn bind(&self, settings: &Settings) -> String {
        let Some(mut wanted) = self.site.listens_at.borrow().clone() else { return ALL.into() };
        wanted.insert(self.own_address().ip());
        let configured =
            settings.bind().unwrap_or(ALL).replace("::*", "::").replace('*', "0.0.0.0");
        listen::both(configured.split_whitespace(), &wanted).join(" ")
    }

    fn client(&self, host: SocketAddr, arguments: &[&str]) -> Command {
        let server = self.site.properties.program.file_name().unwrap_or_default().to_string_lossy();
        let name = if server.starts_with("valkey") { "valkey-cli" } else { "redis-cli" };
        let mut command = self.site.command(&self.site.tool(name));
        command.args([
            "-e",
            "--user",
            LOGIN,
            "-h",
            &host.ip().to_string(),
            "-p",
            &host.port().to_string(),
        ]);
        command.args(arguments).env("REDISCLI_AUTH", self.site.password());
        command
    }

    fn ask(&mut self, text: &str) -> Result<String> {
        // Without a server the client would wait for its next command.
        std::net::TcpStream::connect(self.own_address())?;
        self.session.ask(self.own_client(&[]), &format!("{text}\nECHO {END}"), LOOK)
    }

    /// For the socket of a server that has no unit to name this directory.
    fn make_runtime_directory(&self, settings: &Settings) -> Result<()> {
        let user = &self.site.user;
        let directory = format!("/run/{}", user.name);
        if settings.mentions(&directory) && !Path::new(&directory).exists() {
            fs::create_dir_all(&directory)?;
            std::os::unix::fs::lchown(
                &directory,
                Some(user.uid.as_raw()),
                Some(user.gid.as_raw()),
            )?;
        }
        Ok(())
    }

    fn log(&mut self, state: &str) -> Log {
        let is_any = |names: &[&str]| names.iter().any(|name| field(state, name) == "1");
        let rewrites = is_any(&["aof_rewrite_in_progress", "aof_rewrite_scheduled"]);
        self.may_rewrite &= rewrites || field(state, "master_link_status") != "up";
        if is_any(&["aof_enabled"]) && !(self.may_rewrite && rewrites) {
            Log::Bytes(number(state, "aof_current_size"))
        } else {
            Log::Unused
        }
    }

    /// R14. Returns the standbys that follow, with their offsets. `asked`: before `state` was read.
    fn judge_standbys(
        &mut self,
        asked: Instant,
        state: &str,
        peers: &[Peer],
    ) -> Vec<(NodeId, u64)> {
        if field(state, "role") != "master" {
            self.lag = Lag::default();
            return Vec::new();
        }
        let followers: Vec<_> =
            peers.iter().filter_map(|peer| Some((peer.id, acknowledged(state, peer)?))).collect();
        self.lag.judge(asked, &followers);
        self.lag.observe(Instant::now(), offset(state));
        followers
    }

    fn runs_script(&self) -> bool {
        output(self.own_client(&["PING"])).is_err_and(|e| format!("{e:#}").contains("BUSY"))
    }

    fn set_source(&mut self, source: &str) -> Result<()> {
        self.order(&format!("REPLICAOF {source}"))
    }

    fn order(&mut self, command: &str) -> Result<()> {
        let answer = self.ask(command)?;
        ensure!(answer.starts_with("OK"), "{answer}");
        Ok(())
    }
}

impl Engine for Redis<'_> {
    /// It may keep nothing on disk.
    fn sign(&self) -> &'static str {
        "."
    }

    fn keeps(&self) -> Keeps {
        Keeps::Saved
    }

    fn adopt(&self, is_first: bool) -> Result<()> {
        if is_first { Settings::read(&self.site.properties.config)?.check() } else { Ok(()) }
    }

    fn check_restart(&mut self) -> Result<()> {
        Settings::read(&self.site.properties.config)?.check()
    }

    fn prepare(&mut self) -> Result<Command> {
        *self = Self::new(self.site);
        let settings = Settings::read(&self.site.properties.config)?;
        self.has_config = !settings.renames("config");
        let group = &self.site.setup.group;
        self.flaw = settings
            .check()
            .err()
            .map(|e| format!("{e:#}; then run 'wolfpack group restart {group}'"));
        settings.keep_snapshot(self.site)?;
        self.make_runtime_directory(&settings).context("making its directory in /run")?;
        let properties = self.site.properties;
        let password = &self.password;
        let bind = self.bind(&settings);
        self.site.configure(&format!(
            "include \"{}\"\ndir \"{}\"\nport {}\nbind {bind}\ndaemonize no\nsupervised no\npidfile \"\"\n\
             replicaof {NOBODY}\nreplica-read-only yes\nrepl-diskless-sync-delay 0\n\
             repl-diskless-load disabled\nrepl-backlog-ttl 0\nreplica-announce-ip \"\"\n\
             replica-ignore-maxmemory yes\nshutdown-on-sigterm save\nmasteruser {LOGIN}\n\
             masterauth {password}\nuser {LOGIN} on >{password} +psync +replconf +ping +info +echo +replicaof \
             +client|pause +client|unpause +client|kill +config|set +acl|setuser\n",
            properties.config.display(),
            properties.data.display(),
            properties.port
        ))?;
        let mut server = self.site.server()?;
        server.arg(self.site.own_config());
        Ok(server)
    }

    fn renew_login(&mut self) -> Result<()> {
        let new = self.site.password();
        if new == self.password {
            return Ok(());
        }
        // A server that lacks the command would quote its arguments.
        let hide = |e: anyhow::Error| anyhow::anyhow!(e.to_string().replace(&new, "..."));
        self.order(&format!("ACL SETUSER {LOGIN} resetpass >{new}")).map_err(hide)?;
        self.password.clone_from(&new);
        if self.has_config && !self.is_login_revoked {
            self.order(&format!("CONFIG SET masterauth {new}")).map_err(hide)?;
        }
        Ok(())
    }

    fn look(&mut self, peers: &[Peer]) -> Result<Look> {
        let asked = Instant::now();
        let state = self.ask("INFO server replication persistence stats keyspace")?;
        ensure!(!field(&state, "role").is_empty(), "{state}");
        let followers = self.judge_standbys(asked, &state, peers);
        // A standby that has just connected has acknowledged nothing yet.
        let is_outrun = self.lag.near.is_empty() && followers.iter().any(|&(_, offset)| offset > 0);
        let streams = field(&state, "master_link_status") == "up";
        if streams {
            (self.full_copies, self.cannot_copy) = (None, false);
        }
        // R12: the server reconnects by itself, and the primary may have less by then.
        if streams && self.has_config && !self.is_login_revoked {
            self.order("CONFIG SET masterauth awaits-comparison")?;
            self.is_login_revoked = true;
        }
        let is_primary = field(&state, "role") == "master";
        let log = self.log(&state);
        let obstacle = if field(&state, "rdb_last_bgsave_status") == "err" {
            // By itself it tries again only at its next save point, which may be an hour away.
            Some("it cannot save its data: see its log, and run BGSAVE after the repair")
        } else if field(&state, "aof_last_write_status") == "err" {
            Some("it cannot write its append-only file: see its log")
        } else if !is_primary && number(&state, "unexpected_error_replies") > 0 {
            Some(
                "commands of the primary have failed there, so its data differs: see its log, and then use 'wolfpack group rebuild'",
            )
        } else {
            self.flaw.as_deref()
        };
        let required = field(&state, "min_slaves_good_slaves");
        let concern = match () {
            () if self.cannot_copy => Some("its full copies from the primary fail: see its log"),
            () if is_primary && required == "0" => {
                Some("it refuses writes until a standby follows, because of min-replicas-to-write")
            }
            () if is_outrun => Some(
                "its standby has fallen behind, and is outdated until it has caught up: check the link and the standby's load",
            ),
            () => None,
        };
        let page = self.site.notebook.page().clone();
        // Valkey names a version of Redis too.
        let version = ["valkey_version", "redis_version"].map(|name| series(field(&state, name)));
        Ok(Look {
            series: version[0].or(version[1]),
            is_primary,
            standbys: self.lag.near.clone(),
            is_followed: !followers.is_empty(),
            streams,
            cannot_reconnect: self.is_login_revoked,
            position: offset(&state).to_string(),
            lag_bytes: number(&state, "slave_read_repl_offset")
                .saturating_sub(number(&state, "slave_repl_offset")),
            contents: self.history.observe(&state, &page),
            log,
            needs_standby: !required.is_empty(),
            obstacle: obstacle.map(Into::into),
            concern: obstacle.or(concern).map(Into::into),
            ..Look::default()
        })
    }

    fn reach(&self, source: SocketAddr) -> Result<()> {
        output(self.client(source, &GREETING)).map(drop)
    }

    fn follow(&mut self, source: SocketAddr, primary: Option<&Position>) -> Result<()> {
        if self.is_login_revoked {
            self.order(&format!("CONFIG SET masterauth {}", self.site.password()))?;
            self.is_login_revoked = false;
        }
        self.history.follows(primary);
        self.may_rewrite = true;
        self.set_source(&format!("{} {}", source.ip(), source.port()))
    }

    fn detach(&mut self) -> Result<bool> {
        self.set_source(NOBODY).map(|()| true)
    }

    fn examine(&mut self, source: SocketAddr, _: bool) -> Result<Finding> {
        if self.cannot_copy && field(&self.ask("INFO replication")?, "master_port") == "0" {
            self.full_copies = None;
            return Ok(Finding::Interrupted);
        }
        let count = number(&output(self.client(source, &["INFO", "stats"]))?, "sync_full");
        if count >= *self.full_copies.get_or_insert(count) + FULL_COPIES_MAX {
            self.cannot_copy = true;
            self.set_source(NOBODY)?;
        }
        Ok(Finding::Unknown)
    }

    fn promote(&mut self, _: &mut Child) -> Result<Option<NodeId>> {
        while field(&self.ask("INFO persistence")?, "loading") != "0" {
            self.site.is_still_wanted()?;
            std::thread::sleep(Duration::from_millis(100));
        }
        self.history.follows(None);
        self.may_rewrite = false;
        self.set_source("NO ONE").map(|()| None)
    }

    fn wait_for(&mut self, _: Option<NodeId>) -> Result<()> {
        Ok(())
    }

    /// No write waits, so all that can be shown is that the standby has caught up, as `look` has.
    fn proof(&self, _: NodeId) -> Command {
        self.own_client(&GREETING)
    }

    /// A stop would save all data inside the outage.
    fn pause(&mut self) -> Result<()> {
        let pause = format!("CLIENT PAUSE {PAUSE_MS} WRITE");
        let mut time = Stopwatch::default();
        if self.order(&pause).is_err() {
            // No client is served during a script, so the wait costs nothing.
            while time.elapsed() < 2 * TIMEOUT && self.runs_script() {
                std::thread::sleep(Duration::from_millis(100));
            }
            self.order(&pause)?;
        }
        Ok(())
    }

    fn await_successor(&mut self, successor: &Peer, limit: Duration) -> Result<bool> {
        let own = self.ask("INFO replication")?;
        let mut time = Stopwatch::default();
        let history = field(&own, "master_replid");
        ensure!(!history.is_empty(), "{own}");
        let Ok(address) = self.site.links.to_server(successor) else { return Ok(false) };
        // The primary learns its standbys' offsets only once a second.
        let mut session = Session::default();
        let question = format!("INFO replication\nECHO {END}");
        let timeout = limit.min(Duration::from_secs(SILENCE_S));
        while time.elapsed() < limit
            && let Ok(theirs) = session.ask(self.client(address, &[]), &question, timeout)
        {
            if field(&theirs, "master_replid") == history && offset(&theirs) >= offset(&own) {
                return Ok(true);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(false)
    }

    fn demote(&mut self) -> Result<()> {
        // Clients reconnect after a closed connection, but not after the error READONLY.
        self.ask("CLIENT KILL TYPE normal\nCLIENT KILL TYPE pubsub")?;
        self.set_source(NOBODY)?;
        self.order("CLIENT UNPAUSE")
    }

    fn settle(&mut self) -> Result<bool> {
        self.demote().map(|()| true)
    }

    /// A primary that stops waits until its standbys have everything, and saves. Neither may be cut short.
    /// A server without persistence saves too, because its copy may be the only one.
    fn stop(&mut self, server: &mut Child, _: Duration) -> Result<()> {
        // The server ignores the signal while it writes its first append-only file.
        let mut signals = vec![(Signal::SIGTERM, TIMEOUT / 10); 80];
        signals.push((Signal::SIGKILL, TIMEOUT));
        end(server, &signals)
    }

    /// The server fetches the data itself when it follows.
    fn clone_from(&mut self, _: SocketAddr) -> Result<()> {
        Ok(())
    }
}

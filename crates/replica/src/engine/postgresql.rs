//! PostgreSQL 15 and later, with synchronous streaming replication.

mod archive;
mod audit;
mod clone;
mod history;
mod login;
mod scram;
mod settings;
mod slots;

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_admin::replica::KEEPS_TIMELINE;
use wolfpack_replica::comparison::Position;
use wolfpack_types::NodeId;

use self::archive::Backlog;
use self::settings::Settings;
use self::slots::Slots;
use super::{
    Audit, Engine, Finding, Keeps, LOGIN, LOOK, Look, Site, Wishes, field, listen, number,
};
use crate::cluster::Peer;
use crate::process::{END, Session, Stopwatch, TIMEOUT, end, output};

/// After a crash of one backend the server would otherwise return as a primary (R1).
const FIXED: [&str; 3] = ["restart_after_crash=off", "hot_standby=on", "wal_log_hints=on"];
/// A restore leaves its target in the configuration, and clones inherit it. A server that obeyed it would
/// acknowledge commits, and drop them at its promotion (R7).
const NO_TARGET: [&str; 6] = [
    "--recovery_target=",
    "--recovery_target_lsn=",
    "--recovery_target_name=",
    "--recovery_target_time=",
    "--recovery_target_xid=",
    "--recovery_target_timeline=latest",
];
/// Marks a chosen backup, whose target counts, until its promotion removes `standby.signal`.
const RESTORING: &str = "wolfpack-restoring";
/// `$1` is that mark. `$2` is not empty if the copy must get a new timeline, unless it has the file `$3`.
const ADOPT: &str = r#"if [ -e backup_label ] || [ -e recovery.signal ]; then touch "$1" standby.signal; fi
[ -z "$2" ] || [ -e "$3" ] || touch standby.signal; rm -f "$3"; sync ."#;
const OWN_SESSION: &str = "-c statement_timeout=0 -c idle_session_timeout=0 -c log_statement=none \
    -c log_min_duration_statement=-1 -c log_min_error_statement=panic -c client_min_messages=error \
    -c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed -c search_path=pg_catalog \
    -c pg_stat_statements.track=none";
/// Without this, a connection to a node that has lost power waits for hours.
const TIMEOUTS: &str =
    "keepalives_idle=2 keepalives_interval=1 keepalives_count=8 tcp_user_timeout=10000";

/// `ALTER SYSTEM` would override the keeper. `$1` is [`RESTORING`], and `$2` is not empty for a standby.
const PREPARE: &str = r#"if [ -e "$1" ] && [ ! -e standby.signal ]; then rm "$1"; sync .; fi
if [ -n "$2" ]; then touch standby.signal; rm -f recovery.signal; fi
own='^(synchronous_standby_names|primary_conninfo|primary_slot_name)\b'
if grep -qsE "$own" postgresql.auto.conf; then sed -Ei "/$own/d" postgresql.auto.conf; sync postgresql.auto.conf; fi"#;
/// The server honours a lock file as long as any process of its user has the number in it, which after a
/// reboot may be another. The arguments are the sockets' lock files, whose second line names the data.
const REMOVE_STALE_LOCKS: &str = r#"release() { [ "/proc/$(head -n 1 "$1" 2> /dev/null)/cwd" -ef . ] || rm -f "$1"; }
release postmaster.pid
for lock; do if [ "$(sed -n 2p "$lock" 2> /dev/null)" -ef . ]; then release "$lock"; fi; done"#;
/// The arguments are `pg_rewind` and its own. That recovers in single-user mode, which refuses to be a
/// standby.
const REWIND: &str = r#"cd "$PGDATA"; rm -f standby.signal recovery.signal; exec "$@""#;
/// A standby that has diverged streams the end of the common history again and again, which does not count.
/// The replay's position is read first: read later, it could overtake the receiver's on a healthy standby.
const STATE: &str = "SELECT concat_ws(E'\\n', 'standby:' || pg_is_in_recovery(), \
    'waits:' || current_setting('synchronous_standby_names'), 'commit:' || current_setting('synchronous_commit'), \
    'position:' || CASE WHEN pg_is_in_recovery() THEN replayed ELSE pg_current_wal_flush_lsn() END, \
    CASE WHEN pg_is_in_recovery() THEN 'paused:' || pg_is_wal_replay_paused() || E'\\nreplayed:' || replayed - '0/0' END, \
    (SELECT 'blocked:yes' FROM pg_stat_activity WHERE backend_type = 'startup' \
        AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%')), \
    (SELECT 'failover:' || string_agg(slot_name, ',' ORDER BY slot_name) FROM pg_replication_slots s \
        WHERE NOT temporary AND to_jsonb(s) @> '{\"failover\": true, \"invalidation_reason\": null}' \
        AND (NOT pg_is_in_recovery() OR to_jsonb(s) @> '{\"synced\": true}')), \
    (SELECT 'receiver:' || pid || E'\\nlag:' || greatest(latest_end_lsn - replayed, 0) \
        FROM pg_stat_wal_receiver WHERE status = 'streaming' AND latest_end_lsn < replayed IS NOT TRUE), \
    (SELECT string_agg(application_name || ':' || state, E'\\n') FROM pg_stat_replication WHERE state = 'streaming')) \
    FROM pg_last_wal_replay_lsn() AS replayed";
/// A record can wait for the rest of its last page.
const PAGE_BYTES: u64 = 8192;
/// Between two looks at the settings and slots, unless the wishes have changed.
const UPKEEP: Duration = Duration::from_secs(2);
/// A reader whose lock holds up the replay holds up the promotion.
const END_READERS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND pg_is_in_recovery()";

pub(super) struct Postgresql<'a> {
    site: &'a Site<'a>,
    session: Session,
    source: Option<SocketAddr>,
    standby: Option<NodeId>,
    /// The process that received the log at the last look. One that cannot follow lasts only a moment.
    receiver: u64,
    /// Looks in a row at which commits did not wait as configured. A reload takes a moment.
    overridden: u32,
    backlog: Backlog,
    wishes: Wishes,
    settings: Settings,
    slots: Slots,
    /// None: the upkeep is due.
    kept_at: Option<Instant>,
    /// It was started as a standby, and is not promoted yet.
    recovers: bool,
    /// When the control file was written, and whether it then said that a primary had stopped in order.
    shutdown: Option<(SystemTime, bool)>,
}

fn name_of(node: NodeId) -> String {
    format!("wolfpack_{}", node.get())
}

impl<'a> Postgresql<'a> {
    pub(super) fn new(site: &'a Site<'a>) -> Self {
        Self {
            site,
            session: Session::default(),
            source: None,
            standby: None,
            receiver: 0,
            overridden: 0,
            backlog: Backlog::default(),
            wishes: Wishes::default(),
            settings: Settings::default(),
            slots: Slots::default(),
            kept_at: None,
            recovers: true,
            shutdown: None,
        }
    }

    fn tool(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.site.command(&self.site.tool(name));
        command
            .args(arguments)
            .env("PGDATA", &self.site.properties.data)
            .env("PGPASSWORD", self.site.password());
        command
    }

    fn server(&self) -> Command {
        self.with_data(self.site.command(&self.site.properties.program))
    }

    fn with_data(&self, mut command: Command) -> Command {
        command
            .arg("-D")
            .arg(&self.site.properties.data)
            .arg(format!("--config-file={}", self.site.own_config().display()));
        command
    }

    fn setting(&self, name: &str) -> Result<String> {
        let mut command = self.server();
        command.args(["-C", name, "--log_line_prefix="]);
        Ok(output(command)
            .context("its configuration is refused")?
            .lines()
            .last()
            .unwrap_or_default()
            .into())
    }

    fn remove_stale_locks(&self) -> Result<()> {
        let port = self.site.properties.port;
        let locks: Vec<String> = self
            .setting("unix_socket_directories")?
            .split(',')
            .map(|directory| format!("{}/.s.PGSQL.{port}.lock", directory.trim().trim_matches('"')))
            .collect();
        self.site.shell(REMOVE_STALE_LOCKS, &locks.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// The server logs every new `primary_conninfo`, so that must not contain the password.
    fn password_file(&self) -> PathBuf {
        self.site.own_config().with_extension("pgpass")
    }

    fn control(&self) -> Result<String> {
        let mut command = self.tool("pg_controldata", &[]);
        command.env("LC_ALL", "C");
        output(command)
    }

    fn has(&self, file: &str) -> bool {
        self.site.properties.data.join(file).exists()
    }

    /// A line of `postmaster.pid`, counted from 1.
    fn lock_line(&self, line: usize) -> Option<String> {
        let text = fs::read_to_string(self.site.properties.data.join("postmaster.pid")).ok()?;
        Some(text.lines().nth(line - 1)?.trim().into())
    }

    /// The names in a directory of the data, in their order.
    fn list(&self, directory: &str) -> Vec<String> {
        let all =
            fs::read_dir(self.site.properties.data.join(directory)).into_iter().flatten().flatten();
        let mut names: Vec<_> = all.flat_map(|entry| entry.file_name().into_string()).collect();
        names.sort();
        names
    }

    /// Sends a command of the replication protocol, as a standby would.
    fn replication(&self, source: SocketAddr, command: &str) -> Command {
        self.tool("psql", &["-XwAt", "-c", command, &(self.remote(source) + " replication=true")])
    }

    fn local(&self) -> Command {
        let socket = &self.lock_line(5).unwrap_or_else(|| "/nonexistent".into());
        let port = self.site.properties.port.to_string();
        let mut command = self.tool(
            "psql",
            &["-XqAtw", "-vON_ERROR_STOP=1", "-dpostgres", "-h", socket, "-p", &port],
        );
        command.env("PGOPTIONS", OWN_SESSION).env("PGAPPNAME", "wolfpack");
        command
    }

    fn remote(&self, source: SocketAddr) -> String {
        // The tunnel encrypts already.
        let security =
            if source.ip().is_loopback() { "sslmode=disable gssencmode=disable" } else { TIMEOUTS };
        format!(
            "host={} port={} user={LOGIN} dbname=postgres connect_timeout=10 {security}",
            source.ip(),
            source.port()
        )
    }

    fn listen_addresses(&self) -> Result<String> {
        let Some(wanted) = self.site.listens_at.borrow().clone() else { return Ok("*".into()) };
        let configured = self.setting("listen_addresses")?;
        let configured = configured.split(',').map(|word| word.trim().trim_matches('"'));
        if configured.clone().any(|word| word == "*") {
            return Ok("*".into());
        }
        Ok(listen::both(configured, &wanted).join(","))
    }

    fn sql(&mut self, text: &str, limit: Duration) -> Result<String> {
        self.session.ask(self.local(), &format!("{text};\n\\echo {END}"), limit)
    }

    /// This needs no connection, which a standby admits only once it is consistent.
    fn reload(&mut self) -> Result<()> {
        self.configure()?;
        output(self.tool("pg_ctl", &["reload"])).map(drop)
    }

    /// R9: the setting must be in force before the first commit.
    fn first_standby(&self) -> Option<NodeId> {
        self.wishes.options.is_strict.then_some(self.site.setup.node)
    }

    fn prepare_start(&mut self, recovers: bool) -> Result<Command> {
        *self = Self {
            wishes: std::mem::take(&mut self.wishes),
            recovers,
            shutdown: self.shutdown,
            ..Self::new(self.site)
        };
        self.standby = self.first_standby();
        self.load_settings()?;
        if recovers {
            self.find_backlog()?;
        }
        self.site.remember_log_directory()?;
        self.write_login()?;
        self.remove_stale_locks()?;
        self.site.shell(PREPARE, &[RESTORING, if recovers { "standby" } else { "" }])?;
        let mut server = self.with_data(self.site.server()?);
        server
            .args(FIXED.map(|setting| format!("--{setting}")))
            .arg(format!("--listen_addresses={}", self.listen_addresses()?))
            .arg(format!("--port={}", self.site.properties.port));
        if self.has(RESTORING) {
            // Only the keeper promotes (R1).
            server.arg("--recovery_target_action=pause");
        } else {
            server.args(NO_TARGET).arg(self.restore_option()?);
        };
        if recovers {
            server.args(self.raise_limits()?);
        }
        Ok(server)
    }

    fn keep_up(&mut self) -> Result<()> {
        if self.kept_at.is_some_and(|at| at.elapsed() < UPKEEP) {
            return Ok(());
        }
        if self.recovers {
            self.standby = self.first_standby();
        }
        self.keep_slots()?;
        self.keep_settings()?;
        self.kept_at = Some(Instant::now());
        Ok(())
    }

    fn await_primary(&mut self, server: &mut Child) -> Result<()> {
        let mut looks = 0_u32;
        while !self.sql("SELECT pg_is_in_recovery()", LOOK).is_ok_and(|answer| answer == "f") {
            self.site.is_still_wanted()?;
            ensure!(server.try_wait()?.is_none(), "it has exited during its promotion");
            looks += 1;
            if looks.is_multiple_of(20) {
                // A server that admits nobody has no readers.
                let _ = self.sql(END_READERS, LOOK);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// The time of the control file, which a server rewrites before it opens.
    fn control_time(&self) -> Option<SystemTime> {
        self.site.properties.data.join(self.sign()).metadata().ok()?.modified().ok()
    }
}

/// A statement that waits until the standby has the log so far, or fails after that time.
fn has_all(standby: NodeId, seconds: u8) -> String {
    let name = name_of(standby);
    format!(
        "DO $$ DECLARE goal pg_lsn = pg_current_wal_flush_lsn(); BEGIN \
         WHILE clock_timestamp() < now() + '{seconds} s' LOOP \
         IF EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '{name}' AND flush_lsn >= goal) \
         THEN RETURN; END IF; PERFORM pg_sleep(0.01), pg_stat_clear_snapshot(); END LOOP; RAISE 'it lags'; END $$"
    )
}

impl Engine for Postgresql<'_> {
    fn sign(&self) -> &'static str {
        "global/pg_control"
    }

    fn keeps(&self) -> Keeps {
        Keeps::Received
    }

    fn is_backup(&self) -> bool {
        self.has("backup_label")
    }

    /// An archive may have later segments of the chosen copy's timeline.
    fn adopt(&self, is_first: bool) -> Result<()> {
        self.site.shell(ADOPT, &[RESTORING, if is_first { "" } else { "chosen" }, KEEPS_TIMELINE])
    }

    fn prepare(&mut self) -> Result<Command> {
        self.prepare_start(true)
    }

    fn can_resume(&mut self) -> bool {
        let marks = ["backup_label", "standby.signal", "recovery.signal"];
        let Some(written) = self.control_time() else {
            return false;
        };
        if marks.iter().any(|m| self.has(m)) {
            return false;
        }
        if self.shutdown.is_none_or(|(known, _)| known != written) {
            let is_down =
                |control: String| field(&control, "Database cluster state") == "shut down";
            self.shutdown = self.control().ok().map(|control| (written, is_down(control)));
        }
        self.shutdown.is_some_and(|(_, is_down)| is_down)
    }

    fn prepare_resumption(&mut self) -> Result<Command> {
        self.prepare_start(false)
    }

    fn wish(&mut self, wishes: Wishes) {
        if self.wishes != wishes {
            (self.wishes, self.kept_at) = (wishes, None);
        }
    }

    fn renew_login(&mut self) -> Result<()> {
        self.write_login()?;
        self.reload()?;
        if !self.recovers {
            self.sql(&self.login_statement(), TIMEOUT)?;
        }
        Ok(())
    }

    fn check_restart(&mut self) -> Result<()> {
        self.check_configuration()
    }

    fn pending_settings(&mut self) -> Result<Vec<String>> {
        self.pending()
    }

    fn look(&mut self, peers: &[Peer]) -> Result<Look> {
        let state = self.sql(STATE, LOOK)?;
        // A smart shutdown refuses all clients, and waits for this session for ever.
        if self.lock_line(8).is_some_and(|status| status == "stopping") {
            return Ok(Look { is_stopping: true, ..Look::default() });
        }
        let unarchived = self.archive_next();
        // The server has answered, which is all that a look must find out.
        let unkept = self.keep_up().err().map(|e| format!("{e:#}"));
        let is_as_set = field(&state, "waits") == self.standby.map(name_of).unwrap_or_default();
        self.overridden = if is_as_set { 0 } else { self.overridden + 1 };
        let receiver = number(&state, "receiver");
        let is_overridden = self.overridden > 3;
        if is_overridden {
            self.sql(
                "ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()",
                LOOK,
            )?;
        }
        let concern = match () {
            () if is_overridden => Some(
                "the server does not take the cluster's synchronous_standby_names: see its log",
            ),
            () if !["on", "remote_apply"].contains(&field(&state, "commit")) => {
                Some("synchronous_commit is not on, so a failover can lose commits")
            }
            () if field(&state, "paused") == "true" => Some("its replay is paused: see its log"),
            () => None,
        };
        let is_attached =
            |node: &NodeId| !is_overridden && !field(&state, &name_of(*node)).is_empty();
        let replayed = number(&state, "replayed");
        Ok(Look {
            is_primary: field(&state, "standby") == "false",
            standbys: peers.iter().map(|peer| peer.id).filter(is_attached).collect(),
            streams: std::mem::replace(&mut self.receiver, receiver) == receiver && receiver != 0,
            position: field(&state, "position").into(),
            lag_bytes: number(&state, "lag"),
            replay: (replayed + number(&state, "lag"), replayed + PAGE_BYTES),
            is_blocked: !field(&state, "blocked").is_empty(),
            failover_slots: field(&state, "failover")
                .split_terminator(',')
                .map(Into::into)
                .collect(),
            slots: self.slots.made.clone(),
            concern: concern.map(Into::into).or(unarchived).or(unkept),
            reminder: self.reminder().or_else(|| self.lacking_slot()),
            answers: self.answers(),
            ..Look::default()
        })
    }

    fn reach(&self, source: SocketAddr) -> Result<()> {
        output(self.replication(source, "IDENTIFY_SYSTEM")).map(drop)
    }

    fn follow(&mut self, source: SocketAddr, _: Option<&Position>) -> Result<()> {
        self.source = Some(source);
        self.reload()
    }

    fn examine(&mut self, source: SocketAddr, runs: bool) -> Result<Finding> {
        let finding = self.compare(source, runs)?;
        if finding == Finding::Gap {
            self.open_archive()?;
        }
        Ok(finding)
    }

    fn audit(&self) -> Option<Audit> {
        Some(self.checks())
    }

    fn promote(&mut self, server: &mut Child) -> Result<Option<NodeId>> {
        self.close_archive()?;
        // The server's own archiver takes over.
        let backlog = std::mem::take(&mut self.backlog).setting();
        if self.recovers {
            if self.standby != self.first_standby() {
                self.wait_for(self.first_standby())?;
            }
            // The promotion ends the connection to the former primary.
            output(self.tool("pg_ctl", &["promote", "--no-wait"]))?;
        }
        self.await_primary(server)?;
        (self.source, self.recovers, self.kept_at, self.shutdown) = (None, false, None, None);
        if !backlog.is_empty() {
            self.reload()?;
        }
        self.sql(&self.login_statement(), TIMEOUT).map(|_| self.standby)
    }

    /// Before it opens for writes, a standby removes this file, and a resumed primary rewrites its control
    /// file.
    fn has_stayed_standby(&self) -> bool {
        self.has("standby.signal")
            || self.shutdown.is_some_and(|(at, is_down)| is_down && self.control_time() == Some(at))
    }

    fn wait_for(&mut self, standby: Option<NodeId>) -> Result<()> {
        self.standby = standby;
        self.reload()
    }

    /// It is the checkpointer that makes commits wait, whatever `sync_state` says. It has been signalled
    /// when a new connection has the setting, and has obeyed when it has made a checkpoint.
    fn proof(&self, standby: NodeId) -> Command {
        let mut command = self.local();
        let name = name_of(standby);
        let is_set =
            format!("SELECT 1 / (current_setting('synchronous_standby_names') = '{name}')::int");
        command.args(["-c", &is_set, "-cCHECKPOINT", "-c", &has_all(standby, 30)]);
        command
    }

    /// The second checkpoint writes what has changed during the first. A successor whose receiver hangs
    /// could not be promoted, and ceases to be good after `wal_sender_timeout`. A longer lag may be a hung
    /// sender, which blocks all commits until the move.
    fn before_move(&self, successor: Option<NodeId>) -> Option<Command> {
        let mut command = self.local();
        command
            .args(["-cCHECKPOINT"; 2])
            .args(successor.map(|node| format!("-c{}", has_all(node, 7))));
        Some(command)
    }

    /// A stop waits for `archive_command` too, after its senders have ended.
    fn retire(&mut self, server: &mut Child, limit: Duration) -> Result<bool> {
        if server.try_wait()?.is_none() {
            kill(Pid::from_raw(server.id().cast_signed()), Signal::SIGINT)?;
        }
        let mut time = Stopwatch::default();
        while server.try_wait()?.is_none() && time.elapsed() < limit {
            if archive::is_all_that_is_left(server.id()) {
                return Ok(true);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(false)
    }

    /// A fast stop waits for every standby, also for one that is cut off.
    fn stop(&mut self, server: &mut Child, limit: Duration) -> Result<()> {
        // Until a server has set its handlers, it ignores the signal if its parents do.
        let mut signals: Vec<_> =
            (0..limit.as_secs()).map(|_| (Signal::SIGINT, Duration::from_secs(1))).collect();
        signals.push((Signal::SIGQUIT, TIMEOUT));
        end(server, &signals)
    }

    fn leave(&self) -> Result<()> {
        self.remove_slots()
    }

    fn release(&mut self) -> Result<()> {
        self.archive_all()
    }

    fn plan_clone(&mut self, source: SocketAddr, _: &Peer) -> Result<()> {
        self.check_clone(source)
    }

    fn rewind(&mut self, source: SocketAddr) -> Result<Option<Command>> {
        // After a reboot there is no configuration yet.
        self.load_settings()?;
        // Until its first checkpoint a new primary names its former timeline.
        let remote = self.remote(source);
        self.site.rebuild(
            "waiting for a checkpoint of the primary",
            self.tool("psql", &["-Xw", "-cCHECKPOINT", &remote]),
        )?;
        let mut command = self.tool("sh", &["-ec", REWIND, "sh"]);
        command
            .arg(self.site.tool("pg_rewind"))
            .args(["--progress", "--source-server", &remote])
            .arg("-D")
            .arg(&self.site.properties.data)
            .arg("--config-file")
            .arg(self.site.own_config());
        Ok(Some(command))
    }

    fn clone_from(&mut self, source: SocketAddr) -> Result<()> {
        self.copy_files(source)
    }
}

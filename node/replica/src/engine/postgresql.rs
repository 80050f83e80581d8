//! PostgreSQL 15 and later, with synchronous streaming replication. It uses no slots, which would fill
//! the primary's disk while a standby is away.

mod archive;
mod audit;
mod history;
mod scram;

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use wolfpack_types::NodeId;

use self::archive::Backlog;
use super::{Audit, Engine, Finding, LOGIN, LOOK, Look, Site, field, number};
use crate::cluster::Peer;
use crate::process::{END, PATIENCE, Session, end, output};

/// A standby does not start with less of these than its primary had. Their names in `pg_controldata` follow.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections"),
    ("max_worker_processes", "max_worker_processes"),
    ("max_wal_senders", "max_wal_senders"),
    ("max_prepared_transactions", "max_prepared_xacts"),
    ("max_locks_per_transaction", "max_locks_per_xact"),
];
/// After a crash of one backend the server would otherwise return as a primary (R1).
const FIXED: [&str; 4] =
    ["restart_after_crash=off", "hot_standby=on", "wal_log_hints=on", "listen_addresses=*"];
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
const ADOPT: &str = r#"if [ -e backup_label ] || [ -e recovery.signal ]; then touch "$1" standby.signal; sync .; fi"#;
/// The user's file may change these. A rewind needs the log back to the last common checkpoint.
const DEFAULTS: &str =
    "wal_keep_size = 1GB\nwal_retrieve_retry_interval = 200ms\nwal_receiver_timeout = 10s";
const OWN_SESSION: &str = "-c statement_timeout=0 -c idle_session_timeout=0 -c log_statement=none \
    -c log_min_duration_statement=-1 -c log_min_error_statement=panic -c client_min_messages=error \
    -c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed -c search_path=pg_catalog \
    -c pg_stat_statements.track=none";
/// Without this, a connection to a node that has lost power waits for hours.
const TIMEOUTS: &str = "connect_timeout=10 keepalives_idle=2 keepalives_interval=1 keepalives_count=8 tcp_user_timeout=10000";

/// `ALTER SYSTEM` would override the keeper. `$1` is the file of logins, `$2` the line for standbys,
/// and `$3` is [`RESTORING`].
const PREPARE: &str = r#"if [ -e "$3" ] && [ ! -e standby.signal ]; then rm "$3"; sync .; fi
touch standby.signal; rm -f recovery.signal
own='^(synchronous_standby_names|primary_conninfo|primary_slot_name)\b'
if grep -qsE "$own" postgresql.auto.conf; then sed -Ei "/$own/d" postgresql.auto.conf; sync postgresql.auto.conf; fi
grep -qxF "$2" "$1" || { sed -i --follow-symlinks "1i $2" "$1"; sync "$1"; }"#;
/// The server honours a lock file as long as any process of its user has the number in it, which after a
/// reboot may be another. The arguments are the sockets' lock files, whose second line names the data.
const REMOVE_STALE_LOCKS: &str = r#"release() { [ "/proc/$(head -n 1 "$1" 2> /dev/null)/cwd" -ef . ] || rm -f "$1"; }
release postmaster.pid
for lock; do if [ "$(sed -n 2p "$lock" 2> /dev/null)" -ef . ]; then release "$lock"; fi; done"#;
/// The arguments are `pg_rewind` and its own. That recovers in single-user mode, which refuses to be a
/// standby.
const REWIND: &str = r#"cd "$PGDATA"; rm -f standby.signal recovery.signal; exec "$@""#;
/// A standby that has diverged streams the end of the common history again and again, which does not count.
const STATE: &str = "SELECT concat_ws(E'\\n', 'standby:' || pg_is_in_recovery(), \
    'waits:' || current_setting('synchronous_standby_names'), 'commit:' || current_setting('synchronous_commit'), \
    'position:' || CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END, \
    CASE WHEN pg_is_in_recovery() THEN 'paused:' || pg_is_wal_replay_paused() END, \
    (SELECT 'receiver:' || pid || E'\\nlag:' || greatest(latest_end_lsn - pg_last_wal_replay_lsn(), 0) \
        FROM pg_stat_wal_receiver WHERE status = 'streaming' AND latest_end_lsn < pg_last_wal_replay_lsn() IS NOT TRUE), \
    (SELECT string_agg(application_name || ':' || state, E'\\n') FROM pg_stat_replication WHERE state = 'streaming'))";
/// A reader whose lock holds up the replay holds up the promotion.
const END_READERS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND pg_is_in_recovery()";

pub(super) struct Postgresql<'a> {
    site: &'a Site<'a>,
    session: Session,
    source: Option<IpAddr>,
    standby: Option<NodeId>,
    /// The process that received the log at the last look. One that cannot follow lasts only a moment.
    receiver: u64,
    /// Looks in a row at which commits did not wait as configured. A reload takes a moment.
    overridden: u32,
    backlog: Backlog,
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
        }
    }

    fn tool(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.site.command(&self.site.tool(name));
        command
            .args(arguments)
            .env("PGDATA", &self.site.properties.data)
            .env("PGPASSWORD", &self.site.password);
        command
    }

    fn server(&self) -> Command {
        let mut command = self.site.command(&self.site.properties.program);
        command
            .arg("-D")
            .arg(&self.site.properties.data)
            .arg(format!("--config-file={}", self.site.own_config().display()));
        command
    }

    fn setting(&self, name: &str) -> Result<String> {
        let mut command = self.server();
        command.args(["-C", name]);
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

    /// The directory of a tablespace that is outside the data.
    fn tablespace(&self) -> Option<PathBuf> {
        let links = self.site.properties.data.join("pg_tblspc");
        self.list("pg_tblspc").iter().find_map(|name| fs::read_link(links.join(name)).ok())
    }

    /// Sends a command of the replication protocol, as a standby would.
    fn replication(&self, source: IpAddr, command: &str) -> Command {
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

    fn remote(&self, source: IpAddr) -> String {
        format!(
            "host={source} port={} user={LOGIN} dbname=postgres {TIMEOUTS}",
            self.site.properties.port
        )
    }

    fn sql(&mut self, text: &str, limit: Duration) -> Result<String> {
        self.session.ask(self.local(), &format!("{text};\n\\echo {END}"), limit)
    }

    fn configure(&self) -> Result<()> {
        let Site { properties, setup, .. } = self.site;
        let follows = self.source.map(|source| {
            let (remote, name) = (self.remote(source), name_of(setup.node));
            format!(
                "{remote} passfile=''{}'' application_name={name} options=--wal_sender_timeout=5s",
                self.password_file().display()
            )
        });
        self.site.configure(&format!(
            "{DEFAULTS}\ninclude '{}'\ndata_directory = '{}'\nprimary_slot_name = ''\nprimary_conninfo = '{}'\n\
             synchronous_standby_names = '{}'\n{}",
            properties.config.display(),
            properties.data.display(),
            follows.unwrap_or_default(),
            self.standby.map(name_of).unwrap_or_default(),
            self.backlog.setting()
        ))
    }

    /// This needs no connection, which a standby admits only once it is consistent.
    fn reload(&self) -> Result<()> {
        self.configure()?;
        output(self.tool("pg_ctl", &["reload"])).map(drop)
    }
}

impl Engine for Postgresql<'_> {
    fn sign(&self) -> &'static str {
        "global/pg_control"
    }

    fn is_backup(&self) -> bool {
        self.has("backup_label")
    }

    fn adopt(&self) -> Result<()> {
        self.site.shell(ADOPT, &[RESTORING])
    }

    fn prepare(&mut self) -> Result<Command> {
        *self = Self::new(self.site);
        self.find_backlog()?;
        let login = format!("*:*:*:{LOGIN}:{}\n", self.site.password);
        self.site.write_private(&self.password_file(), &login).context("writing its password")?;
        self.remove_stale_locks()?;
        let line = format!("host replication,postgres {LOGIN} all scram-sha-256");
        self.site.shell(PREPARE, &[&self.setting("hba_file")?, &line, RESTORING])?;
        let (mut server, control) = (self.server(), self.control()?);
        server
            .args(FIXED.map(|setting| format!("--{setting}")))
            .arg(format!("--port={}", self.site.properties.port));
        match self.has(RESTORING) {
            // Only the keeper promotes (R1).
            true => server.arg("--recovery_target_action=pause"),
            false => server.args(NO_TARGET),
        };
        for (name, stored) in LIMITS {
            let least = number(&control, &format!("{stored} setting"));
            if self.setting(name)?.parse::<u64>()? < least {
                server.arg(format!("--{name}={least}"));
            }
        }
        Ok(server)
    }

    fn look(&mut self, peers: &[Peer]) -> Result<Look> {
        let state = self.sql(STATE, LOOK)?;
        // A smart shutdown refuses all clients, and waits for this session for ever.
        if self.lock_line(8).is_some_and(|status| status == "stopping") {
            return Ok(Look { is_stopping: true, ..Look::default() });
        }
        let unarchived = self.archive_next();
        let is_as_set = field(&state, "waits") == self.standby.map(name_of).unwrap_or_default();
        self.overridden = if is_as_set { 0 } else { self.overridden + 1 };
        let (receiver, is_overridden) = (number(&state, "receiver"), self.overridden > 3);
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
        Ok(Look {
            is_primary: field(&state, "standby") == "false",
            standbys: peers.iter().map(|peer| peer.id).filter(is_attached).collect(),
            streams: std::mem::replace(&mut self.receiver, receiver) == receiver && receiver != 0,
            position: field(&state, "position").into(),
            lag_bytes: number(&state, "lag"),
            is_stopping: false,
            concern: concern.map(Into::into).or(unarchived),
        })
    }

    fn reach(&self, source: IpAddr) -> Result<()> {
        output(self.replication(source, "IDENTIFY_SYSTEM")).map(drop)
    }

    fn follow(&mut self, source: IpAddr) -> Result<()> {
        self.source = Some(source);
        self.reload()
    }

    fn examine(&mut self, source: IpAddr, runs: bool) -> Result<Finding> {
        self.compare(source, runs)
    }

    fn audit(&self) -> Option<Audit> {
        Some(self.checks())
    }

    fn promote(&mut self) -> Result<()> {
        // The server's own archiver takes over.
        let backlog = std::mem::take(&mut self.backlog).setting();
        // The promotion ends the connection to the former primary.
        output(self.tool("pg_ctl", &["promote", "--no-wait"]))?;
        let mut looks = 0_u32;
        while !self.sql("SELECT pg_is_in_recovery()", LOOK).is_ok_and(|answer| answer == "f") {
            self.site.is_still_wanted()?;
            looks += 1;
            if looks.is_multiple_of(20) && self.sql(END_READERS, LOOK).is_err() {
                ensure!(
                    output(self.tool("pg_ctl", &["status"])).is_ok(),
                    "it has exited during its promotion"
                );
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.source = None;
        if !backlog.is_empty() {
            self.reload()?;
        }
        let login = format!(
            "DO $$ BEGIN IF to_regrole('{LOGIN}') IS NULL THEN CREATE ROLE {LOGIN}; END IF; \
             ALTER ROLE {LOGIN} LOGIN REPLICATION PASSWORD '{}'; GRANT CONNECT ON DATABASE postgres TO {LOGIN}; \
             GRANT pg_checkpoint TO {LOGIN}; GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), \
             pg_stat_file(text, boolean), pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) \
             TO {LOGIN}; END $$",
            scram::verifier(&self.site.password, self.site.setup.definition.as_bytes())
        );
        self.sql(&login, PATIENCE).map(drop)
    }

    /// The server removes this file, durably, before it opens for writes.
    fn has_stayed_standby(&self) -> bool {
        self.has("standby.signal")
    }

    fn wait_for(&mut self, standby: Option<NodeId>) -> Result<()> {
        self.standby = standby;
        self.reload()
    }

    /// It is the checkpointer that makes commits wait, whatever `sync_state` says. It has been signalled
    /// when a new connection has the setting, and has obeyed when it has made a checkpoint.
    fn proof(&self, standby: NodeId) -> Command {
        let (mut command, name) = (self.local(), name_of(standby));
        let is_set =
            format!("SELECT 1 / (current_setting('synchronous_standby_names') = '{name}')::int");
        let has_all = format!(
            "DO $$ DECLARE goal pg_lsn = pg_current_wal_flush_lsn(); BEGIN FOR i IN 1..3000 LOOP \
             IF EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '{name}' AND flush_lsn >= goal) \
             THEN RETURN; END IF; PERFORM pg_sleep(0.01), pg_stat_clear_snapshot(); END LOOP; RAISE 'it lags'; END $$"
        );
        command.args(["-c", &is_set, "-cCHECKPOINT", "-c", &has_all]);
        command
    }

    /// A fast stop waits for every standby, also for one that is cut off.
    fn stop(&mut self, server: &mut Child, limit: Duration) -> Result<()> {
        // Until a server has set its handlers, it ignores the signal if its parents do.
        let mut signals: Vec<_> =
            (0..limit.as_secs()).map(|_| (Signal::SIGINT, Duration::from_secs(1))).collect();
        signals.push((Signal::SIGQUIT, PATIENCE));
        end(server, &signals)
    }

    fn release(&mut self, clones: bool) -> Result<()> {
        self.archive_all()?;
        if let Some(tablespace) = self.tablespace().filter(|_| clones) {
            bail!(
                "a clone cannot replace the tablespace in {}: replace its directory and {} by empty ones",
                tablespace.display(),
                self.site.properties.data.display()
            );
        }
        Ok(())
    }

    fn rewind(&mut self, source: IpAddr) -> Result<Option<Command>> {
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

    fn clone_from(&mut self, source: IpAddr) -> Result<()> {
        let mut command = self.tool(
            "pg_basebackup",
            &["-wP", "-Xstream", "-cfast", "--no-manifest", "-d", &self.remote(source)],
        );
        command.arg("-D").arg(&self.site.properties.data);
        self.site.rebuild("cloning", command)
    }
}

//! MariaDB with semi-synchronous replication by GTID. A copy that has left the primary's history is cloned.

mod audit;
mod clone;
mod filters;
mod gtid;
mod progress;

use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use nix::sys::signal::Signal;
use wolfpack_replica::comparison::{Mark, Position};
use wolfpack_types::NodeId;

use self::progress::Progress;
use super::{
    Audit, Engine, Finding, Keeps, LOGIN, LOOK, Look, Site, field, listen, number, series,
};
use crate::cluster::Peer;
use crate::process::{self, END, Session, Stopwatch, TIMEOUT, end, output, wait};

/// By itself the primary would stop waiting after 10 s (R3). A server that starts as a semi-synchronous
/// standby may cut its log, although it may have acknowledged those commits alone.
const FIXED: &str = "--read-only --skip-slave-start --event-scheduler=OFF --log-bin=wolfpack-bin \
    --relay-log=wolfpack-relay --log-slave-updates --binlog-format=ROW --gtid-strict-mode --sync-binlog=1 \
    --innodb-flush-log-at-trx-commit=1 --slave-net-timeout=5 --max-connect-errors=4294967295 \
    --rpl-semi-sync-master-enabled=0 --rpl-semi-sync-slave-enabled=0 --rpl-semi-sync-master-wait-no-slave=1 \
    --rpl-semi-sync-master-wait-point=AFTER_SYNC --rpl-semi-sync-master-timeout=4294967295 \
    --rpl-semi-sync-slave-kill-conn-timeout=1 --log-bin-trust-function-creators";
/// The user's global settings must not change what the keeper's statements do.
const OWN_SESSION: &str =
    "--init-command=SET sql_mode = '', autocommit = 1, max_statement_time = 0";
/// A reader's lock would hold up the replay and the promotion, and afterwards the writes.
const END_READERS: &str = "EXECUTE IMMEDIATE 'BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
    FOR reader IN (SELECT id FROM information_schema.processlist WHERE id <> connection_id() \
        AND user NOT IN (''system user'', ''event_scheduler'')) DO KILL reader.id; END FOR; END'";
/// How long a standby that stops goes on applying what it has received.
const SETTLE_S: u8 = 5;
const STATE: &str = "SELECT @@read_only AS standby, @@gtid_binlog_pos AS position, @@version AS version; SHOW SLAVE STATUS; \
    SELECT variable_value AS waits FROM information_schema.global_status WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_STATUS'; \
    SELECT variable_value AS standbys FROM information_schema.global_status WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_CLIENTS'";
/// The statement is logged, so it returns when the standby has it, and with it all earlier ones.
const BARRIER: &str = "DROP VIEW IF EXISTS mysql.wolfpack_barrier";
/// The primary cannot send its log from the standby's position.
const NO_SUCH_POSITION: u64 = 1236;
/// Errors of a standby whose schema, rows, users or GTIDs are not the primary's, or that has a crashed table.
const OTHER_DATA: [u64; 29] = [
    1007, 1008, 1032, 1034, 1049, 1050, 1051, 1054, 1060, 1061, 1062, 1091, 1133, 1141, 1146, 1194,
    1195, 1304, 1305, 1359, 1360, 1396, 1451, 1452, 1537, 1539, 1677, 1932, 1950,
];
/// A start without recovery takes less.
const START: Duration = Duration::from_secs(10);

pub(super) struct Mariadb<'a> {
    site: &'a Site<'a>,
    session: Session,
    is_primary: bool,
    follows: bool,
    /// Its commits were told to wait for a standby.
    waits: bool,
    /// It has applied the primary's log through a filter.
    has_gaps: bool,
    /// Once that was asked: what leaves rows out of its log. Only a restart changes it.
    log_filter: Option<Option<String>>,
    progress: Progress,
    /// Of a standby: its own writes, and the end of its log when it was last seen to have no more.
    unwritten: Option<(Vec<Mark>, String)>,
    /// A MEMORY table that this standby has without its rows.
    emptied: Option<String>,
    /// Whom the next clone asks for the files. None: it loads a dump.
    donor: Option<Peer>,
}

impl<'a> Mariadb<'a> {
    pub(super) fn new(site: &'a Site<'a>) -> Self {
        Self {
            site,
            session: Session::default(),
            is_primary: false,
            follows: false,
            waits: false,
            has_gaps: false,
            log_filter: None,
            progress: Progress::default(),
            unwritten: None,
            emptied: None,
            donor: None,
        }
    }

    fn defaults(&self) -> String {
        format!("--defaults-file={}", self.site.properties.config.display())
    }

    fn data_options(&self) -> [String; 2] {
        [self.defaults(), format!("--datadir={}", self.site.properties.data.display())]
    }

    fn with_data(&self, program: &std::path::Path) -> Command {
        let mut command = self.site.command(program);
        command.args(self.data_options());
        command
    }

    /// As root, whom the server knows by the socket.
    fn local(&self) -> Command {
        let mut command = process::command(self.site.tool("mariadb"));
        command.arg(self.defaults()).args([
            "--batch",
            "--vertical",
            "--unbuffered",
            "--skip-reconnect",
            OWN_SESSION,
            // Since 11.4 the client would refuse a server without TLS, even on its socket.
            "--skip-ssl-verify-server-cert",
        ]);
        command
    }

    fn bind_address(&self) -> Result<String> {
        let Some(wanted) = self.site.listens_at.borrow().clone() else { return Ok("*".into()) };
        let mut print = self.site.command(&self.site.properties.program);
        print.args([&self.defaults(), "--print-defaults"]);
        let options = output(print)?.replace("--bind_address=", "--bind-address=");
        let mut all = options.split_whitespace().filter_map(|o| o.strip_prefix("--bind-address="));
        Ok(match all.next_back() {
            None | Some("" | "*" | "::") => "*".into(),
            Some(configured) => listen::both(configured.split(','), &wanted).join(","),
        })
    }

    fn log_in(&self, command: &mut Command, source: SocketAddr) {
        command.args([
            format!("-h{}", source.ip()),
            format!("-P{}", source.port()),
            format!("-u{LOGIN}"),
        ]);
        command.env("MYSQL_PWD", self.site.password());
    }

    fn remote(&self, source: SocketAddr, text: &str) -> Command {
        let mut command = self.site.command(&self.site.tool("mariadb"));
        command.args(["--no-defaults", "--connect-timeout=5", "--batch", "--vertical", "-e", text]);
        self.log_in(&mut command, source);
        command
    }

    fn ask_remote(&self, source: SocketAddr, text: &str) -> Result<String> {
        output(self.remote(source, text))
    }

    fn sql(&mut self, text: &str, limit: Duration) -> Result<String> {
        let client = self.local();
        ask(&mut self.session, client, (text, &self.site.password()), limit)
    }

    /// A standby logs `FLUSH PRIVILEGES` like a write, and its replication then fails. Its log has nothing
    /// else that the primary lacks, so it is deleted. Returns whether that was done.
    fn forget_upkeep(&mut self, state: &str) -> Result<bool> {
        let server = self.site.setup.node.get();
        let own = gtid::own_writes(state, server);
        let end = format!("'{}' FROM {}", field(state, "File"), number(state, "Position"));
        let Some((former, since)) = self.unwritten.take().filter(|(former, _)| *former != own)
        else {
            self.unwritten = Some((own, end));
            return Ok(false);
        };
        let new: Vec<_> = own.into_iter().filter(|mark| !former.contains(mark)).collect();
        let events = self.sql(&format!("SHOW BINLOG EVENTS IN {since} LIMIT 2000"), LOOK)?;
        let has_no_surplus = gtid::are_replicated(state, &former);
        if new.is_empty() || !has_no_surplus || !gtid::are_harmless(&events, server, &new) {
            return Ok(false);
        }
        if let Some(table) = gtid::emptied_table(&events) {
            self.emptied = Some(table.into());
        }
        eprintln!("forgetting the upkeep that was logged on this standby");
        let reset = "STOP SLAVE SQL_THREAD; RESET MASTER; START SLAVE SQL_THREAD";
        self.sql(reset, TIMEOUT).map(|_| true)
    }

    /// A standby that may have skipped rows stops receiving, so that it is outdated and then cloned.
    fn mind_filters(&mut self, state: &str) -> Result<()> {
        let applies = field(state, "Slave_SQL_Running") == "Yes";
        self.has_gaps |= applies && filters::find(state, &filters::OF_REPLAY).is_some();
        if self.has_gaps && field(state, "Slave_IO_Running") == "Yes" {
            eprintln!("this standby may have skipped rows of the primary, so it stops following");
            self.sql("STOP SLAVE IO_THREAD", LOOK)?;
        }
        Ok(())
    }

    /// A server that gets SIGTERM just before it accepts connections hangs until it is killed.
    fn await_start(&mut self, server: &mut Child) -> Result<()> {
        let mut time = Stopwatch::default();
        while self.sql("SELECT 1", LOOK).is_err() && time.elapsed() < START {
            if wait(server, Duration::from_millis(100))?.is_some() {
                break;
            }
        }
        Ok(())
    }
}

fn ask(
    session: &mut Session,
    client: Command,
    (text, password): (&str, &str),
    limit: Duration,
) -> Result<String> {
    // The client quotes a statement that fails.
    let hide = |e: anyhow::Error| anyhow::anyhow!(e.to_string().replace(password, "..."));
    session.ask(client, &format!("{text};\nSELECT '{END}' AS last;"), limit).map_err(hide)
}

/// MariaDB needs far more open files than a service has by default, also where no unit says so.
fn with_more_files(command: &Command) -> Command {
    let mut raised = process::command("sh");
    raised.args(["-ec", r#"ulimit -n "$(ulimit -Hn)"; exec "$@""#, "sh"]);
    raised.arg(command.get_program()).args(command.get_args());
    raised.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    raised
}

impl Engine for Mariadb<'_> {
    fn sign(&self) -> &'static str {
        "mysql"
    }

    fn keeps(&self) -> Keeps {
        Keeps::Applied
    }

    fn prepare(&mut self) -> Result<Command> {
        *self = Self::new(self.site);
        let mut server = self.site.server()?;
        server.args(self.data_options());
        server.args(FIXED.split(' ')).arg(format!("--port={}", self.site.properties.port));
        server.arg(format!("--bind-address={}", self.bind_address()?));
        server.arg(format!("--server-id={}", self.site.setup.node.get()));
        Ok(with_more_files(&server))
    }

    /// A standby takes the new password when it next fails to connect. Before that it may have commits in
    /// its relay log, which a change of its source would drop.
    fn renew_login(&mut self) -> Result<()> {
        self.sql(&self.login_statement(), LOOK).map(drop)
    }

    fn look(&mut self, peers: &[Peer]) -> Result<Look> {
        // The end of the log is read first, so that no write before it can be overlooked. A primary is not
        // asked for it again: while two commits wait for a standby, the second holds the log's lock.
        let asks_log = !self.is_primary || self.log_filter.is_none();
        let end = if asks_log { "SHOW MASTER STATUS" } else { "DO 0" };
        let question = [end, STATE, gtid::STATE, progress::STATE, filters::STATE].join("; ");
        let mut state = self.sql(&question, LOOK)?;
        let is_read_only = field(&state, "standby") != "0";
        while self.follows && !self.is_primary && is_read_only && self.forget_upkeep(&state)? {
            state = self.sql(&question, LOOK)?;
        }
        self.mind_filters(&state)?;
        if asks_log {
            self.log_filter = Some(filters::find(&state, &filters::OF_LOG));
        }
        // A person may have switched the wait off, or let it time out. The keeper then begins anew.
        let has_stopped_waiting = self.waits && field(&state, "waits") != "ON";
        let is_stalled = self.progress.is_stalled(&state);
        let clients = number(&state, "standbys");
        let error = field(&state, "Last_SQL_Errno");
        // Any standby's acknowledgement counts, so of two neither is known to be good.
        let concern = match peers.len() > 1 || clients > 1 {
            true => Some("MariaDB can have only one standby".into()),
            false if let Some(Some(filter)) = &self.log_filter => Some(format!(
                "with {filter} no standby has all its data: remove that, restart the server, and rebuild the standby"
            )),
            false if is_stalled => Some("its standby acknowledges no commits".into()),
            false if !["", "0"].contains(&error) => {
                Some(format!("it cannot apply the primary's log: error {error}"))
            }
            false => (self.follows && field(&state, "Slave_SQL_Running") == "No").then(|| {
                "its replication was stopped; unless a backup runs, use START SLAVE".into()
            }),
        };
        let same_file = field(&state, "Master_Log_File") == field(&state, "Relay_Master_Log_File");
        let applied = if same_file { number(&state, "Exec_Master_Log_Pos") } else { 0 };
        let reminder = if self.is_primary {
            is_read_only
                .then(|| "it refuses writes until 'SET GLOBAL read_only = 0' or a move".into())
        } else {
            self.emptied.as_ref().map(|table| {
                format!("it lacks the rows of the MEMORY table {table}, so changing one costs a clone: use InnoDB")
            })
        };
        Ok(Look {
            is_primary: self.is_primary || !is_read_only,
            standbys: peers
                .iter()
                .map(|peer| peer.id)
                .filter(|_| clients == 1 && concern.is_none() && !has_stopped_waiting)
                .collect(),
            streams: ["Slave_IO_Running", "Slave_SQL_Running"]
                .iter()
                .all(|name| field(&state, name) == "Yes"),
            position: field(&state, "position").into(),
            lag_bytes: number(&state, "Read_Master_Log_Pos").saturating_sub(applied),
            contents: Some(gtid::position(&state)),
            replay: gtid::replay(&state),
            is_blocked: field(&state, "Slave_SQL_Running_State").ends_with(" lock"),
            reminder,
            series: series(field(&state, "version")),
            has_reset_log: self.is_primary && self.progress.has_gone_back(&state),
            concern,
            ..Look::default()
        })
    }

    fn reach(&self, source: SocketAddr) -> Result<()> {
        self.ask_remote(source, "SELECT 1").map(drop)
    }

    fn follow(&mut self, source: SocketAddr, _: Option<&Position>) -> Result<()> {
        if let Some(filter) = filters::find(&self.sql(filters::STATE, LOOK)?, &filters::OF_REPLAY) {
            bail!(
                "it does not follow, because with {filter} it would lack rows unnoticed: remove that from its \
                 configuration, and use 'wolfpack group rebuild'"
            );
        }
        // The login may have changed while this server was down. The audit reports a failure.
        let _ = self.renew_login();
        // The tunnel encrypts and authenticates, but the primary may demand TLS all the same.
        let tls = if source.ip().is_loopback() {
            "SELECT @@require_secure_transport AS tls"
        } else {
            "SELECT @@have_ssl = 'YES' AS tls"
        };
        let tls = number(&self.sql(tls, TIMEOUT)?, "tls");
        let host = source.ip();
        let port = source.port();
        let password = self.site.password();
        let change = format!(
            "STOP SLAVE; SET GLOBAL gtid_slave_pos = @@gtid_current_pos, GLOBAL rpl_semi_sync_slave_enabled = 1; \
             CHANGE MASTER TO master_host = '{host}', master_port = {port}, master_user = '{LOGIN}', \
             master_password = '{password}', master_use_gtid = slave_pos, master_connect_retry = 1, \
             master_heartbeat_period = 1, master_delay = 0, master_ssl = {tls}, \
             master_ssl_verify_server_cert = 0; START SLAVE"
        );
        self.sql(&change, TIMEOUT).map(|_| self.follows = true)
    }

    /// Threads that have stopped without an error are left to the person or backup that has stopped them.
    fn examine(&mut self, _: SocketAddr, _: bool) -> Result<Finding> {
        let state = self.sql("SHOW SLAVE STATUS", LOOK)?;
        Ok(match (number(&state, "Last_IO_Errno"), number(&state, "Last_SQL_Errno")) {
            _ if self.has_gaps => Finding::Diverged,
            (NO_SUCH_POSITION, _) => Finding::Diverged,
            (_, error) if OTHER_DATA.contains(&error) => Finding::Diverged,
            (0, 0) if !field(&state, "Master_Host").is_empty() => Finding::Unknown,
            _ => Finding::Interrupted,
        })
    }

    fn audit(&self) -> Option<Audit> {
        Some(self.checks())
    }

    fn catch_up(&mut self) -> Result<()> {
        self.sql(END_READERS, TIMEOUT)?;
        // A backup may have stopped the SQL thread. Once both have stopped, a start deletes the relay log.
        if !["", "No"]
            .contains(&field(&self.sql("SHOW SLAVE STATUS", TIMEOUT)?, "Slave_IO_Running"))
        {
            self.sql("START SLAVE SQL_THREAD", TIMEOUT)?;
        }
        self.sql("STOP SLAVE IO_THREAD", TIMEOUT)?;
        loop {
            let state = self.sql("SHOW SLAVE STATUS", TIMEOUT)?;
            ensure!(
                number(&state, "Last_SQL_Errno") == 0,
                "it cannot apply all that it has received"
            );
            let applied =
                format!("SELECT MASTER_GTID_WAIT('{}', 1) AS waited", field(&state, "Gtid_IO_Pos"));
            if field(&state, "Slave_SQL_Running") != "Yes"
                || field(&self.sql(&applied, TIMEOUT)?, "waited") == "0"
            {
                return Ok(());
            }
            self.site.is_still_wanted()?;
            self.sql(END_READERS, TIMEOUT)?;
        }
    }

    fn promote(&mut self, _: &mut Child) -> Result<Option<NodeId>> {
        self.is_primary = true;
        let open = "STOP SLAVE; RESET SLAVE ALL; SET GLOBAL rpl_semi_sync_slave_enabled = 0, GLOBAL read_only = 0";
        self.sql(open, TIMEOUT)?;
        // Clients need no standby, and the audit tries again.
        if let Err(e) = self.sql(&self.login_statement(), TIMEOUT) {
            eprintln!("the login of the standbys cannot be written: {e:#}");
        }
        Ok(None)
    }

    fn wait_for(&mut self, standby: Option<NodeId>) -> Result<()> {
        self.waits = standby.is_some();
        self.sql(
            &format!("SET GLOBAL rpl_semi_sync_master_enabled = {}", standby.is_some()),
            TIMEOUT,
        )
        .map(drop)
    }

    fn proof(&self, _: NodeId) -> Command {
        let mut command = self.local();
        command.args(["-e", BARRIER]);
        command
    }

    fn await_successor(&mut self, successor: &Peer, limit: Duration) -> Result<bool> {
        let own = self.sql("SELECT @@gtid_binlog_pos AS position", LOOK)?;
        let position = field(&own, "position");
        let seconds = limit.as_secs_f32();
        let applied = format!("SELECT MASTER_GTID_WAIT('{position}', {seconds}) AS waited");
        let theirs =
            self.site.links.to_server(successor).and_then(|at| self.ask_remote(at, &applied));
        Ok(theirs.is_ok_and(|theirs| field(&theirs, "waited") == "0"))
    }

    /// A primary's own log is durable.
    fn settle(&mut self) -> Result<bool> {
        if self.is_primary {
            return Ok(false);
        }
        let state =
            self.sql(&format!("{END_READERS}; STOP SLAVE IO_THREAD; SHOW SLAVE STATUS"), LOOK)?;
        let received = field(&state, "Gtid_IO_Pos");
        let applied = format!("SELECT MASTER_GTID_WAIT('{received}', {SETTLE_S}) AS waited");
        Ok(field(&self.sql(&applied, LOOK)?, "waited") == "0")
    }

    /// An orderly stop would release the commits that wait. `read_only` returns only when there are none.
    fn stop(&mut self, server: &mut Child, limit: Duration) -> Result<()> {
        if !self.is_primary {
            self.await_start(server)?;
        }
        let is_quiet = !self.is_primary || self.sql("SET GLOBAL read_only = 1", limit).is_ok();
        end(
            server,
            &[(Signal::SIGTERM, limit), (Signal::SIGKILL, TIMEOUT)][usize::from(!is_quiet)..],
        )
    }

    fn plan_clone(&mut self, source: SocketAddr, primary: &Peer) -> Result<()> {
        self.donor = self.choose_method(source, primary)?;
        Ok(())
    }

    fn file_stream(&self) -> Option<Command> {
        self.backup()
    }

    fn clone_from(&mut self, source: SocketAddr) -> Result<()> {
        match std::mem::replace(self, Self::new(self.site)).donor {
            Some(primary) => self.copy_files(&primary)?,
            None => self.load_dump(source)?,
        }
        self.site.shell("sync -f .", &[])
    }
}

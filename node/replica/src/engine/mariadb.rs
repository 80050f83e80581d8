//! MariaDB with semi-synchronous replication by GTID. A copy that has left the primary's history is cloned.

mod clone;
mod progress;

use std::net::IpAddr;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_types::NodeId;

use self::progress::Progress;
use super::{Audit, Engine, Finding, LOGIN, LOOK, Look, Site, field, number, series};
use crate::cluster::Peer;
use crate::process::{END, PATIENCE, Session, Stopwatch, end, output, output_of_login, wait};

/// By itself the primary would stop waiting after 10 s (R3). A server that starts as a semi-synchronous
/// standby may cut its log, although it may have acknowledged those commits alone.
const FIXED: &str = "--read-only --skip-slave-start --event-scheduler=OFF --bind-address=* --log-bin=wolfpack-bin \
    --relay-log=wolfpack-relay --log-slave-updates --binlog-format=ROW --gtid-strict-mode --sync-binlog=1 \
    --innodb-flush-log-at-trx-commit=1 --slave-net-timeout=5 --max-connect-errors=4294967295 \
    --rpl-semi-sync-master-enabled=0 --rpl-semi-sync-slave-enabled=0 --rpl-semi-sync-master-wait-no-slave=1 \
    --rpl-semi-sync-master-wait-point=AFTER_SYNC --rpl-semi-sync-master-timeout=4294967295 \
    --rpl-semi-sync-slave-kill-conn-timeout=1";
const STATE: &str = "SELECT @@read_only AS standby, @@gtid_binlog_pos AS position, @@version AS version; SHOW SLAVE STATUS; \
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
/// Has the version of the system tables, under the second name before 11.0.
const UPGRADED: [&str; 2] = ["mariadb_upgrade_info", "mysql_upgrade_info"];
/// A start without recovery takes less.
const START: Duration = Duration::from_secs(10);

pub(super) struct Mariadb<'a> {
    site: &'a Site<'a>,
    session: Session,
    is_primary: bool,
    follows: bool,
    progress: Progress,
    /// With which the next clone asks for the primary's files. None: it loads a dump.
    ticket: Option<u64>,
}

impl<'a> Mariadb<'a> {
    pub(super) fn new(site: &'a Site<'a>) -> Self {
        Self {
            site,
            session: Session::default(),
            is_primary: false,
            follows: false,
            progress: Progress::default(),
            ticket: None,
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
        let mut command = Command::new(self.site.tool("mariadb"));
        command.arg(self.defaults()).args([
            "--batch",
            "--vertical",
            "--unbuffered",
            "--skip-reconnect",
            // Since 11.4 the client would refuse a server without TLS, even on its socket.
            "--skip-ssl-verify-server-cert",
        ]);
        command
    }

    fn log_in(&self, command: &mut Command, source: IpAddr) {
        command.args([
            format!("-h{source}"),
            format!("-P{}", self.site.properties.port),
            format!("-u{LOGIN}"),
        ]);
        command.env("MYSQL_PWD", &self.site.password);
    }

    fn ask_remote(&self, source: IpAddr, text: &str) -> Result<String> {
        let mut command = self.site.command(&self.site.tool("mariadb"));
        command.args(["--no-defaults", "--connect-timeout=5", "--batch", "--vertical", "-e", text]);
        self.log_in(&mut command, source);
        output(command)
    }

    fn sql(&mut self, text: &str, limit: Duration) -> Result<String> {
        // The client quotes a statement that fails.
        let hide =
            |e: anyhow::Error| anyhow::anyhow!(e.to_string().replace(&self.site.password, "..."));
        self.session
            .ask(self.local(), &format!("{text};\nSELECT '{END}' AS last;"), limit)
            .map_err(hide)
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

/// MariaDB needs far more open files than a service has by default, also where no unit says so.
fn with_more_files(command: &Command) -> Command {
    let mut raised = Command::new("sh");
    raised.args(["-ec", r#"ulimit -n "$(ulimit -Hn)"; exec "$@""#, "sh"]);
    raised.arg(command.get_program()).args(command.get_args());
    raised.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    raised
}

impl Engine for Mariadb<'_> {
    fn sign(&self) -> &'static str {
        "mysql"
    }

    fn prepare(&mut self) -> Result<Command> {
        *self = Self::new(self.site);
        let mut server = self.site.server()?;
        server.args(self.data_options());
        server.args(FIXED.split(' ')).arg(format!("--port={}", self.site.properties.port));
        server.arg(format!("--server-id={}", self.site.setup.node.get()));
        Ok(with_more_files(&server))
    }

    fn look(&mut self, peers: &[Peer]) -> Result<Look> {
        let state = self.sql(&format!("{STATE}; {}", progress::STATE), LOOK)?;
        let is_stalled = self.progress.is_stalled(&state);
        let (clients, error) = (number(&state, "standbys"), field(&state, "Last_SQL_Errno"));
        // Any standby's acknowledgement counts, so of two neither is known to be good.
        let concern = match peers.len() > 1 || clients > 1 {
            true => Some("MariaDB can have only one standby".into()),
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
        Ok(Look {
            is_primary: field(&state, "standby") == "0",
            standbys: peers
                .iter()
                .map(|peer| peer.id)
                .filter(|_| clients == 1 && concern.is_none())
                .collect(),
            streams: ["Slave_IO_Running", "Slave_SQL_Running"]
                .iter()
                .all(|name| field(&state, name) == "Yes"),
            position: field(&state, "position").into(),
            lag_bytes: number(&state, "Read_Master_Log_Pos").saturating_sub(applied),
            series: series(field(&state, "version")),
            has_reset_log: self.is_primary && self.progress.has_gone_back(&state),
            concern,
            ..Look::default()
        })
    }

    fn reach(&self, source: IpAddr) -> Result<()> {
        self.ask_remote(source, "SELECT 1").map(drop)
    }

    fn follow(&mut self, source: IpAddr) -> Result<()> {
        // Since 11.4 a standby demands TLS. Its own configuration waives that, never the other side's answer.
        let has_tls = field(&self.sql("SELECT @@have_ssl AS tls", PATIENCE)?, "tls") == "YES";
        let plain =
            if has_tls { "" } else { ", master_ssl = 0, master_ssl_verify_server_cert = 0" };
        let (port, password) = (self.site.properties.port, &self.site.password);
        let change = format!(
            "STOP SLAVE; SET GLOBAL gtid_slave_pos = @@gtid_current_pos, GLOBAL rpl_semi_sync_slave_enabled = 1; \
             CHANGE MASTER TO master_host = '{source}', master_port = {port}, master_user = '{LOGIN}', \
             master_password = '{password}', master_use_gtid = slave_pos, master_connect_retry = 1, \
             master_heartbeat_period = 1{plain}; START SLAVE"
        );
        self.sql(&change, PATIENCE).map(|_| self.follows = true)
    }

    /// Threads that have stopped without an error are left to the person or backup that has stopped them.
    fn examine(&mut self, _: IpAddr, _: bool) -> Result<Finding> {
        let state = self.sql("SHOW SLAVE STATUS", LOOK)?;
        Ok(match (number(&state, "Last_IO_Errno"), number(&state, "Last_SQL_Errno")) {
            (NO_SUCH_POSITION, _) => Finding::Diverged,
            (_, error) if OTHER_DATA.contains(&error) => Finding::Diverged,
            (0, 0) if !field(&state, "Master_Host").is_empty() => Finding::Unknown,
            _ => Finding::Interrupted,
        })
    }

    fn audit(&self) -> Option<Audit> {
        let (mut login, data) = (self.local(), self.site.properties.data.clone());
        login.args(["-e", "SELECT @@version AS version"]);
        Some(Box::new(move || {
            let row = output_of_login(login).context("the cluster cannot log in again as root")?;
            let server = series(field(&row, "version")).unwrap_or_default();
            let tables =
                UPGRADED.iter().find_map(|name| std::fs::read_to_string(data.join(name)).ok());
            ensure!(
                tables.is_none_or(|tables| series(&tables) == Some(server)),
                "its system tables are not those of MariaDB {}.{}: run mariadb-upgrade on its node",
                server.0,
                server.1
            );
            Ok(())
        }))
    }

    fn promote(&mut self, _: &mut Child) -> Result<Option<NodeId>> {
        // A backup may have stopped the SQL thread. Once both have stopped, a start deletes the relay log.
        if !["", "No"]
            .contains(&field(&self.sql("SHOW SLAVE STATUS", PATIENCE)?, "Slave_IO_Running"))
        {
            self.sql("START SLAVE SQL_THREAD", PATIENCE)?;
        }
        self.sql("STOP SLAVE IO_THREAD", PATIENCE)?;
        loop {
            let state = self.sql("SHOW SLAVE STATUS", PATIENCE)?;
            ensure!(
                number(&state, "Last_SQL_Errno") == 0,
                "it cannot apply all that it has received"
            );
            let applied =
                format!("SELECT MASTER_GTID_WAIT('{}', 1) AS waited", field(&state, "Gtid_IO_Pos"));
            if field(&state, "Slave_SQL_Running") != "Yes"
                || field(&self.sql(&applied, PATIENCE)?, "waited") == "0"
            {
                break;
            }
            self.site.is_still_wanted()?;
        }
        self.is_primary = true;
        let open = format!(
            "STOP SLAVE; RESET SLAVE ALL; SET sql_log_bin = 0; CREATE OR REPLACE USER {LOGIN} IDENTIFIED BY '{}'; \
             GRANT REPLICATION SLAVE, BINLOG MONITOR, RELOAD, SELECT, SHOW VIEW, TRIGGER, EVENT ON *.* TO {LOGIN}; \
             SET GLOBAL rpl_semi_sync_slave_enabled = 0, GLOBAL read_only = 0",
            self.site.password
        );
        self.sql(&open, PATIENCE).map(|_| None)
    }

    fn wait_for(&mut self, standby: Option<NodeId>) -> Result<()> {
        self.sql(
            &format!("SET GLOBAL rpl_semi_sync_master_enabled = {}", standby.is_some()),
            PATIENCE,
        )
        .map(drop)
    }

    fn proof(&self, _: NodeId) -> Command {
        let mut command = self.local();
        command.args(["-e", BARRIER]);
        command
    }

    /// An orderly stop would release the commits that wait. `read_only` returns only when there are none.
    fn stop(&mut self, server: &mut Child, limit: Duration) -> Result<()> {
        if !self.is_primary {
            self.await_start(server)?;
        }
        let is_quiet = !self.is_primary || self.sql("SET GLOBAL read_only = 1", limit).is_ok();
        end(
            server,
            &[(Signal::SIGTERM, limit), (Signal::SIGKILL, PATIENCE)][usize::from(!is_quiet)..],
        )
    }

    fn plan_clone(&mut self, source: IpAddr, sends_files: bool) -> Result<Option<u64>> {
        self.ticket = self.choose_method(source, sends_files)?;
        Ok(self.ticket)
    }

    fn file_stream(&self) -> Option<Command> {
        self.backup()
    }

    fn clone_from(&mut self, source: IpAddr) -> Result<()> {
        match std::mem::replace(self, Self::new(self.site)).ticket {
            Some(ticket) => self.copy_files(ticket)?,
            None => self.load_dump(source)?,
        }
        self.site.shell("sync -f .", &[])
    }
}

//! Clones MariaDB: exactly with `mariadb-backup`, and without it by a dump, where that loses nothing.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_admin::copies::size;

use super::{Mariadb, with_more_files};
use crate::cluster::Peer;
use crate::engine::{LOOK, field};
use crate::process::{self, TIMEOUT, Tool, end, wait};
use crate::transfer;

const BACKUP: &str = "mariadb-backup";
/// A dump has no history of rows, and its snapshot covers only InnoDB.
const BEYOND_A_DUMP: &str = "SELECT concat(table_schema, '.', table_name) AS beyond FROM information_schema.tables \
    WHERE table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') \
    AND (table_type = 'SYSTEM VERSIONED' OR engine NOT IN ('InnoDB', 'MEMORY') OR table_comment LIKE 'View % references invalid %') \
    LIMIT 1";
/// A dump of `$1` is loaded with `$2`; the rest are the dump's options.
const LOAD: &str = r#"set -o pipefail; "$1" --no-defaults "${@:4}" --all-databases --routines --events --hex-blob \
    --max-allowed-packet=1G --single-transaction --master-data --gtid --ignore-table=mysql.gtid_slave_pos |
    dd bs=1M status=progress | env -u MYSQL_PWD "$2" "$3" --binary-mode --max-allowed-packet=1G \
    --skip-ssl-verify-server-cert"#;
/// Has the file, offset and GTID of a backup, under the second name before 11.1.
const POSITION: [&str; 2] = ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"];
/// The first file would count as configuration.
const REMOVE_NOTES: &str = "rm -f backup-my.cnf xtrabackup_* mariadb_backup_*";

impl Mariadb<'_> {
    fn has_backup_tool(&self) -> bool {
        let tool = self.site.tool(BACKUP);
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|directory| directory.join(&tool).exists())
    }

    /// Returns whom to ask for the files, or none for a dump.
    pub(super) fn choose_method(&self, source: SocketAddr, primary: &Peer) -> Result<Option<Peer>> {
        if primary.report.offers_files && self.has_backup_tool() {
            return self.site.links.reach_keeper(primary).map(|()| Some(primary.clone()));
        }
        let found = self.ask_remote(source, BEYOND_A_DUMP)?;
        let table = field(&found, "beyond");
        ensure!(table.is_empty(), "a dump cannot copy {table}: install {BACKUP} on both nodes");
        Ok(None)
    }

    /// As root, whom the server knows by the socket.
    pub(super) fn backup(&self) -> Option<Command> {
        let mut command = process::command(self.site.tool(BACKUP));
        command.arg(self.defaults()).args(["--backup", "--stream=mbstream", "--user=root"]);
        command.arg(format!("--datadir={}", self.site.properties.data.display()));
        command.arg("--target-dir").arg(self.site.own_config().with_extension("backup"));
        self.has_backup_tool().then(|| with_more_files(&command))
    }

    pub(super) fn copy_files(&mut self, primary: &Peer) -> Result<()> {
        let site = self.site;
        let data = &self.site.properties.data;
        let mut unpack = site.command(&site.tool("mbstream"));
        unpack.args(["-x", "-C"]).arg(data).stdin(Stdio::piped());
        let mut unpack = Tool::start(unpack)?;
        let mut attendant = site.attendant("cloning");
        let stream = site.links.call(primary)?;
        let input = unpack.input().context("mbstream has no input")?;
        let received = transfer::receive(&stream, input, |bytes| attendant(&|| size(bytes)));
        match (received, site.attend("unpacking", unpack)) {
            (Err(e), Err(cause)) => return Err(e.context(format!("{cause:#}"))),
            (received, unpacked) => received.and(unpacked)?,
        }
        let mut recover = site.command(&site.tool(BACKUP));
        recover.args(["--prepare", "--target-dir"]).arg(data);
        site.rebuild("recovering the clone", with_more_files(&recover))?;
        let note = POSITION.iter().find_map(|name| fs::read_to_string(data.join(name)).ok());
        let note = note.context("the backup names no position in the log")?;
        // A primary that has logged nothing has no GTID.
        let position = note.split_whitespace().nth(2).unwrap_or_default();
        let is_plain = position.chars().all(|c| c.is_ascii_digit() || "-,".contains(c));
        ensure!(is_plain, "the backup names an unreadable position");
        site.shell(REMOVE_NOTES, &[])?;
        let set = format!("SET GLOBAL gtid_slave_pos = '{position}'");
        self.with_closed_server(|engine| engine.sql(&set, TIMEOUT).map(drop))
    }

    pub(super) fn load_dump(&mut self, source: SocketAddr) -> Result<()> {
        let mut install = self.with_data(&self.site.tool("mariadb-install-db"));
        install.args(["--skip-test-db", "--skip-name-resolve", "--skip-log-bin"]);
        self.site.rebuild("making an empty database", install)?;
        let mut load = process::command("bash");
        load.args(["-c", LOAD, "load"])
            .args(["mariadb-dump", "mariadb"].map(|name| self.site.tool(name)))
            .arg(self.defaults());
        self.log_in(&mut load, source);
        self.with_closed_server(|engine| engine.site.rebuild("cloning", load))
    }

    /// Runs the server without network for the time of `work`.
    fn with_closed_server(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mut server = self.with_data(&self.site.properties.program);
        server.args([
            "--skip-networking",
            "--skip-log-bin",
            "--skip-slave-start",
            "--event-scheduler=OFF",
            "--max-allowed-packet=1G",
            "--relay-log=wolfpack-relay",
        ]);
        let mut server = with_more_files(&server).spawn()?;
        let start_and_work = || {
            while self.sql("SELECT 1", LOOK).is_err() {
                let ended = wait(&mut server, Duration::from_millis(200))?.is_some();
                ensure!(!ended && !self.site.inbox.state().stops, "the new server has not started");
            }
            work(self)
        };
        let outcome = start_and_work();
        end(&mut server, &[(Signal::SIGTERM, Duration::MAX)]).and(outcome)
    }
}

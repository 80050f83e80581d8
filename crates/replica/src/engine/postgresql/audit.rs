//! Tries what a restart, a failover or a clone will need. The open connections would hide its loss.

use anyhow::{Context, bail, ensure};

use super::Postgresql;
use crate::engine::{Audit, LoginFails};
use crate::process::{output, output_of_login};

/// Begins each row, because the server's warnings are in the output too.
const FOUND: &str = "found: ";
const FINDINGS: &str = "SELECT format('the server would not start again: line %s of pg_hba.conf: %s', line_number, error) \
        FROM pg_hba_file_rules WHERE error NOT LIKE '%cannot match because%' \
    UNION ALL SELECT format('the unused replication slot %L keeps all log on this standby: drop it there', slot_name) \
        FROM pg_replication_slots s WHERE pg_is_in_recovery() AND NOT active AND restart_lsn IS NOT NULL \
        AND to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true' AND slot_name !~ '^wolfpack_[0-9]+$' \
    UNION ALL SELECT format('the logical slot %L would not survive a failover: give it the option failover', slot_name) \
        FROM pg_replication_slots s WHERE NOT pg_is_in_recovery() AND slot_type = 'logical' AND NOT temporary \
        AND to_jsonb(s) ->> 'failover' = 'false' AND slot_name !~ '^pg_[0-9]+_sync_' \
    UNION ALL SELECT format('archiving %s fails, so backups lack it and the disk fills: see the log of the server', last_failed_wal) \
        FROM pg_stat_archiver WHERE NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off' \
        AND last_failed_wal || '.ready' IN (SELECT name FROM pg_ls_archive_statusdir() WHERE modification < now() - interval '70 s') \
    UNION ALL SELECT format('%s has %s, so a failover can lose its commits', \
            coalesce('role ' || nullif(setrole, 0)::regrole, 'database ' || quote_ident(datname), 'every role'), setting) \
        FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting \
        WHERE NOT pg_is_in_recovery() AND setting ~* '^synchronous_commit=(off|false|no|0|local|remote_write)$'";

impl Postgresql<'_> {
    pub(super) fn checks(&self) -> Audit {
        let mut configuration = self.server();
        let mut local = self.local();
        configuration.args(["-C", "port", "--log_line_prefix="]);
        let shared = Vec::from_iter(self.wishes.options.settings.keys().cloned()).join(",");
        local.arg(format!(
            "-cSELECT '{FOUND}' || text FROM ({FINDINGS} UNION ALL \
             SELECT format('ALTER SYSTEM overrides the property settings: reset %s on this node', name) \
             FROM pg_file_settings WHERE name = ANY ('{{{shared}}}') AND sourcefile LIKE '%/postgresql.auto.conf') \
             found (text) LIMIT 1"
        ));
        let standby = self.replication(self.site.links.to_self, "IDENTIFY_SYSTEM");
        let unarchived = self.unarchived();
        Box::new(move || {
            output(configuration).context(
                "its configuration has an error, so commits may hang when the standby is lost",
            )?;
            let login = output(standby);
            // If a standby gets in, only the query hangs, perhaps for a lock.
            let rows = if login.is_ok() { output(local) } else { output_of_login(local) };
            let rows = rows.context(LoginFails("the cluster cannot log in again"))?;
            login.context(LoginFails("no standby could log in"))?;
            ensure!(
                !unarchived.exists(),
                "archive_command has refused the files in {}: archive them, and delete that directory",
                unarchived.display()
            );
            if let Some(finding) = rows.lines().find_map(|row| row.strip_prefix(FOUND)) {
                bail!("{finding}");
            }
            Ok(())
        })
    }
}

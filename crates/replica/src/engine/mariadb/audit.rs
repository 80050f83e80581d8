//! Tries what a failover or a clone of MariaDB will need, and looks for settings that were changed at run
//! time.

use std::net::IpAddr;

use anyhow::{Context, bail, ensure};
use wolfpack_tunnel::STAND_INS;

use super::Mariadb;
use crate::engine::{Audit, LOGIN, LoginFails, field, series};
use crate::process::{Session, output, output_of_login};

/// Has the version of the system tables, under the second name before 11.0.
const UPGRADED: [&str; 2] = ["mariadb_upgrade_info", "mysql_upgrade_info"];
const FINDINGS: &str = "SELECT @@version AS version, (SELECT concat(lower(variable_name), '=', variable_value) \
    FROM information_schema.global_variables WHERE CASE variable_name \
        WHEN 'SYNC_BINLOG' THEN variable_value <> '1' \
        WHEN 'INNODB_FLUSH_LOG_AT_TRX_COMMIT' THEN variable_value NOT IN ('1', '3') \
        WHEN 'BINLOG_FORMAT' THEN variable_value <> 'ROW' \
        WHEN 'GTID_STRICT_MODE' THEN variable_value <> 'ON' \
        WHEN 'RPL_SEMI_SYNC_MASTER_TIMEOUT' THEN variable_value <> '4294967295' \
        WHEN 'RPL_SEMI_SYNC_MASTER_WAIT_NO_SLAVE' THEN variable_value <> 'ON' \
        WHEN 'RPL_SEMI_SYNC_MASTER_WAIT_POINT' THEN variable_value <> 'AFTER_SYNC' \
        WHEN 'SLAVE_EXEC_MODE' THEN variable_value <> 'STRICT' \
        WHEN 'SLAVE_SKIP_ERRORS' THEN variable_value <> 'OFF' \
        WHEN 'EVENT_SCHEDULER' THEN variable_value = 'ON' \
        ELSE variable_name RLIKE '^(REPLICATE_(WILD_)?(DO|IGNORE|REWRITE)|BINLOG_(DO|IGNORE))_' AND variable_value <> '' END \
    LIMIT 1) AS harmful";

impl Mariadb<'_> {
    /// A password policy refuses hexadecimal digits, but cannot judge their hash.
    pub(super) fn login_statement(&self) -> String {
        let login = self.site.login.borrow();
        let hosts = match &login.from {
            None => vec!["%".into()],
            Some(from) => {
                let stand_ins = STAND_INS.replace("/24", "/255.255.255.0");
                from.iter().map(IpAddr::to_string).chain([stand_ins]).collect()
            }
        };
        let create = |host: &String| {
            format!(
                "SET @statement = concat('CREATE OR REPLACE USER {LOGIN}@''{host}'' IDENTIFIED BY PASSWORD ', \
                     quote(password('{}')), ' PASSWORD EXPIRE NEVER'); \
                 SET GLOBAL strict_password_validation = 0; EXECUTE IMMEDIATE @statement; \
                 SET GLOBAL strict_password_validation = @strict; \
                 GRANT REPLICATION SLAVE, BINLOG MONITOR, RELOAD, SELECT, SHOW VIEW, TRIGGER, EVENT \
                     ON *.* TO {LOGIN}@'{host}'; ",
                login.password
            )
        };
        format!(
            "SET sql_log_bin = 0, old_passwords = 0, @strict = @@strict_password_validation; {}\
             SET @statement = (SELECT ifnull(concat('DROP USER ', group_concat('{LOGIN}@', quote(host))), 'DO 0') \
                 FROM mysql.global_priv WHERE user = '{LOGIN}' AND host NOT IN ('{}')); \
             EXECUTE IMMEDIATE @statement",
            String::from_iter(hosts.iter().map(create)),
            hosts.join("', '")
        )
    }

    pub(super) fn checks(&self) -> Audit {
        let mut root = self.local();
        let data = self.site.properties.data.clone();
        root.args(["-e", FINDINGS]);
        let standby = || self.remote(self.site.links.to_self, "SELECT 1");
        let [first, second] = [standby(), standby()];
        let writer = self.local();
        let statement = self.login_statement();
        let password = self.site.password();
        Box::new(move || {
            let row = output_of_login(root)
                .context(LoginFails("the cluster cannot log in again as root"))?;
            if output(first).is_err() {
                super::ask(&mut Session::default(), writer, (&statement, &password), super::LOOK)
                    .and_then(|_| output(second))
                    .context(LoginFails("no standby could log in"))?;
            }
            let harmful = field(&row, "harmful");
            if harmful != "NULL" {
                bail!(
                    "it has {harmful}, with which a failover can lose commits or the copies can differ"
                );
            }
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
        })
    }
}

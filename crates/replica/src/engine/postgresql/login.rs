//! The role as which standbys, rewinds and clones log in.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Result};
use wolfpack_tunnel::STAND_INS;

use super::{Postgresql, scram};
use crate::engine::LOGIN;

/// Makes `$2` the first lines of the file `$1`, in place of those that match `$3`.
const PUT_FIRST: &str = r#"[ "$(grep -Ex "$3" "$1")" != "$2" ] || exit 0
sed -Ei --follow-symlinks -e "1i $(printf '%s\n' "$2" | sed '$!s/$/\\/')" -e "\\#^($3)\$#d" "$1"; sync "$1""#;
/// All that [`rules`] can give.
const OWN_RULES: &str = "host replication,postgres wolfpack [^ ]+ scram-sha-256\
    |host all,replication (wolfpack all|all 127.77.0.0/24) reject";

/// Those that `pg_rewind` calls.
const FUNCTIONS: [&str; 4] = [
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
];

/// The lines for `pg_hba.conf`. No rule of the user's admits the role from elsewhere, or anybody else through the
/// tunnel.
fn rules(from: Option<&BTreeSet<IpAddr>>) -> String {
    let admit = |from: &str| format!("host replication,postgres {LOGIN} {from} scram-sha-256");
    let Some(from) = from else { return admit("all") };
    let mut lines = vec![admit(STAND_INS)];
    lines.extend(
        from.iter().map(|ip| admit(&format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 }))),
    );
    lines.push(format!("host all,replication {LOGIN} all reject"));
    lines.push(format!("host all,replication all {STAND_INS} reject"));
    lines.join("\n")
}

impl Postgresql<'_> {
    /// Writes the password for its standby's side, and the rules for the primary's.
    pub(super) fn write_login(&self) -> Result<()> {
        let login = self.site.login.borrow().clone();
        let line = format!("*:*:*:{LOGIN}:{}\n", login.password);
        self.site.write_private(&self.password_file(), &line).context("writing its password")?;
        let rules = rules(login.from.as_ref());
        self.site.shell(PUT_FIRST, &[&self.setting("hba_file")?, &rules, OWN_RULES])
    }

    /// Writes only if something is missing, because any write closes the way back from a major upgrade.
    pub(super) fn login_statement(&self) -> String {
        let verifier =
            scram::verifier(&self.site.password(), self.site.setup.definition.as_bytes());
        let may_call = FUNCTIONS.map(|f| format!("has_function_privilege(oid, '{f}', 'EXECUTE')"));
        format!(
            "SET synchronous_commit = local; DO $$ BEGIN \
             IF EXISTS (SELECT FROM pg_authid WHERE rolname = '{LOGIN}' AND rolcanlogin AND rolreplication \
                 AND rolpassword = '{verifier}' AND pg_has_role(oid, 'pg_checkpoint', 'USAGE') AND {} \
                 AND oid IN (SELECT grantee FROM pg_database, aclexplode(datacl) \
                     WHERE datname = 'postgres' AND privilege_type = 'CONNECT')) THEN RETURN; END IF; \
             IF to_regrole('{LOGIN}') IS NULL THEN CREATE ROLE {LOGIN}; END IF; \
             ALTER ROLE {LOGIN} LOGIN REPLICATION PASSWORD '{verifier}'; GRANT CONNECT ON DATABASE postgres TO {LOGIN}; \
             GRANT pg_checkpoint TO {LOGIN}; GRANT EXECUTE ON FUNCTION {} TO {LOGIN}; END $$; RESET synchronous_commit",
            may_call.join(" AND "),
            FUNCTIONS.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_own_rules_replace_the_former_ones_and_no_others() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let users = "host all wolfpack 10.0.0.9/32 md5\n# A comment\nlocal all all peer\n";
        std::fs::write(&file, users).unwrap();
        let unencrypted = ["10.0.0.1", "fd00::1"].map(|ip| ip.parse().unwrap()).into();
        for from in [None, Some(&unencrypted), Some(&BTreeSet::new()), Some(&BTreeSet::new())] {
            let rules = rules(from);
            let mut shell = Command::new("sh");
            shell.args(["-ec", PUT_FIRST, "sh"]).arg(file.path()).args([&rules, OWN_RULES]);
            assert!(shell.status().unwrap().success());
            assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{rules}\n{users}"));
        }
    }
}

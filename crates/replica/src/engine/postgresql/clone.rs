//! Clones PostgreSQL, with its tablespaces and a log on another volume.

use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::Postgresql;
use crate::copy::annex::{self, TABLESPACES};
use crate::engine::field;
use crate::process::output;

/// Each line has a label, because the server's warnings are in the output too.
const LAYOUT: &str = "SELECT 'major:' || current_setting('server_version_num')::int / 10000 \
    UNION ALL SELECT 'tablespace:' || place FROM pg_tablespace, pg_tablespace_location(oid) place WHERE place LIKE '/%'";

impl Postgresql<'_> {
    /// The primary's major version, and the directories of its tablespaces.
    fn layout(&self, source: SocketAddr) -> Result<(String, Vec<PathBuf>)> {
        let rows = output(self.tool("psql", &["-XwAt", "-c", LAYOUT, &self.remote(source)]))?;
        let places = rows.lines().filter_map(|row| row.strip_prefix("tablespace:"));
        Ok((field(&rows, "major").into(), places.map(Into::into).collect()))
    }

    pub(super) fn check_clone(&self, source: SocketAddr) -> Result<()> {
        let site = self.site;
        let (major, needed) = self.layout(source)?;
        site.check_mounts()?;
        site.remember_log_directory()?;
        // Root makes no directory that a user of the database has named.
        for place in needed.iter().chain(&site.log_directory()) {
            let mut make = site.command("mkdir".as_ref());
            make.args(["-p", "-m700", "--"]).arg(place);
            output(make).with_context(|| {
                format!("make the directory {} for user {}", place.display(), site.user.name)
            })?;
        }
        let own = annex::links(&site.properties.data).into_iter();
        let own = own.filter(|(link, _)| link.with_file_name("").ends_with(TABLESPACES));
        for place in needed.into_iter().chain(own.map(|(_, place)| place)) {
            let is_own = |name: &OsStr| {
                name == "lost+found" || name.to_string_lossy().starts_with(&format!("PG_{major}_"))
            };
            let mut all = fs::read_dir(&place)?.flatten().map(|entry| entry.path());
            let other = all.find(|path| !path.file_name().is_some_and(is_own));
            ensure!(
                other.is_none(),
                "a clone needs the directory of a tablespace for itself: move {} away",
                other.unwrap_or_default().display()
            );
        }
        Ok(())
    }

    pub(super) fn copy_files(&self, source: SocketAddr) -> Result<()> {
        let log = self.site.log_directory();
        let (_, tablespaces) = self.layout(source)?;
        self.site.vacate_annexes(&[tablespaces, log.iter().cloned().collect()].concat())?;
        let mut command = self.tool(
            "pg_basebackup",
            &["-wP", "-Xstream", "-cfast", "--no-manifest", "-d", &self.remote(source)],
        );
        command.arg("-D").arg(&self.site.properties.data);
        command.args(log.iter().flat_map(|log| ["--waldir".as_ref(), log.as_os_str()]));
        self.site.rebuild("cloning", command)
    }
}

//! Reads the user's `redis.conf`: for the settings that the cluster cannot work with, and for the files
//! from which the server starts.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::copy::note::Log;
use crate::copy::wall_s;
use crate::engine::Site;

/// The keeper and the standbys send these. Without CONFIG a standby could be overwritten before it is
/// compared (R12), and without CLIENT no switchover could pause the writes (R1).
const COMMANDS: [&str; 9] =
    ["auth", "client", "config", "echo", "info", "ping", "psync", "replconf", "replicaof"];
const INCLUDES_MAX: usize = 8;
/// Makes the snapshot `$1` the base of a new append-only file `$3` in `$2`. A former one is kept as `$4`.
const REBASE: &str = r#"[ ! -e "$2" ] || mv -T "$2" "$4"; rm -rf "$2.new"; mkdir "$2.new"
ln "$1" "$2.new/$3.1.base.rdb" || cp "$1" "$2.new/$3.1.base.rdb"
echo "file $3.1.base.rdb seq 1 type b" > "$2.new/$3.manifest"
sync -f .; mv -T "$2.new" "$2"; sync ."#;

/// The name in lower case and the first argument of each line, with those of included files. `bind` has
/// all its arguments.
#[derive(Debug, Default)]
pub(super) struct Settings(Vec<(String, String)>);

impl Settings {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut settings = Self::default();
        settings.include(path, 0).map(|()| settings)
    }

    fn include(&mut self, path: &Path, depth: usize) -> Result<()> {
        ensure!(depth < INCLUDES_MAX, "{} includes itself", path.display());
        let text = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        for line in String::from_utf8_lossy(&text).lines() {
            let Some((name, rest)) = line.trim().split_once([' ', '\t']) else { continue };
            let rest = rest.trim_start();
            let value = match rest.strip_prefix(['"', '\'']) {
                Some(quoted) => quoted.split(['"', '\'']).next(),
                None => rest.split([' ', '\t']).next(),
            };
            let name = name.to_ascii_lowercase();
            let value = value.unwrap_or_default();
            if name == "bind" {
                self.0.push((name, rest.replace(['"', '\''], "")));
                continue;
            }
            if name != "include" {
                self.0.push((name, value.into()));
                continue;
            }
            for file in glob::glob(value).into_iter().flatten().flatten() {
                self.include(&file, depth + 1)?;
            }
        }
        Ok(())
    }

    fn get<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.0.iter().rfind(|line| line.0 == name).map_or(default, |line| &line.1)
    }

    pub(super) fn bind(&self) -> Option<&str> {
        self.0.iter().rfind(|line| line.0 == "bind").map(|line| &*line.1)
    }

    fn is_on(&self, name: &str) -> bool {
        self.get(name, "no").eq_ignore_ascii_case("yes")
    }

    pub(super) fn renames(&self, command: &str) -> bool {
        self.0
            .iter()
            .any(|(name, old)| name == "rename-command" && old.eq_ignore_ascii_case(command))
    }

    pub(super) fn mentions(&self, directory: &str) -> bool {
        self.0.iter().any(|(name, value)| !name.starts_with('#') && value.contains(directory))
    }

    pub(super) fn check(&self) -> Result<()> {
        let is_needed = |(name, command): &&(String, String)| {
            name == "rename-command" && COMMANDS.contains(&&*command.to_ascii_lowercase())
        };
        if let Some((_, command)) = self.0.iter().find(is_needed) {
            bail!(
                "its configuration renames {command}, which the cluster needs: forbid that by an ACL instead"
            );
        }
        let switches = ["cluster-enabled", "tls-replication"].into_iter().find(|it| self.is_on(it));
        match switches.or_else(|| (!self.get("aclfile", "").is_empty()).then_some("aclfile")) {
            Some(name) => {
                bail!("its configuration has '{name}', which the cluster cannot work with")
            }
            None => Ok(()),
        }
    }

    /// With `appendonly` the server ignores its snapshot, and would start empty or with old data if that
    /// setting is new.
    pub(super) fn keep_snapshot(&self, site: &Site<'_>) -> Result<()> {
        let snapshot = self.get("dbfilename", "dump.rdb");
        let directory = self.get("appenddirname", "appendonlydir");
        let file = self.get("appendfilename", "appendonly.aof");
        let has = |name: &str| site.properties.data.join(name).exists();
        let is_current = site.notebook.page().log != Log::Unused
            && (has(&format!("{directory}/{file}.manifest")) || has(file));
        if !self.is_on("appendonly") || is_current || !has(snapshot) {
            return Ok(());
        }
        let former = format!("{directory}.before-{}", wall_s());
        site.shell(REBASE, &[snapshot, directory, file, &former])
            .context("making its snapshot the base of the append-only file")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_files_count_and_the_last_line_wins() {
        let directory = tempfile::tempdir().unwrap();
        let (main, more) = (directory.path().join("main"), directory.path().join("more.conf"));
        let include =
            format!("appendonly no\r\nINCLUDE \"{}/*.conf\"\n", directory.path().display());
        fs::write(&main, include).unwrap();
        for (line, refusal) in [
            ("rename-command SHUTDOWN \"\"", None),
            ("# cluster-enabled yes", None),
            ("rename-command\tReplicaOf ''", Some("renames ReplicaOf")),
            ("rename-command CONFIG secret", Some("renames CONFIG")),
            ("rename-command client \"\"", Some("renames client")),
            ("  Cluster-Enabled \"YES\"", Some("'cluster-enabled'")),
            ("aclfile /etc/redis/users.acl", Some("'aclfile'")),
        ] {
            fs::write(&more, format!("appendonly Yes\n{line}")).unwrap();
            let settings = Settings::read(&main).unwrap();
            assert!(settings.is_on("appendonly"));
            let said = settings.check().err().map(|e| e.to_string());
            assert_eq!(said.is_some(), refusal.is_some(), "{line}");
            assert!(said.zip(refusal).is_none_or(|(said, refusal)| said.contains(refusal)));
        }
        fs::write(&more, format!("include {}", main.display())).unwrap();
        assert!(Settings::read(&main).is_err());
    }
}

//! Gives a server what its own unit would: limits, environment, priorities and directories in `/run`.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::User;
use wolfpack_host::units;
use wolfpack_kinds::properties::split_words;
use wolfpack_kinds::replica::Engine;

use crate::engine::Site;
use crate::process::{self, output};

const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(5);
const LIMITS: [&str; 6] = ["AS", "CORE", "MEMLOCK", "NOFILE", "NPROC", "STACK"];
/// The arguments are the options of prlimit, the adjustment for the OOM killer, the mask and the command.
/// A container may refuse a value, which is logged, and no reason to stay down.
const WRAPPER: &str = r#"for limit in $1; do prlimit --pid $$ "$limit"; done
[ -z "$2" ] || choom -p $$ -n "$2" > /dev/null
[ -z "$3" ] || umask "$3"
shift 3; exec "$@""#;
const EXPORT: &str = r#"eval "$WOLFPACK_EXPORTS"; unset WOLFPACK_EXPORTS; exec "$@""#;

#[derive(Debug, Default)]
pub(crate) struct Unit {
    /// Empty if the server has no unit.
    shown: units::Unit,
    environment: BTreeMap<String, String>,
}

/// Debian's unit for this configuration.
fn name(config: &Path) -> Option<String> {
    let parts: Vec<_> = config.to_str()?.strip_prefix("/etc/")?.split('/').collect();
    match parts[..] {
        ["postgresql", version, instance, _] => Some(format!("postgresql@{version}-{instance}")),
        ["mysql", "my.cnf"] => Some("mariadb".into()),
        [kind @ ("redis" | "valkey"), file] => {
            let instance = file.strip_prefix(kind)?.strip_suffix(".conf")?;
            Some(format!("{kind}-server{}", instance.replacen('-', "@", 1)))
        }
        _ => None,
    }
}

/// Reads lines `NAME=VALUE`. `has_comments`: also after a value, as in PostgreSQL's files.
fn variables(text: &str, has_comments: bool) -> impl Iterator<Item = (String, String)> {
    text.trim_start_matches('\u{feff}').lines().filter_map(move |line| {
        let (name, value) =
            line.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
        let value = match value.chars().next() {
            Some('\'') if has_comments => {
                value[1..].replace("''", "\n").split('\'').next()?.replace('\n', "'")
            }
            Some('\'' | '"') => split_words(value).ok()?.into_iter().next()?,
            _ if has_comments => value.split('#').next()?.trim().into(),
            _ => value.into(),
        };
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_name.then(|| (name.into(), value))
    })
}

impl Unit {
    /// A systemd that does not answer must not keep a database down.
    pub(crate) fn read(site: &Site<'_>) -> Self {
        let server = site.properties;
        let mut unit = Self::default();
        let Some(name) = name(&server.config) else {
            return unit;
        };
        if !Path::new("/run/systemd/system").exists() {
            return unit;
        }
        match units::show(&[&format!("{name}.service")], &[]).timeout(SYSTEMD_TIMEOUT).run() {
            Ok(shown) => unit.shown = units::Unit::parse(&shown),
            Err(e) => eprintln!("the server lacks the limits and environment of {name}: {e:#}"),
        }
        let words = split_words(unit.shown.get("Environment")).unwrap_or_default();
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        let mut all: BTreeMap<_, _> =
            pairs.map(|(name, value)| (name.into(), value.into())).collect();
        for (file, _) in
            unit.shown.lines("EnvironmentFiles").filter_map(|file| file.rsplit_once(" ("))
        {
            all.extend(variables(&fs::read_to_string(file).unwrap_or_default(), false));
        }
        if server.engine == Engine::Postgresql {
            // Only the postmaster is spared by the OOM killer.
            all.insert("PG_OOM_ADJUST_FILE".into(), "/proc/self/oom_score_adj".into());
            let mut read = site.command(Path::new("cat"));
            read.arg(server.config.with_file_name("environment"));
            all.extend(variables(&output(read).unwrap_or_default(), true));
        }
        Self { environment: all, ..unit }
    }

    fn limit(&self, kind: &str) -> Option<String> {
        let most = match kind {
            "NOFILE" => fs::read_to_string("/proc/sys/fs/nr_open").ok()?,
            _ => "unlimited".into(),
        };
        let soft = self.shown.get(&format!("Limit{kind}Soft"));
        let hard = self.shown.get(&format!("Limit{kind}"));
        (!hard.is_empty()).then(|| {
            format!("--{}={soft}:{hard}", kind.to_lowercase()).replace("infinity", most.trim())
        })
    }

    pub(crate) fn make_directories(&self, user: &User) -> Result<()> {
        let mode = u32::from_str_radix(self.shown.get("RuntimeDirectoryMode"), 8).unwrap_or(0o755);
        let all = self
            .shown
            .get("RuntimeDirectory")
            .split_whitespace()
            .map(|name| Path::new("/run").join(name));
        all.filter(|path| !path.exists()).try_for_each(|path| {
            fs::create_dir_all(&path)
                .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)))
                .and_then(|()| lchown(&path, Some(user.uid.as_raw()), Some(user.gid.as_raw())))
                .with_context(|| format!("making {}", path.display()))
        })
    }

    /// Runs a program as the server's user. That user may have written the variables, so they take effect
    /// only after the change of user. They may be secret, so they are on no command line.
    pub(crate) fn command(&self, site: &Site<'_>, program: &Path) -> Command {
        let limits: Vec<_> = LIMITS.iter().filter_map(|kind| self.limit(kind)).collect();
        let mut command = process::command("sh");
        let shell = site.command(Path::new("sh"));
        command.args([
            "-c",
            WRAPPER,
            "sh",
            &limits.join(" "),
            self.shown.get("OOMScoreAdjust"),
            self.shown.get("UMask"),
        ]);
        command.args(self.shown.lines("Nice").flat_map(|nice| ["nice", "-n", nice]));
        command
            .arg(shell.get_program())
            .args(shell.get_args())
            .args(["-c", EXPORT, "sh"])
            .arg(program);
        let export = |(name, value): (&String, &String)| {
            format!("export {name}='{}'", value.replace('\'', r"'\''"))
        };
        let exports: Vec<_> = self.environment.iter().map(export).collect();
        command.env("HOME", &site.user.dir).env("WOLFPACK_EXPORTS", exports.join("\n"));
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_names_its_unit() {
        for (config, unit) in [
            ("/etc/postgresql/17/old-shop/postgresql.conf", Some("postgresql@17-old-shop")),
            ("/etc/redis/redis.conf", Some("redis-server")),
            ("/etc/valkey/valkey-a-b.conf", Some("valkey-server@a-b")),
            ("/srv/mysql/my.cnf", None),
        ] {
            assert_eq!(name(Path::new(config)).as_deref(), unit);
        }
    }

    #[test]
    fn variables_are_read_as_their_own_programs_read_them() {
        let read = |text, has_comments| {
            variables(text, has_comments).map(|(n, v)| n + "=" + &v).collect::<Vec<_>>()
        };
        assert_eq!(
            read("\u{feff}A=x#y z\r\n# B=1\nC=\"a \\\"b\"\n", false),
            ["A=x#y z", "C=a \"b"]
        );
        assert_eq!(
            read("A = 'it''s #1' # don't\nB = 2 # two\nC = ''", true),
            ["A=it's #1", "B=2", "C="]
        );
    }
}

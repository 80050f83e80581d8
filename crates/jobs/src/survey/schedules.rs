//! The cron jobs, timers, shares and stopped services that name the application or its directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use wolfpack_host::script::{is_in_name, program_name, statements, values};
use wolfpack_host::{Host, Result};

use super::{Findings, Survey, text_of};
use crate::ownership::is_one_command;

const TABLES: [&str; 3] = ["/etc/cron.d", "/var/spool/cron/crontabs", "/var/spool/cron"];
const SCRIPTS: [&str; 5] = ["hourly", "daily", "weekly", "monthly", "yearly"];
const SHARES: [&str; 4] =
    ["/etc/exports", "/etc/samba/smb.conf", "/etc/rsyncd.conf", "/etc/vsftpd.conf"];
/// Backup programs whose command does not name their configuration.
const CONFIGURATIONS: [(&str, &str); 3] = [
    ("rsnapshot", "/etc/rsnapshot.conf"),
    ("borgmatic", "/etc/borgmatic/config.yaml"),
    ("backup-manager", "/etc/backup-manager.conf"),
];
const GUARD: &str = "if-owner";
/// Where a job finds a script that it names without a directory.
const LOCAL_PROGRAMS: [&str; 2] = ["/usr/local/bin", "/usr/local/sbin"];
const NOT_FOLLOWED: [&str; 8] =
    ["/proc", "/sys", "/var/log", "/etc/passwd", "/usr/bin", "/usr/sbin", "/bin", "/sbin"];
/// So many words of a text are tried as names of scripts.
const WORDS_MAX: usize = 500;
const UNIT_COMMANDS: [&str; 8] = [
    "ExecCondition",
    "ExecStartPre",
    "ExecStart",
    "ExecStartPost",
    "WorkingDirectory",
    "ReadWritePaths",
    "Environment",
    "EnvironmentFiles",
];

fn names_path(text: &str, top: &str) -> bool {
    text.match_indices(top).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + top.len()..].starts_with(is_in_name)
    })
}

/// What may run where the group is not. A script that only asks `if-owner` goes on when the group has left.
fn unguarded(text: &str, group: &str) -> String {
    let mut kept = Vec::new();
    let text = text.replace("\\\n", " ");
    for line in statements(&text) {
        let guard = line.split_once(GUARD).filter(|(_, rest)| values(rest).next() == Some(group));
        let Some((before, rest)) = guard else {
            kept.push(line);
            continue;
        };
        // systemd shows a command with its state in braces.
        if line.starts_with("{ path=") {
            if rest.contains(" -- ") || rest.contains("&&") || line.contains("ignore_errors=yes") {
                continue;
            }
            break;
        }
        kept.push(before);
        let after = rest
            .split_once(group)
            .map_or("", |(_, after)| after.trim_start_matches(['\'', '"', ' ']));
        match after.strip_prefix("-- ") {
            Some(command) if is_one_command(command) => {
                let expanded = command.split('\'').step_by(2);
                let substitutions = expanded.flat_map(|part| part.split("$(").skip(1));
                kept.extend(substitutions.filter_map(|inner| inner.split(')').next()));
            }
            _ => kept.push(after),
        }
    }
    kept.join("\n")
}

struct Search<'a> {
    survey: &'a Survey,
    host: &'a Host,
    tops: BTreeSet<String>,
}

impl Search<'_> {
    /// What a command uses of the application. It follows the scripts that it names, to this depth.
    fn touched(&self, text: &str, depth: u8) -> Result<Option<String>> {
        let text = unguarded(text, &self.survey.group);
        let controls = |unit: &&String| {
            text.lines().any(|line| {
                values(line).any(|word| ["systemctl", "service"].contains(&program_name(word)))
                    && values(line)
                        .any(|word| word == *unit || Some(word) == unit.strip_suffix(".service"))
            })
        };
        let is_client = |name: &&str| {
            self.survey.programs.iter().any(|client| client == name)
                || *name == "certbot" && self.tops.contains(super::files::CERTBOT)
        };
        let path = self.tops.iter().find(|top| names_path(&text, top));
        let named = path.or_else(|| self.survey.entering.iter().find(controls)).map(String::as_str);
        let named = named.or_else(|| values(&text).map(program_name).find(is_client));
        if named.is_some() || depth == 0 {
            return Ok(named.map(Into::into));
        }
        for word in BTreeSet::from_iter(values(&text)).into_iter().take(WORDS_MAX) {
            if let Some(thing) = self.touched(&self.script(word)?, depth - 1)? {
                return Ok(Some(thing));
            }
        }
        Ok(None)
    }

    /// The script or configuration that a word stands for, if any.
    fn script(&self, word: &str) -> Result<String> {
        let known = CONFIGURATIONS.iter().find(|(name, _)| *name == program_name(word));
        let known = known.map(|(_, file)| PathBuf::from(file));
        for path in known.into_iter().chain(LOCAL_PROGRAMS.map(|home| Path::new(home).join(word))) {
            let is_followed = !NOT_FOLLOWED.iter().any(|top| path.starts_with(top));
            if is_followed && self.host.stat(&path)?.is_some_and(|stat| stat.is_file) {
                return text_of(self.host, &path);
            }
        }
        Ok(String::new())
    }

    fn in_cron_table(&self, text: &str) -> Result<Option<String>> {
        let is_job = |line: &&str| {
            line.trim_start().starts_with(|c: char| c.is_ascii_digit() || "*@".contains(c))
        };
        let (jobs, variables): (Vec<_>, Vec<_>) = text.lines().partition(is_job);
        let variables = variables.join("\n");
        for job in jobs.into_iter().map(|job| unguarded(job, &self.survey.group)) {
            let variables = if job.contains('$') { &variables } else { "" };
            if let Some(thing) = self.touched(&format!("{job}\n{variables}"), 2)? {
                return Ok(Some(thing));
            }
        }
        Ok(None)
    }
}

/// Such jobs do housekeeping, and expect that their application may not run.
fn is_packaged(host: &Host, path: &str) -> Result<bool> {
    Ok(match host.package_of(path)? {
        Some(package) => {
            !package.contains("backup")
                && CONFIGURATIONS.iter().all(|(name, _)| *name != package)
                && path != "/etc/crontab"
        }
        None => path.starts_with("/lib/") || path.starts_with("/usr/lib/"),
    })
}

/// `own`: the units that move too.
pub(super) fn survey(found: &mut Findings<'_>, own: &BTreeSet<String>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    let mut search = Search { survey, host, tops: BTreeSet::new() };
    for path in survey.data.iter().chain(&survey.checkpoints) {
        search.tops.extend([path.clone(), host.real_path(path.as_ref())?.to_string_lossy().into()]);
    }
    let mut files = vec![(PathBuf::from("/etc/crontab"), true)];
    let scripts = SCRIPTS.map(|name| (format!("/etc/cron.{name}"), false));
    for (directory, is_table) in
        TABLES.map(|name| (name.to_owned(), true)).into_iter().chain(scripts)
    {
        files.extend(
            host.entries(directory.as_ref(), usize::MAX)?.into_iter().map(|path| (path, is_table)),
        );
    }
    // cron skips such leftovers as job.dpkg-old.
    files.retain(|(path, _)| path.starts_with("/var") || path.extension().is_none());
    for (path, is_table) in files {
        let name = path.to_string_lossy();
        found.examine(&name, |found| {
            if is_packaged(host, &name)? {
                return Ok(());
            }
            let text = text_of(host, &path)?;
            let thing =
                if is_table { search.in_cron_table(&text)? } else { search.touched(&text, 1)? };
            if let Some(thing) = thing {
                let what =
                    format!("a cron job in {name} uses {thing}, and would not follow the group");
                let guard = format!("wolfpack {GUARD} {} -- sh -c 'COMMAND'", survey.group);
                found.neighbour(&name, &what, &format!("on every node, make it: {guard}"));
            }
            Ok(())
        });
    }
    for file in SHARES {
        let text = text_of(host, file.as_ref())?;
        let is_carried = survey.carried.iter().any(|top| Path::new(file).starts_with(top));
        if let Some(top) = survey.data.iter().find(|top| !is_carried && names_path(&text, top)) {
            let what = format!("{file} shares {top}, and would not follow the group");
            found.neighbour(file, &what, "take its server along by --with");
        }
    }
    services(found, &search, own)
}

fn services(found: &mut Findings<'_>, search: &Search<'_>, own: &BTreeSet<String>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    let mut timers = host.units(&["*.timer"], &["Triggers"])?;
    timers.retain(|timer| timer.is_active());
    let files = host.entries("/etc/systemd/system".as_ref(), usize::MAX)?;
    let local = files.iter().filter_map(|path| path.file_name()?.to_str());
    let local = local.filter(|name| name.ends_with(".service") && !name.ends_with("@.service"));
    let names = BTreeSet::from_iter(
        timers.iter().flat_map(|timer| timer.words(&["Triggers"])).chain(local),
    );
    for service in
        host.units(&Vec::from_iter(names), &[&["FragmentPath"][..], &UNIT_COMMANDS].concat())?
    {
        let id = service.get("Id");
        let timer = timers.iter().find(|timer| timer.get("Triggers") == id);
        let name = timer.map_or(id, |timer| timer.get("Id"));
        let is_taken = own.contains(id)
            || own.contains(name)
            || survey.files.iter().any(|path| path.contains(&format!("/{id}.d/")));
        if is_taken || !(timer.is_some() || service.is_active() || service.is_enabled()) {
            continue;
        }
        // The other settings only matter for a command that runs.
        let lines = UNIT_COMMANDS.iter().flat_map(|property| service.lines(property));
        let text = unguarded(&Vec::from_iter(lines).join("\n"), &survey.group);
        if !text.lines().any(|line| line.starts_with('{')) {
            continue;
        }
        found.examine(name, |found| {
            if !is_packaged(host, service.get("FragmentPath"))?
                && let Some(thing) = search.touched(&text, 2)?
            {
                let what = format!("{name} uses {thing}, and would not follow the group");
                found.neighbour(name, &what, &format!("take it along by --with {name}"));
            }
            Ok(())
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_found_by_directory_unit_or_client_unless_its_own_group_guards_it() {
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, "# /etc/nginx\nSITE=/var/www\n").unwrap();
        let survey = Survey {
            group: "web".into(),
            entering: vec!["nginx.service".into()],
            programs: vec!["mysqldump".into()],
            ..Survey::default()
        };
        let tops = ["/var/www".into(), "/etc/nginx".into()].into();
        let search = Search { survey: &survey, host: &Host::Local, tops };
        for (command, thing) in [
            ("tar cf /b \"/var/www/my site\"", "/var/www"),
            (&format!("nice {}", script.path().display()), "/var/www"),
            ("/usr/bin/mysqldump -A", "mysqldump"),
            ("/bin/systemctl reload nginx", "nginx.service"),
            ("ls /var/www2 /backup/var/www /var/www-old nginx", ""),
            ("wolfpack if-owner web -- sh -c 'tar c /var/www > /b' > /dev/null 2>&1", ""),
            ("wolfpack if-owner web && tar c /var/www > /b", "/var/www"),
            ("wolfpack if-owner web -- tar c /var/www > /b", "/var/www"),
            ("wolfpack if-owner web -- \\\n tar cf /b /var/www", ""),
            ("wolfpack if-owner web -- true\ntar cf /b /var/www", "/var/www"),
            ("wolfpack if-owner web && true\ntar cf /b /var/www", "/var/www"),
            ("wolfpack if-owner db -- tar cf /b /var/www", "/var/www"),
            ("wolfpack if-owner 'web' || exit 0\ntar cf /b /var/www", "/var/www"),
            ("tar cf /b /var/www\nwolfpack if-owner web || exit 0", "/var/www"),
            ("wolfpack if-owner web; tar cf /b /var/www", "/var/www"),
            ("wolfpack if-owner web && echo go; tar cf /b /var/www", "/var/www"),
            ("wolfpack if-owner web || tar cf /b /var/www", "/var/www"),
            ("tar cf /b /var/www # later: wolfpack if-owner web --", "/var/www"),
            ("wolfpack if-owner web -- echo $(tar cf /b /var/www)", "/var/www"),
            ("wolfpack if-owner web -- sh -c 'tar cf /b/$(date) /var/www'", ""),
            ("wolfpack if-owner web -- tar cf /b/$(date +%F) /var/www", ""),
            ("tar c /var/www | wolfpack if-owner web -- dd of=/b", "/var/www"),
            ("wolfpack if-owner web\ntar cf /b /var/www", "/var/www"),
            ("if wolfpack if-owner web; then\ntar cf /b /var/www\nfi", "/var/www"),
            ("{ path=wolfpack ; argv[]=wolfpack if-owner web ; ignore_errors=no }\n/var/www", ""),
            (
                "{ path=wolfpack ; argv[]=wolfpack if-owner web ; ignore_errors=yes }\n/var/www",
                "/var/www",
            ),
        ] {
            assert_eq!(search.touched(command, 2).unwrap().unwrap_or_default(), thing, "{command}");
        }
    }
}

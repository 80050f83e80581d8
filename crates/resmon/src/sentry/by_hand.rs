//! Recognises a unit's program where a person or a cron job has started it without systemd, as certbot
//! does with nginx. Other services and containers may use the same program for themselves.

use std::fs;
use std::path::{Path, PathBuf};

use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::tag::{DEFAULT_SLACK, Tag};
use wolfpack_supervision::tree;

const PLACES: [&str; 3] =
    ["/user.slice", "/system.slice/cron.service", "/system.slice/crond.service"];
/// These are in such places whoever has started them.
const AT_HOME: [&str; 4] = ["sshd", "cron", "crond", "runuser"];

#[derive(Debug)]
pub(super) struct Program {
    pub(super) pid: i32,
    /// Without the interpreter of a script.
    command: String,
    /// Its file, if the process has left its parent.
    daemon: Option<PathBuf>,
}

/// The programs of people and of cron.
pub(super) fn programs() -> Vec<Program> {
    let own_mounts = fs::read_link("/proc/self/ns/mnt").ok();
    let program = |pid| {
        let link = |name| fs::read_link(format!("/proc/{pid}/{name}")).ok();
        // A process with a tag has come from a resource.
        let is_candidate = Tag::on(pid) == Some(Tag(DEFAULT_SLACK)) && link("ns/mnt") == own_mounts;
        let process =
            tree::process(pid).filter(|p| is_candidate && !AT_HOME.contains(&&*p.name))?;
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let line = String::from_utf8_lossy(&line);
        let is_own =
            |word: &str| word.rsplit('/').next().is_some_and(|w| w.starts_with(&process.name));
        let words: Vec<_> = line.split_terminator('\0').skip_while(|word| !is_own(word)).collect();
        Some(Program {
            pid,
            command: words.join(" "),
            daemon: link("exe").filter(|_| process.parent == 1),
        })
    };
    let places = PLACES.into_iter().filter_map(Cgroup::named);
    places.flat_map(|place| place.processes()).filter_map(program).collect()
}

impl Program {
    /// Whether it is what this `ExecStart=` starts: the same server, or the same command line, which
    /// may follow a wrapper there.
    pub(super) fn is(&self, line: &str) -> bool {
        let program = Path::new(line.split(' ').next().unwrap_or_default());
        let is_server = program.parent().is_some_and(|directory| directory.ends_with("sbin"));
        let is_common = ["/bin/", "/usr/bin/"].iter().any(|tools| self.command.starts_with(tools))
            && !self.command.contains(" /");
        let before = if self.command.starts_with('/') && !is_common {
            line.strip_suffix(&self.command)
        } else {
            None
        };
        is_server && self.daemon.as_deref() == Some(program)
            || before.is_some_and(|before| before.is_empty() || before.ends_with(' '))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_tool_is_not_the_application() {
        for (line, command, daemon, is_same) in [
            ("/usr/sbin/nginx -g daemon on;", "", Some("/usr/sbin/nginx"), true),
            ("/usr/sbin/nginx -g daemon on;", "/usr/sbin/nginx -t", None, false),
            ("/usr/bin/tmux new -d /opt/app run", "/opt/app run", None, true),
            ("/usr/bin/tmux new -d /opt/app run", "tmux", Some("/usr/bin/tmux"), false),
            ("/usr/bin/java -jar /opt/a.jar", "/usr/bin/java -jar /opt/a.jar", None, true),
            ("/usr/bin/java -jar /opt/a.jar", "/usr/bin/java -jar /opt/b.jar", None, false),
            ("/opt/terminal /bin/bash", "/bin/bash", None, false),
            ("/srv/opt/app", "/opt/app", None, false),
        ] {
            let program =
                Program { pid: 2, command: command.into(), daemon: daemon.map(Into::into) };
            assert_eq!(program.is(line), is_same, "{line}: {program:?}");
        }
    }
}

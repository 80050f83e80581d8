//! Archives what a former primary has not. No standby does, and the new primary takes those segments for
//! archived, so no restore could pass them. Also decides when a standby may read the archive.

use std::collections::VecDeque;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Postgresql;
use crate::engine::Engine;
use crate::process::Tool;
use crate::unit::Unit;

const STATUS: &str = "pg_wal/archive_status";
/// `$1` is the command for the file whose status is `$2`.
const ARCHIVE: &str = r#"cd "$PGDATA"; sh -c "$1"; mv "$2.ready" "$2.done"; sync "${2%/*}""#;
/// Copies the files to `$1`, and takes them off the server's list.
const SET_ASIDE: &str = r#"cd "$PGDATA/pg_wal/archive_status"
for status in *.ready; do [ ! -e "../${status%.ready}" ] || cp "../${status%.ready}" "$1/"; done
sync -f "$1"; find . -name '*.ready' -delete; sync ."#;
const RETRY: Duration = Duration::from_secs(10);
/// A command may refuse a file for ever, as after a power cut in the middle of its copy. That must neither
/// fill a standby's disk nor keep a copy from being rebuilt.
const FAILURES_MAX: u32 = 60;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The user's `archive_command`.
    template: String,
    /// Its environment may have the key of the archive.
    unit: Unit,
    files: VecDeque<String>,
    /// Archives the first file.
    running: Option<Tool>,
    failure: Option<(String, Instant)>,
    /// In a row.
    failures: u32,
}

impl Backlog {
    /// Keeps a standby from recycling the files.
    pub(super) fn setting(&self) -> &'static str {
        if self.files.is_empty() { "" } else { "wal_keep_size = 1000TB\n" }
    }
}

fn expand(template: &str, file: &str) -> String {
    let expand = |part: &str| part.replace("%p", "pg_wal/%f").replace("%f", file);
    template.split("%%").map(expand).collect::<Vec<_>>().join("%")
}

/// Whether a server that stops has no process left but its archiver and its logger.
pub(super) fn is_all_that_is_left(server: u32) -> bool {
    let Ok(children) = fs::read_to_string(format!("/proc/{server}/task/{server}/children")) else {
        return false;
    };
    // The title is `postgres: [NAME: ]KIND ...`.
    let is = |child: &str, kind: &str| {
        let title = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
        title.split(": ").skip(1).take(2).any(|part| part.starts_with(kind))
    };
    let mut children = children.split_whitespace().filter(|child| !is(child, "logger"));
    children.next().is_some_and(|child| is(child, "archiver")) && children.next().is_none()
}

impl Postgresql<'_> {
    /// Exists once the primary has lacked a segment that this run of the standby needs.
    fn gap_mark(&self) -> PathBuf {
        self.site.own_config().with_extension("gap")
    }

    pub(super) fn open_archive(&self) -> Result<()> {
        Ok(fs::write(self.gap_mark(), "")?)
    }

    pub(super) fn close_archive(&self) -> Result<()> {
        Ok(if self.gap_mark().exists() { fs::remove_file(self.gap_mark()) } else { Ok(()) }?)
    }

    /// A server follows the archive's latest timeline, even that of a drill on another machine (R7). An
    /// archive that hangs would also hold up a promotion.
    pub(super) fn restore_option(&self) -> Result<String> {
        self.close_archive()?;
        let own = self.setting("restore_command")?;
        let mark = self.gap_mark();
        let guard =
            format!("case %f in *.history) exit 1; esac; [ -e '{}' ] || exit 1; ", mark.display());
        Ok(format!("--restore_command={}{own}", if own.is_empty() { "" } else { &guard }))
    }

    pub(super) fn find_backlog(&mut self) -> Result<()> {
        let names = self.list(STATUS);
        let ready = names.iter().filter_map(|name| name.strip_suffix(".ready"));
        let files: VecDeque<_> =
            ready.filter(|file| self.has(&format!("pg_wal/{file}"))).map(String::from).collect();
        if files.is_empty() || self.setting("archive_mode")? != "on" {
            return Ok(());
        }
        if self.is_backup() && !self.has(super::RESTORING) {
            // A rewind has copied the primary's own backlog.
            return self.site.shell(r#"find "$1" -name '*.ready' -delete; sync "$1""#, &[STATUS]);
        }
        let template = self.setting("archive_command")?;
        if !template.is_empty() {
            self.backlog =
                Backlog { template, files, unit: Unit::read(self.site), ..Backlog::default() };
        }
        self.configure()
    }

    fn archiver(&self, file: &str) -> Command {
        let line = expand(&self.backlog.template, file);
        let mut command = self.backlog.unit.command(self.site, "sh".as_ref());
        command.args(["-ec", ARCHIVE, "sh", &line, &format!("{STATUS}/{file}")]);
        command.env("PGDATA", &self.site.properties.data);
        command
    }

    /// Goes on without waiting, and returns why the last attempt has failed.
    pub(super) fn archive_next(&mut self) -> Option<String> {
        // A server that follows nobody yet may be promoted again.
        let file = self.backlog.files.front().filter(|_| self.source.is_some())?.clone();
        if self.backlog.failure.as_ref().is_none_or(|(_, at)| at.elapsed() > RETRY)
            && let Err(e) = self.poll_archiver(&file)
        {
            self.backlog.failure =
                Some((format!("the archive lacks {file}: {e:#}"), Instant::now()));
            self.backlog.failures += 1;
        }
        self.backlog.failure.as_ref().map(|(why, _)| why.clone())
    }

    fn poll_archiver(&mut self, file: &str) -> Result<()> {
        let gives_up = self.backlog.failures >= FAILURES_MAX;
        let mut tool = match self.backlog.running.take() {
            Some(tool) => tool,
            None if gives_up => self.set_backlog_aside()?,
            None => Tool::start(self.archiver(file))?,
        };
        let Some(status) = tool.poll()? else {
            self.backlog.running = Some(tool);
            return Ok(());
        };
        ensure!(status.success(), "{} ({status})", tool.last_lines(1));
        (self.backlog.failure, self.backlog.failures) = (None, 0);
        self.backlog.files.pop_front();
        if gives_up {
            self.backlog.files.clear();
        }
        if self.backlog.files.is_empty() { self.reload() } else { Ok(()) }
    }

    /// Has the files that are left to a person.
    pub(super) fn unarchived(&self) -> PathBuf {
        self.site.properties.data.with_added_extension("wolfpack-unarchived")
    }

    fn set_backlog_aside(&self) -> Result<Tool> {
        self.site.make_directory(&self.unarchived())?;
        Tool::start(
            self.tool("sh", &["-ec", SET_ASIDE, "sh", &self.unarchived().to_string_lossy()]),
        )
    }

    /// Before a rewind or clone deletes the files.
    pub(super) fn archive_all(&mut self) -> Result<()> {
        // A copy that a person has condemned may not have been started.
        if self.backlog.files.is_empty() && !self.list(STATUS).iter().all(|n| n.ends_with(".done"))
        {
            self.load_settings().and_then(|()| self.find_backlog())?;
        }
        while let Some(file) = self.backlog.files.front().cloned() {
            // Many commands refuse a file that an interrupted one has begun.
            let tool = self
                .backlog
                .running
                .take()
                .map_or_else(|| Tool::start(self.archiver(&file)), Ok)?;
            if let Err(e) = self.site.attend("archiving", tool) {
                ensure!(!self.site.inbox.state().stops, e);
                eprintln!("{e:#}");
                self.site.attend("keeping what the archive lacks", self.set_backlog_aside()?)?;
                self.backlog.files.clear();
            }
            self.backlog.files.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn placeholders_are_replaced_as_by_the_server() {
        assert_eq!(
            super::expand("cp %p /a/$(date +%%f)/%%%f", "01"),
            "cp pg_wal/01 /a/$(date +%f)/%01"
        );
    }
}

//! Finds the cron jobs and timers that listed files would run on every node, because `wolfpack if-owner`
//! does not guard them. Those of packages serve their own machine, and do not count.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;
use wolfpack_host::Host;
use wolfpack_host::script::{statements, without_comments};
use wolfpack_jobs::ownership::is_one_command;

use crate::nofollow::below;

/// A package ships it, and people add their jobs.
const CRONTAB: &str = "/etc/crontab";
const TABLES: [&str; 3] = ["/etc/cron.d", "/var/spool/cron/crontabs", "/var/spool/cron"];
const SCRIPTS: [&str; 5] = ["hourly", "daily", "weekly", "monthly", "yearly"];
const UNITS: &str = "/etc/systemd/system";
/// As in the kernel.
const LINKS_MAX: usize = 40;

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unguarded {
    Cron(PathBuf),
    Timer { timer: String, service: String },
}

impl Unguarded {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Cron(path) => format!("a cron job in {}", path.display()),
            Self::Timer { timer, .. } => format!("the job of {timer}"),
        }
    }

    pub(crate) fn remedy(&self, group: &str) -> String {
        let guard = format!("wolfpack if-owner {group}");
        let edit = match self {
            Self::Cron(_) => format!("make each command: {guard} -- sh -c 'COMMAND'"),
            Self::Timer { service, .. } => {
                format!("put 'ExecCondition=+{guard}' into {service}, and list that file too")
            }
        };
        format!("on the owner, {edit}; leave a job for all nodes out of the list")
    }
}

fn is_guarded(line: &str) -> bool {
    let command = line.split_once("if-owner ").and_then(|(_, rest)| rest.split_once(" -- "));
    command.is_some_and(|(_, command)| is_one_command(command))
}

fn has_unguarded_job(text: &str, is_table: bool) -> bool {
    let is_job = |line: &str| {
        if is_table {
            line.starts_with(|c: char| c.is_ascii_digit() || "*@".contains(c))
                && !line.contains("run-parts --report /etc/cron.")
        } else {
            !["#!", "set ", "PATH="].iter().any(|start| line.starts_with(start))
        }
    };
    statements(&text.replace("\\\n", " ")).any(|line| is_job(line) && !is_guarded(line))
}

/// A machine's files, as they are or as a switch would leave them.
pub(crate) struct View<'a> {
    /// Directories that stand for `/`. The first that has a path counts.
    pub(crate) layers: Vec<&'a Path>,
    pub(crate) removed: BTreeSet<&'a Path>,
}

impl View<'_> {
    fn place(&self, path: &Path) -> Option<PathBuf> {
        if self.removed.contains(path) {
            return None;
        }
        self.layers.iter().map(|top| below(top, path)).find(|at| at.symlink_metadata().is_ok())
    }

    /// The links on the way to a file, and lastly the file.
    fn way_to(&self, path: &Path) -> Vec<PathBuf> {
        let mut way = Vec::new();
        let mut real = PathBuf::new();
        let mut rest = path.to_owned();
        while let Some(next) = rest.components().next().filter(|_| way.len() < LINKS_MAX) {
            if next == Component::ParentDir {
                real.pop();
            } else {
                real.push(next);
            }
            rest = rest.components().skip(1).collect();
            if let Some(target) = self.place(&real).and_then(|place| place.read_link().ok()) {
                way.push(real.clone());
                real.pop();
                rest = target.join(rest);
            }
        }
        way.push(real);
        way
    }

    fn text(&self, path: &Path) -> Result<String> {
        let Some(place) = self.way_to(path).last().and_then(|real| self.place(real)) else {
            return Ok(String::new());
        };
        Ok(without_comments(&Host::Local.text(&place)?.unwrap_or_default()))
    }

    fn entries(&self, directory: &Path) -> Result<BTreeSet<PathBuf>> {
        let mut all = BTreeSet::new();
        for place in self.layers.iter().map(|top| below(top, directory)).filter(|at| at.is_dir()) {
            let found = Host::Local.entries(&place, usize::MAX)?;
            all.extend(found.iter().filter_map(|path| Some(directory.join(path.file_name()?))));
        }
        all.retain(|path| !self.removed.contains(&**path));
        Ok(all)
    }

    /// The first one that a chosen path brings.
    pub(crate) fn unguarded(&self, is_chosen: &dyn Fn(&Path) -> bool) -> Result<Option<Unguarded>> {
        let is_brought = |path: &Path| -> Result<bool> {
            let way = self.way_to(path);
            let real = way.last().map_or(path, |real| real).to_string_lossy();
            Ok(way.iter().any(|step| is_chosen(step))
                && !real.starts_with("/usr/lib/")
                && Host::Local.package_of(&real)?.is_none())
        };
        if is_chosen(CRONTAB.as_ref()) && has_unguarded_job(&self.text(CRONTAB.as_ref())?, true) {
            return Ok(Some(Unguarded::Cron(CRONTAB.into())));
        }
        let scripts = SCRIPTS.map(|name| (PathBuf::from(format!("/etc/cron.{name}")), false));
        for (directory, is_table) in
            TABLES.map(|name| (name.into(), true)).into_iter().chain(scripts)
        {
            for path in self.entries(&directory)? {
                // cron skips such leftovers as job.dpkg-old.
                if (path.starts_with("/var") || path.extension().is_none())
                    && is_brought(&path)?
                    && has_unguarded_job(&self.text(&path)?, is_table)
                {
                    return Ok(Some(Unguarded::Cron(path)));
                }
            }
        }
        let has_ending = |path: &Path, ending| path.extension().is_some_and(|own| own == ending);
        for wants in self.entries(UNITS.as_ref())?.iter().filter(|path| has_ending(path, "wants")) {
            for link in self.entries(wants)?.iter().filter(|path| has_ending(path, "timer")) {
                if is_brought(link)?
                    && let Some(job) = self.unguarded_timer(link)?
                {
                    return Ok(Some(job));
                }
            }
        }
        Ok(None)
    }

    /// `link`: the one that enables the timer.
    fn unguarded_timer(&self, link: &Path) -> Result<Option<Unguarded>> {
        let timer = link.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let text = self.text(link)?;
        let named = statements(&text).find_map(|line| line.strip_prefix("Unit="));
        let own = || format!("{}.service", timer.trim_end_matches(".timer"));
        let service = named.map_or_else(own, Into::into);
        let template = service.split_once('@').map(|(name, _)| format!("{name}@.service"));
        for unit in [&service].into_iter().chain(&template) {
            let drop_ins = self.entries(&Path::new(UNITS).join(format!("{unit}.d")))?;
            for file in drop_ins.iter().chain([&Path::new(UNITS).join(unit)]) {
                let guards = |line: &str| {
                    line.starts_with("ExecCondition=") && line.contains("if-owner ")
                        || line.starts_with("ExecStart=") && is_guarded(line)
                };
                // The start guard of a resource.
                if file.ends_with("zz-wolfpack.conf") || statements(&self.text(file)?).any(guards) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(Unguarded::Timer { timer, service }))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const JOB: &str = "MAILTO=root\n* * * * * root bill\n";
    const GUARDED: &str = "# bill\n* * * * * root wolfpack if-owner web -- sh -c 'bill > /x'\n";

    /// A content that begins with an arrow is a link.
    fn machine(files: &[(&str, &str)]) -> tempfile::TempDir {
        let top = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let place = below(top.path(), path.as_ref());
            fs::create_dir_all(place.with_file_name("")).unwrap();
            match content.strip_prefix("-> ") {
                Some(target) => symlink(target, place).unwrap(),
                None => fs::write(place, content).unwrap(),
            }
        }
        top
    }

    fn brought(own: &[(&str, &str)], staged: &[(&str, &str)]) -> String {
        let (stage, root) = (machine(staged), machine(own));
        let view = View { layers: vec![stage.path(), root.path()], removed: BTreeSet::new() };
        let job = view.unguarded(&|path| staged.iter().any(|(name, _)| path == Path::new(name)));
        job.unwrap().map(|job| job.name()).unwrap_or_default()
    }

    #[test]
    fn only_a_command_under_if_owner_is_guarded() {
        for (text, is_table, is_unguarded) in [
            (JOB, true, true),
            (GUARDED, true, false),
            (&format!("{GUARDED}@daily root bill"), true, true),
            ("@daily root wolfpack if-owner web && bill", true, true),
            ("@daily root wolfpack if-owner web -- bill; send", true, true),
            ("#!/bin/sh\nset -e\nexec wolfpack if-owner web -- \\\n bill\n", false, false),
            ("#!/bin/sh\nbill\n", false, true),
        ] {
            let text = without_comments(text);
            assert_eq!(has_unguarded_job(&text, is_table), is_unguarded, "{text}");
        }
    }

    #[test]
    fn a_cron_job_comes_with_its_file_or_a_link_on_the_way_to_it() {
        let (file, found) = ("/etc/cron.d/shop-bills", "a cron job in /etc/cron.d/shop-bills");
        assert_eq!(brought(&[], &[(file, JOB)]), found);
        assert_eq!(brought(&[(file, JOB)], &[(file, GUARDED)]), "");
        assert_eq!(brought(&[(file, JOB)], &[("/etc/cron.d/shop-bills.bak", JOB)]), "");
        let deployed = [
            (file, "-> /srv/now/cron"),
            ("/srv/now", "-> 1"),
            ("/srv/1/cron", GUARDED),
            ("/srv/2/cron", JOB),
        ];
        assert_eq!(brought(&deployed, &[("/srv/now", "-> ../srv/2")]), found);
        assert_eq!(brought(&deployed, &[("/srv/now", "-> now")]), "");
    }

    #[test]
    fn a_timer_counts_once_it_is_enabled() {
        let timer = ("/etc/systemd/system/bills.timer", "[Timer]\nUnit=send.service\n");
        let link = ("/etc/systemd/system/timers.target.wants/bills.timer", "-> ../bills.timer");
        let guard =
            ("/etc/systemd/system/send.service.d/a.conf", "ExecCondition=wolfpack if-owner web");
        assert_eq!(brought(&[], &[timer]), "");
        assert_eq!(brought(&[timer], &[link]), "the job of bills.timer");
        assert_eq!(brought(&[link], &[timer]), "the job of bills.timer");
        assert_eq!(brought(&[guard], &[timer, link]), "");
    }
}

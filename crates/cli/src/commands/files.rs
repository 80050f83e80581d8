//! `wolfpack files`: a group's list of files, and the copies on its possible owners.

mod restore;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::files::{self, Copy, EXCEPTIONS, GroupFiles, PATHS, Report};
use wolfpack_admin::rehearsal::{Drift, DriftCode};
use wolfpack_insight::rehearsals;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

const POLL: Duration = Duration::from_millis(100);

#[derive(Subcommand, Debug)]
pub(crate) enum Files {
    /// Show the lists, and whether each node's copy is current
    List { group: Option<String> },
    /// Have paths follow the group; the owner's files replace those of the other nodes
    Add {
        group: String,
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<String>,
        /// Leave this out from the start, as 'files exclude' does; may be repeated
        #[arg(long, value_name = "PATTERN")]
        exclude: Vec<String>,
    },
    /// Leave out what must differ between the nodes, or what the application writes
    Exclude {
        group: String,
        /// An absolute path, or a name at any depth; both may have *, ? and [...]
        #[arg(required = true, value_name = "PATTERN")]
        patterns: Vec<String>,
    },
    /// Take paths or exclusions off the list; each node keeps the files that it has
    Remove {
        group: String,
        #[arg(required = true, value_name = "PATH|PATTERN")]
        items: Vec<String>,
    },
    /// Copy now, and wait until every node is current
    Sync {
        group: String,
        /// End a conflict: the owner discards the other nodes' changes, and any other node gives its
        /// changes to the owner, also those that a copy has taken back within the last hour
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
    },
    /// Put back the files that the group had at a time, on all nodes; shows the difference first
    Restore(restore::Asked),
}

pub(crate) fn run(session: &Session, output: &mut Output, command: &Files) -> Result<(), Failure> {
    match command {
        Files::List { group } => {
            let s = session.service().summary()?;
            if let Some(group) = group {
                session.ask(&Request::GroupStatus { group: Some(group.clone()) })?;
            }
            show(&s, group.as_deref(), output)
        }
        Files::Add { group, paths, exclude } => edit(session, output, group, |list, excluded| {
            for path in trimmed(paths) {
                files::check_path(&path)?;
                list.push(path);
            }
            excluded.extend(trimmed(exclude));
            Ok(())
        }),
        Files::Exclude { group, patterns } => edit(session, output, group, |_, excluded| {
            excluded.extend(trimmed(patterns));
            Ok(())
        }),
        Files::Remove { group, items } => edit(session, output, group, |list, excluded| {
            for item in trimmed(items) {
                if !list.contains(&item) && !excluded.contains(&item) {
                    return Err(format!(
                        "'{item}' is no item of the list; 'wolfpack files exclude' leaves out a part of one"
                    ));
                }
                list.retain(|path| *path != item);
                excluded.retain(|pattern| *pattern != item);
            }
            Ok(())
        }),
        Files::Sync { group, from } => synchronize(session, output, group, from.clone()),
        Files::Restore(asked) => asked.run(session, output),
    }
}

/// A shell completes a directory with a slash.
fn trimmed(paths: &[String]) -> impl Iterator<Item = String> {
    paths.iter().map(|path| match path.trim_end_matches('/') {
        "" => path.clone(),
        plain => plain.into(),
    })
}

fn edit(
    session: &Session,
    output: &mut Output,
    group: &str,
    change: impl FnOnce(&mut Vec<String>, &mut Vec<String>) -> Result<(), String>,
) -> Result<(), Failure> {
    let s = session.service().status()?;
    let mut expect =
        s.groups.into_iter().find(|g| g.name == group).map(|g| g.policy).unwrap_or_default();
    expect.retain(|name, _| [PATHS, EXCEPTIONS].contains(&&**name));
    let [mut list, mut excluded] = [PATHS, EXCEPTIONS].map(|name| {
        Vec::from_iter(
            expect.get(name).into_iter().flat_map(|all| files::items(all)).map(String::from),
        )
    });
    change(&mut list, &mut excluded).map_err(|why| Failure::new(Exit::Invalid, clean(&why), ""))?;
    if let Some(item) = list.iter().chain(&excluded).find(|item| item.contains(';')) {
        let what = format!("'{}' has a semicolon", clean(item));
        return Err(Failure::new(Exit::Invalid, what, "name its directory, or use ? in a pattern"));
    }
    excluded.sort();
    excluded.dedup();
    let paths = files::list(list.iter().map(String::as_str));
    let set: BTreeMap<String, String> =
        [(PATHS.into(), paths), (EXCEPTIONS.into(), excluded.join(";"))].into();
    session.ask(&Request::GroupSet {
        group: group.into(),
        set: set.clone(),
        expect: expect.clone(),
    })?;
    if list.is_empty() {
        return show(&session.service().summary()?, Some(group), output);
    }
    let s = await_answers(session, group, &Request::GroupRehearse { group: group.into() })?;
    let former = expect.get(PATHS).map_or("", String::as_str);
    let Some(why) = refusal(&s, group, former) else { return conclude(&s, group, output) };
    let back = set.keys().map(|name| (name.clone(), expect.get(name).cloned().unwrap_or_default()));
    let expect = [(PATHS.into(), set[PATHS].clone())].into();
    session.ask(&Request::GroupSet { group: group.into(), set: back.collect(), expect })?;
    await_answers(session, group, &Request::GroupRehearse { group: group.into() })?;
    Err(Failure::new(Exit::Failed, clean(&why), "the list is as it was"))
}

/// Why the owner cannot offer a path that the `former` list lacked.
fn refusal(s: &ClusterStatus, group: &str, former: &str) -> Option<String> {
    let list = s.files.iter().find(|list| list.group == group)?;
    let is_new = |path: &PathBuf| files::items(former).all(|known| Path::new(known) != path);
    if !list.paths.iter().any(is_new) {
        return None;
    }
    let (_, report) = owners_report(s, list)?;
    let is_unread = report.unread.iter().any(is_new);
    let mut stale = report.findings.iter().filter(|finding| finding.code == DriftCode::FilesStale);
    stale.find(|finding| is_unread || finding.bars).map(|finding| finding.what.clone())
}

/// None: the owner has not answered the last request.
fn owners_report<'a>(s: &ClusterStatus, list: &'a GroupFiles) -> Option<(&'a String, &'a Report)> {
    let owner = s.groups.iter().find(|group| group.id == list.id)?.owner.as_ref()?;
    let copy = list.copies.iter().find(|copy| copy.node == *owner)?;
    Some((&copy.node, copy.report.as_ref().filter(|report| report.answers == Some(list.asked))?))
}

fn await_answers(
    session: &Session,
    group: &str,
    request: &Request,
) -> Result<ClusterStatus, Failure> {
    session.ask(request)?;
    let asked = Instant::now();
    loop {
        let s = session.service().summary()?;
        if rehearsals::copying(&s, group, asked).is_empty() {
            return Ok(s);
        }
        thread::sleep(POLL);
    }
}

pub(crate) fn synchronize(
    session: &Session,
    output: &mut Output,
    group: &str,
    keep: Option<String>,
) -> Result<(), Failure> {
    // The nodes find their last edits first.
    let mut s = await_answers(session, group, &Request::GroupRehearse { group: group.into() })?;
    if let Some(keep) = keep {
        s = await_answers(
            session,
            group,
            &Request::GroupChooseFiles { group: group.into(), keep, restore: None },
        )?;
    }
    conclude(&s, group, output)
}

fn list_of<'a>(s: &'a ClusterStatus, group: &str) -> Result<&'a GroupFiles, Failure> {
    s.files.iter().find(|list| list.group == group).ok_or_else(|| {
        let advice = format!("wolfpack files add {group} PATH");
        Failure::new(Exit::Invalid, format!("group '{group}' has no list of files"), advice)
    })
}

fn conclude(s: &ClusterStatus, group: &str, output: &mut Output) -> Result<(), Failure> {
    check_copies(list_of(s, group)?)?;
    show(s, Some(group), output)
}

/// Fails unless every member has every path.
fn check_copies(list: &GroupFiles) -> Result<(), Failure> {
    let Some(copy) = list.copies.iter().find(|copy| state(list, copy) != "current") else {
        return Ok(());
    };
    let is_trouble =
        |finding: &&Drift| matches!(finding.code, DriftCode::FilesStale | DriftCode::FilesConflict);
    Err(match list.findings().find(is_trouble) {
        Some(finding) => Failure::new(Exit::Failed, clean(&finding.what), clean(&finding.remedy)),
        None => {
            let what = format!("node '{}' has not copied the files", copy.node);
            Failure::new(
                Exit::Failed,
                what,
                "see 'wolfpack status', and 'journalctl -u wolfpack-files' there",
            )
        }
    })
}

fn state(list: &GroupFiles, copy: &Copy) -> &'static str {
    let has = |code| copy.report.iter().flat_map(|r| &r.findings).any(|f| f.code == code);
    if has(DriftCode::FilesConflict) {
        "conflict"
    } else if copy.is_pending || copy.report.as_ref().is_some_and(|report| report.is_copying) {
        "copying"
    } else if !list.is_current(copy) {
        "stale"
    } else if has(DriftCode::FilesStale) {
        "incomplete"
    } else {
        "current"
    }
}

fn show(s: &ClusterStatus, group: Option<&str>, output: &mut Output) -> Result<(), Failure> {
    let lists = Vec::from_iter(s.files.iter().filter(|l| group.is_none_or(|name| l.group == name)));
    let mut text = Vec::from_iter(lists.iter().map(|list| describe(s, list))).join("\n\n");
    if lists.is_empty() {
        text = "no files follow; add some by 'wolfpack files add GROUP PATH'".into();
    }
    output.local(&json!({ "reply": "files", "files": lists }), &text)
}

fn describe(s: &ClusterStatus, list: &GroupFiles) -> String {
    let owner = s.groups.iter().find(|g| g.id == list.id).and_then(|g| g.owner.as_ref());
    let mut lines = vec![format!("files of group '{}':", list.group)];
    lines.extend(list.paths.iter().map(|path| format!("  {}", clean(&path.to_string_lossy()))));
    lines.extend(list.exceptions.iter().map(|pattern| format!("  without {}", clean(pattern))));
    let mut table = Table::new(&["NODE", "COPY", "FILES", "MiB"]);
    let mut notes = Vec::new();
    for copy in &list.copies {
        let node = &copy.node;
        let report = copy.report.clone().unwrap_or_default();
        let state = match state(list, copy) {
            _ if s.uncopied.contains(node) => "unknown",
            "current" if owner == Some(node) => "original",
            state => state,
        };
        table.row(&[
            node,
            state,
            &report.files.to_string(),
            &report.bytes.div_ceil(1 << 20).to_string(),
        ]);
        notes.extend(report.findings.iter().map(|f| format!("{}: {}", f.what, f.remedy)));
        notes.extend(
            report.untested.map(|why| format!("node '{node}' could not test its last copy: {why}")),
        );
        notes.extend(report.undone);
        notes.extend(report.kept.map(|kept| {
            format!("node '{node}' keeps what its last copy has replaced or deleted in {kept}")
        }));
        if owner == Some(node) {
            for path in report.missing.iter() {
                notes.push(format!(
                    "{} does not exist on the owner, so no node has it",
                    path.display()
                ));
            }
        }
        notes.extend(report.mounts.iter().map(|point| {
            format!("{} is left out: it is a mount point on node '{node}'", point.display())
        }));
        if report.is_polled {
            notes.push(format!(
                "node '{node}' finds changes late; raise fs.inotify.max_user_watches there"
            ));
        }
    }
    lines.push(table.render(0).trim_end().into());
    lines.extend(notes.iter().map(|note| clean(note)));
    lines.join("\n")
}

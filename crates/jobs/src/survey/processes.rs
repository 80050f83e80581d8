//! The processes and mounts that would go on using a directory after the group's disk has taken its place.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wolfpack_host::mountinfo::{self, Mount};
use wolfpack_host::{Process, Result};

use super::{Findings, real_paths};

/// What a person's terminal has, such as the one in which the command was typed.
const OF_TERMINALS: [&str; 16] = [
    "bash",
    "sh",
    "dash",
    "zsh",
    "fish",
    "sudo",
    "su",
    "tmux: server",
    "tmux: client",
    "screen",
    "less",
    "tail",
    "tee",
    "watch",
    "timeout",
    "wolfpack",
];
/// These units only host other people's programs.
const HOSTS: [&str; 5] = ["user@", "ssh", "cron", "getty", "atd"];

/// A process that uses a path in the directories.
#[derive(Serialize, Deserialize)]
struct User {
    pid: i32,
    name: String,
    unit: Option<String>,
    path: String,
    writes: bool,
}

/// The second mounts of something in these directories.
fn binds<'a>(
    all: &'a [Mount],
    own: &[Mount],
    tops: &'a [PathBuf],
) -> Vec<(&'a Mount, &'a PathBuf)> {
    let mut found = Vec::new();
    for top in tops {
        let above = own.iter().filter(|m| top.starts_with(&m.point));
        let Some(home) = above.max_by_key(|m| m.point.as_os_str().len()) else { continue };
        let inside = home.root.join(top.strip_prefix(&home.point).unwrap_or(top));
        let is_bind =
            |m: &&Mount| m.id != home.id && m.device == home.device && m.root.starts_with(&inside);
        found.extend(all.iter().filter(is_bind).map(|m| (m, top)));
    }
    found
}

fn use_of(process: Process, own: &[Mount], tops: &[PathBuf]) -> Result<Option<User>> {
    let mut paths = Vec::new();
    // The paths of a container are not this machine's.
    if process.link("root")?.is_some_and(|root| root == Path::new("/")) && process.is_confined()? {
        let mounts = mountinfo::parse(&process.text("mountinfo")?);
        paths.extend(binds(&mounts, own, tops).into_iter().map(|(_, top)| (true, top.clone())));
    } else {
        let open = process.descriptors(usize::MAX)?.into_iter();
        paths.extend(open.map(|open| (open.is_writable(), open.target)));
        paths.extend(
            process.mappings()?.into_iter().map(|mapped| (mapped.is_writable, mapped.path)),
        );
        paths.extend(process.link("cwd")?.map(|path| (false, path)));
    }
    paths.retain(|(_, path)| tops.iter().any(|top| path.starts_with(top)));
    let Some((writes, path)) = paths.into_iter().max_by_key(|(writes, _)| *writes) else {
        return Ok(None);
    };
    let name = process.text("comm")?.trim().into();
    let path = path.display().to_string();
    Ok(Some(User { pid: process.0, name, unit: process.unit()?, path, writes }))
}

/// `own`: the units that move too.
pub(super) fn survey(
    found: &mut Findings<'_>,
    places: &[String],
    own: &BTreeSet<String>,
) -> Result<()> {
    if places.is_empty() {
        return Ok(());
    }
    let tops = real_paths(found.host, places)?;
    let mounts = found.host.mounts()?;
    let users: Vec<Result<User>> = found.host.call("processes that use the data", || {
        Ok(Process::all()?
            .into_iter()
            .filter_map(|process| use_of(process, &mounts, &tops).transpose())
            .collect())
    })?;
    for User { pid, name, unit, path, writes } in users.iter().flatten() {
        let what = format!("{name} (process {pid}) uses {path}, and would keep the old copy");
        match unit {
            Some(unit) if own.contains(unit) || unit.starts_with("wolfpack") => {}
            Some(unit) if !HOSTS.iter().any(|host| unit.starts_with(host)) => {
                found.neighbour(
                    unit,
                    &format!("{unit}: {what}"),
                    &format!("take it along by --with {unit}"),
                );
            }
            _ if !writes && OF_TERMINALS.iter().any(|known| *known == name) => {
                found.add(
                    "warning",
                    "terminal",
                    format!("{what}: change into that directory again afterwards"),
                );
            }
            _ => found.neighbour(name, &what, "end it"),
        }
    }
    users.into_iter().try_for_each(|user| user.map(drop))
}

pub(super) fn mounts(found: &mut Findings<'_>) -> Result<()> {
    let tops = real_paths(found.host, &found.survey.data)?;
    let all = found.host.mounts()?;
    for (path, top) in found.survey.data.iter().zip(&tops) {
        for mount in all.iter().filter(|m| m.point.starts_with(top) && m.point != *top) {
            let point = mount.point.to_string_lossy();
            let what = format!("the mount at {point} would be copied and hidden");
            found.neighbour(&point, &what, "mount it elsewhere and link to it");
        }
        let is_link = found.host.stat(path.as_ref())?.is_some_and(|stat| stat.is_link);
        if is_link || all.iter().any(|m| m.point == *top) {
            let effect = "it looks empty on an idle node, and a backup of it does not fail there";
            found.add("warning", path, format!("{path} is a volume or link, so {effect}"));
        }
    }
    for (mount, top) in binds(&all, &all, &tops) {
        let point = mount.point.to_string_lossy();
        let what = format!("the mount at {point} would keep the old copy of {}", top.display());
        found.neighbour(&point, &what, "replace it by a link");
    }
    Ok(())
}

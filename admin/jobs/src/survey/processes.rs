//! The processes and mounts that would go on using a directory after the group's disk has taken its place.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use wolfpack_host::mountinfo::{self, Mount};

use super::Findings;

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

/// The second mounts of something in these directories.
fn binds<'a>(all: &'a [Mount], own: &[Mount], tops: &[PathBuf]) -> Vec<(&'a Mount, PathBuf)> {
    let mut found = Vec::new();
    for top in tops {
        let Some(home) = own
            .iter()
            .filter(|m| top.starts_with(&m.point))
            .max_by_key(|m| m.point.as_os_str().len())
        else {
            continue;
        };
        let inside = home.root.join(top.strip_prefix(&home.point).unwrap_or(top));
        found.extend(
            all.iter()
                .filter(|m| {
                    m.id != home.id && m.device == home.device && m.root.starts_with(&inside)
                })
                .map(|m| (m, top.clone())),
        );
    }
    found
}

/// A path in the directories, and whether the process has it open for writing.
fn use_of(process: &Path, own: &[Mount], tops: &[PathBuf]) -> Option<(PathBuf, bool)> {
    let identity = |path: &Path| path.metadata().ok().map(|about| (about.dev(), about.ino()));
    let text = |name: &str| {
        String::from_utf8_lossy(&fs::read(process.join(name)).unwrap_or_default()).into_owned()
    };
    let is_inside = |path: &PathBuf| tops.iter().any(|top| path.starts_with(top));
    let root = process.join("root");
    // The paths of a container are not this machine's.
    if fs::read_link(&root).ok()? == Path::new("/") && identity(&root) != identity("/".as_ref()) {
        return binds(&mountinfo::parse(&text("mountinfo")), own, tops)
            .pop()
            .map(|(_, top)| (top, true));
    }
    let links = fs::read_dir(process.join("fd")).ok()?.flatten().map(|entry| entry.path());
    let open = links.filter_map(|link| {
        Some((
            fs::read_link(&link).ok().filter(is_inside)?,
            link.symlink_metadata().ok()?.mode() & 0o200 != 0,
        ))
    });
    let maps = text("maps");
    let mapped = maps.lines().filter_map(|line| {
        Some((PathBuf::from(&line[line.find('/')?..]), line.contains(" rw-s ")))
    });
    let home = fs::read_link(process.join("cwd")).ok().map(|path| (path, false));
    open.chain(mapped.chain(home).filter(|(path, _)| is_inside(path)))
        .max_by_key(|(_, writes)| *writes)
}

/// `own`: the units that move too.
pub(super) fn survey(found: &mut Findings<'_>, tops: &[PathBuf], own: &BTreeSet<String>) {
    let mounts = mountinfo::own().unwrap_or_default();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten().filter(|_| !tops.is_empty())
    {
        let (process, Some(pid)) =
            (entry.path(), entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()))
        else {
            continue;
        };
        let text = |name: &str| {
            fs::read_to_string(process.join(name)).unwrap_or_default().trim().to_owned()
        };
        let (name, group) = (text("comm"), text("cgroup"));
        let unit = group.split(['/', '\n']).find(|part| part.ends_with(".service"));
        if unit.is_some_and(|unit| own.contains(unit) || unit.starts_with("wolfpack")) {
            continue;
        }
        let Some((path, writes)) = use_of(&process, &mounts, tops) else { continue };
        let what =
            format!("{name} (process {pid}) uses {}, and would keep the old copy", path.display());
        match unit.filter(|unit| {
            !["user@", "ssh", "cron", "getty", "atd"].iter().any(|host| unit.starts_with(host))
        }) {
            Some(unit) => found.neighbour(
                unit,
                &format!("{unit}: {what}"),
                &format!("take it along by --with {unit}"),
            ),
            None if !writes && OF_TERMINALS.contains(&&*name) => found.add(
                "warning",
                "terminal",
                format!("{what}: change into that directory again afterwards"),
            ),
            None => found.neighbour(&name, &what, "end it"),
        }
    }
}

pub(super) fn mounts(found: &mut Findings<'_>, tops: &[PathBuf]) {
    let all = mountinfo::own().unwrap_or_default();
    for top in tops {
        for point in all
            .iter()
            .filter(|m| m.point.starts_with(top) && m.point != *top)
            .map(|m| m.point.to_string_lossy())
        {
            found.neighbour(
                &point,
                &format!("the mount at {point} would be copied and hidden"),
                "mount it elsewhere and link to it",
            );
        }
    }
    for (mount, top) in binds(&all, &all, tops) {
        let point = mount.point.to_string_lossy();
        found.neighbour(
            &point,
            &format!("the mount at {point} would keep the old copy of {}", top.display()),
            "replace it by a link",
        );
    }
    for (path, top) in found.survey.data.iter().zip(tops) {
        if Path::new(path).is_symlink() || all.iter().any(|m| m.point == *top) {
            found.add("warning", path, format!("{path} is a volume or link, so it looks empty on an idle node, and a backup of it does not fail there"));
        }
    }
}

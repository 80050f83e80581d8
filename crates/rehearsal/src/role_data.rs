//! What would happen to a group's data: what would stay behind on its owner, files that its disk would
//! hide on this node, and a release that would convert it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Result;
use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};
use wolfpack_host::{Process, mountinfo};
use wolfpack_jobs::own_copy;
use wolfpack_jobs::role::Instance;
use wolfpack_jobs::survey::places::{is_scratch, is_shared};
use wolfpack_jobs::versions::series;

use crate::machine::Machine;
use crate::needs::{Kind, Need, State, aspect};
use crate::subject::Subject;

const PATH: &str = "path ";
const PROCESSES_MAX: usize = 50;

/// Whether a finding is of data that only the owner has, so that no other node may take the group.
pub(crate) fn is_local(drift: &Drift) -> bool {
    drift.code == DriftCode::DataStays && drift.bars
}

pub(crate) fn path_of(drift: &Drift) -> Option<&Path> {
    drift.thing.strip_prefix(PATH).map(Path::new)
}

/// Whether a finding says that its node would start the application on an empty mount point, or with a
/// server that is too old for the data.
fn is_lacked(drift: &Drift) -> bool {
    let is_of = |kind: Kind| drift.thing.split(' ').next() == Some(kind.noun());
    drift.bars
        && (is_of(Kind::Mount) || is_of(Kind::Package) && drift.code == DriftCode::NodeDiffers)
}

/// For the core: the data that only this node has.
pub(crate) fn local(s: &ClusterStatus, before: &[String]) -> Vec<String> {
    entries(s, before, true, is_local)
}

/// For the core: what this node lacks to use the data of the other nodes' groups.
pub(crate) fn lacked(s: &ClusterStatus, before: &[String]) -> Vec<String> {
    entries(s, before, false, is_lacked)
}

/// `before`: the last entries, which last while a group is offline or has no standby.
fn entries(
    s: &ClusterStatus,
    before: &[String],
    is_owner: bool,
    counts: fn(&Drift) -> bool,
) -> Vec<String> {
    let groups = s.groups.iter().filter(|g| (g.owner.as_ref() == Some(&s.node)) == is_owner);
    let entries = groups.filter_map(|g| {
        let Some(own) = s.rehearsals.iter().find(|r| r.group == g.name && r.node == s.node) else {
            return before.iter().find(|entry| entry.starts_with(&g.id)).cloned();
        };
        let drift = own.open(&s.silences).find(|drift| counts(drift))?;
        Some(format!("{} {}", g.id, drift.thing.strip_prefix(PATH).unwrap_or(&drift.thing)))
    });
    entries.collect()
}

fn staying(node: &str, thing: String, place: &str, because: &str, remedy: &str) -> Drift {
    let what = format!(
        "the data in {place} would stay behind on node '{node}' ({because}), so no other node takes the group"
    );
    let remedy =
        format!("{remedy}; if the group can do without that data, acknowledge this problem");
    Drift { bars: true, ..Drift::new(DriftCode::DataStays, node, thing, what, remedy) }
}

/// `stays`: what the observation has found, each with its evidence.
pub(crate) fn outside(
    subject: &Subject<'_>,
    node: &str,
    stays: &BTreeMap<PathBuf, String>,
) -> Vec<Drift> {
    let counts = |path: &Path| {
        // The list of files copies a log well enough.
        let is_copied = subject.listed.covers(path) && is_scratch(path);
        !is_copied
            && !subject.role.is_some_and(|role| role.ignores(path))
            && !path.ancestors().skip(1).any(|above| stays.contains_key(above))
    };
    let remedy = format!(
        "move it to the group's disk ('wolfpack role add {} directory'), or to storage that all nodes share",
        subject.group
    );
    let all = stays.iter().filter(|(path, _)| counts(path)).map(|(path, because)| {
        let path = format!("{:.200}", path.to_string_lossy());
        staying(node, format!("{PATH}{path}"), &path, because, &remedy)
    });
    all.collect()
}

/// The volumes that the group's containers have in their engine's own directory.
pub(crate) fn volumes(machine: &Machine, subject: &Subject<'_>, node: &str) -> Result<Vec<Drift>> {
    let disks = subject.on_disk.iter().filter_map(|top| machine.mounts.of(top));
    let disks = Vec::from_iter(disks.map(|mount| mount.device));
    let mut points = BTreeSet::new();
    for process in machine.processes_of(subject).into_iter().take(PROCESSES_MAX).map(Process) {
        if !process.is_confined()? {
            continue;
        }
        for mount in mountinfo::parse(&process.text("mountinfo")?) {
            let moves = is_shared(&mount) || disks.contains(&mount.device);
            if mount.root.ends_with("_data") && !mount.read_only() && !moves {
                points.insert(format!("{:.200}", mount.point.to_string_lossy()));
            }
        }
    }
    let remedy = format!(
        "the roles 'container' and 'compose' move it to the group's disk at 'wolfpack role set {}'; do not restart the container before that",
        subject.group
    );
    let all = points.iter().map(|point| {
        staying(node, format!("volume {point}"), point, "a container's volume", &remedy)
    });
    Ok(all.collect())
}

pub(crate) fn unflushed(subject: &Subject<'_>, node: &str) -> Drift {
    let what =
        "a failover would lose the last files that the application has written without a flush";
    let remedy = format!(
        "run 'wolfpack role set {}', which restarts the group with a disk that flushes each write",
        subject.group
    );
    Drift::new(DriftCode::DataStays, node, "writes unflushed".into(), what.into(), remedy)
}

pub(crate) fn judge(
    role: &Instance,
    node: &str,
    measured: &[(&Need, Option<State>)],
    report: &mut Report,
) {
    for path in with_strays(role, own_copy::has_stray_files, report) {
        report.findings.push(stray(node, path));
    }
    let has_data =
        !role.replicated.is_empty() || role.data.iter().any(|path| path.starts_with("/var/lib"));
    for (need, own) in measured.iter().filter(|(need, _)| {
        has_data && need.thing.0 == Kind::Package && role.packages.contains(&need.thing.1)
    }) {
        let of = |state: &State| Some(series(&need.thing.1, state.get(aspect::VERSION)?));
        let drift = report.findings.iter_mut().find(|drift| drift.thing == need.thing.to_string());
        let (Some(theirs), Some(ours), Some(drift)) =
            (of(&need.state), own.as_ref().and_then(of), drift)
        else {
            continue;
        };
        if ours > theirs {
            drift.what += "; once it has converted the data, a move there cannot be taken back";
            drift.is_one_way = true;
        } else if ours < theirs {
            drift.what += "; the older release may not read the data";
            // A standby that still follows has read it.
            drift.bars |= role.replicated.is_empty() && ours.first() < theirs.first();
        }
    }
}

/// On the owner.
pub(crate) fn covered(role: &Instance, node: &str, report: &mut Report) {
    for path in with_strays(role, own_copy::covers_stray_files, report) {
        report.findings.push(Drift {
            what: format!("the group's disk hides files that were written to {path} while node '{node}' was idle"),
            remedy: "they appear again when the group moves away".into(),
            ..stray(node, path)
        });
    }
}

fn with_strays<'a>(
    role: &'a Instance,
    has_any: fn(&Path) -> io::Result<bool>,
    report: &mut Report,
) -> Vec<&'a String> {
    let all = role.data.iter().filter(|path| {
        has_any(path.as_ref()).unwrap_or_else(|e| {
            report.unknown.push(format!("whether this node has files of its own in {path}: {e}"));
            false
        })
    });
    all.collect()
}

fn stray(node: &str, path: &str) -> Drift {
    let what = format!(
        "something has written to {path} on the idle node '{node}', where nobody serves it"
    );
    let remedy = "copy what you need to the owner; then 'wolfpack role check GROUP --repair' sets the files aside";
    Drift::new(DriftCode::DataStays, node, format!("files {path}"), what, remedy.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_data_needs_keeps_the_last_node_from_a_group() {
        for (code, thing, bars, is_barred) in [
            (DriftCode::NodeLacks, "mount /nas", true, true),
            (DriftCode::NodeLacks, "mount /named/in/a/comment", false, false),
            (DriftCode::NodeDiffers, "package mariadb-server", true, true),
            (DriftCode::NodeLacks, "package php-gd", true, false),
            (DriftCode::NodeLacks, "file /etc/shop.pem", true, false),
        ] {
            let drift = Drift::new(code, "b", thing.into(), String::new(), String::new());
            assert_eq!(is_lacked(&Drift { bars, ..drift }), is_barred, "{thing}");
        }
    }
}

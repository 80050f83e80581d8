//! The data that the application keeps outside of what moves. The next owner would start without it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};
use wolfpack_host::{Host, Process, Result};
use wolfpack_types::text::shell_word;

use super::places::{DECLARING, declared, is_local, is_scratch, is_shared};
use super::{Findings, real_paths};

const STATE: &str = "/var/lib";

#[derive(Serialize, Deserialize)]
struct Written {
    unit: String,
    path: PathBuf,
    /// A setting of the unit names it. Otherwise it is a file that is open.
    is_declared: bool,
}

/// On this node's own file systems.
fn written(units: &[&str]) -> Result<Vec<Written>> {
    let host = Host::Local;
    let mut all = Vec::new();
    for unit in host.units(units, &DECLARING)? {
        for setting in DECLARING {
            let paths = Vec::from_iter(unit.words(&[setting]).filter_map(|w| declared(setting, w)));
            let of = |path| Written { unit: unit.get("Id").into(), path, is_declared: true };
            all.extend(paths.into_iter().map(of));
        }
    }
    for process in Process::all()? {
        let Some(unit) = process.unit()?.filter(|unit| units.contains(&&**unit)) else { continue };
        if process.is_confined()? {
            continue;
        }
        for open in process.descriptors(usize::MAX)? {
            let is_log = open.number <= 2 || open.flags.contains(OFlag::O_APPEND);
            if open.is_writable() && !is_log && !is_scratch(&open.target) {
                all.push(Written { unit: unit.clone(), path: open.target, is_declared: false });
            }
        }
    }
    let mounts = host.mounts()?;
    let stays = |path: &Path| {
        let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
        !is_local(path) && !above.max_by_key(|m| m.point.as_os_str().len()).is_some_and(is_shared)
    };
    let mut local = Vec::new();
    for one in all.into_iter().filter(|one| stays(&one.path)) {
        let has_content = host.stat(&one.path)?.is_some_and(|stat| stat.is_file && stat.bytes > 0);
        if (one.is_declared || has_content) && stays(&host.real_path(&one.path)?) {
            local.push(one);
        }
    }
    Ok(local)
}

/// The directory that a person would move, unless other programs share that.
fn home_of(file: &Path) -> &Path {
    let is_own = |above: &&Path| above.iter().count() > 2 && *above != Path::new(STATE);
    file.parent().filter(is_own).unwrap_or(file)
}

/// `own`: the units that move.
pub(super) fn survey(found: &mut Findings<'_>, own: &BTreeSet<String>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    if survey.writers.is_empty() {
        return Ok(());
    }
    let units = survey.writers.iter().chain(own.difference(&survey.units));
    let units = Vec::from_iter(units.map(String::as_str));
    let ignored = survey.ignored.iter().filter(|name| name.starts_with('/'));
    let mut settled = Vec::from_iter(survey.carried.iter().chain(ignored).cloned());
    // A copy of a file that is being written may be torn.
    settled.retain(|top| !survey.listed.contains(top) || survey.ignored.contains(top));
    let mut settled = real_paths(host, &settled)?;
    for Written { unit, path, is_declared } in host.call("written data", || written(&units))? {
        let real = host.real_path(&path)?;
        // Of a declared directory, a person may have chosen the part that matters.
        let is_chosen = is_declared
            && survey
                .carried
                .iter()
                .map(Path::new)
                .any(|top| top.starts_with(&path) || path.starts_with(top));
        if is_chosen || settled.iter().any(|top| real.starts_with(top)) {
            continue;
        }
        let (home, evidence) = if is_declared {
            (&*path, "its StateDirectory= or ReadWritePaths=".into())
        } else {
            (home_of(&path), format!("it writes to {}", path.display()))
        };
        settled.push(host.real_path(home)?);
        let name = home.to_string_lossy();
        let what =
            format!("{unit} has data in {name} ({evidence}), which the next owner would lack");
        let remedy = format!(
            "put it on a disk (--mirror or --disk) by --with directory --set directory.data={}",
            shell_word(&name)
        );
        found.neighbour(&name, &what, &remedy);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::survey::Survey;

    #[test]
    fn data_must_move_or_be_given_up() {
        let [state, database, log] = ["/var/lib/shop", "/opt/shop/a.db", "/opt/shop/a.db-wal"];
        let inner = "/var/lib/shop/db/rows";
        let answer = [state, inner, database, log].map(
            |path| json!({"unit": "shop.service", "path": path, "is_declared": path == state}),
        );
        let paths = [state, inner, database, log, "/opt/shop", "/var/lib/shop/db"];
        let resolved = paths.map(|path| (format!("resolve {path}"), Ok(json!(path))));
        let host = Host::Recorded(
            resolved.into_iter().chain([("written data".into(), Ok(json!(answer)))]).collect(),
        );
        for (mut given, refused) in [
            (json!({}), &["/opt/shop", state][..]),
            (json!({"carried": [state]}), &["/opt/shop"]),
            (json!({"carried": ["/var/lib/shop/db"], "ignored": ["/opt/shop"]}), &[]),
            (json!({"carried": [state, "/opt/shop"], "listed": ["/opt/shop"]}), &["/opt/shop"]),
        ] {
            given["writers"] = json!(["shop.service"]);
            let order: Survey = serde_json::from_value(given).unwrap();
            let mut found = Findings { survey: &order, host: &host, all: Default::default() };
            survey(&mut found, &BTreeSet::new()).unwrap();
            let names = found.all.keys().filter_map(|fact| fact.strip_prefix("neighbour "));
            assert_eq!(Vec::from_iter(names), refused, "{order:?}");
        }
    }
}

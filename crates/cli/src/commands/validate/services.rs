//! Checks for outside interference with a node's services: package updates that restart them, and
//! systemd limits that all resources share.

use std::fs;
use std::path::Path;

use wolfpack_host::Host;
use wolfpack_host::units::Unit;

use super::{Finding, Topic, readiness};

const SERVICES: Topic = Topic("Services");

/// The guard's limit counts all resources of the node; below this, a few large ones do not fit.
const TASKS_MIN: u64 = 32_768;

/// Of a machine that is a node and runs systemd.
pub(super) fn all(host: &Host) -> Vec<Finding> {
    let names = ["wolfpack-guard.service", "wolfpackd.service", "wolfpack.slice"];
    let mut found = match host.units(&names, &["TasksMax"]) {
        Ok(units) => judge_units(&units),
        Err(e) => {
            vec![SERVICES.unknown(format!("the limits of the units, and their start at boot: {e}"))]
        }
    };
    found.extend(needrestart(Path::new("/etc/needrestart")));
    found
}

fn judge_units(units: &[Unit]) -> Vec<Finding> {
    let [guard, service, slice] = units else { return Vec::new() };
    let boot = readiness::boot(guard.get("UnitFileState"), service.get("UnitFileState"));
    [guard, slice].into_iter().filter_map(task_limit).chain(boot).collect()
}

/// A unit that was limited to fewer processes than the package allows.
fn task_limit(unit: &Unit) -> Option<Finding> {
    let limit = unit.get("TasksMax").parse::<u64>().ok()?;
    let id = unit.get("Id");
    (limit < TASKS_MIN && unit.get("LoadState") == "loaded").then(|| {
        SERVICES.warning(
            format!("{id} allows {limit} processes and threads for all resources of this node"),
            format!("run 'systemctl set-property {id} TasksMax=infinity'"),
        )
    })
}

/// It counts applications as their guard, and restarts that when one of their libraries was updated.
fn needrestart(dir: &Path) -> Option<Finding> {
    // The directory may be there for the sake of this package alone.
    if !dir.join("needrestart.conf").exists() {
        return None;
    }
    let files = fs::read_dir(dir.join("conf.d")).into_iter().flatten().flatten();
    let mut files =
        files.map(|file| file.path()).filter(|p| p.extension().is_some_and(|e| e == "conf"));
    let spares = |text: String| {
        let mut rules = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        rules.any(|line| line.contains("override_rc") && line.contains("wolfpack"))
    };
    if files.any(|file| fs::read_to_string(file).is_ok_and(spares)) {
        return Some(SERVICES.good("needrestart leaves them alone"));
    }
    Some(SERVICES.warning(
        "needrestart restarts them after an update of a library: the groups move, on several nodes at once",
        "write '$nrconf{override_rc}{qr(^wolfpack)} = 0;' to /etc/needrestart/conf.d/wolfpack.conf",
    ))
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn a_limit_for_all_resources_is_named() {
        let slice = |state: &str, limit: &str| {
            task_limit(&Unit::parse(&format!(
                "Id=wolfpack.slice\nLoadState={state}\nTasksMax={limit}"
            )))
        };
        assert_eq!(slice("loaded", "infinity"), None);
        assert_eq!(slice("not-found", "4915"), None);
        let found = slice("loaded", "4915").unwrap();
        assert!(found.advice.contains("wolfpack.slice TasksMax=infinity"), "{found:?}");
    }

    #[test]
    fn a_systemd_that_does_not_answer_is_reported() {
        assert_eq!(all(&Host::Recorded([].into()))[0].grade, Grade::Unknown);
    }

    #[test]
    fn needrestart_is_to_leave_the_services_alone() {
        let dir = std::env::temp_dir().join(format!("wolfpack-needrestart-{}", std::process::id()));
        assert_eq!(needrestart(&dir), None);
        fs::create_dir_all(dir.join("conf.d")).unwrap();
        assert_eq!(needrestart(&dir), None);
        fs::write(dir.join("needrestart.conf"), "").unwrap();
        let grade = || needrestart(&dir).unwrap().grade;
        assert_eq!(grade(), Grade::Warning);
        let file = dir.join("conf.d/wolfpack.conf");
        fs::write(&file, "# $nrconf{override_rc}{qr(^wolfpack)} = 0;\n").unwrap();
        assert_eq!(grade(), Grade::Warning);
        fs::write(&file, include_str!("../../../../../systemd/wolfpack.needrestart.conf")).unwrap();
        assert_eq!(grade(), Grade::Good);
        fs::remove_dir_all(&dir).unwrap();
    }
}

//! Checks for outside interference with a node's services: package updates that restart them, and
//! systemd limits that all resources share.

use std::fs;
use std::path::Path;

use super::checks::tool;
use super::{Finding, Topic};

const SERVICES: Topic = Topic("Services");

/// The guard's limit counts all resources of the node; below this, a few large ones do not fit.
const TASKS_MIN: u64 = 32_768;

/// Of a machine that is a node and runs systemd.
pub(super) fn all() -> Vec<Finding> {
    let asked =
        ["show", "--property=Id,LoadState,TasksMax", "wolfpack-guard.service", "wolfpack.slice"];
    let mut found = tasks(&tool("systemctl", &asked).unwrap_or_default());
    found.extend(needrestart(Path::new("/etc/needrestart")));
    found
}

/// Of lines `KEY=VALUE`; empty if there is none.
pub(super) fn value<'a>(text: &'a str, key: &str) -> &'a str {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
}

/// Units that somebody has limited to fewer processes than the package does.
fn tasks(answer: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    for unit in answer.split("\n\n") {
        let limit = value(unit, "TasksMax").parse::<u64>().ok().filter(|limit| *limit < TASKS_MIN);
        let Some(limit) = limit.filter(|_| value(unit, "LoadState") == "loaded") else { continue };
        let id = value(unit, "Id");
        found.push(SERVICES.warning(
            format!("{id} allows {limit} processes and threads for all resources of this node"),
            format!("run 'systemctl set-property {id} TasksMax=infinity'"),
        ));
    }
    found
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
        let answer = |guard: &str, slice: &str| {
            format!(
                "Id=wolfpack-guard.service\nLoadState=loaded\nTasksMax={guard}\n\nId=wolfpack.slice\n\
                 LoadState=loaded\nTasksMax={slice}\n"
            )
        };
        assert_eq!(tasks(&answer("infinity", "infinity")), []);
        assert_eq!(tasks(&answer("4915", "infinity").replace("=loaded", "=not-found")), []);
        assert_eq!(tasks(""), []);
        let found = tasks(&answer("infinity", "4915"));
        assert_eq!(found.len(), 1);
        assert!(found[0].advice.contains("wolfpack.slice TasksMax=infinity"), "{found:?}");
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
        fs::write(&file, include_str!("../../../../systemd/wolfpack.needrestart.conf")).unwrap();
        assert_eq!(grade(), Grade::Good);
        fs::remove_dir_all(&dir).unwrap();
    }
}

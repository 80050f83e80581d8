//! The environment of a job's scripts. Values reach a script only in this way, so no shell interprets them.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::jobs::{ExistingData, Order, Storage};

use super::{Chore, Script};
use crate::job::Job;
use crate::replicas::task;
use crate::role::detect::Detection;
use crate::role::{self, Instance};
use crate::versions;

type Variables = Vec<(&'static str, String)>;

/// `scope`: what the script works on.
pub(super) fn of(
    script: Script,
    job: &Job,
    s: &ClusterStatus,
    roles: &[Instance],
    scope: Option<Instance>,
) -> Result<BTreeMap<String, String>, String> {
    let program = std::env::current_exe().unwrap_or_default();
    let mut all = vec![
        ("NODE", s.node.clone()),
        ("JOBS", program.to_string_lossy().trim_end_matches(" (deleted)").into()),
        ("BEGAN", job.began_us.to_string()),
        ("KEPT", super::kept_files(job)),
    ];
    let mut environment = BTreeMap::new();
    if let Order::NodeUpdate(order) = &job.asked.order {
        let members =
            || roles.iter().filter(|role| role.nodes.contains(&s.node)).flat_map(Instance::members);
        all.extend(order.command.iter().map(|command| ("COMMAND", command.expose().into())));
        all.extend([
            (
                "PACKAGES",
                lines(roles.iter().flat_map(Instance::members).flat_map(|role| &role.packages)),
            ),
            ("UNITS", lines(members().flat_map(|role| &role.units))),
            ("DATA", lines(members().flat_map(|role| &role.data))),
        ]);
        if script == Script::Role(Chore::Convert) {
            let (text, values) = role::conversion(versions::to_convert(s, roles, job, &s.node));
            all.push(("CONVERT", text));
            environment = values;
        }
    } else if let Order::NodeLeave { node } = &job.asked.order {
        all.push(("LEAVING", node.clone()));
        all.extend(job.receipt.clone().map(|receipt| ("RECEIPT", receipt)));
    } else if matches!(script, Script::Database(_)) {
        all.extend(task::variables(job, s)?);
    } else if let Some((role, scope)) = job.role.as_ref().zip(scope) {
        all.extend(of_role(&scope, job, s));
        all.extend(of_order(&scope, job, s));
        if script == Script::Inspect {
            all.extend(of_inspection(&role.whole(), &scope, job, s));
        }
        if script == Script::Role(Chore::StartPlain) && job.former.is_none() {
            all.push(("LEFT", role.left()));
        }
        environment = scope.values;
        let is_undo = script == Script::Role(Chore::InstallFormer);
        if let Some(former) = job.former.as_ref()
            && (is_undo || script == Script::Install)
        {
            let (text, values) = role::reconfiguration(former, role, &s.node, is_undo);
            all.push(("RECONFIGURE", text));
            all.push(("REENABLED", lines(role.disabled_by_former(former))));
            environment.extend(values);
        }
        environment.extend(job.detection.iter().flat_map(Detection::environment));
    }
    environment.extend(all.into_iter().map(|(name, value)| (format!("WOLFPACK_{name}"), value)));
    Ok(environment)
}

fn lines(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().fold(String::new(), |text, item| text + item.as_ref() + "\n")
}

/// The service that this file of a role has run on the owner only.
fn guarded_service(path: &str) -> Option<&str> {
    path.strip_prefix("/etc/systemd/system/")?.strip_suffix(".d/wolfpack-owner.conf")
}

fn of_order(scope: &Instance, job: &Job, s: &ClusterStatus) -> Variables {
    let address = |role: &Instance| role.values.get("address").cloned().unwrap_or_default();
    let mut all = Variables::new();
    if matches!(&job.asked.order, Order::RoleRemove(r) if r.part.is_none() && !r.keep_address) {
        all.push(("ENDING_ADDRESS", address(scope)));
    }
    if job.hands_over_to(&s.node) {
        all.push(("RUNS_ON", "yes".into()));
    }
    let Some(wish) = role::wish(&job.asked.order) else { return all };
    all.extend(
        job.former
            .as_ref()
            .map(address)
            .filter(|old| *old != address(scope))
            .map(|old| ("ENDING_ADDRESS", old)),
    );
    all.extend(wish.existing_data.map(|choice| match choice {
        ExistingData::Keep => ("EXISTING", "keep".into()),
        ExistingData::Replace => ("EXISTING", "replace".into()),
    }));
    if let Some(Storage::Mirror { on, bytes }) = &wish.storage {
        all.push(("MIRROR_BYTES", bytes.to_string()));
        all.extend(
            on.iter()
                .filter(|copy| copy.node == s.node)
                .map(|copy| ("VOLUME", copy.volume.clone())),
        );
    }
    if scope.nodes.first() == Some(&s.node) && wish.existing_data != Some(ExistingData::Keep) {
        all.extend([("MOVES_IN", "yes".into()), ("VERIFY", scope.scripts.verify.clone())]);
    }
    all.push(("SURVEY", serde_json::json!(role::survey_of(s, job, scope)).to_string()));
    all
}

/// The nodes are compared in all that the group has, and not only in what is new.
fn of_inspection(whole: &Instance, scope: &Instance, job: &Job, s: &ClusterStatus) -> Variables {
    let known = |kind: &'static str| {
        BTreeSet::from_iter(
            job.facts.values().flatten().filter_map(move |(fact, _)| fact.strip_prefix(kind)),
        )
    };
    let has_new_node = job
        .former
        .as_ref()
        .is_some_and(|former| whole.nodes.iter().any(|node| !former.nodes.contains(node)));
    let mut all = vec![
        ("PACKAGES", lines(&whole.packages)),
        ("UNITS", lines(&whole.units)),
        ("CONFIGURATION", lines(whole.configuration())),
        // Also the owners of the first node's files.
        ("USERS", lines(&whole.users) + &lines(known("user "))),
        ("GROUPS", lines(known("group "))),
    ];
    if has_new_node && whole.nodes.first() == Some(&s.node) {
        all.push(("DATA", lines(&whole.data)));
    }
    all.push(("INSPECT", scope.checks.clone().unwrap_or_default().inspect));
    all
}

fn of_role(role: &Instance, job: &Job, s: &ClusterStatus) -> Variables {
    let were = |state: &str| {
        job.facts.get(&s.node).map(|facts| role.units_in(facts, state)).unwrap_or_default()
    };
    let whole = job.role.as_ref().unwrap_or(role);
    let mut enabled = were("enabled");
    enabled.retain(|unit| !whole.runs(unit));
    let first = role.nodes.first().and_then(|node| job.facts.get(node)).into_iter().flatten();
    let found = first.filter_map(|(f, v)| Some(format!("{}={v}", f.strip_prefix("found ")?)));
    let later = role.later.clone().unwrap_or_default();
    vec![
        ("PACKAGES", lines(&role.packages)),
        ("USERS", lines(&role.users)),
        ("FIRST", if job.facts.is_empty() { "yes" } else { "" }.into()),
        ("UNITS", lines(&role.units)),
        ("ENABLED", lines(enabled)),
        ("ACTIVE", lines(were("active"))),
        ("PLAIN_UNITS", lines(role.plain_units())),
        ("JOB_UNITS", lines(role.files.keys().filter_map(|path| guarded_service(path)))),
        ("DATA", lines(&role.data)),
        ("CONFIGURATION", lines(role.configuration())),
        ("REPLICATED", lines(&role.replicated)),
        ("GROUP", role.name.clone()),
        ("GUEST", if role.is_guest { role.group_name(s) } else { "" }.into()),
        ("ROLE", role.role.clone()),
        ("MOUNT", role.mount_point()),
        ("DEVICE", format!("/dev/wolfpack/{}", role.resource("data"))),
        ("FOUND", lines(found)),
        (
            "BYTES",
            job.facts
                .get(&s.node)
                .and_then(|facts| facts.get("bytes").cloned())
                .unwrap_or_else(|| "0".into()),
        ),
        ("PREPARE", role.scripts.prepare.clone()),
        ("RESTORE", role.scripts.restore.clone()),
        ("CONFIGURE", role.scripts.configure.clone()),
        ("CONFIRM", later.confirm),
        ("LEAVE", later.leave),
        ("TRY_LOGIN", later.try_login),
    ]
}

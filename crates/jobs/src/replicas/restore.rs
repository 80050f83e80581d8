//! The plan of `wolfpack group restore`.

use wolfpack_admin::api::{ClusterStatus, NodeState};
use wolfpack_admin::jobs::Restore;
use wolfpack_kinds::replica::Engine;

use super::task::Task;
use super::{Replicated, is_member, start};
use crate::job::{Action, Job, Step};

fn check(order: &Restore, engine: Engine) -> Result<(), String> {
    let has_zone = |time: &String| {
        time.ends_with('Z')
            || time.rsplit_once(['+', '-']).is_some_and(|(head, _)| head.contains(':'))
    };
    match (&order.stanza, &order.command, &order.time) {
        (Some(_), None, _) if engine != Engine::Postgresql => {
            Err("pgBackRest restores only PostgreSQL; give a command".into())
        }
        (Some(_), None, Some(time)) if !has_zone(time) => {
            Err("expected a time with its zone, such as '2026-03-01 10:00:00+01'".into())
        }
        (Some(_), None, _) => Ok(()),
        (None, Some(command), None) if !command.expose().trim().is_empty() => Ok(()),
        _ => Err("give either a stanza of pgBackRest, with or without a time, or a command".into()),
    }
}

/// Another good copy stays untouched until the restored one serves, and is the way back until then.
/// Without one, the copy is saved before it is overwritten.
pub(crate) fn open(
    s: &ClusterStatus,
    (group, order): (&str, &Restore),
    job: &mut Job,
) -> Result<(), String> {
    let database = Replicated::find(s, group)?;
    let server = database.properties()?;
    check(order, server.engine)?;
    let is_up = |node: &&String| is_member(s, node);
    let good: Vec<_> = database.nodes(|_, r| r.good).into_iter().filter(is_up).collect();
    let all = database.nodes(|_, _| true);
    let last = database.front.owner.as_ref().filter(|owner| good.contains(owner));
    let node = order.node.as_ref().or(last).or_else(|| good.first().copied()).unwrap_or(&s.node);
    if !all.contains(&node) || !is_up(&node) {
        return Err(format!("node '{node}' is down, or has no server of group '{group}'"));
    }
    let is_active =
        |node: &String| s.nodes.iter().any(|n| n.name == *node && n.state == NodeState::Up);
    // The copy of a paused node would not be promoted.
    let spare = good.iter().find(|other| **other != node && is_active(other));
    if !good.is_empty() && !good.contains(&node) {
        return Err(format!("restore on node {}, which has an up-to-date copy", good[0]));
    }
    let saves = spare.is_none() && !order.no_way_back;
    let data = server.data.display();
    let first =
        if order.command.is_some() { "check the command's syntax" } else { "look for the backup" };
    let mut steps = vec![Task::CheckBackup.on(node, first)];
    if saves {
        steps.push(Task::CheckRoom.on(node, "look for room to save the present copy"));
    }
    steps.extend(database.outage());
    let own = good.iter().find(|own| **own == node);
    steps.extend(spare.or(own).map(|node| database.still_good(node)));
    let overwrite =
        |fate| Task::RestoreBackup.on(node, format!("overwrite {data} with the backup{fate}"));
    let go_back = |to: &str| database.choose(to, format!("go back to the copy on {to}"));
    match spare {
        // A copy that is half restored may look whole.
        Some(spare) => steps.push(overwrite("").undone_by(go_back(spare))),
        None if saves => {
            let says = format!(
                "save {data} as *.before-{}, because no other copy could serve",
                job.began_s()
            );
            steps.push(Task::SaveCopy.on(node, says));
            steps.extend(own.map(|node| Step::on_failure(go_back(node))));
            steps.push(
                overwrite("").undone_by(Task::PutCopyBack.on(node, "put the saved copy back")),
            );
        }
        // What a failed restore leaves must not be started.
        None => steps.extend([Step::silent(Action::Commit), overwrite("; there is no way back")]),
    }
    // Undone last to first.
    let [stop, stop_servers] = database.offline("stop the restored server");
    steps.push(Step::on_failure(stop_servers));
    if good.is_empty() {
        steps.push(start(database.servers));
    }
    steps.push(database.choose(node, format!("choose the copy on {node}")));
    steps.push(database.online("recover it, and start the database").undone_by(stop));
    steps.extend([Step::silent(Action::Commit), database.serves()]);
    let has_standby = all.iter().any(|other| *other != node && is_active(other));
    if has_standby {
        steps.push(database.copied("clone it; the other copies are renamed"));
    }
    steps.push(Step::silent(Action::Say("The database is restored. Take a new backup.".into())));
    database.plan(job, steps);
    Ok(())
}

//! What precedes a planned move. Before a group moves to a further standby of its database, commits
//! wait for that standby. Before a drain, the last edits of the groups' files are copied.

use std::thread;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ErrorKind, ErrorReply, GroupStatus, Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_admin::replica::{Instruction, Role, SWITCH_MAX};
use wolfpack_types::objects::GroupState;

const POLL: Duration = Duration::from_millis(50);
/// A drain may be urgent. An edit that misses it becomes a conflict.
const COPY_MAX: Duration = Duration::from_secs(5);

/// Whether the node has a standby that follows, while commits wait for another one.
fn is_further_standby(servers: &GroupStatus, node: &str) -> bool {
    let online = servers.instances.iter().filter(|i| i.state == GroupState::Online);
    let standbys =
        online.filter_map(|i| Some((&i.node, i.replica.filter(|r| r.role == Role::Standby)?)));
    let (own, others): (Vec<_>, Vec<_>) = standbys.partition(|(on, _)| *on == node);
    own.iter().any(|(_, r)| !r.good) && others.iter().any(|(_, r)| r.good)
}

fn copy_files(node: &str, ask: impl Fn(Request) -> Reply) {
    let lists = || {
        let Reply::Cluster(mut s) = ask(Request::ClusterSummary) else { return Vec::new() };
        let mut lists = std::mem::take(&mut s.files);
        let own = Vec::from_iter(s.groups.iter().filter(|g| g.owner.as_deref() == Some(node)));
        lists.retain(|list| own.iter().any(|group| group.id == list.id));
        lists
    };
    for list in lists() {
        ask(Request::GroupRehearse { group: list.group });
    }
    let began = Instant::now();
    while began.elapsed() < COPY_MAX && lists().iter().flat_map(|l| &l.copies).any(|c| c.is_pending)
    {
        thread::sleep(POLL);
    }
}

/// Where the switch is refused, the move itself says why. A client that has left gets no move.
pub(super) fn prepare(
    call: &Call,
    ask: impl Fn(Call) -> Reply,
    has_left: impl Fn() -> bool,
) -> Result<(), ErrorReply> {
    let ask = |request| ask(Call { caller: call.caller.clone(), ..Call::from(request) });
    let (group, to) = match &call.request {
        _ if call.dry_run => return Ok(()),
        Request::GroupMove { group, to: Some(to), .. } => (group, to),
        Request::NodePause { node, drain: true } => {
            copy_files(node, ask);
            return Ok(());
        }
        _ => return Ok(()),
    };
    let status = |name: &String| match ask(Request::GroupStatus { group: Some(name.clone()) }) {
        Reply::Groups { mut groups } => groups.pop(),
        _ => None,
    };
    let is_good = |g: GroupStatus| {
        g.instances.iter().any(|i| i.node == *to && i.replica.is_some_and(|r| r.good))
    };
    for servers in status(group).iter().flat_map(|moved| &moved.needs) {
        let instruction = Instruction::Synchronous;
        let switch =
            Request::GroupInstruct { group: servers.clone(), node: to.clone(), instruction };
        if !status(servers).is_some_and(|all| is_further_standby(&all, to))
            || matches!(ask(switch), Reply::Error(_))
        {
            continue;
        }
        let began = Instant::now();
        while !status(servers).is_some_and(is_good) {
            if began.elapsed() > SWITCH_MAX || has_left() {
                let what = format!("the standby on {to} has not caught up, so nothing was moved");
                return Err(ErrorReply::new(ErrorKind::Busy, what, "see 'wolfpack status'"));
            }
            thread::sleep(POLL);
        }
    }
    Ok(())
}

//! Moves the guests away before their node shuts down. The service alone would shut them down with it.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use wolfpack_admin::api::{GroupStatus, Request};
use wolfpack_admin::guest::Way;
use wolfpack_client::Service;
use wolfpack_guests::files::{DAEMON, Files};
use wolfpack_host::Program;
use wolfpack_types::objects::Wanted;

use crate::guest::LOOK;

/// The lock that is held meanwhile, so that two nodes do not exchange their guests.
pub(crate) const LEAVING: &str = "leaving";

fn is_service_stopping() -> Result<bool> {
    let jobs = Program::new("systemctl").args(["list-jobs", "--no-legend", "wolfpackd.service"]);
    Ok(jobs.run()?.split_whitespace().any(|word| ["stop", "restart"].contains(&word)))
}

/// A drain repeats a migration that has failed.
fn is_under_way(group: &GroupStatus) -> bool {
    group.moving_to.is_some()
        && group.guest.as_ref().is_some_and(|guest| guest.by_request || guest.failure.is_none())
}

/// Each guest gets one attempt. systemd limits the time.
pub(crate) fn run(run_dir: &Path) -> Result<()> {
    let service = Service::of_node(run_dir);
    let (true, Ok(status)) = (is_service_stopping()?, service.summary()) else { return Ok(()) };
    let _leaving = Files::new(run_dir, LEAVING).lock()?;
    let is_here = |g: &&GroupStatus| {
        g.guest.is_some() && g.unknown.is_none() && g.owner.as_ref() == Some(&status.node)
    };
    let has_maintenance =
        |policy: &BTreeMap<String, String>| policy.get("maintenance").is_some_and(|v| v == "yes");
    let own = status.nodes.iter().filter(|node| node.name == status.node);
    // In maintenance, only commands move anything.
    let may_move = !own.map(|node| &node.policy).chain([&status.policy]).any(has_maintenance);
    for group in status
        .groups
        .iter()
        .filter(is_here)
        .filter(|g| may_move && !has_maintenance(&g.policy))
        .filter(|g| g.wanted == Wanted::Online && g.moving_to.is_none())
    {
        let ways = Vec::from_iter(group.guest.iter().flat_map(|guest| &guest.ways));
        let best = ways
            .iter()
            .min_by_key(|(_, way)| *way)
            .filter(|_| ways.iter().any(|(_, way)| **way != Way::Live));
        let request = Request::GroupMove {
            group: group.name.clone(),
            to: best.map(|(node, _)| (*node).clone()),
            force: false,
        };
        match service.ask(&request) {
            Ok(_) => eprintln!("group '{}' moves away before this node leaves", group.name),
            Err(why) => eprintln!("group '{}' cannot move away: {why}", group.name),
        }
    }
    while Files::new(run_dir, DAEMON).is_locked()
        && service.summary()?.groups.iter().filter(is_here).any(is_under_way)
    {
        std::thread::sleep(LOOK);
    }
    Ok(())
}

//! What is wrong with the servers of a load balancer.

use wolfpack_admin::api::ResourceStatus;
use wolfpack_admin::balance::ServerState;

use crate::problems::{Code, Problem};

/// Whether it is online, but has no server for new clients.
#[must_use]
pub fn serves_none(r: &ResourceStatus) -> bool {
    !r.servers.is_empty() && r.servers.iter().all(|s| s.state != ServerState::Up)
}

pub(crate) fn problems(r: &ResourceStatus) -> Vec<Problem> {
    let name = &r.name;
    let with = |state| r.servers.iter().filter(move |s| s.state == state);
    let down = with(ServerState::Down).map(|s| {
        let what = format!("server {} of '{name}' is down: {}", s.address, s.why);
        let advice = format!("repair it, or add it to the property 'drain' of '{name}'");
        Code::ServerDown.warning(&[&r.group, name, &s.address.to_string()], what, advice)
    });
    let none = serves_none(r).then(|| {
        let clients = if with(ServerState::Fallback).next().is_some() {
            "get its fallback"
        } else {
            "are refused"
        };
        Code::NoServer.error(
            &[&r.group, name],
            format!("no server of '{name}' is up: new clients {clients}"),
            format!("'wolfpack resource show {name}' lists them"),
        )
    });
    none.into_iter().chain(down).collect()
}

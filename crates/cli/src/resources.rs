//! Resource commands that take more than one request: `resource restart` and
//! `resource status --node`.

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::api::{Reply, Request};
use wolfpack_types::objects::ResourceState;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::render;
use crate::session::Session;
use crate::table::clean;
use crate::wait::{Goal, Target, change_and_wait, wait};

pub(crate) fn restart(
    session: &Session,
    output: &mut Output,
    name: &str,
    limit: Duration,
) -> Result<(), Failure> {
    let goal = |target| Goal::Resource(name.to_owned(), target);
    // Somebody may have had a reason to stop it.
    if let Reply::Resources { resources } = session.ask(&goal(Target::Online).question())?
        && let Some(r) = resources.iter().find(|r| r.state != ResourceState::Online)
    {
        let what =
            format!("resource '{name}' is {}: only an online resource can be restarted", r.state);
        return Err(Failure::new(
            Exit::Invalid,
            what,
            format!("'wolfpack resource start {name}' starts it"),
        ));
    }
    session.ask(&Request::ResourceOffline { resource: name.to_owned() })?;
    let online = Request::ResourceOnline { resource: name.to_owned() };
    if let Err(failure) = wait(&goal(Target::Offline), limit, output, |status| session.ask(status))
    {
        // A stop that takes too long is not to leave it offline for good.
        session.ask(&online)?;
        return Err(failure);
    }
    change_and_wait(session, output, &online, Some(limit), &goal(Target::Online))
}

pub(crate) fn of_node(session: &Session, output: &mut Output, node: &str) -> Result<(), Failure> {
    let status = session.service().status()?;
    if status.nodes.iter().all(|n| n.name != node) {
        let what = format!("there is no node '{}'", clean(node));
        return Err(Failure::new(Exit::Unknown, what, "'wolfpack node list' lists them all"));
    }
    let owned = status.groups.iter().filter(|g| g.owner.as_deref() == Some(node));
    let owned: BTreeSet<&String> = owned.map(|g| &g.name).collect();
    let resources = status.resources.into_iter().filter(|r| owned.contains(&r.group)).collect();
    let answer = Reply::Resources { resources };
    output.reply(&answer, || render::reply(&answer))
}

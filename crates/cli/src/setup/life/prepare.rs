//! `wolfpack node prepare`, with which `node join` ends: makes this machine fit for the mirrors and roles
//! that name its node.

use serde_json::json;
use wolfpack_admin::jobs::Order;
use wolfpack_jobs::stored;

use super::await_quorum;
use crate::commands::{disk, job};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

pub(crate) fn prepare(session: &Session, output: &mut Output) -> Result<(), Failure> {
    prepare_roles(session, output)?;
    output.local(
        &json!({ "reply": "prepared" }),
        "this node is prepared for all its mirrors and roles",
    )
}

/// One failure does not keep the node from its other roles.
pub(crate) fn prepare_roles(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let service = session.service();
    let no_quorum = || {
        let advice = "see 'wolfpack status'; then run 'wolfpack node prepare'";
        Failure::new(Exit::NoQuorum, "this node has no quorum", advice)
    };
    let status = await_quorum(session).ok_or_else(no_quorum)?;
    let mut open = Vec::new();
    let mut note = |subject: String, outcome: Result<(), Failure>| {
        open.extend(outcome.err().map(|e| format!("{subject}: {}\n  {}", e.what, e.advice)));
    };
    for mirror in status.mirrors.iter().filter(|m| m.copies.iter().any(|c| c.node == status.node)) {
        let renew =
            |output: &mut Output| disk::renew_copy(session, output, &mirror.name, &status.node);
        note(format!("disk '{}'", mirror.name), output.as_part(renew));
    }
    for role in
        stored::roles(&service)?.iter().filter(|role| role.owners(&status).contains(&status.node))
    {
        let group = role.group_name(&status).clone();
        output.progress(&format!(
            "preparing this node for group '{group}' (see 'wolfpack job show')"
        ));
        let subject = format!("group '{group}'");
        let order = Order::RoleCheck { group, repair: true };
        // Its rehearsal would warn of what the next role brings.
        note(subject, job::silently(session, order, false));
    }
    if open.is_empty() {
        return Ok(());
    }
    let lines = Vec::from_iter(open.iter().map(|text| text.trim_end()));
    let what = format!("this node is not prepared yet:\n  {}", lines.join("\n  "));
    Err(Failure::new(Exit::Failed, what, "then run 'wolfpack node prepare' on it"))
}

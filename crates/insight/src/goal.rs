//! The goal of a change (a group or resource in a given state, a node without groups), and the
//! progress towards it. Pure.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{GroupStatus, Reply, Request, ResourceStatus};
use wolfpack_types::objects::{GroupState, ResourceState, Wanted};

use crate::guests;
use crate::instances::running_on;
use crate::problems::reasons;

/// A failure must last this long before it is believed: right after the change the state may still be the one from
/// before it, and a restart may be on its way.
pub const FAILED_FOR: Duration = Duration::from_secs(2);

/// What is waited for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Goal {
    Group(String, Target),
    Resource(String, Target),
    /// No group is left on the node.
    Drained(String),
}

/// Where it should be.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Target {
    Online,
    Offline,
    /// On node `to`, or, if none was named, on another node than `from`.
    Moved {
        to: Option<String>,
        from: Option<String>,
    },
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self {
            Self::Group(name, target) => {
                write!(f, "group '{name}' ")?;
                target
            }
            Self::Resource(name, target) => {
                write!(f, "resource '{name}' ")?;
                target
            }
            Self::Drained(node) => {
                return write!(f, "drain of node '{node}'");
            }
        };
        match target {
            Target::Online => f.write_str("online"),
            Target::Offline => f.write_str("offline"),
            Target::Moved { to: Some(to), .. } => write!(f, "to node '{to}'"),
            Target::Moved { .. } => f.write_str("to another node"),
        }
    }
}

/// How far it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    There,
    Under(String),
    /// Where that lasts it is the end; and why, unless the resources know better.
    Failed(String, String),
}

impl Goal {
    /// What to ask the service to see how far it is.
    #[must_use]
    pub fn question(&self) -> Request {
        match self {
            Self::Group(name, _) => Request::GroupStatus { group: Some(name.clone()) },
            Self::Resource(name, _) => Request::ResourceStatus { resource: Some(name.clone()) },
            Self::Drained(_) => Request::GroupStatus { group: None },
        }
    }

    /// The goal with what must be known before the command is sent: where a group moves from.
    ///
    /// # Errors
    /// Those of `ask`.
    pub fn settled<E>(mut self, ask: impl FnOnce(&Request) -> Result<Reply, E>) -> Result<Self, E> {
        let question = self.question();
        if let Self::Group(name, Target::Moved { to: None, from }) = &mut self
            && let Reply::Groups { groups } = ask(&question)?
        {
            *from = groups.into_iter().find(|g| g.name == *name).and_then(|g| g.owner);
        }
        Ok(self)
    }

    /// How far it is by the answer to [`Goal::question`].
    #[must_use]
    pub fn progress(&self, reply: &Reply) -> Progress {
        match (self, reply) {
            (Self::Group(name, target), Reply::Groups { groups }) => {
                match groups.iter().find(|g| g.name == *name) {
                    Some(group) => group_progress(target, group),
                    None => Progress::gone(),
                }
            }
            (Self::Resource(name, target), Reply::Resources { resources }) => {
                match resources.iter().find(|r| r.name == *name) {
                    Some(resource) => resource_progress(target, resource),
                    None => Progress::gone(),
                }
            }
            (Self::Drained(node), Reply::Groups { groups }) => drain_progress(node, groups),
            _ => Progress::Under("the service returned no status".into()),
        }
    }

    /// What keeps it from its goal: mostly what failed resources say.
    pub fn reasons<E>(
        &self,
        reply: Option<&Reply>,
        ask: &mut impl FnMut(&Request) -> Result<Reply, E>,
    ) -> String {
        let groups: Vec<&str> = match (self, reply) {
            // It waits for a node, so none of its resources has been tried.
            (
                Self::Group(_, Target::Online | Target::Moved { .. }),
                Some(Reply::Groups { groups }),
            ) if let [g] = &groups[..]
                && (g.state, g.wanted) == (GroupState::Offline, Wanted::Online)
                && g.instances.is_empty() =>
            {
                return g.because.clone();
            }
            (Self::Group(name, _), _) => vec![name.as_str()],
            (Self::Drained(node), Some(Reply::Groups { groups })) => {
                running_on(node, groups).map(|g| g.name.as_str()).collect()
            }
            _ => return String::new(),
        };
        let Ok(Reply::Resources { resources }) = ask(&Request::ResourceStatus { resource: None })
        else {
            return String::new();
        };
        let all = groups.into_iter().map(|group| reasons(group, &resources));
        all.filter(|said| !said.is_empty()).collect::<Vec<_>>().join("; ")
    }
}

impl Progress {
    fn gone() -> Self {
        Self::Failed("it no longer exists".into(), String::new())
    }
}

fn drain_progress(node: &str, groups: &[GroupStatus]) -> Progress {
    if let Some(why) = groups.iter().find_map(|g| g.unknown.as_ref()) {
        return Progress::Under(format!("unknown: {why}"));
    }
    let names: Vec<&str> = running_on(node, groups).map(|g| g.name.as_str()).collect();
    if names.is_empty() {
        return Progress::There;
    }
    let mut state = format!("it still runs {}", names.join(", "));
    for group in running_on(node, groups) {
        state.extend(guests::progress(group).map(|copied| format!("; '{}': {copied}", group.name)));
        state.extend(guests::stuck(group).map(|why| format!("; {why}")));
        if let Some((next, why)) = &group.awaits {
            state += &format!("; '{}' waits for node '{next}': {why}", group.name);
        }
    }
    // It is to go, and cannot be ended.
    if running_on(node, groups).any(|g| g.state == GroupState::Failed && g.moving_to.is_some()) {
        Progress::Failed(state, String::new())
    } else {
        Progress::Under(state)
    }
}

fn group_progress(target: &Target, group: &GroupStatus) -> Progress {
    if let Some(why) = &group.unknown {
        return Progress::Under(format!("unknown: {why}"));
    }
    let on = crate::instances::place(group).unwrap_or_else(|| "no node".into());
    let copied = guests::progress(group).map(|copied| format!(", {copied}")).unwrap_or_default();
    let state = format!("{} on {on}{copied}", group.state);
    let moved = match target {
        Target::Moved { to: Some(to), .. } => group.owner.as_ref() == Some(to),
        Target::Moved { to: None, from } => group.owner.is_some() && group.owner != *from,
        Target::Online | Target::Offline => true,
    } && group.moving_to.is_none();
    match (target, group.state) {
        (Target::Offline, GroupState::Offline) => Progress::There,
        (Target::Online | Target::Moved { .. }, GroupState::Online) if moved => Progress::There,
        // What is offline on purpose stays so.
        (Target::Online, GroupState::PartialOnline) if group.as_wanted => Progress::There,
        (Target::Moved { .. }, GroupState::Offline | GroupState::PartialOnline)
            if moved && (group.as_wanted || group.wanted == Wanted::Offline) =>
        {
            Progress::There
        }
        (_, GroupState::Failed) | (Target::Online, GroupState::PartialOnline) => {
            Progress::Failed(state, group.failed.as_ref().unwrap_or(&group.because).clone())
        }
        (Target::Moved { .. }, GroupState::Online | GroupState::PartialOnline)
            if group.moving_to.is_none() =>
        {
            if let Some(why) = group.guest.as_ref().and_then(|guest| guest.failure.clone()) {
                return Progress::Failed(format!("it stays {state}"), why);
            }
            if moved {
                return Progress::Failed(state, group.because.clone());
            }
            // After a cancelled move, `because` is older than that move.
            let end = format!("the move has failed, and it is {state} because {}", group.because);
            Progress::Failed(end, String::new())
        }
        _ => Progress::Under(state),
    }
}

fn resource_progress(target: &Target, resource: &ResourceStatus) -> Progress {
    if let Some(why) = &resource.unknown {
        return Progress::Under(format!("unknown: {why}"));
    }
    let on = resource.node.as_deref().unwrap_or("no node");
    let mut state = format!("{} on {on}", resource.state);
    if !resource.why.is_empty() {
        state = format!("{state}: {}", resource.why);
    }
    match (target, resource.state) {
        (Target::Offline, ResourceState::Offline)
        | (Target::Online | Target::Moved { .. }, ResourceState::Online) => Progress::There,
        (_, ResourceState::Failed) => Progress::Failed(state, String::new()),
        _ => Progress::Under(state),
    }
}

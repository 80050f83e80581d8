//! The thread of one guest: it finds out what this node has to do for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use wolfpack_admin::api::{GroupStatus, NodeState, Reply, Request, ResourceStatus};
use wolfpack_admin::guest::{NEEDS_VALUE, Stage, way_value};
use wolfpack_guests::files::Files;
use wolfpack_guests::stored::{Stored, ask};
use wolfpack_types::config::Config;
use wolfpack_types::objects::{ResourceState, Wanted};

use crate::bell::Bell;
use crate::fitness::Needs;
use crate::follow::Follower;
use crate::subject::Subject;
use crate::{receive, send};

/// Between two looks during a move.
pub(crate) const LOOK: Duration = Duration::from_millis(100);
/// Between two looks at a guest whose group has not changed.
const CALM: Duration = Duration::from_secs(5);
/// Between two tests of whether this node could take it, and two attempts of a drain.
const AGAIN: Duration = Duration::from_mins(1);

pub(crate) struct Guest<'a> {
    pub(crate) config: &'a Config,
    /// As it was when this was made.
    pub(crate) resource: ResourceStatus,
    pub(crate) subject: &'a Subject,
    pub(crate) files: &'a Files,
    pub(crate) stored: &'a Stored,
}

fn resource(config: &Config, name: &str) -> Result<ResourceStatus> {
    let reply = ask(&config.run_dir, &Request::ResourceStatus { resource: Some(name.into()) })?;
    let Reply::Resources { mut resources } = reply else { bail!("the service has no status") };
    resources.pop().filter(|r| r.unknown.is_none()).context("this node has no quorum")
}

impl Guest<'_> {
    pub(crate) fn is_online_here(&self) -> Result<bool> {
        let now = resource(self.config, &self.resource.name)?;
        Ok(now.state == ResourceState::Online && now.node.as_ref() == Some(&self.config.name))
    }

    pub(crate) fn moving_to(&self) -> Result<Option<String>> {
        let reply = ask(
            &self.config.run_dir,
            &Request::GroupStatus { group: Some(self.resource.group.clone()) },
        )?;
        let Reply::Groups { mut groups } = reply else { bail!("the service has no status") };
        Ok(groups.pop().and_then(|group| group.moving_to))
    }

    /// Whether the node was paused, or is no possible owner any more.
    pub(crate) fn is_barred(&self, node: &str) -> bool {
        let owners = resource(self.config, &self.resource.name)
            .ok()
            .and_then(|mut own| own.policy.remove("possible_owners"));
        owners.is_some_and(|list| !list.is_empty() && list.split(',').all(|owner| owner != node))
            || matches!(ask(&self.config.run_dir, &Request::NodeStatus),
                Ok(Reply::Nodes { nodes }) if nodes.iter().any(|n| n.name == node && n.state == NodeState::Paused))
    }

    pub(crate) fn is_down(&self, node: &str) -> bool {
        let Ok(Reply::Nodes { nodes }) = ask(&self.config.run_dir, &Request::NodeStatus) else {
            return false;
        };
        nodes.iter().any(|n| {
            n.name == node
                && n.unknown.is_none()
                && !matches!(n.state, NodeState::Up | NodeState::Paused)
        })
    }

    /// A move to this node cancels the one under way.
    pub(crate) fn move_to(&self, node: &str) -> Result<()> {
        let request = Request::GroupMove {
            group: self.resource.group.clone(),
            to: Some(node.into()),
            force: true,
        };
        Ok(ask(&self.config.run_dir, &request).map(drop)?)
    }

    pub(crate) fn say(&self, text: &str) {
        eprintln!("resource '{}': {text}", self.resource.name);
    }
}

type Seen<T> = Option<(T, Instant)>;

fn is_news<T: PartialEq>(seen: &Seen<T>, now: &T) -> bool {
    seen.as_ref().is_none_or(|(was, at)| was != now || at.elapsed() > AGAIN)
}

#[derive(Default)]
struct Memory {
    follower: Option<Arc<Follower>>,
    /// The time of libvirt's status file and the properties whose needs are stored.
    described: Seen<(SystemTime, BTreeMap<String, String>)>,
    /// The needs for which this node's way is stored.
    tested: Seen<Needs>,
    /// When the last migration ended.
    sent: Option<Instant>,
}

/// Returns when the group has no guest any more.
pub(crate) fn watch(config: &Config, bell: &Arc<Bell>, news: &Receiver<GroupStatus>) {
    let mut memory = Memory::default();
    let mut known = None::<(GroupStatus, Instant)>;
    let mut trouble = None;
    for group in news {
        if group.moving_to.is_none()
            && known.as_ref().is_some_and(|(was, at)| *was == group && at.elapsed() < CALM)
        {
            continue;
        }
        let failure = tend(config, bell, &group, &mut memory).err().map(|e| format!("{e:#}"));
        failure
            .iter()
            .filter(|_| failure != trouble)
            .for_each(|why| eprintln!("group '{}': {why}", group.name));
        (known, trouble) = (Some((group, Instant::now())), failure);
    }
}

fn tend(config: &Config, bell: &Arc<Bell>, group: &GroupStatus, memory: &mut Memory) -> Result<()> {
    let status = group.guest.as_ref().context("it has no guest")?;
    let resource = resource(config, &status.resource)?;
    let subject = Arc::new(Subject::of(&config.run_dir, &config.name, &resource)?);
    memory
        .follower
        .get_or_insert_with(|| Follower::start(Arc::clone(&subject), bell))
        .update(Arc::clone(&subject));
    let guest = Guest {
        config,
        resource,
        subject: &subject,
        files: &subject.files,
        stored: &subject.stored,
    };
    let record = guest.stored.record()?;
    if !guest.is_online_here()? {
        if matches!(&record.stage, Stage::Sends { to, .. } if *to == config.name) {
            return receive::run(&guest, &record);
        }
        receive::tidy(guest.files, guest.stored, group.wanted == Wanted::Online)?;
        if group.moving_to.is_none()
            && let Err(e) = subject.undefine()
        {
            guest.say(&format!("its outdated definition stays in libvirt: {e:#}"));
        }
    } else {
        let has_rested = memory.sent.is_none_or(|at| at.elapsed() > AGAIN);
        let is_due = status.by_request || record.stage == Stage::Runs || has_rested;
        match (&record.stage, &group.moving_to) {
            (Stage::Sends { to, .. }, _) => {
                return send::recover(&guest, &record, to)
                    .inspect(|()| memory.sent = Some(Instant::now()));
            }
            (Stage::Runs | Stage::Stays { .. }, Some(to)) if is_due => {
                return send::run(&guest, &record, to)
                    .inspect(|()| memory.sent = Some(Instant::now()));
            }
            (Stage::Stays { .. }, None) if has_rested => send::withdraw(&guest, &record)?,
            (Stage::Stops, None) => send::withdraw(&guest, &record)?,
            _ => {}
        }
        let changed =
            subject.qemu().and_then(|_| subject.status_file().metadata().ok()?.modified().ok());
        let now = changed.map(|time| (time, guest.resource.properties.clone()));
        if let Some(now) = now.filter(|now| is_news(&memory.described, now)) {
            guest.stored.put(NEEDS_VALUE, &Needs::of(&guest)?.0)?;
            memory.described = Some((now, Instant::now()));
        }
    }
    // Not during a move: it would compete with the guest's start.
    let Some(needs) = guest.stored.get::<Needs>(NEEDS_VALUE)? else {
        return Ok(());
    };
    if !group.as_wanted || group.moving_to.is_some() {
        return Ok(());
    }
    if is_news(&memory.tested, &needs) {
        guest.stored.put(&way_value(&config.name), &needs.way_here(&subject))?;
        memory.tested = Some((needs, Instant::now()));
    }
    Ok(())
}

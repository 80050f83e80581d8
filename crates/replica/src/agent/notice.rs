//! Pacemaker's notifications: every instance that runs hears of an action before and after it. A notice
//! travels in the report of the node that acts, and the others acknowledge it in theirs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use wolfpack_admin::replica::Role;

use super::{EAGER_MONITORS, Instance, TICK};
use crate::cluster::Peer;
use crate::process::Stopwatch;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Notice {
    number: u64,
    is_done: bool,
    action: String,
    node: String,
    /// Both as they were before the action.
    promoted: Vec<String>,
    unpromoted: Vec<String>,
}

impl Notice {
    pub(super) fn done(self) -> Self {
        Self { is_done: true, ..self }
    }

    /// Their names without the prefix. The action itself gets only the lists.
    pub(super) fn variables(&self, resource: &str, notifies: bool) -> Vec<(String, String)> {
        let Self { promoted, unpromoted, .. } = self;
        let active = [&promoted[..], unpromoted].concat();
        let node = [self.node.clone()];
        let roles = [
            ("active", &active),
            ("master", promoted),
            ("promoted", promoted),
            ("slave", unpromoted),
            ("unpromoted", unpromoted),
        ];
        let actions = ["start", "stop", "promote", "demote"]
            .map(|name| (name, &node[..usize::from(name == self.action)]));
        // Agents compare an empty list with a blank.
        let list = |text: String| if text.is_empty() { " ".into() } else { text };
        let mut all = Vec::new();
        for (name, nodes) in
            roles.map(|(name, nodes)| (name, &nodes[..])).into_iter().chain(actions)
        {
            all.push((format!("notify_{name}_uname"), list(nodes.join(" "))));
            all.push((
                format!("notify_{name}_resource"),
                list(vec![resource; nodes.len()].join(" ")),
            ));
        }
        if notifies {
            all.push(("notify_type".into(), if self.is_done { "post" } else { "pre" }.into()));
            all.push(("notify_operation".into(), self.action.clone()));
        }
        all
    }
}

impl Instance<'_> {
    pub(super) fn notice(&self, action: &str, node: &str) -> Notice {
        let with = |role| {
            let others = self.known.iter().map(|peer| (&peer.name, &peer.report));
            let all = others.chain([(&self.setup.node_name, &self.report)]);
            all.filter(|(_, report)| report.shown.role == role)
                .map(|(name, _)| name.clone())
                .collect()
        };
        let promoted = with(Role::Primary);
        let unpromoted = with(Role::Standby);
        Notice {
            number: 0,
            is_done: false,
            action: action.into(),
            node: node.into(),
            promoted,
            unpromoted,
        }
    }

    /// Like Pacemaker, it ignores the agent's status.
    fn notify(&mut self, notice: &Notice) -> Result<()> {
        self.eager_monitors = EAGER_MONITORS;
        if self.report.shown.role != Role::Stopped {
            self.act("notify", Duration::ZERO, Some(notice))?;
        }
        Ok(())
    }

    /// Returns when all instances have been notified. Two nodes may do this at once.
    pub(super) fn announce(&mut self, notice: Notice) -> Result<()> {
        let number = getrandom::u64().ok().context("the kernel has no random numbers")?;
        self.report.notice = Some(Notice { number, ..notice.clone() });
        self.cluster.publish(&self.report);
        self.notify(&notice)?;
        let mut time = Stopwatch::default();
        let me = &self.setup.node_name;
        let lacks = |peer: &&Peer| {
            peer.report.shown.role != Role::Stopped && peer.report.heard.get(me) != Some(&number)
        };
        self.look()?;
        while let Some(peer) = self.cluster.view.peers.iter().find(lacks) {
            let limit = self.agent.start_timeout + self.agent.stop_timeout;
            ensure!(time.elapsed() < limit, "node {} has not answered a notification", peer.name);
            self.inbox.rest(TICK);
            self.look()?;
        }
        self.report.notice = None;
        Ok(())
    }

    /// Gives the agent the others' notices. An instance that is lost counts as demoted and stopped.
    pub(super) fn hear(&mut self) -> Result<()> {
        let peers = self.cluster.view.peers.clone();
        for peer in
            self.known.clone().iter().filter(|known| peers.iter().all(|peer| peer.id != known.id))
        {
            let actions = match peer.report.shown.role {
                Role::Primary => &["demote", "stop"][..],
                Role::Standby => &["stop"],
                Role::Stopped | Role::Rebuilding => &[],
            };
            for action in actions {
                self.notify(&self.notice(action, &peer.name).done())?;
            }
        }
        for notice in peers.iter().filter_map(|peer| peer.report.notice.as_ref()) {
            if self.report.heard.insert(notice.node.clone(), notice.number) != Some(notice.number) {
                self.notify(notice)?;
            }
        }
        self.known = peers;
        Ok(())
    }
}

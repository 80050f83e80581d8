//! Chooses between a short and a long lease for this node, and knows what the others have chosen
//! (P13, H9). The failure detector overrules a short one by the delays that it measures.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::heartbeat::HeartbeatCommand;
use wolfpack_types::lease::Length;
use wolfpack_types::objects::Wanted;
use wolfpack_types::{Instant, NodeId, Times};

use crate::Output;
use crate::context::Context;

/// Time between two readings of the database, which take longer with more groups.
const READ_PERIOD: Duration = Duration::from_millis(500);

/// What the other managers know that speaks against a short lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    pub(crate) resource: bool,
    pub(crate) watchdog: bool,
    pub(crate) to_witness: Option<Duration>,
}

#[derive(Debug, Default)]
pub struct Lengths {
    pub(crate) guard_can_hold: bool,
    pub(crate) no_realtime: bool,
    /// When an instance was last heard for the first time. A voter that restarts takes all its
    /// former grants for long ones.
    pub newest_voter: Instant,
    /// What the database allows, and when it is read next.
    allowed: Length,
    next_read: Instant,
    /// The last choice, and its number.
    chosen: Length,
    choices: u64,
    could_be_short: bool,
    /// The lease may rest on short grants.
    short_grants: bool,
    /// What each node asks for, this one included, and since when.
    asked: BTreeMap<NodeId, (Length, Instant)>,
}

impl Lengths {
    /// Passes this node's choice to the failure detector, if it has changed.
    pub(crate) fn choose(&mut self, cx: &mut Context<'_>, needs: Needs) {
        if cx.config.times.short.is_none() || cx.view().is_none() {
            return;
        }
        if cx.now >= self.next_read {
            (self.allowed, self.next_read) = (allowed(cx), cx.now + READ_PERIOD);
        }
        let reasons = [
            (self.allowed == Length::Long, Length::Long),
            (needs.resource, Length::Resource),
            (needs.watchdog, Length::Watchdog),
            (self.no_realtime, Length::NoRealtime),
            (needs.to_witness > Some(cx.config.times.heartbeat), Length::Distance),
            (!self.guard_can_hold, Length::Guard),
        ];
        let is_of_resources = |why| matches!(why, Length::Resource | Length::Guard);
        self.could_be_short = self.allowed.is_short()
            && reasons.iter().all(|&(applies, why)| !applies || is_of_resources(why));
        let length =
            reasons.into_iter().find(|(applies, _)| *applies).map_or(self.allowed, |(_, why)| why);
        if std::mem::replace(&mut self.chosen, length) != length {
            self.choices += 1;
            self.short_grants |= length.is_short();
            cx.out.output(Output::Heartbeat(HeartbeatCommand::SetLength {
                id: self.choices,
                length,
            }));
        }
    }

    /// Handles the detector's confirmation. That of an earlier choice says nothing.
    pub(crate) fn long_in_force(&mut self, id: u64) {
        self.short_grants &= id != self.choices;
    }

    /// Whether only resources speak against a short lease.
    pub(crate) const fn could_be_short(&self) -> bool {
        self.could_be_short
    }

    /// Whether resources may start that need the long margin.
    pub(crate) const fn rests_on_long(&self) -> bool {
        !self.short_grants
    }

    pub(crate) fn note(&mut self, now: Instant, node: NodeId, length: Length) {
        self.asked.insert(node, (length, now));
    }

    pub fn of(&self, node: NodeId) -> Length {
        self.asked.get(&node).map_or(Length::Long, |&(length, _)| length)
    }

    pub(crate) fn are_short(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        nodes.into_iter().all(|node| self.of(node).is_short())
    }

    /// What is left of the last long lease of a node that now asks for short ones, with its margin.
    pub fn long_left(&self, now: Instant, node: NodeId, times: &Times) -> Duration {
        let since = self.asked.get(&node).map_or(now, |&(_, since)| since);
        (since + times.budget().failover).since(now)
    }
}

fn allowed(cx: &Context<'_>) -> Length {
    let me = cx.config.me;
    let database = cx.database;
    // Without the database, a node does not know what it will have to run.
    if database.cluster().is_none() {
        return Length::Long;
    }
    let mine =
        database.groups().values().filter(|g| g.owner == Some(me) && g.wanted == Wanted::Online);
    // Only a long lease takes such a group through the next stall.
    if database.after_stalls(cx.clock.wall_ms(cx.now)).is_some()
        && mine.clone().any(|g| database.not_held(g).next().is_some())
    {
        return Length::Resource;
    }
    let mut patience =
        mine.map(|g| database.patience(g, me.node, cx.clock.wall_ms(cx.now))).peekable();
    let long = cx.config.times.lease + cx.config.times.margin;
    if patience.peek().is_some() && patience.all(|patience| patience >= long) {
        Length::Patience
    } else {
        Length::Short
    }
}

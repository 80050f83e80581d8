//! How long the groups of a lost owner wait for it beyond its lease (P13, H10 and H11). Safety never
//! depends on this: the wait only adds to `not_before`.
//!
//! An owner that was merely silent holds its groups, and continues them when it has joined again.
//! The database has the length of the patience. A loss that was not its node's fault is kept
//! in the tree, because every member counts losses when it applies an assignment.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_types::facts::SHARED_LOSS;
use wolfpack_types::heartbeat::Reach;
use wolfpack_types::update::Update;
use wolfpack_types::{Instant, NodeId, NodeInc, Rule, Rules, View};

/// Time for an owner that is heard again to restart its service and join.
const TO_JOIN: Duration = Duration::from_secs(5);
/// The least patience of a leader that was cut off itself: switch ports do not return together.
const GRACE: Duration = Duration::from_secs(5);

/// The last silence of a member, as this node saw it.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    pub who: NodeInc,
    /// Its last heartbeat.
    pub since: Instant,
    /// When its node was first heard again.
    pub over: Option<Instant>,
    /// This node has proposed that the loss is not counted. It does so once, as a full tree refuses.
    excused: bool,
}

/// What the planner knows of silences.
#[derive(Clone, Debug, Default)]
pub struct Silences {
    pub of: BTreeMap<NodeId, Silence>,
    /// When this node last came out of an isolation or a stall of its own.
    pub doubted: Option<Instant>,
    /// Of the installed view.
    members: Vec<NodeInc>,
}

impl Silences {
    /// For a forecast: only `who` is silent, since that time.
    #[must_use]
    pub fn supposed(who: NodeInc, since: Instant) -> Self {
        let silence = Silence { who, since, over: None, excused: false };
        Self { of: BTreeMap::from([(who.node, silence)]), ..Self::default() }
    }

    /// Records a report of the failure detector.
    pub fn note(
        &mut self,
        now: Instant,
        view: Option<&View>,
        node: NodeId,
        reach: Reach,
        silence: Duration,
    ) {
        if reach == Reach::Unreachable
            && let Some(member) = view.and_then(|view| view.members.get(&node))
        {
            self.of.insert(
                node,
                Silence {
                    who: NodeInc::new(node, member.inc),
                    since: now.before(silence),
                    over: None,
                    excused: false,
                },
            );
        }
        if let Some(lost) = self.of.get_mut(&node)
            && reach == Reach::Up
        {
            lost.over.get_or_insert(now);
        }
    }

    /// A member that is left out while it is heard, for a slow disk or one broken link, holds its groups like
    /// one that was silent until now.
    ///
    /// `hears_me` answers only for an instance that this node hears.
    pub fn view_installed(
        &mut self,
        now: Instant,
        view: &View,
        rules: &Rules,
        hears_me: impl Fn(NodeInc) -> Option<bool>,
    ) {
        self.of.retain(|_, lost| lost.over.is_none() || !view.has(lost.who));
        let former = std::mem::replace(&mut self.members, view.instances().collect());
        for who in former.into_iter().filter(|who| !view.has_node(who.node)) {
            if rules.holds(Rule::LivingPatience)
                && let Some(hears_me) = hears_me(who)
            {
                // A node that does not hear this one is not about to join.
                let over = hears_me.then_some(now);
                self.of.insert(who.node, Silence { who, since: now, over, excused: false });
            }
        }
    }

    /// The updates that keep losses from counting against their nodes, if the leader was cut off too.
    pub fn shared(&mut self, view: &View, rules: &Rules) -> Vec<Update> {
        let records = rules.holds(Rule::SharedLoss);
        let Some(doubted) = self.doubted else { return Vec::new() };
        if !records {
            return Vec::new();
        }
        let mut updates = Vec::new();
        for lost in self.of.values_mut().filter(|lost| !view.has(lost.who)) {
            // A node that was heard again before had a trouble of its own.
            let shared = lost.since <= doubted && lost.over.is_none_or(|at| at >= doubted);
            if shared && !std::mem::replace(&mut lost.excused, true) {
                updates.push(SHARED_LOSS.update(lost.who.node, lost.who.inc));
            }
        }
        updates
    }

    /// Whether this node saw `owner` fall silent, so that it may be holding its groups.
    pub(super) fn saw(&self, owner: NodeInc) -> bool {
        self.of.get(&owner.node).is_some_and(|silence| silence.who == owner)
    }

    /// Until when a group with this `patience` waits for its lost owner.
    pub(super) fn until(&self, owner: NodeInc, patience: Duration, rules: &Rules) -> Instant {
        let Some(lost) = self.of.get(&owner.node) else {
            return Instant::ZERO;
        };
        if !self.saw(owner) {
            return Instant::ZERO;
        }
        let doubted = self.doubted.filter(|&at| at >= lost.since);
        let waits = [
            (Rule::Patience, Some(lost.since + patience)),
            (Rule::TimeToJoin, lost.over.map(|at| at + TO_JOIN)),
            (Rule::Grace, doubted.map(|at| at + patience.max(GRACE))),
        ];
        let waits = waits.into_iter().filter(|(rule, _)| rules.holds(*rule));
        waits.filter_map(|(_, until)| until).max().unwrap_or(Instant::ZERO)
    }
}

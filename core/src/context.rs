//! The context that a manager receives in addition to its own state: the time, read-only shared
//! state, the event log and the outbox.
//!
//! `context!(self, now)` borrows each field of the core by name, so that the manager can be
//! borrowed at the same time.

use std::collections::VecDeque;

use wolfpack_admin::api::{Reply, refused};
use wolfpack_database::Database;
use wolfpack_ownership::failover::LocalTime;
use wolfpack_types::event::{Event, EventKind, Severity};
use wolfpack_types::objects::ResourceState;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::update::Refusal;
use wolfpack_types::{Instant, NodeId, View, micros, millis};

use crate::events::{Events, about};
use crate::io::{CoreConfig, Output};
use crate::membership::Membership;

/// What leaves the core, in order. A node's messages to itself take the same way as those of others.
#[derive(Debug)]
pub(crate) struct Outbox {
    me: NodeId,
    outputs: VecDeque<Output>,
    to_myself: VecDeque<PeerMessage>,
}

impl Outbox {
    pub(crate) const fn new(me: NodeId) -> Self {
        Self { me, outputs: VecDeque::new(), to_myself: VecDeque::new() }
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn send(&mut self, to: NodeId, message: PeerMessage) {
        if to == self.me {
            self.to_myself.push_back(message);
        } else {
            self.output(Output::Send { to, message });
        }
    }

    pub(crate) fn refuse(&mut self, id: u64, refusal: &Refusal) {
        self.output(Output::Reply { id, reply: Reply::Error(refused(refusal)) });
    }

    pub(crate) fn next(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn next_to_myself(&mut self) -> Option<PeerMessage> {
        self.to_myself.pop_front()
    }
}

/// Since when this instance runs, and the time on the wall, for stamps and for policies that speak of hours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) started: Instant,
    /// Milliseconds since 1970, and when they were told.
    wall: (u64, Instant),
    /// What local time is ahead of UTC.
    ahead_s: i32,
}

impl Clock {
    pub(crate) const fn new(started: Instant, wall_ms: u64) -> Self {
        Self { started, wall: (wall_ms, started), ahead_s: 0 }
    }

    pub(crate) const fn set(&mut self, now: Instant, wall_ms: u64, ahead_s: i32) {
        (self.wall, self.ahead_s) = ((wall_ms, now), ahead_s);
    }

    pub(crate) fn wall_ms(&self, now: Instant) -> u64 {
        self.wall.0.saturating_add(millis(now - self.wall.1))
    }

    pub(crate) fn wall_us(&self, now: Instant) -> u64 {
        self.wall.0.saturating_mul(1000).saturating_add(micros(now - self.wall.1))
    }

    pub(crate) fn local(&self, now: Instant) -> LocalTime {
        LocalTime { wall_ms: self.wall_ms(now), ahead_s: self.ahead_s }
    }
}

/// The parts of the core that every manager may use.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a CoreConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) database: &'a Database,
    pub(crate) membership: &'a Membership,
    pub(crate) events: &'a mut Events,
    pub(crate) out: &'a mut Outbox,
}

macro_rules! context {
    ($core:ident, $now:expr) => {
        $crate::context::Context {
            now: $now,
            config: &$core.config,
            clock: &$core.clock,
            database: &$core.database,
            membership: &$core.membership,
            events: &mut $core.events,
            out: &mut $core.out,
        }
    };
}
pub(crate) use context;

impl<'a> Context<'a> {
    /// The installed view.
    pub(crate) fn view(&self) -> Option<&'a View> {
        self.membership.installed.as_ref()
    }

    pub(crate) fn name(&self, node: NodeId) -> &'a str {
        self.config.node_name(node)
    }

    /// Logs what happened.
    pub(crate) fn event(&mut self, severity: Severity, kind: EventKind, text: String) {
        let about = about(self.config, self.database, &kind);
        let failed =
            if matches!(kind, EventKind::ResourceState { state: ResourceState::Failed, .. }) {
                about.1
            } else {
                None
            };
        let event = Event { kind, severity, text };
        let node = self.config.node_name(self.config.me.node);
        self.events.log(self.clock, node, about, event, self.out);
        for user in failed.into_iter().flat_map(|group| self.database.users_of(group)) {
            self.events.last_drives(user);
        }
    }
}

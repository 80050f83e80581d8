//! The compact failover core: membership, quorum and global update behind one [`Core::handle`].
//!
//! This crate is the consensus, and drives two others: `wolfpack_database` is what the nodes agree on, and
//! `wolfpack_ownership` decides who runs each group. Neither can read the state of the consensus. Whatever
//! only serves administrators is above all three, behind [`Control`].
//!
//! Pure: no socket, file, thread, clock or OS randomness. The daemon and the simulator drive the
//! same code.
//!
//! # Contract
//!
//! Pass one input to [`Core::handle`], then drain [`Core::poll_output`] before passing the next.
//! Pass [`Input::Deadline`] when [`Core::next_deadline`] is reached. Execute outputs in order. The
//! core holds back anything that depends on a durable step until it receives [`Input::Persisted`].
//! `now` must never decrease.
#![forbid(unsafe_code)]

mod answer;
mod authority;
mod catch_up;
mod communicate;
mod contacts;
mod context;
mod control;
mod control_codes;
mod drive;
mod durable;
mod events;
mod failover;
mod fencing;
mod io;
mod json;
mod leave;
mod lengths;
mod level;
mod log;
mod membership;
mod message_checks;
mod networks;
mod nodes;
mod observe;
mod proofs;
mod requests;
mod restore;
mod since;
mod update;
mod watch;

use std::time::Duration;

use wolfpack_database::Database;
use wolfpack_ownership::Random;
use wolfpack_ownership::resource::ResourceManager;
use wolfpack_types::event::{EventKind, Severity};
use wolfpack_types::membership::Stage;
use wolfpack_types::monitor::WatchdogState;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::store::Snapshot;
use wolfpack_types::{Ballot, Instant, NodeId, Rule};

pub use answer::{marked, state_of};
pub use control::{Control, Facts};
pub use io::{CoreConfig, EventStart, ExitReason, Input, Output};
pub use lengths::Lengths;
pub use membership::pair::HEAD_START;
pub use observe::{Glance, Observation};
pub use since::Since;

use catch_up::Copies;
use communicate::Versions;
use contacts::Contacts;
use context::{Clock, Outbox};
use durable::Durable;
use events::Events;
use failover::Failover;
use leave::{Leave, Newcomers};
use log::Log;
use membership::Membership;
use membership::witness::Witness;
use networks::Networks;
use nodes::Nodes;
use observe::Decisions;
use update::Updates;
use watch::Watches;

/// The core of one node, for one instance: its managers, each with its own state, and what they share.
#[derive(Debug)]
pub struct Core {
    config: CoreConfig,
    control: &'static dyn Control,
    clock: Clock,
    random: Random,
    out: Outbox,
    durable: Durable,
    log: Log,
    database: Database,
    events: Events,
    versions: Versions,
    contacts: Contacts,
    nodes: Nodes,
    networks: Networks,
    membership: Membership,
    witness: Witness,
    lengths: Lengths,
    updates: Updates,
    copies: Copies,
    failover: Failover,
    manager: ResourceManager,
    watches: Watches,
    /// Since when resources are in their states.
    since: Since,
    /// How this node's watchdog timer is, as the guard says.
    watchdog: Option<WatchdogState>,
    /// The resource manager was told that it may run groups.
    told_authority: bool,
    leave: Option<Leave>,
    newcomers: Newcomers,
    exiting: bool,
    next_tick: Instant,
    decisions: Decisions,
}

impl Core {
    /// A new instance, with what the store holds.
    #[must_use]
    pub fn new(mut config: CoreConfig, control: &'static dyn Control, now: Instant) -> Self {
        let loaded = config.loaded.clone();
        let base = (loaded.database.ballot, loaded.database.seq);
        let events = Events::new(&config, now);
        config.events.recent.clear();
        let mut random = Random::new(config.seed);
        let mut core = Self {
            clock: Clock::new(now, config.events.wall_ms),
            out: Outbox::new(config.me.node),
            durable: Durable::default(),
            log: Log::new(base, loaded.log),
            database: Database::default(),
            events,
            versions: Versions::new(config.versions),
            contacts: Contacts::default(),
            nodes: Nodes::default(),
            networks: Networks::default(),
            membership: Membership::new(loaded.record, loaded.new_store, now),
            witness: Witness::new(config.configured_witness()),
            lengths: Lengths::default(),
            updates: Updates::default(),
            copies: Copies::default(),
            failover: Failover::default(),
            manager: ResourceManager::new(config.me, random.draw()),
            watches: Watches::default(),
            since: Since::default(),
            watchdog: None,
            told_authority: false,
            leave: None,
            newcomers: Newcomers::default(),
            exiting: false,
            next_tick: now,
            decisions: Decisions::default(),
            random,
            config,
            control,
        };
        core.load_database(now, &loaded.database);
        core.event(
            Severity::Info,
            EventKind::ServiceStarted { me: core.config.me },
            format!("cluster service of node {} started", core.config.me),
        );
        core.publish_standing();
        core
    }

    /// Replaces the database by a snapshot. One that cannot be read ends this instance: going on
    /// without its own database would be going on without durability.
    fn load_database(&mut self, now: Instant, snapshot: &Snapshot) {
        match Database::from_snapshot(snapshot) {
            Ok(database) => {
                self.watches.replaced(database.seq(), &mut self.out);
                self.database = database;
                self.manager_changed(now);
            }
            Err(e) => self.store_failed(&e.to_string()),
        }
    }

    fn store_failed(&mut self, error: &str) {
        self.event(
            Severity::Error,
            EventKind::StoreFailed { error: error.to_owned() },
            format!(
                "the database can no longer be written, so this node leaves the cluster: {error}"
            ),
        );
        self.exit(ExitReason::StoreFailed(error.to_owned()));
    }

    /// This instance is over: nothing more is started.
    fn exit(&mut self, reason: ExitReason) {
        if !self.exiting {
            self.exiting = true;
            self.output(Output::Exit(reason));
        }
    }

    fn output(&mut self, output: Output) {
        self.out.output(output);
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.out.next()
    }

    fn stage(&mut self, stage: Stage, ballot: Ballot) {
        let kind = EventKind::RegroupStage { stage, ballot: ballot.to_string() };
        self.event(Severity::Info, kind, format!("regroup: {stage}, ballot {ballot}"));
    }

    fn send(&mut self, to: NodeId, message: PeerMessage) {
        self.out.send(to, message);
    }

    /// The name of the cluster, if this node knows of one.
    #[must_use]
    pub fn cluster_name(&self) -> Option<&str> {
        self.database.cluster().map(|c| c.name.as_str())
    }

    fn name(&self, node: NodeId) -> &str {
        self.config.node_name(node)
    }

    fn wall_ms(&self, now: Instant) -> u64 {
        self.clock.wall_ms(now)
    }

    /// Looks for a new view and renews at the witness this often at least.
    fn tick_period(&self) -> Duration {
        self.config.times.tick()
    }

    /// When to call with [`Input::Deadline`] at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let ends =
            !self.manager.idle() && self.told_authority && self.config.rules.holds(Rule::Lease);
        let lease = ends.then_some(self.membership.lease_end);
        [
            Some(self.next_tick),
            self.membership_deadline(),
            self.witness_deadline(),
            self.manager.next_deadline(),
            self.events.sync.next_deadline(),
            self.plan_due(),
            lease,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

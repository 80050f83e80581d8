//! Everything random: the seeded generator, and the parameters that a seed draws.
//!
//! Each seed is a different kind of trouble (a swarm): one has clocks at the ends of what is
//! allowed and a fast network, the next slow disks and no loss. What a seed has drawn is printed
//! first, so that a report can be read without the code.

use std::fmt;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use wolfpack_kinds::properties::outside::Outside;
use wolfpack_types::membership::{
    QuorumType, REMOTE_WITNESS, WITNESS_NODES_MAX, WitnessKind, WitnessSpec,
};
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::register::Exclusion;
use wolfpack_types::times::Profile;
use wolfpack_types::{Times, VersionRange, micros, nanos};

use crate::node::CLUSTER;

/// The only source of chance.
#[derive(Clone, Debug)]
pub struct Dice(ChaCha8Rng);

impl Dice {
    /// The dice of a seed. `stream` separates uses, so that one does not shift another.
    #[must_use]
    pub fn new(seed: u64, stream: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream);
        Self(rng)
    }

    /// Any number.
    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number from `low` to `high`, both included.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        if high <= low {
            return low;
        }
        let width = u128::from(high - low) + 1;
        let offset = (u128::from(self.number()) * width) >> 64;
        low + u64::try_from(offset).unwrap_or(0)
    }

    /// True with this many chances in a thousand.
    pub fn permille(&mut self, chances: u32) -> bool {
        self.range(0, 999) < u64::from(chances)
    }

    /// A span up to `most`.
    pub fn span(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.range(0, nanos(most)))
    }

    /// A span between two.
    pub fn between(&mut self, least: Duration, most: Duration) -> Duration {
        Duration::from_nanos(self.range(nanos(least), nanos(most)))
    }

    /// A position below `len`, which is not zero.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.range(0, len as u64 - 1)).unwrap_or(0)
    }

    /// One of these.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }
}

/// How long datagrams and thread hand-overs take, in microseconds: half of them up to `quick`,
/// most up to `usual`, some up to `slow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delays {
    pub quick_us: u64,
    pub usual_us: u64,
    pub slow_us: u64,
}

impl Delays {
    /// One delay.
    pub fn draw(&self, dice: &mut Dice) -> Duration {
        let us = match dice.range(0, 99) {
            0..50 => dice.range(0, self.quick_us),
            50..85 => dice.range(self.quick_us, self.usual_us),
            _ => dice.range(self.usual_us, self.slow_us),
        };
        Duration::from_micros(us)
    }

    /// The same without the slow ones.
    #[must_use]
    pub const fn calm(self) -> Self {
        Self { slow_us: self.usual_us, ..self }
    }
}

/// Seeds from here on play all kinds of trouble. Those below, among them the gate of every change and
/// the regressions, stay what they were when they were listed: kinds that came later are not for them.
pub const WIDE_FROM: u64 = 100_000;

/// Seeds from here on play what came later still: work that another daemon does for a resource, watchdog timers,
/// fencing agents, disks that go from one group to another, and sealed witnesses that somebody forges. It is
/// above every number that a commit gives, so that old regressions stay.
pub const OUTSIDE_FROM: u64 = 1 << 50;

/// Seeds from here on also play witnesses on another machine, which restarts.
pub const AWAY_FROM: u64 = 1 << 51;

/// Every eighth seed from here on plays only troubles that pass: see [`Params::passing`].
pub const PASSING_FROM: u64 = 1 << 52;

/// Of the seeds from here on, two in three have short leases too.
pub const SHORT_FROM: u64 = 1 << 53;

/// From this seed on, some clusters are [mixed](Params::mixed), and some have functional level 5.
pub const MIXED_FROM: u64 = 1 << 54;

/// From this seed on, nodes also see that their cables are pulled.
pub const UNPLUGGED_FROM: u64 = 1 << 55;

/// From this seed on, all clusters are two nodes without a witness.
pub const PAIRS_FROM: u64 = 1 << 56;

/// Of the seeds that have this bit beside one of the last two, half have clients of the tree.
pub const CLIENTS_BIT: u64 = 1 << 54;

const DAEMONS: [Option<Outside>; 4] =
    [None, Some(Outside::Stopped), Some(Outside::Stopped), Some(Outside::Unseen)];

/// What a seed has drawn, or a scene has set.
#[derive(Clone, Debug, PartialEq)]
pub struct Params {
    pub seed: u64,
    pub nodes: u8,
    pub networks: u8,
    pub quorum: QuorumType,
    pub exclusion: Exclusion,
    pub profile: Profile,
    pub times: Times,
    /// How long a hold lasts at most.
    pub hold: Duration,
    /// Length of the phase of faults.
    pub chaos: Duration,
    /// Datagrams lost, in a thousand.
    pub loss: u32,
    /// Datagrams that arrive changed, in a thousand.
    pub corrupt: u32,
    /// Heartbeats that arrive twice, in a thousand.
    pub twice: u32,
    pub wire: Delays,
    /// Hand-over between threads of a service.
    pub thread: Delays,
    pub store: Delays,
    pub disk: Delays,
    /// Disk commands that travel for a good part of the lease or longer, in a thousand.
    pub slow_commands: u32,
    /// Disk threads that see a completion late, in a thousand.
    pub late_completions: u32,
    /// Clock rates at the ends of what is allowed, rather than anywhere between.
    pub extreme_clocks: bool,
    /// Mean pause between two faults.
    pub fault_pause: Duration,
    /// Mean pause between two requests of administrators.
    pub request_pause: Duration,
    /// A second crash soon after a restart, in a thousand.
    pub double_crash: u32,
    /// Power cuts that take the node's store with them, in a thousand.
    pub lost_stores: u32,
    /// Trouble in the midst of a regroup, in a thousand.
    pub hits: u32,
    /// Requests about nodes and quorum among those of administrators, in a thousand.
    pub cluster_requests: u32,
    pub groups: u8,
    /// The second group cannot be held.
    pub mixed: bool,
    /// The highest version of the protocol that the nodes speak.
    pub level: u16,
    /// With other witnesses and servers of shares that fail, too.
    pub wide: bool,
    /// Witnesses that come later are sealed, and somebody else writes to them.
    pub sealed: bool,
    /// Transactions of the tree of keys among the requests of administrators, in a thousand.
    pub tree: u32,
    /// Databases of more bytes than this go ahead of a view, in pieces; none: as the service has it.
    pub copies_above: Option<usize>,
    /// Directed: no faults, no requests but those of the scene.
    pub quiet: bool,
    /// Every node has a fencing agent, and it works, or fails.
    pub fencing: Option<bool>,
    /// Another daemon does the work of all resources, and how its end can be told.
    pub outside: Option<Outside>,
    /// Every machine has a watchdog timer.
    pub watchdogs: bool,
    /// The resources are disks, which people give to one group and then to another.
    pub disks: bool,
    /// The witness is on another machine.
    pub away: bool,
    /// Only troubles that pass, one at a time on a quiet network. Among crashes and losses nobody
    /// could say that a restart was needless (P10.30), or a start late (P10.31).
    pub passing: bool,
    /// The cluster begins as two nodes without a witness, with this choice.
    pub owner_loss: Option<OwnerLoss>,
}

impl Params {
    /// Draws the parameters of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut dice = Dice::new(seed, 1);
        if seed >= PAIRS_FROM {
            return Self::draw_pair(seed, dice);
        }
        if seed >= PASSING_FROM && seed.is_multiple_of(8) {
            return Self::draw_passing(seed, dice);
        }
        let nodes = match dice.range(0, 1999) {
            0..60 => 1,
            60..760 => 2,
            760..1460 => 3,
            1460..1860 => dice.pick(&[4, 5]),
            1860..1985 => dice.pick(&[6, 7, 8]),
            1985..1999 => dice.pick(&[12, 16]),
            _ => dice.pick(&[32, 64]),
        };
        Self::draw_for(seed, nodes, dice)
    }

    fn draw_pair(seed: u64, mut dice: Dice) -> Self {
        let choice = dice.pick(&OwnerLoss::ALL);
        let profile = if dice.permille(500) { Profile::Standard } else { Profile::Fast };
        let drawn = Self::of(seed, 2, QuorumType::Majority, Exclusion::None, profile, &mut dice);
        let may_have_data = choice != OwnerLoss::TakeOver;
        // A race for fencing takes longer than the usual faults last.
        let slower = if choice == OwnerLoss::Fence { dice.pick(&[1, 3]) } else { 1 };
        Self {
            owner_loss: Some(choice),
            fencing: may_have_data.then_some(true),
            outside: drawn.outside.filter(|_| may_have_data && dice.permille(300)),
            disks: drawn.disks && may_have_data,
            chaos: drawn.chaos * slower,
            fault_pause: drawn.fault_pause * slower,
            ..drawn
        }
    }

    fn draw_passing(seed: u64, mut dice: Dice) -> Self {
        let (nodes, disks) = (dice.pick(&[2, 2, 3, 3, 4, 5]), dice.permille(400));
        let drawn = Self::draw_for(seed, nodes, dice);
        let Self { networks, quorum, exclusion, profile, times, extreme_clocks, away, .. } = drawn;
        let quiet = Self::quiet(nodes, quorum, exclusion);
        Self { seed, networks, profile, times, extreme_clocks, away, disks, passing: true, ..quiet }
    }

    /// Draws the parameters of a seed for a given number of nodes.
    #[must_use]
    pub fn draw_of(seed: u64, nodes: u8) -> Self {
        Self::draw_for(seed, nodes, Dice::new(seed, 1))
    }

    /// With the times of a profile instead of those drawn; spans that are fractions of the lease go
    /// with it.
    pub fn set_profile(&mut self, profile: Profile) {
        let times = Times {
            short: self.times.short.and_then(|_| profile.short_lease()),
            ..Times::of(profile)
        };
        let (from, to) = (self.times.lease, times.lease);
        for span in [&mut self.chaos, &mut self.fault_pause, &mut self.request_pause] {
            *span = span.mul_f64(to.as_secs_f64() / from.as_secs_f64());
        }
        self.profile = profile;
        self.times = times;
    }

    fn draw_for(seed: u64, nodes: u8, mut dice: Dice) -> Self {
        let quorum = match (nodes, dice.range(0, 2)) {
            // A witness has no room for more.
            _ if nodes > WITNESS_NODES_MAX => QuorumType::Majority,
            (1, 0) => dice.pick(&[QuorumType::Majority, QuorumType::Local]),
            (3.., 0) => QuorumType::Majority,
            _ if dice.permille(200) => QuorumType::NodeAndShare,
            (_, 0 | 1) => QuorumType::NodeAndDisk,
            _ => QuorumType::Disk,
        };
        let exclusion = if dice.permille(500) { Exclusion::Reserve } else { Exclusion::None };
        let profile = if dice.permille(250) { Profile::Standard } else { Profile::Fast };
        let mut params = Self::of(seed, nodes, quorum, exclusion, profile, &mut dice);
        if seed >= MIXED_FROM && params.outside.is_none() && dice.permille(400) {
            (params.mixed, params.groups) = (true, 2);
        }
        if seed >= MIXED_FROM && dice.permille(150) {
            params.level = VersionRange::FIFTH;
        }
        params
    }

    /// Whether programs write to the tree and read it, whose answers are judged.
    pub(crate) const fn has_clients(&self) -> bool {
        self.seed >= UNPLUGGED_FROM && self.seed & CLIENTS_BIT != 0 && self.seed % 4 < 2
    }

    fn of(
        seed: u64,
        nodes: u8,
        quorum: QuorumType,
        exclusion: Exclusion,
        profile: Profile,
        dice: &mut Dice,
    ) -> Self {
        let short = profile.short_lease().filter(|_| seed >= SHORT_FROM && !seed.is_multiple_of(3));
        let times = Times { short, ..Times::of(profile) };
        let lease_us = micros(times.lease);
        let stress = dice.permille(300);
        let slow_wire = if stress { lease_us / 4 } else { lease_us / dice.pick(&[8, 40, 400]) };
        let slow_thread = lease_us / dice.pick(&[5, 20, 200]);
        let late = seed >= OUTSIDE_FROM;
        // Heartbeats are as the square of the nodes: what many nodes do is seen in a shorter time.
        let (span, networks) = match nodes {
            0..=8 => (36, dice.pick(&[1, 2, 2, 3])),
            9..=16 => (12, dice.pick(&[1, 2])),
            _ => (4, 1),
        };
        Self {
            seed,
            nodes,
            networks,
            quorum,
            exclusion: match quorum {
                QuorumType::Disk | QuorumType::NodeAndDisk => exclusion,
                _ => Exclusion::None,
            },
            profile,
            times,
            hold: match seed % 4 {
                1 => Duration::ZERO,
                2 => times.lease * 4,
                _ => wolfpack_types::hold::LIMIT_DEFAULT,
            },
            chaos: times.lease * span,
            loss: if stress { 100 } else { dice.pick(&[0, 10, 30]) },
            corrupt: dice.pick(&[0, 0, 15]),
            twice: dice.pick(&[0, 20]),
            wire: Delays { quick_us: 300, usual_us: 2_000.min(slow_wire), slow_us: slow_wire },
            thread: Delays { quick_us: 50, usual_us: 500, slow_us: slow_thread },
            store: Delays {
                quick_us: 500,
                usual_us: 5_000,
                slow_us: lease_us / dice.pick(&[4, 40]),
            },
            disk: Delays {
                quick_us: 300,
                usual_us: 3_000,
                slow_us: lease_us / dice.pick(&[8, 60]),
            },
            slow_commands: dice.pick(&[0, 20, 80]),
            late_completions: if stress { 80 } else { 15 },
            extreme_clocks: dice.permille(500),
            fault_pause: times.lease * dice.pick(&[1, 2, 3]) * if stress { 1 } else { 2 } / 2,
            request_pause: times.lease / dice.pick(&[1, 4]),
            double_crash: dice.pick(&[0, 0, 600]),
            hits: if stress { 200 } else { 30 },
            lost_stores: dice.pick(&[0, 0, 0, 300]),
            cluster_requests: dice.pick(&[0, 0, 150]),
            groups: if dice.permille(700) { 1 } else { 2 },
            wide: seed >= WIDE_FROM,
            tree: if seed >= WIDE_FROM { dice.pick(&[0, 0, 150]) } else { 0 },
            copies_above: dice.pick(&[None, None, Some(2_000)]).filter(|_| seed >= WIDE_FROM),
            quiet: false,
            fencing: if late { dice.pick(&[None, None, Some(true), Some(false)]) } else { None },
            outside: if late { dice.pick(&DAEMONS) } else { None },
            watchdogs: late && dice.permille(400),
            disks: late && dice.permille(500),
            sealed: late && dice.permille(300),
            away: seed >= AWAY_FROM
                && quorum.witness_kind() == Some(WitnessKind::Disk)
                && exclusion == Exclusion::None
                && dice.permille(600),
            passing: false,
            owner_loss: None,
            mixed: false,
            level: VersionRange::OWN.max,
        }
    }

    /// A quiet, fast network for directed scenes: every delay is short and the same kind.
    #[must_use]
    pub fn quiet(nodes: u8, quorum: QuorumType, exclusion: Exclusion) -> Self {
        let mut dice = Dice::new(0, 1);
        let even = Delays { quick_us: 300, usual_us: 300, slow_us: 300 };
        let mut params = Self::of(0, nodes, quorum, exclusion, Profile::Fast, &mut dice);
        params.loss = 0;
        params.twice = 0;
        params.corrupt = 0;
        params.networks = 2;
        params.wire = even;
        params.thread = Delays { quick_us: 20, usual_us: 20, slow_us: 20 };
        params.store = Delays { quick_us: 1_000, usual_us: 1_000, slow_us: 1_000 };
        params.disk = even;
        params.slow_commands = 0;
        params.late_completions = 0;
        params.extreme_clocks = false;
        params.double_crash = 0;
        params.hits = 0;
        params.cluster_requests = 0;
        params.lost_stores = 0;
        params.groups = 1;
        params.wide = false;
        params.sealed = false;
        params.tree = 0;
        params.copies_above = None;
        params.quiet = true;
        params
    }

    /// Where the first witness is, as the nodes are told.
    #[must_use]
    pub fn place(&self) -> String {
        if self.away { format!("{REMOTE_WITNESS}box") } else { "the witness disk".to_owned() }
    }

    /// The witness of `cluster create`.
    #[must_use]
    pub fn witness(&self) -> Option<WitnessSpec> {
        let kind = self.quorum.witness_kind()?;
        Some(WitnessSpec {
            place: self.place(),
            kind,
            exclusion: self.exclusion,
            id: CLUSTER.0,
            checkpoint_bytes: 0,
        })
    }

    /// Quorum type and exclusion, in words.
    #[must_use]
    pub fn kind(&self) -> String {
        if self.quorum.witness_kind() == Some(WitnessKind::Disk) {
            format!("{} ({})", self.quorum, format!("{:?}", self.exclusion).to_lowercase())
        } else {
            self.quorum.to_string()
        }
    }

    /// How long a heartbeat that is not held up by a stopped machine or service is on its way.
    #[must_use]
    pub const fn slowest_heartbeat(&self) -> Duration {
        Duration::from_micros(self.wire.slow_us + self.thread.slow_us)
    }

    /// How much the delays of heartbeats may differ.
    #[must_use]
    pub fn blur(&self) -> Duration {
        self.slowest_heartbeat() * 2
    }

    /// Whether there is a witness disk.
    #[must_use]
    pub const fn has_witness(&self) -> bool {
        self.quorum.has_witness()
    }
}

impl fmt::Display for Params {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}: {} nodes on {} network(s), quorum {}, exclusion {:?}, times {:?}, {} group(s), {:?} of faults",
            self.seed,
            self.nodes,
            self.networks,
            self.quorum,
            self.exclusion,
            self.profile,
            self.groups,
            self.chaos
        )?;
        let away = if self.away { "; the witness is on another machine" } else { "" };
        if let Some(choice) = self.owner_loss {
            writeln!(f, "  no witness; when the owner is lost: {choice}")?;
        }
        if self.passing {
            return write!(f, "  instead: only troubles that pass, on a quiet network{away}");
        }
        writeln!(
            f,
            "  network: loss {} in 1000, changed {}, twice {} in 1000, delays {}/{}/{} us; threads up to {} us",
            self.loss,
            self.corrupt,
            self.twice,
            self.wire.quick_us,
            self.wire.usual_us,
            self.wire.slow_us,
            self.thread.slow_us
        )?;
        writeln!(
            f,
            "  store up to {} us; disk up to {} us, slow commands {} in 1000, late completions {}",
            self.store.slow_us, self.disk.slow_us, self.slow_commands, self.late_completions
        )?;
        write!(
            f,
            "  clocks {}; a fault every {:?}, a request every {:?}; hits {}, second crashes {}, lost \
             stores {}, cluster requests {}, {}{}, tree {}, copies above {:?} bytes; work outside \
             {:?}, watchdogs {}, fencing {:?}, disks {}{}",
            if self.extreme_clocks { "at the limits" } else { "within the limits" },
            self.fault_pause,
            self.request_pause,
            self.hits,
            self.double_crash,
            self.lost_stores,
            self.cluster_requests,
            if self.wide { "other witnesses" } else { "one witness" },
            if self.sealed { ", sealed and forged" } else { "" },
            self.tree,
            self.copies_above,
            self.outside,
            self.watchdogs,
            self.fencing,
            self.disks,
            away
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_draws_the_same_again() {
        assert_eq!(Params::draw(7), Params::draw(7));
        assert_ne!(Params::draw(7).to_string(), Params::draw(8).to_string());
    }

    #[test]
    fn every_drawn_set_of_times_is_allowed() {
        for seed in 0..200 {
            let p = Params::draw(seed);
            p.times.check(p.exclusion == Exclusion::Reserve).unwrap();
            assert!(p.has_witness() || p.nodes != 2);
        }
    }

    #[test]
    fn ranges_include_both_ends() {
        let mut dice = Dice::new(1, 1);
        let drawn: std::collections::BTreeSet<u64> = (0..200).map(|_| dice.range(3, 5)).collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [3, 4, 5]);
    }
}

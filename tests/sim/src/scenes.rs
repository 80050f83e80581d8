//! Directed scenes: narrow interleavings that random runs meet too rarely, played on a quiet
//! network. Each holds under the rules of the protocol, and finds the rule that it is about.
//!
//! A scene cuts and heals links, crashes and starts nodes, holds disk commands back; what the cores
//! do about it is theirs.

use std::time::Duration;

use wolfpack_admin::api::Request;
use wolfpack_core::Input as CoreInput;
use wolfpack_kinds::properties::outside::Outside;
use wolfpack_types::disk::DiskOp;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::register::Exclusion;
use wolfpack_types::times::Profile;
use wolfpack_types::{Incarnation, NodeId, Rule, Rules, Times};

use crate::cluster::{Cluster, End, without};
use crate::draw::Params;
use crate::event::Event;
use crate::invariants::Violation;
use crate::liveness;
use crate::network::{Fate, Kind};
use crate::node::name_of;
use crate::run::{Outcome, finish};

mod away;
mod blips;
mod clients;
mod copies;
mod disks;
mod evicted;
mod forged;
mod leaving;
mod lengths;
mod lost;
mod owners;
mod pair;
mod ports;
mod splits;
mod troubles;
mod votes;

/// From where a scene goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Start {
    /// A cluster that has been quiet for a while.
    Settled,
    /// The same, with all rules: one that is missing is missing from the instances that start in the scene.
    SettledSoundly,
    /// A quiet cluster with default times, so with short leases.
    SettledShort,
    /// The same, with a witness on another machine.
    SettledAway,
    /// The same, of two nodes without a witness, whose group has an address.
    SettledPair,
    /// The very first view, which has the witness in it.
    FirstView,
    /// The same, with a register lease that is over before the second view is wanted (after twice
    /// the detection time): else the bound that the first view's own challenge sets hides what is
    /// looked for.
    FirstViewShortRegister,
    /// The very first view, with a register lease that outlasts a restart.
    FirstViewLongRegister,
}

/// A scene.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub name: &'static str,
    /// The rule without which it goes wrong.
    pub about: Rule,
    nodes: u8,
    quorum: QuorumType,
    exclusion: Exclusion,
    start: Start,
    play: fn(&mut Cluster),
}

/// What a [passing](Params::passing) seed plays on its settled cluster: faults of the surroundings
/// if its group has a disk (P10.31), and else blips (P10.30). Then losses while all is well (P10.35).
pub(crate) fn pass_through(cluster: &mut Cluster) {
    if cluster.params.disks {
        troubles::one_after_another(cluster, 4);
    } else {
        blips::random_blips(cluster, 8);
    }
    crate::foretold::losses(cluster, 3);
}

/// All scenes.
pub fn all() -> impl Iterator<Item = &'static Scene> {
    [ALL, blips::ALL, lengths::ALL, clients::ALL, copies::ALL, owners::ALL, splits::ALL, pair::ALL]
        .into_iter()
        .flatten()
}

const ALL: &[Scene] = &[
    Scene {
        name: "all-is-well",
        about: Rule::Exposure,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::Reserve,
        start: Start::Settled,
        play: |cluster| crate::foretold::losses(cluster, 20),
    },
    Scene {
        name: "restarted-voter",
        about: Rule::RestartedVoter,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: restarted_voter,
    },
    Scene {
        name: "proxy-at-completion",
        about: Rule::ProxyFromSending,
        nodes: 3,
        quorum: QuorumType::Disk,
        exclusion: Exclusion::Reserve,
        start: Start::Settled,
        play: proxy_at_completion,
    },
    Scene {
        name: "ineligible-defender",
        about: Rule::DefendWithVotes,
        nodes: 3,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::Reserve,
        start: Start::Settled,
        play: ineligible_defender,
    },
    Scene {
        name: "hand-over",
        about: Rule::DefendOwn,
        nodes: 2,
        quorum: QuorumType::Disk,
        exclusion: Exclusion::Reserve,
        start: Start::Settled,
        play: hand_over,
    },
    Scene {
        name: "dead-view",
        about: Rule::DeadViewExcludesNone,
        nodes: 5,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: dead_view,
    },
    Scene {
        name: "register-grant-revived",
        about: Rule::GrantStaysEnded,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::FirstView,
        play: register_grant_revived,
    },
    Scene {
        name: "register-grant-stale",
        about: Rule::GrantEnds,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::FirstViewShortRegister,
        play: register_grant_stale,
    },
    Scene {
        name: "unknown-view",
        about: Rule::DropTermWhenKnown,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::FirstViewShortRegister,
        play: unknown_view,
    },
    Scene {
        name: "forced-twice",
        about: Rule::ForcesApart,
        nodes: 4,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: forced_twice,
    },
    Scene {
        name: "evicted-node",
        about: Rule::Eviction,
        nodes: 4,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: evicted::returns,
    },
    Scene {
        name: "evicted-speaker",
        about: Rule::Eviction,
        nodes: 4,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::SettledSoundly,
        play: evicted::speaks,
    },
    Scene {
        name: "evicted-meanwhile",
        about: Rule::Eviction,
        nodes: 5,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::SettledSoundly,
        play: evicted::speaks_to_who_was_away,
    },
    Scene {
        name: "former-votes",
        about: Rule::KeepFormerVotes,
        nodes: 5,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: votes::former_votes,
    },
    Scene {
        name: "former-promisers",
        about: Rule::FormerVotes,
        nodes: 5,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: votes::former_promisers,
    },
    Scene {
        name: "change-before-the-wait",
        about: Rule::OutsideWait,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::FirstViewLongRegister,
        play: votes::change_before_the_wait,
    },
    Scene {
        name: "former-witness",
        about: Rule::SameWitness,
        nodes: 4,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: votes::former_witness,
    },
    Scene {
        name: "fenced",
        about: Rule::FenceSucceeded,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: lost::fenced,
    },
    Scene {
        name: "container",
        about: Rule::ProvenEnd,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: lost::outlives_its_lease,
    },
    Scene {
        name: "same-disk",
        about: Rule::GiveOnce,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: disks::same,
    },
    Scene {
        name: "former-disk",
        about: Rule::StartOnce,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: disks::former,
    },
    Scene {
        name: "absent-array",
        about: Rule::Reconsider,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: troubles::absent_array,
    },
    Scene {
        name: "stranger-on-the-address",
        about: Rule::Reconsider,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: troubles::stranger,
    },
    Scene {
        name: "returning-node",
        about: Rule::Reconsider,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: troubles::returning_node,
    },
    Scene {
        name: "many-troubles",
        about: Rule::Reconsider,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: |cluster| troubles::one_after_another(cluster, 40),
    },
    Scene {
        name: "witness-set-back",
        about: Rule::WitnessMemory,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: away::set_back,
    },
    Scene {
        name: "witness-doubted",
        about: Rule::WitnessDoubt,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: away::doubted,
    },
    Scene {
        name: "rolling-restart",
        about: Rule::RestGoesOn,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: leaving::rolling_restart,
    },
    Scene {
        name: "last-voter",
        about: Rule::RestGoesOn,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: leaving::last_voter,
    },
    Scene {
        name: "forged-slot",
        about: Rule::Seal,
        nodes: 2,
        quorum: QuorumType::NodeAndDisk,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: forged::slot,
    },
    Scene {
        name: "switch-restart",
        about: Rule::Carrier,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: ports::switch_restarts,
    },
    Scene {
        name: "stale-carrier",
        about: Rule::Carrier,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: ports::stale_record,
    },
    Scene {
        name: "ports-in-turn",
        about: Rule::Carrier,
        nodes: 3,
        quorum: QuorumType::Majority,
        exclusion: Exclusion::None,
        start: Start::Settled,
        play: ports::ports_fail_in_turn,
    },
];

impl Scene {
    /// Plays it under these rules, from a settled cluster on.
    #[must_use]
    pub fn play(&self, rules: &Rules, story: bool) -> Outcome {
        let mut params = Params::quiet(self.nodes, self.quorum, self.exclusion);
        match self.about {
            Rule::FenceSucceeded => params.fencing = Some(false),
            Rule::ProvenEnd => params.outside = Some(Outside::Unseen),
            Rule::GiveOnce | Rule::StartOnce => (params.disks, params.groups) = (true, 2),
            Rule::GroupHold | Rule::LongWait => (params.mixed, params.groups) = (true, 2),
            Rule::Reconsider => params.disks = true,
            Rule::WitnessMemory | Rule::SlotDefence => params.away = true,
            Rule::RestGoesOn => params.away = self.quorum.has_witness(),
            Rule::WitnessDoubt => {
                params.away = true;
                params.times = Times { register_lease: ms(12_000), ..params.times };
            }
            _ => {}
        }
        if self.start == Start::FirstViewShortRegister {
            params.times =
                Times { misses: 15, lease: ms(1_200), register_lease: ms(1_400), ..params.times };
            // Who runs nothing survives the end of its lease, and these are about leases.
            params.groups = 0;
        }
        if self.start == Start::FirstViewLongRegister {
            params.times = Times { register_lease: ms(12_000), ..params.times };
            params.groups = 0;
        }
        params.away |= self.start == Start::SettledAway;
        if self.start == Start::SettledPair {
            (params.owner_loss, params.fencing) = (Some(OwnerLoss::Wait), Some(true));
        }
        let short =
            matches!(self.start, Start::SettledShort | Start::SettledAway | Start::SettledPair);
        if short {
            params.set_profile(Profile::Standard);
            params.times.short = Profile::Standard.short_lease();
        }
        // Safety must not depend on a rule of liveness that would keep the scene from happening.
        let in_the_way = match self.about {
            Rule::GrantStaysEnded => Some(Rule::DeafIsLost),
            Rule::ProxyFromSending => Some(Rule::SlotDefence),
            _ => None,
        };
        let rules = &without(rules, in_the_way.as_slice());
        let soundly = self.start == Start::SettledSoundly;
        let first = if soundly { Rules::ALL } else { rules.clone() };
        let mut cluster = Cluster::new(params, first, story);
        for id in cluster.ids() {
            cluster.soon(Event::Start(id));
        }
        if soundly || short || self.start == Start::Settled {
            cluster.soon(Event::Administer);
            let verdict = liveness::settles(&mut cluster, liveness::SETUP);
            cluster.judge(verdict);
            let verdict = liveness::becomes_quiet(&mut cluster);
            cluster.judge(verdict);
        } else {
            // The founders must have heard each other, so that the first view has both.
            cluster.after(ms(1_000), Event::Administer);
        }
        if cluster.violation().is_none() {
            cluster.story.say(cluster.now, || "--- the scene".into());
            cluster.rules = rules.clone();
            (self.play)(&mut cluster);
        }
        finish(&cluster)
    }

    /// The scene of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        all().find(|scene| scene.name == name)
    }
}

pub(crate) const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

pub(crate) fn n(id: u8) -> NodeId {
    NodeId::new(id).expect("scenes have few nodes")
}

pub(crate) fn cut(cluster: &mut Cluster, a: u8, b: u8) {
    cluster.network.cut_all(n(a), n(b));
    cluster.network.cut_all(n(b), n(a));
}

/// What a scene waits for must come about.
pub(crate) fn must(
    cluster: &mut Cluster,
    most: Duration,
    what: &str,
    holds: impl Fn(&Cluster) -> bool,
) {
    // Finer than any delay on the quiet network: nothing happens unseen in between.
    if !cluster.run_while_not(most, Duration::from_micros(50), holds)
        && cluster.violation().is_none()
    {
        let what = format!("not within {most:?}: {what}");
        cluster.judge(Err(Violation { invariant: "P10.21 liveness", what }));
    }
}

pub(crate) fn together(cluster: &Cluster, ids: &[u8]) -> bool {
    let wanted: Vec<NodeId> = ids.iter().map(|&id| n(id)).collect();
    liveness::together(cluster, &wanted)
}

/// 1 is acknowledged by 2 until 2 restarts; 3 has not heard 1 for a while. The new instance of 2 has
/// acknowledged nobody, but must answer for its former one.
fn restarted_voter(cluster: &mut Cluster) {
    cut(cluster, 1, 3);
    cluster.run_for(cluster.params.times.detect() * 2 / 3);
    cut(cluster, 1, 2);
    cluster.end(n(2), End::PowerCut);
    cluster.run_for(ms(10));
    cluster.start(n(2));
    cluster.run_for(cluster.params.times.lease * 4);
}

/// 2 is cut off and starts a new instance. Just before it challenges, a renewal of the leader
/// is executed and its completion stalls, and a stranger's reset lets 2 in at once: it forms without
/// 1 and 3. Heartbeats of 3 that 1 has received meanwhile must not count for the renewal.
fn proxy_at_completion(cluster: &mut Cluster) {
    let times = cluster.params.times;
    cut(cluster, 1, 2);
    cut(cluster, 2, 3);
    cluster.end(n(2), End::PowerCut);
    must(cluster, ms(5_000), "1 and 3 form a view without 2", |c| together(c, &[1, 3]));
    cluster.start(n(2));
    // A new instance that hears nobody regroups after detection and one second (P9).
    cluster.run_for(times.detect() + ms(1_000) - times.reserve_renew - ms(20));
    let stall = times.command_timeout - ms(20);
    cluster.witnesses[0].rig(Some(Box::new(move |instance, op| {
        let read = matches!(op, DiskOp::Read { .. }) && instance.node == n(1);
        Some((Duration::from_micros(100), if read { stall } else { Duration::from_micros(100) }))
    })));
    cluster.run_for(times.reserve_renew + ms(5));
    cluster.witnesses[0].reset();
    cluster.run_for(times.register_lease * 2);
}

/// 1 holds the reservation and is cut off. 2 and 3 need the disk; 1 cannot form and must let go at once,
/// though it runs nothing, so that the end of its lease does not end its instance.
fn ineligible_defender(cluster: &mut Cluster) {
    cluster.admin.want_all_offline();
    must(cluster, ms(20_000), "all groups are offline", |c| {
        c.admin.is_done() && c.nodes.iter().all(|node| node.machine.runs().next().is_none())
    });
    cut(cluster, 1, 2);
    cut(cluster, 1, 3);
    must(cluster, ms(1_200), "2 and 3 form a view without 1", |c| together(c, &[2, 3]));
}

/// The holder 1 has promised the ballot of 2, which needs the disk: it must stop defending.
fn hand_over(cluster: &mut Cluster) {
    let (Some(from), Some(to)) = (cluster.instance(n(1)), cluster.instance(n(2))) else { return };
    let Some(&ballot) = cluster.oracle.established.keys().next_back() else { return };
    let message = PeerMessage::Resign { ballot, cause: None };
    cluster.soon(Event::ToCore(to, Box::new(CoreInput::Peer { from, message })));
    must(cluster, ms(20_000), "2 leads a view of both", |c| {
        let newest = c.oracle.established.values().next_back();
        together(c, &[1, 2]) && newest.is_some_and(|e| e.view.leader() == n(2))
    });
}

fn accept_reaches_4_only(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Accept && to != n(4) { Fate::Lose } else { Fate::Pass }
}

/// A view of 3, 4 and 5 reaches 4 only, then 3 dies: it was never established and never will be.
/// Whom it left out must not have to restart, and 4 must not keep them out.
fn dead_view(cluster: &mut Cluster) {
    for (a, b) in [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
        cut(cluster, a, b);
    }
    cluster.network.rig(Some(accept_reaches_4_only));
    must(cluster, ms(5_000), "4 accepts a view of 3", |c| {
        let accepted = c.node(n(4)).store.record().accepted.as_ref();
        accepted.is_some_and(|view| view.leader() == n(3))
    });
    cluster.end(n(3), End::PowerCut);
    cluster.network.rig(None);
    cluster.heal_links();
    must(cluster, ms(20_000), "1, 2, 4 and 5 form a view", |c| together(c, &[1, 2, 4, 5]));
    must(cluster, ms(1), "nobody had to restart", |c| {
        [1, 2, 4, 5].iter().all(|&id| c.instance(n(id)).is_some_and(|l| l.inc == Incarnation(1)))
    });
}

/// The first view has the witness, and both nodes in it.
fn first_view(cluster: &mut Cluster) {
    must(cluster, ms(5_000), "1 and 2 form the first view", |c| together(c, &[1, 2]));
}

/// Whether the newest accepted view of a node has the witness and was made by this leader.
fn accepted(cluster: &Cluster, id: u8, witness: bool, leader: u8) -> bool {
    let accepted = cluster.node(n(id)).store.record().accepted.as_ref();
    accepted.is_some_and(|v| v.witness_in == witness && v.leader() == n(leader))
}

/// 1 drops the witness; 2 accepts that view and hears nothing more, so the first view, under which
/// it goes on renewing at the witness, stays installed there.
fn second_view_half_heard(cluster: &mut Cluster) {
    first_view(cluster);
    must(cluster, ms(5_000), "2 accepts a view without the witness", |c| accepted(c, 2, false, 1));
    cluster.network.cut_all(n(1), n(2));
    must(cluster, ms(100), "1 installs it", |c| {
        let view = c.oracle.instances.get(&n(1)).and_then(|facts| facts.view.as_ref());
        view.is_some_and(|v| !v.witness_in)
    });
}

/// Then 1 forms alone, and need not wait for a lease at the witness: 2 has accepted a view without.
fn register_grant_stale(cluster: &mut Cluster) {
    second_view_half_heard(cluster);
    cluster.network.cut_all(n(2), n(1));
    cluster.run_for(cluster.params.times.register_lease * 2);
}

/// As before, but 2 tries alone first: it accepts a third view, with the witness, which never
/// reaches the witness. That must not bring the grant under the first view back.
fn register_grant_revived(cluster: &mut Cluster) {
    second_view_half_heard(cluster);
    // Its own store must be quicker than the witness.
    delay_writes_of_2(cluster, ms(10));
    must(cluster, ms(5_000), "2 accepts a view of its own", |c| accepted(c, 2, true, 2));
    delay_writes_of_2(cluster, Duration::from_secs(1_000));
    cluster.network.cut_all(n(2), n(1));
    cluster.run_for(cluster.params.times.register_lease * 2);
}

fn delay_writes_of_2(cluster: &mut Cluster, delay: Duration) {
    let usual = Duration::from_micros(100);
    cluster.witnesses[0].rig(Some(Box::new(move |instance, op| {
        let is_delayed = matches!(op, DiskOp::Write { .. }) && instance.node == n(2);
        Some((if is_delayed { delay } else { usual }, usual))
    })));
}

fn accept_lost_to_2(_: NodeId, to: NodeId, kind: Kind) -> Fate {
    if kind == Kind::Accept && to == n(2) { Fate::Lose } else { Fate::Pass }
}

/// 1 accepts a view without the witness, 2 never hears of it and goes on renewing at the witness.
/// 1 forms alone: nobody knows that view established, so the lease at the witness must be waited for.
fn unknown_view(cluster: &mut Cluster) {
    first_view(cluster);
    cluster.network.rig(Some(accept_lost_to_2));
    must(cluster, ms(5_000), "1 accepts a view without the witness", |c| accepted(c, 1, false, 1));
    cut(cluster, 1, 2);
    cluster.run_for(cluster.params.times.register_lease * 2);
}

/// 1 and 2, 3 and 4 lose each other, and an administrator of each half asserts that the other is dead.
pub(crate) fn force_both(cluster: &mut Cluster) {
    for (a, b) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
        cut(cluster, a, b);
    }
    cluster.only_asked();
    cluster.run_for(cluster.params.times.lease * 4);
    for (id, dead) in [(1, [3, 4]), (3, [1, 2])] {
        let Some(who) = cluster.instance(n(id)) else { return };
        let dead = dead.map(|id| name_of(n(id))).into();
        cluster.ask(who, u64::MAX - u64::from(id), Request::QuorumForce { dead });
    }
    must(cluster, ms(60_000), "both halves have a quorum", |c| {
        together(c, &[1, 2]) && together(c, &[3, 4])
    });
    must(cluster, ms(20_000), "both run the group", |c| {
        c.nodes.iter().filter(|node| node.machine.is_online("g1")).count() == 2
    });
}

/// Two forced quorums hear each other again. Neither descends from the other: they never merge, not
/// while both live, nor when one of them comes back from a power cut and has no lease that refuses
/// strangers.
fn forced_twice(cluster: &mut Cluster) {
    force_both(cluster);
    cluster.heal_links();
    cluster.run_for(ms(30_000));
    must(cluster, ms(1), "two clusters", |c| together(c, &[1, 2]) && together(c, &[3, 4]));
    for id in [3, 4] {
        cluster.end(n(id), End::PowerCut);
    }
    for id in [3, 4] {
        cluster.start(n(id));
    }
    cluster.run_for(ms(30_000));
    must(cluster, ms(1), "two clusters still", |c| together(c, &[1, 2]) && together(c, &[3, 4]));
}

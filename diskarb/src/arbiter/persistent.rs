//! Exclusion `persistent`: SCSI-3 persistent reservations, Write Exclusive - Registrants Only.
//!
//! ```text
//!  Look ▶ Register ▶ [wait ▶ Recheck] ▶ Holder ▶ Reserve | Preempt.. ▶ VerifyKeys ▶ VerifyHolder
//!       ▶ Held
//!  every R: Watch ▶ [Preempt..] ▶ [Check ▶ Register]
//! ```
//! A holder may have to register again, for a new path or because the target lost the registration.
//! Its gate is suspended first, until the node is confirmed as the holder under its lease. That
//! REGISTER may execute late, after another node has acquired the disk, so no stale write may be
//! queued behind it.
//!
//! Only keys that were *observed* are preempted, each by its value. A key that appears later
//! belongs to a live initiator; the next round or the defence handles it.

use std::collections::BTreeSet;
use std::time::Duration;

use wolfpack_types::Instant;
use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut, WE_RO};
use wolfpack_types::disks::PrKey;
use wolfpack_types::register::ChallengeStage;

use super::{Common, Event, Failure, Flow, Holder, Output, State};
use crate::pr::{self, Held, Keys};
use crate::sense::words;

/// Attempts to take the disk against others who change registrations meanwhile.
const ROUNDS: u8 = 5;
/// A key that no node of this cluster can have gets at least so long to be defended: a Windows
/// cluster, whose nodes look every 3 s, gives its challengers 7 s (KB309186).
const STRANGER_WAIT: Duration = Duration::from_secs(7);
/// So often a holder makes sure that its own nexus is registered, and not only its key: a target may
/// have forgotten the nexus with its session.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// What the command in flight is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Step {
    #[default]
    Look,
    Register,
    /// The challenge's time is over: who is still there?
    Recheck,
    Holder,
    Reserve,
    Preempt,
    VerifyKeys,
    VerifyHolder,
    /// Held: is the own key there, and no other?
    Watch,
    /// Held: is this nexus registered?
    Check,
    /// Held: the gate is being held before a registration.
    Hold,
    /// The own registration is taken back after a loss.
    Withdraw,
}

#[derive(Debug)]
pub(super) struct Persistent {
    step: Step,
    rounds: u8,
    /// The unit is asked to keep registrations over a power loss, until it says that it cannot.
    aptpl: bool,
    /// It is registered by REGISTER AND IGNORE EXISTING KEY, until the unit says that it cannot.
    ignore: bool,
    /// PREEMPT AND ABORT, until the unit says that it cannot.
    abort: bool,
    victims: BTreeSet<PrKey>,
    /// Keys that had their time and did not defend.
    challenged: BTreeSet<PrKey>,
    /// The challenge has begun: what it is against.
    against: BTreeSet<PrKey>,
    /// The disk was held, and the target has forgotten it.
    retaking: bool,
    /// Paths came or went since the last check.
    paths: bool,
    /// The gate is held.
    quiet: bool,
    checked: Option<Instant>,
    /// Why the registration is being taken back.
    reason: Option<Failure>,
}

impl Default for Persistent {
    fn default() -> Self {
        Self {
            step: Step::Look,
            rounds: 0,
            aptpl: true,
            ignore: true,
            abort: true,
            victims: BTreeSet::new(),
            challenged: BTreeSet::new(),
            against: BTreeSet::new(),
            retaking: false,
            paths: false,
            quiet: false,
            checked: None,
            reason: None,
        }
    }
}

impl Persistent {
    pub(super) fn begin(&mut self, common: &mut Common) {
        self.ask(common, Step::Look, PrIn::Keys);
    }

    pub(super) fn paths_changed(&mut self) {
        self.paths = true;
    }

    /// The command that gives the disk up; none if nothing was registered.
    pub(super) fn releasing(&self, common: &Common) -> Option<DiskOp> {
        let registered = self.step != Step::Look || self.rounds > 0;
        // The last registration of anybody says whether those of all outlast a power loss.
        let op = PrOut::Register { old: common.key.0, new: 0, aptpl: self.aptpl };
        registered.then_some(DiskOp::Pr(op))
    }

    /// The wait of a challenge is over, or the next defence begins.
    pub(super) fn due(&mut self, common: &mut Common, _now: Instant) {
        let step = if common.state == State::Held { Step::Watch } else { Step::Recheck };
        self.ask(common, step, PrIn::Keys);
    }

    fn ask(&mut self, common: &mut Common, step: Step, question: PrIn) {
        self.step = step;
        common.send(DiskOp::PrIn(question));
    }

    fn tell(&mut self, common: &mut Common, step: Step, change: PrOut) {
        self.step = step;
        common.send(DiskOp::Pr(change));
    }

    /// A command has ended, other than by an attention, an abort or "not now".
    pub(super) fn ended(
        &mut self,
        common: &mut Common,
        now: Instant,
        authority: bool,
        op: &DiskOp,
        outcome: DiskOutcome,
    ) {
        match self.step {
            Step::Look | Step::Recheck | Step::VerifyKeys | Step::Watch => {
                let Some(keys) = self.data(common, now, op, outcome, pr::parse_keys) else {
                    return;
                };
                match self.step {
                    Step::Look => self.looked(common, authority, &keys),
                    Step::Recheck => self.rechecked(common, authority, &keys),
                    Step::Watch => self.watched(common, now, authority, &keys),
                    _ => self.keys_verified(common, &keys),
                }
            }
            Step::Holder | Step::VerifyHolder => {
                let data = self.data(common, now, op, outcome, pr::parse_reservation);
                let Some(held) = data else { return };
                if self.step == Step::Holder {
                    self.holder(common, authority, held);
                } else {
                    self.holder_verified(common, now, authority, held);
                }
            }
            Step::Register => self.registered(common, now, op, outcome),
            Step::Reserve | Step::Preempt => self.acted(common, now, authority, op, outcome),
            Step::Check => self.nexus_checked(common, now, authority, op, outcome),
            Step::Withdraw => {
                let why = self.reason.take().unwrap_or_else(somebody);
                self.give_up(common, why);
            }
            // Nothing is in flight then.
            Step::Hold => {}
        }
    }

    /// The decoded answer of a question; else what follows from its failure.
    fn data<T>(
        &mut self,
        common: &mut Common,
        now: Instant,
        op: &DiskOp,
        outcome: DiskOutcome,
        parse: impl Fn(&[u8]) -> Result<T, pr::PrDataError>,
    ) -> Option<T> {
        let why = match outcome {
            DiskOutcome::Good(data) => match parse(&data) {
                Ok(parsed) => return Some(parsed),
                Err(e) => e.to_string(),
            },
            DiskOutcome::Sense { key: 5, asc: 0x20, .. } => {
                let why = "it does not support persistent reservations: use exclusion 'reserve', or \
                     another disk";
                self.give_up(common, Failure::Unusable(why.into()));
                return None;
            }
            other => words(&other),
        };
        self.failed(common, now, op, &why);
        None
    }

    pub(super) fn failed(&mut self, common: &mut Common, now: Instant, op: &DiskOp, why: &str) {
        if common.state == State::Held && !self.retaking {
            common.unknown(now, &format!("{}: {why}", op.name()));
        } else {
            self.give_up(common, Failure::Io { what: op.name(), why: why.to_owned() });
        }
    }

    fn give_up(&mut self, common: &mut Common, why: Failure) {
        if common.state == State::Held {
            common.lose(why.to_string());
        } else {
            common.fail(why);
        }
    }

    fn who(common: &Common, key: PrKey) -> String {
        match key.instance_in(common.claim.cluster) {
            Some(instance) => {
                format!("node {} (instance {}, key {key})", instance.node, instance.inc.0)
            }
            None => format!("another cluster or program (key {key})"),
        }
    }

    /// The first look, before anything is changed.
    fn looked(&mut self, common: &mut Common, authority: bool, keys: &Keys) {
        let me = common.claim.instance;
        let instances = keys.keys.iter().filter_map(|k| k.instance_in(common.claim.cluster));
        if let Some(later) = instances.into_iter().find(|l| l.node == me.node && l.inc > me.inc) {
            return self.give_up(
                common,
                Failure::Unusable(format!(
                    "instance {} of this node is registered at it, but this is instance {}: \
                     another copy of the node is running, or its database was restored from an \
                     older state",
                    later.inc.0, me.inc.0
                )),
            );
        }
        if !authority {
            return self.give_up(common, Failure::NoAuthority);
        }
        self.rounds += 1;
        self.register(common);
    }

    fn register(&mut self, common: &mut Common) {
        if common.state == State::Held && !self.quiet {
            self.step = Step::Hold;
            // Nothing else is begun before it is held: a look that was due is part of what follows.
            common.next = None;
            common.outputs.push_back(Output::Gate(Flow::Hold));
            return;
        }
        let new = common.key.0;
        let aptpl = self.aptpl;
        let change = if self.ignore {
            PrOut::RegisterIgnore { new, aptpl }
        } else {
            PrOut::Register { old: 0, new, aptpl }
        };
        self.tell(common, Step::Register, change);
    }

    /// The gate is held, or cannot be.
    pub(super) fn quiet(
        &mut self,
        common: &mut Common,
        now: Instant,
        authority: bool,
        result: Result<(), String>,
    ) {
        if self.step != Step::Hold {
            return;
        }
        match result {
            _ if !authority => {
                common.lose("it needed to be registered again, but the lease has expired")
            }
            Ok(()) => {
                self.quiet = true;
                self.register(common);
            }
            // The next look begins anew.
            Err(why) => {
                self.retaking = false;
                common.unknown(now, &format!("closing its gate: {why}"));
            }
        }
    }

    fn registered(&mut self, common: &mut Common, now: Instant, op: &DiskOp, outcome: DiskOutcome) {
        match outcome {
            DiskOutcome::Good(_) if common.state == State::Held && !self.retaking => {
                self.ask(common, Step::VerifyKeys, PrIn::Keys);
            }
            DiskOutcome::Good(_) => self.ask(common, Step::Recheck, PrIn::Keys),
            DiskOutcome::Sense { key: 5, .. } if self.aptpl => {
                self.aptpl = false;
                self.register(common);
            }
            DiskOutcome::Sense { key: 5, .. } if self.ignore => {
                self.ignore = false;
                self.register(common);
            }
            // Registered already, under another key than one of ours would be.
            other => self.failed(common, now, op, &words(&other)),
        }
    }

    /// Registered, or the challenge's time is over.
    fn rechecked(&mut self, common: &mut Common, authority: bool, keys: &Keys) {
        if !keys.keys.contains(&common.key) {
            // Somebody has removed it at once, or while it waited: a defender that lives.
            if !self.against.is_empty() {
                common.event(Event::Challenge(ChallengeStage::Lost));
            }
            let by = keys.keys.first().map_or_else(
                || "another initiator, which removed the registration".to_owned(),
                |&key| Self::who(common, key),
            );
            return self.give_up(common, Failure::Defended(by));
        }
        if !authority {
            return self.withdraw(common, Failure::NoAuthority);
        }
        let foreign: BTreeSet<PrKey> =
            keys.keys.iter().copied().filter(|&k| k != common.key).collect();
        if self.retaking && !foreign.is_empty() {
            return self.withdraw(common, somebody());
        }
        if !self.against.is_empty() {
            // They had their time; who came meanwhile is challenged in a new round.
            common.event(Event::Challenge(ChallengeStage::Won));
            self.challenged.append(&mut self.against);
        }
        let open: BTreeSet<PrKey> = foreign
            .iter()
            .copied()
            .filter(|k| !self.challenged.contains(k) && !Self::may_take_at_once(common, *k))
            .collect();
        if open.is_empty() {
            self.victims = foreign;
            return self.ask(common, Step::Holder, PrIn::Reservation);
        }
        let stranger = open.iter().any(|k| k.instance_in(common.claim.cluster).is_none());
        let wait = common.challenge_wait();
        let wait = if stranger { wait.max(STRANGER_WAIT) } else { wait };
        self.against = open;
        common.event(Event::Challenge(ChallengeStage::Conflict));
        self.wait(common, wait);
    }

    /// Whether the key's owner need not be given time: a former instance of this node, or a node of this
    /// cluster where the cluster has said that former owners are gone (P7).
    fn may_take_at_once(common: &Common, key: PrKey) -> bool {
        key.instance_in(common.claim.cluster).is_some_and(|instance| {
            instance.node == common.claim.instance.node || common.claim.holder == Holder::Former
        })
    }

    fn holder(&mut self, common: &mut Common, authority: bool, held: Held) {
        if !authority {
            return self.withdraw(common, Failure::NoAuthority);
        }
        let key = common.key.0;
        match held.by {
            None => self.tell(common, Step::Reserve, PrOut::Reserve { key }),
            Some((by, WE_RO)) if by == common.key => self.preempt_next(common),
            Some((_, kind)) if kind != WE_RO && !matches!(kind, 1 | 3 | 6) => {
                let why = format!(
                    "it is reserved for all registrants (type {kind}) by another program: clear \
                     that reservation first (sg_persist --out --clear)"
                );
                self.give_up(common, Failure::Unusable(why));
            }
            Some(_) if self.retaking => self.withdraw(common, somebody()),
            // Preempting the holder makes this nexus the holder, of our type.
            Some((by, _)) => {
                self.victims.remove(&by);
                let abort = self.abort;
                self.tell(common, Step::Preempt, PrOut::Preempt { key, victim: by.0, abort });
            }
        }
    }

    fn preempt_next(&mut self, common: &mut Common) {
        match self.victims.pop_first() {
            Some(victim) => {
                self.tell(
                    common,
                    Step::Preempt,
                    PrOut::Preempt { key: common.key.0, victim: victim.0, abort: self.abort },
                );
            }
            None => self.ask(common, Step::VerifyKeys, PrIn::Keys),
        }
    }

    /// A RESERVE or PREEMPT has ended.
    fn acted(
        &mut self,
        common: &mut Common,
        now: Instant,
        authority: bool,
        op: &DiskOp,
        outcome: DiskOutcome,
    ) {
        match outcome {
            DiskOutcome::Good(_) => {
                if common.state == State::Held
                    && let DiskOp::Pr(PrOut::Preempt { victim, .. }) = op
                {
                    common.event(Event::Defended { key: PrKey(*victim) });
                }
                if authority {
                    self.preempt_next(common);
                } else {
                    self.withdraw(common, Failure::NoAuthority);
                }
            }
            // What was seen is no more: others act here too. Look again.
            DiskOutcome::Conflict => self.next_round(common),
            DiskOutcome::Sense { key: 5, .. } if self.abort && self.step == Step::Preempt => {
                self.abort = false;
                if let DiskOp::Pr(PrOut::Preempt { key, victim, .. }) = *op {
                    let change = PrOut::Preempt { key, victim, abort: false };
                    self.tell(common, Step::Preempt, change);
                }
            }
            other => self.failed(common, now, op, &words(&other)),
        }
    }

    fn next_round(&mut self, common: &mut Common) {
        if common.state == State::Held && !self.retaking {
            // Of a defence: the next one looks.
            return self.ask(common, Step::VerifyKeys, PrIn::Keys);
        }
        if self.rounds >= ROUNDS {
            return self.withdraw(common, somebody());
        }
        self.rounds += 1;
        self.ask(common, Step::Recheck, PrIn::Keys);
    }

    fn keys_verified(&mut self, common: &mut Common, keys: &Keys) {
        if keys.keys.is_empty() && common.state == State::Held && !self.retaking {
            // Everything was cleared since the look that led here: the next look decides, at once.
            common.wait = Some(Duration::ZERO);
            return;
        }
        if !keys.keys.contains(&common.key) {
            let by = keys.keys.first().map_or_else(
                || "another initiator, which removed all registrations".to_owned(),
                |&key| Self::who(common, key),
            );
            return self.give_up(common, Failure::Defended(by));
        }
        if keys.keys.len() > 1 && self.retaking {
            return self.withdraw(common, somebody());
        }
        if keys.keys.len() > 1 && common.state == State::Taking {
            return self.next_round(common);
        }
        self.ask(common, Step::VerifyHolder, PrIn::Reservation);
    }

    fn holder_verified(&mut self, common: &mut Common, now: Instant, authority: bool, held: Held) {
        match held.by {
            Some((by, WE_RO)) if by == common.key => {
                if self.quiet && !authority {
                    return common.lose("it was registered again, but the lease has expired");
                }
                if std::mem::take(&mut self.quiet) {
                    common.outputs.push_back(Output::Gate(Flow::GoOn));
                }
                if std::mem::take(&mut self.retaking) {
                    common.event(Event::Retaken);
                }
                self.rounds = 0;
                self.checked = Some(now);
                common.held(now);
            }
            _ if common.state == State::Held => {
                self.withdraw(common, somebody());
            }
            _ => self.next_round(common),
        }
    }

    /// The look of each R.
    fn watched(&mut self, common: &mut Common, now: Instant, authority: bool, keys: &Keys) {
        if !keys.keys.contains(&common.key) {
            return match keys.keys.first() {
                Some(&key) => {
                    let who = Self::who(common, key);
                    common.lose(format!("it was taken by {who}"));
                }
                None if !authority => {
                    common.lose("the target has lost the reservation, and the lease has expired");
                }
                None => {
                    // The target was restarted, or everything was cleared. As long as the lease
                    // holds nobody else was given the disk (P7).
                    (self.retaking, self.rounds) = (true, 0);
                    self.register(common);
                }
            };
        }
        let foreign = keys.keys.iter().copied().filter(|&k| k != common.key);
        self.victims = foreign.collect();
        if !self.victims.is_empty() {
            if !authority {
                return common.lose("another node has registered at it, and the lease has expired");
            }
            return self.preempt_next(common);
        }
        let due = self.checked.is_none_or(|at| now.since(at) > CHECK_EVERY);
        if due || self.paths || self.quiet || std::mem::take(&mut common.attention) {
            let old = common.key.0;
            return self.tell(
                common,
                Step::Check,
                PrOut::Register { old, new: old, aptpl: self.aptpl },
            );
        }
        common.held(now);
    }

    /// REGISTER from the own key to the own key: does nothing, and only for who is registered.
    fn nexus_checked(
        &mut self,
        common: &mut Common,
        now: Instant,
        authority: bool,
        op: &DiskOp,
        outcome: DiskOutcome,
    ) {
        match outcome {
            DiskOutcome::Good(_) => {
                (self.paths, self.checked) = (false, Some(now));
                if self.quiet {
                    return self.ask(common, Step::VerifyHolder, PrIn::Reservation);
                }
                common.held(now);
            }
            // A new path, or a session that the target does not know any more. The key was there
            // just now, and the holder is looked at afterwards.
            DiskOutcome::Conflict if authority => {
                self.paths = false;
                self.register(common);
            }
            DiskOutcome::Conflict => {
                common.lose("this node is no longer registered at it, and the lease has expired");
            }
            other => self.failed(common, now, op, &words(&other)),
        }
    }

    /// Takes back the own registration, then ends.
    fn withdraw(&mut self, common: &mut Common, why: Failure) {
        self.reason = Some(why);
        let change = PrOut::Register { old: common.key.0, new: 0, aptpl: self.aptpl };
        self.tell(common, Step::Withdraw, change);
    }

    fn wait(&mut self, common: &mut Common, wait: Duration) {
        self.step = Step::Recheck;
        common.wait = Some(wait);
    }
}

/// Others changed registrations at the same time, and went on doing so.
fn somebody() -> Failure {
    Failure::Defended("another initiator, which registers at the same time".into())
}

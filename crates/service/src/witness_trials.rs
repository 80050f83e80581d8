//! The leader has each standby really take the witness disk: after its join, and then daily. An array
//! that ignores a LUN reset, or lets a node only read, would otherwise show at the first power cut.
//!
//! The leader suspends its defence for those milliseconds, as if it were dead. No lease depends on the
//! witness then, and a regroup ends the suspension.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use wolfpack_core::Core;
use wolfpack_diskarb::proof::{Side, take_witness};
use wolfpack_diskarb::thread::Defence;
use wolfpack_host::boottime;
use wolfpack_types::disks::DiskSpec;
use wolfpack_types::facts::WITNESS_TRIAL;
use wolfpack_types::membership::WitnessSpec;
use wolfpack_types::proof::{ProofAnswer, ProofStep};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{Instant, NodeInc};

use crate::effects::Effects;
use crate::missing_disks::keep;
use crate::proving::{Remote, Subject};

/// A standby's first trial comes so long after the view has become calm.
const FIRST: Duration = Duration::from_secs(3);
const AFTER_SUCCESS: Duration = Duration::from_hours(24);
const AFTER_FAILURE: Duration = Duration::from_mins(1);
/// A failure counts only if so many tries agree, this far apart: a regroup may have disturbed one.
const TRIES: u32 = 3;
const BETWEEN_TRIES: Duration = Duration::from_secs(1);
/// Time for a renewal that is under way to end.
const LAST_RENEWAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct WitnessTrials {
    witness: Option<WitnessSpec>,
    due: BTreeMap<NodeInc, Instant>,
    /// The thread returns whether the trial has succeeded.
    running: Option<(NodeInc, JoinHandle<bool>)>,
}

impl Effects {
    /// Once a second.
    pub(crate) fn tend_witness_trials(&mut self, now: Instant, core: &Core) {
        let trials = &mut self.witness_trials;
        if let Some((who, thread)) = trials.running.take_if(|(_, thread)| thread.is_finished()) {
            let pause = if thread.join().unwrap_or(false) { AFTER_SUCCESS } else { AFTER_FAILURE };
            trials.due.insert(who, now + pause);
        }
        let standbys = core.standbys_of_witness();
        if trials.running.is_some() || standbys.is_empty() {
            return;
        }
        if trials.witness.as_ref() != self.witness.spec() {
            *trials = WitnessTrials { witness: self.witness.spec().cloned(), ..Default::default() };
        }
        trials.due.retain(|who, _| standbys.contains(who));
        let mut is_due = |who: &NodeInc| now >= *trials.due.entry(*who).or_insert(now + FIRST);
        let Some((who, witness)) =
            standbys.into_iter().find(&mut is_due).zip(trials.witness.clone())
        else {
            return;
        };
        let mut standby = self.call(Subject::Witness, who.node);
        let defence = self.witness.defence();
        let calls = self.calls.clone();
        // Later than this, the suspended renewal would count as failed.
        let longest = self.config.times.command_timeout * 4 / 5;
        let work = move || {
            let Some(result) = trial(&witness, &mut standby, &defence, longest) else {
                return false;
            };
            let has_succeeded = result.is_ok();
            keep(&calls, who.node, WITNESS_TRIAL, Vec::from_iter(result.err()));
            has_succeeded
        };
        match thread::Builder::new().name("witness-trial".into()).spawn(work) {
            Ok(thread) => self.witness_trials.running = Some((who, thread)),
            Err(e) => tracing::warn!("cannot start a thread to test the witness: {e}"),
        }
    }
}

/// None: there is no evidence, because the standby cannot open the disk, is of an earlier release, or
/// is slower than the defence may rest.
fn trial(
    witness: &WitnessSpec,
    standby: &mut Remote,
    defence: &Defence,
    longest: Duration,
) -> Option<Result<(), String>> {
    let spec = match DiskSpec::parse(&witness.place) {
        // Other witnesses have neither resets nor reservations.
        Ok(DiskSpec::File(_)) | Err(_) => return Some(Ok(())),
        Ok(spec) => spec,
    };
    let is_open = matches!(standby.ask(ProofStep::Open { spec, id: None }), ProofAnswer::Opened(_));
    let mut result = None;
    if is_open {
        for _ in 0..TRIES {
            let begun = boottime();
            let rest = (witness.exclusion == Exclusion::Reserve).then(|| defence.rest(longest));
            thread::sleep(LAST_RENEWAL);
            let outcome = take_witness(witness.exclusion, standby);
            let was_undefended = rest.is_none() || boottime().since(begun) < longest;
            drop(rest);
            result = (outcome.is_ok() || was_undefended).then_some(outcome);
            if !matches!(result, Some(Err(_))) {
                break;
            }
            thread::sleep(BETWEEN_TRIES);
        }
    }
    standby.ask(ProofStep::Close);
    result
}

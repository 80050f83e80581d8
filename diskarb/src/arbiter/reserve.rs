//! Exclusion `reserve`: RESERVE(6), broken by LUN RESET, defended by RESERVE every R.
//!
//! ```text
//!  RESERVE ─good─▶ Held ─every R─▶ RESERVE ─conflict─▶ Lost
//!     └conflict▶ LUN RESET ▶ wait 2R + margin ▶ RESERVE ─conflict─▶ Defended
//! ```
//! If the holder is a former owner, the first reset is followed by RESERVE at once. Only another
//! conflict then starts the full challenge shown above.
//!
//! The reservation belongs to the I_T nexus and ends with it; a new session takes it again under the
//! lease. SCSI-2 cannot report who holds one.

use wolfpack_types::Instant;
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::register::ChallengeStage;

use super::{Common, Event, Failure, Holder, State};
use crate::sense::words;

/// What a RESERVE of the taking is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Try {
    #[default]
    First,
    /// After a reset without a wait.
    Retake,
    /// After a reset and the wait.
    AfterWait,
}

#[derive(Debug, Default)]
pub(super) struct Reserve {
    tried: Try,
}

impl Reserve {
    pub(super) fn begin(&mut self, common: &mut Common) {
        common.send(DiskOp::Reserve);
    }

    /// The next defence, or the end of a wait.
    pub(super) fn due(&mut self, common: &mut Common) {
        common.send(DiskOp::Reserve);
    }

    pub(super) fn ended(
        &mut self,
        common: &mut Common,
        now: Instant,
        authority: bool,
        op: &DiskOp,
        outcome: DiskOutcome,
    ) {
        if *op == DiskOp::LunReset {
            return self.reset(common, authority, &outcome);
        }
        match (outcome, common.state) {
            (DiskOutcome::Good(_), state) => {
                if state == State::Taking && self.tried == Try::AfterWait {
                    common.event(Event::Challenge(ChallengeStage::Won));
                }
                common.held(now);
            }
            (DiskOutcome::Conflict, State::Held) => {
                common.lose("another initiator has reserved it");
            }
            // Nothing was said of the reservation: it is asked for again.
            (other, State::Held) => common.unknown(now, &words(&other)),
            (DiskOutcome::Conflict, _) => self.conflict(common, authority),
            (other, _) => {
                common.fail(Failure::Io { what: op.name(), why: words(&other) });
            }
        }
    }

    fn conflict(&mut self, common: &mut Common, authority: bool) {
        if !authority {
            return common.fail(Failure::NoAuthority);
        }
        self.tried = match (self.tried, common.claim.holder) {
            (Try::First, Holder::Former) => Try::Retake,
            (Try::First | Try::Retake, _) => {
                common.event(Event::Challenge(ChallengeStage::Conflict));
                Try::AfterWait
            }
            (Try::AfterWait, _) => {
                common.event(Event::Challenge(ChallengeStage::Lost));
                return common.fail(Failure::Defended("another initiator".into()));
            }
        };
        common.send(DiskOp::LunReset);
    }

    fn reset(&mut self, common: &mut Common, authority: bool, outcome: &DiskOutcome) {
        if !matches!(outcome, DiskOutcome::Good(_)) {
            let why = words(outcome);
            return common.fail(Failure::Io { what: "LUN RESET", why });
        }
        if !authority {
            return common.fail(Failure::NoAuthority);
        }
        if self.tried == Try::AfterWait {
            common.event(Event::Challenge(ChallengeStage::Reset));
            common.wait = Some(common.challenge_wait());
        } else {
            common.send(DiskOp::Reserve);
        }
    }
}

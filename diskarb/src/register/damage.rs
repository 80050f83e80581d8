//! Unreadable blocks (MEDIUM ERROR, SPC-4 section 4.5.6): finds the damaged slot, and repairs it by
//! rewriting it.
//!
//! Only a slot's own node writes it, so only that node can repair it; its next renewal does so as a
//! side effect. An unreadable slot is never treated as empty. If its node does not return, the
//! register stays unusable until the witness is moved. A log has two checkpoints: if one is
//! unreadable, the other is used, provided that it reaches as far ([`crate::layout::LogReader`]).

use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::register::RegisterFailure;

use super::Register;
use super::stages::{Outcome, Stage, io};
use crate::layout::Station;

/// Sense key MEDIUM ERROR.
const MEDIUM_ERROR: u8 = 3;

/// Whether the medium could not be read.
pub(super) const fn unreadable(outcome: &DiskOutcome) -> bool {
    matches!(outcome, DiskOutcome::Sense { key: MEDIUM_ERROR, .. })
}

/// The slots, read one by one.
#[derive(Debug, Default)]
pub(super) struct Survey {
    data: Vec<u8>,
    damaged: Vec<Station>,
    tries: u8,
}

impl Survey {
    /// After all of them could not be read at once.
    pub(super) fn new(tries: u8) -> Self {
        Self { tries, ..Self::default() }
    }
}

impl Register {
    /// The read of the next slot; none when all were tried.
    pub(super) fn survey_read(&self, survey: &Survey) -> Outcome<Option<DiskOp>> {
        let layout = self.layout()?;
        let (first, slots) = layout.slot_area();
        let done = survey.data.len() / layout.block_size as usize;
        let at = u64::try_from(done).unwrap_or(u64::MAX);
        Ok((at < u64::from(slots)).then(|| DiskOp::Read { lba: first + at, blocks: 1 }))
    }

    /// One slot was read, or could not be.
    pub(super) fn surveyed(&mut self, mut survey: Survey, outcome: DiskOutcome) -> Outcome<()> {
        let layout = self.layout()?;
        let size = layout.block_size as usize;
        let at = survey.data.len() / size;
        match outcome {
            DiskOutcome::Good(data) if data.len() == size => survey.data.extend(data),
            DiskOutcome::Good(data) => {
                let why = format!("short read of a slot: {}", data.len());
                return Err(RegisterFailure::Io(why));
            }
            bad if unreadable(&bad) => {
                survey.damaged.extend(layout.all_stations().nth(at));
                survey.data.resize(survey.data.len() + size, 0);
            }
            other => return Err(io("READ of a slot", &other)),
        }
        self.first([Stage::Survey(survey)]);
        Ok(())
    }

    /// All slots were tried: the own one is written again, another's is named.
    pub(super) fn survey_done(&mut self, survey: &Survey) -> Outcome<()> {
        let Survey { data, damaged, tries } = survey;
        let own = self.own.station;
        match damaged.first() {
            // It can be read after all.
            None => self.gathered(data, *tries),
            Some(at) if *at == own && self.own.ready && *tries > 1 && damaged.len() == 1 => {
                tracing::warn!(
                    "this node's data on the witness cannot be read (medium error): it is written \
                     again"
                );
                self.own.synced = false;
                self.first([Stage::WriteSlot, Stage::Gather { tries: tries - 1 }]);
                Ok(())
            }
            Some(at) => Err(RegisterFailure::Corrupt(format!(
                "the data of node {} on the witness cannot be read (medium error): it is repaired \
                 when that node writes it. If the node does not return, choose another witness \
                 ('wolfpack quorum set --witness')",
                at.node
            ))),
        }
    }
}

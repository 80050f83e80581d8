//! The rules by which a guest changes its node (P15). Pure.
//!
//! A *receipt* marks a QEMU that is paused and has never run on its node. It has the number of the record
//! under which that was made.

use wolfpack_admin::guest::{Record, Stage};
use wolfpack_types::{Rule, Rules};

/// One step of a start. The first that fails ends it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Replace the record that was read with a new one.
    Claim,
    /// End a QEMU that has a receipt.
    Discard,
    /// Lead the stand-ins to the disks.
    Connect,
    /// Make a paused QEMU with a receipt: a new one, or from the saved memory.
    Create,
    Restore,
    /// Put QEMU under the guard, and remove its receipt and any saved memory.
    Enlist,
    Resume,
}

/// How the owner starts its guest.
#[must_use]
pub fn start(rules: &Rules, record: &Record, receipt: Option<u64>) -> Vec<Step> {
    let is_named = matches!(record.stage, Stage::Sent { .. }) && receipt == Some(record.number);
    let making: &[Step] = match record.stage {
        _ if is_named || receipt.is_some() && !rules.holds(Rule::GuestReceipt) => &[Step::Connect],
        Stage::Saved => &[Step::Discard, Step::Connect, Step::Restore],
        _ => &[Step::Discard, Step::Connect, Step::Create],
    };
    [
        rules.holds(Rule::GuestClaim).then_some(Step::Claim).as_slice(),
        making,
        &[Step::Enlist, Step::Resume],
    ]
    .concat()
}

/// V5: whether a start that has failed at this step may record the saved memory again, for its source.
#[must_use]
pub fn may_return(rules: &Rules, record: &Record, failed: Step) -> bool {
    let has_not_run = matches!(failed, Step::Discard | Step::Connect | Step::Restore);
    record.stage == Stage::Saved && has_not_run || !rules.holds(Rule::GuestReturns)
}

/// What the source does when libvirt has ended a migration, or may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// Record that the guest has left.
    Left,
    /// Resume it, and record that it stays.
    Resume,
    /// Only record that it stays. Its resource fails, and it is booted.
    Lost,
}

/// `has_qemu` and `receipt` are the source's.
#[must_use]
pub fn end(rules: &Rules, has_succeeded: bool, has_qemu: bool, receipt: Option<u64>) -> Ending {
    match has_qemu {
        false if has_succeeded || !rules.holds(Rule::GuestSent) => Ending::Left,
        true if receipt.is_none() || !rules.holds(Rule::GuestOwn) => Ending::Resume,
        _ => Ending::Lost,
    }
}

/// Whether a QEMU with this receipt may still be resumed.
#[must_use]
pub const fn is_expected(record: &Record, receipt: u64) -> bool {
    record.number == receipt && matches!(record.stage, Stage::Sends { .. } | Stage::Sent { .. })
}

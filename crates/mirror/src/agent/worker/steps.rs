//! Executes the steps of a keeper, and words them for the journal.

use wolfpack_admin::mirror::{Good, Origin};
use wolfpack_host::boottime;
use wolfpack_types::NodeId;

use super::{AGAIN, Worker};
use crate::agent::queue::Queue;
use crate::agent::volume::Snapshot;
use crate::closing;
use crate::drbd::{Drbd, DrbdError, Status};
use crate::hold::Answer;
use crate::keeper::{Refusal, Step};
use crate::marks::Mark;

impl Worker {
    pub(super) fn make(
        &mut self,
        step: Step,
        drbd: &Drbd,
        status: Option<&Status>,
    ) -> Result<(), String> {
        fn said(done: Result<(), impl ToString>) -> Result<(), String> {
            done.map_err(|e| e.to_string())
        }
        let minor = self.minor();
        let me = self.copy().node;
        let of_device =
            |act: &dyn Fn(&Status) -> Result<(), DrbdError>| said(status.map_or(Ok(()), act));
        let done = match step {
            Step::Rest => Ok(()),
            Step::Up => {
                let done = self.up(drbd);
                self.reports.now.trouble = done.clone().err();
                done
            }
            Step::Down => self.down(drbd),
            Step::Close => {
                let down = self.down(drbd).and_then(|()| said(Mark::Diverged.clear(minor)));
                down.and_then(|()| self.place.flush()).and_then(|()| said(self.notes.close()))
            }
            Step::Connect { discard } => {
                if discard {
                    self.snapshot(status);
                }
                said(drbd.connect(&self.resource, &self.line(), discard))
            }
            Step::Disconnect => of_device(&|status| drbd.disconnect(status)),
            Step::Withdraw => of_device(&|status| drbd.withdraw(status)),
            Step::Part => of_device(&|status| drbd.part(status)),
            Step::Seal => of_device(&|status| drbd.seal(status, me)),
            Step::Abandon => of_device(&|status| closing::detach(drbd, minor, status)),
            Step::Promote { force } => said(drbd.promote(force)),
            Step::Demote => said(drbd.demote()),
            Step::NewGeneration => said(drbd.new_generation(false)),
            // The kernel has no request for this, so the volume is detached meanwhile.
            Step::Forget => {
                self.down(drbd)?;
                self.place.forget_generations()?;
                said(self.notes.unflushed.clear())
            }
            Step::SkipSync => said(drbd.new_generation(true)),
            Step::Grant if status.is_some_and(|status| status.device.frozen) => self.thaw(drbd),
            Step::Grant => said(Mark::Granted.set(minor)),
            Step::Revoke => said(Mark::Granted.clear(minor)),
            Step::Resume => said(drbd.resume()),
            Step::MarkFailed => said(self.notes.failed.set()),
            Step::ClearFailed => said(self.notes.failed.clear()),
            Step::Doubt => said(self.notes.trusted.end()),
            Step::Trust => said(self.notes.trusted.begin()),
            Step::Compare => said(drbd.compare()).map(|()| self.keeper.compares()),
            Step::Verified => said(self.notes.verified.begin()),
            Step::Record(new) => {
                self.stale = true;
                let done = self.database.record(&self.mirror.name, &self.mirror.standing, &new);
                done.map(|()| self.keeper.recorded(&new))
            }
            Step::Ready if self.mirror.blank.is_some() => self.chores.format(&self.mirror),
            Step::Ready => {
                self.answer(Ok(()));
                Ok(())
            }
            Step::Refuse(refusal) => {
                self.answer(Err(refusal));
                self.chores.postpone(boottime());
                Ok(())
            }
        };
        done.map_err(|why| format!("not done: {}: {why}", self.words(step)))
    }

    /// Resumes before the helper may answer. If its answer ends the freeze, Linux writes the new generation inside a
    /// read-side section of RCU and warns of it, which is a panic on some machines.
    fn thaw(&self, drbd: &Drbd) -> Result<(), String> {
        drbd.resume().map_err(|e| e.to_string())?;
        Mark::Granted.set(self.minor()).map_err(|e| e.to_string())?;
        // The next step takes the grant back. A helper that misses it only leaves the peer's state unknown to DRBD.
        std::thread::sleep(AGAIN);
        Ok(())
    }

    fn down(&self, drbd: &Drbd) -> Result<(), String> {
        Mark::Dropped.set(self.minor()).map_err(|e| e.to_string())?;
        drbd.down(&self.resource).map_err(|e| e.to_string())
    }

    fn up(&mut self, drbd: &Drbd) -> Result<(), String> {
        // A resource may be left of an attempt that was interrupted.
        self.down(drbd)?;
        self.notes.open().map_err(|e| format!("{}: {e}", self.config.state_dir.display()))?;
        let attached = self.place.open().and_then(|volume| self.attach(drbd, &volume));
        if let Err(why) = self.place.close() {
            tracing::warn!(mirror = self.mirror.name, "{why}");
        }
        attached.and_then(|()| Mark::Dropped.clear(self.minor()).map_err(|e| e.to_string()))
    }

    fn attach(&mut self, drbd: &Drbd, volume: &str) -> Result<(), String> {
        let queue = Queue::of(volume).ok_or_else(|| format!("{volume} is no block device"))?;
        let report = &mut self.reports.now;
        (report.sector_bytes, report.write_cache) = (queue.sector_bytes(), queue.has_write_cache());
        let new = report.bytes == 0 && self.copy().origin != Origin::Adopted;
        if let Some(why) = self.larger_sectors()
            && new
        {
            return Err(format!("{why}: choose volumes with equal sectors"));
        }
        if new {
            // No crash can have taken a write from it.
            self.notes.verified.begin().map_err(|e| e.to_string())?;
        }
        if self.notes.in_doubt() && queue.has_write_cache() {
            self.place.restart_resynchronisation(volume)?;
        }
        let thin = self.place.reads_as_zeroes() && queue.limit_discards();
        drbd.up(&self.resource, volume, self.mirror.plan.rate_bytes, thin)
            .map_err(|e| e.to_string())
    }

    /// M4. A person has chosen already, so the copy gives way also where there is no snapshot.
    fn snapshot(&mut self, status: Option<&Status>) {
        let peer = self.mirror.reports[1 - self.own].as_ref().map_or(0, |r| r.differing_bytes);
        let changing = peer + status.map_or(0, |status| status.differing_bytes);
        match self.place.snapshot(self.mirror.standing.since_s, changing) {
            Ok(Some(Snapshot { path, lasts: true })) => {
                self.complain(&format!("what this copy gives up is kept in {path}"));
            }
            Ok(Some(Snapshot { path, lasts: false })) => self.complain(&format!(
                "what this copy gives up is kept in {path} only until writes fill it: the volume \
                 group has no room for a whole snapshot, so copy out what you need now"
            )),
            Ok(None) => {}
            Err(why) => self.complain(&format!("no snapshot of what this copy gives up: {why}")),
        }
    }

    pub(super) fn answer(&mut self, outcome: Result<(), Refusal>) {
        let answer = match outcome {
            Ok(()) => Answer::Ready { minor: self.minor() },
            Err(refusal) => Answer::Refused { why: self.why(refusal) },
        };
        for answerer in self.holds.values_mut().filter_map(Option::take) {
            answerer.say(&answer);
        }
        if outcome.is_err() {
            self.holds.clear();
        }
    }

    fn name_of(&self, node: NodeId) -> &str {
        self.config.name_of(node)
    }

    fn why(&self, refusal: Refusal) -> String {
        let name = &self.mirror.name;
        let peer = self.mirror.plan.copies[1 - self.own].node;
        let what = match (refusal, &self.reports.now.trouble) {
            (Refusal::Outdated, _) => {
                format!("is outdated, and needs the one on node '{}'", self.name_of(peer))
            }
            (Refusal::Failed, _) => {
                format!("has failed, and must meet the one on node '{}' first", self.name_of(peer))
            }
            (Refusal::InDoubt, _) => format!(
                "may lack the last writes before a crash, and must meet the one on node '{}' first",
                self.name_of(peer)
            ),
            (Refusal::Missing, Some(trouble)) => format!("cannot be used: {trouble}"),
            (Refusal::Missing, None) => "cannot be used".into(),
        };
        format!("this node's copy of mirror '{name}' {what}; see 'wolfpack disk show {name}'")
    }

    /// A step, for the journal.
    pub(super) fn words(&self, step: Step) -> String {
        match step {
            Step::Record(new) => match new.good {
                Good::Only(node) if new.repair => {
                    return format!(
                        "have node '{}' send the blocks that differ",
                        self.name_of(node)
                    );
                }
                Good::Only(node) => {
                    return format!("record that only node '{}' is good", self.name_of(node));
                }
                Good::Both | Good::New => "record that both copies are good",
            },
            Step::Refuse(refusal) => return self.why(refusal),
            Step::Rest => "wait",
            Step::Up => "attach the volume",
            Step::Down => "remove the device",
            Step::Connect { discard: false } => "search for the other copy",
            Step::Connect { discard: true } => "search for the copy that was chosen over this one",
            Step::Close => "close the copy",
            Step::Disconnect => "disconnect",
            Step::Withdraw => "disconnect, and let the primary go on",
            Step::Part => "disconnect, and go on without the other copy",
            Step::Seal => "refuse any further connection",
            Step::Abandon => "give up the volume of the frozen device",
            Step::Doubt => "distrust this copy until it has met the other",
            Step::Trust => "trust this copy",
            Step::Compare => "compare the copies, because this one was not closed in order",
            Step::Verified => "note that the copies are equal",
            Step::Promote { .. } => "become primary",
            Step::Demote => "become secondary",
            Step::NewGeneration => "begin a new generation",
            Step::Forget => "have this copy overwritten in full",
            Step::SkipSync => "skip the first synchronisation: both volumes read as zeroes",
            Step::Grant => "allow writes without the other copy",
            Step::Revoke => "ask the database again at the next loss of the other copy",
            Step::Resume => "resume the frozen device",
            Step::MarkFailed => "note that the volume has failed",
            Step::ClearFailed => "use the volume again",
            Step::Ready => "hand the device over",
        }
        .into()
    }
}

//! Somebody else writes to a sealed witness: a slot that claims more than all others, or a copy of another
//! slot, each whole and with a good checksum. After a while the former block is put back, unless its node has
//! written the slot meanwhile.
//!
//! Older blocks of a slot are not played. Who controls a disk can show each node an old state, which cannot
//! be told from the present one; what a register has read before is tested in `diskarb`.

use wolfpack_types::{Incarnation, NodeInc};

use crate::cluster::Cluster;
use crate::device::Device;
use crate::event::Event;
use crate::sight;

/// A block that no node has written at its place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forgery {
    lba: u64,
    former: Vec<u8>,
    forged: Vec<u8>,
}

/// What somebody writes in place of a node's slot, and where; none where nothing can be made.
type Forger = fn(&Device, NodeInc) -> Option<(u64, Vec<u8>)>;

impl Cluster {
    /// Forges the slot of the present or the former instance of some node, at one of the sealed witnesses.
    pub(crate) fn forge(&mut self) {
        let free = |k: &usize| {
            let device = &self.witnesses[*k];
            device.secret.is_some() && device.forgery.is_none()
        };
        let sealed: Vec<usize> = (0..self.witnesses.len()).filter(free).collect();
        if sealed.is_empty() {
            return;
        }
        let (witness, ids) = (self.dice.pick(&sealed), self.ids());
        let id = self.dice.pick(&ids);
        let last = self.node(id).store.record().incarnation.0;
        let inc = Incarnation(last.saturating_sub(self.dice.range(0, 1)).max(1));
        let how = if self.dice.permille(500) { sight::forged_slot } else { sight::copied_slot };
        self.forge_slot(witness, NodeInc::new(id, inc), how);
        let wait = self.dice.span(self.params.times.register_lease);
        self.after(wait, Event::ForgeryEnds { witness });
    }

    /// Forges a slot, if there is something to forge it from.
    pub(crate) fn forge_slot(&mut self, witness: usize, of: NodeInc, how: Forger) {
        let device = &mut self.witnesses[witness];
        let Some((lba, forged)) = how(device, of) else { return };
        let former = device.read(lba, 1);
        device.write(lba, &forged);
        device.forgery = Some(Forgery { lba, former, forged });
        self.story.say(self.now, || format!("somebody forges the slot of {of}"));
    }

    /// The former block is put back, unless its node has written the slot.
    pub(crate) fn end_forgery(&mut self, witness: usize) {
        let device = &mut self.witnesses[witness];
        if let Some(Forgery { lba, former, forged }) = device.forgery.take()
            && device.read(lba, 1) == forged
        {
            device.write(lba, &former);
            self.story.say(self.now, || "the forged slot is put right".into());
        }
    }
}

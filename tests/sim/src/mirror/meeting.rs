//! The model of DRBD, where two copies meet: the handshake, the resynchronisation and the comparison. Both kernels do
//! these in one step here. The queue of the world drives it.

use wolfpack_mirror::device::Disk;

use super::drbd::{Conn, Drbd};
use super::volume::{Generations, JUST_CREATED, Kinship};
use super::world::{Event, NAMES, World};

impl World {
    /// Two kernels that search find each other (`receive_uuids`, `receive_state`).
    pub(super) fn meet(&mut self) {
        let d = [self.nodes[0].drbd, self.nodes[1].drbd];
        let ready = |n: usize| self.awake(n) && d[n].conn == Conn::Searching;
        // The handshake writes metadata.
        let hangs = self.nodes.iter().any(|node| node.volume.hangs_since.is_some());
        if self.line_cut || hangs || !ready(0) || !ready(1) {
            return;
        }
        let other_data = |n: usize| {
            d[n].primary && d[1 - n].disk.is_attached() && d[n].exposed != d[1 - n].exposed
        };
        let source = match d.map(|d| d.disk.is_attached()) {
            _ if d[0].sealed || d[1].sealed => Err("the secrets differ"),
            [true, true] => self.handshake(d),
            _ if other_data(0) || other_data(1) => Err("a primary has seen other data"),
            _ => Ok(None),
        };
        let two = d[0].primary && d[1].primary;
        match source.and_then(|source| if two { Err("two primaries") } else { Ok(source) }) {
            Ok(source) => self.join(d, source),
            Err(why) => {
                self.say(|| format!("the copies meet and part: {why}"));
                // One of them may see only that the connection ends.
                let spared = self.dice.index(6);
                (0..2).filter(|&n| n != spared).for_each(|n| self.disconnect(n));
            }
        }
    }

    /// `drbd_sync_handshake`: the source of a resynchronisation, or why there is no connection.
    fn handshake(&mut self, d: [Drbd; 2]) -> Result<Option<usize>, &'static str> {
        let [a, b] = [0, 1].map(|n| self.nodes[n].volume.generations);
        let only = |is: fn(&Drbd) -> bool| (0..2).find(|&n| is(&d[n]) && !is(&d[1 - n]));
        let whole = only(|d| d.disk != Disk::Inconsistent);
        let source = match Generations::compare(a, b) {
            Kinship::Unrelated => {
                self.ledger_split();
                return Err("unrelated data");
            }
            _ if whole.is_some() => whole,
            Kinship::Same if a.current == JUST_CREATED || !(d[0].crashed || d[1].crashed) => None,
            Kinship::Same => only(|d| d.primary).or_else(|| only(|d| d.crashed)).or(Some(0)),
            Kinship::Newer(n) => Some(n),
            Kinship::Split => {
                self.ledger_split();
                let source = only(|d| !d.discard).ok_or("split brain")?;
                self.check_discard(1 - source);
                Some(source)
            }
        };
        match source {
            Some(n) if d[n].disk == Disk::Inconsistent => Err("the source is inconsistent"),
            Some(n) if d[1 - n].primary && d[1 - n].disk.can_serve() => {
                Err("the target is primary")
            }
            _ => Ok(source),
        }
    }

    fn join(&mut self, d: [Drbd; 2], source: Option<usize>) {
        // "Can not thaw IO with an only Consistent peer": it ends its requests and begins a generation, unasked.
        let rebooted =
            |n: usize| d[n].frozen && d[n].generation_due && d[1 - n].disk == Disk::Consistent;
        if let Some(n) =
            (0..2).find(|&n| source.is_none() && d[n].disk.is_attached() && rebooted(n))
        {
            self.say(|| format!("{}: frozen, meets a peer that was attached anew", NAMES[n]));
            self.begin_generation(n);
            self.change(n, |d| d.generation_due = false);
            return self.end_write_locally(n);
        }
        let session = self.fresh();
        (self.session, self.source) = (Some(session), source);
        if let Some(source) = source {
            self.check_target(1 - source);
            let wait = self.delay();
            self.after(wait, Event::Overwrite(session));
        }
        // Also beside a peer without a volume, a whole copy calls itself up to date.
        let disk = |n: usize| match d[n].disk {
            Disk::Consistent | Disk::Outdated | Disk::UpToDate if source == Some(1 - n) => {
                Disk::Outdated
            }
            Disk::Consistent | Disk::Outdated => Disk::UpToDate,
            other => other,
        };
        for n in 0..2 {
            let seen = if disk(1 - n) == Disk::Outdated { Disk::Consistent } else { disk(1 - n) };
            self.change(n, |now| {
                (now.conn, now.epoch, now.discard) = (Conn::Up(session), session, false);
                (now.disk, now.peer_disk, now.peer_primary) =
                    (disk(n), Some(seen), d[1 - n].primary);
            });
        }
        if source.is_none() && disk(0) == Disk::UpToDate && disk(1) == Disk::UpToDate {
            self.ledger.copies_agree();
        }
    }

    pub(super) fn overwrite(&mut self, session: u64) {
        let Some(source) = self.source.filter(|_| self.session == Some(session)) else { return };
        let generation = self.fresh();
        let from = &mut self.nodes[source].volume.generations;
        from.retire_bitmap();
        from.bitmap = generation;
        let to = &mut self.nodes[1 - source].volume.generations;
        (to.current, to.bitmap) = (generation, 0);
        self.change(1 - source, |d| d.disk = Disk::Inconsistent);
        self.hear(source, session);
        let wait = self.dice.range(1, self.params.resync_ms);
        self.after(wait, Event::Synced(session));
    }

    pub(super) fn synced(&mut self, session: u64) {
        let Some(source) = self.source.filter(|_| self.session == Some(session)) else { return };
        self.source = None;
        self.nodes[source].volume.generations.retire_bitmap();
        let from = self.nodes[source].volume.clone();
        let target = &mut self.nodes[1 - source];
        target.volume.holes = target.volume.holes.without(&std::mem::take(&mut self.differing));
        target.volume.data = from.data.without(&target.volume.holes);
        target.volume.generations = from.generations;
        target.volume.flush();
        if let Some(write) = target.user.in_flight() {
            target.volume.data.add(write);
        }
        self.change(1 - source, |d| d.disk = Disk::UpToDate);
        self.hear(source, session);
        self.ledger.copies_agree();
        self.ledger.tally.resyncs += 1;
    }

    pub(super) fn are_in_sync(&self) -> bool {
        (0..2).all(|n| self.in_session(n) && self.device(n).is_some_and(|device| device.in_sync()))
    }

    /// `verify`. Whether it has begun.
    pub(super) fn compare(&mut self, n: usize) -> bool {
        let Some(session) = self.session else { return false };
        if !self.are_in_sync() || !self.awake(1 - n) || self.compared == Some(session) {
            return false;
        }
        self.compared = Some(session);
        let wait = self.dice.range(1, self.params.resync_ms);
        self.after(wait, Event::Compared(session));
        true
    }

    /// A write in flight counts as a difference, as one does in DRBD whose page changes on the way.
    pub(super) fn has_compared(&mut self, session: u64) {
        if self.session != Some(session) || !self.are_in_sync() {
            return;
        }
        let [a, b] = [0, 1].map(|n| &self.nodes[n].volume.data);
        let found = a.without(b).or(&b.without(a));
        self.ledger.tally.differences += u64::from(found.first().is_some());
        (self.compared, self.differing) = (None, self.differing.or(&found));
        self.say(|| "the copies are compared".into());
    }
}

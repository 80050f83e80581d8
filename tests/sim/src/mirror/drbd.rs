//! DRBD 8.4 with protocol C, `fencing resource-and-stonith`, `on-io-error detach` and `on-no-data-accessible
//! suspend-io`, and the helper that it calls. Names in comments are those of the kernel's functions. It knows
//! nothing of the database; driver, guard and faults drive it. How two copies connect is in `meeting`.

use wolfpack_mirror::device::{Device, Disk, Link};

use super::volume::{Generations, JUST_CREATED, Writes};
use super::world::{Local, NAMES, World};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Conn {
    Off,
    Searching,
    /// It believes in this connection.
    Up(u64),
}

/// A device, in the memory of its kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Drbd {
    pub exists: bool,
    pub primary: bool,
    pub disk: Disk,
    pub conn: Conn,
    /// It holds all requests, for one of the two reasons below.
    pub frozen: bool,
    /// It has lost its peer (`susp_fen`).
    pub fenced: bool,
    /// It reaches no copy that is up to date (`susp_nod`).
    starved: bool,
    /// None: unknown.
    pub peer_disk: Option<Disk>,
    pub peer_primary: bool,
    /// A generation begins when it goes on alone (`NEW_CUR_UUID`).
    pub generation_due: bool,
    pub discard: bool,
    /// It has a secret that no peer has.
    pub sealed: bool,
    /// `fencing dont-care`.
    unfenced: bool,
    pub crashed: bool,
    /// A flush has failed (`wo:d`).
    pub flush_failed: bool,
    /// New with each connection: answers of earlier helpers are ignored.
    pub epoch: u64,
    /// The generation that applications have seen (`ed_uuid`).
    pub exposed: u64,
}

impl Drbd {
    pub(super) const NONE: Self = Self {
        exists: false,
        primary: false,
        disk: Disk::Diskless,
        conn: Conn::Off,
        frozen: false,
        fenced: false,
        starved: false,
        peer_disk: None,
        peer_primary: false,
        generation_due: false,
        discard: false,
        sealed: false,
        unfenced: false,
        crashed: false,
        flush_failed: false,
        epoch: 0,
        exposed: 0,
    };

    pub(super) const fn connected(&self) -> bool {
        matches!(self.conn, Conn::Up(_))
    }

    const fn cut_off(&self) -> bool {
        self.primary && !self.connected() && self.peer_disk.is_none()
    }

    fn has_no_data(&self) -> bool {
        self.primary && self.disk != Disk::UpToDate && self.peer_disk != Some(Disk::UpToDate)
    }

    fn peer_is_behind(&self) -> bool {
        matches!(self.peer_disk, Some(Disk::Inconsistent | Disk::Outdated))
    }

    fn peer_is_diskless(&self) -> bool {
        self.peer_disk.is_some_and(|disk| !disk.is_attached())
    }
}

/// `lost_contact_to_peer_data`.
fn loses_peer_data(old: Option<Disk>, new: Option<Disk>) -> bool {
    let gone = |disk: Disk| !disk.is_attached() || disk == Disk::Outdated;
    old.map_or_else(|| new.is_some_and(gone), |old| !gone(old) && new.is_none_or(gone))
}

impl World {
    /// What driver and guard see.
    pub(super) fn device(&self, n: usize) -> Option<Device> {
        let node = &self.nodes[n];
        let d = &node.drbd;
        d.exists.then(|| Device {
            primary: d.primary,
            disk: d.disk,
            link: match (d.conn, d.peer_disk) {
                (Conn::Off, _) => Link::Off,
                (Conn::Up(_), Some(peer_disk)) => {
                    Link::Up { peer_primary: d.peer_primary, peer_disk }
                }
                _ => Link::Searching,
            },
            frozen: d.frozen,
            in_use: node.user.has_gate(),
            has_generation: d.disk.is_attached() && node.volume.generations.current != JUST_CREATED,
            own_generation: d.disk.is_attached() && node.volume.generations.bitmap != 0,
            sealed: d.sealed,
        })
    }

    /// A change of state with all that follows from it (`sanitize_state`, `after_state_ch`).
    pub(super) fn change(&mut self, n: usize, edit: impl FnOnce(&mut Drbd)) {
        let old = self.nodes[n].drbd;
        let mut d = old;
        edit(&mut d);
        if !d.connected() {
            d.peer_primary = false;
            d.peer_disk = d.peer_disk.filter(|_| d.peer_is_behind());
        }
        d.sealed &= d.conn != Conn::Off;
        if d.cut_off() && !old.cut_off() && d.disk.is_attached() && !d.unfenced {
            d.fenced = true;
            self.ledger.tally.freezes += 1;
            self.soon(n, Local::HelperLooks(d.epoch));
        }
        if d.connected() && !old.connected() {
            (d.fenced, d.starved, d.generation_due) = (false, false, false);
        }
        if d.has_no_data() && !old.has_no_data() {
            d.starved = true;
        }
        let lost = loses_peer_data(old.peer_disk, d.peer_disk) && (d.primary || d.peer_primary);
        let served = d.peer_is_diskless() && d.peer_primary && !old.peer_primary;
        let first = self.nodes[n].volume.generations.bitmap == 0 && d.disk == Disk::UpToDate;
        d.generation_due |= first && (lost || served);
        d.fenced &= d.peer_disk != Some(Disk::Outdated);
        d.frozen = d.fenced || d.starved;
        d.crashed &= !(d.disk == Disk::UpToDate && d.peer_disk == Some(Disk::UpToDate));
        let begins = d.generation_due && !d.frozen && d.disk.is_attached();
        d.generation_due &= !begins;
        self.nodes[n].drbd = d;
        if begins {
            self.begin_generation(n);
        }
        // These changes are written to the metadata, with a flush.
        if (d.primary, d.connected()) != (old.primary, old.connected()) && d.disk.is_attached() {
            self.nodes[n].volume.flush();
        }
        self.save(n);
        if d != old {
            self.tell_state(n);
        }
        if let Conn::Up(session) = d.conn
            && (begins || (d.disk, d.primary) != (old.disk, old.primary))
        {
            self.soon(1 - n, Local::Hear(session));
        }
        self.push_write(n);
    }

    fn save(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let (d, volume) = (&mut node.drbd, &mut node.volume);
        if d.disk.is_attached() {
            volume.whole = d.disk != Disk::Inconsistent;
            volume.outdated = d.disk == Disk::Outdated;
            volume.peer_outdated = d.peer_is_behind();
            volume.marked = d.crashed || d.primary || (d.peer_primary && d.peer_is_diskless());
            d.exposed = volume.generations.current;
        }
    }

    fn tell_state(&mut self, n: usize) {
        let (d, generations) = (self.nodes[n].drbd, self.nodes[n].volume.generations);
        self.say(|| {
            let role = if d.primary { "primary" } else { "secondary" };
            let frozen = if d.frozen { ", frozen" } else { "" };
            let crashed = if d.crashed { ", marked" } else { "" };
            let peer = d.peer_disk.map_or_else(|| "unknown".into(), |disk| format!("{disk:?}"));
            let (name, disk, conn) = (NAMES[n], d.disk, d.conn);
            format!("{name}:     {role}, {disk:?}, {conn:?}, peer {peer}, {generations}{frozen}{crashed}")
        });
    }

    pub(super) fn begin_generation(&mut self, n: usize) {
        let generation = self.fresh();
        self.nodes[n].volume.generations.begin(generation);
        self.nodes[n].volume.flush();
        self.nodes[n].drbd.exposed = generation;
    }

    /// Whether the volume could be attached. If not, a device without one may stay.
    pub(super) fn up(&mut self, n: usize) -> bool {
        let epoch = self.fresh();
        let volume = &self.nodes[n].volume;
        if volume.broken {
            self.nodes[n].drbd.exists = self.dice.permille(500);
            return false;
        }
        let disk = match (volume.whole, volume.outdated, volume.peer_outdated) {
            (false, _, _) => Disk::Inconsistent,
            (true, true, _) => Disk::Outdated,
            (true, false, false) => Disk::Consistent,
            (true, false, true) => Disk::UpToDate,
        };
        let (crashed, peer_disk) = (volume.marked, volume.peer_outdated.then_some(Disk::Outdated));
        self.change(n, |d| {
            *d = Drbd { exists: true, disk, crashed, peer_disk, epoch, ..Drbd::NONE }
        });
        // An attach writes the metadata, which flushes the cache.
        self.nodes[n].volume.flush();
        true
    }

    pub(super) fn down(&mut self, n: usize) {
        if !self.nodes[n].user.has_gate() {
            self.demote(n);
            self.disconnect(n);
            self.nodes[n].drbd = Drbd::NONE;
        }
    }

    pub(super) fn connect(&mut self, n: usize, discard: bool) {
        let d = self.nodes[n].drbd;
        if d.conn == Conn::Off && !(discard && d.primary) {
            self.change(n, |d| (d.conn, d.discard) = (Conn::Searching, discard));
        }
    }

    pub(super) fn disconnect(&mut self, n: usize) {
        if self.in_session(n) {
            self.break_connection();
        }
        self.change(n, |d| (d.conn, d.discard) = (Conn::Off, false));
    }

    /// `conn_try_disconnect` without force: the primary calls this copy outdated, and then the copy itself does.
    pub(super) fn withdraw(&mut self, n: usize) {
        let (d, peer) = (self.nodes[n].drbd, self.nodes[1 - n].drbd);
        if self.in_session(n) && self.awake(1 - n) && peer.primary {
            if peer.disk != Disk::UpToDate {
                return;
            }
            if d.disk.is_attached() {
                let disk = if d.disk == Disk::Inconsistent { d.disk } else { Disk::Outdated };
                self.break_connection();
                self.change(1 - n, |d| (d.conn, d.peer_disk) = (Conn::Searching, Some(disk)));
                let answer_arrives = self.calm || self.dice.permille(800);
                if answer_arrives {
                    self.change(n, |d| d.disk = disk);
                }
            }
        }
        self.disconnect(n);
    }

    pub(super) fn part(&mut self, n: usize) {
        self.nodes[n].drbd.unfenced = true;
        self.disconnect(n);
        self.nodes[n].drbd.unfenced = false;
    }

    pub(super) fn in_session(&self, n: usize) -> bool {
        self.session.is_some_and(|session| self.nodes[n].drbd.conn == Conn::Up(session))
    }

    /// Nothing passes any more. Each side finds that out by itself.
    pub(super) fn break_connection(&mut self) {
        let Some(session) = self.session.take() else { return };
        self.source = None;
        for n in 0..2 {
            let most = self.dice.pick(&[10, 300, 3000]);
            let wait = self.dice.range(0, most);
            if self.nodes[n].on {
                self.on(n, wait, Local::Notice(session));
            }
        }
    }

    pub(super) fn notice(&mut self, n: usize, session: u64) {
        if self.nodes[n].drbd.conn == Conn::Up(session) {
            self.change(n, |d| d.conn = Conn::Searching);
        }
    }

    pub(super) fn hear(&mut self, n: usize, session: u64) {
        if self.session != Some(session) {
            return;
        }
        let (peer, theirs) = (self.nodes[1 - n].drbd, self.nodes[1 - n].volume.generations);
        self.change(n, |d| {
            // A source takes a target that is still whole for consistent.
            let disk = if peer.disk == Disk::Outdated { Disk::Consistent } else { peer.disk };
            (d.peer_disk, d.peer_primary) = (Some(disk), peer.primary);
            if !d.disk.is_attached() && peer.disk == Disk::UpToDate && theirs.bitmap == d.exposed {
                d.exposed = theirs.current;
            }
        });
    }

    /// `drbd_set_role`. The helper answers at once here, and yes only if there is a grant.
    pub(super) fn promote(&mut self, n: usize, force: bool) {
        if let Conn::Up(session) = self.nodes[n].drbd.conn
            && !(self.in_session(n) && self.awake(1 - n))
        {
            // It asks the peer, and so finds that there is none.
            self.break_connection();
            self.notice(n, session);
        }
        let (mut d, peer) = (self.nodes[n].drbd, self.nodes[1 - n].drbd);
        let with_data = d.connected() && peer.disk == Disk::UpToDate;
        let forced = force && d.disk.is_attached() && d.disk != Disk::UpToDate && !with_data;
        if d.primary || (d.connected() && peer.primary) {
            return;
        }
        if forced {
            d.disk = Disk::UpToDate;
        }
        if !d.connected() && d.peer_disk.is_none() {
            if !(d.disk.can_serve() && (force || self.nodes[n].driver.granted)) {
                return;
            }
            (d.disk, d.peer_disk) = (Disk::UpToDate, Some(Disk::Outdated));
        }
        if d.disk != Disk::UpToDate && !with_data {
            return;
        }
        let alone = d.disk.is_attached() && (!d.connected() || d.peer_is_diskless());
        if forced || (alone && self.nodes[n].volume.generations.bitmap == 0) {
            self.begin_generation(n);
        }
        self.change(n, |now| *now = Drbd { primary: true, discard: false, ..d });
        if let Conn::Up(session) = d.conn {
            self.hear(1 - n, session);
        }
    }

    pub(super) fn demote(&mut self, n: usize) {
        if !self.nodes[n].user.has_gate() {
            self.change(n, |d| d.primary = false);
        }
    }

    /// `new-current-uuid`.
    pub(super) fn new_generation(&mut self, n: usize) {
        let d = self.nodes[n].drbd;
        if d.conn == Conn::Off && d.disk.is_attached() {
            self.nodes[n].volume.generations.retire_bitmap();
            self.begin_generation(n);
            self.tell_state(n);
        }
    }

    /// `down`, and `drbdmeta set-gi`.
    pub(super) fn forget(&mut self, n: usize) {
        self.down(n);
        let node = &mut self.nodes[n];
        if !node.drbd.exists && !node.volume.broken {
            node.volume.generations = Generations::NONE;
            (node.volume.holes, node.driver.unflushed) = (Writes::default(), false);
        }
    }

    /// `new-current-uuid --clear-bitmap`. Without a connection it only begins a generation.
    pub(super) fn skip_sync(&mut self, n: usize) {
        let d = self.nodes[n].drbd;
        let new = self.nodes[n].volume.generations.current == JUST_CREATED;
        if !(d.connected() && d.disk.is_attached() && new) {
            return self.new_generation(n);
        }
        let current = self.fresh();
        let heard = self.in_session(n) && self.nodes[1 - n].drbd.disk.is_attached();
        for k in [n, 1 - n].into_iter().take(1 + usize::from(heard)) {
            self.nodes[k].volume.generations.current = current;
            self.change(k, |d| (d.disk, d.peer_disk) = (Disk::UpToDate, Some(Disk::UpToDate)));
        }
        if let Some(session) = self.session.filter(|_| !heard) {
            self.soon(n, Local::Hear(session));
        }
    }

    /// `resume-io`. A volume that is still being detached gets the new generation too.
    pub(super) fn resume(&mut self, n: usize) {
        let d = self.nodes[n].drbd;
        if d.generation_due && d.disk != Disk::Diskless && !self.nodes[n].volume.broken {
            self.begin_generation(n);
        } else if d.generation_due {
            self.nodes[n].drbd.exposed = self.fresh();
        }
        self.change(n, |d| (d.fenced, d.starved, d.generation_due) = (false, false, false));
    }

    /// After an error, or by force. The volume keeps the flags that it had.
    pub(super) fn detach(&mut self, n: usize) {
        if self.nodes[n].drbd.disk.is_attached() {
            self.source = None;
            self.change(n, |d| d.disk = Disk::Changing);
            let wait = self.dice.range(1, 500);
            self.on(n, wait, Local::Diskless);
        }
    }

    pub(super) fn detached(&mut self, n: usize) {
        if self.nodes[n].drbd.disk == Disk::Changing {
            self.change(n, |d| d.disk = Disk::Diskless);
        }
    }

    pub(super) fn helper_looks(&mut self, n: usize, epoch: u64) {
        if epoch != self.nodes[n].drbd.epoch || self.dice.permille(self.params.helper_dies) {
            return;
        }
        if self.nodes[n].driver.granted {
            self.soon(n, Local::HelperAnswers(epoch));
        } else {
            let wait = self.dice.range(20, 300);
            self.on(n, wait, Local::HelperLooks(epoch));
        }
    }

    pub(super) fn helper_answers(&mut self, n: usize, epoch: u64) {
        let d = self.nodes[n].drbd;
        if epoch == d.epoch && !d.connected() && (d.disk == Disk::UpToDate || !d.primary) {
            self.change(n, |d| d.peer_disk = Some(Disk::Outdated));
        }
    }
}

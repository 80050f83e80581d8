//! Userspace iSCSI transport: accesses a logical unit without kernel initiator or block device. The
//! session ends with the process, and on a well-behaved target so does the reservation.
//!
//! The transport does its own polling to meet sub-second deadlines. A command that times out is not
//! cancelled: it stays in flight until it completes or the session is dropped.

mod chap;
mod sys;
mod url;

use std::time::{Duration, Instant};

use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::membership::shown_place;

use crate::cdb::{
    Cdb, impossible, out_data, parse_capacity, parse_designator, parse_id, parse_luns, text,
};
use crate::device::{
    CONNECT_TIMEOUT, Capacity, Identity, LOGIN, Late, Naming, OpenError, ScsiDevice, same_disk,
};
use crate::durable::Durable;
use crate::sense;
use chap::Chap;
use sys::{Session, Unmet};
use url::{Url, redirected};

/// Unit attentions that a new session may have waiting (one each for login, resets, changes).
const ATTENTIONS_MAX: u32 = 16;

/// So often a login is followed to another portal: an array sends it to the port that serves the target.
const REDIRECTS_MAX: u32 = 3;

/// Up to here the number of a unit is its address, whoever reads it.
const LUN_PLAIN_MAX: u16 = 255;

/// A unit of an iSCSI target.
#[derive(Debug)]
pub(crate) struct IscsiDevice {
    name: String,
    url: Url,
    /// How the target writes the unit's number.
    address: u16,
    initiator: String,
    isid: (u32, u16),
    session: Option<Session>,
    /// A command timed out and its end has not come.
    pending: bool,
    capacity: Capacity,
    identity: Identity,
    durable: Durable,
}

impl IscsiDevice {
    /// Connects, logs in, and asks the unit who it is and how large.
    pub(crate) fn open(name: &str, naming: &Naming) -> Result<Self, OpenError> {
        let shown = shown_place(name).to_owned();
        let url = Url::parse(name).map_err(|why| OpenError::BadName { text: shown, why })?;
        let mut device = Self {
            name: name.to_owned(),
            isid: isid(naming, &url),
            initiator: naming.initiator(),
            address: url.lun,
            url,
            session: None,
            pending: false,
            capacity: Capacity { blocks: 0, block_size: 512 },
            identity: Identity::default(),
            durable: Durable::default(),
        };
        device.reconnect()?;
        Ok(device)
    }

    /// A session with the target, at the portal to which it sends the login.
    fn session(&self, until: Instant) -> Result<Session, OpenError> {
        let mut portal = self.url.portal.clone();
        let chap = LOGIN.get().map_or(Ok(None), Chap::read);
        let chap = chap.map_err(|why| self.login_refused(&portal, why))?;
        for _ in 0..=REDIRECTS_MAX {
            let why = |unmet| match unmet {
                Unmet::Timeout => format!("timed out after {} s", CONNECT_TIMEOUT.as_secs()),
                Unmet::Lost(why) => why,
            };
            let unreachable =
                |unmet| OpenError::Unreachable { portal: portal.clone(), why: why(unmet) };
            let mut session =
                Session::new(&self.initiator, &self.url.target, self.isid, chap.as_ref())
                    .map_err(|why| unreachable(Unmet::Lost(why)))?;
            session.connect(&portal, until).map_err(unreachable)?;
            match session.login(until) {
                Ok(None) => return Ok(session),
                Ok(Some(address)) => {
                    let next = redirected(&address).map_err(|why| {
                        self.login_refused(&portal, format!("it names another portal: {why}"))
                    })?;
                    tracing::debug!(disk = self.name, portal, next, "the login is redirected");
                    portal = next;
                }
                Err(Unmet::Timeout) => return Err(unreachable(Unmet::Timeout)),
                Err(Unmet::Lost(why)) => return Err(self.login_refused(&portal, why)),
            }
        }
        let why = format!("it redirects the login repeatedly, last to {portal}");
        Err(self.login_refused(&self.url.portal, why))
    }

    fn login_refused(&self, portal: &str, why: String) -> OpenError {
        OpenError::Login {
            portal: portal.to_owned(),
            target: self.url.target.clone(),
            initiator: self.initiator.clone(),
            why,
        }
    }

    /// Asks how the target writes the unit's number. Beyond 255 there are two ways, and each target takes
    /// the other's for another unit: tgt looks at the last byte of the plain number alone.
    fn find_unit(&mut self, until: Instant) -> Result<u16, OpenError> {
        self.address = 0;
        let disk = self.name.clone();
        for _ in 0..ATTENTIONS_MAX {
            match self.send(&Cdb::report_luns(), Vec::new(), until) {
                DiskOutcome::UnitAttention { .. } => {}
                DiskOutcome::Good(data) => {
                    return parse_luns(&data, self.url.lun).ok_or_else(|| OpenError::NoUnit {
                        disk,
                        why: format!("the target does not list the number {}", self.url.lun),
                    });
                }
                other => {
                    return Err(OpenError::Command {
                        disk,
                        what: "REPORT LUNS",
                        why: sense::words(&other),
                    });
                }
            }
        }
        let why = "unit attentions without end".to_owned();
        Err(OpenError::Command { disk, what: "REPORT LUNS", why })
    }

    /// Sends a command that is no [`DiskOp`] and expects GOOD.
    fn ask(&mut self, what: &'static str, cdb: &Cdb, until: Instant) -> Result<Vec<u8>, OpenError> {
        match self.send(cdb, Vec::new(), until) {
            DiskOutcome::Good(data) => Ok(data),
            other => Err(self.refusal(what, &other)),
        }
    }

    fn refusal(&self, what: &'static str, outcome: &DiskOutcome) -> OpenError {
        let disk = self.name.clone();
        match outcome {
            DiskOutcome::Sense { key: 5, asc: 0x25, ascq: 0 } => {
                OpenError::NoUnit { disk, why: "LOGICAL UNIT NOT SUPPORTED".into() }
            }
            DiskOutcome::Conflict => OpenError::Reserved { disk },
            other => OpenError::Command { disk, what, why: sense::words(other) },
        }
    }

    fn send(&mut self, cdb: &Cdb, out: Vec<u8>, until: Instant) -> DiskOutcome {
        let Some(session) = &mut self.session else {
            return DiskOutcome::Transport("there is no session".into());
        };
        match session.send(self.address, cdb, out) {
            Ok(()) => self.end(until),
            Err(why) => self.lost(why),
        }
    }

    fn end(&mut self, until: Instant) -> DiskOutcome {
        let Some(session) = &mut self.session else {
            return DiskOutcome::Transport("there is no session".into());
        };
        match session.end(until) {
            Ok(outcome) => {
                self.pending = false;
                outcome
            }
            Err(Unmet::Timeout) => {
                self.pending = true;
                DiskOutcome::Timeout
            }
            Err(Unmet::Lost(why)) => self.lost(why),
        }
    }

    fn lost(&mut self, why: String) -> DiskOutcome {
        self.session = None;
        self.pending = false;
        DiskOutcome::Transport(why)
    }

    /// Reads away the unit attentions of the new session, and finds whether there is a disk at all.
    fn examine(&mut self, until: Instant) -> Result<(), OpenError> {
        let disk = self.name.clone();
        let inquiry = self.ask("INQUIRY", &Cdb::inquiry(None), until)?;
        match inquiry.first() {
            Some(kind) if kind >> 5 != 0 => {
                let why = "INQUIRY reports no device".into();
                return Err(OpenError::NoUnit { disk, why });
            }
            Some(0) => {}
            kind => {
                let kind = kind.map_or(0x1f, |k| k & 0x1f);
                return Err(OpenError::NotADisk { disk, kind });
            }
        }
        for _ in 0..ATTENTIONS_MAX {
            match self.send(&Cdb::test_unit_ready(), Vec::new(), until) {
                DiskOutcome::UnitAttention { .. } => {}
                // Whatever else it says (a reservation of another, say), it is no matter here.
                _ => break,
            }
        }
        let field = |from: usize, to: usize| text(inquiry.get(from..to).unwrap_or_default());
        let serial = self.page(0x80, until)?;
        let page = self.page(0x83, until)?;
        let vendor = field(8, 16);
        let product = field(16, 32);
        let identity = Identity {
            id: parse_id(&page, &serial, (&vendor, &product)),
            vendor,
            product,
            serial: text(serial.get(4..).unwrap_or_default()),
            designator: parse_designator(&page),
        };
        // A target may show another disk at the same place by now.
        same_disk(&disk, identity.id.as_ref(), self.identity.id.as_ref())?;
        self.identity = identity;
        self.measure(until).map(drop)
    }

    /// Asks for the size. What was known stays where a reservation, or the array's state, keeps it from
    /// this initiator; what the unit said then is returned.
    fn measure(&mut self, until: Instant) -> Result<Option<DiskOutcome>, OpenError> {
        match self.send(&Cdb::read_capacity10(), Vec::new(), until) {
            DiskOutcome::Good(short) => self.capacity = self.capacity_from(&short, until)?,
            kept if kept == DiskOutcome::Conflict || sense::not_now(&kept) => {
                return Ok(Some(kept));
            }
            other => return Err(self.refusal("READ CAPACITY(10)", &other)),
        }
        Ok(None)
    }

    /// A page of vital product data; empty if the unit has none. One that was not answered is no page
    /// that is not there: the disk would seem to be another one.
    fn page(&mut self, page: u8, until: Instant) -> Result<Vec<u8>, OpenError> {
        match self.send(&Cdb::inquiry(Some(page)), Vec::new(), until) {
            DiskOutcome::Good(data) => Ok(data),
            none @ (DiskOutcome::Sense { .. } | DiskOutcome::Conflict)
                if !sense::not_now(&none) =>
            {
                Ok(Vec::new())
            }
            other => Err(OpenError::Command {
                disk: self.name.clone(),
                what: "INQUIRY",
                why: sense::words(&other),
            }),
        }
    }

    fn capacity_from(&mut self, short: &[u8], until: Instant) -> Result<Capacity, OpenError> {
        let answer = match parse_capacity(short) {
            Err(true) => {
                let long = self.ask("READ CAPACITY(16)", &Cdb::read_capacity16(), until)?;
                parse_capacity(&long)
            }
            other => other,
        };
        let disk = self.name.clone();
        match answer {
            Ok((blocks, block_size @ (512 | 4096))) => Ok(Capacity { blocks, block_size }),
            Ok((_, block_size)) => Err(OpenError::BlockSize { disk, block_size }),
            Err(_) => {
                let why = "an answer that cannot be read".into();
                Err(OpenError::Command { disk, what: "READ CAPACITY", why })
            }
        }
    }
}

impl ScsiDevice for IscsiDevice {
    fn execute(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        if self.pending {
            return DiskOutcome::Timeout;
        }
        let until = Instant::now() + deadline;
        if *op == DiskOp::LunReset {
            let Some(session) = &mut self.session else {
                return DiskOutcome::Transport("there is no session".into());
            };
            return match session.send_reset(self.address) {
                Ok(()) => self.end(until),
                Err(why) => self.lost(why),
            };
        }
        if self.capacity.blocks == 0 && matches!(op, DiskOp::Read { .. } | DiskOp::Write { .. }) {
            match self.measure(until) {
                Ok(Some(kept)) => return kept,
                Ok(None) => {}
                Err(e) => return DiskOutcome::Transport(e.to_string()),
            }
        }
        if let DiskOp::Write { lba, data } = op {
            let mut durable = self.durable;
            let size = self.capacity.block_size;
            let end = durable.write(*lba, data, size, |cdb, out| self.send(cdb, out, until));
            self.durable = durable;
            return end;
        }
        let Some(cdb) = Cdb::of(op, self.capacity.block_size) else {
            return impossible(op);
        };
        match self.send(&cdb, out_data(op), until) {
            DiskOutcome::Good(data) => check_length(op, data, self.capacity.block_size),
            other => other,
        }
    }

    fn late(&mut self, wait: Duration) -> Late {
        if !self.pending {
            return if self.session.is_some() { Late::Ended } else { Late::SessionLost };
        }
        match self.end(Instant::now() + wait) {
            DiskOutcome::Timeout => Late::Pending,
            _ if self.session.is_none() => Late::SessionLost,
            _ => Late::Ended,
        }
    }

    fn connected(&self) -> bool {
        self.session.is_some()
    }

    fn reconnect(&mut self) -> Result<(), OpenError> {
        self.session = None;
        self.pending = false;
        let until = Instant::now() + CONNECT_TIMEOUT;
        self.session = Some(self.session(until)?);
        let found = match self.url.lun {
            plain @ ..=LUN_PLAIN_MAX => Ok(plain),
            _ => self.find_unit(until),
        };
        let examined = found.and_then(|address| {
            self.address = address;
            self.examine(until)
        });
        if examined.is_err() {
            self.session = None;
            self.pending = false;
        }
        examined
    }

    fn capacity(&self) -> Capacity {
        self.capacity
    }

    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn describe(&self) -> &str {
        &self.name
    }
}

/// GOOD with fewer bytes than were asked for is no good read.
fn check_length(op: &DiskOp, data: Vec<u8>, block_size: u32) -> DiskOutcome {
    let wanted = match op {
        DiskOp::Read { blocks, .. } => *blocks as usize * block_size as usize,
        _ => 0,
    };
    if data.len() < wanted {
        return DiskOutcome::Transport(format!("{} bytes instead of {wanted}", data.len()));
    }
    DiskOutcome::Good(data)
}

/// The session's identifier: the same in every instance of the node, so that a new session replaces the
/// former one (RFC 7143 section 6.3.5) instead of meeting its reservation; another for each purpose
/// and unit, so that sessions side by side do not replace each other.
fn isid(naming: &Naming, url: &Url) -> (u32, u16) {
    let key = format!(
        "{} {} {:?} {} {}",
        naming.cluster, naming.node, naming.purpose, url.target, url.lun
    );
    let random = crc32c::crc32c(key.as_bytes());
    let [a, b, ..] = crc32c::crc32c(format!("{key} qualifier").as_bytes()).to_be_bytes();
    (random & 0x00ff_ffff, u16::from_be_bytes([a, b]))
}

//! SG_IO transport: accesses a kernel SCSI disk (`/dev/sdX`, `/dev/sgX`).
//!
//! The ioctl returns only when the kernel has finished with the command. A timeout starts the
//! kernel's error handler (abort, then reset), which can take many seconds. A call may therefore
//! outlast its deadline, but a timed-out command is dead when the call returns. The sense data that
//! reports this is passed on unchanged; nothing is retried here.

mod paths;
mod sys;

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, Instant};

use wolfpack_types::disk::{DiskOp, DiskOutcome};

use crate::cdb::{Cdb, impossible, out_data, parse_capacity, parse_designator, parse_id, text};
use crate::device::{CONNECT_TIMEOUT, Capacity, Identity, Late, OpenError, ScsiDevice, same_disk};
use crate::durable::Durable;
use crate::sense::{self, Sense};
pub(crate) use paths::PathSet;
use sys::Reply;

/// Host bytes of the kernel's mid layer (`scsi/scsi_status.h`).
const DID_OK: u16 = 0;
const DID_TIME_OUT: u16 = 3;
const DID_ABORT: u16 = 5;
const DID_RESET: u16 = 8;
const DID_BUS_BUSY: u16 = 2;
const DID_IMM_RETRY: u16 = 0x0c;
const DID_REQUEUE: u16 = 0x0d;
const DID_TARGET_FAILURE: u16 = 0x10;
const DID_NEXUS_FAILURE: u16 = 0x11;
const DID_MEDIUM_ERROR: u16 = 0x13;

const ATTENTIONS_MAX: u32 = 16;

/// A disk of the kernel.
#[derive(Debug)]
pub(crate) struct SgDevice {
    name: String,
    file: Option<File>,
    capacity: Capacity,
    identity: Identity,
    durable: Durable,
}

impl SgDevice {
    /// Opens it and asks who it is and how large.
    pub(crate) fn open(name: &str) -> Result<Self, OpenError> {
        let mut device = Self {
            name: name.to_owned(),
            file: None,
            capacity: Capacity { blocks: 0, block_size: 512 },
            identity: Identity::default(),
            durable: Durable::default(),
        };
        device.reconnect()?;
        Ok(device)
    }

    /// A path that has failed is opened anew before it is used again.
    fn close(&mut self) {
        self.file = None;
    }

    fn send(&mut self, cdb: &Cdb, out: &[u8], deadline: Duration) -> DiskOutcome {
        let Some(file) = &self.file else {
            return DiskOutcome::Transport("the device is not open".into());
        };
        let begun = Instant::now();
        match sys::execute(file, cdb, out, deadline) {
            Ok(reply) => outcome(reply),
            Err(e) => {
                tracing::debug!(disk = self.name, took = ?begun.elapsed(), error = %e, "SG_IO");
                if matches!(e.raw_os_error(), Some(libc::ENODEV | libc::ENXIO)) {
                    self.file = None;
                }
                DiskOutcome::Transport(e.to_string())
            }
        }
    }

    fn ask(&mut self, what: &'static str, cdb: &Cdb) -> Result<Vec<u8>, OpenError> {
        match self.send(cdb, &[], CONNECT_TIMEOUT) {
            DiskOutcome::Good(data) => Ok(data),
            DiskOutcome::Conflict => Err(OpenError::Reserved { disk: self.name.clone() }),
            other => {
                let why = sense::words(&other);
                Err(OpenError::Command { disk: self.name.clone(), what, why })
            }
        }
    }

    fn examine(&mut self) -> Result<(), OpenError> {
        let disk = self.name.clone();
        let inquiry = self.ask("INQUIRY", &Cdb::inquiry(None))?;
        match inquiry.first() {
            Some(0) => {}
            kind => {
                let kind = kind.map_or(0x1f, |k| k & 0x1f);
                return Err(OpenError::NotADisk { disk, kind });
            }
        }
        for _ in 0..ATTENTIONS_MAX {
            let ready = self.send(&Cdb::test_unit_ready(), &[], CONNECT_TIMEOUT);
            if !matches!(ready, DiskOutcome::UnitAttention { .. }) {
                break;
            }
        }
        let field = |from: usize, to: usize| text(inquiry.get(from..to).unwrap_or_default());
        let serial = self.page(0x80)?;
        let page = self.page(0x83)?;
        let vendor = field(8, 16);
        let product = field(16, 32);
        let identity = Identity {
            id: parse_id(&page, &serial, (&vendor, &product)),
            vendor,
            product,
            serial: text(serial.get(4..).unwrap_or_default()),
            designator: parse_designator(&page),
        };
        // The name may stand for another disk by now.
        same_disk(&disk, identity.id.as_ref(), self.identity.id.as_ref())?;
        self.identity = identity;
        self.measure().map(drop)
    }

    /// A page of vital product data; empty if the unit has none. One that was not answered is no page
    /// that is not there: the disk would seem to be another one.
    fn page(&mut self, page: u8) -> Result<Vec<u8>, OpenError> {
        match self.send(&Cdb::inquiry(Some(page)), &[], CONNECT_TIMEOUT) {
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

    /// Asks for the size. What was known stays where a reservation, or the state of this path, keeps it
    /// from this initiator; what the unit said then is returned.
    fn measure(&mut self) -> Result<Option<DiskOutcome>, OpenError> {
        let disk = self.name.clone();
        let short = match self.send(&Cdb::read_capacity10(), &[], CONNECT_TIMEOUT) {
            DiskOutcome::Good(data) => data,
            DiskOutcome::Conflict => return Ok(Some(DiskOutcome::Conflict)),
            kept if sense::not_now(&kept) => return Ok(Some(kept)),
            other => {
                let why = sense::words(&other);
                return Err(OpenError::Command { disk, what: "READ CAPACITY(10)", why });
            }
        };
        let answer = match parse_capacity(&short) {
            Err(true) => {
                let long = self.ask("READ CAPACITY(16)", &Cdb::read_capacity16())?;
                parse_capacity(&long)
            }
            other => other,
        };
        match answer {
            Ok((blocks, block_size @ (512 | 4096))) => {
                self.capacity = Capacity { blocks, block_size };
                Ok(None)
            }
            Ok((_, block_size)) => Err(OpenError::BlockSize { disk, block_size }),
            Err(_) => {
                let why = "an answer that cannot be read".into();
                Err(OpenError::Command { disk, what: "READ CAPACITY", why })
            }
        }
    }
}

/// What the kernel's reply means. A command that the kernel gave up is dead: its error handler has
/// aborted it or reset the unit before the reply.
fn outcome(reply: Reply) -> DiskOutcome {
    match reply.host {
        // The unit has answered; older kernels put what they make of it (a conflict, a bad medium)
        // into the host byte too.
        DID_OK | DID_TARGET_FAILURE | DID_NEXUS_FAILURE | DID_MEDIUM_ERROR => {
            let sense = sense::parse(&reply.sense);
            // A driver byte without status: sense data alone (DRIVER_SENSE, 08h).
            let check =
                reply.status == 0 && reply.driver & 0x0f == 0x08 && sense != Sense::default();
            sense::outcome(if check { 0x02 } else { reply.status }, sense, reply.data)
        }
        DID_TIME_OUT => DiskOutcome::Timeout,
        DID_ABORT | DID_RESET => DiskOutcome::Aborted,
        // Not sent: the kernel wanted to try again and was out of tries.
        DID_BUS_BUSY | DID_IMM_RETRY | DID_REQUEUE => DiskOutcome::Busy,
        other => {
            let what = host_byte(other);
            DiskOutcome::Transport(format!("{what} (host byte {other:#04x})"))
        }
    }
}

/// The kernel's host byte in words, for people.
const fn host_byte(host: u16) -> &'static str {
    match host {
        0x01 => "no path to the disk",
        0x04 | 0x07 => "the adapter failed",
        0x06 => "the transfer was damaged",
        0x0e => "the path failed during the command",
        0x0f => "the path has been down for too long",
        0x14 => "the path is unreliable",
        _ => "the kernel could not carry it out",
    }
}

impl ScsiDevice for SgDevice {
    fn execute(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        if *op == DiskOp::LunReset {
            let Some(file) = &self.file else {
                return DiskOutcome::Transport("the device is not open".into());
            };
            return match sys::reset(file) {
                Ok(()) => DiskOutcome::Good(Vec::new()),
                Err(e) => DiskOutcome::Transport(format!("LUN reset: {e}")),
            };
        }
        if self.capacity.blocks == 0 && matches!(op, DiskOp::Read { .. } | DiskOp::Write { .. }) {
            match self.measure() {
                Ok(Some(kept)) => return kept,
                Ok(None) => {}
                Err(e) => return DiskOutcome::Transport(e.to_string()),
            }
        }
        if let DiskOp::Write { lba, data } = op {
            let mut durable = self.durable;
            let size = self.capacity.block_size;
            let end = durable.write(*lba, data, size, |cdb, out| self.send(cdb, &out, deadline));
            self.durable = durable;
            return end;
        }
        let Some(cdb) = Cdb::of(op, self.capacity.block_size) else {
            return impossible(op);
        };
        let wanted = match op {
            DiskOp::Read { blocks, .. } => *blocks as usize * self.capacity.block_size as usize,
            _ => 0,
        };
        match self.send(&cdb, &out_data(op), deadline) {
            DiskOutcome::Good(data) if data.len() < wanted => {
                DiskOutcome::Transport(format!("{} bytes instead of {wanted}", data.len()))
            }
            other => other,
        }
    }

    fn late(&mut self, _wait: Duration) -> Late {
        Late::Ended
    }

    fn resets_at_deadline(&self) -> bool {
        true
    }

    fn connected(&self) -> bool {
        self.file.is_some()
    }

    fn reconnect(&mut self) -> Result<(), OpenError> {
        self.file = None;
        // Non-blocking: an open must not wait for a unit that is not ready.
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
            .open(&self.name)
            .map_err(|source| OpenError::Os { disk: self.name.clone(), source })?;
        self.file = Some(file);
        let examined = self.examine();
        if examined.is_err() {
            self.file = None;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(host: u16, status: u8, sense: &[u8]) -> Reply {
        Reply { status, host, driver: 0, sense: sense.to_vec(), data: vec![7] }
    }

    #[test]
    fn replies_of_the_kernel_are_outcomes() {
        assert_eq!(outcome(reply(0, 0, &[])), DiskOutcome::Good(vec![7]));
        assert_eq!(outcome(reply(0, 0x18, &[])), DiskOutcome::Conflict);
        let attention = outcome(reply(0, 2, &[0x72, 6, 0x29, 1]));
        assert_eq!(attention, DiskOutcome::UnitAttention { asc: 0x29, ascq: 1 });
        let driver = Reply { driver: 8, ..reply(0, 0, &[0x72, 6, 0x29, 1]) };
        assert_eq!(outcome(driver), DiskOutcome::UnitAttention { asc: 0x29, ascq: 1 });
        assert_eq!(outcome(reply(3, 0, &[])), DiskOutcome::Timeout);
        assert_eq!(outcome(reply(5, 0, &[])), DiskOutcome::Aborted);
        assert_eq!(outcome(reply(8, 0, &[])), DiskOutcome::Aborted);
        let DiskOutcome::Transport(why) = outcome(reply(0x0e, 0, &[])) else { panic!() };
        assert!(why.contains("the path failed"), "{why}");
        // Kernels before 6.0 say a conflict twice.
        assert_eq!(outcome(reply(0x11, 0x18, &[])), DiskOutcome::Conflict);
        let medium = DiskOutcome::Sense { key: 3, asc: 0x11, ascq: 0 };
        assert_eq!(outcome(reply(0x13, 2, &[0x72, 3, 0x11, 0])), medium);
        assert_eq!(outcome(reply(0x0d, 0, &[])), DiskOutcome::Busy);
    }

    #[test]
    fn what_is_no_disk_is_refused_with_its_name() {
        let missing = SgDevice::open("/dev/wolfpack-no-such-disk").unwrap_err();
        assert!(matches!(&missing, OpenError::Os { .. }), "{missing}");
        assert_eq!(missing.to_string(), "cannot open /dev/wolfpack-no-such-disk");
        let null = SgDevice::open("/dev/null").unwrap_err();
        assert!(matches!(&null, OpenError::Command { what: "INQUIRY", .. }), "{null}");
    }
}

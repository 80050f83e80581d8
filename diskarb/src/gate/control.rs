//! The device-mapper control device: one function per command, each returning a decoded reply.

use std::fs::{File, OpenOptions};
use std::io;

use wolfpack_host::DeviceNumber;

use super::GateError;
use super::message::{
    Command, DEFERRED_REMOVE, Header, Message, NOFLUSH, SKIP_LOCKFS, STATUS_TABLE, SUSPEND,
};
use super::sys;
use super::table::Table;

const CONTROL: &str = "/dev/mapper/control";

/// The control device, open.
#[derive(Debug)]
pub(super) struct Control(File);

impl Control {
    pub(super) fn open() -> Result<Self, GateError> {
        let file = OpenOptions::new().read(true).write(true).open(CONTROL);
        file.map(Self).map_err(|source| GateError::NoDeviceMapper { path: CONTROL, source })
    }

    fn say(&self, name: &str, command: Command, message: &mut Message) -> Result<(), GateError> {
        let failed =
            |source| GateError::Kernel { name: name.to_owned(), what: command.name(), source };
        loop {
            match sys::say(&self.0, command, message) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                other => return other.map_err(failed),
            }
        }
    }

    pub(super) fn list(&self) -> Result<Vec<String>, GateError> {
        let m = Message::answered(|m| self.say("", Command::List, m))?;
        let nonsense = || GateError::Nonsense { name: String::new(), what: "listing devices" };
        m.names().ok_or_else(nonsense)
    }

    /// The device of this name, if there is one.
    pub(super) fn status(&self, name: &str) -> Result<Option<Header>, GateError> {
        let mut m = Message::new(name, 0);
        match self.say(name, Command::Status, &mut m) {
            Err(GateError::Kernel { source, .. }) if source.raw_os_error() == Some(libc::ENXIO) => {
                Ok(None)
            }
            Err(e) => Err(e),
            Ok(()) => m.header().map(Some).ok_or_else(|| nonsense(name, Command::Status)),
        }
    }

    /// The live table; none: one that is no gate's.
    pub(super) fn table(&self, name: &str) -> Result<Option<Table>, GateError> {
        let mut m = Message::new(name, STATUS_TABLE | NOFLUSH);
        self.say(name, Command::Table, &mut m)?;
        let (kind, parameters) = m.target().ok_or_else(|| nonsense(name, Command::Table))?;
        Ok(Table::parse(&kind, &parameters))
    }

    pub(super) fn create(&self, name: &str, uuid: &str) -> Result<DeviceNumber, GateError> {
        let mut m = Message::new(name, 0).uuid(uuid);
        self.say(name, Command::Create, &mut m)?;
        m.header().map(|h| h.number).ok_or_else(|| nonsense(name, Command::Create))
    }

    /// Puts a table in waiting; it takes effect with the next [`Control::resume`].
    pub(super) fn load(&self, name: &str, table: &Table, sectors: u64) -> Result<(), GateError> {
        self.say(name, Command::Load, &mut Message::new(name, 0).table(table, sectors))
    }

    /// Suspends for the waiting table if there is one (by `flags`), takes it, goes on.
    pub(super) fn resume(&self, name: &str, flags: u32) -> Result<(), GateError> {
        self.say(name, Command::Suspend, &mut Message::new(name, flags))
    }

    /// Requests wait from now on; returns when those under way have ended.
    pub(super) fn suspend(&self, name: &str) -> Result<(), GateError> {
        self.say(name, Command::Suspend, &mut Message::new(name, SUSPEND | SKIP_LOCKFS | NOFLUSH))
    }

    pub(super) fn remove(&self, name: &str, deferred: bool) -> Result<(), GateError> {
        let flags = if deferred { DEFERRED_REMOVE } else { 0 };
        self.say(name, Command::Remove, &mut Message::new(name, flags))
    }

    pub(super) fn rename(&self, name: &str, new: &str) -> Result<(), GateError> {
        self.say(name, Command::Rename, &mut Message::new(name, 0).string(new))
    }
}

fn nonsense(name: &str, command: Command) -> GateError {
    GateError::Nonsense { name: name.to_owned(), what: command.name() }
}

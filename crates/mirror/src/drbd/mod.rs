//! Controls the kernel's DRBD 8.4 over netlink, so that no program is started during a failover or
//! at lease end.
//!
//! This module only translates and makes no decisions. Its constants come from `linux/drbd_genl.h`
//! and `linux/drbd.h`.

mod counters;
mod message;
mod status;

use std::net::SocketAddr;
use std::time::Duration;
use std::{fs, io};

use netlink_sys::Socket;
use nix::libc::NETLINK_GENERIC;
use wolfpack_admin::mirror::{MINOR_FIRST, MIRRORS_MAX};
use wolfpack_types::NodeId;
use wolfpack_types::secrets::Secret;

pub(crate) use self::counters::Counters;
use self::message::Attributes;
pub use self::status::{Status, Traffic};

const REPLY: u16 = 1;
const CONTEXT: u16 = 2;
const DISK_CONF: u16 = 3;
const RESOURCE_OPTIONS: u16 = 4;
const NET_CONF: u16 = 5;
const STATE_INFO: u16 = 8;

/// What a request has in place of a minor if it is about a resource or a connection.
const NO_MINOR: u32 = u32::MAX;
const NO_SUCH_MINOR: i32 = 127;
const NO_SUCH_RESOURCE: i32 = 158;
/// Values of `fencing`.
const GO_ON_WITHOUT_PEER: u32 = 0;
const FREEZE_WITHOUT_PEER: u32 = 2;
/// M8: a sealed connection has the plan's secret, this, and the number of its node. No peer has that secret.
const SEAL: &str = "-sealed-by-";
/// What a new volume has in place of a generation.
pub(crate) const NO_GENERATION: u64 = 4;

#[derive(Clone, Copy, Debug)]
enum Command {
    Status = 2,
    NewMinor = 5,
    NewResource = 7,
    Connect = 10,
    Disconnect = 11,
    Attach = 12,
    Resize = 13,
    Primary = 14,
    Secondary = 15,
    NewGeneration = 16,
    Compare = 17,
    Detach = 18,
    Resume = 24,
    Down = 27,
    DiskOptions = 28,
    NetOptions = 29,
}

/// Why a request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum DrbdError {
    #[error("cannot ask the kernel's DRBD: {0}")]
    Io(#[from] io::Error),
    #[error("DRBD refuses: {} ({code}){detail}", words(*code))]
    Refused { code: i32, detail: String },
}

const fn words(code: i32) -> &'static str {
    match code {
        -1 => "the other copy is primary",
        -2 => "this copy is not up to date",
        -7 => "the other copy is not known to be outdated",
        -10 => "the other copy does not agree",
        -12 => "the device is open",
        102 | 103 => "another of its devices uses this address and port",
        104 | 105 | 114 | 115 => "the volume is missing or in use",
        111 | 112 | 170 => "the volume is too small",
        118 => "the volume cannot be read",
        119 => "the volume has no metadata",
        120 | 146 => "the kernel lacks hmac(sha256) or crc32c",
        160 | 161 => "another resource has this device number",
        _ => "see the kernel log",
    }
}

/// The connection that a copy is to have.
#[derive(Clone, Debug)]
pub struct Line {
    pub own: SocketAddr,
    pub peer: SocketAddr,
    pub secret: Secret,
    /// How long the peer may be silent: as long as the cluster gives a node.
    pub silence: Duration,
    /// The limit of a resynchronisation.
    pub rate_bytes: u64,
}

impl Line {
    fn addresses(&self) -> [Vec<u8>; 2] {
        [self.own, self.peer].map(|address| {
            let port = address.port().to_be_bytes();
            // `sockaddr_in` and `sockaddr_in6`.
            match address {
                SocketAddr::V4(a) => {
                    [&2_u16.to_ne_bytes()[..], &port, &a.ip().octets(), &[0; 8]].concat()
                }
                SocketAddr::V6(a) => {
                    let scope = a.scope_id().to_ne_bytes();
                    [&10_u16.to_ne_bytes()[..], &port, &[0; 4], &a.ip().octets(), &scope].concat()
                }
            }
        })
    }

    /// Whether a device is set to another connection than this.
    #[must_use]
    pub fn differs_from(&self, status: &Status) -> bool {
        status.secret.as_ref().is_some_and(|secret| {
            secret != self.secret.expose() || status.addresses.as_ref() != Some(&self.addresses())
        })
    }
}

/// The minor of a device's name, such as `drbd400`, if it is one for mirrors.
#[must_use]
pub fn minor_of(name: &str) -> Option<u32> {
    let minor = name.strip_prefix("drbd")?.parse().ok()?;
    (MINOR_FIRST..MINOR_FIRST + MIRRORS_MAX).contains(&minor).then_some(minor)
}

/// One device, which need not exist.
#[derive(Debug)]
pub struct Drbd {
    socket: Socket,
    family: u16,
    minor: u32,
}

impl Drbd {
    /// # Errors
    /// The module is not loaded.
    pub fn new(minor: u32) -> Result<Self, DrbdError> {
        const CONTROLLER: u16 = 16;
        const GET_FAMILY: u8 = 3;
        let socket = Socket::new(NETLINK_GENERIC)?;
        socket.bind_auto()?;
        let name = Attributes::default().text(2, "drbd");
        let answer = exchange(&socket, &message::request(CONTROLLER, GET_FAMILY, &[], &name))?;
        let id = message::find(&answer, 1).and_then(|id| id.first_chunk()).ok_or_else(garbled)?;
        Ok(Self { socket, family: u16::from_ne_bytes(*id), minor })
    }

    fn ask(&self, command: Command, minor: u32, with: &Attributes) -> Result<Vec<u8>, DrbdError> {
        let header = [minor.to_ne_bytes(), [0; 4]].concat();
        let request = message::request(self.family, command as u8, &header, with);
        let mut answer = exchange(&self.socket, &request)?;
        let code = message::word(&answer, 4).ok_or_else(garbled)?.cast_signed();
        let attributes = answer.split_off(header.len());
        // A change of state answers 1 to 4, everything else 101.
        if (1..=101).contains(&code) {
            return Ok(attributes);
        }
        let said = message::find(&attributes, REPLY).and_then(|reply| message::find(reply, 1));
        let detail = said.map(|text| format!(": {}", message::text(text))).unwrap_or_default();
        Err(DrbdError::Refused { code, detail })
    }

    fn tell(&self, command: Command, with: &Attributes) -> Result<(), DrbdError> {
        self.ask(command, self.minor, with).map(drop)
    }

    /// A command with one switch, which is the first in its set of parameters.
    fn tell_switch(&self, command: Command, set: u16, on: bool) -> Result<(), DrbdError> {
        self.tell(command, &Attributes::default().nest(set, &Attributes::default().flag(1, on)))
    }

    /// A command about the connection, if the device has one.
    fn tell_connection(
        &self,
        command: Command,
        status: &Status,
        set: u16,
        with: &Attributes,
    ) -> Result<(), DrbdError> {
        let (Some([own, peer]), Some(_)) = (&status.addresses, &status.secret) else {
            return Ok(());
        };
        let context = Attributes::default().bytes(3, own).bytes(4, peer);
        let with = Attributes::default().nest(CONTEXT, &context).nest(set, with);
        self.ask(command, NO_MINOR, &with).map(drop)
    }

    /// None: there is no such device.
    ///
    /// # Errors
    /// Here and in all other requests: the kernel cannot be asked, or refuses.
    pub fn status(&self) -> Result<Option<Status>, DrbdError> {
        let answer = match self.ask(Command::Status, self.minor, &Attributes::default()) {
            Err(DrbdError::Refused { code: NO_SUCH_MINOR, .. }) => return Ok(None),
            answer => answer?,
        };
        let holders = fs::read_dir(format!("/sys/block/drbd{}/holders", self.minor));
        let in_use = holders.is_ok_and(|mut all| all.next().is_some());
        Ok(Some(Status::read(&answer, in_use).ok_or_else(garbled)?))
    }

    /// Makes the device, and attaches a volume with internal metadata. `thin`: a resynchronisation discards what is
    /// zeroes at its source.
    pub fn up(
        &self,
        resource: &str,
        volume: &str,
        rate_bytes: u64,
        thin: bool,
    ) -> Result<(), DrbdError> {
        const INTERNAL: i32 = -3;
        const TELL_HELPER_AND_DETACH: u32 = 1;
        const FREEZE_WITHOUT_DATA: u32 = 1;
        // A write outside the activity log waits for a flush of the metadata. The kernel lowers this to what they
        // have room for: 6,433 extents of 4 MiB, unless an adopted volume was made with more.
        const ALL_EXTENTS: u32 = 65_534;
        // Each step of 100 ms ends inside one such unit, whose zeroes are then written. So this is the smallest chunk of
        // a thin pool; the kernel raises it to the pool's own.
        const DISCARD_BYTES: u32 = 64 << 10;
        let named = Attributes::default().text(2, resource);
        // A primary without its volume does not freeze when it loses the peer. It would acknowledge a write that only
        // the failed volume has.
        let options = Attributes::default().number(2, FREEZE_WITHOUT_DATA);
        let new = Attributes::default().nest(CONTEXT, &named).nest(RESOURCE_OPTIONS, &options);
        self.ask(Command::NewResource, NO_MINOR, &new)?;
        self.tell(Command::NewMinor, &Attributes::default().nest(CONTEXT, &named.number(1, 0)))?;
        // No size is given: a wrong one would cut the device off. It is what both volumes have room for.
        let disk = rates(rate_bytes)
            .text(1, volume)
            .text(2, volume)
            .number(3, INTERNAL.cast_unsigned())
            .number(6, TELL_HELPER_AND_DETACH)
            .number(7, FREEZE_WITHOUT_PEER)
            .number(10, ALL_EXTENTS)
            .number(25, if thin { DISCARD_BYTES } else { 0 });
        self.tell(Command::Attach, &Attributes::default().nest(DISK_CONF, &disk))
    }

    /// Removes a resource with its device, if there is one.
    pub fn down(&self, resource: &str) -> Result<(), DrbdError> {
        if let Some(status) = self.status()?.filter(|status| status.resource == resource) {
            // Else a secondary outdates itself, and the primary goes on without freezing and without a record.
            self.disconnect(&status)?;
        }
        let named = Attributes::default().nest(CONTEXT, &Attributes::default().text(2, resource));
        match self.ask(Command::Down, NO_MINOR, &named) {
            Ok(_) | Err(DrbdError::Refused { code: NO_SUCH_RESOURCE, .. }) => Ok(()),
            Err(e) => Err(e),
        }
    }

    /// Sets the limit of a resynchronisation and the buffers for it, if they are others.
    pub fn keep_rate(&self, status: &Status, rate_bytes: u64) -> Result<(), DrbdError> {
        if status.buffers.is_some_and(|now| now != buffers(rate_bytes)) {
            let net = Attributes::default().number(14, buffers(rate_bytes));
            self.tell_connection(Command::NetOptions, status, NET_CONF, &net)?;
        }
        if status.rate_kib.is_none_or(|now| now == kib(rate_bytes)) {
            return Ok(());
        }
        self.tell(Command::DiskOptions, &Attributes::default().nest(DISK_CONF, &rates(rate_bytes)))
    }

    /// Begins to search for the peer. What DRBD does about a split brain stays at its default: nothing.
    pub fn connect(&self, resource: &str, line: &Line, discard: bool) -> Result<(), DrbdError> {
        const BOTH_HAVE_WRITTEN: u32 = 3;
        // Not below a second: its threads have no real-time priority. The upper limit is DRBD's.
        let tenths =
            u32::try_from(line.silence.as_millis() / 100).unwrap_or(u32::MAX).clamp(10, 300);
        let [own, peer] = line.addresses();
        let context = Attributes::default().text(2, resource).bytes(3, &own).bytes(4, &peer);
        let net = Attributes::default()
            .text(1, line.secret.expose())
            .text(2, "sha256")
            .text(4, "crc32c")
            .number(6, BOTH_HAVE_WRITTEN)
            // Connects each 2 s. An idle peer is pinged after 1 s. One that answers pings while its volume hangs is
            // dropped after 7 times twice the silence.
            .number(7, 2)
            .number(8, 2 * tenths)
            .number(9, 1)
            .number(10, tenths)
            .number(13, 7)
            .number(14, buffers(line.rate_bytes))
            .flag(25, discard);
        // How long a new connection must last. The default is the silence, which delays a meeting through a tunnel.
        let net = if line.own.ip().is_loopback() { net.number(34, 5) } else { net };
        let with = Attributes::default().nest(CONTEXT, &context).nest(NET_CONF, &net);
        self.ask(Command::Connect, NO_MINOR, &with).map(drop)
    }

    /// Ends the connection without asking the peer.
    pub fn disconnect(&self, status: &Status) -> Result<(), DrbdError> {
        self.tell_connection(Command::Disconnect, status, 12, &Attributes::default().flag(1, true))
    }

    /// Ends the connection with the consent of the primary, which calls this copy outdated and goes on.
    pub fn withdraw(&self, status: &Status) -> Result<(), DrbdError> {
        self.tell_connection(Command::Disconnect, status, 12, &Attributes::default().flag(1, false))
    }

    /// Ends the connection of a primary, which does not freeze. If this is interrupted, it does not count as sealed.
    pub fn part(&self, status: &Status) -> Result<(), DrbdError> {
        self.set_fencing(GO_ON_WITHOUT_PEER)?;
        let done = self.disconnect(status);
        self.set_fencing(FREEZE_WITHOUT_PEER).and(done)
    }

    /// M8. The present connection stays: only a new one is authenticated.
    pub fn seal(&self, status: &Status, me: NodeId) -> Result<(), DrbdError> {
        if !status.freezes {
            self.set_fencing(FREEZE_WITHOUT_PEER)?;
        }
        let secret = format!("{}{SEAL}{me}", status.secret.as_deref().unwrap_or_default());
        self.tell_connection(
            Command::NetOptions,
            status,
            NET_CONF,
            &Attributes::default().text(1, &secret),
        )
    }

    fn set_fencing(&self, policy: u32) -> Result<(), DrbdError> {
        let disk = Attributes::default().number(7, policy);
        self.tell(Command::DiskOptions, &Attributes::default().nest(DISK_CONF, &disk))
    }

    pub fn promote(&self, force: bool) -> Result<(), DrbdError> {
        self.tell_switch(Command::Primary, 6, force)
    }

    pub fn demote(&self) -> Result<(), DrbdError> {
        self.tell(Command::Secondary, &Attributes::default())
    }

    /// `equal`: two new volumes are declared to have the same content.
    pub fn new_generation(&self, equal: bool) -> Result<(), DrbdError> {
        self.tell_switch(Command::NewGeneration, 10, equal)
    }

    /// By force. The volume is gone only some time after this returns.
    pub fn detach(&self) -> Result<(), DrbdError> {
        self.tell_switch(Command::Detach, 13, true)
    }

    pub fn resume(&self) -> Result<(), DrbdError> {
        self.tell(Command::Resume, &Attributes::default())
    }

    /// Takes what both volumes have grown by. For the primary.
    pub fn resize(&self) -> Result<(), DrbdError> {
        self.tell(Command::Resize, &Attributes::default())
    }

    /// Begins to compare all blocks of the two copies.
    pub fn compare(&self) -> Result<(), DrbdError> {
        let from = Attributes::default().bytes(1, &0_u64.to_ne_bytes());
        self.tell(Command::Compare, &Attributes::default().nest(9, &from))
    }
}

/// Within what DRBD takes.
fn kib(rate_bytes: u64) -> u32 {
    u32::try_from(rate_bytes >> 10).unwrap_or(u32::MAX).clamp(250, 4 << 20)
}

/// Pages for what has arrived. A resynchronisation asks for at most half of them each 100 ms. Fewer than the least
/// would limit the applications' writes on a fast line; the most is DRBD's, and allows 2.5 GiB a second.
fn buffers(rate_bytes: u64) -> u32 {
    (kib(rate_bytes) / 4).div_ceil(5).clamp(8192, 131_072)
}

/// A fixed rate, of which a third is left while applications use the volume. DRBD's own controller yields to any
/// writer, and would then take days.
fn rates(rate_bytes: u64) -> Attributes {
    let rate = kib(rate_bytes);
    Attributes::default().number(8, rate).number(11, 0).number(15, rate / 3)
}

fn exchange(socket: &Socket, request: &[u8]) -> io::Result<Vec<u8>> {
    socket.send(request, 0)?;
    loop {
        match socket.recv_from_full() {
            Ok((datagram, from)) if from.port_number() == 0 => {
                return message::answer(&datagram).map(<[u8]>::to_vec);
            }
            // Only the kernel is believed.
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

fn garbled() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "an answer that is not one of DRBD 8.4")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_allow_the_rate_as_far_as_drbd_can() {
        let allowed = |rate: u64| u64::from(buffers(rate)) / 2 * 4096 * 10;
        assert_eq!(allowed(256 << 10), 160 << 20);
        assert_eq!(allowed(1000 << 20), 1000 << 20);
        assert_eq!(allowed(4 << 30), 2560 << 20);
    }
}

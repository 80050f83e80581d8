//! Generic netlink messages of DRBD 8.4 (`linux/drbd_genl.h`): bytes only, no socket.

use std::io;

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable, ErrorBuffer, NLA_F_NESTED, NLM_F_REQUEST, NetlinkBuffer,
    NetlinkHeader, NetlinkMessage, Nla, NlasIterator,
};
use nix::libc::NLMSG_ERROR;

/// Bytes of `genlmsghdr`.
const GENERIC: usize = 4;

/// Attributes that are being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Attributes(Vec<u8>);

impl Attributes {
    pub(super) fn bytes(mut self, kind: u16, content: &[u8]) -> Self {
        let attribute = DefaultNla::new(kind, content.to_vec());
        attribute.emit(&mut self.0).expect("attributes are below 64 KiB");
        self
    }

    pub(super) fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    pub(super) fn flag(self, kind: u16, value: bool) -> Self {
        self.bytes(kind, &[u8::from(value)])
    }

    pub(super) fn text(self, kind: u16, text: &str) -> Self {
        self.bytes(kind, &[text.as_bytes(), &[0]].concat())
    }

    pub(super) fn nest(self, kind: u16, inner: &Self) -> Self {
        self.bytes(kind | NLA_F_NESTED, &inner.0)
    }
}

/// A request. `header`: what the family has between netlink's headers and the attributes.
pub(super) fn request(family: u16, command: u8, header: &[u8], attributes: &Attributes) -> Vec<u8> {
    let version = 1;
    let body = [&[command, version, 0, 0], header, &attributes.0].concat();
    let mut message = NetlinkMessage::from(DefaultMessage::new(family, body));
    message.header.flags = NLM_F_REQUEST;
    let mut bytes = Vec::new();
    message.emit(&mut bytes).expect("requests are small");
    bytes
}

/// What follows netlink's headers in an answer.
///
/// # Errors
/// The kernel's error, or that the answer is too short.
pub(super) fn answer(datagram: &[u8]) -> io::Result<&[u8]> {
    let short = || io::Error::new(io::ErrorKind::InvalidData, "a short answer");
    let message = NetlinkBuffer::new(datagram).map_err(|_| short())?;
    let body = &datagram[NetlinkHeader::LEN..][..message.payload_length()];
    if i32::from(message.message_type()) == NLMSG_ERROR {
        let error = ErrorBuffer::new(body, message.flags()).map_err(|_| short())?;
        return Err(io::Error::from_raw_os_error(error.code().saturating_neg()));
    }
    body.get(GENERIC..).ok_or_else(short)
}

/// The content of the first attribute of a kind. The library masks DRBD's "mandatory" flag, which
/// is netlink's bit for the byte order.
pub(super) fn find(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    Some(NlasIterator::new(attributes).ok()?.find(|nla| nla.kind_bare() == kind)?.value())
}

pub(super) fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(super) fn long(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|&b| b == 0).next().unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_found_behind_padding_and_in_nests() {
        let inner = Attributes::default().flag(1, true).text(2, "abcde").number(0x4003, 7);
        let sent = request(30, 2, &[], &Attributes::default().text(1, "x").nest(8, &inner));
        let nest = find(answer(&sent).unwrap(), 8).unwrap();
        assert_eq!(find(nest, 2).map(text).as_deref(), Some("abcde"));
        assert_eq!(find(nest, 3).and_then(|n| word(n, 0)), Some(7));
        assert_eq!(find(nest, 4), None);
        for cut in 0..sent.len() {
            assert!(answer(&sent[..cut]).is_err());
        }
        // An attribute that is shorter than its own header must not be read for ever.
        assert_eq!(find(&[0; 16], 1), None);
    }
}

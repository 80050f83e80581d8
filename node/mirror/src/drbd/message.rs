//! Messages of generic netlink as DRBD 8.4 wants them (`linux/drbd_genl.h`): bytes only, no socket.

/// Bytes of `nlmsghdr`.
const HEADER: usize = 16;
/// Bytes of `genlmsghdr`.
const GENERIC: usize = 4;
const REQUEST: u16 = 1;
const ERROR: u16 = 2;
const NESTED: u16 = 0x8000;
/// Without the flags of netlink and DRBD's "mandatory".
const TYPE_BITS: u16 = 0x3fff;

/// Attributes that are being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Attributes(Vec<u8>);

impl Attributes {
    pub(super) fn bytes(mut self, kind: u16, content: &[u8]) -> Self {
        // Paths and names are bounded far below; the kernel would refuse what is cut.
        let length = u16::try_from(4 + content.len()).unwrap_or(u16::MAX);
        self.0.extend(length.to_ne_bytes().into_iter().chain(kind.to_ne_bytes()));
        self.0.extend_from_slice(content);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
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
        self.bytes(kind | NESTED, &inner.0)
    }
}

/// A request. `header`: what the family has between netlink's headers and the attributes.
pub(super) fn request(family: u16, command: u8, header: &[u8], attributes: &Attributes) -> Vec<u8> {
    let length = HEADER + GENERIC + header.len() + attributes.0.len();
    let length = u32::try_from(length).unwrap_or(u32::MAX).to_ne_bytes();
    let (sequence_and_port, version) = ([0; 8], 1);
    let generic = [command, version, 0, 0];
    let kinds = [family.to_ne_bytes(), REQUEST.to_ne_bytes()].concat();
    [&length[..], &kinds, &sequence_and_port, &generic, header, &attributes.0].concat()
}

/// What follows netlink's headers in an answer.
///
/// # Errors
/// The kernel's error, or that the answer is too short.
pub(super) fn answer(datagram: &[u8]) -> std::io::Result<&[u8]> {
    let short = || std::io::Error::new(std::io::ErrorKind::InvalidData, "a short answer");
    let length = word(datagram, 0).and_then(|n| usize::try_from(n).ok()).ok_or_else(short)?;
    let message = datagram.get(..length).ok_or_else(short)?;
    if message.get(4..6) == Some(&ERROR.to_ne_bytes()) {
        let code = word(message, HEADER).ok_or_else(short)?.cast_signed();
        return Err(std::io::Error::from_raw_os_error(code.saturating_neg()));
    }
    message.get(HEADER + GENERIC..).ok_or_else(short)
}

/// The content of the first attribute of a kind.
pub(super) fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let content = attributes.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & TYPE_BITS == kind {
            return Some(content);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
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

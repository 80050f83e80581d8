//! Wire format of the messages between node and server. Pure.
//!
//! | sender | first byte, message | following fields, with sizes in bytes; little-endian |
//! |---|---|---|
//! | node | 1 open | cluster 16, node 1, purpose 1, newest mark 16 (if it has one) |
//! | | 2 test | |
//! | | 3 read | first block 8, blocks 4 |
//! | | 4 write | first block 8, span to read afterwards 8 + 4 (0 blocks: none), content |
//! | server | 1 opened | mark 16, blocks in the register 8 |
//! | | 2 refused | text |
//! | | 3 done | mark 16, content |
//! | | 4 outside the register | |
//! | | 5 no space | |
//! | | 6 failed | text |
//!
//! *Content* is sparse: its length (4), a bitmap that marks each 512-byte chunk that is not all
//! zeros, then those chunks. Most of a register is zeros, and the link may be slow.
//!
//! The content that answers a test is empty, unless it warns of a full disk ([`says_full`]).

use wolfpack_types::{ClusterId, Guid, NodeId};

use crate::{BLOCK, Mark, TRANSFER_MAX};

/// Bytes that are left out together.
const GRAIN: usize = 512;
/// In the first byte of what answers a test: the disk lacks room.
const FULL: u8 = 1;
/// Longest text.
const TEXT_BYTES_MAX: usize = 1024;
/// Longest message.
pub const MESSAGE_BYTES_MAX: usize = TRANSFER_MAX + TRANSFER_MAX / GRAIN / 8 + 64;

/// Some blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub first: u64,
    pub blocks: u32,
}

/// Who opens a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Open {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Sessions of one node and purpose replace each other.
    pub purpose: u8,
    pub mark: Option<Mark>,
}

/// What a node says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Open(Open),
    /// Whether the session lives.
    Test,
    Read(Span),
    /// Durable before the answer, which brings the blocks of `then` as they are afterwards.
    Write {
        first: u64,
        data: Vec<u8>,
        then: Option<Span>,
    },
}

/// What the server says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    Opened {
        mark: Mark,
        blocks: u64,
    },
    /// The session cannot be opened, or was replaced.
    Refused(String),
    Done {
        mark: Mark,
        data: Vec<u8>,
    },
    /// The register has no such blocks.
    Outside,
    NoSpace,
    Failed(String),
}

/// The content that answers a test. Nodes that do not know the warning ignore it.
pub(crate) fn test_result(full: bool) -> Vec<u8> {
    let mut content = vec![0; if full { GRAIN } else { 0 }];
    if let Some(flags) = content.first_mut() {
        *flags = FULL;
    }
    content
}

/// Whether the answer to a test says that the disk lacks room for the register.
#[must_use]
pub fn says_full(content: &[u8]) -> bool {
    content.first().is_some_and(|flags| flags & FULL != 0)
}

/// Reads from the front.
struct Bytes<'a>(&'a [u8]);

impl Bytes<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*first)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn mark(&mut self) -> Option<Mark> {
        Some(Mark { term: self.u64()?, writes: self.u64()? })
    }

    fn span(&mut self) -> Option<Span> {
        let span = Span { first: self.u64()?, blocks: self.u32()? };
        (span.blocks as usize <= TRANSFER_MAX / BLOCK).then_some(span)
    }

    fn text(&mut self) -> String {
        let bytes = std::mem::take(&mut self.0);
        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]);
        // It is shown to people, whoever wrote it.
        text.chars().filter(|c| !c.is_control()).collect()
    }

    fn content(&mut self) -> Option<Vec<u8>> {
        let length = self.u32()? as usize;
        if length > TRANSFER_MAX || !length.is_multiple_of(GRAIN) {
            return None;
        }
        let grains = length / GRAIN;
        let (map, mut rest) = self.0.split_at_checked(grains.div_ceil(8))?;
        let mut data = vec![0; length];
        for (i, place) in data.as_chunks_mut::<GRAIN>().0.iter_mut().enumerate() {
            if map[i / 8] & 1 << (i % 8) != 0 {
                let (grain, more) = rest.split_at_checked(GRAIN)?;
                place.copy_from_slice(grain);
                rest = more;
            }
        }
        self.0 = rest;
        Some(data)
    }

    /// The message, if this was all of it.
    fn end<T>(&self, message: T) -> Option<T> {
        self.0.is_empty().then_some(message)
    }
}

fn put_mark(out: &mut Vec<u8>, mark: Mark) {
    out.extend_from_slice(&mark.term.to_le_bytes());
    out.extend_from_slice(&mark.writes.to_le_bytes());
}

fn put_span(out: &mut Vec<u8>, span: Span) {
    out.extend_from_slice(&span.first.to_le_bytes());
    out.extend_from_slice(&span.blocks.to_le_bytes());
}

/// `data` is a whole number of blocks.
fn put_content(out: &mut Vec<u8>, data: &[u8]) {
    out.extend_from_slice(&u32::try_from(data.len()).unwrap_or(u32::MAX).to_le_bytes());
    let map = out.len();
    out.resize(map + (data.len() / GRAIN).div_ceil(8), 0);
    for (i, grain) in data.as_chunks::<GRAIN>().0.iter().enumerate() {
        if grain.iter().any(|&byte| byte != 0) {
            out[map + i / 8] |= 1 << (i % 8);
            out.extend_from_slice(grain);
        }
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.extend(text.bytes().take(TEXT_BYTES_MAX));
}

impl Request {
    /// As bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Open(open) => {
                out.push(1);
                out.extend_from_slice(&open.cluster.0.0.to_le_bytes());
                out.extend_from_slice(&[open.node.get(), open.purpose]);
                if let Some(mark) = open.mark {
                    put_mark(&mut out, mark);
                }
            }
            Self::Test => out.push(2),
            Self::Read(span) => {
                out.push(3);
                put_span(&mut out, *span);
            }
            Self::Write { first, data, then } => {
                out.push(4);
                out.extend_from_slice(&first.to_le_bytes());
                put_span(&mut out, then.unwrap_or(Span { first: 0, blocks: 0 }));
                put_content(&mut out, data);
            }
        }
        out
    }

    /// Reads it; none if it is no request.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut bytes = Bytes(bytes);
        let request = match bytes.take()? {
            [1] => {
                let cluster = ClusterId(Guid(u128::from_le_bytes(bytes.take()?)));
                let [node, purpose] = bytes.take()?;
                let node = NodeId::new(node).ok()?;
                let mark = if bytes.0.is_empty() { None } else { Some(bytes.mark()?) };
                Self::Open(Open { cluster, node, purpose, mark })
            }
            [2] => Self::Test,
            [3] => Self::Read(bytes.span()?),
            [4] => {
                let first = bytes.u64()?;
                let then = Some(bytes.span()?).filter(|span| span.blocks > 0);
                let data = bytes.content()?;
                if !data.len().is_multiple_of(BLOCK) {
                    return None;
                }
                Self::Write { first, data, then }
            }
            _ => return None,
        };
        bytes.end(request)
    }
}

impl Answer {
    /// As bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Opened { mark, blocks } => {
                out.push(1);
                put_mark(&mut out, *mark);
                out.extend_from_slice(&blocks.to_le_bytes());
            }
            Self::Refused(text) => {
                out.push(2);
                put_text(&mut out, text);
            }
            Self::Done { mark, data } => {
                out.push(3);
                put_mark(&mut out, *mark);
                put_content(&mut out, data);
            }
            Self::Outside => out.push(4),
            Self::NoSpace => out.push(5),
            Self::Failed(text) => {
                out.push(6);
                put_text(&mut out, text);
            }
        }
        out
    }

    /// Reads it; none if it is no answer.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut bytes = Bytes(bytes);
        let answer = match bytes.take()? {
            [1] => Self::Opened { mark: bytes.mark()?, blocks: bytes.u64()? },
            [2] => Self::Refused(bytes.text()),
            [3] => Self::Done { mark: bytes.mark()?, data: bytes.content()? },
            [4] => Self::Outside,
            [5] => Self::NoSpace,
            [6] => Self::Failed(bytes.text()),
            _ => return None,
        };
        bytes.end(answer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn blocks() -> impl Strategy<Value = Vec<u8>> {
        // Zeros, and some grains that are not.
        let grain = prop_oneof![Just(vec![0; GRAIN]), prop::collection::vec(any::<u8>(), GRAIN)];
        let block = prop::collection::vec(grain, BLOCK / GRAIN).prop_map(|grains| grains.concat());
        prop::collection::vec(block, 0..5).prop_map(|blocks| blocks.concat())
    }

    proptest! {
        #[test]
        fn every_message_is_read_back(
            data in blocks(), first in any::<u64>(), count in 0u32..64, term in any::<u64>(),
            node in 1u8..=64, known in any::<bool>(),
        ) {
            let mark = Mark { term, writes: first };
            let span = Span { first, blocks: count };
            let node = NodeId::new(node).unwrap();
            let mark_of_node = known.then_some(mark);
            let open = Open { cluster: ClusterId(Guid(9)), node, purpose: 3, mark: mark_of_node };
            let then = (count > 0).then_some(span);
            for request in [
                Request::Open(open),
                Request::Test,
                Request::Read(span),
                Request::Write { first, data: data.clone(), then },
            ] {
                prop_assert_eq!(Request::parse(&request.to_bytes()), Some(request));
            }
            for answer in [
                Answer::Opened { mark, blocks: first },
                Answer::Refused("it was set back".into()),
                Answer::Done { mark, data: data.clone() },
                Answer::Outside,
                Answer::NoSpace,
                Answer::Failed(String::new()),
            ] {
                prop_assert_eq!(Answer::parse(&answer.to_bytes()), Some(answer));
            }
        }

        #[test]
        fn any_bytes_are_refused_or_a_message(
            kind in 0u8..8, bytes in prop::collection::vec(any::<u8>(), 0..2000),
        ) {
            let bytes = [&[kind], bytes.as_slice()].concat();
            if let Some(Request::Write { data, .. }) = Request::parse(&bytes) {
                prop_assert!(data.len() <= TRANSFER_MAX);
            }
            let _ = Answer::parse(&bytes);
        }
    }

    #[test]
    fn the_longest_message_has_room_and_zeros_take_none() {
        let full = Request::Write { first: 0, data: vec![1; TRANSFER_MAX], then: None };
        let length = full.to_bytes().len();
        assert!(length <= MESSAGE_BYTES_MAX && length > TRANSFER_MAX, "{length}");
        let empty = Request::Write { first: 0, data: vec![0; TRANSFER_MAX], then: None };
        assert!(empty.to_bytes().len() < 200);
        let long = Request::Read(Span { first: 0, blocks: 65 });
        assert_eq!(Request::parse(&long.to_bytes()), None);
        assert_eq!(Answer::parse(b"\x06a\x1b[2Jb"), Some(Answer::Failed("a[2Jb".into())));
    }
}

//! The single binary encoding of values: postcard, size-limited, with errors that name the type.

use serde::{Serialize, de::DeserializeOwned};

/// Room for a usual message.
const ROOM: usize = 256;

/// Bytes that are not what they should be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {why}")]
pub struct DecodeError {
    pub what: &'static str,
    pub why: String,
}

/// Encodes a value.
///
/// # Panics
/// Only if a type of this crate cannot be encoded at all, which its tests exclude.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Most are this short; without room each would be moved several times as it grows.
    let mut out = Vec::with_capacity(ROOM);
    encode_into(value, &mut out);
    out
}

/// Bytes that [`encode`] makes of the value.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).expect("types of this crate have an encoding")
}

/// Encodes a value behind what is in `out`; allocates only if that has no room.
///
/// # Panics
/// As [`encode`].
pub fn encode_into<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    postcard::to_extend(value, out).expect("types of this crate have an encoding");
}

/// Decodes a value; all bytes must be used.
///
/// # Errors
/// Bytes that are truncated, malformed, or followed by others.
pub fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    match decode_front(what, bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError { what, why: format!("{} bytes left over", rest.len()) }),
    }
}

/// Decodes a value, and returns the bytes that follow it.
pub(crate) fn decode_front<'a, T: DeserializeOwned>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(|e| DecodeError { what, why: e.to_string() })
}

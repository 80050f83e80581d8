//! Decoders for PERSISTENT RESERVE IN data. Pure, and safe on any input.

use std::collections::BTreeSet;

use wolfpack_types::disks::PrKey;

/// Parameter data that cannot be what it should be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PrDataError {
    #[error("the answer ends after {0} bytes")]
    Short(usize),
    #[error("the answer announces {0} bytes of keys, more than this program reads")]
    TooMany(u32),
    #[error("the answer announces {0} bytes, which is not a whole number of descriptors")]
    Ragged(u32),
}

/// The registrations (READ KEYS, SPC-4 section 6.15.2).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Keys {
    /// Counts the changes of registrations since the target was switched on.
    pub generation: u32,
    /// Each key once, however many nexuses are registered under it.
    pub keys: BTreeSet<PrKey>,
}

/// The reservation (READ RESERVATION, SPC-4 section 6.15.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Held {
    pub generation: u32,
    /// Holder's key and the type; none if nothing is reserved.
    pub by: Option<(PrKey, u8)>,
}

/// What the unit can (REPORT CAPABILITIES, SPC-4 section 6.15.4).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Capabilities {
    /// Registrations can outlast a power loss (APTPL).
    pub aptpl: bool,
    /// It says that it knows Write Exclusive - Registrants Only; none: it does not say.
    pub we_ro: Option<bool>,
}

fn word(data: &[u8], at: usize) -> Result<u32, PrDataError> {
    let bytes = data.get(at..).and_then(|rest| rest.first_chunk::<4>());
    bytes.map(|b| u32::from_be_bytes(*b)).ok_or(PrDataError::Short(data.len()))
}

/// Reads READ KEYS data. An answer that was cut short (more keys than asked for) is an error: who
/// does not see all keys must not believe that it is alone.
///
/// # Errors
/// The bytes cannot be such an answer.
pub fn parse_keys(data: &[u8]) -> Result<Keys, PrDataError> {
    let generation = word(data, 0)?;
    let length = word(data, 4)?;
    if !length.is_multiple_of(8) {
        return Err(PrDataError::Ragged(length));
    }
    let rest = data.get(8..).unwrap_or_default();
    let listed = rest.get(..length as usize).ok_or(PrDataError::TooMany(length))?;
    let (chunks, _) = listed.as_chunks::<8>();
    Ok(Keys { generation, keys: chunks.iter().map(|k| PrKey(u64::from_be_bytes(*k))).collect() })
}

/// Reads READ RESERVATION data.
///
/// # Errors
/// The bytes cannot be such an answer.
pub fn parse_reservation(data: &[u8]) -> Result<Held, PrDataError> {
    let generation = word(data, 0)?;
    let length = word(data, 4)?;
    if length == 0 {
        return Ok(Held { generation, by: None });
    }
    if length != 16 {
        return Err(PrDataError::Ragged(length));
    }
    let key = data.get(8..).and_then(|rest| rest.first_chunk::<8>());
    match (key, data.get(21)) {
        (Some(key), Some(kind)) => {
            Ok(Held { generation, by: Some((PrKey(u64::from_be_bytes(*key)), kind & 0x0f)) })
        }
        _ => Err(PrDataError::Short(data.len())),
    }
}

/// Reads REPORT CAPABILITIES data.
///
/// # Errors
/// The bytes cannot be such an answer.
pub fn parse_capabilities(data: &[u8]) -> Result<Capabilities, PrDataError> {
    let [_, _, flags, valid, types, ..] = data else { return Err(PrDataError::Short(data.len())) };
    let we_ro = (valid & 0x80 != 0).then_some(types & 0x20 != 0);
    Ok(Capabilities { aptpl: flags & 1 != 0, we_ro })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_are_read_whole_or_not_at_all() {
        let mut data = vec![0, 0, 0, 9, 0, 0, 0, 16];
        data.extend(7u64.to_be_bytes());
        data.extend(7u64.to_be_bytes());
        let keys = parse_keys(&data).unwrap();
        assert_eq!((keys.generation, keys.keys.len()), (9, 1));
        assert!(keys.keys.contains(&PrKey(7)));
        assert_eq!(parse_keys(&data[..20]), Err(PrDataError::TooMany(16)));
        assert_eq!(parse_keys(&[0, 0, 0, 0, 0, 0, 0, 7]), Err(PrDataError::Ragged(7)));
        assert_eq!(parse_keys(&[0; 7]), Err(PrDataError::Short(7)));
        assert_eq!(parse_keys(&[0, 0, 0, 0, 255, 255, 255, 248]), Err(PrDataError::TooMany(!7)));
    }

    #[test]
    fn a_reservation_has_a_holder_and_a_type() {
        let mut data = vec![0, 0, 0, 9, 0, 0, 0, 16];
        data.extend(7u64.to_be_bytes());
        data.extend([0, 0, 0, 0, 0, 0x05, 0, 0]);
        assert_eq!(parse_reservation(&data), Ok(Held { generation: 9, by: Some((PrKey(7), 5)) }));
        assert_eq!(parse_reservation(&[0; 8]), Ok(Held::default()));
        assert!(parse_reservation(&data[..20]).is_err());
        let yes = Capabilities { aptpl: true, we_ro: Some(true) };
        assert_eq!(parse_capabilities(&[0, 8, 1, 0x80, 0x20, 0, 0, 0]), Ok(yes));
        assert!(parse_capabilities(&[0; 3]).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_are_decoded_or_refused(data in prop::collection::vec(any::<u8>(), 0..64)) {
            if let Ok(keys) = parse_keys(&data) {
                prop_assert!(keys.keys.len() * 8 + 8 <= data.len());
            }
            let _ = parse_reservation(&data);
            let _ = parse_capabilities(&data);
        }
    }
}

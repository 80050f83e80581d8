//! Base-32 encoding of secrets that people copy: five bits per character, and no characters that
//! are easily confused.

const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// Bytes as a word.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::new();
    let mut held = 0_u32;
    let mut bits = 0;
    for &byte in bytes {
        held = held << 8 | u32::from(byte);
        bits += 8;
        while bits >= 5 {
            bits -= 5;
            text.push(char::from(DIGITS[(held >> bits & 31) as usize]));
        }
        held &= (1 << bits) - 1;
    }
    if bits > 0 {
        text.push(char::from(DIGITS[(held << (5 - bits) & 31) as usize]));
    }
    text
}

/// The bytes of a word, in small or capital letters; none if it is no such word.
#[must_use]
pub fn decode(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut held = 0_u32;
    let mut bits = 0;
    for digit in text.bytes() {
        let value = DIGITS.iter().position(|&d| d == digit.to_ascii_lowercase())?;
        held = held << 5 | u32::try_from(value).ok()?;
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push(u8::try_from(held >> bits & 255).ok()?);
        }
        held &= (1 << bits) - 1;
    }
    // What is left over is filling.
    (bits < 5 && held == 0).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_word_is_read_back(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let word = encode(&bytes);
            prop_assert_eq!(decode(&word), Some(bytes.clone()));
            prop_assert_eq!(decode(&word.to_uppercase()), Some(bytes));
        }
    }
}

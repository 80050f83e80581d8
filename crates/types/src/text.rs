//! Makes the text of a file the same, whichever editor saved it.

/// One word of a command that a person will paste. The application's users may have chosen the name.
#[must_use]
pub fn shell_word(name: &str) -> String {
    let mut word = String::new();
    for c in name.chars() {
        if !c.is_alphanumeric() && !"/._-+:@=,".contains(c) {
            word.push('\\');
        }
        word.push(c);
    }
    word
}

/// A text in UTF-16, as Windows' shell writes what a command prints: it begins with its mark.
#[must_use]
pub fn utf16(bytes: &[u8]) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (units, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = units.iter().map(|&two| unit(two)).collect();
    if rest.is_empty() { String::from_utf16(&units).ok() } else { None }
}

/// Without the mark that some editors put before a text, the carriage returns of others, and blanks at the end.
/// Lines keep their numbers.
#[must_use]
pub fn plain(mut text: String) -> String {
    if text.starts_with('\u{feff}') {
        text.drain(..'\u{feff}'.len_utf8());
    }
    if text.contains('\r') {
        text = text.replace("\r\n", "\n");
        // The only ends of lines there are.
        if !text.contains('\n') {
            text = text.replace('\r', "\n");
        }
    }
    text.truncate(text.trim_end().len());
    text.push('\n');
    text
}

/// TOML with ordinary blanks in place of the no-break spaces that web pages put around keys and values.
/// Those between the quotes of a line stay.
#[must_use]
pub fn plain_blanks(text: &str) -> String {
    let plain = |part: &str| part.replace(['\u{a0}', '\u{202f}'], " ");
    let line = |line: &str| match (line.find(['"', '\'']), line.rfind(['"', '\''])) {
        (Some(from), Some(to)) => plain(&line[..from]) + &line[from..to] + &plain(&line[to..]),
        _ => plain(line),
    };
    text.split_inclusive('\n').map(line).collect()
}

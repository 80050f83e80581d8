//! Reads the text files that users pass to commands, with the same result whichever editor saved
//! them and whatever it added around the text.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use wolfpack_insight::text::{plain, utf16};

use crate::exit::{Exit, Failure};

/// The largest file: a CIB of 10,000 resources with its history has 5 MB.
const BYTES_MAX: u64 = 32 << 20;

/// What files begin with that are no text, what they are, and what to do.
const OTHERS: [(&[u8], &str, &str); 5] = [
    (b"BZh", "is compressed by bzip2", "unpack it first: bunzip2 --keep"),
    (b"\x1f\x8b", "is compressed by gzip", "unpack it first: gunzip --keep"),
    (b"\xfd7zXZ", "is compressed by xz", "unpack it first: unxz --keep"),
    (b"\x28\xb5\x2f\xfd", "is compressed by zstd", "unpack it first: unzstd"),
    (b"PK\x03\x04", "is an archive", "unpack it first: unzip"),
];

/// The text of a file.
///
/// # Errors
/// It cannot be read, is too long, empty, or no text in UTF-8: then with the line of the first byte that is none.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    String::from_utf8(bytes(path)?).map(plain).map_err(|e| {
        let at = e.utf8_error().valid_up_to();
        let line = 1 + e.as_bytes()[..at].iter().filter(|&&b| b == b'\n').count();
        let what = format!("{}:{line}: this is not valid UTF-8", path.display());
        Failure::new(Exit::Invalid, what, "save the file as UTF-8")
    })
}

/// The same for files of other programs, which read bytes: what is no UTF-8 becomes U+FFFD. That does no
/// harm in a comment; the reader refuses it elsewhere.
///
/// # Errors
/// It cannot be read, is too long, empty, or no text.
pub(crate) fn read_foreign(path: &Path) -> Result<String, Failure> {
    bytes(path).map(|bytes| plain(String::from_utf8_lossy(&bytes).into_owned()))
}

fn bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let shown = path.display();
    let failed = |e: io::Error| {
        let missing = e.kind() == io::ErrorKind::NotFound;
        let exit = if missing { Exit::Unknown } else { Exit::Internal };
        Failure::new(exit, format!("cannot read {shown}: {e}"), "")
    };
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    if let Some(text) = utf16(&bytes) {
        bytes = text.into_bytes();
    }
    let (what, advice) = if bytes.len() as u64 > BYTES_MAX {
        (format!("is longer than {} MiB", BYTES_MAX >> 20), "")
    } else if let Some((_, what, advice)) = OTHERS.iter().find(|(head, ..)| bytes.starts_with(head))
    {
        ((*what).into(), *advice)
    } else if bytes.contains(&0) {
        ("is not a text file".into(), "")
    } else if bytes.trim_ascii().is_empty() {
        ("is empty".into(), "the command that should write it may have failed")
    } else {
        return Ok(bytes);
    };
    Err(Failure::new(Exit::Invalid, format!("{shown} {what}"), advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_editor_puts_around_a_text_is_dropped() {
        for (saved, want) in [
            ("a\nb\n", "a\nb\n"),
            ("\u{feff}a\r\nb", "a\nb\n"),
            ("\n a\r\n\r\n \t\n", "\n a\n"),
            ("a\rb\r", "a\nb\n"),
        ] {
            assert_eq!(plain(saved.into()), want, "{saved:?}");
        }
    }

    #[test]
    fn a_file_that_is_something_else_is_called_by_its_name() {
        let path = std::env::temp_dir().join(format!("wolfpack-text-{}", std::process::id()));
        for (content, part) in [
            (&b"BZh91AY&SY"[..], "bzip2"),
            (b"\x1f\x8b\x08\x00", "gzip"),
            (b"\xff\xfea\x00b", "is not a text file"),
            (b"\x7fELF\x00\x01", "is not a text file"),
            (b" \r\n", "is empty"),
        ] {
            std::fs::write(&path, content).unwrap();
            for failure in [read(&path).unwrap_err(), read_foreign(&path).unwrap_err()] {
                assert!(failure.what.contains(part), "{}", failure.what);
            }
        }
        for text in [b"\xff\xfea\x00\r\x00\n\x00", b"\xfe\xff\x00a\x00\r\x00\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(read(&path).unwrap(), "a\n");
        }
        std::fs::write(&path, b"# Stra\xdfe\nb").unwrap();
        assert!(read(&path).unwrap_err().what.contains(":1: this is not valid UTF-8"));
        assert_eq!(read_foreign(&path).unwrap(), "# Stra\u{fffd}e\nb\n");
        std::fs::remove_file(&path).unwrap();
    }
}

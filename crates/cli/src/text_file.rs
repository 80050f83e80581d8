//! Reads the text files that users pass to commands, with the same result whichever editor saved
//! them and whatever it added around the text.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use wolfpack_types::text::{plain, utf16};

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
    read_at_most(path, BYTES_MAX)
}

/// Accepts what [`wolfpack_host::read_config`] accepts, and explains a refusal in more detail.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_config(path: &Path) -> Result<String, Failure> {
    read_at_most(path, wolfpack_host::CONFIG_BYTES_MAX)
}

fn read_at_most(path: &Path, max: u64) -> Result<String, Failure> {
    String::from_utf8(bytes(path, max)?).map(plain).map_err(|e| {
        let at = e.utf8_error().valid_up_to();
        let line = 1 + e.as_bytes()[..at].iter().filter(|&&b| b == b'\n').count();
        let what = format!("{}:{line}: this is not valid UTF-8", path.display());
        Failure::new(Exit::Invalid, what, "save the file as UTF-8")
    })
}

/// As [`read`], for files of other programs, which read bytes: what is no UTF-8 becomes U+FFFD. That does no
/// harm in a comment; the reader refuses it elsewhere.
///
/// # Errors
/// It cannot be read, is too long, empty, or no text.
pub(crate) fn read_foreign(path: &Path) -> Result<String, Failure> {
    bytes(path, BYTES_MAX).map(|bytes| plain(String::from_utf8_lossy(&bytes).into_owned()))
}

fn bytes(path: &Path, max: u64) -> Result<Vec<u8>, Failure> {
    let shown = path.display();
    let failed = |e: io::Error| {
        let missing = e.kind() == io::ErrorKind::NotFound;
        let exit = if missing { Exit::Unknown } else { Exit::Internal };
        Failure::new(exit, format!("cannot read {shown}: {e}"), "")
    };
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    let saved = file.take(max + 1).read_to_end(&mut bytes).map_err(failed)?;
    if let Some(text) = utf16(&bytes) {
        bytes = text.into_bytes();
    }
    let (what, advice) = if saved.max(bytes.len()) as u64 > max {
        (format!("is longer than {} MiB", max >> 20), "")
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
    fn a_configuration_is_checked_as_the_node_reads_it() {
        let path = std::env::temp_dir().join(format!("wolfpack-config-{}", std::process::id()));
        let wide = |unit: &[u8], count| [b"\xff\xfe".to_vec(), unit.repeat(count)].concat();
        for (content, accepted) in [
            (b"a\rb\r".to_vec(), true),
            (wide(b"a\0", 3), true),
            (vec![b'#'; 1 << 20], true),
            (vec![b'#'; (1 << 20) + 1], false),
            (wide(b"a\0", 1 << 19), false),
            // Three bytes each in UTF-8.
            (wide(b"\xac\x20", 400_000), false),
            (b"# Stra\xdfe".to_vec(), false),
        ] {
            std::fs::write(&path, &content).unwrap();
            let checked = read_config(&path).ok();
            assert_eq!(checked.is_some(), accepted, "{} bytes", content.len());
            assert_eq!(checked, wolfpack_host::read_config(&path).ok());
        }
        std::fs::remove_file(&path).unwrap();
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

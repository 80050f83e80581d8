//! An archive in cpio's `newc` format, as the kernel unpacks it for its first program
//! (Documentation/driver-api/early-userspace/buffer-format.rst). Only what the lab's needs: plain files,
//! directories; no links, no owners.

/// An archive that grows.
#[derive(Debug, Default)]
pub(super) struct Archive {
    bytes: Vec<u8>,
    inode: u32,
}

impl Archive {
    /// Adds a directory.
    pub(super) fn directory(&mut self, path: &str) {
        self.entry(path, 0o040_755, &[]);
    }

    /// Adds a file that may be executed.
    pub(super) fn file(&mut self, path: &str, content: &[u8]) {
        self.entry(path, 0o100_755, content);
    }

    /// Ends it.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.entry("TRAILER!!!", 0, &[]);
        self.bytes
    }

    fn entry(&mut self, path: &str, mode: u32, content: &[u8]) {
        self.inode += 1;
        // inode, mode, uid, gid, links, mtime, size, device and special device (2 + 2), name, check.
        let name = path.len() + 1;
        let fields = [self.inode, mode, 0, 0, 1, 0];
        self.bytes.extend_from_slice(b"070701");
        for field in fields {
            self.bytes.extend_from_slice(format!("{field:08x}").as_bytes());
        }
        self.bytes.extend_from_slice(format!("{:08x}", content.len()).as_bytes());
        self.bytes.extend_from_slice("00000000".repeat(4).as_bytes());
        self.bytes.extend_from_slice(format!("{name:08x}00000000").as_bytes());
        self.bytes.extend_from_slice(path.as_bytes());
        self.bytes.push(0);
        self.pad();
        self.bytes.extend_from_slice(content);
        self.pad();
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_a_header_of_110_bytes_and_is_padded_to_four() {
        let mut archive = Archive::default();
        archive.directory("a");
        archive.file("b/c", b"hello");
        let bytes = archive.finish();
        assert_eq!(bytes.len() % 4, 0);
        // 110 + "a\0" = 112, which is the next entry's place.
        assert_eq!(&bytes[112..118], b"070701");
        let size = std::str::from_utf8(&bytes[112 + 54..112 + 62]).unwrap();
        assert_eq!(u32::from_str_radix(size, 16).unwrap(), 5);
        // 112 + 110 + "b/c\0" = 226, padded to 228.
        assert_eq!(&bytes[228..233], b"hello");
        assert!(bytes.windows(10).any(|w| w == b"TRAILER!!!"));
    }
}

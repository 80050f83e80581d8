//! What the kernel says of the block device below a copy.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use wolfpack_host::DeviceNumber;

/// The `queue` directory of a device in sysfs.
pub(super) struct Queue(PathBuf);

impl Queue {
    /// None: it is no block device.
    pub(super) fn of(device: &str) -> Option<Self> {
        let number = DeviceNumber::of_stat(fs::metadata(device).ok()?.rdev());
        // A partition has that of its disk.
        let places = ["queue", "../queue"].map(|at| format!("/sys/dev/block/{number}/{at}"));
        places.into_iter().map(PathBuf::from).find(|place| place.exists()).map(Self)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_default().trim().to_owned()
    }

    /// 0: it is not known.
    pub(super) fn sector_bytes(&self) -> u32 {
        self.read("logical_block_size").parse().unwrap_or(0)
    }

    pub(super) fn has_write_cache(&self) -> bool {
        self.read("write_cache") != "write through"
    }

    /// DRBD computes the largest discard in 32 bits. That of a thin volume comes out as 0, which switches discards off
    /// for a resynchronisation. Whether they can be used now.
    pub(super) fn limit_discards(&self) -> bool {
        const BYTES_MAX: u64 = 1 << 30;
        let limit: u64 = self.read("discard_max_bytes").parse().unwrap_or(0);
        let lower = || fs::write(self.0.join("discard_max_bytes"), BYTES_MAX.to_string()).is_ok();
        limit > 0 && (limit <= BYTES_MAX || lower())
    }
}

//! Device numbers, in the forms that the kernel uses.

/// Number of a block device.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DeviceNumber {
    pub major: u32,
    pub minor: u32,
}

impl DeviceNumber {
    /// From the kernel's 64-bit form (`huge_encode_dev`).
    #[must_use]
    pub const fn of_kernel(dev: u64) -> Self {
        let low = dev & 0xff;
        let high = (dev >> 12) & 0xf_ff00;
        #[expect(clippy::cast_possible_truncation, reason = "masked to 12 and 20 bits")]
        Self { major: ((dev >> 8) & 0xfff) as u32, minor: (low | high) as u32 }
    }

    /// From `st_rdev` or `st_dev`.
    #[must_use]
    pub fn of_stat(dev: u64) -> Self {
        Self { major: libc::major(dev), minor: libc::minor(dev) }
    }

    /// From the form `major:minor`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.trim().split_once(':')?;
        Some(Self { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }
}

impl std::fmt::Display for DeviceNumber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.major, self.minor)
    }
}

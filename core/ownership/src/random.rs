//! The core's only randomness: jitter from a seed (SplitMix64). Never for identities or secrets.

use wolfpack_types::nanos;

/// A small generator; the same seed gives the same values.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A span below `limit`.
    pub fn jitter(&mut self, limit: std::time::Duration) -> std::time::Duration {
        std::time::Duration::from_nanos(self.draw() % nanos(limit).max(1))
    }
}

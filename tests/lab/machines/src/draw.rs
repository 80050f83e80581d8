//! Faults by chance, for scenarios that are played longer by hand: `WOLFPACK_VM_FAULTS` says how many,
//! `WOLFPACK_VM_SEED` which ones.

use anyhow::{Context, Result};

/// So many of `all` as were asked for, or `usual`. The seed is said first.
///
/// # Errors
/// A variable is no number.
pub fn faults<T: Copy>(all: &[T], usual: &[T]) -> Result<Vec<T>> {
    let Some(count) = number("WOLFPACK_VM_FAULTS")? else { return Ok(usual.to_vec()) };
    let clock = std::time::SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let seed = number("WOLFPACK_VM_SEED")?.unwrap_or(clock);
    eprintln!("WOLFPACK_VM_SEED={seed}");
    let mut dice = Dice::new(seed);
    Ok((0..count).map(|_| dice.pick(all)).collect())
}

/// Choices that a seed repeats.
#[derive(Debug)]
pub struct Dice(u64);

impl Dice {
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        // Knuth's generator of MMIX; its high bits are good enough to pick one of a few.
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        all[usize::try_from(self.0 >> 33).unwrap_or(0) % all.len()]
    }
}

/// The value of a variable of the environment, if it is set.
///
/// # Errors
/// It is no number.
pub fn number(variable: &str) -> Result<Option<u64>> {
    let Ok(text) = std::env::var(variable) else { return Ok(None) };
    Ok(Some(text.parse().with_context(|| format!("{variable}={text}"))?))
}

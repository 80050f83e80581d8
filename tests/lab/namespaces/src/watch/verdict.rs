//! What becomes of the breaches that watchers saw. A breach is never a matter of luck, so no test
//! is tried twice.

use anyhow::{Result, ensure};

/// Fails if there are breaches.
///
/// # Errors
/// Every breach.
pub fn judge(breaches: &[String]) -> Result<()> {
    ensure!(breaches.is_empty(), "the watchers saw:\n  {}", breaches.join("\n  "));
    Ok(())
}

/// Keeps breaches in the test's output when a lab ends. A test that fails before it asks the
/// watchers would otherwise look like a mere timeout.
pub fn keep(breaches: &[String]) {
    if let Err(seen) = judge(breaches) {
        eprintln!("{seen}");
    }
}

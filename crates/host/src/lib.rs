//! Runs programs and reads the machine for the other crates, which judge what it finds. A failure
//! is an [`Error`], and never an empty answer. Questions that go through [`Host`] can be recorded on
//! a real server and replayed in a test.
//!
//! It also has the small helpers that drivers and programs share. Nothing here knows the cluster,
//! and the pure crates do not depend on it.

#![forbid(unsafe_code)]

pub mod beat;
mod clock;
mod config;
mod device;
mod error;
mod file;
pub mod files;
mod host;
pub mod mountinfo;
pub mod net;
pub mod packages;
pub mod process;
pub mod program;
mod ration;
pub mod script;
mod shares;
mod strangers;
pub mod trust;
pub mod units;
mod user;

use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;

pub use clock::boottime;
pub use config::{CONFIG_BYTES_MAX, load_config, read_config};
pub use device::DeviceNumber;
pub use error::{Error, Result};
pub use file::{replace_file, update_file};
pub use host::{Host, Recording};
pub use process::{Process, deleted_program};
pub use program::Program;
pub use ration::Ration;
pub use shares::{Share, Shares};
pub use strangers::{STRANGERS_MAX, Stranger, Strangers};
pub use user::drop_root;

/// Locks a mutex even if a thread panicked while it held it, so that one panic does not spread to
/// the threads that must still stop resources or report it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Encodes a message as one line of JSON, with its newline.
///
/// # Errors
/// The message has no JSON form.
pub fn json_line(message: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

/// Writes a message as one line of JSON.
///
/// # Errors
/// The message has no JSON form, or the write fails.
pub fn write_json_line(mut to: impl Write, message: &impl Serialize) -> io::Result<()> {
    to.write_all(&json_line(message)?)
}

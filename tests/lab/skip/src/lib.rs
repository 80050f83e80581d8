//! How a test says that it left something out. Test runners hide the output of a test that passes, so
//! a skip is also recorded in a file. `cargo xtask test` lists the records, and decides which of them
//! are expected.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

/// Names the file to which skips are appended, one line each: the test, a tab, the reason.
pub const FILE_VARIABLE: &str = "WOLFPACK_SKIPS";

/// Prints and records that the running test, or a part of it, is left out. The caller returns.
///
/// # Panics
/// The record cannot be written: the skip would count as a pass.
pub fn skip(reason: impl Display) {
    let reason = format!("{reason:#}");
    eprintln!("SKIPPED: {reason}");
    let Some(path) = std::env::var_os(FILE_VARIABLE) else { return };
    // One write for the line, because tests append at the same time.
    let line = format!("{}\t{}\n", test_name(), reason.replace('\n', " "));
    let file = File::options().create(true).append(true).open(&path);
    if let Err(e) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        panic!("cannot record a skip in {}: {e}", path.display());
    }
}

/// The test program without cargo's hash, and the thread, which the harness names after the test.
fn test_name() -> String {
    let path = std::env::current_exe().unwrap_or_default();
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let program = file.rsplit_once('-').map_or(&*file, |(name, _)| name);
    format!("{program} {}", std::thread::current().name().unwrap_or("(unnamed thread)"))
}

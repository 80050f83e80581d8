//! Where the tests find the packages of earlier releases, which are not in the repository.

use std::path::PathBuf;

use crate::step::root;

/// Names that directory.
pub const DIRECTORY_VARIABLE: &str = "WOLFPACK_RELEASED_DIR";

/// It has a directory `COMMIT/` for each release.
#[must_use]
pub fn directory() -> PathBuf {
    std::env::var_os(DIRECTORY_VARIABLE)
        .map_or_else(|| root().join("../shared/released"), PathBuf::from)
}

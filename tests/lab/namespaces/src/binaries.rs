//! Where the programs under test are: beside the program that runs the lab, as cargo builds them.

use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::{Result, bail};
use xtask::programs::{AS_FOR_TESTS, DIRECTORY_VARIABLE};

/// The programs.
#[derive(Clone, Debug)]
pub struct Binaries {
    pub service: PathBuf,
    pub resmon: PathBuf,
    pub cli: PathBuf,
    pub app: PathBuf,
}

/// `cargo test` builds only the programs of packages with integration tests, so others would be missing
/// or outdated. `cargo xtask test` builds all, and sets no such variable.
fn build_for_cargo_test() {
    static BUILT: Once = Once::new();
    if std::env::var_os("CARGO_MANIFEST_DIR").is_some() {
        let build = [&AS_FOR_TESTS[..], &["--bins", "--quiet"]].concat();
        BUILT.call_once(|| xtask::step::run("cargo", &build).expect("the programs are built"));
    }
}

impl Binaries {
    /// Finds them: in `$WOLFPACK_BIN_DIR`, else where they were built with the running program.
    ///
    /// # Errors
    /// One is missing: which, and how to build it.
    pub fn find() -> Result<Self> {
        if let Some(dir) = std::env::var_os(DIRECTORY_VARIABLE) {
            return Self::in_dir(Path::new(&dir));
        }
        let directory = xtask::programs::own_directory()?;
        let is_test = std::env::current_exe()?.parent() != Some(&directory);
        if is_test && directory.ends_with("debug") {
            build_for_cargo_test();
        }
        Self::in_dir(&directory)
    }

    /// The directory that they were found in.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.cli.parent().unwrap_or(&self.cli)
    }

    /// Takes them from one directory.
    ///
    /// # Errors
    /// One is missing.
    pub fn in_dir(dir: &Path) -> Result<Self> {
        let program = |name: &str| {
            let path = dir.join(name);
            if !path.is_file() {
                bail!(
                    "the program '{}' is missing: in a checkout build it with `cargo build --workspace`, \
                     or use `cargo xtask test`, which does; else install all programs from the same source: \
                     `cargo install --locked ... wolfpack-cli wolfpack-demo wolfpack-service wolfpack-resmon`",
                    path.display()
                );
            }
            Ok(path)
        };
        Ok(Self {
            service: program("wolfpackd")?,
            resmon: program("wolfpack-resmon")?,
            cli: program("wolfpack")?,
            app: program("wolfpack-demo-app")?,
        })
    }
}

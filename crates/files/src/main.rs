//! `wolfpack-files`; the library has its parts.

#![forbid(unsafe_code)]

use std::path::PathBuf;

use clap::Parser;

/// Keeps the files of this node's groups equal to their owners'; see 'wolfpack files list'.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-files", version)]
struct Args {
    /// The node's configuration
    #[arg(long, value_name = "FILE", default_value = "/etc/wolfpack/wolfpack.toml")]
    config: PathBuf,
}

fn main() -> anyhow::Result<()> {
    wolfpack_files::daemon::run(&Args::parse().config)
}

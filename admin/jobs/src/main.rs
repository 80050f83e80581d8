//! `wolfpack-jobs`: carries out this node's steps of the cluster's jobs.

#![forbid(unsafe_code)]

use std::path::PathBuf;

use clap::Parser;

/// Carries out this node's part of 'wolfpack role' and 'wolfpack node update'.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-jobs", version)]
struct Args {
    /// Socket of the service on this node
    #[arg(long, value_name = "PATH", env = "WOLFPACK_SOCKET", default_value = wolfpack_client::DEFAULT_SOCKET)]
    socket: PathBuf,
}

fn main() {
    wolfpack_jobs::worker::run(&Args::parse().socket)
}

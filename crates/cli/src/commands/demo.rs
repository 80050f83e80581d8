//! `wolfpack demo`: starts the program that demonstrates a failover on a single machine. It is a
//! separate program because none of it belongs in a cluster.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use wolfpack_host::program::search_path;

use crate::exit::{Exit, Failure};

const NAME: &str = "wolfpack-demo";
const INSTALLED: &str = "/usr/lib/wolfpack";
/// Where this program was installed without the others.
const MISSING: &str = "it is part of the package wolfpack. With cargo, install all of these from the same source and \
     with --locked: 'wolfpack-cli wolfpack-demo wolfpack-service wolfpack-resmon'";

/// Becomes that program.
pub(crate) fn demo(scenario: Option<&str>, list: bool, verbose: bool) -> Result<(), Failure> {
    // Beside this one, where both were just built.
    let beside = std::env::current_exe().ok().and_then(|me| Some(me.parent()?.join(NAME)));
    let installed = Path::new(INSTALLED).join(NAME);
    let program: PathBuf = beside.filter(|p| p.is_file()).unwrap_or(installed);
    #[expect(clippy::disallowed_methods, reason = "this process becomes the demo")]
    let mut command = Command::new(&program);
    // All that it starts, it starts by name.
    command.env("PATH", search_path());
    command.args(if list { Some("--list") } else { scenario });
    command.args(verbose.then_some("--verbose"));
    let error = command.exec();
    let what = format!("{} cannot be started: {error}", program.display());
    Err(Failure::new(Exit::Failed, what, MISSING))
}

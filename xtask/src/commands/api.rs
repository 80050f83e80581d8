//! `cargo xtask verify api`: the Cluster API against its description.

use std::process::Command;

use anyhow::{Result, ensure};
use xtask::step::{self, Steps, root, run};

/// Fuzzes an API by its description.
const SCHEMATHESIS: &str = "schemathesis==4.32.5";

/// Has every request that the description allows, and many that it does not, answered as it says.
///
/// # Errors
/// Something is answered otherwise; or the tool cannot be installed.
pub(crate) fn verify() -> Result<()> {
    let mut steps = Steps::new(2);
    let tools = root().join("target/schemathesis");
    let program = tools.join("bin/schemathesis");
    steps.announce("tool");
    if !program.exists() {
        let place = tools.display().to_string();
        run("python3", &["-m", "venv", &place])?;
        run(&tools.join("bin/pip").display().to_string(), &["install", "--quiet", SCHEMATHESIS])?;
    }
    steps.announce("the API and its description");
    let test = ["test", "--quiet", "-p", "wolfpack-api", "as_described", "--"];
    let mut cargo = Command::new("cargo");
    cargo.args(test).args(["--ignored", "--nocapture"]).current_dir(root());
    let done = step::wait_for(cargo.env("WOLFPACK_SCHEMATHESIS", &program))?;
    ensure!(done.success(), "the API is not as it is described: see above");
    Ok(())
}

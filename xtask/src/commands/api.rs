//! `cargo xtask verify api`: the Cluster API against its description.

use std::process::Command;

use anyhow::{Result, ensure};
use xtask::setup;
use xtask::step::{self, Steps, root, run};

/// Fuzzes an API by its description.
const SCHEMATHESIS: &str = "schemathesis==4.32.5";
/// Makes a client from that description.
const GENERATOR: &str = "openapi-python-client==0.29.1";

/// Has a real cluster answer requests that the description allows, and many that it does not. A generated
/// client manages another.
///
/// # Errors
/// Something is answered otherwise; or the tool cannot be installed.
pub(crate) fn verify() -> Result<()> {
    let mut steps = Steps::new(3);
    let place = root().join("target/api-tools").display().to_string();
    let tools = format!("{place}/bin");
    setup::run()?;
    steps.run("tools", "python3", &["-m", "venv", &place])?;
    run(&format!("{tools}/pip"), &["install", "--quiet", SCHEMATHESIS, GENERATOR])?;
    let tests = ["--workspace", "--test=administration", "--test=containers"];
    steps.run("build", "cargo", &[&["build", "--bins"][..], &tests].concat())?;
    steps.announce("the API and its description");
    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--quiet", "--no-fail-fast"]).args(tests);
    cargo.args(["--", "--ignored", "--nocapture", "as_described", "generated_client"]);
    let done = step::wait_for(cargo.env("WOLFPACK_PYTHON_TOOLS", &tools).current_dir(root()))?;
    ensure!(done.success(), "the API is not as it is described: see above");
    Ok(())
}

//! `wolfpack-api` on a node of a lab, as its unit runs it.

use std::net::TcpStream;

use anyhow::{Context, Result};
use serde_json::Value;
use wolfpack_types::access::API_PORT;

use crate::clock::wait_for;
use crate::lab::{Lab, PATIENCE};
use crate::process::Background;

/// Ends when it is dropped.
#[derive(Debug)]
pub struct Api(Background);

impl Api {
    /// Starts it. It listens once the API is enabled.
    ///
    /// # Errors
    /// The node is off, or the program is not built.
    pub fn start(lab: &Lab, node: &str) -> Result<Self> {
        let program = lab.binaries.cli.with_file_name("wolfpack-api");
        let node = lab.node(node);
        let mut command = node.netns()?.command(program)?;
        command.arg("--socket").arg(node.socket()).env("MALLOC_ARENA_MAX", "1");
        Background::start(&mut command, &node.dir().join("api.log")).map(Self)
    }

    /// Its process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

/// The link of `wolfpack console`, as soon as that node listens.
///
/// # Errors
/// The API is off there.
pub fn console_link(lab: &Lab, node: &str) -> Result<String> {
    let listens = || TcpStream::connect(("127.0.0.1", API_PORT)).map_err(|e| e.to_string());
    let wait = move || wait_for("the API to listen", PATIENCE, listens);
    lab.node(node).netns()?.thread("lab-api", wait)?.join().expect("it does not panic")??;
    let said: Value = serde_json::from_str(&lab.wolfpack(node, &["--json", "console"])?)?;
    Ok(said["link"].as_str().context("no link")?.to_owned())
}

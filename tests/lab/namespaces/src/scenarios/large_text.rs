//! A large file for `wolfpack config apply`, given to a cluster that serves. The lease must not suffer from it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::stage::{Stage, running};
use crate::node::Daemon;

impl Stage<'_> {
    /// Applies so many new groups of five resources each, while node `a` serves; how long the command took.
    ///
    /// # Errors
    /// A node lacks some of them; or a cluster service or the application was restarted.
    pub fn apply_large_text(&self, groups: usize) -> Result<Duration> {
        let file = self.lab.dir().join("large.toml");
        std::fs::write(&file, (0..groups).map(group).collect::<String>())?;
        let known = self.lab.status("a")?.resources.len();
        let before = self.processes()?;
        let began = Instant::now();
        let file = file.display().to_string();
        self.lab.wolfpack("a", &["--timeout", "100", "config", "apply", &file])?;
        let took = began.elapsed();
        for node in self.names() {
            let new = self.lab.status(node)?.resources.len() - known;
            ensure!(new == groups * RESOURCES, "node {node} has {new} new resources");
        }
        self.wait_steady("a")?;
        let after = self.processes()?;
        ensure!(before == after, "the processes were {before:?}, and are {after:?}");
        Ok(took)
    }

    /// The application of node `a`, and all cluster services.
    fn processes(&self) -> Result<Vec<i32>> {
        let mut all = running(self.lab.node("a"))?;
        ensure!(!all.is_empty(), "the application does not run on node a");
        for node in &self.lab.nodes {
            all.push(node.daemon(Daemon::Service)?.pid()?);
        }
        Ok(all)
    }
}

/// Of each group; each depends on the one before it.
const RESOURCES: usize = 5;

fn group(g: usize) -> String {
    let mut text = format!("[group.g{g}]\npreferred = [\"a\", \"b\"]\n");
    for r in 0..RESOURCES {
        text += &format!(
            "[resource.g{g}r{r}]\ngroup = \"g{g}\"\ntype = \"generic-application\"\n\
             command = \"/bin/sleep 1000\"\n"
        );
        if let Some(before) = r.checked_sub(1) {
            text += &format!("depends_on = [\"g{g}r{before}\"]\n");
        }
    }
    text
}

//! A command that runs in a machine of either kind.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::agent::{Agent, Output};
use crate::container::Shell;

/// A command that runs in a machine.
#[derive(Debug)]
pub struct Job<'a> {
    machine: &'a str,
    what: String,
    process: Process<'a>,
}

#[derive(Debug)]
pub(crate) enum Process<'a> {
    /// With the guest agent's number for it.
    Guest(&'a Agent, i64),
    Container(Shell),
}

impl<'a> Job<'a> {
    pub(crate) fn new(machine: &'a str, command: &str, process: Process<'a>) -> Self {
        Self { machine, what: command.into(), process }
    }

    /// Its output if it has ended.
    ///
    /// # Errors
    /// The machine does not answer.
    pub fn poll(&self) -> Result<Option<Output>> {
        match &self.process {
            Process::Guest(agent, pid) => agent.look(*pid),
            Process::Container(shell) => shell.look(),
        }
        .with_context(|| self.machine.to_owned())
    }

    /// Waits for its end, longer on a [slow](crate::cluster::slow) host.
    ///
    /// # Errors
    /// The machine does not answer, or the command does not end in time. It runs on then.
    pub fn wait(self, patience: Duration) -> Result<Output> {
        let patience = patience * crate::cluster::slow();
        let end = Instant::now() + patience;
        let mut pause = Duration::from_millis(20);
        let longest = match self.process {
            // Each question costs the emulated processor.
            Process::Guest(..) => Duration::from_millis(500),
            Process::Container(_) => pause,
        };
        loop {
            if let Some(output) = self.poll()? {
                return Ok(output);
            }
            if Instant::now() > end {
                bail!(
                    "`{}` on {} has not ended in {} s",
                    self.what,
                    self.machine,
                    patience.as_secs()
                );
            }
            std::thread::sleep(pause);
            pause = (pause * 3 / 2).min(longest);
        }
    }
}

//! What a scenario can do with a machine, whether that is virtual or a container.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use wolfpack_lab::clock::now_us;
use wolfpack_lab::network::Wire;

use crate::agent::Output;
use crate::container::Container;
use crate::disk::Disk;
use crate::job::Job;
use crate::qemu::Qemu;

/// How long a machine may take to start on a busy host.
pub const BOOT: Duration = Duration::from_secs(300);
/// How long a command may take if nothing else is said.
pub const COMMAND: Duration = Duration::from_secs(300);

/// How a machine stands still.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// Its processor is not run, and its clocks go on: afterwards it can notice.
    ClocksRun,
    /// Its clocks stand still too, as when a hypervisor stops a machine: it cannot notice.
    ClocksStand,
}

/// A machine. It ends with its lab.
#[derive(Debug)]
pub struct Machine {
    name: String,
    host: u8,
    dir: PathBuf,
    pub(crate) kind: Kind,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Virtual(Qemu),
    Container(Container),
}

impl Machine {
    pub(crate) fn new(name: &str, host: u8, dir: PathBuf, kind: Kind) -> Self {
        Self { name: name.into(), host, dir, kind }
    }

    /// Its name, which is its host name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its number, which is the last byte of its addresses.
    #[must_use]
    pub const fn host(&self) -> u8 {
        self.host
    }

    /// Its address on a wire. The interface has the wire's name.
    #[must_use]
    pub fn address(&self, wire: Wire) -> Ipv4Addr {
        wire.address(self.host)
    }

    /// Its directory on the host, with its console and logs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether it has power.
    #[must_use]
    pub fn is_on(&self) -> bool {
        match &self.kind {
            Kind::Virtual(qemu) => qemu.is_on(),
            Kind::Container(container) => container.is_on(),
        }
    }

    /// Gives it power. [`Self::wait_up`] waits for its boot.
    ///
    /// # Errors
    /// It has power, or cannot be started.
    pub fn power_on(&mut self) -> Result<()> {
        match &mut self.kind {
            Kind::Virtual(qemu) => qemu.power_on(),
            Kind::Container(container) => container.power_on(),
        }
    }

    /// Waits until it is up: after [`Self::power_on`], or once more after a reboot.
    ///
    /// # Errors
    /// It is not in time: what the console said last.
    pub fn wait_up(&mut self) -> Result<()> {
        match &mut self.kind {
            Kind::Virtual(qemu) => qemu.wait_up(),
            Kind::Container(container) => container.wait_up(),
        }
    }

    /// Cuts its power: all that it has not flushed is lost, and nothing is said on any wire. Returns
    /// the time of the cut (CLOCK_BOOTTIME of the host, microseconds).
    ///
    /// # Errors
    /// It has no power.
    pub fn power_cut(&mut self) -> Result<u64> {
        match &mut self.kind {
            Kind::Virtual(qemu) => qemu.power_cut(),
            Kind::Container(container) => container.power_cut(),
        }
    }

    /// Switches it off, and has it boot next as a new machine, apart from a local disk.
    ///
    /// # Errors
    /// It has no power.
    pub fn wipe(&mut self) -> Result<()> {
        if let Kind::Container(container) = &mut self.kind {
            return container.power_cut().and_then(|_| container.wipe());
        }
        self.sh("cd /keep; mkdir .former; mv -- * .former; sync")?;
        self.power_cut().map(drop)
    }

    /// Makes it stand still, and returns the time.
    ///
    /// # Errors
    /// It has no power, or is a container whose clocks are to stand.
    pub fn pause(&self, how: Pause) -> Result<u64> {
        match (&self.kind, how) {
            (Kind::Container(container), Pause::ClocksRun) => container.freeze(true),
            _ => self.qemu()?.pause(how),
        }
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// As [`Self::pause`].
    pub fn resume(&self, how: Pause) -> Result<u64> {
        match (&self.kind, how) {
            (Kind::Container(container), Pause::ClocksRun) => container.freeze(false),
            _ => self.qemu()?.resume(how),
        }
    }

    /// What its console has said since it was given power.
    #[must_use]
    pub fn console(&self) -> String {
        console(&self.dir)
    }

    /// Runs a command (of bash) to its end, as root. For at most [`COMMAND`].
    ///
    /// # Errors
    /// The machine does not answer, or the command does not end in time. That it fails is no
    /// error here: see [`Output::ok`].
    pub fn run(&self, command: &str) -> Result<Output> {
        self.run_for(command, COMMAND)
    }

    /// As [`Self::run`], for at most so long.
    ///
    /// # Errors
    /// As there.
    pub fn run_for(&self, command: &str, patience: Duration) -> Result<Output> {
        self.start(command)?.wait(patience)
    }

    /// As [`Self::run`], but a command that fails is an error. What it printed, trimmed.
    ///
    /// # Errors
    /// As there; and its failure, with all it said.
    pub fn sh(&self, command: &str) -> Result<String> {
        let out = self.run(command)?.ok();
        let out = out.with_context(|| format!("{}# {command}", self.name))?;
        Ok(out.trim().to_owned())
    }

    /// Starts a command and leaves it running.
    ///
    /// # Errors
    /// The machine does not answer.
    pub fn start(&self, command: &str) -> Result<Job<'_>> {
        self.start_with(command, None)
    }

    fn start_with(&self, command: &str, input: Option<&[u8]>) -> Result<Job<'_>> {
        match &self.kind {
            Kind::Virtual(qemu) => qemu.start(command, input),
            Kind::Container(container) => container.start(command, input),
        }
    }

    /// Writes a file in the machine.
    ///
    /// # Errors
    /// The machine does not answer, or the file cannot be written.
    pub fn write(&self, path: &str, content: &[u8]) -> Result<()> {
        let command = format!("mkdir -p \"$(dirname '{path}')\" && cat > '{path}'");
        let written = self.start_with(&command, Some(content))?.wait(COMMAND)?.ok();
        written.map(drop).with_context(|| format!("writing {path} on {}", self.name))
    }

    /// Reads a text file of the machine.
    ///
    /// # Errors
    /// The machine does not answer, or the file cannot be read.
    pub fn read(&self, path: &str) -> Result<String> {
        let out = self.run(&format!("cat '{path}'"))?.ok();
        out.with_context(|| format!("reading {path} on {}", self.name))
    }

    /// Gives the kernel an order by its magic key: `c` crashes it, `b` restarts it at once. It
    /// starts again by itself ([`Self::wait_up`]).
    ///
    /// # Errors
    /// The machine does not answer, or has no kernel of its own.
    pub fn sysrq(&self, key: char) -> Result<u64> {
        let at = now_us();
        // No answer comes from a kernel that has crashed.
        self.qemu()?.start(&format!("echo {key} > /proc/sysrq-trigger"), None)?;
        Ok(at)
    }

    /// The disk of [`crate::MachineOptions::local_disk`].
    ///
    /// # Panics
    /// It has none.
    #[must_use]
    pub fn local_disk(&self) -> &Disk {
        self.qemu().expect("the scenario is one of virtual machines").local_disk()
    }

    /// Lets another process talk to the agent of a virtual machine: one at a time can.
    pub fn hang_up(&self) {
        if let Kind::Virtual(qemu) = &self.kind {
            qemu.hang_up();
        }
    }

    fn qemu(&self) -> Result<&Qemu> {
        match &self.kind {
            Kind::Virtual(qemu) => Ok(qemu),
            Kind::Container(_) => {
                bail!("this needs a virtual machine, and {} is a container", self.name)
            }
        }
    }
}

/// The console of the machine with this directory.
pub(crate) fn console(dir: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(dir.join("console")).unwrap_or_default()).into_owned()
}

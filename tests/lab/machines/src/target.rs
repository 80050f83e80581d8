//! The disk array: a tgtd on the host's side of the storage wire, in a namespace of its own. One target
//! with logical units 1, 2, ... on sparse files in memory.
//!
//! As an array that sends no keep-alive, it holds a dead machine's session (and its reservation) for
//! long: exactly the case that challenge and defence are for.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::netns::{Netns, output};
use wolfpack_lab::network::{Switch, Wire};
use wolfpack_lab::process;

use crate::initiator;
use crate::machine::Machine;

/// The array's host number on the storage wire.
const HOST: u8 = 9;
const PORT: u16 = 3260;
/// The target's name.
pub const IQN: &str = "iqn.2026-11.org.wolfpack.lab:shared";

/// The array.
#[derive(Debug)]
pub struct Target {
    ns: Netns,
    tgtd: Option<Child>,
    socket: PathBuf,
    images: PathBuf,
    log: PathBuf,
    sizes: Vec<u64>,
}

impl Target {
    /// Starts it with logical units of so many bytes each, all zeroes. `images` is where their
    /// files are.
    ///
    /// # Errors
    /// tgtd does not start, or refuses.
    pub(crate) fn start(
        prefix: &str,
        switch: &Switch,
        dir: &Path,
        images: &Path,
        sizes: &[u64],
    ) -> Result<Self> {
        let ns = Netns::create(&format!("{prefix}-san"))?;
        switch.plug(&ns, "san", Wire::Storage, HOST)?;
        fs::create_dir_all(images)?;
        let mut target = Self {
            ns,
            tgtd: None,
            socket: dir.join("tgt"),
            images: images.into(),
            log: dir.join("tgtd.log"),
            sizes: sizes.into(),
        };
        for (lun, bytes) in target.luns() {
            File::create(target.image(lun))?.set_len(bytes)?;
        }
        target.power_on()?;
        Ok(target)
    }

    fn luns(&self) -> Vec<(u32, u64)> {
        (1..).zip(self.sizes.iter().copied()).collect()
    }

    /// Starts tgtd again after [`Self::power_off`]: the disks' content is what it was; sessions,
    /// reservations and keys are gone.
    ///
    /// # Errors
    /// It runs, or it does not start, or refuses.
    pub fn power_on(&mut self) -> Result<()> {
        ensure!(self.tgtd.is_none(), "tgtd runs already");
        if self.socket.exists() {
            fs::remove_file(&self.socket)?;
        }
        let portal = format!("portal={}:{PORT}", Wire::Storage.address(HOST));
        let mut command = self.ns.command("tgtd")?;
        command
            .env("TGT_IPC_SOCKET", &self.socket)
            .args(["-f", "-C", "0", "-t", "1", "--iscsi", &portal]);
        process::log_to(&mut command, &self.log)?;
        self.tgtd = Some(command.spawn().context("starting tgtd")?);
        wait_for("tgtd", Duration::from_secs(20), || {
            let shown = self.tgtadm(&["--mode", "portal", "--op", "show"]);
            shown.map_err(|e| e.to_string()).and_then(|portals| {
                let there = portals.contains(&PORT.to_string());
                if there { Ok(()) } else { Err(format!("its portals are '{portals}'")) }
            })
        })?;
        self.tgtadm(&["--mode", "target", "--op", "new", "--tid", "1", "--targetname", IQN])?;
        for (lun, _) in self.luns() {
            self.attach(lun)?;
        }
        self.tgtadm(&["--mode", "target", "--op", "bind", "--tid", "1", "-I", "ALL"])?;
        Ok(())
    }

    /// Ends tgtd: all connections break.
    ///
    /// # Errors
    /// It does not run.
    pub fn power_off(&mut self) -> Result<()> {
        let mut tgtd = self.tgtd.take().context("tgtd does not run")?;
        // tgtd ignores SIGTERM.
        tgtd.kill()?;
        tgtd.wait()?;
        Ok(())
    }

    /// Makes the array hang: connections stay, nothing is answered.
    ///
    /// # Errors
    /// It does not run.
    pub fn hang(&self, hung: bool) -> Result<()> {
        let tgtd = self.tgtd.as_ref().context("tgtd does not run")?;
        let signal = if hung { Signal::SIGSTOP } else { Signal::SIGCONT };
        Ok(kill(Pid::from_raw(i32::try_from(tgtd.id())?), signal)?)
    }

    /// Adds a logical unit of zeroes; its number. Machines that are logged in see it after
    /// `iscsiadm -m session --rescan`.
    ///
    /// # Errors
    /// What tgtd says.
    pub fn add(&mut self, bytes: u64) -> Result<u32> {
        self.sizes.push(bytes);
        let lun = u32::try_from(self.sizes.len())?;
        File::create(self.image(lun))?.set_len(bytes)?;
        self.attach(lun)?;
        Ok(lun)
    }

    fn attach(&self, lun: u32) -> Result<()> {
        let (number, image) = (lun.to_string(), self.image(lun));
        let image = image.to_str().context("the image's path is not UTF-8")?;
        let unit = ["--mode", "logicalunit", "--tid", "1", "--lun", &number];
        self.tgtadm(&[&unit[..], &["--op", "new", "-b", image]].concat())?;
        let names = format!(
            "vendor_id=WOLFPACK,product_id=LAB-{lun},scsi_id=wplab-{lun},scsi_sn=wplab{lun:04}"
        );
        self.tgtadm(&[&unit[..], &["--op", "update", "--params", &names]].concat())?;
        Ok(())
    }

    /// Changes a parameter of a logical unit: `online=0`, `readonly=1`.
    ///
    /// # Errors
    /// What tgtd says.
    pub fn set(&self, lun: u32, parameter: &str) -> Result<()> {
        let number = lun.to_string();
        let unit = ["--mode", "logicalunit", "--op", "update", "--tid", "1", "--lun", &number];
        self.tgtadm(&[&unit[..], &["--params", parameter]].concat())?;
        Ok(())
    }

    /// The file behind a logical unit.
    #[must_use]
    pub fn image(&self, lun: u32) -> PathBuf {
        self.images.join(format!("lun{lun}"))
    }

    /// The portal, for `iscsiadm -p`.
    #[must_use]
    pub fn portal() -> String {
        format!("{}:{PORT}", Wire::Storage.address(HOST))
    }

    /// How a cluster's userspace iSCSI names a logical unit.
    #[must_use]
    pub fn url(lun: u32) -> String {
        format!("iscsi://{}/{IQN}/{lun}", Self::portal())
    }

    /// The name of a logical unit in every machine that has logged in, which stays the same over
    /// logins.
    #[must_use]
    pub fn path(lun: u32) -> String {
        initiator::path(&Self::portal(), IQN, lun)
    }

    /// Logs a machine in with the kernel's initiator; the devices (`/dev/sda`) of the logical units
    /// in their order. Times are short (`guest/iscsid.conf`). `automatic`: at every later start
    /// too.
    ///
    /// # Errors
    /// The login fails, or a device does not come.
    pub fn login(&self, machine: &Machine, automatic: bool) -> Result<Vec<String>> {
        initiator::login(machine, &Self::portal(), IQN, automatic)?;
        self.devices(machine)
    }

    /// The devices of the logical units in a machine that has logged in.
    ///
    /// # Errors
    /// One does not come.
    pub fn devices(&self, machine: &Machine) -> Result<Vec<String>> {
        let portal = Self::portal();
        let one = |(lun, _)| initiator::device(machine, &portal, IQN, lun);
        self.luns().into_iter().map(one).collect()
    }

    /// Asks tgtd something (`--mode conn --op show --tid 1`).
    ///
    /// # Errors
    /// What it says.
    pub fn tgtadm(&self, args: &[&str]) -> Result<String> {
        let socket = format!("TGT_IPC_SOCKET={}", self.socket.display());
        let mut all = vec![socket.as_str(), "tgtadm", "-C", "0", "--lld", "iscsi"];
        all.extend_from_slice(args);
        output("env", &all, None)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(mut tgtd) = self.tgtd.take() {
            // It may be dead already, which is as good.
            let _ = tgtd.kill();
            let _ = tgtd.wait();
        }
    }
}

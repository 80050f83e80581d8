//! What two troubles need beside the cluster: a system disk that can be frozen, and a page that can fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::netns::Netns;

use super::site::Fault;
use crate::net::lab::Program;

/// The health check of all three clusters asks for it.
pub(super) const PAGE: &str = "http://127.0.0.1:8502/";

/// Those of one machine.
#[derive(Default)]
pub(super) struct Props {
    disk: Option<PathBuf>,
    /// The server of [`PAGE`], and the file that it sends.
    page: Option<(Program, PathBuf)>,
}

fn sh(script: &str, directory: &Path) -> Result<()> {
    ensure!(
        Command::new("sh").args(["-ec", script]).arg(directory).status()?.success(),
        "`{script}` has failed"
    );
    Ok(())
}

impl Props {
    /// Before the cluster writes to its `state` directory.
    pub(super) fn with_disk(fault: Fault, state: &Path) -> Result<Self> {
        let disk = matches!(fault, Fault::FrozenDisk).then(|| state.to_owned());
        let make = r#"mkdir -p "$0"; truncate -s 600M "$0.fs"; mkfs.ext4 -q -d "$0" "$0.fs"
            mount -o loop "$0.fs" "$0"; rmdir "$0/lost+found"; chmod 700 "$0""#;
        disk.iter().try_for_each(|disk| sh(make, disk))?;
        Ok(Self { disk, page: None })
    }

    pub(super) fn serve_page(&mut self, fault: Fault, ns: &Netns, directory: &Path) -> Result<()> {
        if matches!(fault, Fault::Backend) {
            let (mut socat, file) =
                (ns.command("socat")?, directory.join(format!("{}.page", ns.name())));
            socat.args([
                "TCP-LISTEN:8502,bind=127.0.0.1,fork",
                &format!("SYSTEM:read request; cat {}", file.display()),
            ]);
            self.page =
                Some((Program::start("socat", socat, &file.with_extension("errors"))?, file));
        }
        self.answer("200 OK")
    }

    pub(super) fn answer(&self, status: &str) -> Result<()> {
        Ok(self
            .page
            .iter()
            .try_for_each(|(_, file)| fs::write(file, format!("HTTP/1.0 {status}\r\n\r\n")))?)
    }

    pub(super) fn freezer(&self, span: Duration) -> impl FnOnce() -> Result<()> + Send + use<> {
        // Only ever the mount of this lab, and also if the benchmark is interrupted.
        let script = format!(
            r#"trap '' INT TERM; mountpoint -q "$0"; fsfreeze -f "$0"; sleep {}; fsfreeze -u "$0""#,
            span.as_secs()
        );
        let disk = self.disk.clone();
        move || disk.iter().try_for_each(|disk| sh(&script, disk))
    }
}

impl Drop for Props {
    fn drop(&mut self) {
        self.disk.iter().for_each(|disk| drop(sh(r#"umount -l "$0""#, disk)));
    }
}

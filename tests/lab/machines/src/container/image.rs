//! What containers run: a base for each release of Debian, and above it a layer for each list of
//! packages. Both are directories in the cache of images.

use std::fs;

use anyhow::Result;
use wolfpack_lab::netns::run;

use crate::Debian;
use crate::image::cache;

/// What Wolfpack's package needs, and what nearly every server has.
const BASE: &[&str] = &[
    "ca-certificates",
    "curl",
    "dbus",
    "e2fsprogs",
    "iproute2",
    "iputils-ping",
    "kmod",
    "libiscsi7",
    "libpam-systemd",
    "nftables",
    "procps",
    "python3",
    "rsync",
    "socat",
    "systemd-sysv",
    "udev",
];
const LAYER: &str = include_str!("../../container/layer.sh");

/// Makes what is missing, and returns the layers as overlayfs takes them.
pub(crate) fn layers(debian: Debian, packages: &[&str], customize: &str) -> Result<String> {
    let base = cache::get(&[debian.codename(), &BASE.join(" ")], |to| {
        let root = to.join("files");
        debian.bootstrap(&root, BASE, &[])?;
        // Packages that a scenario installs must survive its power cuts.
        fs::remove_file(root.join("etc/dpkg/dpkg.cfg.d/99mmdebstrap"))?;
        // At a random time, apt's timers would take its lock from a scenario.
        let root = format!("--root={}", root.display());
        run("systemctl", &[&root, "mask", "apt-daily.timer", "apt-daily-upgrade.timer"], None)
    })?;
    let installed = fs::read_to_string(base.join("files/var/lib/dpkg/status"))?;
    let base = base.join("files").display().to_string();
    if packages.is_empty() {
        return Ok(base);
    }
    let layer = cache::get(&[&installed, LAYER, &packages.join(" "), customize], |to| {
        let to = to.to_string_lossy();
        let shell = ["--mount", "--pid", "--kill-child", "sh", "-ec", LAYER, "layer"];
        run("unshare", &[&shell[..], &[&base, &to, customize], packages].concat(), None)
    })?;
    Ok(format!("{}/files:{base}", layer.display()))
}

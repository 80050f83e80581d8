//! A release on a web server: nodes install it as `docs/install.md` says, and later upgrade from it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::cluster::wait_for;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, packages, roles};
use xtask::repository::Publisher;
use xtask::step::{output, root};

const PAGE: &str = include_str!("../../../docs/install.md");
const URL: &str = "http://127.0.0.1:8000";
const KEY: &str = "publisher@example.org";
const SERVE: &str = "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*; \
    systemd-run -q python3 -m http.server --bind 127.0.0.1 --directory /share/release 8000";
/// Makes `$1/later.deb` of the package `$0`.
const REPACK: &str = r#"dpkg-deb -R "$0" "$1/tree"
sed -i '/^Version/s/$/+later/' "$1/tree/DEBIAN/control"
dpkg-deb -Znone -b "$1/tree" "$1/later.deb""#;

/// A publisher's key, whose agent ends with the test.
struct Keyring(tempfile::TempDir);

impl Keyring {
    fn new() -> Result<Self> {
        let keyring = Self(tempfile::tempdir()?);
        let make = r#"gpg -q --homedir "$0" --batch --passphrase '' --quick-generate-key "$1" ed25519 sign"#;
        output("sh", &["-c", make, &keyring.0.path().to_string_lossy(), KEY])?;
        Ok(keyring)
    }
}

impl Drop for Keyring {
    fn drop(&mut self) {
        let _ =
            output("gpgconf", &["--homedir", &self.0.path().to_string_lossy(), "--kill", "all"]);
    }
}

fn later(package: &Path, dir: &Path) -> Result<PathBuf> {
    output("sh", &["-ec", REPACK, &package.to_string_lossy(), &dir.to_string_lossy()])?;
    Ok(dir.join("later.deb"))
}

#[test]
fn nodes_install_and_upgrade_from_a_signed_repository() -> Result<()> {
    with_cluster("release", roles::containers(Debian::Thirteen), |cluster| {
        let (keyring, work) = (Keyring::new()?, tempfile::tempdir()?);
        let publisher = Publisher { key: KEY, home: Some(keyring.0.path()), url: URL };
        publisher.check()?;
        ensure!(Publisher { key: "other@example.org", ..publisher }.check().is_err());
        let release = cluster.lab.share_dir().join("release");
        let package = packages::of_nodes()?;
        publisher.publish(root(), std::slice::from_ref(&package), &release)?;

        cluster.lab.boot()?;
        let (_, section) = PAGE.split_once("### From an apt").context("the section is gone")?;
        let install = section.split("```").nth(1).context("the section has no commands")?;
        let install = install.replace("https://SERVER/wolfpack", URL).replace("apt ", "apt -y ");
        for node in ["a", "b"] {
            cluster.shown(node, SERVE)?;
            let ask = format!("curl -fs {URL}/manual/problems.html | grep 'id=\"node-down\"'");
            let machine = cluster.lab.machine(node);
            wait_for("the web server", || machine.sh(&ask).map_err(|e| format!("{e:#}")))?;
            cluster.shown(node, &install)?;
        }
        cluster.shown("a", "cd /share/release; sha256sum -c SHA256SUMS")?;
        let token = cluster.shown("a", "wolfpack cluster create demo >&2; wolfpack node token")?;
        cluster.shown("b", token.lines().find(|l| l.contains("node join")).context("no token")?)?;
        cluster.wolfpack("a", "api enable")?;
        cluster.shown("a", "curl -fsk https://localhost:3344/manual/ | grep Troubleshooting")?;

        let next = later(&package, work.path())?;
        let same_version = work.path().join(package.file_name().context("no name")?);
        fs::copy(&next, &same_version)?;
        ensure!(publisher.publish(root(), &[same_version], &release).is_err());
        publisher.publish(root(), &[next], &release)?;
        cluster.long("a", "node update")?;
        for node in ["a", "b"] {
            cluster.shown(node, "dpkg-query -W wolfpack | grep +later")?;
        }
        cluster.wait_members(&["a", "b"])?;

        let signed = release.join("InRelease");
        fs::write(&signed, fs::read_to_string(&signed)?.replace("Wolfpack", "Other"))?;
        let update = "rm -r /var/lib/apt/lists/*; ! apt-get --error-on=any update";
        cluster.shown("a", update).map(drop)
    })
}

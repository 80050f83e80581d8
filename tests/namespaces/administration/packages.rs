//! The packages as files. The scenarios on virtual machines install them.

use anyhow::{Result, ensure};
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::netns::output;
use xtask::package::{self, Packing, Parts};
use xtask::step::root;

#[test]
fn lintian_finds_no_error() -> Result<()> {
    if !std::path::Path::new("/usr/bin/lintian").exists() {
        wolfpack_skip::skip("there is no lintian (package lintian)");
        return Ok(());
    }
    let (dir, programs) = (tempfile::tempdir()?, Binaries::find()?);
    let parts = Parts { sources: root(), programs: programs.directory() };
    for build in [package::build, package::build_witness] {
        let package = build(parts, dir.path(), Packing::Quick)?;
        let mut lintian = std::process::Command::new("lintian");
        // Only the packages of tests are not compressed.
        lintian.arg("--suppress-tags=uses-no-compression-for-control-tarball,uses-no-compression-for-data-tarball");
        let checked = lintian.args(["--allow-root", "--fail-on=error"]).arg(package).output()?;
        ensure!(checked.status.success(), "{checked:?}");
    }
    Ok(())
}

/// The RPM is the same tree under another system of packages; it can be unpacked and asked here.
#[test]
fn an_rpm_has_the_same_files() -> Result<()> {
    if !std::path::Path::new("/usr/bin/rpmbuild").exists() {
        wolfpack_skip::skip("there is no rpmbuild (package rpm)");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let programs = Binaries::find()?;
    let parts = Parts { sources: root(), programs: programs.directory() };
    let package = package::build_rpm(parts, dir.path(), Packing::Quick)?;
    let witness = package::build_witness_rpm(parts, dir.path())?;
    if std::fs::read_to_string("/etc/debian_version")?.starts_with("12.") {
        assert_eq!(
            [package::too_new_glibc(&package)?, package::too_new_glibc(&witness)?],
            [None, None]
        );
    }
    let about = output("rpm", &["-qpl", "--scripts", &witness.to_string_lossy()], None)?;
    ensure!(
        about.contains("/usr/sbin/wolfpack-witness") && about.contains("postuninstall"),
        "{about}"
    );
    let package = package.display().to_string();
    let ask = |what: &str| output("rpm", &["-qp", what, &package], None);
    let files = ask("--list")?;
    for file in [
        "/usr/sbin/wolfpackd",
        "/usr/lib/systemd/system/wolfpack-guard.service",
        "/usr/lib/udev/rules.d/",
        "/usr/share/man/man1/wolfpack.1.gz",
        "/usr/lib/wolfpack/wolfpack-demo",
        "/etc/needrestart/conf.d/wolfpack.conf",
    ] {
        ensure!(files.contains(file), "{file} is missing:\n{files}");
    }
    // The package with udev has another name on SUSE.
    let requires = ask("--requires")?;
    ensure!(requires.contains("(systemd-udev or udev)"), "{requires}");
    let scripts = ask("--scripts")?;
    ensure!(scripts.contains("systemctl --quiet stop wolfpack-guard"), "{scripts}");
    let tree = dir.path().join("root").display().to_string();
    let install = ["--root", &tree, "-i", "--nodeps", "--noscripts", "--ignorearch", &package];
    output("rpm", &install, None)?;
    let installed = format!("{tree}/usr/bin/wolfpack");
    ensure!(output(&installed, &["--version"], None)?.contains("wolfpack"));
    Ok(())
}

//! The tree of the Debian package as an RPM, by `rpmbuild` (Debian's package `rpm` has it). The scripts are
//! the same; only how they are told what happens differs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{Stage, epoch};
use crate::step::output;

/// What the programs start (SUSE has udev in a package of that name). What they are linked with `rpmbuild` finds
/// itself.
const REQUIRES: &str = "nftables, systemd, (systemd-udev or udev), util-linux";

/// Packs a tree into a directory; the package's path.
///
/// # Errors
/// A tool is missing or fails.
pub(super) fn pack(stage: &Stage<'_>, work: &Path, to: &Path) -> Result<PathBuf> {
    let spec = work.join("wolfpack.spec");
    fs::write(&spec, text(stage)?)?;
    let built = work.join("rpms");
    let define = |name: &str, value: &str| ["--define".to_owned(), format!("{name} {value}")];
    let arguments = [
        define("_topdir", &work.join("top").display().to_string()),
        define("_rpmdir", &built.display().to_string()),
        define("_build_name_fmt", "%%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm"),
        define("_build_id_links", "none"),
        // Programs are stripped, pages packed already.
        define("__os_install_post", "%{nil}"),
        define("debug_package", "%{nil}"),
        define("_buildhost", "wolfpack"),
        define("use_source_date_epoch_as_buildtime", "1"),
        define("clamp_mtime_to_source_date_epoch", "1"),
    ]
    .concat();
    let time = format!("SOURCE_DATE_EPOCH={}", epoch(stage.sources));
    let spec = spec.display().to_string();
    let mut all = vec![time.as_str(), "rpmbuild", "--quiet", "-bb"];
    all.extend(arguments.iter().map(String::as_str));
    all.push(&spec);
    output("env", &all).context("'rpmbuild' is in the package rpm")?;
    let made = fs::read_dir(&built)?.next().context("rpmbuild has made nothing")??.path();
    let package = to.join(made.file_name().context("a package without a name")?);
    fs::copy(&made, &package)?;
    Ok(package)
}

fn text(stage: &Stage<'_>) -> Result<String> {
    let script = |name: &str| fs::read_to_string(stage.sources.join("systemd/package").join(name));
    let (postinst, prerm) = (script("postinst")?, script("prerm")?);
    let files = output(
        "sh",
        &[
            "-c",
            "cd \"$1\" && find . ! -type d -printf '/%P\\n' | LC_ALL=C sort",
            "sh",
            &stage.tree.display().to_string(),
        ],
    )?;
    // Kept as the administrator has it.
    let config = |line: &str| if line.starts_with("/etc/") { "%config(noreplace) " } else { "" };
    let files: String = files.lines().map(|line| format!("{}{line}\n", config(line))).collect();
    let (version, tree) = (env!("CARGO_PKG_VERSION"), stage.tree.display());
    Ok(format!(
        "Name: wolfpack\nVersion: {version}\nRelease: 1\nSummary: Failover cluster\n\
         License: Apache-2.0 OR MIT\nRequires: {REQUIRES}\nAutoReqProv: yes\n\n\
         %description\nTwo or more machines look after each other: when one dies, what it ran comes up on \
         another, once,\nand never twice at the same time. Begin with 'wolfpack cluster create'.\n\n\
         %install\ncp -a '{tree}/.' %{{buildroot}}/\n\n\
         %post\nif [ \"$1\" = 1 ]; then set -- configure ''; else set -- configure former; fi\n{postinst}\n\
         %preun\nif [ \"$1\" = 0 ]; then set -- remove; else set -- upgrade; fi\n{prerm}\n\
         %files\n%dir /etc/wolfpack\n%dir /usr/lib/wolfpack\n%dir /usr/lib/wolfpack/resources\n{files}"
    ))
}

//! The tree of the Debian package as an RPM, by `rpmbuild` (Debian's package `rpm` has it). The scripts are
//! the same; only how they are told what happens differs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{Stage, epoch};
use crate::step::output;

/// That of RHEL 9.
const GLIBC_MINOR_MAX: u32 = 34;

pub(super) struct Spec {
    name: &'static str,
    summary: &'static str,
    /// What the programs start. `rpmbuild` itself finds what they are linked with.
    requires: &'static str,
    scripts: &'static str,
    directories: &'static str,
}

pub(super) const NODE: Spec = Spec {
    name: "wolfpack",
    summary: "Failover cluster",
    // SUSE has udev in a package of that name.
    requires: "nftables, systemd, (systemd-udev or udev), util-linux",
    scripts: "systemd/package",
    directories: "%dir /etc/wolfpack\n%dir /usr/lib/wolfpack\n%dir /usr/lib/wolfpack/resources\n",
};

pub(super) const WITNESS: Spec = Spec {
    name: super::witness::NAME,
    summary: "Witness for Wolfpack clusters",
    requires: "systemd",
    scripts: "crates/witness/package",
    directories: "",
};

/// The version of glibc that an RPM needs, if RHEL 9 does not have that.
///
/// # Errors
/// `rpm` cannot read it.
pub fn too_new_glibc(package: &Path) -> Result<Option<String>> {
    let requires = output("rpm", &["-qp", "--requires", &package.to_string_lossy()])?;
    let minors = requires
        .split("(GLIBC_2.")
        .skip(1)
        .filter_map(|rest| rest.split(['.', ')']).next()?.parse::<u32>().ok());
    let newest = minors.max().context("it names no version of glibc")?;
    Ok((newest > GLIBC_MINOR_MAX).then(|| format!("2.{newest}")))
}

/// Packs a tree into a directory; the package's path.
///
/// # Errors
/// A tool is missing or fails.
pub(super) fn pack(stage: &Stage<'_>, of: &Spec, work: &Path, to: &Path) -> Result<PathBuf> {
    let spec = work.join("wolfpack.spec");
    fs::write(&spec, text(stage, of)?)?;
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

fn text(stage: &Stage<'_>, of: &Spec) -> Result<String> {
    let Spec { name, summary, requires, scripts, directories } = of;
    let script = |name: &str| fs::read_to_string(stage.sources.join(scripts).join(name));
    let (postinst, prerm, postrm) = (script("postinst")?, script("prerm")?, script("postrm")?);
    // The witness has none.
    let preinst = script("preinst").unwrap_or_default();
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
        "Name: {name}\nVersion: {version}\nRelease: 1\nSummary: {summary}\n\
         License: Apache-2.0 OR MIT\nRequires: {requires}\nAutoReqProv: yes\n\n\
         %description\n{summary}. Begin with '{name} --help'.\n\n\
         %install\ncp -a '{tree}/.' %{{buildroot}}/\n\n\
         %pre\nif [ \"$1\" = 1 ]; then set -- install; else set -- upgrade; fi\n{preinst}\n\
         %post\nif [ \"$1\" = 1 ]; then set -- configure ''; else set -- configure former; fi\n{postinst}\n\
         %preun\nif [ \"$1\" = 0 ]; then set -- remove; else set -- upgrade; fi\n{prerm}\n\
         %postun\nset -- remove\n{postrm}\n\
         %files\n{directories}{files}"
    ))
}

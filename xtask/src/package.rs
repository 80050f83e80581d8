//! Packs programs, units, rules and manual pages into the Debian package, or into an RPM ([`rpm`]).
//! Used by `cargo xtask package` and by the scenarios that install it. The same programs give the
//! same bytes, wherever and whenever they are packed.

mod bill;
mod manual;
mod rpm;
mod witness;

pub use bill::PROGRAMS as CRATES;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

pub use self::rpm::too_new_glibc;
pub use self::witness::build_witness_rpm;
use crate::step::{git, output};

/// What the programs are linked with or start, beside the C library. `ip` is not needed, and util-linux is essential.
const DEPENDS: &str = "libgcc-s1, libiscsi7, libpam0g, nftables, systemd, udev";
const RECOMMENDS: &str =
    "iproute2, lvm2, e2fsprogs, rsync, iputils-ping, bash-completion, ca-certificates";
const SUGGESTS: &str = "drbd-utils, tgt, fence-agents, open-iscsi, multipath-tools, nfs-kernel-server, samba, \
     bind9-dnsutils, conntrack, libvirt-daemon-system, python3";

/// What the control file of a package has, beside what all have.
struct About {
    name: &'static str,
    /// Beside the C library.
    depends: &'static str,
    /// `Recommends:` and the like, and at last the description.
    fields: String,
    /// Where its scripts are in the repository.
    scripts: &'static str,
    conffiles: &'static [&'static str],
    /// None: that of this machine.
    architecture: Option<&'static str>,
}

const DESCRIPTION: &str = "\
Description: failover cluster
 Two or more machines look after each other: when one dies, what it ran (a disk,
 an address, an application) comes up on another, once, and never twice at the
 same time. Begin with 'wolfpack cluster create'.
";

const COPYRIGHT: &str = "\
Wolfpack is licensed under Apache-2.0 or MIT, at your option.
The scripts and styles of the manual's site come with mdBook (MPL-2.0), and name their own licences.
On Debian, the text of Apache-2.0 is in /usr/share/common-licenses/Apache-2.0.
The text of the MIT licence follows.
";

/// What the manual page of the service has beside its `--help`.
const SERVICE: &str = "\
## Use
systemd runs it as `wolfpackd.service`. `wolfpack cluster create` and `wolfpack node join` enable that unit.
When it is stopped, the node leaves the cluster: its groups move to other nodes first.
## Signals
| signal | effect |
|---|---|
| SIGTERM, SIGINT | leave the cluster |
| SIGHUP | read the cluster key again |
## Files
| file | content |
|---|---|
| `/etc/wolfpack/wolfpack.toml` | configuration: wolfpack.toml(5) |
| `/etc/wolfpack/joined.toml` | nodes that joined later; maintained by the service |
| `/var/lib/wolfpack` | database, events and node key |
| `/run/wolfpack/api.sock` | local API, used by wolfpack(1) |
";

/// Keeps updates of other packages from restarting the cluster's services.
const NEEDRESTART: &str = "etc/needrestart/conf.d/wolfpack.conf";
/// Who may log in to the Cluster API by a password. Distributions have different files to include.
const PAM: &str = "etc/pam.d/wolfpack";

/// What works with the Cluster API, and its place among the examples.
const EXAMPLES: [(&str, &str); 2] = [
    ("examples/monitoring/wolfpack.rules.yml", "wolfpack.rules.yml"),
    ("examples/monitoring/wolfpack.grafana.json", "wolfpack.grafana.json"),
];

/// How the package is packed: quickly for a test, small for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Packing {
    Quick,
    Small,
}

/// What a package is made of.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// The repository that the programs were built from: its units, rules and pages.
    pub sources: &'a Path,
    /// The directory of the programs.
    pub programs: &'a Path,
}

/// A tree that becomes the package's.
struct Stage<'a> {
    tree: PathBuf,
    sources: &'a Path,
}

impl Stage<'_> {
    fn place(&self, path: &str) -> Result<PathBuf> {
        let to = self.tree.join(path);
        fs::create_dir_all(to.parent().context("a path below a directory")?)?;
        Ok(to)
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
        let to = self.place(path)?;
        fs::write(&to, content).with_context(|| to.display().to_string())?;
        Ok(fs::set_permissions(&to, fs::Permissions::from_mode(mode))?)
    }

    fn copy(&self, from: &Path, path: &str, mode: u32) -> Result<()> {
        let content = fs::read(from).with_context(|| from.display().to_string())?;
        self.write(path, content, mode)
    }

    /// A program without what only a debugger reads.
    fn program(&self, from: &Path, dir: &str) -> Result<()> {
        let name = from.file_name().and_then(|n| n.to_str()).context("a program without a name")?;
        let path = format!("{dir}/{name}");
        self.copy(from, &path, 0o755)?;
        let to = self.tree.join(path);
        let stripped = Command::new("strip").arg("--strip-unneeded").arg(&to).status();
        ensure!(stripped.is_ok_and(|s| s.success()), "strip failed on {}", to.display());
        Ok(())
    }

    /// What `dpkg --verify` compares with.
    fn sums(&self) -> Result<()> {
        let script = "cd \"$1\" && find . -type f ! -path './DEBIAN/*' -printf '%P\\0' | LC_ALL=C sort -z | \
                      xargs -0 md5sum > DEBIAN/md5sums";
        output("sh", &["-c", script, "sh", &self.tree.display().to_string()]).map(drop)
    }

    /// Every file of a directory of the repository with this extension.
    fn all(&self, from: &str, extension: &str, to: &str) -> Result<()> {
        for entry in fs::read_dir(self.sources.join(from))? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == extension) {
                let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
                self.copy(&path, &format!("{to}/{name}"), 0o644)?;
            }
        }
        Ok(())
    }

    /// A directory of the repository with all below it, but without what Python has cached there.
    fn directory(&self, from: &str, to: &str) -> Result<()> {
        for entry in fs::read_dir(self.sources.join(from))? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            if path.is_file() {
                self.copy(&path, &format!("{to}/{name}"), 0o644)?;
            } else if name != "__pycache__" {
                self.directory(&format!("{from}/{name}"), &format!("{to}/{name}"))?;
            }
        }
        Ok(())
    }

    /// Manual pages and completions, as the command itself describes them.
    fn manual(&self, cli: &Path, work: &Path) -> Result<()> {
        let made = work.join("generated");
        let mut generate = Command::new(cli);
        generate.arg("generate").arg(&made).stdout(Stdio::null());
        ensure!(generate.status()?.success(), "'wolfpack generate' failed");
        for entry in fs::read_dir(&made)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default().to_owned();
            let place = match path.extension().and_then(|e| e.to_str()) {
                Some("1") => format!("usr/share/man/man1/{name}"),
                Some("bash") => "usr/share/bash-completion/completions/wolfpack".into(),
                Some("fish") => format!("usr/share/fish/vendor_completions.d/{name}"),
                None if name == "_wolfpack" => "usr/share/zsh/vendor-completions/_wolfpack".into(),
                // For shells that Debian does not have.
                _ => continue,
            };
            self.copy(&path, &place, 0o644)?;
            if place.ends_with(".1") {
                self.pack(&place)?;
            }
        }
        Ok(())
    }

    /// The pages of the file and the program that have no commands of their own.
    fn more_manual(&self, programs: &Path) -> Result<()> {
        let help = |name: &str| output(&programs.join(name).display().to_string(), &["--help"]);
        let service = format!("```\n{}```\n{SERVICE}", help("wolfpackd")?);
        let page = |name: &str| fs::read_to_string(self.sources.join("docs").join(name));
        let api = format!("```\n{}```\n{}", help("wolfpack-api")?, page("api.md")?);
        let mirror = help("wolfpack-mirror")?;
        let mirror = format!("```\n{mirror}```\n{}", page("mirror.md")?);
        let monitor = format!("```\n{}```\n", help("wolfpack-resmon")?);
        let notify = format!("```\n{}```\n{}", help("wolfpack-notify")?, page("notifications.md")?);
        let jobs = format!("```\n{}```\n{}", help("wolfpack-jobs")?, page("roles.md")?);
        let keys = page("configuration.md")?;
        for (name, section, about, text) in [
            ("wolfpackd", 8, "cluster service of a Wolfpack node", service),
            ("wolfpack-api", 8, "Cluster API of a Wolfpack node", api),
            ("wolfpack-guests", 8, "virtual machines of Wolfpack", page("virtual-machines.md")?),
            ("wolfpack-jobs", 8, "roles and updates of a Wolfpack cluster", jobs),
            ("wolfpack-mirror", 8, "mirrored disks of a Wolfpack node", mirror),
            ("wolfpack-files", 8, "files that follow their group", page("files.md")?),
            ("wolfpack-notify", 8, "notifications of a Wolfpack cluster", notify),
            ("wolfpack-probe", 8, "health checks of Wolfpack", page("resources/checks.md")?),
            ("wolfpack-rehearsal", 8, "rehearsals of failovers", page("rehearsal.md")?),
            ("wolfpack-replica", 8, "replicated databases of Wolfpack", page("replication.md")?),
            ("wolfpack-resmon", 8, "guard and resource monitors of a Wolfpack node", monitor),
            ("wolfpack.toml", 5, "configuration of a Wolfpack node", keys),
        ] {
            let place = format!("usr/share/man/man{section}/{name}.{section}");
            let page = manual::page(manual::Title { name, section, about }, &text);
            self.write(&place, page, 0o644)?;
            self.pack(&place)?;
        }
        Ok(())
    }

    /// Licences and changelog, also under the names that Debian's policy requires.
    fn notices(&self, doc: &str) -> Result<()> {
        for file in ["CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"] {
            self.copy(&self.sources.join(file), &format!("{doc}/{file}"), 0o644)?;
        }
        let mit = fs::read_to_string(self.sources.join("LICENSE-MIT"))?;
        self.write(&format!("{doc}/copyright"), format!("{COPYRIGHT}\n{mit}"), 0o644)?;
        let changelog = format!("{doc}/changelog");
        self.copy(&self.sources.join("CHANGELOG.md"), &changelog, 0o644)?;
        self.pack(&changelog)
    }

    fn pack(&self, place: &str) -> Result<()> {
        output("gzip", &["-9n", &self.tree.join(place).display().to_string()]).map(drop)
    }
}

/// Kilobytes of all files below a directory (what they take on a disk depends on the disk).
fn kilobytes(dir: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let about = entry.metadata()?;
        sum += if about.is_dir() { kilobytes(&entry.path())? } else { about.len().div_ceil(1024) };
    }
    Ok(sum)
}

/// The time that everything in a package has: that of the commit.
fn epoch(sources: &Path) -> String {
    let sources = sources.display().to_string();
    let asked = git(&["-C", &sources, "log", "-1", "--format=%ct"]);
    asked.map_or_else(|_| "0".to_owned(), |time| time.trim().to_owned())
}

/// Builds the Debian package into a directory; its path.
///
/// # Errors
/// A program or file is missing, or a tool fails.
pub fn build(parts: Parts<'_>, to: &Path, packing: Packing) -> Result<PathBuf> {
    let work = work_dir(to)?;
    let stage = Stage { tree: work.join("root"), sources: parts.sources };
    fill(&stage, parts.programs, &work, packing)?;
    stage.copy(&parts.sources.join("systemd/wolfpack.pam"), PAM, 0o644)?;
    let fields = format!("Recommends: {RECOMMENDS}\nSuggests: {SUGGESTS}\n{DESCRIPTION}");
    let (scripts, conffiles) = ("systemd/package", &[NEEDRESTART, PAM][..]);
    let about = About {
        name: "wolfpack",
        depends: DEPENDS,
        fields,
        scripts,
        conffiles,
        architecture: None,
    };
    let package = debian(&stage, to, packing, &about)?;
    fs::remove_dir_all(&work)?;
    Ok(package)
}

/// Builds the package of the witness for clusters elsewhere into a directory; its path.
///
/// # Errors
/// As [`build`].
pub fn build_witness(parts: Parts<'_>, to: &Path, packing: Packing) -> Result<PathBuf> {
    let work = work_dir(to)?;
    let stage = Stage { tree: work.join("root"), sources: parts.sources };
    witness::fill(&stage, &parts.programs.join(witness::NAME))?;
    let package = debian(&stage, to, packing, &witness::about())?;
    fs::remove_dir_all(&work)?;
    Ok(package)
}

/// The same for arm64: `foreign` is the program for it, stripped, and `own` the one that runs here and says its help.
///
/// # Errors
/// As [`build`].
pub fn build_arm64_witness(
    sources: &Path,
    own: &Path,
    foreign: &Path,
    to: &Path,
    packing: Packing,
) -> Result<PathBuf> {
    let work = work_dir(to)?;
    let stage = Stage { tree: work.join("root"), sources };
    witness::fill(&stage, own)?;
    stage.copy(foreign, &format!("usr/sbin/{}", witness::NAME), 0o755)?;
    let about = About { architecture: Some("arm64"), ..witness::about() };
    let package = debian(&stage, to, packing, &about)?;
    fs::remove_dir_all(&work)?;
    Ok(package)
}

/// Builds the RPM into a directory; its path. The programs must be built without userspace iSCSI, whose
/// library has another name in every distribution.
///
/// # Errors
/// As [`build`]; `rpmbuild` is missing.
pub fn build_rpm(parts: Parts<'_>, to: &Path, packing: Packing) -> Result<PathBuf> {
    let work = work_dir(to)?;
    let stage = Stage { tree: work.join("root"), sources: parts.sources };
    fill(&stage, parts.programs, &work, packing)?;
    stage.copy(&parts.sources.join("systemd/wolfpack.rpm.pam"), PAM, 0o644)?;
    let package = rpm::pack(&stage, &rpm::NODE, &work, to)?;
    fs::remove_dir_all(&work)?;
    Ok(package)
}

fn work_dir(to: &Path) -> Result<PathBuf> {
    let work = to.join("package.work");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    Ok(work)
}

/// Everything that is installed.
fn fill(stage: &Stage<'_>, programs: &Path, work: &Path, packing: Packing) -> Result<()> {
    for name in [
        "wolfpackd",
        "wolfpack-resmon",
        "wolfpack-api",
        "wolfpack-guests",
        "wolfpack-jobs",
        "wolfpack-login",
        "wolfpack-mirror",
        "wolfpack-notify",
        "wolfpack-probe",
        "wolfpack-rehearsal",
        "wolfpack-files",
        "wolfpack-replica",
    ] {
        stage.program(&programs.join(name), "usr/sbin")?;
    }
    stage.program(&programs.join("wolfpack"), "usr/bin")?;
    let podman = stage.sources.join("crates/jobs/src/scripts/podman.py");
    stage.copy(&podman, "usr/lib/wolfpack/podman", 0o755)?;
    stage.all("systemd", "service", "usr/lib/systemd/system")?;
    // They run beside the service and wait until they are switched on: nobody enables them.
    for unit in [
        "wolfpack-api.service",
        "wolfpack-files.service",
        "wolfpack-jobs.service",
        "wolfpack-notify.service",
        "wolfpack-rehearsal.service",
        "wolfpack-sentry.service",
    ] {
        let wants = format!("usr/lib/systemd/system/wolfpackd.service.wants/{unit}");
        symlink(format!("../{unit}"), stage.place(&wants)?)?;
    }
    for with in ["wolfpackd", "libvirtd"] {
        let wants = format!("usr/lib/systemd/system/{with}.service.wants/wolfpack-guests.service");
        symlink("../wolfpack-guests.service", stage.place(&wants)?)?;
    }
    stage.all("systemd", "socket", "usr/lib/systemd/system")?;
    stage.all("systemd", "slice", "usr/lib/systemd/system")?;
    stage.all("systemd", "timer", "usr/lib/systemd/system")?;
    stage.all("systemd", "catalog", "usr/lib/systemd/catalog")?;
    stage.all("udev", "rules", "usr/lib/udev/rules.d")?;
    stage.all("roles", "toml", "usr/share/wolfpack/roles")?;
    // The demo has all programs beside it, as a build has.
    stage.program(&programs.join("wolfpack-demo-app"), "usr/lib/wolfpack")?;
    stage.program(&programs.join("wolfpack-demo"), "usr/lib/wolfpack")?;
    for (name, dir) in [("wolfpackd", "sbin"), ("wolfpack-resmon", "sbin"), ("wolfpack", "bin")] {
        symlink(format!("../../{dir}/{name}"), stage.place(&format!("usr/lib/wolfpack/{name}"))?)?;
    }
    let systemd = stage.sources.join("systemd");
    stage.copy(&systemd.join("wolfpack.tmpfiles"), "usr/lib/tmpfiles.d/wolfpack.conf", 0o644)?;
    stage.copy(&systemd.join("wolfpack.sysusers"), "usr/lib/sysusers.d/wolfpack.conf", 0o644)?;
    let preset = "usr/lib/systemd/system-preset/50-wolfpack.preset";
    stage.copy(&systemd.join("wolfpack.preset"), preset, 0o644)?;
    stage.copy(&systemd.join("wolfpack.needrestart.conf"), NEEDRESTART, 0o644)?;
    stage.manual(&programs.join("wolfpack"), work)?;
    stage.more_manual(programs)?;
    let doc = "usr/share/doc/wolfpack";
    stage.notices(doc)?;
    let manual = work.join("site");
    crate::site::build(stage.sources, &manual)?;
    for form in ["html", "markdown"] {
        stage.directory(&manual.join(form).to_string_lossy(), &format!("{doc}/{form}"))?;
    }
    stage.copy(
        &stage.sources.join("systemd/package/wolfpack.toml"),
        &format!("{doc}/examples/wolfpack.toml"),
        0o644,
    )?;
    for (from, to) in EXAMPLES {
        stage.copy(&stage.sources.join(from), &format!("{doc}/examples/{to}"), 0o644)?;
    }
    stage.directory("examples/ansible", &format!("{doc}/examples/ansible"))?;
    for_developers(stage, doc)?;
    // For plug-ins, and for the files that 'cluster create' and 'node join' write.
    for dir in ["usr/lib/wolfpack/resources", "etc/wolfpack"] {
        fs::create_dir_all(stage.tree.join(dir))?;
    }
    if packing == Packing::Small {
        let bill = bill::of_materials(stage.sources)?;
        stage.write(&format!("{doc}/sbom.cdx.json"), bill, 0o644)?;
    }
    Ok(())
}

/// What plug-ins and clients are written with, at the paths that the manual names.
fn for_developers(stage: &Stage<'_>, doc: &str) -> Result<()> {
    stage.all("crates/plugin/include", "h", "usr/include")?;
    stage.all("crates/plugin/include", "h", &format!("{doc}/resource/include"))?;
    stage.all("crates/plugin/src", "rs", &format!("{doc}/resource/sdk/src"))?;
    for (dir, extension) in [
        ("examples/clients", "c"),
        ("examples/clients", "py"),
        ("examples/plugins", "c"),
        ("examples/providers", "sh"),
        ("examples/witness", "py"),
        ("examples/plugins/flag-file/src", "rs"),
    ] {
        stage.all(dir, extension, &format!("{doc}/{dir}"))?;
    }
    // Those of the repository are parts of its workspace.
    let version = env!("CARGO_PKG_VERSION");
    let manifest = |name| {
        format!("[package]\nname = \"{name}\"\nversion = \"{version}\"\nedition = \"2024\"\n")
    };
    stage.write(&format!("{doc}/resource/sdk/Cargo.toml"), manifest("wolfpack-plugin"), 0o644)?;
    let example = format!(
        "{}\n[lib]\ncrate-type = [\"cdylib\"]\n\n[dependencies]\nwolfpack-plugin.path = \"/{doc}/resource/sdk\"\n",
        manifest("flag-file")
    );
    stage.write(&format!("{doc}/examples/plugins/flag-file/Cargo.toml"), example, 0o644)
}

fn debian(stage: &Stage<'_>, to: &Path, packing: Packing, about: &About) -> Result<PathBuf> {
    let About { name, depends, fields, scripts, conffiles, architecture } = about;
    for script in ["preinst", "postinst", "prerm", "postrm"] {
        let from = stage.sources.join(scripts).join(script);
        if script != "preinst" || from.exists() {
            stage.copy(&from, &format!("DEBIAN/{script}"), 0o755)?;
        }
    }
    let own = output("dpkg", &["--print-architecture"])?;
    let (architecture, version) =
        (architecture.unwrap_or_else(|| own.trim()), env!("CARGO_PKG_VERSION"));
    let size = kilobytes(&stage.tree)?;
    // Programs that are linked on Debian 13 do not start on Debian 12.
    let libc = output("getconf", &["GNU_LIBC_VERSION"])?;
    let libc = libc.trim().trim_start_matches("glibc ");
    let control = format!(
        "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: Wolfpack developers <wolfpack@example.org>\nInstalled-Size: {size}\n\
         Section: admin\nPriority: optional\nDepends: libc6 (>= {libc}), {depends}\n{fields}"
    );
    stage.write("DEBIAN/control", control, 0o644)?;
    if !conffiles.is_empty() {
        let files: String = conffiles.iter().map(|file| format!("/{file}\n")).collect();
        stage.write("DEBIAN/conffiles", files, 0o644)?;
    }
    stage.sums()?;
    let package = to.join(format!("{name}_{version}_{architecture}.deb"));
    let pack = if packing == Packing::Quick { "-Znone" } else { "-Zxz" };
    let (tree, file) = (stage.tree.display().to_string(), package.display().to_string());
    let time = format!("SOURCE_DATE_EPOCH={}", epoch(stage.sources));
    let packer = ["dpkg-deb", "--root-owner-group", pack, "--build", &tree, &file];
    output("env", &[&[time.as_str()], &packer[..]].concat())?;
    Ok(package)
}

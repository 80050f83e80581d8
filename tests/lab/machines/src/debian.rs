//! The releases of Debian that labs run, and how a root file system is made of one.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use wolfpack_lab::netns::{output, run};

/// `12` or `13`: the release for scenarios that name none.
const VARIABLE: &str = "WOLFPACK_DEBIAN";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Debian {
    Twelve,
    Thirteen,
}

impl Debian {
    /// The oldest release that can run programs which were linked to this host's C library.
    #[must_use]
    pub fn oldest() -> Self {
        let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        if release.contains("VERSION_CODENAME=bookworm") { Self::Twelve } else { Self::Thirteen }
    }

    /// The release that the environment names, or the host's.
    pub(crate) fn usual() -> Result<Self> {
        Self::named_or(Self::oldest())
    }

    /// For scenarios that are for both releases: the one that the environment names, or that of this
    /// [round](xtask::turn).
    ///
    /// # Errors
    /// The environment names an unknown release.
    pub fn in_turn() -> Result<Self> {
        Self::named_or(if xtask::turn::round()?.is_multiple_of(2) {
            Self::Thirteen
        } else {
            Self::oldest()
        })
    }

    fn named_or(otherwise: Self) -> Result<Self> {
        match std::env::var(VARIABLE).as_deref() {
            Ok("12") => Ok(Self::Twelve),
            Ok("13") => Ok(Self::Thirteen),
            Ok(other) => bail!("{VARIABLE} is '{other}', and must be 12 or 13"),
            Err(_) => Ok(otherwise),
        }
    }

    #[must_use]
    pub const fn codename(self) -> &'static str {
        match self {
            Self::Twelve => "bookworm",
            Self::Thirteen => "trixie",
        }
    }

    /// Makes a root file system, by way of the mirror and proxies of the host's apt. `options` are mmdebstrap's.
    pub(crate) fn bootstrap(self, root: &Path, packages: &[&str], options: &[&str]) -> Result<()> {
        let (include, root) = (format!("--include={}", packages.join(",")), root.to_string_lossy());
        let mut args =
            vec!["-q", "--mode=root", "--variant=minbase", "--dpkgopt=force-unsafe-io", &include];
        let proxies = output("apt-config", &["dump", "--format", "%f \"%v\";%n", "Acquire"], None)?;
        let proxies: Vec<String> = proxies
            .lines()
            .filter(|l| l.contains("::Proxy") && !l.contains("\"\""))
            .map(|l| format!("--aptopt={l}"))
            .collect();
        args.extend(proxies.iter().map(String::as_str));
        args.extend(options);
        args.extend([self.codename(), &root]);
        let (name, main) = (self.codename(), mirror("Debian", "debian")?);
        let security = mirror("Debian-Security", "debian-security")?;
        let sources =
            [format!("deb {main} {name} main"), format!("deb {security} {name}-security main")];
        args.extend(sources.iter().map(String::as_str));
        run("mmdebstrap", &args, None).context("making the machines' root file system")
    }
}

/// The host's mirror of the archive with this label, or else Debian's own.
fn mirror(label: &str, archive: &str) -> Result<String> {
    let label = format!("Label: {label}");
    let known = output("apt-get", &["indextargets", "--format=$(REPO_URI)", &label], None)?;
    let found = known.lines().find(|uri| uri.starts_with("http"));
    Ok(found.map_or_else(|| format!("http://deb.debian.org/{archive}"), String::from))
}

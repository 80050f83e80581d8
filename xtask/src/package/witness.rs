//! The package of `wolfpack-witness`: one program for any machine, which needs the C library alone.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{About, Parts, Stage, manual, rpm, work_dir};
use crate::step::output;

pub(super) const NAME: &str = "wolfpack-witness";
const FROM: &str = "crates/witness/package";

const FIELDS: &str = "\
Description: witness for Wolfpack clusters
 The third vote of failover clusters whose machines share no disk. Runs on any
 small machine that their nodes can reach. Begin with 'wolfpack-witness invite'.
";

pub(super) fn about() -> About {
    About {
        name: NAME,
        depends: "libgcc-s1",
        fields: FIELDS.into(),
        scripts: FROM,
        conffiles: &[],
        architecture: None,
    }
}

/// Everything that is installed.
pub(super) fn fill(stage: &Stage<'_>, program: &Path) -> Result<()> {
    stage.program(program, "usr/sbin")?;
    let from = stage.sources.join(FROM);
    let unit = "wolfpack-witness.service";
    stage.copy(&from.join(unit), &format!("usr/lib/systemd/system/{unit}"), 0o644)?;
    let users = "usr/lib/sysusers.d/wolfpack-witness.conf";
    stage.copy(&from.join("wolfpack-witness.sysusers"), users, 0o644)?;
    let page = std::fs::read_to_string(stage.sources.join("docs/witness.md"))?;
    let help = output(&program.display().to_string(), &["--help"])?;
    let title = manual::Title { name: NAME, section: 8, about: "witness for Wolfpack clusters" };
    let place = format!("usr/share/man/man8/{NAME}.8");
    let text = format!("```\n{help}```\n{page}");
    stage.write(&place, manual::page(title, &text), 0o644)?;
    stage.pack(&place)?;
    stage.notices(&format!("usr/share/doc/{NAME}"))
}

/// Builds its RPM into a directory, and returns the path.
///
/// # Errors
/// The program or `rpmbuild` is missing.
pub fn build_witness_rpm(parts: Parts<'_>, to: &Path) -> Result<PathBuf> {
    let work = work_dir(to)?;
    let stage = Stage { tree: work.join("root"), sources: parts.sources };
    fill(&stage, &parts.programs.join(NAME))?;
    let package = rpm::pack(&stage, &rpm::WITNESS, &work, to)?;
    std::fs::remove_dir_all(&work)?;
    Ok(package)
}

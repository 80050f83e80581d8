//! The steps of `wolfpack role create` and `remove` that need libvirt. The job's values are in the environment,
//! and facts for the job go to the standard output.

mod describe;
mod move_in;
mod move_out;
mod trial;

use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use wolfpack_host::{Program, replace_file};
use wolfpack_kinds::domain::Domain;

use crate::packed::Packed;
use crate::state::KEPT;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Task {
    Describe,
    Try,
    Copy,
    Stop,
    CheckOut,
    CopyOut,
    GiveBack,
}

impl Task {
    pub(crate) fn run(self, run_dir: &Path) -> Result<()> {
        let as_problem = |e: Error| fact("problem guest", &format!("{e:#}"));
        match self {
            Self::Describe => describe::run().unwrap_or_else(as_problem),
            Self::Try => trial::run().unwrap_or_else(as_problem),
            Self::Copy => move_in::copy()?,
            Self::Stop => move_in::stop()?,
            Self::CheckOut => move_out::check(run_dir)?,
            Self::CopyOut => move_out::copy(run_dir)?,
            Self::GiveBack => move_out::give_back(run_dir)?,
        }
        Ok(())
    }
}

fn value(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// The guest as it was before it moved in.
fn original() -> Result<Domain> {
    Domain::parse(&value("domain")).map_err(Error::msg)
}

fn fact(name: &str, text: &str) {
    println!("fact {name}={}", text.replace(char::is_control, " "));
}

/// What `qemu-img` knows of an image.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct About {
    virtual_size: u64,
}

/// Fails unless an image and all below it can be read. A guest may have them open.
fn size(path: &str, format: &str) -> Result<u64> {
    let options = ["info", "-U", "--backing-chain", "--output=json", "-f", format, "--", path];
    let chain = Program::new("qemu-img").args(options).run().context("cannot read the image")?;
    Ok(serde_json::from_str::<Vec<About>>(&chain)?.first().map_or(0, |top| top.virtual_size))
}

fn convert(options: &[&str], from: &str, to: &str) -> Result<()> {
    let convert =
        Program::new("qemu-img").args(["convert", "-p"]).args(options).args(["--", from, to]);
    convert.with_progress().run().with_context(|| format!("cannot copy {from} to {to}"))?;
    Ok(Path::new(to)
        .ancestors()
        .take(2)
        .try_for_each(|path| std::fs::File::open(path)?.sync_all())?)
}

/// What libvirt gets back at the end of a job. It outlasts a power cut.
#[derive(Serialize, Deserialize)]
struct Plain {
    definition: String,
    snapshots: Option<Packed>,
    runs: bool,
    starts_at_boot: bool,
    /// Its power button was pressed.
    is_stopping: bool,
}

impl Plain {
    fn path() -> PathBuf {
        format!("{KEPT}/{}-{}.json", value("guest"), value("WOLFPACK_BEGAN")).into()
    }

    fn load() -> Result<Option<Self>> {
        Self::path()
            .exists()
            .then(|| Ok(serde_json::from_slice(&std::fs::read(Self::path())?)?))
            .transpose()
    }

    fn save(&self) -> Result<()> {
        std::fs::create_dir_all(KEPT)?;
        replace_file(&Self::path().with_extension("xml"), self.definition.as_bytes(), 0o600)?;
        Ok(replace_file(&Self::path(), &serde_json::to_vec(self)?, 0o600)?)
    }
}

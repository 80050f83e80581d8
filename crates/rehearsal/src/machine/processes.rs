//! What processes have open and mapped, from `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use wolfpack_host::Result;
use wolfpack_host::process::{Descriptor, field};

use super::files::name_of;

const PROCESSES_MAX: usize = 300;
/// Workers are alike, so only so many of each program are read.
const EACH_PROGRAM: usize = 3;
const DESCRIPTORS_MAX: usize = 512;
const DELETED: &str = " (deleted)";

pub(crate) struct Process {
    pub(crate) program: PathBuf,
    /// It has another root directory, so its paths and users are not this machine's.
    pub(crate) is_confined: bool,
    pub(crate) directory: PathBuf,
    /// These two are separated by zeros.
    pub(crate) arguments: String,
    pub(crate) environment: String,
    pub(crate) user: u32,
    pub(crate) memory_kib: u64,
    pub(crate) mapped: BTreeSet<PathBuf>,
    pub(crate) open: Vec<Descriptor>,
    pub(crate) sockets: BTreeSet<u64>,
}

/// The first number after a name, as in `/proc/meminfo`.
pub(crate) fn number(text: &str, name: &str) -> u64 {
    field(text, name).and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

fn undeleted(path: &Path) -> PathBuf {
    path.to_string_lossy().trim_end_matches(DELETED).into()
}

/// Some of these processes, which stand for all. Wolfpack's own are left out.
pub(crate) fn sample(pids: &[i32]) -> Result<Vec<Process>> {
    let mut by_program: BTreeMap<PathBuf, Vec<_>> = BTreeMap::new();
    for process in pids.iter().take(PROCESSES_MAX).copied().map(wolfpack_host::Process) {
        if let Some(program) = process.link("exe")? {
            by_program.entry(undeleted(&program)).or_default().push(process);
        }
    }
    by_program.retain(|program, _| !name_of(program).starts_with("wolfpack"));
    let read = by_program.iter().flat_map(|(program, all)| {
        all.iter().take(EACH_PROGRAM).filter_map(|&process| read(process, program).transpose())
    });
    read.collect()
}

/// None: the process has ended.
fn read(process: wolfpack_host::Process, program: &Path) -> Result<Option<Process>> {
    let status = process.text("status")?;
    let user = field(&status, "Uid:").and_then(|digits| digits.parse().ok());
    let (Some(user), Some(directory)) = (user, process.link("cwd")?) else { return Ok(None) };
    let mut open = process.descriptors(DESCRIPTORS_MAX)?;
    let sockets = BTreeSet::from_iter(open.iter().filter_map(|open| {
        open.target.to_str()?.strip_prefix("socket:[")?.trim_end_matches(']').parse().ok()
    }));
    open.retain(|open| open.target.is_absolute() && open.target == undeleted(&open.target));
    let mappings = process.mappings()?;
    Ok(Some(Process {
        program: program.into(),
        is_confined: process.is_confined()?,
        directory,
        arguments: process.text("cmdline")?,
        environment: process.text("environ")?,
        user,
        memory_kib: number(&status, "RssAnon:") + number(&status, "RssShmem:"),
        mapped: mappings.iter().filter(|m| !m.is_writable).map(|m| undeleted(&m.path)).collect(),
        open,
        sockets,
    }))
}

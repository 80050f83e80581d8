//! No resource starts while `wolfpack-files` replaces its group's files, so none sees half of a state.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_admin::files::{DIRECTORY, SWITCHING};
use wolfpack_admin::instances::is_instance;
use wolfpack_resource::kind::{Authority, Fault};
use wolfpack_types::monitor::OnlineMode;

const POLL: Duration = Duration::from_millis(20);

/// An instance may use the files of any group that needs it.
fn journal(state_dir: &Path, group: &str) -> Option<PathBuf> {
    let all = fs::read_dir(state_dir.join(DIRECTORY).join(SWITCHING)).ok()?.flatten();
    all.map(|entry| entry.path()).find(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        is_instance(group) || name.split_once('.').is_some_and(|(_, of)| of == group)
    })
}

pub(super) fn wait(
    state_dir: &Path,
    group: &str,
    mode: OnlineMode,
    authority: &dyn Authority,
) -> Result<(), Fault> {
    // What runs already has read its files.
    if mode == OnlineMode::Restore {
        return Ok(());
    }
    while let Some(journal) = journal(state_dir, group) {
        authority.wait(POLL).map_err(|over| {
            Fault(format!(
                "its files are replaced only in part ({over}); see 'journalctl -u wolfpack-files', or \
                 delete {} to start with them",
                journal.display()
            ))
        })?;
    }
    Ok(())
}

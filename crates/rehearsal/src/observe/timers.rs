//! The timers that work for an application without belonging to its group. A node that lacks one would
//! take the group, and never run the job.

use std::path::Path;

use anyhow::Result;

use super::Observer;
use super::paths::thing;
use crate::needs::{Kind, Thing};
use crate::text;

impl Observer<'_> {
    /// It follows the observation of the application's users and directories.
    pub(super) fn timers(&mut self) -> Result<()> {
        if self.subject.resources.is_empty() || !Path::new("/run/systemd/system").is_dir() {
            return Ok(());
        }
        for name in self.machine.units.running_timers()?.iter() {
            let timer = self.machine.units.get(name)?;
            // One with a start guard runs only on the owner, and moves.
            if timer.get("DropInPaths").contains("zz-wolfpack")
                || timer.get("Transient") == "yes"
                || self.machine.packages.owner_of(timer.get("FragmentPath").as_ref()).is_some()
            {
                continue;
            }
            let service = self.machine.units.get(&timer.get("Unit"))?;
            let user = Thing(Kind::User, service.get("User"));
            let settings = service.list(&["ExecStart", "WorkingDirectory"]).join(" ");
            let because = if self.found.wants.contains_key(&user) {
                format!("its job runs as {user}")
            } else if let Some(path) = text::paths(&settings).find(|p| self.is_own(p.as_ref())) {
                format!("its job uses {path}")
            } else {
                continue;
            };
            self.want(Thing(Kind::Unit, name.clone()), &[], false, &because);
        }
        Ok(())
    }

    /// Whether a path travels with the group, or is in a directory that the application was seen to use.
    fn is_own(&self, path: &Path) -> bool {
        let is_used = |top: &Path| self.found.wants.contains_key(&thing(Kind::Directory, top));
        // All programs share what is directly below the root.
        self.travels(path) || path.ancestors().any(|top| top.iter().count() > 2 && is_used(top))
    }
}

//! Lets a staged state in only if it passes the role's test, and the group still has the same owner.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::assignment::Assignment;
use crate::findings::without_quotations;
use crate::group::Surroundings;
use crate::manifest::Name;
use crate::replica::Gate;
use crate::sandbox::{Sandbox, Verdict};
use crate::schedules::View;

/// The staged files are refused, for the reason in this clause.
#[derive(Debug)]
pub(crate) struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "it keeps its last good ones, because the new ones {}", self.0)
    }
}

pub(crate) struct ClusterGate<'a> {
    around: &'a Surroundings,
    assignment: &'a Assignment,
    /// Why the role's test had no answer.
    pub(crate) untested: Option<String>,
}

/// Mount points that exist only for a test.
#[derive(Default)]
struct Temporary<'a>(Vec<&'a Path>);

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        for directory in &self.0 {
            // One that somebody has filled meanwhile is theirs.
            let _ = fs::remove_dir(directory);
        }
    }
}

impl<'a> ClusterGate<'a> {
    pub(crate) const fn new(around: &'a Surroundings, assignment: &'a Assignment) -> Self {
        Self { around, assignment, untested: None }
    }

    fn check_schedules(&self, stage: &Path, changed: &[&Name], removed: &[&Name]) -> Result<()> {
        let changed = BTreeSet::from_iter(changed.iter().map(|name| &***name));
        let removed = removed.iter().map(|name| &***name).collect();
        let view = View { layers: vec![stage, Path::new("/")], removed };
        if let Some(job) = view.unguarded(&|path| changed.contains(path))? {
            let remedy = job.remedy(&self.assignment.group);
            bail!(Refused(format!("would run {} on every node: {remedy}", job.name())));
        }
        Ok(())
    }
}

impl Gate for ClusterGate<'_> {
    fn test(&mut self, stage: &Path, changed: &[&Name], removed: &[&Name]) -> Result<()> {
        self.check_schedules(stage, changed, removed)?;
        let Some(test) = &self.assignment.test else { return Ok(()) };
        let roots = &self.assignment.scope.roots;
        let removed = Vec::from_iter(removed.iter().map(|name| &***name));
        let mut directories = BTreeSet::new();
        let mut temporary = Temporary::default();
        for root in roots.iter().filter(|root| changed.iter().any(|name| name.starts_with(root))) {
            let staged = crate::nofollow::below(stage, root);
            let is_directory = |path: &Path| path.symlink_metadata().is_ok_and(|a| a.is_dir());
            let mut places = root.ancestors().skip(usize::from(!is_directory(&staged)));
            let wanted = places.clone().next().unwrap_or(root);
            match places.find(|path| is_directory(path)) {
                Some(found) if !self.around.state_dir.starts_with(found) => {
                    directories.insert(found);
                }
                // An overlay cannot lie on a directory that contains the stage.
                _ if !wanted.exists() => {
                    let top = wanted.ancestors().take_while(|path| !path.exists()).last();
                    let top = top.unwrap_or(wanted);
                    fs::create_dir(top)?;
                    temporary.0.push(top);
                    directories.insert(top);
                }
                _ => {}
            }
        }
        let mut sandbox = Sandbox::new(test)?;
        for directory in &directories {
            if directory.ancestors().skip(1).all(|above| !directories.contains(above)) {
                sandbox.overlay(directory, stage, &removed)?;
            }
        }
        let verdict = sandbox.run(&roots.iter().cloned().collect(), &[]);
        match verdict.context("the new ones cannot be tested")? {
            Verdict::Passed => {}
            Verdict::Unknown(why) => self.untested = Some(without_quotations(&why)),
            Verdict::Failed(why) => {
                bail!(Refused(format!("fail the test: {}", without_quotations(&why))))
            }
        }
        Ok(())
    }

    fn confirm(&mut self) -> Result<()> {
        let s = self.around.service.summary()?;
        let group = s.groups.iter().find(|group| group.name == self.assignment.group);
        let owner = group.and_then(|group| group.owner.as_ref());
        ensure!(owner == Some(&self.assignment.owner.name), "the group has moved meanwhile");
        Ok(())
    }
}

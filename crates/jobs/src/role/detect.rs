//! Asks the node with the data for the defaults of a role's parameters, before `create` checks the nodes.
//!
//! It is an inspection while the job has a [`Detection`], after which the job is opened again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wolfpack_admin::jobs::NewRole;

use super::Values;
use super::file::RoleFile;
use crate::job::{Action, Job, Step};
use crate::machine::Script;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Detection {
    script: String,
    /// The parameters that the order leaves to the script.
    wanted: Vec<String>,
}

impl Detection {
    /// None: there is nothing to find.
    pub(super) fn of(file: &RoleFile, new: &NewRole) -> Option<Self> {
        let detected = file.parameter.iter().filter(|(_, parameter)| parameter.detected);
        let names = detected.map(|(name, _)| name.get_ref().clone());
        let wanted: Vec<_> = names.filter(|name| !new.parameters.contains_key(name)).collect();
        (!wanted.is_empty()).then(|| Self { script: file.script.detect.clone(), wanted })
    }

    pub(super) fn begin(self, source: &str, job: &mut Job) {
        job.steps.extend([
            Step::run(source, format!("detect {}", self.wanted.join(", ")), Script::Inspect),
            // Only that node is known to have the role's file.
            Step::silent(Action::Open).on(&job.asked.node),
        ]);
        job.detection = Some(self);
    }

    /// What replaces the role's values in the script's environment.
    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        let empty = self.wanted.iter().map(|name| (name.clone(), String::new()));
        empty.chain([("WOLFPACK_DETECT".into(), self.script.clone())]).collect()
    }
}

/// The parameters that were found.
pub(super) fn finish(file: &RoleFile, source: &str, job: &mut Job) -> Result<Values, String> {
    let facts = std::mem::take(&mut job.facts).remove(source).unwrap_or_default();
    let mut new = Values::new();
    let Some(Detection { wanted, .. }) = job.detection.take() else {
        job.say(&format!("   node {source} has an older Wolfpack, so the file's defaults apply"));
        return Ok(new);
    };
    if let Some(problem) = facts.get("problem") {
        return Err(format!("nothing was changed:\non node {source}, {problem}"));
    }
    let mut found = Vec::new();
    for (name, value) in facts.iter().filter_map(|(f, v)| Some((f.strip_prefix("found ")?, v))) {
        if !file.parameter.get(name).is_some_and(|parameter| parameter.detected) {
            let path = file.path.display();
            return Err(format!(
                "{path}: 'detect' prints '{name}', which is no detected parameter"
            ));
        }
        if wanted.iter().any(|wanted| wanted == name) {
            new.insert(name.into(), value.clone());
            found.push(format!("{name}={value}"));
        }
    }
    if found.is_empty() {
        job.say("   the file's defaults apply");
    } else {
        job.say(&format!("   found {}", found.join(", ")));
    }
    Ok(new)
}

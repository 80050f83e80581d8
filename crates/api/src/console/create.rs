//! Creates a group with all its resources as one change, which can be dry-run while the user is
//! still filling in the form.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;
use wolfpack_admin::api::{Reply, Request};

use crate::answer::{Answer, Context, unexpected};
use crate::call::Call;
use crate::problem::Problem;

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct Group {
    name: String,
    #[serde(default)]
    preferred: Vec<String>,
    #[serde(default)]
    resources: Vec<Resource>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct Resource {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    properties: BTreeMap<String, String>,
    #[serde(default)]
    depends_on: Vec<String>,
}

/// A mistake's index is 0 for the group, and from 1 on for its resources.
pub(super) fn group(context: &Context, call: &Call) -> Result<Answer, Problem> {
    let dry_run = call.flag("dry_run");
    let request = Request::ConfigApply { changes: changes(call.body()?), dry_run, text: None };
    match context.ask(&request)? {
        Reply::Done { seq } => Answer::json(&json!({ "seq": seq, "dry_run": dry_run })),
        Reply::Mistakes { mistakes } => Err(Problem::mistakes(mistakes)),
        other => Err(unexpected(&other)),
    }
}

fn changes(wanted: Group) -> Vec<Request> {
    let Group { name: group, preferred, resources } = wanted;
    let mut changes = vec![Request::GroupCreate { group: group.clone(), preferred, every: None }];
    changes.extend(resources.into_iter().map(|r| Request::ResourceCreate {
        resource: r.name,
        group: group.clone(),
        kind: r.kind,
        properties: r.properties,
        depends_on: r.depends_on,
    }));
    changes
}

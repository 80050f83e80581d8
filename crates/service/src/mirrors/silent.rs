//! Marks the report of a copy as old when this node's `wolfpack-mirror` no longer takes steps for it. Its next report
//! replaces the mark.

use std::fs;
use std::path::Path;

use wolfpack_admin::api::Request;
use wolfpack_admin::mirror::{BEATS_DIRECTORY, Mirror, Report, report_value, set};
use wolfpack_host::beat::is_overdue;
use wolfpack_types::NodeId;
use wolfpack_types::tree::{Precondition, Transaction};

use super::seen::{ask, tree_key};
use crate::api::ApiCall;
use crate::post::Post;

/// What cannot be read or written now is tried at the next look.
pub(crate) fn look(calls: &Post<ApiCall>, run_dir: &Path, me: NodeId) {
    for beat in fs::read_dir(run_dir.join(BEATS_DIRECTORY)).into_iter().flatten().flatten() {
        if is_overdue(&beat.path()) == Some(true) {
            mark(calls, &beat.file_name().to_string_lossy(), me);
        }
    }
}

fn mark(calls: &Post<ApiCall>, mirror: &str, me: NodeId) -> Option<()> {
    let key = tree_key(calls, &Mirror::key(mirror)).ok()??;
    let name = report_value(me);
    let get = |wanted: &str| key.values.iter().find(|v| v.name == wanted).map(|v| &v.value);
    let read = Mirror::from_tree(mirror, get).ok()?;
    let report = read.reports[read.place_of(me)?].clone().filter(|report| !report.silent)?;
    let ops = vec![set(mirror, &name, &Report { silent: true, ..report })];
    let value = get(&name)?.clone();
    let preconditions = vec![Precondition::ValueEquals { key: key.key.clone(), name, value }];
    let transaction = Transaction { preconditions, ops };
    ask(calls, Request::TreeApply { transaction }.into()).ok().map(drop)
}

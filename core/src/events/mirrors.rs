//! Events for mirrored disks: which copies are good, and when a copy has failed or diverged.
//! Progress belongs in `status`, and the plan contains a secret, so neither is logged.

use wolfpack_admin::mirror::{Choice, CopyState, Good, Mirror};
use wolfpack_types::NodeId;
use wolfpack_types::event::{EventKind, Severity};

use crate::context::Context;

/// Bytes of a node's own words that are logged.
const TROUBLE_MAX: usize = 400;

/// Says what an update has made of a mirror that was `before`.
pub(crate) fn tell_mirror(cx: &mut Context<'_>, name: &str, before: Option<&Mirror>) {
    let config = cx.config;
    let after = cx.database.mirror(name);
    let copies = after.iter().flat_map(|m| m.plan.copies.iter().map(move |c| (m, c.node)));
    let good: Vec<NodeId> = copies.filter(|(m, n)| m.standing.good.has(*n)).map(|c| c.1).collect();
    for (severity, text) in news(before, after, |node| config.node_name(node)) {
        let kind = EventKind::MirrorChanged { disk: name.into(), good: good.clone() };
        cx.event(severity, kind, format!("mirrored disk '{name}'{text}"));
    }
}

fn news<'a>(
    before: Option<&Mirror>,
    after: Option<&Mirror>,
    name: impl Fn(NodeId) -> &'a str,
) -> Vec<(Severity, String)> {
    let (before, after) = match (before, after) {
        (Some(before), Some(after)) => (before, after),
        (None, None) => return Vec::new(),
        (Some(_), None) => return vec![(Severity::Info, " is removed".into())],
        (None, Some(new)) => {
            let [a, b] = new.plan.copies.each_ref().map(|copy| name(copy.node));
            return vec![(Severity::Info, format!(" is created on nodes {a} and {b}"))];
        }
    };
    let mut all = Vec::new();
    for (copy, report) in after.plan.copies.iter().zip(&after.reports) {
        let node = name(copy.node);
        let mut former = before.plan.copies.iter().zip(&before.reports);
        let Some((_, said)) = former.find(|(former, _)| former.id == copy.id) else {
            all.push((Severity::Info, format!(" gets a new copy on node {node}")));
            continue;
        };
        let changed = report.as_ref().filter(|r| said.as_ref().is_none_or(|s| s.state != r.state));
        let Some(report) = changed else { continue };
        let what = match report.state {
            CopyState::Failed => "has failed",
            CopyState::Missing => "cannot be used",
            CopyState::Diverged => "has diverged from the other; a person must choose one",
            _ => continue,
        };
        let why = report.trouble.as_ref().map(|why| format!(": {why:.TROUBLE_MAX$}"));
        let why = why.unwrap_or_default().replace(char::is_control, " ");
        all.push((Severity::Error, format!(": the copy on node {node} {what}{why}")));
    }
    let was = before.standing;
    let is = after.standing;
    all.extend(match is.good {
        Good::Only(node) if is.choice == Some(Choice::Made) && was.choice != is.choice => {
            let text = format!(": an administrator has chosen the copy on node {}", name(node));
            Some((Severity::Warning, text))
        }
        Good::New if is.reset && !was.reset => {
            let text =
                ": after a forced quorum or a restore, no copy is good until the two have met";
            Some((Severity::Warning, text.into()))
        }
        good if good == was.good => None,
        Good::New => None,
        Good::Both => Some((Severity::Info, ": both copies are good".into())),
        Good::Only(node) if was.good == Good::New && !was.reset => {
            Some((Severity::Info, format!(" is first copied from node {}", name(node))))
        }
        Good::Only(node) => {
            Some((Severity::Warning, format!(": only the copy on node {} is good", name(node))))
        }
    });
    all
}

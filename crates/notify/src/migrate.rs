//! A ledger of 0.2.0 knows an open problem by a subject, mostly its first clause. The upgrade must neither
//! open nor close a problem for that.

use std::collections::BTreeMap;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_insight::problems::{About, Code, Problem};

use crate::ledger::{Ledger, Open};
use crate::message::line;

/// None: that release has no such problem.
fn subject(id: &str, about: &About, what: &str) -> Option<String> {
    let Some(code) = Code::of_id(id) else { return Some(id.into()) };
    let of = |kind: &str| about.get(kind).map_or("", String::as_str);
    let node = of("node");
    let group = of("group");
    let resource = of("resource");
    Some(line(&match code {
        Code::JobRunning | Code::JobFailed | Code::ResourceUnstable | Code::RecordUnreadable => {
            return None;
        }
        Code::GroupDown => format!("group {group}"),
        Code::NeedsProof => format!("proof {group}"),
        Code::ChangePending
        | Code::ProgramReplaced
        | Code::CheckFailing
        | Code::FileSystemFull
        | Code::ResourceImpaired => format!("resource {resource}"),
        Code::NodeJoining => format!("joining '{node}'"),
        Code::PathBroken => format!("path {} '{node}' '{}'", of("network"), of("peer")),
        Code::UpdateStuck => format!("update {node}"),
        Code::GuestUnfit => format!("guest {group} {node}"),
        Code::InstanceDown | Code::StandbyLags => format!("instance {group} {node}"),
        Code::ServerDown => format!("server {resource} {}", of("server")),
        Code::MirrorDegraded | Code::MirrorUnavailable | Code::MirrorDiverged => {
            format!("mirror {}", of("disk"))
        }
        Code::CertificateExpires => "certificate".into(),
        Code::TokenExpires => format!("token {}", of("token")),
        _ => what.split(": ").next()?.split(", ").next()?.into(),
    }))
}

/// Gives the subjects their ids. One whose problem is gone stays as it is, and closes as usual.
pub(crate) fn adopt(ledger: &mut Ledger, s: &ClusterStatus, present: &[Problem]) {
    let former = std::mem::take(&mut ledger.open).into_iter().map(|(subject, (severity, what))| {
        let nodes = s
            .nodes
            .iter()
            .map(|n| n.name.clone())
            .filter(|name| subject.contains(&format!("'{name}'")));
        let about = ["node", "peer"].map(String::from).into_iter().zip(nodes).collect();
        (subject, Open { severity, what, about, acknowledged: false })
    });
    let all = ledger.problems.get_or_insert_with(|| former.collect());
    let mut subjects = BTreeMap::from_iter(all.extract_if(.., |id, _| Code::of_id(id).is_none()));
    for p in present {
        if let Some(open) =
            subject(&p.id, &p.about, &p.what).and_then(|subject| subjects.remove(&subject))
        {
            all.insert(p.id.clone(), Open { about: p.about.clone(), ..open });
        }
    }
    all.extend(subjects);
}

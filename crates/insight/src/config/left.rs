//! Finds the groups and resources of the cluster that a configuration text does not name.

use serde::Serialize;
use wolfpack_admin::api::ClusterStatus;

use crate::clean;
use crate::declared::Declared;

/// So many are named, the others counted.
const NAMED: usize = 8;

/// By name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Left {
    pub groups: Vec<String>,
    pub resources: Vec<String>,
}

impl Left {
    pub(super) fn of(s: &ClusterStatus, wanted: &Declared) -> Self {
        let groups = s.groups.iter().map(|g| g.name.clone());
        let resources = s.resources.iter().map(|r| r.name.clone());
        Self {
            groups: groups.filter(|name| !wanted.groups.contains_key(name)).collect(),
            resources: resources.filter(|name| !wanted.resources.contains_key(name)).collect(),
        }
    }

    /// In a sentence; none where the text names everything.
    #[must_use]
    pub fn words(&self) -> Option<String> {
        let all = [listed("group", &self.groups), listed("resource", &self.resources)];
        let all: Vec<String> = all.into_iter().flatten().collect();
        let all = all.join("; ");
        (!all.is_empty())
            .then(|| format!("not in the file, and left unchanged: {all} (--delete deletes them)"))
    }
}

fn listed(what: &str, names: &[String]) -> Option<String> {
    let named: Vec<String> = names.iter().take(NAMED).map(|name| clean(name)).collect();
    let more = names.len().saturating_sub(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let s = if names.len() > 1 { "s" } else { "" };
    (!named.is_empty()).then(|| format!("{what}{s} {}{more}", named.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared;
    use crate::fixtures::status;

    #[test]
    fn what_is_not_named_is_told() {
        let mut s = status();
        let said = |s: &ClusterStatus, text: &str| {
            Left::of(s, &declared::parse(text).unwrap()).words().unwrap_or_default()
        };
        assert_eq!(said(&s, &declared::export(&s)), "");
        let expected = "not in the file, and left unchanged: resource ip (--delete deletes them)";
        assert_eq!(said(&s, "[group.web]"), expected);
        let more = (0..10).map(|n| {
            let mut group = s.groups[0].clone();
            group.name = format!("g{n}");
            group
        });
        s.groups = more.collect();
        assert!(
            said(&s, "[group.g0]").contains("groups g1, g2, g3, g4, g5, g6, g7, g8 and 1 more; ")
        );
    }
}

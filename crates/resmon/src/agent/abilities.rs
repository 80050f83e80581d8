//! Reads an OCF agent's optional capabilities from its meta-data: reloading parameters while it
//! runs, and promotion. Pure.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::Node;

use super::metadata::{child, children};

/// Abilities of an agent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Abilities {
    /// The action that has parameters taken over, and which.
    pub(crate) reload: Option<(&'static str, BTreeSet<String>)>,
    /// It has roles: what is started must be promoted before it serves.
    pub(crate) promotes: bool,
}

impl Abilities {
    /// As Pacemaker reads it: API 1.1 has `reload-agent` and marks parameters `reloadable`; agents of API
    /// 1.0 have `reload`, for all parameters that are not `unique`.
    pub(super) fn of(root: Node<'_, '_>) -> Self {
        let actions = child(root, "actions").into_iter().flat_map(|a| children(a, "action"));
        let actions: BTreeSet<&str> = actions.filter_map(|a| a.attribute("name")).collect();
        let api = child(root, "version").and_then(|v| v.text()).unwrap_or_default().trim();
        let new = matches!(api.split_once('.'), Some(("1", minor)) if minor.parse::<u32>().is_ok_and(|m| m >= 1));
        let action = if new { "reload-agent" } else { "reload" };
        let yes = |p: &Node<'_, '_>, name| matches!(p.attribute(name), Some("1" | "true" | "yes"));
        let reloadable =
            |p: &Node<'_, '_>| if new { yes(p, "reloadable") } else { !yes(p, "unique") };
        let parameters =
            child(root, "parameters").into_iter().flat_map(|p| children(p, "parameter"));
        let names = parameters.filter(reloadable).filter_map(|p| p.attribute("name"));
        Self {
            reload: actions.contains(action).then(|| (action, names.map(str::to_owned).collect())),
            promotes: actions.contains("promote") && actions.contains("demote"),
        }
    }
}

/// What agents know of Pacemaker's promotable clones, for the one instance that there is.
pub(super) fn roles() -> BTreeMap<String, String> {
    let one = [
        "clone_max",
        "clone_node_max",
        "master_max",
        "master_node_max",
        "promoted_max",
        "promoted_node_max",
    ];
    let one = one.into_iter().map(|name| (name, "1"));
    let all = one.chain([("promotable", "true"), ("clone", "0"), ("notify", "false")]);
    all.map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_{name}"), value.to_owned())).collect()
}

/// What agents know of a clone on these nodes. Only keepers send notifications.
pub(super) fn clones(nodes: &str, own: &str, notified: bool) -> BTreeMap<String, String> {
    let all = [
        ("clone", nodes.split(' ').position(|node| node == own).unwrap_or(0).to_string()),
        ("clone_max", nodes.split(' ').count().to_string()),
        ("clone_node_max", "1".into()),
        ("globally_unique", "false".into()),
        ("notify", notified.to_string()),
    ];
    all.map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_{name}"), value)).into()
}

#[cfg(test)]
mod tests {
    use roxmltree::Document;

    use super::*;

    fn of(version: &str, actions: &[&str]) -> Abilities {
        let actions: String = actions.iter().map(|a| format!("<action name='{a}'/>")).collect();
        let text = format!(
            "<resource-agent><version>{version}</version><parameters>\
             <parameter name='a' unique='1'/><parameter name='b' unique='0'/>\
             <parameter name='c' unique='1' reloadable='1'/></parameters>\
             <actions>{actions}</actions></resource-agent>"
        );
        Abilities::of(Document::parse(&text).unwrap().root_element())
    }

    #[test]
    fn each_api_says_in_its_own_way_what_can_be_reloaded() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        assert_eq!(of("1.0", &["reload"]).reload, Some(("reload", names(&["b"]))));
        assert_eq!(of("", &["reload"]).reload, Some(("reload", names(&["b"]))));
        // There `reload` is the service's own, which reads its files again.
        assert_eq!(of("1.1", &["reload"]).reload, None);
        let both = of("1.1", &["reload", "reload-agent", "promote", "demote"]);
        assert_eq!(both.reload, Some(("reload-agent", names(&["c"]))));
        assert!(both.promotes && !of("1.1", &["promote"]).promotes);
    }
}

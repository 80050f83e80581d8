//! Warns when a resource is created or changed that this node could not run. This is not an error:
//! the missing part may be installed later, or the resource may be meant for other nodes, which
//! report what they lack in `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::lack::Lacking;
use wolfpack_kinds::built_in;
use wolfpack_kinds::equipment::Equipment;
use wolfpack_resource::equipment::lack;
use wolfpack_types::config::{Config, Network, Role};

use crate::output::table::clean;
use crate::session::{CONFIG, Session};

/// Of this node, if this user may read them; once for all resources of a text.
static NETWORKS: LazyLock<Option<Vec<Network>>> = LazyLock::new(|| {
    Some(Config::parse(&wolfpack_host::read_config(CONFIG.as_ref()).ok()?).ok()?.networks)
});

pub(crate) fn warn(name: &str, kind: &str, properties: &BTreeMap<String, String>) {
    let doubt = |needed: Equipment| match needed {
        Equipment::Network(name) => of_network(NETWORKS.as_ref()?, &name),
        _ => Some(format!("this node does not have {} at present", lack(&needed, None)?)),
    };
    let needs = built_in(kind).into_iter().flat_map(|schema| Equipment::all(schema, properties));
    for doubt in needs.filter_map(doubt) {
        eprintln!("note: resource '{}': {}", clean(name), clean(&doubt));
    }
}

/// What the service has against the address of a resource that was just created.
pub(crate) fn misplaced(session: &Session, name: &str, kind: &str) -> Option<String> {
    built_in(kind)?.traits.address.as_ref()?;
    let is_its = |of: &Lacking| matches!(of, Lacking::Subnet { resource, .. } if resource == name);
    let lacks = session.service().summary().ok()?.lacks;
    lacks.iter().find(|lack| is_its(&lack.of)).map(|lack| clean(&lack.to_string()))
}

fn of_network(networks: &[Network], name: &str) -> Option<String> {
    let Some(network) = networks.iter().find(|n| n.name == name) else {
        let known: Vec<&str> = networks.iter().map(|n| n.name.as_str()).collect();
        return Some(format!(
            "this node does not have network '{name}'; it has: {}",
            known.join(", ")
        ));
    };
    (network.role == Role::Internal)
        .then(|| format!("network '{name}' is internal: it is not meant for clients"))
}

/// Properties that still name an address which a change has replaced, such as a role's health check.
pub(crate) fn outdated(before: &ClusterStatus, after: &ClusterStatus) -> Vec<String> {
    let addresses = |s: &ClusterStatus| -> BTreeSet<String> {
        let all = s.resources.iter().filter_map(|r| built_in(&r.kind)?.address(&r.properties));
        all.filter_map(|address| address.split('/').next()).map(Into::into).collect()
    };
    let mut notes = Vec::new();
    for former in addresses(before).difference(&addresses(after)) {
        let ends =
            |c: char| !c.is_ascii_hexdigit() && c != if former.contains(':') { ':' } else { '.' };
        for resource in &after.resources {
            let naming = resource
                .properties
                .iter()
                .filter(|(_, value)| value.split(ends).any(|word| word == former));
            notes.extend(naming.map(|(name, _)| {
                clean(&format!(
                    "property '{name}' of resource '{}' still names {former}: change it too; for a role, 'wolfpack role set {}' does that",
                    resource.name, resource.group
                ))
            }));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NetworkId;

    use super::*;

    #[test]
    fn an_address_belongs_on_a_network_for_clients() {
        let all =
            [("private", Role::Internal), ("public", Role::Client)].map(|(name, role)| Network {
                id: NetworkId(0),
                name: name.into(),
                interface: "eth0".into(),
                role,
                priority: 0,
                reach: Vec::new(),
                reaches_gateway: false,
                encrypt: true,
            });
        assert_eq!(of_network(&all, "public"), None);
        assert!(of_network(&all, "private").unwrap().contains("is internal"));
        assert!(of_network(&all, "lan").unwrap().ends_with("it has: private, public"));
    }
}

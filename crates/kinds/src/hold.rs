//! Which resources can be held (P13): those whose work ends when their processes are frozen.

use std::collections::BTreeMap;

use crate::built_in as kinds;
use crate::properties::outside;
use crate::schema::{AGENT_PREFIX, TypeSchema};

/// The property by which an administrator overrules the type. Only the core reads it.
pub const PROPERTY: &str = "may_be_held";

/// OCF agents, whoever provides them, whose work is only in the processes that they start.
const AGENTS: [&str; 16] = [
    "Dummy", "anything", "apache", "mariadb", "mysql", "named", "nginx", "pgsql", "pgsqlms",
    "postfix", "redis", "rsyncd", "slapd", "Squid", "Stateful", "tomcat",
];

/// Whether a resource type can be held.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Held {
    Yes,
    /// Only if [`PROPERTY`] says so.
    IfSet,
    /// With the reason, as a clause.
    Never(&'static str),
}

/// Why freezing would not silence a resource of the type `kind`, as a clause. `None` if it would.
#[must_use]
pub fn obstacle(
    kind: &str,
    schema: Option<&TypeSchema>,
    properties: &BTreeMap<String, String>,
) -> Option<&'static str> {
    if outside::of(kind, schema, properties).is_some() {
        return Some("another daemon does its work");
    }
    let agent = kind.strip_prefix(AGENT_PREFIX).and_then(|rest| rest.split(':').nth(1));
    let known = agent.filter(|name| AGENTS.contains(name)).map(|_| Held::Yes);
    let built_in = if schema.is_none_or(TypeSchema::is_built_in) {
        kinds::held(kind, properties)
    } else {
        None
    };
    let by_type = built_in.or(known).unwrap_or(Held::IfSet);
    match (by_type, properties.get(PROPERTY).map(String::as_str)) {
        (Held::Never(why), _) => Some(why),
        (_, Some("true")) | (Held::Yes, None) => None,
        (_, Some(_)) => Some("it is set to '--hold no'"),
        (Held::IfSet, None) => Some("its type may act through the kernel or another daemon"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn can(kind: &str, properties: &[(&str, &str)]) -> bool {
        let schema = kinds::all().iter().find(|schema| schema.name == kind);
        let properties = properties.iter().map(|&(k, v)| (k.into(), v.into())).collect();
        obstacle(kind, schema, &properties).is_none()
    }

    #[test]
    fn the_type_decides_unless_the_property_is_set() {
        assert!(can("generic-application", &[("command", "/usr/bin/app")]));
        assert!(can("generic-service", &[("unit", "nginx.service")]));
        assert!(can("ocf:heartbeat:pgsql", &[]));
        for kind in ["ocf:heartbeat:Filesystem", "generic-script", "file-share", "some-plug-in"] {
            assert!(!can(kind, &[]), "{kind}");
            assert!(can(kind, &[(PROPERTY, "true")]), "{kind}");
        }
        assert!(!can("ip-address", &[(PROPERTY, "false")]));
    }

    #[test]
    fn no_setting_holds_what_freezing_cannot_reach() {
        let forced = (PROPERTY, "true");
        assert!(!can("generic-application", &[("command", "docker run x"), forced]));
        assert!(!can("ocf:heartbeat:VirtualDomain", &[forced]));
        assert!(!can("generic-script", &[(outside::NAME, "true"), forced]));
        assert!(!can("generic-service", &[("unit", "backup.socket"), forced]));
    }
}

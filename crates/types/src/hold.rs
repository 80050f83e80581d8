//! The hold (P13): a node without a lease freezes its resources instead of stopping them. This
//! module has the messages between core and guard, and says which resources can be held.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::properties::outside;
use crate::schema::{AGENT_PREFIX, TypeSchema};
use crate::{ResourceId, kinds};

/// How long a hold lasts at most, unless `hold_ms` is set. It outlasts classic spanning tree (50 s).
pub const LIMIT_DEFAULT: Duration = Duration::from_secs(60);

/// The property by which an administrator overrules the type. Only the core reads it.
pub const PROPERTY: &str = "may_be_held";

/// A hold of more resources is not left to an heir: their list must fit one packet.
pub const INHERITED_MAX: usize = 2048;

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

/// Core to guard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HoldCommand {
    /// The lease has ended or returned. The guard would otherwise notice only at its next tick.
    Look,
    /// Kill all resources without a thaw. The instance continues (H5).
    End,
    /// Thaw these resources of the former instance, and kill its others (H6).
    Inherit { keep: Vec<ResourceId> },
}

/// Guard to core.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HoldEvent {
    /// All resources and monitors are frozen.
    Held,
    /// They run again.
    Thawed,
    /// The answer to [`HoldCommand::End`]: nothing runs.
    Ended,
    /// The former instance left these resources frozen. It is the first input of an heir.
    Inherited(Vec<HeldResource>),
    /// These resources are killed, because their groups cannot be held (H14). The hold goes on.
    Dropped(Vec<ResourceId>),
    /// All resources and monitors are being killed, and [`Self::Ended`] follows. Only an instance that
    /// outlives its lease hears this (T7).
    Ending,
}

/// A resource that a former instance left frozen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldResource {
    pub id: ResourceId,
    /// The [`ResourceSpec::hold`](crate::monitor::ResourceSpec::hold) that it was started with.
    /// `None` if a new monitor cannot attach to it.
    pub fingerprint: Option<u32>,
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
    let built_in =
        kinds::held(kind, properties).filter(|_| schema.is_none_or(TypeSchema::is_built_in));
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

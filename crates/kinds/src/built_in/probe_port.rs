//! Probe Port: answers an external load balancer only where its group is online.

use std::collections::BTreeSet;

use wolfpack_types::policy::Policy;

use super::{BuiltIn, Given, accept, described, items, value};
use crate::hold::Held;
use crate::properties::bad;
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, typed};
use crate::sole::Sole;

pub const NAME: &str = "probe-port";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| None,
    // In the whole cluster, because a balancer could not tell the owners of two groups apart.
    sole: Some(|given| {
        Vec::from_iter(
            read(given)
                .map(|p| Sole::Unique { kind: NAME.into(), values: format!("port={}", p.port) }),
        )
    }),
};

fn schema() -> TypeSchema {
    let properties = vec![
        typed(
            "port",
            ValueKind::Integer { min: 1, max: 65_535 },
            true,
            None,
            "The TCP port that the balancer asks.",
        ),
        optional(
            "guarded_ports",
            "The application's ports, which also fall silent with the lease; separated by commas.",
            None,
        ),
    ];
    TypeSchema {
        traits: Traits { steers: true, ..Traits::default() },
        policy: Policy { looks_alive_ms: 1000, ..Policy::default() },
        ..described(NAME, "A port that shows the owner to an external load balancer.", properties)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProbeProperties {
    pub port: u16,
    /// With the probe port.
    pub guarded: BTreeSet<u16>,
}

/// # Errors
/// What is wrong with the properties.
pub fn read(given: &Given) -> Result<ProbeProperties, PropertyError> {
    accept(NAME, given)?;
    let port = value(NAME, given, "port").parse().unwrap_or_default();
    let more = items(value(NAME, given, "guarded_ports")).map(|text| match text.parse() {
        Ok(same) if same == port => {
            Err(bad("port", format!("{port} is the application's; choose a free one")))
        }
        Ok(other @ 1..) => Ok(other),
        _ => Err(bad(
            "guarded_ports",
            format!("'{}' is no port from 1 to 65535", text.escape_debug()),
        )),
    });
    Ok(ProbeProperties { port, guarded: more.chain([Ok(port)]).collect::<Result<_, _>>()? })
}

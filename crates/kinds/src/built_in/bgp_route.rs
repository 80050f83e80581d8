//! BGP Route: has BIRD export the group's addresses, ranked above the routes of former owners.

use std::net::IpAddr;
use std::path::PathBuf;

use wolfpack_types::policy::Policy;

use super::{BuiltIn, Given, accept, described, ip_address, value};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::resolved;
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, typed};

pub const NAME: &str = "bgp-route";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| Some(Equipment::Program("birdc".into())),
    sole: None,
};

fn schema() -> TypeSchema {
    let properties = vec![
        typed(
            "socket",
            ValueKind::Path,
            false,
            Some("/run/bird/bird.ctl"),
            "BIRD's control socket.",
        ),
        typed(
            "directory",
            ValueKind::Path,
            false,
            Some("/run"),
            "Gets the files wolfpack-bird-*.conf, which BIRD's export filter includes.",
        ),
    ];
    TypeSchema {
        requires: vec![ip_address::NAME.into()],
        traits: Traits { takes_addresses: true, steers: true, ..Traits::default() },
        policy: Policy { looks_alive_ms: 2000, ..Policy::default() },
        ..described(NAME, "Announces the group's addresses by BGP, through BIRD.", properties)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteProperties {
    pub socket: String,
    pub directory: PathBuf,
    pub addresses: Vec<IpAddr>,
    /// Lower for each later owner. Some routers take the highest value for infinity.
    pub med: u32,
}

/// # Errors
/// What is wrong with the properties.
pub fn read(given: &Given) -> Result<RouteProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| value(NAME, given, name);
    let since = get(resolved::OWNED_SINCE).parse::<u64>().unwrap_or_default() % u64::from(u32::MAX);
    Ok(RouteProperties {
        socket: get("socket").into(),
        directory: get("directory").into(),
        addresses: get(resolved::ADDRESSES).split(' ').flat_map(str::parse).collect(),
        med: u32::MAX - 1 - u32::try_from(since).unwrap_or_default(),
    })
}

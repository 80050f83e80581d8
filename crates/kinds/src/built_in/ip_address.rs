//! IP Address: an address that moves with its group.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use wolfpack_types::valid_name;

use super::{BuiltIn, DRAIN, accept, described, drain};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::bad;
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, required, typed};
use crate::sole::Sole;

/// Its name.
pub const NAME: &str = "ip-address";
pub const ANNOUNCE: &str = "announce";
/// A value of that property, and of the address.
pub const NONE: &str = "none";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| network(given).map(drop),
    equipment: |given| Some(Equipment::Network(network(given).ok()?)),
    sole: Some(|given| read(given).into_iter().map(|p| Sole::Address(p.ip)).collect()),
};

fn schema() -> TypeSchema {
    let properties = vec![
        required(
            "address",
            "The address with its prefix length, such as 10.0.0.5/24 or 2001:db8::5/64; 'none' if clients use the node's own.",
        ),
        required("network", "The cluster network on whose interface the address appears."),
        typed(
            ANNOUNCE,
            ValueKind::Choice(vec!["auto".into(), NONE.into()]),
            false,
            Some("auto"),
            "'none' for a routed address, which is neither probed nor announced.",
        ),
        typed(
            DRAIN,
            ValueKind::Integer { min: 0, max: 60_000 },
            false,
            None,
            "Milliseconds for which open TCP connections stay with the former owner after a planned \
             move. For a server that runs on every node.",
        ),
    ];
    TypeSchema {
        traits: Traits { address: Some("address".into()), ..Traits::default() },
        ..described(NAME, "An IP address that moves with its group.", properties)
    }
}

/// Checked properties of an IP Address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddressProperties {
    pub ip: IpAddr,
    pub prefix: u8,
    pub network: String,
    pub drain: Option<Duration>,
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &BTreeMap<String, String>) -> Result<AddressProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| given.get(name).map_or("", String::as_str);
    Ok(AddressProperties { drain: drain(given, 0), ..address(get("address"), get("network"))? })
}

/// Whether clients use the node's own address, so that the resource only ties its group to a network.
#[must_use]
pub fn is_none(given: &BTreeMap<String, String>) -> bool {
    given.get("address").is_some_and(|text| text.trim().eq_ignore_ascii_case(NONE))
}

fn network(given: &BTreeMap<String, String>) -> Result<String, PropertyError> {
    if is_none(given) {
        accept(NAME, given).and_then(|()| valid_network(super::value(NAME, given, "network")))
    } else {
        Ok(read(given)?.network)
    }
}

fn valid_network(name: &str) -> Result<String, PropertyError> {
    valid_name(name)
        .then(|| name.into())
        .ok_or_else(|| bad("network", format!("'{name}' is not a valid name of a network")))
}

fn address(text: &str, network: &str) -> Result<AddressProperties, PropertyError> {
    let Some((ip, prefix)) = text.split_once('/') else {
        return Err(bad(
            "address",
            format!("'{text}' has no prefix length; expected an address such as 10.0.0.5/24"),
        ));
    };
    let ip: IpAddr =
        ip.parse().map_err(|_| bad("address", format!("'{ip}' is not an IP address")))?;
    let most = if ip.is_ipv4() { 32 } else { 128 };
    let prefix: u8 = prefix.parse().ok().filter(|p| (1..=most).contains(p)).ok_or_else(|| {
        bad("address", format!("prefix length '{prefix}' is outside 1 to {most}"))
    })?;
    let wrong = match ip {
        IpAddr::V4(ip) => ip.is_broadcast(),
        IpAddr::V6(ip) => ip.to_ipv4_mapped().is_some(),
    };
    if wrong || ip.is_unspecified() || ip.is_multicast() || ip.is_loopback() {
        return Err(bad("address", format!("{ip} is not an address that a node can take over")));
    }
    ends_of_network(ip, prefix)?;
    Ok(AddressProperties { ip, prefix, network: valid_network(network)?, drain: None })
}

/// The first address of a network is nobody's, and with IPv4 the last one.
fn ends_of_network(ip: IpAddr, prefix: u8) -> Result<(), PropertyError> {
    let end = match ip {
        IpAddr::V4(ip) if prefix < 31 => {
            let host = u32::from(ip) & (u32::MAX >> prefix);
            host == 0 || host == u32::MAX >> prefix
        }
        IpAddr::V6(ip) => prefix < 127 && u128::from(ip) & (u128::MAX >> prefix) == 0,
        IpAddr::V4(_) => false,
    };
    if end {
        let what = format!("{ip} is the network or broadcast address of its /{prefix} network");
        return Err(bad("address", what));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::{props, refused};

    #[test]
    fn an_address_has_a_prefix_and_a_network() {
        let given = props(&[("address", "10.0.0.5/24"), ("network", "public")]);
        let want = AddressProperties {
            ip: [10, 0, 0, 5].into(),
            prefix: 24,
            network: "public".into(),
            drain: None,
        };
        assert_eq!(read(&given), Ok(want));
    }

    #[test]
    fn what_no_node_can_take_over_is_refused() {
        let ip = |a| refused(NAME, &[("address", a), ("network", "public")]);
        assert!(ip("10.0.0.5").contains("no prefix length"));
        assert!(ip("10.0.0.5/33").contains("outside 1 to 32"));
        assert!(ip("10.0.0.256/24").contains("not an IP address"));
        assert!(ip("ff02::1/64").contains("not an address that"));
        assert!(ip("2001:db8::5/129").contains("outside 1 to 128"));
        assert!(ip("2001:db8::/64").contains("the network or"));
        assert!(ip("10.0.0.0/24").contains("network or broadcast"));
        assert!(ip("10.0.0.255/24").contains("network or broadcast"));
        assert!(ip("224.0.0.1/24").contains("take over"));
    }
}

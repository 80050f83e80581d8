//! Properties of a Network Name: the name, where it is published, and the addresses that the core
//! reads from the IP Address resources that it depends on.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use super::{BuiltIn, accept, described, ip_address};
use crate::hold::Held;
use crate::properties::bad;
use crate::properties::resolved::ADDRESSES;
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, required, typed};
use crate::sole::{Sole, Within};

/// Its name.
pub const NAME: &str = "network-name";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |_| None,
    sole: Some(sole),
};

fn schema() -> TypeSchema {
    let properties = vec![
        required("name", "The fully qualified name, such as web.example.com."),
        optional(
            "dns_server",
            "Address of the DNS server that accepts updates, with :PORT if it is not 53 (default: the \
             primary server of the zone).",
            None,
        ),
        typed(
            "key_file",
            ValueKind::Path,
            false,
            None,
            "File with the key that signs updates (TSIG), in the format of tsig-keygen; on every node, \
             readable by root only.",
        ),
        typed(
            "ttl_s",
            ValueKind::Integer { min: 0, max: 604_800 },
            false,
            Some("300"),
            "Seconds for which resolvers may cache the address; 10 if it has one for each site.",
        ),
        typed(
            "reverse",
            ValueKind::Boolean,
            false,
            Some("false"),
            "Whether PTR records from the addresses to the name are maintained.",
        ),
        typed(
            "hosts_file",
            ValueKind::Path,
            false,
            None,
            "Instead of DNS: a file in the format of /etc/hosts that contains the name while the \
             resource is online.",
        ),
    ];
    TypeSchema {
        requires: vec![ip_address::NAME.into()],
        traits: Traits { takes_addresses: true, ..Traits::default() },
        ..described(
            NAME,
            "A name in DNS, or in a hosts file, for the group's addresses.",
            properties,
        )
    }
}

/// The same name may be known to different people, each by a server of their own.
fn sole(given: &BTreeMap<String, String>) -> Vec<Sole> {
    let Ok(NameProperties { name, place, .. }) = read(given) else { return Vec::new() };
    let place = match place {
        Place::Dns { server, .. } => server.map(|s| s.to_string()).unwrap_or_default(),
        Place::Hosts(file) => file.display().to_string(),
    };
    vec![Sole::Named { what: "name", name, within: Within::Place(place) }]
}

const TTL_DEFAULT_S: u32 = 300;
const DNS_PORT: u16 = 53;

/// Checked properties of a Network Name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameProperties {
    /// In small letters, without a dot at its end.
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub place: Place,
}

/// Where a name is made known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    Dns { server: Option<SocketAddr>, key_file: Option<PathBuf>, ttl_s: u32, reverse: bool },
    Hosts(PathBuf),
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them, each or together.
pub fn read(given: &BTreeMap<String, String>) -> Result<NameProperties, PropertyError> {
    accept(NAME, given)?;
    parse(&|name: &str| given.get(name).map(String::as_str))
}

fn parse<'a>(get: &impl Fn(&str) -> Option<&'a str>) -> Result<NameProperties, PropertyError> {
    let place = match get("hosts_file") {
        Some(file) => {
            let dns = ["dns_server", "key_file", "ttl_s", "reverse"];
            if let Some(name) = dns.into_iter().find(|n| get(n).is_some()) {
                return Err(bad(name, "is for DNS, but hosts_file is set"));
            }
            Place::Hosts(file.into())
        }
        None => Place::Dns {
            server: get("dns_server").map(server).transpose()?,
            key_file: get("key_file").map(Into::into),
            ttl_s: get("ttl_s").and_then(|t| t.parse().ok()).unwrap_or(TTL_DEFAULT_S),
            reverse: get("reverse") == Some("true"),
        },
    };
    let name = name(get("name").unwrap_or_default(), matches!(place, Place::Dns { .. }))?;
    let addresses = get(ADDRESSES).unwrap_or_default().split_whitespace();
    let addresses = addresses
        .map(|a| a.parse().map_err(|_| bad(ADDRESSES, format!("'{a}' is not an address"))));
    Ok(NameProperties { name, addresses: addresses.collect::<Result<_, _>>()?, place })
}

fn server(text: &str) -> Result<SocketAddr, PropertyError> {
    let plain = text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DNS_PORT));
    plain.or_else(|_| text.parse()).map_err(|_| {
        let shown: String = text.chars().take(80).collect();
        bad(
            "dns_server",
            format!("'{shown}' is not an address such as 10.0.0.53 or 10.0.0.53:5353"),
        )
    })
}

/// A host's name (RFC 1123); `whole`: one that has a zone.
fn name(text: &str, whole: bool) -> Result<String, PropertyError> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let label = |l: &str| {
        (1..=63).contains(&l.len())
            && l.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !l.starts_with('-')
            && !l.ends_with('-')
    };
    let shown: String = text.chars().take(80).collect();
    if name.len() > 253 || !name.split('.').all(label) || name.parse::<IpAddr>().is_ok() {
        return Err(bad("name", format!("'{shown}' is not a valid host name")));
    }
    if whole && !name.contains('.') {
        return Err(bad(
            "name",
            format!("'{shown}' has no domain; expected a name such as web.example.com"),
        ));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::props;
    use crate::properties::resolved::add_addresses;

    fn of(pairs: &[(&str, &'static str)]) -> Result<NameProperties, String> {
        let get = |name: &str| pairs.iter().find(|(n, _)| *n == name).map(|(_, v)| *v);
        parse(&get).map_err(|e| e.to_string())
    }

    #[test]
    fn a_name_has_a_place_and_addresses() {
        let pairs =
            [("name", "Web.Example.com."), ("dns_server", "::1"), (ADDRESSES, "10.0.0.5 ::2")];
        let name = of(&pairs).unwrap();
        assert_eq!(name.name, "web.example.com");
        assert_eq!(name.addresses, [IpAddr::from([10, 0, 0, 5]), "::2".parse().unwrap()]);
        let Place::Dns { server, ttl_s: 300, .. } = name.place else { panic!("{:?}", name.place) };
        assert_eq!(server.unwrap().to_string(), "[::1]:53");
        let hosts = of(&[("name", "web"), ("hosts_file", "/etc/hosts")]).unwrap();
        assert_eq!(hosts.place, Place::Hosts("/etc/hosts".into()));
        let mut properties = props(&[("name", "web"), ("hosts_file", "/etc/hosts")]);
        add_addresses(&mut properties, ["10.0.0.5/24", "2001:db8::5/64"].into_iter());
        let addresses = read(&properties).unwrap().addresses;
        assert_eq!(addresses, [IpAddr::from([10, 0, 0, 5]), "2001:db8::5".parse().unwrap()]);
    }

    #[test]
    fn what_is_no_name_or_server_is_refused() {
        let long = "a.".repeat(130) + "b";
        let long: &'static str = long.leak();
        for bad in ["", "web..com", "-a.com", "a b.com", "10.0.0.5", "a.com\nserver", long] {
            assert!(of(&[("name", bad)]).unwrap_err().contains("not a valid host name"), "{bad}");
        }
        assert!(of(&[("name", "web")]).unwrap_err().contains("has no domain"));
        let with = |n, v| of(&[("name", "a.b"), (n, v)]).unwrap_err();
        assert!(with("dns_server", "ns.example.com").contains("not an address"));
        assert!(with(ADDRESSES, "x").contains("not an address"));
        let both = of(&[("name", "a.b"), ("hosts_file", "/h"), ("ttl_s", "5")]);
        assert!(both.unwrap_err().contains("for DNS"));
    }
}

//! The names and networks for which the cluster's certificate authority may vouch.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// It is stored as one list, of DNS names and of networks such as `10.0.0.0/24`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub struct Scope {
    names: BTreeSet<String>,
    networks: BTreeSet<IpNet>,
}

impl Scope {
    /// Adds a DNS name, an address or a network, unless it is covered.
    pub fn add(&mut self, text: &str) {
        match text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
            Ok(new) if self.networks.iter().any(|known| known.contains(&new)) => {}
            Ok(new) => drop(self.networks.insert(new.trunc())),
            Err(_) => drop(self.names.insert(text.to_ascii_lowercase())),
        }
    }

    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.names.contains(&name.to_ascii_lowercase())
    }

    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&address))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// Each with the length of its prefix.
    pub fn networks(&self) -> impl Iterator<Item = (IpAddr, u8)> {
        self.networks.iter().map(|network| (network.addr(), network.prefix_len()))
    }
}

impl From<Vec<String>> for Scope {
    fn from(all: Vec<String>) -> Self {
        let mut scope = Self::default();
        all.iter().for_each(|text| scope.add(text));
        scope
    }
}

impl From<Scope> for Vec<String> {
    fn from(scope: Scope) -> Self {
        scope.names.into_iter().chain(scope.networks.iter().map(ToString::to_string)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_has_names_and_whole_networks() {
        let all = ["A", "10.0.0.7/24", "10.0.0.9", "192.0.2.1", "fd00::1/64"];
        let scope = Scope::from(all.map(String::from).to_vec());
        assert_eq!(Vec::from(scope.clone()), ["a", "10.0.0.0/24", "192.0.2.1/32", "fd00::/64"]);
        assert!(scope.has_name("a") && !scope.has_name("b.a"));
        let has = |text: &str| scope.has_address(text.parse().unwrap());
        assert!(has("10.0.0.200") && has("fd00::9") && !has("192.0.2.2"));
    }
}

//! The addresses at which a server listens: those of its own configuration, and the cluster's. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

/// `configured`: names and addresses, in which the unspecified address stands for all of its family.
pub(super) fn both<'a>(
    configured: impl IntoIterator<Item = &'a str>,
    wanted: &BTreeSet<IpAddr>,
) -> Vec<String> {
    let mut all = Vec::from_iter(configured.into_iter().filter(|word| !word.is_empty()));
    all.dedup();
    // Redis marks an address that may be missing by a dash.
    let address = |word: &&str| word.trim_start_matches('-').parse().ok();
    let known: Vec<IpAddr> = all.iter().filter_map(address).collect();
    let is_covered = |ip: &IpAddr| {
        known.iter().any(|has| has == ip || has.is_unspecified() && has.is_ipv4() == ip.is_ipv4())
    };
    let more = wanted.iter().filter(|ip| !is_covered(ip)).map(IpAddr::to_string);
    all.into_iter().map(String::from).chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_address_is_bound_twice() {
        let wanted = ["10.0.0.5", "fd00::5"].map(|ip| ip.parse().unwrap()).into();
        for (configured, expected) in [
            ("", "10.0.0.5 fd00::5"),
            ("localhost", "localhost 10.0.0.5 fd00::5"),
            ("-10.0.0.5 10.1.0.1", "-10.0.0.5 10.1.0.1 fd00::5"),
            ("0.0.0.0", "0.0.0.0 fd00::5"),
            ("0.0.0.0 -::", "0.0.0.0 -::"),
        ] {
            assert_eq!(both(configured.split(' '), &wanted).join(" "), expected);
        }
    }
}

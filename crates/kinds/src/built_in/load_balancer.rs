//! Load Balancer: spreads the connections to a port of its addresses over servers.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use wolfpack_types::balancer::{BalancerProperties, Mode, ServerCheck, endpoint};
use wolfpack_types::policy::Policy;
use wolfpack_types::valid_name;

use super::{BuiltIn, Given, accept, described, ip_address, items, value};
use crate::equipment::Equipment;
use crate::hold::Held;
use crate::properties::{bad, resolved};
use crate::schema::{PropertyError, Traits, TypeSchema, ValueKind, optional, typed};

/// Its name.
pub const NAME: &str = "load-balancer";
pub const RESET_AFTER: &str = "reset_after_ms";
pub const SERVERS_MAX: usize = 64;

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| read(given).map(drop),
    equipment: |given| {
        let p = read(given).ok().filter(|p| p.mode != Mode::Direct)?;
        Some(Equipment::Forwarding(p.servers.first().map_or("", |(server, _)| family(server.ip()))))
    },
    sole: None,
};

fn schema() -> TypeSchema {
    let choice = |name, words: &[&'static str], doc| {
        typed(
            name,
            ValueKind::Choice(words.iter().map(|&word| word.into()).collect()),
            false,
            Some(words[0]),
            doc,
        )
    };
    let number = |name, min, max, default, doc| {
        typed(name, ValueKind::Integer { min, max }, false, default, doc)
    };
    let properties = vec![
        typed(
            "port",
            ValueKind::Integer { min: 1, max: 65_535 },
            true,
            None,
            "The port of its clients.",
        ),
        optional("servers", "Each is ADDRESS[:PORT][=WEIGHT]; they are separated by commas.", None),
        optional("instances", "A group on every node, whose nodes are servers too.", None),
        number(
            "server_port",
            1,
            65_535,
            None,
            "The port of servers that name none (default: the same).",
        ),
        choice("protocol", &["tcp", "udp"], "The protocol of the port."),
        choice(
            "mode",
            &["nat", "gateway", "direct"],
            "How servers answer: to this node, through it, or past it.",
        ),
        choice(
            "affinity",
            &["none", "client"],
            "Whether all connections of a client go to one server.",
        ),
        optional("drain", "Servers or nodes that get no new connections.", None),
        optional(
            "fallback",
            "ADDRESS[:PORT] that gets the connections while no server is up.",
            None,
        ),
        optional(
            "check",
            "tcp[:PORT], http[:PORT][/PATH], https[:PORT][/PATH] or none (default for TCP: tcp).",
            None,
        ),
        number("check_interval_ms", 100, 600_000, Some("1000"), "Milliseconds between two checks."),
        number(
            "check_timeout_ms",
            100,
            15_000,
            Some("2000"),
            "Milliseconds that one check may take.",
        ),
        number(
            "check_failures",
            1,
            1000,
            Some("2"),
            "A server is down when so many checks in a row have failed.",
        ),
        number(
            RESET_AFTER,
            0,
            86_400_000,
            Some("15000"),
            "The clients of a server that has been silent for so long get a reset; 0: never.",
        ),
    ];
    TypeSchema {
        requires: vec![ip_address::NAME.into()],
        traits: Traits { takes_addresses: true, balances: true, ..Traits::default() },
        policy: Policy { looks_alive_ms: 1000, ..Policy::default() },
        ..described(NAME, "Spreads the connections to a port over servers.", properties)
    }
}

/// As `sysctl` names it.
#[must_use]
pub const fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "ipv4" } else { "ipv6" }
}

fn servers(list: &str, port: u16) -> Result<Vec<(SocketAddr, u16)>, String> {
    let mut all: Vec<(SocketAddr, u16)> = Vec::new();
    for item in items(list) {
        let (place, weight) = item.split_once('=').unwrap_or((item, "1"));
        let place = endpoint(place.trim(), port)?;
        let weight = weight.trim().parse().ok().filter(|&weight| weight > 0);
        if all.iter().any(|(other, _)| *other == place) {
            return Err(format!("{place} is given twice"));
        }
        all.push((
            place,
            weight.ok_or_else(|| format!("the weight of {place} is not 1 to 65535"))?,
        ));
    }
    if all.len() > SERVERS_MAX {
        Err(format!("there are more than {SERVERS_MAX}"))
    } else {
        Ok(all)
    }
}

fn check(text: &str, is_udp: bool) -> Result<Option<ServerCheck>, &'static str> {
    const FORMS: &str =
        "expected tcp[:PORT], http[:PORT][/PATH], https[:PORT][/PATH] or none, such as http/health";
    let (head, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (scheme, port) =
        head.split_once(':').map_or((head, None), |(scheme, port)| (scheme, Some(port)));
    let port =
        port.map(|port| port.parse().ok().filter(|&port| port > 0).ok_or(FORMS)).transpose()?;
    match (&*scheme.to_ascii_lowercase(), path) {
        ("", "") if is_udp => {
            Err("UDP has no connection to check: choose tcp[:PORT], http[:PORT][/PATH] or none")
        }
        ("none", "") => Ok(None),
        ("" | "tcp", "") => Ok(Some(ServerCheck { port, http: None })),
        (scheme @ ("http" | "https"), _) if path.bytes().all(|b| b.is_ascii_graphic()) => {
            Ok(Some(ServerCheck { port, http: Some((scheme.into(), path.into())) }))
        }
        _ => Err(FORMS),
    }
}

/// Makes properties into checked values.
///
/// # Errors
/// What is wrong with them.
pub fn read(given: &Given) -> Result<BalancerProperties, PropertyError> {
    accept(NAME, given)?;
    let get = |name: &str| value(NAME, given, name);
    let time = |name: &str| Duration::from_millis(get(name).parse().unwrap_or_default());
    let port = get("port").parse().unwrap_or_default();
    let is_udp = get("protocol") == "udp";
    let server_port = get("server_port").parse().unwrap_or(port);
    let fallback = Some(get("fallback"))
        .filter(|text| !text.is_empty())
        .map(|text| endpoint(text, server_port));
    let p = BalancerProperties {
        addresses: get(resolved::ADDRESSES).split(' ').flat_map(str::parse).collect(),
        port,
        is_udp,
        mode: match get("mode") {
            "direct" => Mode::Direct,
            "gateway" => Mode::Gateway,
            _ => Mode::Nat,
        },
        by_client: get("affinity") == "client",
        servers: servers(get("servers"), server_port).map_err(|why| bad("servers", why))?,
        instances: Some(get("instances").to_owned()).filter(|name| !name.is_empty()),
        server_port,
        drain: items(get("drain")).map(Into::into).collect(),
        fallback: fallback.transpose().map_err(|why| bad("fallback", why))?,
        check: check(get("check"), is_udp).map_err(|why| bad("check", why))?,
        interval: time("check_interval_ms"),
        timeout: time("check_timeout_ms"),
        reset_after: time(RESET_AFTER),
        failures: get("check_failures").parse().unwrap_or(1),
    };
    agree(&p).map(|()| p)
}

fn agree(p: &BalancerProperties) -> Result<(), PropertyError> {
    if p.servers.is_empty() && p.instances.is_none() {
        return Err(bad("servers", "there are none; name some, or a group in 'instances'"));
    }
    if let Some(entry) = p.drained_nodes().find(|entry| p.instances.is_none() || !valid_name(entry))
    {
        return Err(bad("drain", format!("'{}' is none of its servers", entry.escape_debug())));
    }
    if p.mode != Mode::Nat && p.instances.is_some() {
        return Err(bad("mode", "nodes can be servers only with 'nat'"));
    }
    if let Some(server) = p.endpoints().find(|s| p.mode == Mode::Direct && s.port() != p.port) {
        return Err(bad("mode", format!("'direct' cannot change the port, as {server} needs")));
    }
    if let Some(server) = p.endpoints().find(|s| p.addresses.contains(&s.ip())) {
        return Err(bad("servers", format!("{server} is its own address")));
    }
    let all = || p.endpoints().map(|server| server.ip()).chain(p.addresses.iter().copied());
    if all().any(|ip| ip.is_ipv4()) && all().any(|ip| ip.is_ipv6()) {
        Err(bad("servers", "they and its addresses mix IPv4 and IPv6; use one resource for each"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in::tests::{props, refused};

    #[test]
    fn servers_have_ports_and_weights() {
        let list = " fd00::B , [fd00::c]:8080 = 3,[fd00::d],";
        let p = read(&props(&[
            ("port", "80"),
            ("servers", list),
            ("drain", "fd00::c"),
            ("check", "HTTP:81/Up"),
        ]))
        .unwrap();
        assert_eq!(
            format!("{:?}", p.servers),
            "[([fd00::b]:80, 1), ([fd00::c]:8080, 3), ([fd00::d]:80, 1)]"
        );
        assert!(p.drains(p.servers[1].0, "") && !p.drains(p.servers[0].0, ""));
        assert_eq!(
            p.check,
            Some(ServerCheck { port: Some(81), http: Some(("http".into(), "/Up".into())) })
        );
    }

    #[test]
    fn what_cannot_work_is_refused() {
        for (wrong, why) in [
            (("servers", ""), "there are none"),
            (("servers", "web1"), "is no address"),
            (("servers", "127.0.0.1"), "no server can be reached"),
            (("servers", "10.0.0.1,10.0.0.1:80"), "twice"),
            (("servers", "10.0.0.1=0"), "weight"),
            (("fallback", "fd00::1"), "mix IPv4 and IPv6"),
            (("drain", "10.0.0.2"), "none of its servers"),
            (("mode", "direct"), "cannot change the port"),
            (("protocol", "udp"), "no connection to check"),
            (("check", "http://web/health"), "such as http/health"),
        ] {
            let said = refused(NAME, &[("port", "80"), ("servers", "10.0.0.1:81"), wrong]);
            assert!(said.contains(why), "{said}");
        }
    }
}

//! Asks a group as a client would. An answer is right if it is what the group gave before the drill,
//! so a page that needs a login, or a port that a firewall hides from the nodes, fails no drill.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, GroupStatus};
use wolfpack_host::Program;
use wolfpack_insight::overview::address;
use wolfpack_ipowner::{Answer, gateway_answers, knock, source_for};
use wolfpack_kinds::health::{Check, Probe};
use wolfpack_types::config::CLUSTER_PORT;

use crate::goal::resources;

/// A database may block a node that sends it HTTP, so other ports are asked only if a check does.
const HTTP_PORTS: [u16; 5] = [80, 3000, 8000, 8008, 8080];
const HTTPS_PORTS: [u16; 2] = [443, 8443];
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// What `wolfpack-probe` prints before a status of 400 or more.
const HTTP_ERROR: &str = "HTTP status";

/// The places that answer.
pub(crate) type Answers = BTreeMap<SocketAddr, Expected>;

#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Expected {
    /// Any answer of the machine: the group has no known port at this address.
    Reachable,
    Connection,
    /// A page, or this HTTP error.
    Page(Option<String>),
}

/// The check's own URL at this place, or else the front page. It may have a password, so it is not stored.
fn url(s: &ClusterStatus, group: &GroupStatus, place: SocketAddr) -> Option<String> {
    let all = [&group.name].into_iter().chain(&group.needs).flat_map(|name| resources(s, name));
    let mut checks = all.filter_map(|r| Check::of(&r.properties).ok().flatten());
    let checked = checks.find_map(|check| match check.probe {
        Probe::Network(target) => at_place(target.expose(), place),
        Probe::Command { .. } => None,
    });
    checked.or_else(|| match place.port() {
        port if HTTP_PORTS.contains(&port) => Some(format!("http://{place}/")),
        port if HTTPS_PORTS.contains(&port) => Some(format!("https://{place}/")),
        _ => None,
    })
}

/// The URL with another host, if it has the same port.
pub(super) fn at_place(url: &str, place: SocketAddr) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (login, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let given = host.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let port: u16 = given.unwrap_or(if scheme == "https" { 443 } else { 80 });
    (port == place.port()).then(|| format!("{scheme}://{login}{place}{path}"))
}

fn get(url: &str) -> Result<(), String> {
    let own = std::env::current_exe().map_err(|e| e.to_string())?;
    let probe = Program::new(own.with_file_name("wolfpack-probe"))
        .with(|command| command.env("WOLFPACK_CHECK", url).env("WOLFPACK_DATES", "1"))
        .timeout(PAGE_TIMEOUT);
    match probe.output() {
        Ok(output) if output.is_success() => Ok(()),
        Ok(output) => Err(output.reason()),
        Err(_) => Err(format!("no page within {} s", PAGE_TIMEOUT.as_secs())),
    }
}

/// Those that this node has itself, as it does while it drains them. It would only ask itself there.
pub(super) fn local(addresses: impl Iterator<Item = IpAddr>) -> BTreeSet<IpAddr> {
    let is_own = |ip: &IpAddr| source_for((*ip, CLUSTER_PORT).into()).is_ok_and(|from| from == *ip);
    addresses.filter(is_own).collect()
}

/// On the owner: the group's addresses that a router delivers here.
pub(super) fn routed(s: &ClusterStatus, group: &GroupStatus) -> Result<BTreeSet<IpAddr>, String> {
    let mut all = BTreeSet::new();
    for ip in resources(s, &group.name).filter_map(address) {
        if gateway_answers(ip).map_err(|e| e.to_string())? {
            all.insert(ip);
        }
    }
    Ok(all)
}

pub(super) fn baseline(s: &ClusterStatus, group: &GroupStatus) -> Answers {
    let reports = s.rehearsals.iter().filter(|r| r.group == group.name).flat_map(|r| &r.report);
    let mut answers = Answers::new();
    for &place in reports.flat_map(|report| &report.ports) {
        if !knock(place).is_ok_and(|answer| answer == Answer::Accepted) {
            continue;
        }
        let expected = match url(s, group, place).map(|url| get(&url)) {
            Some(Ok(())) => Expected::Page(None),
            Some(Err(why)) if why.contains(HTTP_ERROR) => Expected::Page(Some(why)),
            _ => Expected::Connection,
        };
        answers.insert(place, expected);
    }
    for ip in resources(s, &group.name).filter_map(address) {
        let place = SocketAddr::new(ip, CLUSTER_PORT);
        if answers.keys().all(|known| known.ip() != ip)
            && knock(place).is_ok_and(|answer| answer != Answer::Silent)
        {
            answers.insert(place, Expected::Reachable);
        }
    }
    // The server of a direct balancer would only ask itself.
    answers.retain(|place, _| source_for(*place).is_ok_and(|from| from != place.ip()));
    answers
}

/// Returns the first answer that is worse than before.
pub(super) fn compare(
    s: &ClusterStatus,
    group: &GroupStatus,
    before: &Answers,
) -> Result<(), String> {
    let asker = &s.node;
    for (&place, expected) in before {
        let answer = knock(place).map_err(|e| format!("node '{asker}' cannot ask {place}: {e}"))?;
        match (expected, answer) {
            (Expected::Reachable, Answer::Silent) => {
                return Err(format!("{} does not answer node '{asker}'", place.ip()));
            }
            (_, Answer::Silent) => return Err(format!("{place} does not answer node '{asker}'")),
            (Expected::Reachable, _) | (Expected::Connection, Answer::Accepted) => {}
            (_, Answer::Refused) => return Err(format!("{place} refuses connections")),
            (Expected::Page(error), Answer::Accepted) => {
                let got = url(s, group, place).and_then(|url| get(&url).err());
                if let Some(why) = got.filter(|why| Some(why) != error.as_ref()) {
                    let former = error.as_deref().unwrap_or("a page");
                    return Err(format!("{place} gave {former} before, and now fails: {why}"));
                }
            }
        }
    }
    Ok(())
}

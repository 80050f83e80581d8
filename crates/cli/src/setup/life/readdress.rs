//! `wolfpack cluster readdress`: gives nodes and their mirrors other addresses.
//!
//! With a quorum, the database gets them, and each node's service copies them into `joined.toml`. A node
//! without a quorum writes that copy itself, so that the nodes find each other again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NodeState, NodeStatus, Reply, Request};
use wolfpack_admin::mirror::asked::Line;
use wolfpack_host::{load_config, read_config, replace_file};
use wolfpack_insight::overview;
use wolfpack_jobs::stored;
use wolfpack_types::config::{Config, joined_path};
use wolfpack_types::objects::Node;

use super::{Consent, as_this_node, await_quorum, quorate};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::setup::{Places, machine, units};

const WRITING: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(crate) struct Readdress {
    /// An address, such as 10.0.0.2=10.0.0.12, or a whole subnet, such as 10.0.0.0/24=10.9.0.0/24
    #[arg(value_name = "OLD=NEW", required = true, value_parser = Change::parse)]
    changes: Vec<Change>,
    #[command(flatten)]
    consent: Consent,
}

/// Replaces the first `prefix` bits of the addresses that begin like `old`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Change {
    old: IpAddr,
    new: IpAddr,
    prefix: u32,
}

/// With the first bit of either family at the top.
fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()) << 96,
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

impl Change {
    fn parse(text: &str) -> Result<Self, String> {
        let side = |text: &str| {
            let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, p)| (ip, Some(p)));
            let ip: IpAddr =
                ip.trim().parse().map_err(|_| format!("'{ip}' is not an IP address"))?;
            let whole = if ip.is_ipv4() { 32 } else { 128 };
            let prefix =
                prefix.map_or(Some(whole), |p| p.parse().ok().filter(|p| (1..=whole).contains(p)));
            let prefix: u32 =
                prefix.ok_or_else(|| format!("'{text}' has an invalid prefix length"))?;
            if ip.is_unspecified() || ip.is_multicast() {
                return Err(format!("no node can have the address {ip}"));
            }
            // As 'ip address' prints it, a machine's address has the length of its subnet.
            let is_subnet = bits(ip).checked_shl(prefix).unwrap_or(0) == 0;
            Ok((ip, if is_subnet { prefix } else { whole }))
        };
        let (old, new) = text.split_once('=').ok_or("expected OLD=NEW")?;
        let (old, prefix) = side(old)?;
        let (new, new_prefix) = side(new)?;
        if old.is_ipv4() != new.is_ipv4() || prefix != new_prefix {
            return Err(
                "both sides must be of one family and size; otherwise name each address".into()
            );
        }
        Ok(Self { old, new, prefix })
    }

    fn covers(self, side: IpAddr, ip: IpAddr) -> bool {
        side.is_ipv4() == ip.is_ipv4() && (bits(side) ^ bits(ip)).leading_zeros() >= self.prefix
    }

    fn apply(self, ip: IpAddr) -> Option<IpAddr> {
        let moved = bits(ip) ^ bits(self.old) ^ bits(self.new);
        let [a, b, c, d, ..] = moved.to_be_bytes();
        let moved = if ip.is_ipv4() { [a, b, c, d].into() } else { moved.to_be_bytes().into() };
        self.covers(self.old, ip).then_some(moved)
    }
}

fn invalid(what: impl ToString, advice: &str) -> Failure {
    Failure::new(Exit::Invalid, what.to_string(), advice)
}

impl Readdress {
    fn moved(&self, ip: IpAddr) -> IpAddr {
        self.changes.iter().find_map(|change| change.apply(ip)).unwrap_or(ip)
    }

    /// Also after the change, so that a repeated command completes it.
    fn concerns(&self, ip: IpAddr) -> bool {
        self.changes.iter().any(|c| c.covers(c.old, ip) || c.covers(c.new, ip))
    }

    /// The nodes that are concerned, with their new addresses, and the plan in words.
    fn nodes(&self, config: &Config) -> Result<(Vec<Node>, Vec<String>), Failure> {
        let overlap = |c: &Change| {
            self.changes.iter().any(|d| c.covers(c.new, d.old) || d.covers(d.old, c.new))
        };
        if let Some(change) = self.changes.iter().find(|change| overlap(change)) {
            let what = format!("{} is both an old and a new address", change.new);
            return Err(invalid(
                what,
                "a repeated command would change it again: use one command for each step",
            ));
        }
        let mut plan = Vec::new();
        let mut nodes = config.known_nodes();
        nodes.retain(|node| config.nodes[&node.id].addresses.values().any(|ip| self.concerns(*ip)));
        for Node { name, contact, .. } in &mut nodes {
            let Some(contact) = contact else {
                let what = format!(
                    "node '{name}' has no public key, so its addresses are only in the configuration"
                );
                return Err(invalid(
                    what,
                    "change its [[peer]] section on all nodes, and restart them",
                ));
            };
            for (network, ip) in contact.addresses.iter_mut().filter(|(_, ip)| self.concerns(**ip))
            {
                let old = std::mem::replace(ip, self.moved(*ip));
                let before = if old == *ip { String::new() } else { format!(" in place of {old}") };
                plan.push(format!("node {name} has {ip} on network '{network}'{before}"));
            }
        }
        if nodes.is_empty() {
            let all = config
                .nodes
                .values()
                .flat_map(|n| n.addresses.values().map(|ip| format!("{} {ip}", n.name)));
            let advice = format!(
                "the nodes have {}. For a witness or a group, see the manual's 'Change addresses'",
                Vec::from_iter(all).join(", ")
            );
            return Err(invalid("no node has such an address", &advice));
        }
        Ok((nodes, plan))
    }

    pub(crate) fn run(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        as_this_node(session, "change the addresses of nodes")?;
        let path = Places::default().config;
        let mut config = load_config(&path).map_err(|e| invalid(e, ""))?;
        let (nodes, mut plan) = self.nodes(&config)?;
        let former = config.clone();
        nodes.iter().for_each(|node| config.readdress(node));
        let joined = config.joined_text();
        let text = read_config(&path).map_err(|e| invalid(e, ""))?;
        let next =
            Config::parse_with(&text, &joined).map_err(|e| invalid(e, "nothing was changed"))?;
        let own = Vec::from_iter(next.nodes[&next.me].addresses.values().copied());
        let present = machine::interfaces(|_| true)?;
        let lacking =
            own.iter().find(|ip| self.concerns(**ip) && present.iter().all(|i| i.address != **ip));
        let mut status = quorate(session);
        let running = match session.ask(&Request::NetworkDriver) {
            Ok(Reply::NetworkDriver(driver)) => Some(driver.networks),
            _ => None,
        };
        let is_stale = running.iter().flatten().any(|network| {
            let mut used = network
                .addresses
                .iter()
                .filter(|(node, _)| status.is_none() || **node == next.name);
            used.any(|(_, ip)| self.moved(*ip) != *ip)
        });
        let restarts = is_stale && lacking.is_none();
        if restarts {
            plan.push(format!("restart node {}; its groups move away first", next.name));
        }
        if let Some(status) = &status {
            check_free(status, &next)?;
            self.check_absent(status, &former)?;
        }
        if !self.consent.to(output, &plan)? {
            return Ok(());
        }
        if let Some(status) = &status {
            self.record(session, status, &nodes)?;
        }
        let is_written = || load_config(&path).is_ok_and(|written| written.nodes == next.nodes);
        // With a quorum the service writes the file, and informs the guard.
        let began = Instant::now();
        while status.is_some() && !is_written() && began.elapsed() < WRITING {
            std::thread::sleep(Duration::from_millis(50));
        }
        if !is_written() {
            replace_file(&joined_path(&path), joined.as_bytes(), 0o600)
                .map_err(|e| invalid(e, ""))?;
        }
        if restarts {
            let is_recorded = status.is_some();
            units::restart()?;
            status = await_quorum(session);
            status
                .iter()
                .filter(|_| !is_recorded)
                .try_for_each(|s| self.record(session, s, &nodes))?;
        }
        let mut open = Vec::from_iter(lacking.map(|ip| {
            format!("give this machine the address {ip}, then reboot it or repeat this command")
        }));
        match &status {
            Some(status) => open.extend(self.remaining(session, status, &nodes)?),
            None => {
                open.push("this node has no quorum: run the same command on the other nodes".into())
            }
        }
        let text = String::from_iter(open.iter().map(|step| format!("\nnext: {step}")));
        output.local(
            &json!({ "reply": "readdressed", "next": open }),
            &format!("the new addresses are recorded{text}"),
        )
    }

    /// A node that is down learns the new addresses from a member that it still knows, or by the same
    /// command, for which its service asks when its own address has changed.
    fn check_absent(&self, s: &ClusterStatus, former: &Config) -> Result<(), Failure> {
        let addresses = |name: &String| {
            let node = former.nodes.values().filter(|node| node.name == *name);
            node.flat_map(|node| node.addresses.values().copied()).collect::<Vec<IpAddr>>()
        };
        let members = s.view.iter().flat_map(|view| &view.members);
        if members.flat_map(addresses).any(|ip| self.moved(ip) == ip) {
            return Ok(());
        }
        let mut absent = s.nodes.iter().filter(|node| node.state == NodeState::Down);
        match absent.find(|node| !addresses(&node.name).into_iter().any(|ip| self.concerns(ip))) {
            Some(NodeStatus { name, .. }) => Err(Failure::new(
                Exit::Busy,
                format!(
                    "node '{name}' is down, and would know no address of any other node afterwards"
                ),
                format!(
                    "start it first; if it is gone for good, run 'wolfpack node remove {name}'"
                ),
            )),
            None => Ok(()),
        }
    }

    fn record(&self, session: &Session, s: &ClusterStatus, nodes: &[Node]) -> Result<(), Failure> {
        let contacts = nodes.iter().filter_map(|n| Some((n.name.clone(), n.contact.clone()?)));
        session.ask(&Request::NodeReaddress { contacts: contacts.collect() })?;
        for mirror in &s.mirrors {
            let old = || mirror.copies.iter().map(|copy| (copy.node.clone(), copy.address.ip()));
            let addresses = BTreeMap::from_iter(old().map(|(node, ip)| (node, self.moved(ip))));
            if addresses != old().collect() {
                let line = Some(Line { network: None, addresses });
                session.ask(&Request::MirrorSet {
                    disk: mirror.name.clone(),
                    rate_bytes: None,
                    wait_s: None,
                    line,
                })?;
            }
        }
        Ok(())
    }

    /// What needs another machine, or concerns the clients.
    fn remaining(
        &self,
        session: &Session,
        s: &ClusterStatus,
        nodes: &[Node],
    ) -> Result<Vec<String>, Failure> {
        let others = nodes.iter().filter(|node| node.name != s.node);
        let mut open = Vec::from_iter(others.map(|node| {
            format!(
                "unless that is done, run the same command on {} when it has its new address",
                node.name
            )
        }));
        let place = s.quorum.witness.as_deref().unwrap_or_default();
        let mut hosts = place
            .split(['-', '/', '[', ']'])
            .flat_map(|part| [part, part.split(':').next().unwrap_or(part)]);
        if let Some(old) =
            hosts.find_map(|host| host.parse().ok().filter(|ip| self.moved(*ip) != *ip))
        {
            open.push(format!(
                "if the witness has left {old} too, set it again: \
                 'wolfpack quorum set --witness PLACE'"
            ));
        }
        let roles = stored::roles(&session.service())?;
        for resource in &s.resources {
            let Some(old) = overview::address(resource).filter(|ip| self.moved(*ip) != *ip) else {
                continue;
            };
            let given = resource.properties.get("address").and_then(|text| text.split_once('/'));
            let new = format!(
                "{}{}",
                self.moved(old),
                given.map_or_else(String::new, |(_, prefix)| format!("/{prefix}"))
            );
            let name = &resource.name;
            open.push(if roles.iter().any(|role| *role.group_name(s) == resource.group) {
                format!("wolfpack role set {} --address {new} --yes", resource.group)
            } else {
                format!(
                    "wolfpack resource set {name} --set address={new} && \
                 wolfpack resource restart {name}"
                )
            });
        }
        Ok(open)
    }
}

fn check_free(s: &ClusterStatus, next: &Config) -> Result<(), Failure> {
    let is_of_node =
        |ip: &IpAddr| next.nodes.values().any(|node| node.addresses.values().any(|own| own == ip));
    match s.resources.iter().find_map(|r| Some((&r.name, overview::address(r).filter(is_of_node)?)))
    {
        Some((name, ip)) => {
            Err(invalid(format!("{ip} is the address of resource '{name}'"), "nothing was changed"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(change: &str, ip: &str) -> Option<String> {
        Change::parse(change).unwrap().apply(ip.parse().unwrap()).map(|ip| ip.to_string())
    }

    #[test]
    fn a_subnet_keeps_its_host_numbers_and_an_address_changes_alone() {
        assert_eq!(moved("10.0.0.0/24=10.9.8.0/24", "10.0.0.7").unwrap(), "10.9.8.7");
        assert_eq!(moved("10.0.0.0/24=10.9.8.0/24", "10.0.1.7"), None);
        assert_eq!(moved("fd00::/64=fd01::/64", "fd00::7").unwrap(), "fd01::7");
        assert_eq!(moved("fd00::/8=fe00::/8", "253.0.0.1"), None);
        for one in ["10.0.0.2=10.0.0.12", "10.0.0.2/24=10.0.0.12/24"] {
            assert_eq!(moved(one, "10.0.0.2").unwrap(), "10.0.0.12");
            assert_eq!(moved(one, "10.0.0.3"), None);
        }
    }

    #[test]
    fn a_wrong_change_is_refused() {
        for text in [
            "10.0.0.2",
            "b=10.0.0.2",
            "10.0.0.2=fd00::2",
            "10.0.0.0/24=10.1.0.0/16",
            "10.0.0.2=0.0.0.0",
            "10.0.0.0/33=10.1.0.0/33",
        ] {
            assert!(Change::parse(text).is_err(), "{text}");
        }
    }
}

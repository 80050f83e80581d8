//! Asks this node's firewall about packets that cannot be sent to it: from a client's address, to an
//! address that the node does not have yet. No rule is interpreted here. The kernel judges real packets
//! in a `copy` of the rules, so ufw, firewalld and Docker need no code of their own.

mod copy;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ipnet::IpNet;
use wolfpack_host::Program;

const RULES_BYTES_MAX: usize = 4 << 20;
const SOURCES_MAX: usize = 16;
/// Listing the rules rests so many times as long as it took, unless the rehearsal is thorough.
const REST: u32 = 200;
const REST_MAX: Duration = Duration::from_mins(10);
/// A quicker listing needs no rest.
const QUICK: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) is_udp: bool,
}

/// All of its addresses are of one family.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Question {
    pub(crate) interface: String,
    pub(crate) sources: BTreeSet<IpAddr>,
    pub(crate) targets: BTreeSet<Target>,
    /// The server to which the packets are forwarded, and its interface.
    pub(crate) onward: Option<(SocketAddr, String)>,
}

/// The packets that get through.
pub(crate) type Passed = BTreeSet<(Target, IpAddr)>;

impl Question {
    fn all(&self) -> Passed {
        self.targets
            .iter()
            .flat_map(|&target| self.sources.iter().map(move |&source| (target, source)))
            .collect()
    }
}

/// Each part has the command that loads it.
#[derive(Default)]
struct Rules(Vec<(String, String)>);

#[derive(Default)]
pub(crate) struct Firewall {
    /// The rules without the elements of their sets, which bans change all the time.
    outline: String,
    is_current: bool,
    rests_until: Option<Instant>,
    rules: OnceCell<Result<Rules, String>>,
    answers: BTreeMap<Question, Result<Passed, String>>,
}

/// The tables of a listing with their families and names. Wolfpack's own follow the lease, not the administrator.
fn tables(listing: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    listing.split_inclusive("\n}\n").filter_map(|table| {
        let mut words = table.lines().find_map(|line| line.strip_prefix("table "))?.split(' ');
        let family = words.next()?;
        let name = words.next()?;
        (!name.starts_with("wolfpack") && !["bridge", "arp"].contains(&family))
            .then_some((family, name, table))
    })
}

fn legacy() -> Result<Vec<(String, String)>> {
    let used = ["ip", "ip6"].into_iter().filter(|ip| {
        fs::read(format!("/proc/thread-self/net/{ip}_tables_names"))
            .is_ok_and(|names| !names.is_empty())
    });
    used.map(|ip| {
        Ok((format!("{ip}tables-legacy-restore"), saved(&[&format!("{ip}tables-legacy-save")])?))
    })
    .collect()
}

/// Runs a tool of the network, which must succeed.
fn run(words: &[&str], input: &str) -> Result<String> {
    Ok(Program::isolated(words[0]).args(&words[1..]).input(input).run()?)
}

/// Without dates and counters.
fn saved(command: &[&str]) -> Result<String> {
    let text = run(command, "")?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    Ok(lines
        .flat_map(|line| {
            [
                line.split_once(" [")
                    .filter(|_| line.starts_with(':'))
                    .map_or(line, |(chain, _)| chain),
                "\n",
            ]
        })
        .collect())
}

impl Rules {
    fn read() -> Result<Self> {
        let listing = run(&["nft", "--stateless", "list", "ruleset"], "")?;
        let mut parts = legacy()?;
        ensure!(
            listing.len() <= RULES_BYTES_MAX,
            "it has more than {} MiB of rules",
            RULES_BYTES_MAX >> 20
        );
        for (family, name, table) in tables(&listing) {
            // nft cannot load the matches that iptables has made.
            let may_be_of_iptables = family.starts_with("ip")
                && ["INPUT", "FORWARD", "PREROUTING", "POSTROUTING", "OUTPUT"]
                    .iter()
                    .any(|chain| table.contains(&format!("chain {chain} ")));
            let of_iptables = may_be_of_iptables
                .then(|| saved(&[&format!("{family}tables-nft-save"), "-t", name]).ok())
                .flatten();
            parts.push(match of_iptables.filter(|rules| rules.contains("COMMIT")) {
                Some(rules) => (format!("{family}tables-nft-restore"), rules),
                // A table with an owner would end with the program that loads it.
                None => (
                    "nft -f -".into(),
                    table
                        .split_inclusive('\n')
                        .filter(|line| !line.trim().starts_with("flags owner"))
                        .collect(),
                ),
            });
        }
        if parts.iter().any(|(_, rules)| rules.contains("--match-set")) {
            parts.insert(0, ("ipset restore".into(), run(&["ipset", "save"], "")?));
        }
        Ok(Self(parts))
    }

    fn lines(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|(_, rules)| rules.lines())
    }
}

impl Firewall {
    pub(crate) fn begin_round(&mut self) {
        self.is_current = self.rests_until.is_some_and(|end| Instant::now() < end);
    }

    fn rules(&mut self) -> Result<&Rules> {
        if !self.is_current {
            let began = Instant::now();
            let listing = run(&["nft", "--stateless", "--terse", "list", "ruleset"], "")?;
            let outline = tables(&listing)
                .map(|(.., table)| table.to_owned())
                .chain(legacy()?.into_iter().map(|(_, rules)| rules))
                .collect();
            if outline != self.outline {
                *self = Self { outline, ..Self::default() };
            }
            self.is_current = true;
            self.rests_until =
                (began.elapsed() > QUICK).then(|| began + REST_MAX.min(began.elapsed() * REST));
        }
        let read = || {
            if self.outline.is_empty() {
                Ok(Rules::default())
            } else {
                Rules::read().map_err(|e| format!("{e:#}"))
            }
        };
        self.rules.get_or_init(read).as_ref().map_err(|why| anyhow!("{why}"))
    }

    pub(crate) fn ask(&mut self, question: &Question) -> Result<Passed> {
        if self.rules()?.0.is_empty() {
            return Ok(question.all());
        }
        if !self.answers.contains_key(question) {
            let answer = copy::ask(self.rules()?, question).map_err(|e| format!("{e:#}"));
            self.answers.insert(question.clone(), answer);
        }
        self.answers[question].clone().map_err(|why| anyhow!(why))
    }

    /// An address of each network that the rules name: these are the clients that they tell apart.
    pub(crate) fn named_sources(&mut self, is_usable: &dyn Fn(IpAddr) -> bool) -> BTreeSet<IpAddr> {
        let lines =
            self.rules().into_iter().flat_map(Rules::lines).filter(|line| {
                !["drop", "reject"].iter().any(|end| line.to_lowercase().contains(end))
            });
        let words = lines.flat_map(|line| line.split([' ', ',', '\t', '-']));
        let networks = words.filter_map(|word| {
            word.parse::<IpNet>().or_else(|_| word.parse::<IpAddr>().map(IpNet::from)).ok()
        });
        networks
            .filter_map(|network| network.hosts().rev().take(8).find(|&ip| is_usable(ip)))
            .take(SOURCES_MAX)
            .collect()
    }

    /// Whether a rule leads a port elsewhere, as Docker's do, so that the copy has no server for it.
    pub(crate) fn translates(&mut self, port: u16) -> bool {
        let mut lines = self.rules().into_iter().flat_map(Rules::lines).map(str::to_lowercase);
        lines.any(|line| {
            (line.contains("dnat") || line.contains("redirect"))
                && line.split([' ', ':', ',']).any(|word| word.parse() == Ok(port))
        })
    }

    /// The command that opens a port.
    pub(crate) fn remedy(&self, Target { address, is_udp }: Target, is_forwarded: bool) -> String {
        let port = address.port();
        let protocol = if is_udp { "udp" } else { "tcp" };
        let has = |words: &str| self.outline.contains(words);
        match is_forwarded {
            false if has("jump ufw-user-input") || has("-j ufw-user-input") => format!("run 'ufw allow {port}/{protocol}' there"),
            true if has("jump ufw-user-forward") || has("-j ufw-user-forward") => format!("run 'ufw route allow {port}/{protocol}' there"),
            false if has("inet firewalld") => format!("run 'firewall-cmd --permanent --add-port={port}/{protocol}; firewall-cmd --reload' there"),
            true if has("DOCKER-USER") => "run 'iptables -I DOCKER-USER -m conntrack --ctstate DNAT -j ACCEPT' there, and at each boot".into(),
            false => format!("add '{protocol} dport {port} accept' to its input chain, before any rule that drops; 'nft list ruleset' there shows the rules"),
            true => "add 'ct status dnat accept' to its forward chain; 'nft list ruleset' there shows the rules".into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    /// The last digits of the sources that get through to port 80, by TCP and by UDP.
    fn passed(hook: &str, rules: &str, net: &str) -> String {
        let table = format!(
            "flush ruleset\ntable inet f {{ chain c {{ type filter hook {hook} priority 0; policy drop; {rules}\n}}\n}}"
        );
        run(&["nft", "-f", "-"], &table).unwrap();
        let ip = |host: u8| format!("{net}{host}").parse::<IpAddr>().unwrap();
        let question = Question {
            interface: "front".into(),
            sources: [ip(1), ip(2)].into(),
            targets: [false, true]
                .map(|is_udp| Target { address: (ip(50), 80).into(), is_udp })
                .into(),
            onward: (hook == "forward").then(|| ((ip(9), 8080).into(), "back".into())),
        };
        let all = Firewall::default().ask(&question).unwrap();
        all.iter()
            .map(|(target, source)| {
                source.to_string().replace(net, if target.is_udp { "u" } else { "t" })
            })
            .collect()
    }

    #[test]
    fn the_kernel_judges_packets_to_an_address_that_the_node_does_not_have() {
        if let Err(e) = unshare(CloneFlags::CLONE_NEWNET) {
            return wolfpack_skip::skip(format!("this needs a network namespace: {e}"));
        }
        for (net, ip) in [("10.1.1.", "ip"), ("fd00::", "ip6")] {
            assert_eq!(passed("input", "", net), "");
            assert_eq!(
                passed("input", &format!("{ip} daddr {net}50 tcp dport 80 accept"), net),
                "t1t2"
            );
            assert_eq!(
                passed("input", &format!("iifname front {ip} saddr {net}2 accept; reject"), net),
                "t2u2"
            );
            assert_eq!(passed("input", "iifname back accept", net), "");
            assert_eq!(passed("forward", "tcp dport 80 accept", net), "");
            assert_ne!(passed("forward", "oifname back tcp dport 8080 accept", net), "");
        }
    }
}

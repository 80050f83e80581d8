//! Checks that the packet filter admits traffic between the nodes, as far as its rules can be read.
//! What only real traffic can show is left to the check of the paths between nodes.

use super::{Finding, Topic};

const FIREWALL: Topic = Topic("Firewall");

/// A chain of `nft list ruleset`.
#[derive(Debug, Default)]
struct Chain<'a> {
    name: &'a str,
    lines: Vec<&'a str>,
}

impl Chain<'_> {
    /// Filters what comes in, and refuses what no rule has let in: by its policy, or (firewalld) by a last
    /// rule without a condition.
    fn closes(&self) -> bool {
        let hooked = self.lines.first().is_some_and(|l| l.contains("hook input"));
        let policy = self.lines.first().is_some_and(|l| l.contains("policy drop"));
        let last = self.lines.last().map(|rule| without_counter(rule)).unwrap_or_default();
        hooked && (policy || last.starts_with("drop") || last.starts_with("reject"))
    }

    fn accepts_all(&self) -> bool {
        self.lines.iter().any(|rule| without_counter(rule) == "accept")
    }
}

fn without_counter(rule: &str) -> String {
    let words: Vec<&str> = rule.split_whitespace().collect();
    match words.as_slice() {
        ["counter", "packets", _, "bytes", _, rest @ ..] => rest.join(" "),
        all => all.join(" "),
    }
}

fn chains(rules: &str) -> Vec<Chain<'_>> {
    let mut all: Vec<Chain<'_>> = Vec::new();
    let mut inside = false;
    // What Wolfpack's own tables accept must still pass the firewall.
    let mut is_own = false;
    for line in rules.lines().map(str::trim).filter(|l| !l.is_empty()) {
        if let Some(table) = line.strip_prefix("table ") {
            is_own = table.contains(" wolfpack");
        } else if is_own {
            continue;
        } else if let Some(name) = line.strip_prefix("chain ").and_then(|l| l.strip_suffix('{')) {
            all.push(Chain { name: name.trim(), lines: Vec::new() });
            inside = true;
        } else if line == "}" {
            inside = false;
        } else if let Some(chain) = all.last_mut()
            && inside
        {
            chain.lines.push(line);
        }
    }
    all
}

/// Whether a rule lets a port in: `udp dport 3343`, `th dport { 22, 3000-4000 }`.
fn names(rule: &str, protocol: &str, port: u16) -> bool {
    let Some((before, after)) = rule.split_once("dport ") else { return false };
    let given = before.split_whitespace().next_back().unwrap_or_default();
    if given != protocol && given != "th" || after.contains("drop") || after.contains("reject") {
        return false;
    }
    let ports = match after.strip_prefix('{').and_then(|a| a.split_once('}')) {
        Some((set, _)) => set,
        None => after.split_whitespace().next().unwrap_or_default(),
    };
    ports.split(',').any(|range| {
        // Of a map or a concatenation, the port is the last of the key.
        let key = range.split(':').next().unwrap_or_default();
        let key = key.split_whitespace().next_back().unwrap_or_default();
        let (first, last) = key.split_once('-').unwrap_or((key, key));
        let within = |first: u16, last: u16| (first..=last).contains(&port);
        first.parse().is_ok_and(|first| last.parse().is_ok_and(|last| within(first, last)))
    })
}

/// Whether a rule lets in all that comes from somewhere: by one of the interfaces, or from addresses.
fn trusts(rule: &str, interfaces: &[&str], all: &[Chain<'_>]) -> bool {
    let narrower = ["dport", "sport", "ct ", "icmp", "l4proto", "protocol", "xt match"];
    let ours = interfaces.iter().any(|i| rule.contains(&format!("\"{i}\"")));
    if narrower.iter().any(|n| rule.contains(n)) || !(ours || rule.contains("saddr")) {
        return false;
    }
    let words: Vec<&str> = rule.split_whitespace().collect();
    match words.as_slice() {
        [.., "accept"] => true,
        [.., "jump" | "goto", to] => all.iter().any(|c| c.name == *to && c.accepts_all()),
        _ => false,
    }
}

/// Whether a rule of iptables, whose matches nft may not show, could let any port in.
fn is_opaque(rule: &str) -> bool {
    let is_narrow = ["icmp", "dport", "conntrack", "\"state\"", "addrtype"]
        .iter()
        .any(|word| rule.contains(word));
    rule.contains("xt match")
        && rule.contains("accept")
        && (!is_narrow || rule.contains("multiport"))
}

/// What the rules say about a port; `interfaces` are those of the cluster's networks.
pub(super) fn judge(rules: Option<&str>, port: u16, interfaces: &[&str]) -> Finding {
    judge_for(rules, &["udp", "tcp"], port, interfaces)
}

/// The same for some protocols.
pub(super) fn judge_for(
    rules: Option<&str>,
    protocols: &[&str],
    port: u16,
    interfaces: &[&str],
) -> Finding {
    let Some(rules) = rules else { return FIREWALL.unknown("the packet filter cannot be read") };
    let all = chains(rules);
    let mut lines = all.iter().flat_map(|c| &c.lines);
    let missing: Vec<&str> = protocols
        .iter()
        .copied()
        .filter(|protocol| !lines.clone().any(|rule| names(rule, protocol, port)))
        .collect();
    if !all.iter().any(Chain::closes) || missing.is_empty() {
        return FIREWALL.good(format!("no rule was found that blocks port {port}"));
    }
    let missing = missing.join(" and ").to_uppercase();
    let closed = "incoming traffic is refused unless a rule allows it";
    if let Some(rule) = lines.find(|r| trusts(r, interfaces, &all) || is_opaque(r)) {
        return FIREWALL.unknown(format!(
            "cannot determine whether {missing} port {port} is open: {closed}, and a rule may \
             allow it ({rule}); see the paths to the other nodes"
        ));
    }
    let advice = if rules.contains("table inet firewalld") {
        let ports: Vec<String> =
            protocols.iter().map(|p| format!("--add-port={port}/{p}")).collect();
        let ports = ports.join(" ");
        format!(
            "run 'firewall-cmd --permanent {ports}' (with --zone=ZONE \
             for the zone of the cluster's interfaces), then 'firewall-cmd --reload'"
        )
    } else if rules.contains("chain ufw-user-input") {
        format!("run 'ufw allow {port}'")
    } else {
        format!(
            "allow {} port {port} from the cluster's networks",
            protocols.join(" ").to_uppercase().replace(' ', " and ")
        )
    };
    FIREWALL.bad(format!("{closed}, and no rule allows {missing} port {port}"), advice)
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    #[test]
    fn an_own_table_opens_no_port() {
        let rules = "table inet filter {\nchain input {\ntype filter hook input priority 0; policy drop;\n}\n}
            table inet wolfpack {\nchain output {\nip saddr @draining accept\n}\n}\n";
        assert_eq!(judge(Some(rules), 3343, &[]).grade, Grade::Bad);
    }

    fn grade(rules: &str) -> Grade {
        judge(Some(rules), 3343, &["eth1"]).grade
    }

    #[test]
    fn a_closed_port_is_found_however_the_filter_closes_it() {
        let closed = "table inet filter {\n chain input {\n  type filter hook input priority filter; \
                      policy drop;\n  tcp dport 22 accept\n RULE\n }\n}\n";
        for (rule, want) in [
            ("", Grade::Bad),
            ("udp dport 3343 accept", Grade::Bad),
            ("counter packets 3343 bytes 3343", Grade::Bad),
            ("th dport 3343 drop", Grade::Bad),
            ("th dport { 80, 33430 } accept", Grade::Bad),
            ("ip saddr 10.0.0.0/8 tcp dport 22 accept", Grade::Bad),
            ("iifname \"lo\" accept", Grade::Bad),
            ("meta l4proto { tcp, udp } th dport { 80, 3000-4000 } accept", Grade::Good),
            ("meta l4proto ipv6-icmp xt match \"icmp6\" accept", Grade::Bad),
            ("xt match \"conntrack\" accept", Grade::Bad),
            ("th dport 3343 accept", Grade::Good),
            ("ip saddr 10.0.0.0/8 accept", Grade::Unknown),
            ("iifname \"eth1\" counter packets 1 bytes 2 accept", Grade::Unknown),
            ("meta l4proto udp xt match \"multiport\" accept", Grade::Unknown),
        ] {
            assert_eq!(grade(&closed.replace("RULE", rule)), want, "{rule}");
        }
        assert_eq!(grade(&closed.replace("policy drop", "policy accept")), Grade::Good);
        assert_eq!(judge(None, 3343, &[]).grade, Grade::Unknown);
    }

    /// What firewalld 1.3 writes: no policy, but a last rule that refuses.
    #[test]
    fn firewalld_is_seen() {
        let rules = "table inet firewalld {\n chain filter_INPUT {\n  type filter hook input priority \
                     filter + 10; policy accept;\n  ct state { established, related } accept\n  \
                     iifname \"lo\" accept\n  ct state invalid drop\n  jump filter_INPUT_ZONES\n  \
                     reject with icmpx admin-prohibited\n }\n chain filter_INPUT_ZONES {\n  \
                     iifname \"eth1\" goto filter_IN_public\n  iifname \"docker0\" goto \
                     filter_IN_docker\n  goto filter_IN_public\n }\n chain filter_IN_docker {\n  accept\n \
                     }\n chain filter_IN_public {\n  jump filter_IN_public_allow\n }\n chain \
                     filter_IN_public_allow {\n  tcp dport 22 accept\n }\n}\n";
        let found = judge(Some(rules), 3343, &["eth1"]);
        assert!(found.grade == Grade::Bad && found.advice.contains("firewall-cmd"), "{found:?}");
        let ports = "tcp dport 3343 accept\n  udp dport 3343 accept";
        assert_eq!(grade(&rules.replace("tcp dport 22 accept", ports)), Grade::Good);
        let trusted =
            rules.replace("\"eth1\" goto filter_IN_public", "\"eth1\" goto filter_IN_docker");
        assert_eq!(grade(&trusted), Grade::Unknown);
    }
}

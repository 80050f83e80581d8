//! Imports `keepalived.conf`: the addresses of each VRRP instance become a group, and the instances
//! of a sync group share one group.
//!
//! The file belongs to one node and names no nodes, so preferred owners must be set afterwards.

mod servers;
mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Imported, Names, Networks, Report, list, object, receiver};
use crate::declared::{Declared, Field, Wrong};
use syntax::Statement;

/// What an instance needs for VRRP alone: the cluster has its own networks, keys and votes.
const VRRP: [&str; 26] = [
    "accept",
    "advert_int",
    "authentication",
    "debug",
    "dont_track_primary",
    "down_timer_adverts",
    "garp_lower_prio_delay",
    "garp_lower_prio_repeat",
    "garp_master_delay",
    "garp_master_refresh",
    "garp_master_refresh_repeat",
    "garp_master_repeat",
    "higher_prio_send_advert",
    "interface",
    "lower_prio_no_advert",
    "lvs_sync_daemon_interface",
    "mcast_src_ip",
    "native_ipv6",
    "skip_check_adv_addr",
    "strict_mode",
    "unicast_peer",
    "unicast_src_ip",
    "use_vmac",
    "version",
    "virtual_router_id",
    "vmac_xmit_base",
];

/// The quorum is not part of the text for `config apply`, which must also fit a cluster with a witness.
const ELECTION: &str = "the election by VRRP: two machines without a witness behave alike after \
    'wolfpack cluster create NAME --on-loss take-over', or 'wolfpack quorum set --on-loss take-over'";

/// Reads keepalived.conf.
pub(super) fn read(text: &str, networks: &Networks) -> Result<Imported, Vec<Wrong>> {
    if text.trim_start().starts_with('<') {
        let what = "this is XML: 'wolfpack import pacemaker' reads the CIB of Pacemaker";
        return Err(vec![(1, what.into())]);
    }
    let statements = syntax::parse(text)?;
    let mut file = File {
        networks,
        together: BTreeMap::new(),
        declared: Declared::default(),
        groups: Names::default(),
        resources: Names::default(),
        named: BTreeMap::new(),
        addresses: BTreeMap::new(),
        report: Report::default(),
        wrong: Vec::new(),
    };
    let of = |keyword: &'static str| statements.iter().filter(move |s| s.keyword() == keyword);
    let instances: BTreeSet<&str> = of("vrrp_instance").filter_map(|s| s.word(1)).collect();
    of("vrrp_sync_group").for_each(|s| file.sync_group(s, &instances));
    of("vrrp_instance").for_each(|s| file.instance(s));
    of("virtual_server").for_each(|s| file.virtual_server(s));
    file.mail(&statements);
    if let Some(first) = of("vrrp_instance").next() {
        file.report.changed(first.line, ELECTION);
    }
    for other in &statements {
        file.other(other);
    }
    if file.wrong.is_empty() {
        Ok(Imported { declared: file.declared, report: file.report })
    } else {
        Err(file.wrong)
    }
}

struct File<'a> {
    networks: &'a Networks,
    /// The sync group of an instance.
    together: BTreeMap<&'a str, &'a str>,
    declared: Declared,
    groups: Names,
    resources: Names,
    /// What groups are called here.
    named: BTreeMap<&'a str, String>,
    /// The group and the resource of each.
    addresses: BTreeMap<IpAddr, (String, String)>,
    report: Report,
    wrong: Vec<Wrong>,
}

impl<'a> File<'a> {
    fn sync_group(&mut self, s: &'a Statement, instances: &BTreeSet<&str>) {
        let Some(name) = s.word(1) else {
            return self.wrong.push((s.line, "the sync group has no name".into()));
        };
        for part in s.block.iter().filter(|part| part.keyword() != "smtp_alert") {
            if part.keyword() != "group" {
                let what = format!("'{}' of sync group '{name}'", part.keyword());
                self.report.left_out(part.line, what);
                continue;
            }
            for instance in part.block.iter().flat_map(|s| s.words.iter().map(move |w| (s.line, w)))
            {
                let (line, instance) = instance;
                if !instances.contains(instance.as_str()) {
                    self.wrong.push((line, format!("there is no instance '{instance}'")));
                } else if self.together.insert(instance, name).is_some() {
                    self.wrong.push((line, format!("'{instance}' is in two sync groups")));
                }
            }
        }
    }

    /// An instance as a group, or as a part of its sync group's.
    fn instance(&mut self, s: &'a Statement) {
        let Some(name) = s.word(1) else {
            return self.wrong.push((s.line, "the instance has no name".into()));
        };
        let whole = self.together.get(name).copied().unwrap_or(name);
        let group = match self.named.get(whole) {
            Some(group) => group.clone(),
            None => self.groups.take(whole, s.line, &mut self.report),
        };
        self.named.insert(whole, group.clone());
        // VRRP goes back to the node of the highest priority, unless told not to.
        let fields = BTreeMap::from([("failback", "immediate".to_owned())]);
        let whole = self.declared.groups.entry(group.clone());
        let whole = whole.or_insert_with(|| object(s.line, fields));
        // Of a sync group, one instance that stays keeps all where they are.
        if let Some(stays) = s.block.iter().find(|part| part.keyword() == "nopreempt") {
            let field = Field { value: "prevent".into(), line: stays.line };
            whole.fields.insert("failback".into(), field);
        }
        let interface = s.block.iter().find(|part| part.keyword() == "interface");
        let interface = interface.and_then(|part| part.word(1));
        let mut vrrp = Vec::new();
        for part in &s.block {
            match part.keyword() {
                "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                    for address in &part.block {
                        self.address(name, &group, interface, address);
                    }
                }
                "state" | "nopreempt" | "smtp_alert" => {}
                "priority" => {
                    let what = format!(
                        "priority {} of '{name}': the file does not name its node; run 'wolfpack \
                         group set {group} --preferred NODE,...', the highest priority first",
                        part.word(1).unwrap_or_default()
                    );
                    self.report.left_out(part.line, what);
                }
                known if VRRP.contains(&known) => vrrp.push(known),
                other => {
                    let what = format!("'{other}' of '{name}': {}", instead(other));
                    self.report.left_out(part.line, what);
                }
            }
        }
        if !vrrp.is_empty() {
            let what = format!("what only VRRP needs, of '{name}': {}", vrrp.join(", "));
            self.report.left_out(s.line, what);
        }
    }

    /// A virtual address: `ADDRESS[/PREFIX] [dev INTERFACE] [label LABEL] ...`.
    fn address(&mut self, instance: &str, group: &str, interface: Option<&str>, s: &Statement) {
        let text = s.keyword();
        let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, p)| (ip, Some(p)));
        let Ok(ip) = ip.parse::<IpAddr>() else {
            return self.wrong.push((s.line, format!("'{text}' is not an address")));
        };
        let longest = if ip.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(longest), |text| text.parse().map_err(|_| text));
        let prefix = match prefix {
            Ok(prefix) if prefix <= longest => prefix,
            _ => return self.wrong.push((s.line, format!("'{text}' has no valid prefix length"))),
        };
        let device = s.words.iter().position(|w| w == "dev").and_then(|at| s.word(at + 1));
        let (network, from) = self.networks.of(device.or(interface));
        let name = format!("{instance}-address");
        let name = self.resources.take(&name, s.line, &mut Report::default());
        let fields = BTreeMap::from([
            ("group", group.to_owned()),
            ("type", "ip-address".to_owned()),
            ("address", format!("{ip}/{prefix}")),
            ("network", network.to_owned()),
        ]);
        self.declared.resources.insert(name.clone(), object(s.line, fields));
        self.addresses.insert(ip, (group.into(), name.clone()));
        let what = format!("{ip}/{prefix} becomes resource '{name}' in group '{group}'");
        self.report.carried(s.line, what);
        if !from.is_empty() {
            self.report.changed(s.line, format!("{ip} is on the network '{network}'{from}"));
        }
    }

    /// `smtp_alert`, wherever it is switched on, with the addresses and the server of `global_defs`.
    fn mail(&mut self, statements: &[Statement]) {
        let is_on = |s: &&Statement| {
            ["smtp_alert", "smtp_alert_vrrp"].contains(&s.keyword())
                && s.word(1).and_then(wolfpack_kinds::values::parse_switch) != Some(false)
        };
        let Some(alert) = statements.iter().flat_map(|s| &s.block).find(is_on) else { return };
        let globals =
            statements.iter().filter(|s| s.keyword() == "global_defs").flat_map(|s| &s.block);
        let global = |keyword: &str| globals.clone().find(|s| s.keyword() == keyword);
        let to =
            list(global("notification_email").iter().flat_map(|s| &s.block).flat_map(|s| &s.words));
        if to.is_empty() {
            return self
                .report
                .left_out(alert.line, "'smtp_alert': the file has no 'notification_email'");
        }
        let server = global("smtp_server").and_then(|s| {
            let host = s.word(1)?;
            let port = s.word(2).unwrap_or("25");
            Some(if host.contains(':') {
                format!("smtp://[{host}]:{port}")
            } else {
                format!("smtp://{host}:{port}")
            })
        });
        let from = global("notification_email_from").and_then(|s| s.word(1));
        let command =
            receiver("mail", &[("mail", Some(&to)), ("from", from), ("smtp", server.as_deref())]);
        let what = format!(
            "'smtp_alert' becomes a receiver of all incidents and problems; run: {command}"
        );
        self.report.changed(alert.line, what);
    }

    /// Whatever stands beside instances and their sync groups.
    fn other(&mut self, s: &Statement) {
        let keyword = s.keyword();
        if !["vrrp_instance", "vrrp_sync_group", "virtual_server"].contains(&keyword) {
            let what = [keyword, s.word(1).unwrap_or_default()].join(" ");
            self.report.left_out(s.line, format!("'{}': {}", what.trim_end(), instead(keyword)));
        }
    }
}

/// What there is here in place of a keyword.
fn instead(keyword: &str) -> &'static str {
    match keyword {
        "global_defs" => "settings of keepalived itself",
        "include" => "included files are not read: copy their text into this one",
        "virtual_server_group" => "write one 'virtual_server ADDRESS PORT' for each of its members",
        "vrrp_script" | "track_script" | "vrrp_track_process" | "track_process" => {
            "make the program that it checks a resource of the group ('generic-service' or \
             'generic-application'): the cluster then starts, checks and moves it"
        }
        "track_interface" | "track_file" | "vrrp_track_file" => {
            "not needed: an 'ip-address' fails when its interface is down, and its group moves"
        }
        "virtual_routes" | "virtual_rules" | "static_routes" | "static_rules"
        | "static_ipaddress" => "use a 'generic-script' for routes and rules",
        "preempt_delay" => "a group returns when its node has been up for 30 seconds",
        "smtp_alert_faults" => "a receiver of 'wolfpack notify add' gets all problems",
        _ if keyword.starts_with("notify") => {
            "make what the script starts and stops a resource of the group: 'generic-script'"
        }
        _ => "it is unknown",
    }
}

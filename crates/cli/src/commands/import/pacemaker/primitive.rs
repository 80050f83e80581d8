//! Converts one CIB resource: its agent (to a resource type), parameters and meta attributes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use roxmltree::Node;
use wolfpack_kinds::domain::Domain;
use wolfpack_kinds::physical_disk;
use wolfpack_types::valid_name;

use super::circles::Waits;
use super::times::{Times, unmanaged};
use super::values::{INFINITY, milliseconds, prefix, score};
use super::{Cib, Inherited, Member, Texts};
use crate::declared::{IDENTITY, RESOURCE};
use crate::text_file;

/// Meta attributes that are carried over, or that are about the group as a whole.
const KNOWN: [&str; 8] = [
    "migration-threshold",
    "failure-timeout",
    "is-managed",
    "maintenance",
    "priority",
    "resource-stickiness",
    "ordered",
    "collocated",
];

/// The disk that a device's name stands for, and the number of its partition. None for what the name
/// does not tell from a logical volume or an array of disks.
fn disk_of(device: &str) -> Option<(&str, Option<&str>)> {
    let disks = ["sd", "vd", "mapper/mpath", "mapper/3", "disk/by-id/wwn-", "disk/by-id/scsi-"];
    let kind = disks
        .iter()
        .find(|kind| device.strip_prefix("/dev/").is_some_and(|name| name.starts_with(**kind)))?;
    let stem = device.trim_end_matches(|c: char| c.is_ascii_digit());
    let number = Some(&device[stem.len()..]).filter(|number| !number.is_empty());
    Some(
        match stem
            .strip_suffix("-part")
            .or_else(|| stem.strip_suffix('p').filter(|_| *kind == "mapper/3"))
        {
            Some(disk) if number.is_some() => (disk, number),
            // An identity may end in digits; these names end in letters.
            _ if ["sd", "vd", "mapper/mpath"].contains(kind) => (stem, number),
            _ => (device, None),
        },
    )
}

impl<'a> Cib<'a> {
    /// The resource; none where there is nothing like it here, which is said.
    pub(super) fn primitive(
        &mut self,
        id: &'a str,
        element: Node<'a, 'a>,
        unit: usize,
        inherited: &Inherited,
    ) -> Option<Member> {
        let line = self.line(element);
        let template = match self.get(element, "template") {
            None => None,
            Some(name) => {
                let found = self.ids.get(name).copied().filter(|n| n.has_tag_name("template"));
                if found.is_none() {
                    let what = format!("resource '{id}': there is no template '{name}'");
                    self.report.left_out(line, what);
                    return None;
                }
                self.several.entry(name).or_default().push(id);
                found
            }
        };
        let sources: Vec<_> = [Some(element), template].into_iter().flatten().collect();
        let [class, provider, kind] = ["class", "provider", "type"].map(|name| {
            // All are asked, so that none is reported as unread.
            let said: Vec<_> = sources.iter().filter_map(|n| self.get(*n, name)).collect();
            said.first().copied().unwrap_or_default()
        });
        if class.is_empty() || kind.is_empty() {
            self.report.left_out(line, format!("resource '{id}' has no class or no type"));
            return None;
        }
        let mut parameters = Texts::new();
        let mut meta = Texts::new();
        let mut times = Times::default();
        for &source in &sources {
            let add = |all: &mut Texts, more: Texts| {
                for (name, value) in more {
                    all.entry(name).or_insert(value);
                }
            };
            add(&mut parameters, self.pairs(source, "instance_attributes"));
            add(&mut meta, self.pairs(source, "meta_attributes"));
            self.times(id, source, &mut times);
            if !self.pairs(source, "utilization").is_empty() {
                let what = format!("load of '{id}': 'wolfpack resource set {id} --weight N'");
                self.report.left_out(line, what);
            }
        }
        meta.retain(|name, value| {
            (kind, &**name, &**value) != ("VirtualDomain", "allow-migrate", "true")
        });
        self.unknown_meta(line, id, &meta);
        let from = |more: &Texts, all: &mut Texts| {
            for (name, value) in more {
                all.entry(name.clone()).or_insert_with(|| value.clone());
            }
        };
        from(&inherited.parameters, &mut parameters);
        from(&inherited.meta, &mut meta);
        from(&self.defaults, &mut meta);
        let mut fields = self.kind(line, id, (class, provider, kind), &mut parameters)?;
        parameters.retain(|name, value| {
            let ours = IDENTITY.contains(&&**name) || RESOURCE.contains(&&**name);
            if ours {
                let what = format!(
                    "parameter {name}={value} of '{id}': the name stands for something else in this \
                     text"
                );
                self.report.left_out(line, what);
            }
            !ours
        });
        self.write_times(line, id, &times, &mut fields);
        self.policy(line, id, &meta, &mut fields);
        self.count_for_group(&meta, unit);
        let name = self.names.take(id, line, &mut self.report);
        Some(Member { line, name, unit, fields, parameters, depends_on: Waits::new() })
    }

    /// The resource type for an agent, and its properties in place of the agent's parameters.
    fn kind(
        &mut self,
        line: usize,
        id: &str,
        (class, provider, kind): (&str, &str, &str),
        parameters: &mut Texts,
    ) -> Option<BTreeMap<&'static str, String>> {
        let ours = match (class, kind) {
            ("ocf", "IPaddr2" | "IPaddr") => self.address(line, id, parameters),
            ("systemd" | "service" | "lsb", _) => {
                if !parameters.is_empty() {
                    let names: Vec<&str> = parameters.keys().map(String::as_str).collect();
                    let what =
                        format!("parameters of '{id}' ({}): it takes none", names.join(", "));
                    self.report.left_out(line, what);
                    parameters.clear();
                }
                Some(self.service(line, id, class, kind))
            }
            ("stonith", agent) => {
                let what = format!(
                    "fencing agent '{agent}' ('{id}') is not needed for safety; to speed up \
                     failover, configure it in [[peer.fence]] of the nodes"
                );
                self.report.left_out(line, what);
                return None;
            }
            ("ocf", "Filesystem") if self.is_on_a_volume(line, id, parameters) => return None,
            ("ocf", "Filesystem") => self
                .mirrored(line, id, parameters)
                .or_else(|| self.shared_disk(line, id, parameters)),
            ("ocf", "VirtualDomain") => self.guest(line, id, parameters),
            ("ocf", _) => None,
            _ => {
                let what = format!("resource '{id}': agents of class '{class}' are not supported");
                self.report.left_out(line, what);
                return None;
            }
        };
        Some(ours.unwrap_or_else(|| {
            let provider = if provider.is_empty() { "heartbeat" } else { provider };
            BTreeMap::from([("type", format!("ocf:{provider}:{kind}"))])
        }))
    }

    /// The resource for a `Filesystem` on a whole shared disk, whose name is the same on all nodes.
    fn shared_disk(
        &mut self,
        line: usize,
        id: &str,
        parameters: &mut Texts,
    ) -> Option<BTreeMap<&'static str, String>> {
        let get = |name: &str| parameters.get(name).map(|value| value.trim().to_owned());
        let device = get("device")?;
        let kind = get("fstype")?;
        let point = get("directory")?;
        let fits = ["ext4", "xfs"].contains(&&*kind) && valid_name(id);
        let (disk, partition) = disk_of(&device)?;
        if !fits {
            return None;
        }
        let mut fields = BTreeMap::from([
            ("type", physical_disk::NAME.into()),
            ("disk", id.to_owned()),
            ("mount_point", point.trim_end_matches('/').to_owned()),
            ("filesystem", kind),
        ]);
        fields.extend(partition.map(|number| ("partition", number.to_owned())));
        fields.extend(get("options").map(|options| ("mount_options", options)));
        let what = format!(
            "'{id}' becomes a '{}', which keeps other nodes out: once Pacemaker has unmounted it, run \
             'wolfpack disk add {id} --disk {disk}'",
            physical_disk::NAME
        );
        self.report.changed(line, what);
        let known = ["device", "directory", "fstype", "options"];
        for name in std::mem::take(parameters).keys().filter(|name| !known.contains(&name.as_str()))
        {
            self.report
                .left_out(line, format!("parameter '{name}' of '{id}': only the agent has it"));
        }
        Some(fields)
    }

    /// The CIB has only the path of a guest's definition.
    fn guest(
        &mut self,
        line: usize,
        id: &str,
        parameters: &mut Texts,
    ) -> Option<BTreeMap<&'static str, String>> {
        let path = Path::new(parameters.get("config").map_or("", String::as_str));
        let domain = match parameters.get("hypervisor") {
            Some(other) if other != "qemu:///system" => Err(format!("its hypervisor is {other}")),
            _ if !path.is_file() => {
                Err("this machine does not have the file; import on a node that has it".into())
            }
            _ => text_file::read(path).map_err(|e| e.what).and_then(|text| Domain::parse(&text)),
        };
        let kept = |why| {
            format!(
                "'{id}' keeps its agent, which does not migrate here: {}: {why}",
                path.display()
            )
        };
        let domain = domain.map_err(|why| self.report.changed(line, kept(why))).ok()?;
        let what = format!(
            "'{id}' becomes a 'virtual-machine' with the content of {}, and needs a group of its own. To fail \
             over it needs a watchdog or fencing agent, or its disks in its group and storage=group",
            path.display()
        );
        self.report.changed(line, what);
        for name in std::mem::take(parameters)
            .keys()
            .filter(|name| !["config", "hypervisor"].contains(&name.as_str()))
        {
            self.report
                .left_out(line, format!("parameter '{name}' of '{id}': only the agent has it"));
        }
        Some(
            [
                ("type", "virtual-machine".into()),
                ("domain", domain.text),
                ("storage", "shared".into()),
            ]
            .into(),
        )
    }

    fn service(
        &mut self,
        line: usize,
        id: &str,
        class: &str,
        name: &str,
    ) -> BTreeMap<&'static str, String> {
        if class == "lsb" {
            return BTreeMap::from([
                ("type", "generic-script".into()),
                ("script", format!("/etc/init.d/{name}")),
                ("init_script", "true".into()),
            ]);
        }
        let what = format!("'{id}' becomes a 'generic-service', and keeps its unit's Restart=");
        self.report.changed(line, what);
        BTreeMap::from([("type", "generic-service".into()), ("unit", name.into())])
    }

    /// An address, which then is leased as all are here. Without its prefix it stays with its agent,
    /// which finds that out by itself.
    fn address(
        &mut self,
        line: usize,
        id: &str,
        parameters: &mut Texts,
    ) -> Option<BTreeMap<&'static str, String>> {
        let text = parameters.get("ip")?.trim().to_owned();
        let mask = parameters.get("cidr_netmask").map(|m| m.trim().to_owned());
        let ip = text.parse::<IpAddr>().ok();
        let fits = |prefix: &u8| (1..=if text.contains(':') { 128 } else { 32 }).contains(prefix);
        let bits = mask.as_deref().and_then(prefix).filter(fits);
        let (Some(ip), Some(bits)) = (ip, bits) else {
            let why = match (ip, mask) {
                (None, _) => format!("'{text}' is not an address"),
                (_, None) => "it has no prefix length".into(),
                (_, Some(mask)) => format!("'{mask}' is not a prefix length for {text}"),
            };
            let what = format!(
                "'{id}' keeps its agent, because {why}: an 'ip-address' with \
                 address=ADDRESS/LENGTH is safer"
            );
            self.report.changed(line, what);
            return None;
        };
        let interface = parameters.get("nic").map(|nic| nic.trim().to_owned());
        let (network, from) = self.networks.of(interface.as_deref());
        let known = ["ip", "cidr_netmask", "nic"];
        let rest: Vec<&str> =
            parameters.keys().map(String::as_str).filter(|k| !known.contains(k)).collect();
        let rest = if rest.is_empty() { "" } else { &format!(", without {}", rest.join(", ")) };
        let what = format!("'{id}' becomes an 'ip-address' on network '{network}'{from}{rest}");
        let fields = BTreeMap::from([
            ("type", "ip-address".into()),
            ("address", format!("{ip}/{bits}")),
            ("network", network.to_owned()),
        ]);
        self.report.changed(line, what);
        parameters.clear();
        Some(fields)
    }

    /// Says which meta attributes have no equal; of what is inherited once, where it stands.
    pub(super) fn unknown_meta(&mut self, line: usize, whose: &str, meta: &Texts) {
        let started = |name: &str, value: &str| name == "target-role" && value != "Stopped";
        let rest: Vec<String> = meta
            .iter()
            .filter(|(name, value)| !KNOWN.contains(&&***name) && !started(name, value))
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        if !rest.is_empty() {
            let what = format!("{} of '{whose}' is not supported", rest.join(", "));
            self.report.left_out(line, what);
        }
    }

    /// What follows from failures, and whether the cluster has its hands on it.
    fn policy(
        &mut self,
        line: usize,
        id: &str,
        meta: &Texts,
        fields: &mut BTreeMap<&'static str, String>,
    ) {
        let mut unread = |name: &str, value: &str| {
            self.report.left_out(line, format!("{name} '{value}' of '{id}' cannot be read"));
        };
        if let Some(value) = meta.get("migration-threshold") {
            match score(value) {
                Some(n) if (1..INFINITY).contains(&n) => {
                    fields.insert("restart_threshold", (n - 1).to_string());
                }
                Some(_) => drop(fields.insert("restart_action", "restart".into())),
                None => unread("migration-threshold", value),
            }
        }
        if let Some(value) = meta.get("failure-timeout") {
            match milliseconds(value) {
                Some(0) => {}
                Some(ms) => drop(fields.insert("restart_period_ms", ms.to_string())),
                None => unread("failure-timeout", value),
            }
        }
        if unmanaged(meta) {
            fields.insert("maintenance", "yes".into());
        }
    }
}

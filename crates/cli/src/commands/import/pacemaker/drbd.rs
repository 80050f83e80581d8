//! Converts `ocf:linbit:drbd` under a `Filesystem` into one resource on a mirrored disk.
//! Constraints on the promoted clone apply to that resource.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::Node;
use wolfpack_kinds::physical_disk;
use wolfpack_types::valid_name;

use super::{Cib, CibPlace, Texts};

/// A clone of DRBD's agent.
#[derive(Debug)]
pub(super) struct Drbd<'a> {
    element: Node<'a, 'a>,
    /// Of the clone and of its primitive.
    ids: [&'a str; 2],
    /// DRBD's own name of the resource.
    resource: &'a str,
    /// The `Filesystem` on it.
    user: Option<String>,
}

/// All that there are. A `Filesystem` may come before its clone in the file.
pub(super) fn clones<'a>(configuration: Node<'a, 'a>) -> Vec<Drbd<'a>> {
    let one = |element: Node<'a, 'a>| {
        let primitive = element.children().find(|n| n.has_tag_name("primitive"))?;
        let agent = ["class", "provider", "type"].map(|name| primitive.attribute(name));
        (agent == [Some("ocf"), Some("linbit"), Some("drbd")]).then_some(())?;
        let value = |name| {
            let pair = element.descendants().find(|n| n.attribute("name") == Some(name));
            pair?.attribute("value")
        };
        // Two primaries are for a cluster file system.
        let most = value("promoted-max").or_else(|| value("master-max"));
        most.is_none_or(|most| most.trim() == "1").then_some(())?;
        let ids = [element.attribute("id")?, primitive.attribute("id")?];
        Some(Drbd { element, ids, resource: value("drbd_resource")?, user: None })
    };
    let all = configuration.descendants();
    all.filter(|n| n.has_tag_name("clone") || n.has_tag_name("master")).filter_map(one).collect()
}

/// The resources that a constraint is about.
pub(super) fn named<'a>(constraint: Node<'a, '_>) -> impl Iterator<Item = &'a str> {
    let sides = ["rsc", "with-rsc", "first", "then"].map(|side| constraint.attribute(side));
    let inner = constraint.descendants().filter(|n| n.has_tag_name("resource_ref"));
    sides.into_iter().chain(inner.map(|n| n.attribute("id"))).flatten()
}

fn names(constraint: Node<'_, '_>, ids: &[&str]) -> bool {
    named(constraint).any(|id| ids.contains(&id))
}

impl<'a> Cib<'a> {
    pub(super) fn is_drbd(&self, element: Node<'_, '_>) -> bool {
        self.drbd.iter().any(|clone| clone.element.id() == element.id())
    }

    /// Whether a constraint is about a clone that became a mirrored disk.
    pub(super) fn is_about_a_mirror(&self, constraint: Node<'_, '_>) -> bool {
        self.drbd.iter().any(|clone| clone.user.is_some() && names(constraint, &clone.ids))
    }

    /// The clone below a device: by its name, by a constraint, or as the only one.
    fn clone_below(&self, id: &str, device: &str) -> Option<usize> {
        if let Some(name) = device.strip_prefix("/dev/drbd/by-res/") {
            let name = name.split('/').next()?;
            return self.drbd.iter().position(|clone| clone.resource == name);
        }
        device.strip_prefix("/dev/drbd")?.parse::<u32>().ok()?;
        // The device may be that of a clone which is not imported.
        if self.drbd.len() == 1
            && self.ids.values().filter(|n| n.attribute("type") == Some("drbd")).count() == 1
        {
            return Some(0);
        }
        let group = self.ids.get(id)?.parent().and_then(|parent| parent.attribute("id"));
        let bound = |to: &str| -> Vec<usize> {
            let all = || self.ids.values().filter(|n| n.has_tag_name("rsc_colocation"));
            let with =
                |at: &usize| all().any(|c| names(*c, &[to]) && names(*c, &self.drbd[*at].ids));
            (0..self.drbd.len()).filter(with).collect()
        };
        let found = Some(bound(id)).filter(|own| !own.is_empty()).or_else(|| group.map(bound))?;
        // Of several only DRBD's own configuration knows which has this number.
        if found.len() == 1 { found.first().copied() } else { None }
    }

    /// Whether the resources on a clone use several of its volumes, or another than the first.
    fn has_volumes(&self, at: usize) -> bool {
        let primitives = self.ids.iter().filter(|(_, n)| n.has_tag_name("primitive"));
        let values = primitives.flat_map(|(id, n)| {
            n.descendants().filter_map(move |pair| Some((id, pair.attribute("value")?.trim())))
        });
        let devices: BTreeSet<_> = values
            .filter(|(id, value)| self.clone_below(id, value) == Some(at))
            .map(|(_, device)| device)
            .collect();
        let is_later = |device: &&str| device.split('/').nth(5).is_some_and(|volume| volume != "0");
        devices.len() > 1 || devices.iter().any(is_later)
    }

    /// Whether a `Filesystem` is on a DRBD resource with several volumes, which is said.
    pub(super) fn is_on_a_volume(&mut self, line: usize, id: &str, parameters: &Texts) -> bool {
        let below = parameters.get("device").and_then(|device| self.clone_below(id, device.trim()));
        let Some(at) = below.filter(|&at| self.has_volumes(at)) else { return false };
        let resource = self.drbd[at].resource;
        self.report.left_out(
            line,
            format!("'{id}' is on one of several volumes of DRBD resource '{resource}'"),
        );
        true
    }

    /// The resource for a `Filesystem` that is on DRBD.
    pub(super) fn mirrored(
        &mut self,
        line: usize,
        id: &str,
        parameters: &mut Texts,
    ) -> Option<BTreeMap<&'static str, String>> {
        let at = self.clone_below(id, parameters.get("device")?.trim())?;
        let kind = parameters.get("fstype").map_or("", |kind| kind.trim()).to_owned();
        let point = parameters.get("directory")?.trim().trim_end_matches('/').to_owned();
        let clone = &mut self.drbd[at];
        if clone.user.is_some() || !["ext4", "xfs"].contains(&kind.as_str()) {
            return None;
        }
        clone.user = Some(id.to_owned());
        let resource = clone.resource;
        let clone = clone.ids[0];
        let disk = if valid_name(resource) { resource.to_owned() } else { format!("drbd{at}") };
        let options = parameters.remove("options").unwrap_or_default();
        let known = ["device", "directory", "fstype"];
        let rest: Vec<&str> =
            parameters.keys().map(String::as_str).filter(|k| !known.contains(k)).collect();
        let rest = if rest.is_empty() { "" } else { &format!(", without {}", rest.join(", ")) };
        let what = format!(
            "'{id}' and '{clone}' become a '{}' on a mirrored disk{rest}: {}",
            physical_disk::NAME,
            self.adoption(resource, &disk)
        );
        self.report.changed(line, what);
        parameters.clear();
        Some(BTreeMap::from([
            ("type", physical_disk::NAME.into()),
            ("disk", disk),
            ("mount_point", point),
            ("filesystem", kind),
            ("mount_options", options),
        ]))
    }

    fn adoption(&self, resource: &str, disk: &str) -> String {
        let (a, b) = if let [a, b] = self.nodes[..] { (a, b) } else { ("NODE", "NODE") };
        format!(
            "while its copies are in sync, stop it in Pacemaker, run 'drbdadm down {resource}' on both \
             nodes, then 'wolfpack disk mirror {disk} --on {a}:DEVICE,{b}:DEVICE --adopt' ('drbdadm \
             sh-ll-dev {resource}' prints DEVICE; if it prints several volumes, copy the data instead)"
        )
    }

    /// When all resources are read: each clone stands for what it became, or is left out.
    pub(super) fn place_clones(&mut self) {
        for at in 0..self.drbd.len() {
            let Drbd { element, ids, resource, ref user } = self.drbd[at];
            let place = user.as_deref().and_then(|id| self.places.get(id).copied()).flatten();
            // A primitive alone is known by its group, of which it is the only member.
            let place = place.map(|place| match place {
                CibPlace::Unit(unit) => {
                    self.units[unit].members.first().map_or(place, |&m| CibPlace::Member(m))
                }
                CibPlace::Member(_) => place,
            });
            if self.has_volumes(at) {
                let what = format!(
                    "clone '{}': a mirror has one volume. Create one for each, copy the data, and add them to the group",
                    ids[0]
                );
                self.report.left_out(self.line(element), what);
            } else if place.is_none() {
                let what = format!(
                    "clone '{}': no Filesystem with ext4 or xfs was found directly on it. To keep its \
                     data: {}; then give the disk to a '{}'",
                    ids[0],
                    self.adoption(resource, resource),
                    physical_disk::NAME
                );
                self.report.left_out(self.line(element), what);
            }
            self.places.extend(ids.map(|id| (id, place)));
        }
    }
}

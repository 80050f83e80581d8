//! Reads and changes the devices in libvirt's XML. All other text stays as it is.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result};
use roxmltree::{Document, Node};
use wolfpack_guests::images::{Image, Sight};

pub(crate) type Element<'a> = Node<'a, 'a>;
type Edit = (Range<usize>, String);

pub(crate) fn child<'a>(node: Element<'a>, name: &str) -> Option<Element<'a>> {
    node.children().find(|n| n.has_tag_name(name))
}

pub(crate) fn setting<'a>(node: Element<'a>, element: &str, attribute: &str) -> Option<&'a str> {
    child(node, element)?.attribute(attribute)
}

pub(crate) fn line(node: Element<'_>) -> u32 {
    node.document().text_pos_at(node.range().start).row
}

fn text(node: Element<'_>) -> &str {
    &node.document().input_text()[node.range()]
}

pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&apos;")
}

pub(crate) fn is_writable_disk(device: Element<'_>) -> bool {
    device.has_tag_name("disk")
        && child(device, "readonly").is_none()
        && device.attribute("device") != Some("cdrom")
}

/// Of a `<disk>`, `<backingStore>` or `<mirror>`.
pub(crate) fn image(disk: Element<'_>) -> Option<Image> {
    let source = child(disk, "source")?;
    let hosts = source.children().filter(|n| n.has_tag_name("host"));
    let parts = ["file", "dev", "protocol", "name", "pool", "volume", "port", "socket"];
    let name = Vec::from_iter(
        [source]
            .into_iter()
            .chain(hosts)
            .flat_map(|n| parts.map(|part| n.attribute(part)))
            .flatten(),
    );
    let private = child(source, "privateData").map_or("", text);
    (!name.is_empty()).then(|| Image {
        name: name.join(":"),
        kind: disk.attribute("type").unwrap_or("file").into(),
        format: setting(disk, "driver", "type").unwrap_or("raw").into(),
        source: text(source).replacen(private, "", 1),
    })
}

pub(crate) fn device_image(path: &str) -> Image {
    Image {
        name: path.into(),
        kind: "block".into(),
        format: "raw".into(),
        source: format!("<source dev='{}'/>", escaped(path)),
    }
}

pub(crate) fn local_image(path: &str, format: &str) -> Image {
    let image = Image { format: format.into(), ..device_image(path) };
    match wolfpack_diskarb::gate::number_of(path.as_ref()) {
        Ok(_) => image,
        Err(_) => Image {
            kind: "file".into(),
            source: format!("<source file='{}'/>", escaped(path)),
            ..image
        },
    }
}

/// Of a disk or interface.
fn key(device: Element<'_>) -> Option<String> {
    match device.tag_name().name() {
        "disk" => setting(device, "target", "dev").map(Into::into),
        "interface" => setting(device, "mac", "address").map(str::to_lowercase),
        _ => None,
    }
}

fn with_attribute(node: Element<'_>, name: &str, value: &str) -> Edit {
    let after_tag = node.range().start + 1 + node.tag_name().name().len();
    match node.attribute_node(name) {
        Some(present) => (present.range(), format!("{name}='{value}'")),
        None => (after_tag..after_tag, format!(" {name}='{value}'")),
    }
}

/// libvirt then reads the backing chain from the images.
fn with_image(disk: Element<'_>, new: &Image) -> Vec<Edit> {
    let mut edits = vec![with_attribute(disk, "type", &new.kind)];
    let mut source = new.source.clone();
    match child(disk, "driver") {
        Some(driver) => edits.push(with_attribute(driver, "type", &new.format)),
        None => source += &format!("<driver type='{}'/>", new.format),
    }
    edits.extend(child(disk, "source").map(|old| (old.range(), source)));
    edits.extend(child(disk, "backingStore").map(|old| (old.range(), String::new())));
    edits
}

/// A disk or interface.
pub(crate) struct Device {
    /// The name of its image, or its network.
    pub(crate) source: String,
    pub(crate) text: String,
}

/// A definition, or the status file that libvirt keeps of a running guest.
pub(crate) struct Xml<'a>(Document<'a>);

impl<'a> Xml<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        Ok(Self(Document::parse(text)?))
    }

    pub(crate) fn domain(&self) -> Element<'_> {
        let root = self.0.root_element();
        child(root, "domain").unwrap_or(root)
    }

    pub(crate) fn content(&self, path: &[&str]) -> Option<&str> {
        path.iter()
            .try_fold(self.domain(), |node, name| child(node, name))?
            .text()
            .map(str::trim)
            .filter(|text| !text.is_empty())
    }

    /// Without its dashes.
    pub(crate) fn uuid(&self) -> Option<String> {
        Some(self.content(&["uuid"])?.replace('-', "").to_lowercase())
    }

    pub(crate) fn elements(&self) -> impl Iterator<Item = Element<'_>> {
        child(self.domain(), "devices")
            .into_iter()
            .flat_map(|all| all.children())
            .filter(Node::is_element)
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = Element<'_>> {
        self.elements().filter(|&device| is_writable_disk(device))
    }

    /// The paths of the disks that it only reads.
    pub(crate) fn media(&self) -> impl Iterator<Item = &str> {
        self.elements()
            .filter(|&d| d.has_tag_name("disk") && !is_writable_disk(d))
            .filter_map(|d| setting(d, "source", "file"))
    }

    /// The names of the images below those of its disks.
    pub(crate) fn backing(&self) -> impl Iterator<Item = String> {
        let chains = self.disks().flat_map(|disk| {
            std::iter::successors(child(disk, "backingStore"), |&n| child(n, "backingStore"))
        });
        chains.filter_map(image).map(|image| image.name)
    }

    pub(crate) fn sight(&self) -> Sight {
        let is_snapshot = setting(self.0.root_element(), "job", "async") == Some("snapshot");
        let pivot = self.disks().find_map(|disk| {
            let mirror = child(disk, "mirror").filter(|mirror| mirror.has_attribute("ready"))?;
            Some(format!(
                "a block job was ready to switch {} to {}",
                key(disk)?,
                image(mirror).unwrap_or_default().name
            ))
        });
        Sight {
            disks: self.disks().filter_map(|disk| key(disk).zip(image(disk))).collect(),
            switch: pivot.or_else(|| is_snapshot.then(|| "a snapshot was being made".into())),
        }
    }

    /// By target or hardware address.
    pub(crate) fn devices(&self) -> BTreeMap<String, Device> {
        let all = self.elements().filter_map(|device| {
            let network =
                ["network", "bridge"].iter().find_map(|name| setting(device, "source", name));
            let source = network.map_or_else(|| image(device).unwrap_or_default().name, Into::into);
            Some((key(device)?, Device { source, text: text(device).into() }))
        });
        all.collect()
    }

    fn edited(&self, mut edits: Vec<Edit>) -> String {
        let mut text = self.0.input_text().to_owned();
        edits.sort_by_key(|(range, _)| (range.start, range.end));
        edits.into_iter().rev().for_each(|(range, new)| text.replace_range(range, &new));
        text
    }

    /// `images`: by their targets.
    pub(crate) fn with_images(&self, images: &BTreeMap<String, Image>) -> String {
        self.edited(
            self.elements()
                .filter_map(|disk| Some(with_image(disk, images.get(&key(disk)?)?)))
                .flatten()
                .collect(),
        )
    }

    /// Gives these disks the cache mode that they have in `model`. Not every file system allows that of a device.
    pub(crate) fn with_caches_of(
        &self,
        model: &Xml<'_>,
        images: &BTreeMap<String, Image>,
    ) -> String {
        let edits = self.disks().filter_map(|disk| {
            let former = model.disks().find(|&former| key(former) == key(disk))?;
            if !key(disk).is_some_and(|key| images.contains_key(&key)) {
                return None;
            }
            Some(with_attribute(
                child(disk, "driver")?,
                "cache",
                &escaped(setting(former, "driver", "cache").unwrap_or("default")),
            ))
        });
        self.edited(edits.collect())
    }

    /// Replaces, adds or removes devices. A new one loses its address if another device has got that.
    pub(crate) fn with_devices(
        &self,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<String> {
        let mut edits = Vec::new();
        for (name, new) in changes {
            let mut new = new.clone().unwrap_or_default();
            if let Some(old) = self.elements().find(|&device| key(device).as_ref() == Some(name)) {
                edits.push((old.range(), new));
                continue;
            }
            for taken in self.elements().filter_map(|device| child(device, "address")) {
                new = new.replace(text(taken), "");
            }
            let end = self.elements().last().context("the definition has no device")?.range().end;
            edits.push((end..end, new));
        }
        Ok(self.edited(edits))
    }

    /// Names the volumes of pools by their paths, so that other nodes need no such pool.
    pub(crate) fn without_volumes(
        &self,
        path_of: impl Fn(&str, &str) -> Result<String>,
    ) -> Result<String> {
        let mut edits = Vec::new();
        for disk in self.elements().filter(|device| device.attribute("type") == Some("volume")) {
            let (Some(pool), Some(volume)) =
                (setting(disk, "source", "pool"), setting(disk, "source", "volume"))
            else {
                continue;
            };
            let path = path_of(pool, volume).with_context(|| {
                format!(
                    "line {}: start the pool '{pool}', or give the path of '{volume}'",
                    line(disk)
                )
            })?;
            let new = local_image(path.trim(), "");
            let attribute = if new.kind == "block" { "dev" } else { "file" };
            let range = |name| {
                child(disk, "source")
                    .and_then(|source| source.attribute_node(name))
                    .map(|a| a.range())
            };
            edits.push(with_attribute(disk, "type", &new.kind));
            edits.extend(range("pool").zip(Some(format!("{attribute}='{}'", escaped(&new.name)))));
            edits.extend(range("volume").zip(Some(String::new())));
        }
        Ok(self.edited(edits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(devices: &str) -> String {
        format!("<domain><devices>{devices}</devices></domain>")
    }

    #[test]
    fn a_new_image_has_its_format_and_no_stale_chain() {
        let old = domain(
            "<disk><source file='/a'/><backingStore><source file='/b'/></backingStore><target dev='vda'/></disk>",
        );
        let images = [("vda".into(), local_image("/it's & more", "qcow2"))].into();
        let new = Xml::parse(&old).unwrap().with_images(&images);
        let new = Xml::parse(&new).unwrap();
        assert_eq!((new.sight().disks, new.backing().count()), (images, 0));
    }

    #[test]
    fn a_copied_disk_gets_its_former_cache_mode() {
        let with = |driver| domain(&format!("<disk><driver {driver}/><target dev='vda'/></disk>"));
        let (own, images) = (with("cache='none'"), [("vda".into(), Image::default())].into());
        for (former, new) in [("", "cache='default'"), ("cache='unsafe'", "cache='unsafe'")] {
            assert_eq!(
                Xml::parse(&own)
                    .unwrap()
                    .with_caches_of(&Xml::parse(&with(former)).unwrap(), &images),
                with(new)
            );
        }
    }

    #[test]
    fn only_a_snapshot_or_a_ready_job_is_a_switch() {
        for (job, mirror, is_switch) in [
            ("snapshot", "", true),
            ("backup", "", false),
            ("none", "<mirror/>", false),
            ("none", "<mirror ready='yes'/>", true),
        ] {
            let disk =
                domain(&format!("<disk><source file='/a'/>{mirror}<target dev='vda'/></disk>"));
            let status = format!("<domstatus><job async='{job}'/>{disk}</domstatus>");
            assert_eq!(
                Xml::parse(&status).unwrap().sight().switch.is_some(),
                is_switch,
                "{status}"
            );
        }
    }
}

//! Reads what the cluster must know from libvirt's definition of a guest, and changes its disks.

use std::ops::Range;

use roxmltree::{Document, Node};
use wolfpack_types::valid_name;

pub const BYTES_MAX: usize = 32 << 10;
/// The parser recurses, so this also bounds its stack.
const ELEMENTS_MAX: usize = 800;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Domain {
    pub text: String,
    pub name: String,
    /// `kvm` or `qemu`.
    pub hypervisor: String,
    pub machine: String,
    /// The whole element.
    pub processor: String,
    /// Those that the guest can write to.
    pub disks: Vec<Disk>,
    /// Of the host: bridges and others.
    pub interfaces: Vec<String>,
    /// Of libvirt.
    pub networks: Vec<String>,
    /// Paths that it only reads.
    pub media: Vec<String>,
    /// An element whose state is in the host, and cannot leave it.
    pub bound_by: Option<String>,
    /// Where a UUID belongs, if it has none.
    lacks_uuid: Option<usize>,
    /// Where `persistent_state` belongs, if an emulated TPM does not have it.
    lacks_persistence: Option<usize>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Disk {
    /// None: QEMU reaches it over the network.
    pub path: Option<String>,
    /// Such as `vda`.
    pub target: String,
    pub format: String,
    /// The host keeps its blocks in memory.
    pub is_cached: bool,
    element: Range<usize>,
    /// What stays when its source is replaced: the other attributes of its driver, and the other elements.
    tuning: String,
    rest: String,
}

fn child<'a>(node: Node<'a, 'a>, name: &str) -> Option<Node<'a, 'a>> {
    node.children().find(|n| n.has_tag_name(name))
}

fn setting<'a>(node: Node<'a, 'a>, element: &str, attribute: &str) -> Option<&'a str> {
    child(node, element)?.attribute(attribute)
}

fn wrong(node: Node<'_, '_>, why: &str) -> String {
    format!("line {}: {why}", node.document().text_pos_at(node.range().start).row)
}

impl Domain {
    /// # Errors
    /// The text is no XML, or too large.
    pub fn check_form(text: &str) -> Result<(), String> {
        Self::document(text).map(drop)
    }

    fn document(text: &str) -> Result<Document<'_>, String> {
        if !text.trim_start_matches('\u{feff}').trim_start().starts_with('<') {
            return Err("expected the XML itself, as 'virsh dumpxml --inactive' prints it".into());
        }
        if text.len() > BYTES_MAX
            || text.split('<').filter(|tag| !tag.starts_with('/')).count() > ELEMENTS_MAX
        {
            return Err(format!(
                "it has more than {} KiB, or {ELEMENTS_MAX} elements",
                BYTES_MAX >> 10
            ));
        }
        Document::parse(text).map_err(|e| e.to_string())
    }

    /// # Errors
    /// What is wrong, and in which line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let document = Self::document(text)?;
        let root = document.root_element();
        let hypervisor = root
            .attribute("type")
            .filter(|t| root.has_tag_name("domain") && ["kvm", "qemu"].contains(t));
        let hypervisor =
            hypervisor.ok_or_else(|| wrong(root, "expected <domain type='kvm'> or type='qemu'"))?;
        let name = child(root, "name").filter(|name| name.text().is_some_and(valid_name));
        let name = name.ok_or_else(|| {
            wrong(
                root,
                "it needs a <name> of letters, digits, '-', '_' and '.'; see 'virsh domrename'",
            )
        })?;
        let os = child(root, "os").ok_or_else(|| wrong(root, "it needs <os>"))?;
        let mut domain = Self {
            text: text.into(),
            name: name.text().unwrap_or_default().into(),
            hypervisor: hypervisor.into(),
            machine: setting(os, "type", "machine").unwrap_or_default().into(),
            processor: child(root, "cpu").map_or("", |cpu| &text[cpu.range()]).into(),
            disks: Vec::new(),
            interfaces: Vec::new(),
            networks: Vec::new(),
            media: ["kernel", "initrd", "loader"]
                .iter()
                .filter_map(|e| Some(child(os, e)?.text()?.into()))
                .collect(),
            bound_by: None,
            lacks_uuid: child(root, "uuid").is_none().then(|| name.range().end),
            lacks_persistence: None,
        };
        for device in child(root, "devices").iter().flat_map(Node::children) {
            domain.add(device).map_err(|why| wrong(device, why))?;
        }
        Ok(domain)
    }

    fn add(&mut self, device: Node<'_, '_>) -> Result<(), &'static str> {
        let source = |attribute| setting(device, "source", attribute).map(String::from);
        let path = source("file").or_else(|| source("dev"));
        let is_read_only =
            child(device, "readonly").is_some() || device.attribute("device") == Some("cdrom");
        match (device.tag_name().name(), device.attribute("type").unwrap_or("file")) {
            (element @ ("hostdev" | "filesystem" | "shmem"), _) | (_, element @ "hostdev") => {
                self.bound_by = Some(element.into());
            }
            ("tpm", _) if setting(device, "backend", "type") == Some("emulator") => {
                self.lacks_persistence = child(device, "backend")
                    .filter(|backend| !backend.has_attribute("persistent_state"))
                    .and_then(|backend| Some(backend.attribute_node("type")?.range().end));
            }
            ("interface", _) if setting(device, "mac", "address").is_none() => {
                return Err(
                    "the interface needs a <mac address=.../>, or every start gives it another",
                );
            }
            ("interface", "network") => self.networks.extend(source("network")),
            ("interface", _) => self.interfaces.extend(source("bridge").or(path)),
            ("disk", _) if is_read_only || child(device, "source").is_none() => {
                self.media.extend(path)
            }
            ("disk", _) if device.attribute("device") == Some("lun") => {
                return Err("use device='disk' instead of 'lun'");
            }
            ("disk", kind)
                if kind == "network" || path.as_ref().is_some_and(|path| path.starts_with('/')) =>
            {
                let tuning =
                    child(device, "driver").into_iter().flat_map(|driver| driver.attributes());
                let tuning = tuning
                    .filter(|a| !["name", "type", "cache", "copy_on_read"].contains(&a.name()));
                let rest = device.children().filter(|n| {
                    !["driver", "source", "backingStore", "auth"].contains(&n.tag_name().name())
                });
                self.disks.push(Disk {
                    path,
                    target: setting(device, "target", "dev").unwrap_or_default().into(),
                    format: setting(device, "driver", "type").unwrap_or("raw").into(),
                    is_cached: !matches!(
                        setting(device, "driver", "cache"),
                        Some("none" | "directsync")
                    ),
                    element: device.range(),
                    tuning: tuning.flat_map(|a| [" ", &self.text[a.range()]]).collect(),
                    rest: rest.map(|n| &self.text[n.range()]).collect(),
                });
            }
            ("disk", _) => {
                return Err(
                    "the disk needs the type file or block with an absolute path, or network; 'virsh vol-path' prints that of a volume",
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// The definition in which these disks are raw block devices. It gets `uuid` if it has none, and
    /// its TPM outlasts a stop: libvirt would delete that of a transient guest.
    #[must_use]
    pub fn with_devices(&self, devices: &[(usize, String)], uuid: Option<u128>) -> String {
        let disks = devices.iter().filter_map(|(index, path)| {
            let Disk { element, tuning, rest, .. } = self.disks.get(*index)?;
            let path = path.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&apos;");
            let driver = format!("<driver name='qemu' type='raw' cache='none'{tuning}/>");
            Some((
                element.clone(),
                format!(
                    "<disk type='block' device='disk'>{driver}<source dev='{path}'/>{rest}</disk>"
                ),
            ))
        });
        let uuid = self
            .lacks_uuid
            .zip(uuid)
            .map(|(at, uuid)| (at..at, format!("<uuid>{uuid:032x}</uuid>")));
        let tpm = self.lacks_persistence.map(|at| (at..at, " persistent_state='yes'".into()));
        let mut changes: Vec<_> = disks.chain(uuid).chain(tpm).collect();
        let mut text = self.text.clone();
        changes.sort_by_key(|(range, _)| range.start);
        changes.into_iter().rev().for_each(|(range, new)| text.replace_range(range, &new));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(devices: &str) -> Result<Domain, String> {
        Domain::parse(&format!(
            "\u{feff}<domain type='kvm'><name>erp</name><os/>\r\n<devices>{devices}</devices></domain>"
        ))
    }

    #[test]
    fn only_the_source_of_a_disk_is_replaced() {
        let domain = with("<disk device='cdrom'><source file='/a.iso'/></disk><hostdev/>
            <disk><driver type='qcow2' discard='unmap'/><source file='/a'/><target dev='vda'/></disk>").unwrap();
        assert_eq!((&*domain.media[0], domain.bound_by.as_deref()), ("/a.iso", Some("hostdev")));
        let text = domain.with_devices(&[(0, "/dev/a'&".into())], Some(7));
        assert!(
            ["discard='unmap'", "<target dev='vda'/>", "07</uuid>"]
                .iter()
                .all(|part| text.contains(part)),
            "{text}"
        );
        let disk = Domain::parse(&text).unwrap().disks.remove(0);
        assert_eq!(
            (disk.path.as_deref(), &*disk.format, disk.is_cached),
            (Some("/dev/a'&"), "raw", false)
        );
    }

    #[test]
    fn an_emulated_tpm_outlasts_a_stop_unless_the_definition_says_otherwise() {
        let tpm = |backend| with(&format!("<tpm><backend {backend}/></tpm>")).unwrap();
        let kept = "type='emulator' persistent_state='yes' version='2.0'";
        assert_eq!(tpm("type='emulator' version='2.0'").with_devices(&[], None), tpm(kept).text);
        for same in [kept, "type='emulator' persistent_state='no'", "type='passthrough'"] {
            assert_eq!(tpm(same).with_devices(&[], None), tpm(same).text);
        }
    }

    #[test]
    fn mistakes_have_their_lines() {
        for (devices, why) in [
            ("<interface type='bridge'/>", "line 2: the interface needs a <mac"),
            ("\n<disk type='volume'><source pool='p'/></disk>", "line 3: the disk needs"),
            ("<disk>", "at 2:"),
            (&"<a>".repeat(ELEMENTS_MAX - 10), "at 2:"),
            (&"<a>".repeat(ELEMENTS_MAX), "800 elements"),
        ] {
            assert!(with(devices).unwrap_err().contains(why), "{:?}", with(devices));
        }
        assert!(Domain::parse("erp.xml").unwrap_err().contains("the XML itself"));
    }
}

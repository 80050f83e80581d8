//! Finds out whether this node could boot a guest that is to move in. Nothing is changed.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use wolfpack_guests::files::qemu;
use wolfpack_guests::storage;
use wolfpack_host::Program;

use super::describe::Source;
use super::{fact, original, size, value};
use crate::fitness::has_interface;
use crate::xml::{Element, Xml, child, image, is_writable_disk, line, setting};
use crate::{snapshots, virsh};

const SHARE: &str = "add --mirror or --disk, or mount the same storage on every node";

struct Trial {
    source: Source,
    is_source: bool,
    /// The disks move to the cluster's own.
    is_copied: bool,
}

fn exists(path: &str, remedy: &str) -> Result<()> {
    ensure!(Path::new(path).exists(), "{path} is missing: {remedy}");
    Ok(())
}

impl Trial {
    fn disk(&self, disk: Element<'_>) -> Result<()> {
        let Some(image) = image(disk) else { return Ok(()) };
        let path = &image.name;
        let is_local = image.name.starts_with('/');
        let has = |name| disk.descendants().any(|n| n.has_tag_name(name));
        if !is_writable_disk(disk) {
            let may_lack = !is_local
                || self.source.media.contains(Path::new(path))
                || setting(disk, "source", "startupPolicy") == Some("optional");
            return if may_lack { Ok(()) } else { exists(path, "copy it there, or eject it") };
        }
        ensure!(
            !has("transient"),
            "a transient disk would lose its data at every move: remove <transient/>"
        );
        if self.is_copied {
            ensure!(
                !has("encryption") && !has("shareable") && !has("slices"),
                "an encrypted, shareable or sliced disk cannot be copied: leave out --mirror and --disk"
            );
            if value("WOLFPACK_MOVES_IN").is_empty() {
                return Ok(());
            }
        }
        if !is_local {
            return Ok(());
        }
        exists(
            path,
            if self.is_source { "correct the path, or name its node by --from" } else { SHARE },
        )?;
        let inode = Path::new(path).metadata()?.ino();
        let is_same = self
            .source
            .inodes
            .get(path)
            .is_none_or(|&theirs| theirs == inode && !storage::is_on_root(path));
        ensure!(
            self.is_source || is_same,
            "{path} is not the file that the guest's node has: {SHARE}"
        );
        size(path, &image.format)
            .map(drop)
            .context("correct the format, or bring its backing files there")
    }

    fn element(&self, element: Element<'_>) -> Result<()> {
        let source = |name| setting(element, "source", name);
        let content = element.text().map(str::trim).filter(|text| text.starts_with('/'));
        match (element.tag_name().name(), element.attribute("type").unwrap_or_default()) {
            ("domain", kind) => {
                let arch = child(element, "os")
                    .and_then(|os| setting(os, "type", "arch"))
                    .map(|arch| format!("--arch={arch}"));
                let asked = virsh::ask(
                    &[&["domcapabilities", "--virttype", kind], arch.as_deref().as_slice()]
                        .concat(),
                );
                asked.map_err(|e| {
                    anyhow!("{e}: enable KVM, or install QEMU for this architecture")
                })?;
            }
            ("emulator" | "loader" | "kernel" | "initrd" | "dtb", _) => {
                content.map_or(Ok(()), |path| exists(path, "install it, or correct the path"))?
            }
            ("seclabel", "dynamic" | "static") => security_model(element)?,
            ("os", _) if self.is_source => variable_store(element)?,
            ("rom", _) => {
                element.attribute("file").map_or(Ok(()), |path| exists(path, "copy it there"))?
            }
            ("filesystem", "mount" | "") => {
                source("dir").map_or(Ok(()), |path| exists(path, "mount it there"))?
            }
            ("disk", _) => self.disk(element)?,
            ("hostdev", "pci") | ("interface", "hostdev") => pci_device(element)?,
            ("interface", "network") => {
                let name = source("network").unwrap_or_default();
                let active = virsh::ask(&["net-list", "--name"])?;
                ensure!(
                    active.lines().any(|line| line.trim() == name),
                    "libvirt's network '{name}' is not active: see 'virsh net-start' and 'net-autostart'"
                );
            }
            ("interface", _) => {
                let name = source("bridge").or_else(|| source("dev")).unwrap_or("lo");
                ensure!(has_interface(name), "there is no interface '{name}': create it");
            }
            ("filterref", _) => drop(
                virsh::ask(&[
                    "nwfilter-dumpxml",
                    "--",
                    element.attribute("filter").unwrap_or_default(),
                ])
                .context("see 'virsh nwfilter-define'")?,
            ),
            ("secret" | "encryption", _)
                if let Some(uuid) =
                    element.attribute("uuid").or_else(|| element.attribute("secret")) =>
            {
                virsh::ask(&["secret-dumpxml", "--", uuid]).context("see 'virsh secret-define'")?;
            }
            ("backend", "emulator") => drop(
                Program::new("swtpm_setup")
                    .arg("--version")
                    .output()
                    .context("its TPM needs the package swtpm-tools")?,
            ),
            ("tpm", _) => ensure!(
                setting(element, "backend", "type") == Some("emulator"),
                "this TPM cannot leave its machine: use <backend type='emulator'/>"
            ),
            ("hugepages", _) => {
                let sizes =
                    std::fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
                let mut counts = sizes
                    .flat_map(|size| {
                        ["nr_hugepages", "nr_overcommit_hugepages"]
                            .map(|file| std::fs::read_to_string(size.path().join(file)))
                    })
                    .flatten();
                ensure!(
                    counts.any(|count| count.trim() != "0"),
                    "there are no huge pages: set vm.nr_hugepages"
                );
            }
            _ => {}
        }
        Ok(())
    }
}

fn security_model(label: Element<'_>) -> Result<()> {
    let Some(model) = label.attribute("model") else { return Ok(()) };
    ensure!(
        virsh::ask(&["capabilities"])?.contains(&format!("<model>{model}</model>")),
        "libvirt does not use {model} here: remove the <seclabel>"
    );
    Ok(())
}

/// A guest that has no UEFI variables yet needs a template, unless libvirt knows that of its firmware.
fn variable_store(os: Element<'_>) -> Result<()> {
    let (Some(loader), Some(nvram)) =
        (child(os, "loader").and_then(|n| n.text()), child(os, "nvram"))
    else {
        return Ok(());
    };
    if nvram.text().is_some_and(|path| Path::new(path).exists()) || child(nvram, "source").is_some()
    {
        return Ok(());
    }
    if let Some(template) = nvram.attribute("template") {
        return exists(template, "install it, or correct the template of <nvram>");
    }
    let machine = ["arch", "machine"]
        .map(|name| setting(os, "type", name).map(|value| format!("--{name}={value}")));
    let known = virsh::run(&Vec::from_iter(
        ["domcapabilities"].into_iter().chain(machine.iter().flatten().map(String::as_str)),
    ));
    ensure!(
        !known.is_ok_and(|all| !all.contains(loader)),
        "its UEFI variables are missing: copy them here, or give <nvram> a template"
    );
    Ok(())
}

fn pci_device(device: Element<'_>) -> Result<()> {
    let number = |name| {
        let text = setting(child(device, "source")?, "address", name)?;
        text.strip_prefix("0x")
            .map_or_else(|| text.parse(), |hex| u32::from_str_radix(hex, 16))
            .ok()
    };
    let [domain, bus, slot, function] =
        ["domain", "bus", "slot", "function"].map(|name| number(name).unwrap_or(0));
    exists(
        &format!("/sys/bus/pci/devices/{domain:04x}:{bus:02x}:{slot:02x}.{function:x}/iommu_group"),
        "every owner needs this device, and an IOMMU",
    )
}

/// libvirt names no line, but mostly quotes a value that only one element has.
fn culprit<'a>(xml: &'a Xml<'_>, complaint: &str) -> Element<'a> {
    // The emulator's path comes before what it lacks.
    let quoted = complaint.rsplit('\'').skip(1).step_by(2);
    let words = quoted.chain(
        complaint
            .split([' ', ':', '\''])
            .skip_while(|word| !word.is_empty())
            .filter(|word| word.len() > 3),
    );
    let mut found = words.filter_map(|word| {
        xml.domain().descendants().skip(1).find(|n| {
            n.attributes().any(|a| a.value() == word) || n.is_text() && n.text() == Some(word)
        })
    });
    let named = || {
        complaint.split(' ').find_map(|word| {
            xml.domain().descendants().skip(1).find(|n| n.is_element() && n.has_tag_name(word))
        })
    };
    found.next().or_else(named).unwrap_or_else(|| xml.domain())
}

pub(super) fn run() -> Result<()> {
    let domain = original()?;
    let xml = Xml::parse(&domain.text)?;
    let name = &domain.name;
    let trial = Trial {
        source: serde_json::from_str(&value("guest_source"))?,
        is_source: value("source") == value("WOLFPACK_NODE"),
        is_copied: !value("device").is_empty(),
    };
    if !trial.is_source
        && let Ok(own) = virsh::inactive(name)
    {
        ensure!(
            qemu(name).is_none(),
            "a guest '{name}' runs: name this node by --from, or shut that guest down"
        );
        ensure!(
            Xml::parse(&own)?.uuid() == xml.uuid(),
            "another guest has the name '{name}': see 'virsh domrename'"
        );
    }
    let own = xml
        .domain()
        .descendants()
        .filter(|n| n.is_element() && !n.ancestors().any(|above| above.has_tag_name("metadata")));
    let mut found = Vec::from_iter(
        own.filter_map(|element| Some((line(element), trial.element(element).err()?))),
    );
    if found.is_empty()
        && let Err(e) = virsh::feed(&["domxml-to-native", "qemu-argv", "--xml"], &domain.text)
    {
        found.push((
            line(culprit(&xml, &e.to_string())),
            anyhow!("libvirt refuses the definition ({e}): change it, or install what it lacks"),
        ));
    }
    for (number, (line, why)) in found.iter().enumerate() {
        fact(&format!("problem guest {number:03}"), &format!("line {line}: {why:#}"));
    }
    if trial.is_source && trial.is_copied && snapshots::list(name).is_ok_and(|all| !all.is_empty())
    {
        fact(
            "warning snapshots",
            "only the present content of the disks is copied; snapshots and checkpoints stay in the originals",
        );
    }
    if let Some(element) = &domain.bound_by {
        fact(
            "warning bound",
            &format!("its <{element}> stays on each node, so every move shuts the guest down"),
        );
    }
    Ok(())
}

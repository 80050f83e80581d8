//! Gives this node what a guest had on its last one, or refuses its start (P15, V6 and V7).

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use wolfpack_admin::guest::TROUBLE_VALUE;
use wolfpack_guests::files::{FOREIGN, MEMORY};
use wolfpack_guests::images::{Images, Sight};
use wolfpack_types::Rules;
use wolfpack_types::objects::ResourceState;

use crate::followed::{Followed, checksum};
use crate::record::{STATE_TURN, TURN};
use crate::subject::{FOLLOWED, IMAGES, MEDIA, STATE, Subject, definition_file};
use crate::xml::{Xml, escaped, local_image};
use crate::{overlays, state, virsh};

/// Marks an error that no further attempt on this node would end.
#[derive(Debug)]
pub(crate) struct Unfit;

impl std::fmt::Display for Unfit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is not started")
    }
}

impl Followed {
    /// Its definition with the devices in place of their stand-ins.
    pub(crate) fn for_people(&self) -> String {
        self.stand_ins.iter().fold(self.definition.clone(), |text, (stand_in, device)| {
            text.replace(&format!("'{stand_in}'"), &format!("'{}'", escaped(device)))
        })
    }
}

impl Subject {
    fn how_to_choose(&self) -> String {
        format!("name the newest images by 'wolfpack-guests choose {}'", self.group)
    }

    /// The records with which the guest would boot.
    pub(crate) fn next_boot(&self) -> Result<(Followed, Images)> {
        let defined = self.as_defined()?;
        let mut images = self.stored.get::<Images>(IMAGES)?.unwrap_or_default();
        let mut next = self.stored.get(FOLLOWED)?.unwrap_or_else(|| defined.clone());
        let last = next.with_changes()?;
        let text = if next.origin == defined.origin { &last } else { &defined.definition };
        if next.origin != defined.origin {
            let is_covered =
                |stand_in: &String| images.successors.iter().any(|(name, _)| name == stand_in);
            if let Some((_, device)) = next
                .stand_ins
                .iter()
                .find(|(s, device)| is_covered(s) && defined.stand_ins.get(*s) != Some(device))
            {
                return Err(anyhow!("another image has replaced {device}, so that must keep its place among the disks").context(Unfit));
            }
            (next.origin, next.stand_ins) = (defined.origin, defined.stand_ins);
        }
        let newest = |xml: &Xml<'_>| {
            let found = images.replacements(&Rules::ALL, &xml.sight().disks).map_err(|switch| {
                anyhow!(
                    "{switch} when it was last seen, on node {}; {}",
                    next.node,
                    self.how_to_choose()
                )
                .context(Unfit)
            });
            found.map(|found| xml.with_images(&found))
        };
        let text = newest(&Xml::parse(text)?)?;
        let last = newest(&Xml::parse(&last)?)?;
        let xml = Xml::parse(&text)?;
        // No record has a snapshot that was made while the guest was off, or before it moved in.
        next.begin(
            xml.with_images(&overlays::covering(&xml.sight(), &Xml::parse(&last)?.sight())),
        )?;
        images.now = Xml::parse(&next.definition)?.sight();
        Ok((next, images))
    }

    /// Looks at the images themselves, because the records may be late.
    pub(crate) fn check_images(&self, next: &Followed, images: &Images) -> Result<()> {
        let bound_by = self.bound_by(&next.for_people())?;
        let is_defined = |name: &String| {
            self.properties.domain.disks.iter().any(|disk| disk.path.as_ref() == Some(name))
        };
        match bound_by {
            Some(path) if is_defined(&path) && self.properties.is_shared => {
                bail!("{path} is missing")
            }
            Some(path) if is_defined(&path) => bail!(
                "{path} is missing, or on no disk of the cluster; if all nodes share it, set storage=shared"
            ),
            Some(path)
                if next.node != self.node
                    || path.starts_with('/') && !Path::new(&path).exists() =>
            {
                bail!(
                    "its newest data is in {path} on node {}; start it there, or {}",
                    next.node,
                    self.how_to_choose()
                )
            }
            _ => {}
        }
        // At its first start, libvirt's own definition is the record.
        if images.is_chosen || next.node.is_empty() && definition_file(&self.name()).exists() {
            return Ok(());
        }
        match overlays::find(&images.now)
            .into_iter()
            .find(|(path, written)| next.overlays.get(path) != Some(written))
        {
            Some((path, _)) => bail!(
                "the overlay {path} is in no record, and may have newer data; {}",
                self.how_to_choose()
            ),
            None => Ok(()),
        }
    }

    pub(crate) fn install_files(&self, last: &Followed) -> Result<()> {
        let _turn = self.files.turn(STATE_TURN)?;
        [STATE, MEDIA].into_iter().try_for_each(|name| {
            state::install(
                &self.stored.get(name)?.unwrap_or_default(),
                &self.name(),
                last.node == self.node,
            )
        })
    }

    /// Records the edits that were made while the guest was off, up to this moment.
    fn catch_up(&self) -> Result<()> {
        let own = self
            .stored
            .get::<Followed>(FOLLOWED)?
            .filter(|f| f.node == self.node && f.seen.is_some());
        let Some(mut followed) = own else {
            return Ok(());
        };
        if !definition_file(&self.name()).exists() {
            return Ok(());
        }
        followed.see_inactive(virsh::inactive(&self.name())?)?;
        self.put(FOLLOWED, &followed)
    }

    /// Afterwards `virsh start` boots the guest.
    pub(crate) fn prepare_boot(&self) -> Result<()> {
        let _turn = self.files.turn(TURN)?;
        self.catch_up()?;
        let (mut next, images) = self.next_boot()?;
        self.check_images(&next, &images).context(Unfit)?;
        self.install_files(&next)?;
        self.define(&next.definition)?;
        // Elsewhere the snapshots are brought once it runs: they must not delay a failover.
        next.seen = if next.seen.is_some() && next.node == self.node {
            Some(checksum(&virsh::inactive(&self.name())?))
        } else {
            None
        };
        (next.node, next.overlays) = (self.node.clone(), overlays::find(&images.now));
        self.files.write(MEMORY, next.memory.as_deref().unwrap_or_default())?;
        self.put(FOLLOWED, &next)?;
        self.put(TROUBLE_VALUE, &None::<String>)?;
        self.put(IMAGES, &Images { is_chosen: false, ..images })
    }

    /// Afterwards the file [`MEMORY`] names what `virsh restore` needs.
    pub(crate) fn prepare_restore(&self) -> Result<()> {
        let last = self.stored.get(FOLLOWED)?.map_or_else(|| self.as_defined(), Ok)?;
        if last.node != self.node && !last.node.is_empty() {
            self.files.write(FOREIGN, &last.node)?;
        }
        self.files.write(MEMORY, last.memory.as_deref().unwrap_or_default())?;
        self.install_files(&last)
    }

    /// `choices`: each is `TARGET=FILE`.
    pub(crate) fn choose(&self, choices: &[String]) -> Result<()> {
        let is_down = matches!(self.state, ResourceState::Offline | ResourceState::Failed);
        ensure!(
            is_down,
            "the guest runs or is being started; first use 'wolfpack group stop {}'",
            self.group
        );
        let stand_ins = self.stored.get::<Followed>(FOLLOWED)?.unwrap_or_default().stand_ins;
        let images = self.images_after(|now| {
            let mut disks = now.disks.clone();
            let all = Vec::from_iter(disks.iter().map(|(target, image)| {
                format!("{target}={}", stand_ins.get(&image.name).unwrap_or(&image.name))
            }))
            .join(" ");
            ensure!(
                !choices.is_empty(),
                "add TARGET=FILE for at least one disk; the record has {all}"
            );
            for choice in choices {
                let (target, path) = choice.split_once('=').unwrap_or((choice, ""));
                let image = disks.get_mut(target).with_context(|| {
                    format!("there is no disk '{target}'; the record has {all}")
                })?;
                let path = stand_ins
                    .iter()
                    .find(|(_, device)| *device == path)
                    .map_or(path, |(stand_in, _)| stand_in);
                let defined = Xml::parse(&self.properties.domain.text)?
                    .sight()
                    .disks
                    .into_values()
                    .find(|image| image.name == path);
                *image = match defined {
                    _ if image.name == path => continue,
                    _ if stand_ins.contains_key(path) => crate::xml::device_image(path),
                    Some(defined) => defined,
                    None if !path.starts_with('/') || !Path::new(path).exists() => {
                        bail!("'{path}' is no absolute path of a file on this node")
                    }
                    None => local_image(
                        path,
                        if overlays::header(path.as_ref()).is_some() { "qcow2" } else { "raw" },
                    ),
                };
            }
            Ok(Sight { disks, switch: None })
        })?;
        Ok(self.stored.put(IMAGES, &Images { is_chosen: true, ..images })?)
    }
}

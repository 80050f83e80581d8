//! One guest on this node, and the values that describe it in the cluster database.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wolfpack_admin::api::ResourceStatus;
use wolfpack_client::Service;
use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::{Files, UNRESUMED};
use wolfpack_guests::images::{Images, Sight};
use wolfpack_guests::storage;
use wolfpack_guests::stored::{HOST_VALUE, Stored};
use wolfpack_kinds::virtual_machine::{self, GuestProperties};
use wolfpack_types::objects::ResourceState;

use crate::followed::{Followed, checksum};
use crate::xml::Xml;

pub(crate) const IMAGES: &str = "Images";
pub(crate) const FOLLOWED: &str = "Followed";
pub(crate) const STATE: &str = "State";
pub(crate) const MEDIA: &str = "Media";
pub(crate) const SNAPSHOTS: &str = "Snapshots";

pub(crate) const DEFINITIONS: &str = "/etc/libvirt/qemu";
pub(crate) const STATUS_FILES: &str = "/run/libvirt/qemu";

pub(crate) fn definition_file(name: &str) -> PathBuf {
    format!("{DEFINITIONS}/{name}.xml").into()
}

pub(crate) struct Subject {
    pub(crate) node: String,
    pub(crate) group: String,
    pub(crate) state: ResourceState,
    pub(crate) properties: GuestProperties,
    pub(crate) files: Files,
    pub(crate) stored: Stored,
}

impl Subject {
    pub(crate) fn of(run_dir: &Path, node: &str, resource: &ResourceStatus) -> Result<Self> {
        Ok(Self {
            node: node.into(),
            group: resource.group.clone(),
            state: resource.state,
            properties: virtual_machine::read(&resource.properties)?,
            files: Files::new(run_dir, &resource.id),
            stored: Stored::new(run_dir, &resource.id),
        })
    }

    /// By the name of its group, or the identity of its resource.
    pub(crate) fn find(run_dir: &Path, word: &str) -> Result<Option<Self>> {
        let status = Service::of_node(run_dir).status()?;
        let found = status
            .resources
            .iter()
            .find(|r| r.kind == virtual_machine::NAME && (r.id == word || r.group == word));
        found.map(|resource| Self::of(run_dir, &status.node, resource)).transpose()
    }

    pub(crate) fn name(&self) -> String {
        self.files.domain().unwrap_or_else(|| self.properties.domain.name.clone())
    }

    /// Its QEMU, if that has run here.
    pub(crate) fn qemu(&self) -> Option<i32> {
        if self.files.receipt().is_none() && self.files.read(UNRESUMED).is_none() {
            self.files.qemu()
        } else {
            None
        }
    }

    pub(crate) fn is_host(&self) -> Result<bool> {
        Ok(self.stored.get::<String>(HOST_VALUE)?.as_ref() == Some(&self.node))
    }

    pub(crate) fn put<T: Serialize + DeserializeOwned + PartialEq>(
        &self,
        name: &str,
        content: &T,
    ) -> Result<()> {
        self.stored
            .put_as(&self.node, name, content)
            .with_context(|| format!("cannot store its value '{name}'"))
    }

    pub(crate) fn status_file(&self) -> PathBuf {
        format!("{STATUS_FILES}/{}.xml", self.name()).into()
    }

    /// libvirt has no event for a snapshot. But it rewrites this file before and after one, as for every other change.
    pub(crate) fn sight(&self) -> Result<Sight> {
        let text =
            fs::read_to_string(self.status_file()).context("cannot read libvirt's status file")?;
        let xml = Xml::parse(&text)?;
        if xml.elements().next().is_none() {
            bail!("libvirt's status file has an unknown form");
        }
        Ok(xml.sight())
    }

    /// What the properties alone make of it. Only the owner has the devices for which it gets stand-ins.
    pub(crate) fn as_defined(&self) -> Result<Followed> {
        let domain = &self.properties.domain;
        let stand_in = |index| stand_in::path(&self.files.id, index).display().to_string();
        let devices =
            Vec::from_iter(storage::raw_devices(domain).map(|(index, _)| (index, stand_in(index))));
        let mut followed = Followed::default();
        followed.begin(
            domain.with_devices(&devices, Some(u128::from_str_radix(&self.files.id, 16)?)),
        )?;
        followed.stand_ins = BTreeMap::from_iter(
            storage::raw_devices(domain)
                .map(|(index, path)| (stand_in(index), path.display().to_string())),
        );
        (followed.origin, followed.memory) =
            (checksum(&domain.text), storage::saved_memory(domain));
        Ok(followed)
    }

    /// The record after this sight of its disks.
    pub(crate) fn images_after(
        &self,
        sight: impl FnOnce(&Sight) -> Result<Sight>,
    ) -> Result<Images> {
        let defined = Xml::parse(&self.as_defined()?.definition)?.sight();
        let names = Vec::from_iter(defined.disks.values().map(|image| image.name.clone()));
        let mut images = self
            .stored
            .get(IMAGES)?
            .unwrap_or_else(|| Images { now: defined, ..Images::default() });
        images.see(sight(&images.now)?, &names);
        Ok(images)
    }
}

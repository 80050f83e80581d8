//! Records what libvirt and the guest have changed on this node (P15, V6 and V7).

use std::fs;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use wolfpack_guests::files::RESUMED;
use wolfpack_guests::images::Sight;
use wolfpack_guests::storage;
use wolfpack_kinds::domain::Domain;

use crate::followed::{Followed, checksum};
use crate::state::{self, Copies};
use crate::subject::{FOLLOWED, IMAGES, MEDIA, SNAPSHOTS, STATE, Subject, definition_file};
use crate::xml::Xml;
use crate::{overlays, snapshots, virsh};

/// The lock of all values but the images and the state, which must not wait for libvirt.
pub(crate) const TURN: &str = "recording";
pub(crate) const STATE_TURN: &str = "recording-state";
/// A switch that lasts longer is reported.
const SWITCH_MAX: Duration = Duration::from_mins(1);

impl Subject {
    pub(crate) fn record_images(&self) -> Result<Sight> {
        let _turn = self.files.turn("recording-images")?;
        let images = self.images_after(|_| self.sight())?;
        self.put(IMAGES, &images).map(|()| images.now)
    }

    /// Whether this node's libvirt has the newest of the guest.
    fn is_here(&self) -> Result<bool> {
        let has_run_here = self.qemu().is_some()
            || self.files.read(RESUMED).is_some()
            || self.stored.get::<Followed>(FOLLOWED)?.is_some_and(|f| f.node == self.node);
        Ok(has_run_here && self.files.receipt().is_none() && self.is_host()?)
    }

    /// libvirt's own file about it.
    pub(crate) fn local_text(&self) -> Option<String> {
        fs::read_to_string(self.status_file())
            .or_else(|_| fs::read_to_string(definition_file(&self.name())))
            .ok()
    }

    pub(crate) fn record_state(&self) -> Result<()> {
        let _turn = self.files.turn(STATE_TURN)?;
        let (true, Some(text)) = (self.is_here()?, self.local_text()) else { return Ok(()) };
        let mut copies: Copies = self.stored.get(STATE)?.unwrap_or_default();
        state::update(&mut copies, &Xml::parse(&text)?)?;
        self.put(STATE, &copies)
    }

    /// Gives libvirt the definition and the snapshots, so that its tools work as on a single host.
    pub(crate) fn settle(&self, followed: &mut Followed) -> Result<()> {
        let name = self.name();
        self.define(&followed.definition)?;
        self.stored
            .get(SNAPSHOTS)?
            .map_or(Ok(()), |all| snapshots::install(&name, &all))
            .context("libvirt refuses its snapshots")?;
        followed.seen = Some(checksum(&virsh::inactive(&name)?));
        Ok(())
    }

    /// Takes the snapshots from libvirt for a migration. The next look brings them back, here or on the target.
    pub(crate) fn unsettle(&self) -> Result<()> {
        let _turn = self.files.turn(TURN)?;
        let mut followed: Followed = self.stored.get(FOLLOWED)?.context("it is not recorded")?;
        followed.seen = None;
        self.put(FOLLOWED, &followed).and_then(|()| snapshots::forget(&self.name()))
    }

    /// Returns why the guest could not fail over. `is_sender`: the caller has the guest's lock.
    pub(crate) fn record_definition(&self, is_sender: bool) -> Result<Option<String>> {
        let _turn = self.files.turn(TURN)?;
        let name = self.name();
        let runs = self.qemu().is_some();
        if !self.is_here()? || self.files.is_locked() && !is_sender {
            return Ok(None);
        }
        let mut followed = self.stored.get(FOLLOWED)?.map_or_else(|| self.as_defined(), Ok)?;
        let mut trouble = None;
        if std::mem::replace(&mut followed.node, self.node.clone()) != self.node {
            followed.seen = None;
        }
        let is_defined = definition_file(&name).exists();
        if followed.seen.is_none() && runs {
            trouble = self.settle(&mut followed).err().map(|e| format!("{e:#}"));
        } else if followed.seen.is_some() && is_defined {
            followed.see_inactive(virsh::inactive(&name)?)?;
        }
        if runs {
            trouble = self.see_running(&mut followed)?.or(trouble);
        }
        self.put(FOLLOWED, &followed)?;
        let next = followed.with_changes()?;
        Domain::parse(&next).map_err(Error::msg).context("its definition in libvirt")?;
        self.put(MEDIA, &state::media(&Xml::parse(&next)?))?;
        if followed.seen.is_some() && (runs || is_defined) {
            self.put(SNAPSHOTS, &snapshots::read(&name)?)?;
        }
        Ok(trouble)
    }

    fn see_running(&self, followed: &mut Followed) -> Result<Option<String>> {
        let sight = self.record_images()?;
        let live = virsh::live(&self.name())?;
        followed.see_live(&live)?;
        let found = overlays::find(&sight);
        if sight.switch.is_none() && self.sight()? == sight {
            followed.overlays = found;
        }
        followed.memory = storage::saved_memory(&Domain::parse(&live).map_err(Error::msg)?);
        let bound_by = self.bound_by(&live)?.or(self.bound_by(&followed.with_changes()?)?);
        let bound = bound_by.map(|image| {
            format!(
                "only node {} has {image}: commit it, copy it to the group's storage, or detach it",
                self.node
            )
        });
        let is_lasting =
            self.status_file().metadata()?.modified()?.elapsed().is_ok_and(|age| age > SWITCH_MAX);
        Ok(bound.or_else(|| {
            sight
                .switch
                .filter(|_| is_lasting)
                .map(|switch| format!("over a minute ago {switch}, and that has not ended"))
        }))
    }

    /// An image that the next owner would lack.
    pub(crate) fn bound_by(&self, definition: &str) -> Result<Option<String>> {
        let mut names = Xml::parse(definition)?.sight().disks.into_values().map(|image| image.name);
        Ok(names.find(|name| !storage::travels(name, &self.properties)))
    }
}

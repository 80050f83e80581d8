//! The target of a move: it says how the guest can come, and lets the source reach its libvirt.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use wolfpack_admin::guest::{NEEDS_VALUE, Record, Stage, Way, way_value};
use wolfpack_diskarb::gate::stand_in;
use wolfpack_guests::files::Files;
use wolfpack_guests::handover::is_expected;
use wolfpack_guests::port;
use wolfpack_guests::stored::Stored;
use wolfpack_host::lock;
use wolfpack_tunnel::tls::Identity;

use crate::evacuate::LEAVING;
use crate::fitness::Needs;
use crate::guest::{Guest, LOOK};
use crate::tunnel::Tunnel;
use crate::virsh;

pub(crate) const ANSWER_VALUE: &str = "Answer";
/// There is one port.
static TURN: Mutex<()> = Mutex::new(());

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// Of the record that it answers.
    pub(crate) number: u64,
    pub(crate) way: Way,
    pub(crate) certificate: String,
    /// The best network first.
    pub(crate) addresses: Vec<SocketAddr>,
}

/// Ends a QEMU that will never be resumed. `is_wanted`: its group is to be online.
pub(crate) fn tidy(files: &Files, stored: &Stored, is_wanted: bool) -> Result<()> {
    let is_stale = || {
        files.receipt().map_or(Ok(false), |receipt| {
            stored.record().map(|r| !is_wanted || !is_expected(&r, receipt))
        })
    };
    // Once without the lock, which a start must not wait for.
    if is_stale()?
        && let Some(_lock) = files.lock()?
        && is_stale()?
    {
        files.discard(virsh::run)?;
    }
    Ok(())
}

/// Returns when the record has changed.
pub(crate) fn run(guest: &Guest<'_>, record: &Record) -> Result<()> {
    let Stage::Sends { certificate, .. } = &record.stage else { return Ok(()) };
    let _turn = lock(&TURN);
    let Guest { config, files, stored, .. } = guest;
    let is_answered =
        stored.get::<Answer>(ANSWER_VALUE)?.is_some_and(|answer| answer.number == record.number);
    let Some(lock) = files.lock()? else { return Ok(()) };
    if is_answered {
        return Ok(());
    }
    // This node may have started the guest itself meanwhile.
    if stored.record()? != *record {
        return Ok(());
    }
    let needs: Needs = stored.get(NEEDS_VALUE)?.context("the source has not described it")?;
    let way = needs.way_here(guest.subject);
    let identity = Identity::new()?;
    let addresses = Vec::from_iter(port::addresses(config).map(|(_, address)| address));
    stored.put(&way_value(&config.name), &way)?;
    let is_leaving = Files::new(&config.run_dir, LEAVING).is_locked();
    let way = if is_leaving { Way::Impossible("that node is shutting down".into()) } else { way };
    let prepare = || -> Result<Tunnel> {
        files.discard(virsh::run)?;
        files.expect(&needs.name, record.number)?;
        files.note_disks(&guest.subject.properties.domain)?;
        needs
            .stand_ins
            .iter()
            .try_for_each(|&(index, sectors)| stand_in::prepare(&files.id, index, sectors))?;
        Tunnel::to_libvirt(&identity, certificate, &addresses)
    };
    let tunnel = (way == Way::Live).then(prepare).transpose();
    let way = tunnel.as_ref().map_or_else(|e| Way::Impossible(format!("{e:#}")), |_| way);
    drop(lock);
    stored.put(
        ANSWER_VALUE,
        &Answer { number: record.number, way, certificate: identity.certificate, addresses },
    )?;
    let source = guest.resource.node.as_deref().unwrap_or_default();
    while !stored.record().is_ok_and(|now| now != *record) && !guest.is_down(source) {
        thread::sleep(LOOK);
    }
    Ok(())
}

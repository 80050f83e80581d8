//! Has libvirt refuse to start the cluster's guests for anybody else, and finds those that run all the same.

use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use wolfpack_admin::api::ResourceStatus;
use wolfpack_admin::sightings::SightingKind;
use wolfpack_guests::files::{Files, qemu};
use wolfpack_kinds::properties::outside;
use wolfpack_kinds::virtual_machine;
use wolfpack_supervision::action::shell_quoted;
use wolfpack_supervision::systemd::{self, Unit};
use wolfpack_types::objects::ResourceState;

use super::Look;

const LIBVIRT: &str = "/etc/libvirt";
const HOOK: &str = "/etc/libvirt/hooks/qemu.d/wolfpack";
const DAEMONS: [&str; 2] = ["libvirtd.service", "virtqemud.service"];

/// The cluster writes a receipt before it has libvirt make a QEMU, for a start as for a migration.
fn hook(run_dir: &Path, guests: &[(String, &ResourceStatus)]) -> String {
    let mut cases = String::new();
    for (domain, resource) in guests {
        let _ = writeln!(
            cases,
            "    {}) group={} ;;",
            shell_quoted(domain),
            shell_quoted(&resource.group)
        );
    }
    let directory =
        shell_quoted(&Files::new(run_dir, "any").path("").with_file_name("").to_string_lossy());
    format!(
        r#"#!/bin/sh
# Written by wolfpack-sentry: only the cluster may start these guests.
[ "$2" = prepare ] || exit 0
case $1 in
{cases}    *) exit 0 ;;
esac
for receipt in {directory}*.receipt; do
    [ -e "$receipt" ] && [ "$(cat "${{receipt%.*}}.name")" = "$1" ] && exit 0
done
echo "this guest belongs to the cluster, and may be running on another node; use 'wolfpack group start $group', or 'wolfpack-guests revert' for a snapshot" >&2
exit 1
"#
    )
}

fn install(text: &str) -> io::Result<()> {
    let is_new = !Path::new(HOOK).exists();
    fs::create_dir_all(Path::new(HOOK).with_file_name(""))?;
    wolfpack_host::update_file(Path::new(HOOK), text.as_bytes(), 0o755)?;
    // libvirt looks only at its start and at a reload for whether there are hooks.
    let reload =
        || systemd::active(&DAEMONS)?.iter().try_for_each(|name| Unit::load(name)?.reload());
    if is_new && let Err(fault) = reload() {
        fs::remove_file(HOOK)?;
        return Err(io::Error::other(fault.0));
    }
    Ok(())
}

/// `all`: a guest's name stands for its disks, also on a node that is no possible owner.
pub(super) fn look(look: &mut Look<'_>, all: &[ResourceStatus]) {
    if !Path::new(LIBVIRT).exists() {
        return;
    }
    let present = fs::read_to_string(HOOK).unwrap_or_default();
    let guests = all.iter().filter(|r| r.kind == virtual_machine::NAME).filter_map(|resource| {
        let domain =
            virtual_machine::read(&outside::without(&resource.properties)).ok()?.domain.name;
        // Until its first start, another cluster manager may still run the guest.
        let is_ours = resource.state != ResourceState::Offline
            || present.contains(&format!(" {})", shell_quoted(&domain)));
        is_ours.then_some((domain, resource))
    });
    let guests: Vec<_> = guests.collect();
    let written = match guests.is_empty() {
        true if present.is_empty() => Ok(()),
        true => fs::remove_file(HOOK),
        false => install(&hook(&look.config.run_dir, &guests)),
    };
    let is_guarded = written.inspect_err(|e| tracing::warn!("cannot write {HOOK}: {e}")).is_ok();
    for (domain, resource) in guests {
        let is_expected = look.started.contains_key(&resource.id)
            || Files::new(&look.config.run_dir, &resource.id).receipt().is_some();
        if !is_expected && qemu(&domain).is_some() {
            look.report(SightingKind::StrayGuest, resource, &domain);
        }
        if !is_guarded {
            look.report(SightingKind::Unguarded, resource, &domain);
        }
    }
}

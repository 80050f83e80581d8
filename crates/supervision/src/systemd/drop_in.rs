//! The drop-in that makes a unit the cluster's:
//!
//! - The unit starts or restarts only with a [permit](super::permits), whoever asks for it. Without one
//!   systemd skips it, which fails neither a boot nor a package's script.
//! - At a shutdown it stops after the cluster service, and so after its group has moved.
//! - Its processes have a [`Tag`].
//!
//! The drop-in is written to `/run`, which no full or frozen disk can prevent. The sentry copies it to
//! `/etc` for the next boot. When the resource is gone, it disables the unit and removes both.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use wolfpack_host::{Program, replace_file, update_file};
use wolfpack_resource::kind::Fault;

use super::components::Component;
use super::permits::{CONDITION, Permits};
use super::{BUS, CLUSTER, State, Unit};
use crate::tag::{DEFAULT_SLACK, Tag};

const UNTIL_BOOT: &str = "/run/systemd/system";
const LASTING: &str = "/etc/systemd/system";
/// The last one in order counts: 'systemctl edit' makes an `override.conf`.
const NAME: &str = "zz-wolfpack.conf";
const SLACK: &str = "TimerSlackNSec=";
/// Keeps a unit from starting after [`release`], as long as this very file exists.
const HELD_BACK: &str = "wolfpack-removed.conf";
/// A role's own start guard.
const OF_ROLE: &str = "wolfpack-role.conf";
/// Begins a line in the drop-in of a unit that [`release`] need not disable: its role decides that, or
/// only the named unit starts it. The scripts of roles find components by this line.
const GOES_WITH: &str = "# It goes with ";

fn until_boot() -> PathBuf {
    // Another bus leads to the systemd of a user.
    match std::env::var_os(BUS).and_then(|_| std::env::var_os("XDG_RUNTIME_DIR")) {
        Some(run) => Path::new(&run).join("systemd/user"),
        None => UNTIL_BOOT.into(),
    }
}

/// The lasting one first, which hides the other.
fn files(unit: &str) -> [PathBuf; 2] {
    [LASTING.into(), until_boot()].map(|place| place.join(format!("{unit}.d/{NAME}")))
}

fn read(unit: &str) -> Option<String> {
    files(unit).iter().find_map(|file| fs::read_to_string(file).ok())
}

pub fn exists(unit: &str) -> bool {
    read(unit).is_some()
}

fn tag_of(unit: &str) -> Option<Tag> {
    read(unit)?.lines().find_map(|line| Tag::of_unit(line.strip_prefix(SLACK)?.parse().ok()?))
}

fn has_role(unit: &str) -> bool {
    Path::new(LASTING).join(format!("{unit}.d/{OF_ROLE}")).exists()
}

/// Whether a role or a resource has the unit, perhaps under another name.
pub(crate) fn is_of_resource(unit: &str) -> bool {
    has_role(unit) || tag_of(unit).is_some()
}

fn text(state: &State, permits: &Permits, goes_with: Option<&str>, tag: Option<Tag>) -> String {
    let permit = permits.path("").display().to_string().replace('%', "%%") + "%n";
    let mut text = format!(
        "# This unit belongs to a Wolfpack cluster, and starts only on its owner: see 'wolfpack status'.\n\
         # This file goes when the resource is deleted, or the package is removed.\n\
         [Unit]\nConditionPathExists={permit}\nBefore={CLUSTER}\n"
    );
    if state.has_own_root {
        // No command of the unit could see the permit.
        text += "[Service]\nRestart=no\nRestartForceExitStatus=\n";
    } else if state.id.ends_with(".service") {
        // systemd skips conditions when it restarts a service by itself, but not this command.
        let command = CONDITION.replace('$', "$$");
        text += &format!("[Service]\nExecCondition=+/bin/sh -c '{command}' \"{permit}\"\n");
    }
    text.extend(goes_with.map(|other| format!("{GOES_WITH}{other}.\n")));
    text.extend(tag.map(|Tag(slack)| format!("{SLACK}{slack}\n")));
    text
}

/// All units that have the drop-in.
pub fn units() -> BTreeSet<String> {
    let all = [LASTING.into(), until_boot()].into_iter().flat_map(fs::read_dir).flatten().flatten();
    let ours = all.filter(|entry| entry.path().join(NAME).exists());
    ours.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".d")?.into())).collect()
}

/// Whether systemd would not restart the unit without its permit.
pub fn guards_restarts(state: &State, permits: &Permits) -> bool {
    let permit = permits.path(&state.id);
    !state.restarts || state.exec_conditions.iter().any(|word| permit == Path::new(word))
}

/// Whether systemd has read the drop-in.
pub fn is_in_force(state: &State, permits: &Permits) -> bool {
    let permit = permits.path(&state.id);
    state.conditions.iter().any(|path| permit == Path::new(path))
        && guards_restarts(state, permits)
        && tag_of(&state.id).is_none_or(|_| state.slack != DEFAULT_SLACK)
}

/// Writes the drop-in unless it is there. systemd reads it when it next loads the unit.
pub fn write(state: &State, permits: &Permits) -> io::Result<()> {
    let unit = &state.id;
    // A slack that the user has chosen stays.
    let wants_tag = state.slack == DEFAULT_SLACK || Tag::of_unit(state.slack).is_some();
    let role = has_role(unit).then_some("its role");
    let is_there = || {
        let tag = tag_of(unit);
        (tag.is_some() || !wants_tag) && read(unit) == Some(text(state, permits, role, tag))
    };
    if is_there() {
        return Ok(());
    }
    // Monitors and the sentry must not choose one tag for two units.
    let _turn = take_turn()?;
    if is_there() {
        return Ok(());
    }
    let tag = Tag::of_unit(state.slack).or_else(|| {
        Tag::for_unit(unit, &units().iter().filter_map(|other| tag_of(other)).collect())
    });
    replace(unit, &text(state, permits, role, tag.filter(|_| wants_tag)))
}

/// The same for a component or activator of the resource's unit `of`. It needs no tag.
pub fn write_for_component(
    Component { state, is_private }: &Component,
    of: &str,
    permits: &Permits,
) -> io::Result<()> {
    let _turn = take_turn()?;
    let goes_with = (*is_private || has_role(of)).then_some(of);
    // Several resources of a group may have it, and it may be a resource itself.
    let is_there = read(&state.id).is_some_and(|found| {
        found.starts_with(&text(state, permits, None, None))
            && found.contains(GOES_WITH) == goes_with.is_some()
    });
    if is_there { Ok(()) } else { replace(&state.id, &text(state, permits, goes_with, None)) }
}

/// Excludes the other monitors and the sentry until the file is closed.
pub fn take_turn() -> io::Result<File> {
    let directory = File::open(until_boot())?;
    directory.lock().map(|()| directory)
}

fn replace(unit: &str, text: &str) -> io::Result<()> {
    remove(unit)?;
    let [_, file] = files(unit);
    fs::create_dir_all(file.with_file_name(""))?;
    replace_file(&file, text.as_bytes(), 0o644)?;
    match fs::remove_file(held_back(unit)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Keeps the drop-in for later boots. Returns whether that has changed a file.
pub fn persist(unit: &str) -> io::Result<bool> {
    let [file, _] = files(unit);
    fs::create_dir_all(file.with_file_name(""))?;
    update_file(&file, read(unit).ok_or(io::ErrorKind::NotFound)?.as_bytes(), 0o644)
}

/// Removes the drop-in for good. An enabled unit would then start at the next boot of every node, and so
/// would one that an enabled unit pulls in.
pub fn release(unit: &str) -> Result<(), Fault> {
    if read(unit).is_some_and(|text| !text.contains(GOES_WITH)) {
        let mut state = Unit::load(unit)?.state()?;
        // The unit of an init script is generated, and may be enabled too.
        if ["enabled", "generated"].contains(&&*state.file_state) {
            disable(unit)
                .map_err(|e| Fault::of(&e).while_doing(format_args!("disabling {unit}")))?;
            super::reload()?;
            state = Unit::load(unit)?.state()?;
        }
        // One with the drop-in is the cluster's, or is released too.
        for starter in state.started_by.iter().filter(|starter| !exists(starter)) {
            let found = Unit::load(starter)?.state()?;
            if found.file_state == "enabled" || found.is_active() && starter.ends_with(".target") {
                hold_back(unit, starter).map_err(|e| Fault::of(&e))?;
            }
        }
    }
    remove(unit).map_err(|e| Fault::of(&e))
}

fn held_back(unit: &str) -> PathBuf {
    Path::new(LASTING).join(format!("{unit}.d/{HELD_BACK}"))
}

fn hold_back(unit: &str, starter: &str) -> io::Result<()> {
    let file = held_back(unit);
    let text = format!(
        "# This unit was a Wolfpack cluster's, and {starter} would start it on every node.\n\
         # Delete this file on the node that is to run it.\n\
         [Unit]\nConditionPathExists=!{}\n",
        file.display().to_string().replace('%', "%%")
    );
    fs::create_dir_all(file.with_file_name(""))?;
    update_file(&file, text.as_bytes(), 0o644)?;
    tracing::warn!(
        unit,
        "{starter} would start it on every node, so {} prevents that",
        file.display()
    );
    Ok(())
}

fn disable(unit: &str) -> io::Result<()> {
    // systemctl also deletes the link that is the unit's file.
    let file = Path::new(LASTING).join(unit);
    let target = fs::read_link(&file);
    let disable = Program::new("systemctl").args(["disable", "--no-reload", "--", unit]);
    disable.run().map_err(io::Error::other)?;
    if let Ok(target) = target
        && !file.is_symlink()
    {
        std::os::unix::fs::symlink(target, &file)?;
    }
    tracing::info!(unit, "it is no longer the cluster's, and does not start at boot");
    // A power cut must not keep the links and lose the drop-in.
    Ok(nix::unistd::syncfs(File::open(LASTING)?)?)
}

fn remove(unit: &str) -> io::Result<()> {
    for file in files(unit).iter().filter(|file| file.exists()) {
        fs::remove_file(file)?;
        // It fails if the user has drop-ins there too.
        let _ = fs::remove_dir(file.with_file_name(""));
    }
    Ok(())
}

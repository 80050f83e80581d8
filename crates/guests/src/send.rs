//! The source of a move. The core keeps the group online until the record says that the guest has left.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use wolfpack_admin::guest::{NEEDS_VALUE, PACE_VALUE, PROGRESS_VALUE, Pace, Record, Stage, Way};
use wolfpack_guests::files::FAILURE;
use wolfpack_guests::handover::{self, Ending};
use wolfpack_guests::storage::saved_memory;
use wolfpack_guests::stored::new_record;
use wolfpack_host::lock;
use wolfpack_kinds::domain::Domain;
use wolfpack_tunnel::tls::Identity;
use wolfpack_types::Rules;

use crate::fitness::Needs;
use crate::guest::{Guest, LOOK};
use crate::receive::{ANSWER_VALUE, Answer};
use crate::tunnel::Tunnel;
use crate::virsh;

/// For the target's answer, for libvirt to give up, and for the group to stop.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The guest is paused while the end of its migration goes unnoticed.
const GLANCE: Duration = Duration::from_millis(2);
/// The ending of the file with the output of `virsh`.
const LOG: &str = "log";
/// Several at once would each take longer, and might never catch up with their guests.
static TURN: Mutex<()> = Mutex::new(());

pub(crate) fn run(guest: &Guest<'_>, former: &Record, to: &str) -> Result<()> {
    let _turn = lock(&TURN);
    // While this is held, the monitor does not take the end of QEMU for a failure.
    let Some(_lock) = guest.files.lock()? else {
        return Ok(());
    };
    if is_wanted(guest, to).is_err() && !guest.is_down(to) && !guest.is_barred(to) {
        return Ok(());
    }
    let described = describe(guest);
    let identity = Identity::new()?;
    described.iter().try_for_each(|(needs, _)| guest.stored.put(NEEDS_VALUE, needs))?;
    guest.stored.put(PROGRESS_VALUE, &0)?;
    guest.stored.put(PACE_VALUE, &Pace::default())?;
    let record =
        new_record(Stage::Sends { to: to.into(), certificate: identity.certificate.clone() })?;
    if !commit(guest, former, &record)? {
        return Ok(());
    }
    guest.files.forget(FAILURE);
    guest.files.forget(LOG);
    let outcome =
        described.and_then(|(_, domain)| transfer(guest, (&domain, &identity), &record, to));
    finish(guest, &record, to, outcome)
}

/// The target takes everything but the memory from the records.
fn describe(guest: &Guest<'_>) -> Result<(Needs, Domain)> {
    guest.subject.record_state()?;
    match guest.subject.record_definition(true)? {
        Some(trouble) => bail!(trouble),
        None => Needs::of(guest),
    }
}

/// Ends the migration of a former process, whose tunnel has ended with it.
pub(crate) fn recover(guest: &Guest<'_>, record: &Record, to: &str) -> Result<()> {
    let Some(_lock) = guest.files.lock()? else { return Ok(()) };
    finish(guest, record, to, Err(anyhow!("wolfpack-guests was restarted")))
}

/// Clears what a move that is over has left, so that the next one is not judged by it.
pub(crate) fn withdraw(guest: &Guest<'_>, record: &Record) -> Result<()> {
    guest.files.forget(FAILURE);
    Ok(guest
        .stored
        .replace(record, &Record { stage: Stage::Runs, ..*record }, &guest.config.name)
        .map(drop)?)
}

/// Waits out a regroup, which keeps all other migrations from being recorded too. False: another record
/// has come first.
fn commit(guest: &Guest<'_>, former: &Record, new: &Record) -> Result<bool> {
    let mut has_logged = false;
    loop {
        match guest.stored.replace(former, new, &guest.config.name) {
            Err(e) if e.is_transient() => {
                if !std::mem::replace(&mut has_logged, true) {
                    guest.say(&format!("its migration waits to be recorded: {e}"));
                }
                thread::sleep(LOOK);
            }
            outcome => return outcome.context("cannot record the migration"),
        }
    }
}

/// What cannot be found out now is no reason to give up.
fn is_wanted(guest: &Guest<'_>, to: &str) -> Result<()> {
    ensure!(!guest.is_down(to), "that node is down");
    ensure!(!guest.is_barred(to), "that node may no longer take it");
    ensure!(guest.is_online_here().unwrap_or(true), "the guest was stopped");
    ensure!(
        !guest.moving_to().is_ok_and(|now| now.as_deref() != Some(to)),
        "the move was cancelled"
    );
    Ok(())
}

fn transfer(
    guest: &Guest<'_>,
    (domain, identity): (&Domain, &Identity),
    record: &Record,
    to: &str,
) -> Result<Stage> {
    let began = Instant::now();
    let properties = &guest.subject.properties;
    let answer = loop {
        if let Ok(Some(answer)) = guest.stored.get::<Answer>(ANSWER_VALUE)
            && answer.number == record.number
        {
            break answer;
        }
        is_wanted(guest, to)?;
        guest.files.qemu().context("its QEMU has ended")?;
        ensure!(
            began.elapsed() < TIMEOUT,
            "wolfpack-guests does not answer there, or receives another guest"
        );
        thread::sleep(LOOK);
    };
    guest.say(&format!("it moves to node {to}: {:?}", answer.way));
    // A backup may have begun meanwhile. A guest that is shut down or saved would cut it short.
    let live = virsh::live(&domain.name)?;
    let is_idle =
        !live.contains("<mirror ") && virsh::ask(&["domjobinfo", &domain.name])?.contains("None");
    ensure!(is_idle, "a backup or block job is under way");
    let limit = properties.migration_timeout;
    match answer.way {
        Way::Live => {
            let socket = guest.files.path("sock");
            let _tunnel =
                Tunnel::to_node(identity, &answer.certificate, &answer.addresses, &socket)?;
            let target = format!("qemu+unix:///system?socket={}", socket.display());
            let rate =
                properties.migration_rate.map(|bytes| format!("--bandwidth={}", bytes >> 20));
            // Never post-copy: a broken line would leave no node with the whole guest.
            let mut arguments = vec![
                "migrate",
                &domain.name,
                &target,
                "--live",
                "--p2p",
                "--tunnelled",
                "--suspend",
                "--auto-converge",
                "--abort-on-error",
            ];
            arguments.extend(rate.as_deref());
            virsh::ask(&[
                "migrate-setmaxdowntime",
                &domain.name,
                &properties.migration_pause.as_millis().to_string(),
            ])?;
            guest.subject.unsettle()?;
            migrate(guest, &arguments, record, to)
        }
        Way::Saved(_) => {
            let file = saved_memory(domain).context("it has no image file")?;
            follow(guest, &["save", &domain.name, &file], to, limit)?;
            File::open(&file)?.sync_all()?;
            Ok(Stage::Saved)
        }
        Way::Restarted(_) => Ok(Stage::Stops),
        Way::Impossible(why) => bail!(why),
    }
}

/// `virsh` ends 0.2 s after QEMU, for which libvirt sleeps. But libvirt logs the success before it ends QEMU.
fn migrate(guest: &Guest<'_>, arguments: &[&str], record: &Record, to: &str) -> Result<Stage> {
    let sent = Record { stage: Stage::Sent { to: to.into() }, ..*record };
    let log = File::open(format!("/var/log/libvirt/qemu/{}.log", arguments[1]));
    let mut log = log.and_then(|mut log| log.seek(SeekFrom::End(0)).map(|_| log)).ok();
    let mut has_succeeded = || {
        let mut news = String::new();
        log.take().is_some_and(|mut log| log.read_to_string(&mut news).is_ok())
            && news.contains(": shutting down, reason=migrated\n")
    };
    thread::scope(|scope| {
        let command = scope
            .spawn(|| follow(guest, arguments, to, guest.subject.properties.migration_timeout));
        while !command.is_finished() {
            if guest.files.qemu().is_none() && has_succeeded() {
                // The guest has left, whatever this returns. The record is written again at the end.
                let _ = commit(guest, record, &sent);
                return Ok(sent.stage);
            }
            thread::sleep(GLANCE);
        }
        command.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| sent.stage)
    })
}

fn store_progress(guest: &Guest<'_>, name: &str, said: &str) -> Result<()> {
    percent(said).iter().try_for_each(|done| guest.stored.put(PROGRESS_VALUE, done))?;
    let job = virsh::ask(&["domjobinfo", name])?;
    let number = |label| {
        job.lines().find_map(|line| line.strip_prefix(label)?.trim().parse().ok()).unwrap_or(0)
    };
    Ok(guest.stored.put(
        PACE_VALUE,
        &Pace { round: number("Iteration:"), throttle: number("Auto converge throttle:") },
    )?)
}

/// The last figure of `Migration: [ 45 %]`, which newer releases give with decimals.
fn percent(said: &str) -> Option<u8> {
    said.rsplit_once('[')?.1.trim_start().split([' ', '.']).next()?.parse().ok()
}

/// Runs a long command of `virsh`, and stores its progress.
fn follow(guest: &Guest<'_>, arguments: &[&str], to: &str, limit: Duration) -> Result<()> {
    let log = guest.files.path(LOG);
    let mut child =
        virsh::command(arguments).arg("--verbose").stderr(File::create(&log)?).spawn()?;
    let began = Instant::now();
    let said = || fs::read_to_string(&log).unwrap_or_default();
    let mut looked = began;
    let mut given_up = None::<(anyhow::Error, Instant)>;
    loop {
        match child.try_wait()? {
            // Too late to give up.
            Some(status) if status.success() => return Ok(()),
            Some(_) => {
                return Err(
                    given_up.map_or_else(|| anyhow!(virsh::complaint(&said())), |(why, _)| why)
                );
            }
            None if looked.elapsed() < 5 * LOOK => thread::sleep(GLANCE),
            None => {
                let late = || anyhow!("it took longer than its migration_timeout_ms");
                let why =
                    is_wanted(guest, to).err().or_else(|| (began.elapsed() > limit).then(late));
                given_up = given_up.or_else(|| Some((why?, Instant::now())));
                match &given_up {
                    // libvirt would wait for a lost node, perhaps with the guest paused, until the tunnel closes.
                    Some((_, since)) if guest.is_down(to) || since.elapsed() > TIMEOUT => {
                        child.kill()?
                    }
                    Some(_) => drop(virsh::run(&["domjobabort", arguments[1]])),
                    None => drop(store_progress(guest, arguments[1], &said())),
                }
                looked = Instant::now();
            }
        }
    }
}

/// libvirt leaves a guest paused if it does not know what the target has done.
fn resume(guest: &Guest<'_>) -> Result<()> {
    let name = guest.files.domain().unwrap_or_default();
    let began = Instant::now();
    while guest.files.qemu().is_some() {
        // Each fails if there is nothing to do.
        let _ = (virsh::run(&["domjobabort", &name]), virsh::run(&["resume", &name]));
        let is_idle = virsh::run(&["domjobinfo", &name]).is_ok_and(|job| job.contains("None"));
        if is_idle && virsh::run(&["domstate", &name]).is_ok_and(|state| state.trim() == "running")
        {
            break;
        }
        ensure!(began.elapsed() < TIMEOUT, "libvirt does not resume the guest");
        thread::sleep(LOOK);
    }
    Ok(())
}

fn finish(guest: &Guest<'_>, record: &Record, to: &str, outcome: Result<Stage>) -> Result<()> {
    let ending = handover::end(
        &Rules::ALL,
        outcome.is_ok(),
        guest.files.qemu().is_some(),
        guest.files.receipt(),
    );
    // Otherwise the job that libvirt has is somebody's backup.
    let has_begun = guest.files.path(LOG).exists();
    let stage = match outcome {
        Ok(stage) if ending == Ending::Left || stage == Stage::Stops => stage,
        outcome => {
            let why =
                outcome.err().map_or_else(|| "its QEMU has not ended".into(), |e| format!("{e:#}"));
            guest.say(&format!("it stays here: {why}"));
            if ending == Ending::Resume && has_begun {
                resume(guest)?;
            }
            guest.files.write(FAILURE, &format!("it could not migrate to node {to}: {why}"))?;
            Stage::Stays { to: to.into(), why }
        }
    };
    let new = Record { stage, ..*record };
    if !commit(guest, record, &new)? {
        return Ok(());
    }
    match new.stage {
        Stage::Stays { .. } if guest.moving_to()?.as_deref() == Some(to) => {
            guest.move_to(&guest.config.name)
        }
        Stage::Sent { .. } | Stage::Saved => {
            let began = Instant::now();
            while guest.is_online_here().unwrap_or(true) && began.elapsed() < TIMEOUT {
                // The group must follow its guest, also if the move was cancelled too late.
                if guest.moving_to().is_ok_and(|now| now.as_deref() != Some(to))
                    && guest.is_online_here()?
                {
                    guest.move_to(to)?;
                }
                thread::sleep(LOOK);
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

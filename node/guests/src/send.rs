//! The source of a move. The core keeps the group online until the record says that the guest has left.

use std::fs::{self, File};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use wolfpack_guests::files::FAILURE;
use wolfpack_guests::handover::{self, Ending};
use wolfpack_guests::storage::saved_memory;
use wolfpack_guests::stored::new_record;
use wolfpack_os::lock;
use wolfpack_types::Rules;
use wolfpack_types::domain::Domain;
use wolfpack_types::guest::{NEEDS_VALUE, PROGRESS_VALUE, Record, Stage, Way};
use wolfpack_types::kinds::virtual_machine;

use crate::fitness::Needs;
use crate::guest::{Guest, LOOK};
use crate::receive::{ANSWER_VALUE, Answer};
use crate::tunnel::{Identity, Tunnel};
use crate::virsh;

/// For the target's answer, for libvirt to give up, and for the group to stop.
const PATIENCE: Duration = Duration::from_mins(1);
/// The guest is paused while the end of `virsh` goes unnoticed.
const GLANCE: Duration = Duration::from_millis(2);
/// Several at once would each take longer, and might never catch up with their guests.
static TURN: Mutex<()> = Mutex::new(());

pub(crate) fn run(guest: &Guest<'_>, former: &Record, to: &str) -> Result<()> {
    let _turn = lock(&TURN);
    // While this is held, the monitor does not take the end of QEMU for a failure.
    let Some(_lock) =
        guest.files.lock()?.filter(|_| is_wanted(guest, to).is_ok() || guest.is_down(to))
    else {
        return Ok(());
    };
    let (described, identity) = (Needs::of(guest), Identity::new()?);
    described.iter().try_for_each(|(needs, _)| guest.stored.put(NEEDS_VALUE, needs))?;
    guest.stored.put(PROGRESS_VALUE, &0)?;
    let record =
        new_record(Stage::Sends { to: to.into(), certificate: identity.certificate.clone() })?;
    if !commit(guest, former, &record) {
        return Ok(());
    }
    guest.files.forget(FAILURE);
    let outcome =
        described.and_then(|(_, domain)| transfer(guest, (&domain, &identity), record.number, to));
    finish(guest, &record, to, outcome)
}

/// Ends the migration of a former process, whose tunnel has ended with it.
pub(crate) fn recover(guest: &Guest<'_>, record: &Record, to: &str) -> Result<()> {
    let Some(_lock) = guest.files.lock()? else { return Ok(()) };
    finish(guest, record, to, Err(anyhow!("wolfpack-guests was restarted")))
}

/// Clears what a move that is over has left, so that the next one is not judged by it.
pub(crate) fn withdraw(guest: &Guest<'_>, record: &Record) -> Result<()> {
    guest.files.forget(FAILURE);
    Ok(guest.stored.replace(record, &Record { stage: Stage::Runs, ..*record }).map(drop)?)
}

/// Waits out a regroup. False: another record has come first.
fn commit(guest: &Guest<'_>, former: &Record, new: &Record) -> bool {
    loop {
        match guest.stored.replace(former, new) {
            Ok(replaced) => return replaced,
            Err(_) => thread::sleep(LOOK),
        }
    }
}

/// What cannot be found out now is no reason to give up.
fn is_wanted(guest: &Guest<'_>, to: &str) -> Result<()> {
    ensure!(!guest.is_down(to), "that node is down");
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
    number: u64,
    to: &str,
) -> Result<Stage> {
    let (began, properties) = (Instant::now(), virtual_machine::read(&guest.resource.properties)?);
    let answer = loop {
        if let Ok(Some(answer)) = guest.stored.get::<Answer>(ANSWER_VALUE)
            && answer.number == number
        {
            break answer;
        }
        is_wanted(guest, to)?;
        guest.files.qemu().context("its QEMU has ended")?;
        ensure!(
            began.elapsed() < PATIENCE,
            "wolfpack-guests does not answer there, or receives another guest"
        );
        thread::sleep(LOOK);
    };
    guest.say(&format!("it moves to node {to}: {:?}", answer.way));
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
            follow(guest, &arguments, to, limit).map(|()| Stage::Sent { to: to.into() })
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

/// The last figure of `Migration: [ 45 %]`, which newer releases give with decimals.
fn percent(said: &str) -> Option<u8> {
    said.rsplit_once('[')?.1.trim_start().split([' ', '.']).next()?.parse().ok()
}

/// Runs a long command of `virsh`, and stores its progress.
fn follow(guest: &Guest<'_>, arguments: &[&str], to: &str, limit: Duration) -> Result<()> {
    let log = guest.files.path("log");
    let mut child =
        virsh::command(arguments).arg("--verbose").stderr(File::create(&log)?).spawn()?;
    let (began, said) = (Instant::now(), || fs::read_to_string(&log).unwrap_or_default());
    let (mut looked, mut given_up) = (began, None::<(anyhow::Error, Instant)>);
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
                    Some((_, since)) if guest.is_down(to) || since.elapsed() > PATIENCE => {
                        child.kill()?
                    }
                    Some(_) => drop(virsh::run(&["domjobabort", arguments[1]])),
                    None => percent(&said())
                        .iter()
                        .for_each(|done| drop(guest.stored.put(PROGRESS_VALUE, done))),
                }
                looked = Instant::now();
            }
        }
    }
}

/// libvirt leaves a guest paused if it does not know what the target has done.
fn resume(guest: &Guest<'_>) -> Result<()> {
    let (name, began) = (guest.files.domain().unwrap_or_default(), Instant::now());
    while guest.files.qemu().is_some() {
        // Each fails if there is nothing to do.
        let _ = (virsh::run(&["domjobabort", &name]), virsh::run(&["resume", &name]));
        let is_idle = virsh::run(&["domjobinfo", &name]).is_ok_and(|job| job.contains("None"));
        if is_idle && virsh::run(&["domstate", &name]).is_ok_and(|state| state.trim() == "running")
        {
            break;
        }
        ensure!(began.elapsed() < PATIENCE, "libvirt does not resume the guest");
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
    let stage = match outcome {
        Ok(stage) if ending == Ending::Left || stage == Stage::Stops => stage,
        outcome => {
            let why =
                outcome.err().map_or_else(|| "its QEMU has not ended".into(), |e| format!("{e:#}"));
            guest.say(&format!("it stays here: {why}"));
            if ending == Ending::Resume {
                resume(guest)?;
            }
            guest.files.write(FAILURE, &format!("it could not migrate to node {to}: {why}"))?;
            Stage::Stays { to: to.into(), why }
        }
    };
    let new = Record { stage, ..*record };
    if !commit(guest, record, &new) {
        return Ok(());
    }
    match new.stage {
        Stage::Stays { .. } if guest.moving_to()?.as_deref() == Some(to) => {
            guest.move_to(&guest.config.name)
        }
        Stage::Sent { .. } | Stage::Saved => {
            let began = Instant::now();
            while guest.is_online_here().unwrap_or(true) && began.elapsed() < PATIENCE {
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

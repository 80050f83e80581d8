//! The units that depend on those of the application or that it needs, and the trial of its health checks.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::time::Duration;
use std::{env, thread};

use wolfpack_host::{Error, Program, Result};
use wolfpack_kinds::health::{CHECK, Check, Probe};
use wolfpack_types::secrets::Secret;

use super::Findings;
use crate::role::text::replace_address;

const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const NEEDS: [&str; 3] = ["Requires", "Requisite", "BindsTo"];
const STOPS: [&str; 4] = ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"];
const BOOT: [&str; 2] = ["multi-user.target", "graphical.target"];

/// Adds the components of the group's units to `own`.
pub(super) fn survey(found: &mut Findings<'_>, own: &mut BTreeSet<String>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    let names = Vec::from_iter(survey.units.iter().map(String::as_str));
    for unit in host.units(&names, &[&NEEDS[..], &STOPS, &["After", "Wants"]].concat())? {
        let id = unit.get("Id");
        for (fact, properties) in [("requires", &NEEDS[..]), ("after", &["After"])] {
            let others =
                Vec::from_iter(unit.words(properties).filter(|other| names.contains(other)));
            if !others.is_empty() {
                found.all.insert(format!("{fact} {id}"), others.join(" "));
            }
        }
        let is_wanted =
            |other: &&str| unit.words(&["Wants", "Requires"]).any(|wanted| wanted == *other);
        own.extend(unit.words(&STOPS).filter(is_wanted).map(Into::into));
        if survey.entering.iter().all(|new| new != id) {
            continue;
        }
        // What only the application pulls in moves with it, and a package's service is the system's.
        let needed = unit.words(&["Requires", "BindsTo", "Wants"]);
        let needed = needed.filter(|other| other.ends_with(".service") && !own.contains(*other));
        for other in host.units(&Vec::from_iter(needed), &["FragmentPath", "WantedBy"])? {
            let name = other.get("Id");
            let starts_at_boot = other.words(&["WantedBy"]).any(|by| BOOT.contains(&by));
            if starts_at_boot && other.get("FragmentPath").starts_with("/etc/") {
                let what =
                    format!("{id} needs {name}, which is enabled and would run on every node");
                found.neighbour(name, &what, &format!("take it along by --with {name}"));
            }
        }
        let dependents =
            unit.words(&STOPS).filter(|other| other.ends_with(".service") && !own.contains(*other));
        for other in host.units(&Vec::from_iter(dependents), &[])? {
            let name = other.get("Id");
            if other.is_active() || other.is_enabled() {
                let what = format!("{name} depends on {id}, and would be stopped for good");
                found.neighbour(name, &what, &format!("take it along by --with {name}"));
            }
        }
    }
    Ok(())
}

/// Why a check fails. None: it passes.
fn failure(text: &str) -> Result<Option<String>> {
    let unusable = |why: String| Error::io("the health check", why);
    let check =
        Check::of(&[(CHECK.into(), text.into())].into()).map_err(|e| unusable(e.to_string()))?;
    let Some(Check { probe, .. }) = check else { return Ok(None) };
    let own = env::current_exe().map_err(|e| unusable(e.to_string()))?;
    let mut why = String::new();
    // The application may just have been started.
    for pause in 0..3 {
        thread::sleep(Duration::from_secs(pause));
        let program = match &probe {
            Probe::Network(target) => Program::new(own.with_file_name("wolfpack-probe"))
                .with(|command| command.env("WOLFPACK_CHECK", target.expose())),
            Probe::Command { program, arguments } => {
                Program::new(program).args(arguments.iter().map(Secret::expose))
            }
        };
        why = match program.timeout(CHECK_TIMEOUT).output() {
            Ok(output) if output.is_success() => return Ok(None),
            Ok(output) => {
                output.stderr.lines().next_back().map_or_else(|| output.reason(), Into::into)
            }
            Err(e) => e.to_string(),
        };
    }
    Ok(Some(format!("{why:.200}")))
}

/// This node's address towards the group's, which is not there yet. The socket sends nothing.
fn own_address(address: &str) -> Option<String> {
    let socket =
        UdpSocket::bind(if address.contains(':') { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
    socket.connect((address, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}

/// Otherwise a check that can never pass would show only after the application has stopped.
pub(super) fn try_checks(found: &mut Findings<'_>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    for (id, check) in &survey.checks {
        if !host.units(&[id], &[])?.iter().any(|unit| unit.is_active()) {
            continue;
        }
        let Some(own) = host.call("own address", || Ok(own_address(&survey.address)))? else {
            let what = format!(
                "the health check of {id} was not tried: there is no route to {}",
                survey.address
            );
            found.add("warning", "check", what);
            continue;
        };
        let here = replace_address(check, &survey.address, &own);
        let Some(why) = host.call(format_args!("check {id}"), || failure(&here))? else { continue };
        let what = format!("the health check fails for the running {id} ({why})");
        if why.contains("HTTP status") || here == *check && !survey.will_be_configured {
            found.neighbour("check", &what, "correct it or the role's parameters");
        } else {
            found.add("warning", "check", format!("{what}; it must pass after the restart"));
        }
    }
    Ok(())
}

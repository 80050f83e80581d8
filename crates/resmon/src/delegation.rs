//! Finds out whether a unit, a script or a running process has another daemon do its work, and makes
//! the resource count as `runs_outside` then (P7). The guard can neither freeze nor kill such work.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use wolfpack_admin::api::{Request, ResourceStatus};
use wolfpack_admin::instances;
use wolfpack_host::script::{program_name, words};
use wolfpack_kinds::properties::outside;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::systemd::{self, DAEMONS, NFS_SERVER, State, Unit};
use wolfpack_supervision::tag::{self, Tag};

type Clients = &'static [(&'static str, &'static [&'static str])];

/// Clients of daemons, and the arguments with which they start work or wait for it; none: with any.
const ENGINES: Clients = &[
    ("docker", &["run", "start", "restart", "up", "exec", "deploy", "wait", "attach"]),
    ("docker-compose", &["run", "start", "restart", "up", "exec"]),
    ("nerdctl", &["run", "start", "restart", "up", "exec"]),
    ("ctr", &["run", "start"]),
    ("crictl", &["run", "runp", "start"]),
    ("podman", &["--remote", "--connection", "--url"]),
    ("podman-remote", &["run", "start", "restart", "exec"]),
    ("virsh", &["start", "create", "restore", "resume"]),
    ("xl", &["create"]),
    ("qm", &["start"]),
    ("pct", &["start"]),
    ("vboxmanage", &["startvm"]),
    ("lxc", &["start", "launch", "exec"]),
    ("lxc-start", &[]),
    ("incus", &["start", "launch", "exec"]),
    ("machinectl", &["start", "shell"]),
    ("supervisorctl", &["start", "restart"]),
    ("snap", &["start", "restart"]),
    ("at", &["now"]),
    ("systemd-run", &[]),
];
/// Scripts such as `apachectl` have these for the case that systemd has not started them. So they count
/// only for a resource that needs no process of its own.
const INIT: Clients = &[
    ("systemctl", &["start", "restart", "--now"]),
    ("service", &["start", "restart"]),
    ("invoke-rc.d", &["start", "restart"]),
];
const SCRIPT_BYTES_MAX: u64 = 256 << 10;

/// The first client that a text in the syntax of the shell calls.
fn called(text: &str, clients: Clients) -> Option<&'static str> {
    // `$DOCKER_COMPOSE up` counts too.
    let text = text.replace("\\\n", " ").replace('_', "-").to_lowercase();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(|line| line.split([';', '&', '|'])).find_map(|command| {
        let words: Vec<&str> = words(command).collect();
        let only_prints = words.first().is_some_and(|w| ["echo", "printf", "logger"].contains(w));
        // With --scope the caller starts the program itself, and the tag follows it.
        if only_prints || words.contains(&"--scope") {
            return None;
        }
        words.iter().enumerate().find_map(|(at, word)| {
            let program = program_name(word);
            let (client, verbs) = clients.iter().find(|(client, _)| *client == program)?;
            let arguments = &words[at + 1..];
            let starts_work = arguments.iter().any(|word| verbs.is_empty() || verbs.contains(word))
                || program == "podman" && outside::is_remote_podman(arguments);
            starts_work.then_some(*client)
        })
    })
}

fn shell_script(path: &Path) -> Option<String> {
    // Opening a FIFO or a device may block, or have effects.
    let mut file = path.is_file().then(|| File::open(path).ok())??;
    let mut bytes = vec![0; 2];
    file.read_exact(&mut bytes).ok()?;
    let is_named = path.extension().is_some_and(|ending| ending == "sh");
    (is_named || bytes == b"#!")
        .then(|| file.take(SCRIPT_BYTES_MAX).read_to_end(&mut bytes).ok())??;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    (is_named || text.lines().next()?.contains("sh")).then_some(text)
}

/// A command line, and the shell scripts that it names.
pub(crate) fn with_scripts(command: &str, directory: &Path) -> String {
    let scripts = words(command).filter_map(|word| shell_script(&directory.join(word)));
    scripts.fold(command.to_owned(), |all, script| all + "\n" + &script)
}

fn calls(client: &str) -> String {
    format!("it calls {client}")
}

/// Why another daemon does the work of a command line, as a clause.
pub(crate) fn of_command(command: &str, has_process: bool) -> Option<String> {
    let text = with_scripts(command, Path::new("/"));
    called(&text, ENGINES).or_else(|| called(&text, INIT).filter(|_| !has_process)).map(calls)
}

/// The same of a job. What `exec` starts is frozen with its container, if that is the group's.
#[must_use]
pub fn examine_job(command: &str) -> Option<String> {
    called(&with_scripts(command, Path::new("/")).replace(" exec ", " "), ENGINES).map(calls)
}

/// The same of a process that runs.
pub(crate) fn of_process(pid: i32) -> Option<String> {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    // A server's title may show its clients' text, and reading it may block.
    ENGINES.iter().find(|(client, _)| client.eq_ignore_ascii_case(name.trim()))?;
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    called(&String::from_utf8_lossy(&line).replace('\0', " "), ENGINES).map(calls)
}

/// The same of a service. One that names the slice of that work is held with it.
pub(crate) fn of_service(state: &State) -> Option<String> {
    if state.work_slice.is_some() {
        return None;
    }
    let text = with_scripts(&state.commands, &state.directory);
    let without_process = || {
        let daemon = DAEMONS.iter().find(|daemon| state.needs.iter().any(|unit| unit == *daemon));
        (called(&text, INIT).filter(|_| state.is_oneshot).map(calls))
            .or_else(|| Some(format!("it needs {}, and no process of its own", daemon?)))
    };
    called(&text, ENGINES).map(calls).or_else(|| state.remains.then(without_process)?)
}

/// The same of a service that runs, and of its components. `cgroup` has them all.
///
/// # Errors
/// systemd does not answer.
pub(crate) fn of_running<'a>(
    service: &'a State,
    components: impl Iterator<Item = &'a State>,
    cgroup: Option<&Cgroup>,
) -> Result<Option<String>, Fault> {
    // A component without a stop command has only prepared something.
    let components = components.filter(|unit| !unit.remains || unit.has_stop_command);
    for unit in [service].into_iter().chain(components) {
        let lacks_process = || cgroup.is_some_and(|cgroup| is_without_process(unit, cgroup));
        if let Some(why) = of_main_process(unit) {
            return Ok(Some(why));
        }
        // The state may be old, and a unit also lacks processes while it restarts.
        if lacks_process() {
            let now = Unit::load(&unit.id)?.state()?;
            if now.is_active() && !now.busy && lacks_process() {
                return Ok(Some(format!("{} is active without a process", unit.id)));
            }
        }
    }
    Ok(None)
}

fn is_without_process(unit: &State, cgroup: &Cgroup) -> bool {
    if !unit.remains || unit.does_nothing() || unit.work_slice.is_some() || unit.id == NFS_SERVER {
        return false;
    }
    // The processes of the others are not what its stop command ends.
    let is_own = |part: &Cgroup| part.name().trim_start_matches('_') == unit.id;
    let mut places = cgroup.parts().filter(|part| !unit.has_stop_command || is_own(part));
    places.all(|part| part.processes().is_empty()) && tag::escapees_of(cgroup).is_empty()
}

/// A main process may be a daemon that the unit has only found.
fn of_main_process(state: &State) -> Option<String> {
    let main = i32::try_from(state.main_pid).ok()?;
    let is_lost =
        !Cgroup::of_process(main)?.is_home() && Some(Tag::on(main)?) != Tag::of_unit(state.slack);
    is_lost
        .then(|| format!("the main process of {} is outside it, and cannot be followed", state.id))
}

/// Why another daemon does the work of a unit, or of the service that it activates, as a clause.
///
/// # Errors
/// systemd does not answer.
pub fn examine_unit(name: &str) -> Result<Option<String>, Fault> {
    Ok(of_service(&systemd::service_of(&Unit::load(name)?.state()?)?))
}

/// The request that makes a resource count as running outside. None if a person has decided that, or if
/// the resource never moves.
pub(crate) fn marking(resource: &ResourceStatus, why: &str) -> Option<Request> {
    if resource.properties.contains_key(outside::NAME) || instances::is_instance(&resource.name) {
        return None;
    }
    tracing::warn!(
        resource = resource.name,
        "its work may outlive the lease ({why}), so it gets {}=true",
        outside::NAME
    );
    let set = [(outside::NAME.into(), "true".into())].into();
    Some(Request::ResourceSet { resource: resource.name.clone(), set, expect: [].into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_counts_only_where_it_starts_work() {
        for (text, client) in [
            ("/usr/bin/docker compose -f x.yml up -d", Some("docker")),
            ("sh -c 'cd /srv && docker-compose \\\n up -d'", Some("docker-compose")),
            ("sudo -u app \"${DOCKER_COMPOSE}\" up", Some("docker-compose")),
            ("id=$(docker run -d web)", Some("docker")),
            ("echo job | at now", Some("at")),
            ("systemd-run --unit=web /bin/web", Some("systemd-run")),
            ("systemd-run --scope /bin/web", None),
            ("podman run docker.io/web start", None),
            ("podman --url=ssh://x run web", Some("podman")),
            ("podman -r run web", Some("podman")),
            ("podman run web sh -c true", None),
            ("docker pull web; /bin/web run", None),
            ("gitlab-runner run --executor docker", None),
            ("  # docker run web\necho 'try docker run web'", None),
        ] {
            assert_eq!(called(text, ENGINES), client, "{text}");
        }
    }

    #[test]
    fn a_job_may_enter_a_container_but_not_start_one() {
        assert_eq!(examine_job("docker exec db pg_dumpall > /backup/all"), None);
        assert_eq!(examine_job("exec docker run --rm bills").unwrap(), "it calls docker");
    }

    #[test]
    fn every_client_that_a_command_may_not_be_counts_in_a_unit_too() {
        for (client, _) in outside::CLIENTS {
            assert!(ENGINES.iter().chain(INIT).any(|(known, _)| *known == client), "{client}");
        }
    }

    #[test]
    fn a_unit_is_judged_by_its_scripts_and_dependencies() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("up"), "#!/bin/bash\r\ndocker start web\r\n").unwrap();
        fs::write(directory.path().join("ctl.sh"), "systemctl start web").unwrap();
        let unit = |commands: &str, remains| State {
            commands: commands.into(),
            directory: directory.path().into(),
            remains,
            is_oneshot: remains,
            ..State::default()
        };
        for (state, is_outside) in [
            (unit("/bin/bash ./up", false), true),
            (State { work_slice: Some("web.slice".into()), ..unit("./up", false) }, false),
            (unit("sh ctl.sh", false), false),
            (unit("sh ctl.sh", true), true),
            (State { needs: vec!["docker.service".into()], ..unit("/opt/app", true) }, true),
            (State { needs: vec!["docker.service".into()], ..unit("/opt/app", false) }, false),
            (unit("/bin/true", true), false),
        ] {
            assert_eq!(of_service(&state).is_some(), is_outside, "{state:?}");
        }
    }
}

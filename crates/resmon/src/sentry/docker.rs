//! Finds the cluster's containers among those that Docker runs: strays, and those that a boot would start.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use wolfpack_admin::api::ResourceStatus;
use wolfpack_admin::sightings::SightingKind;
use wolfpack_supervision::systemd::Unit;
use wolfpack_types::objects::ResourceState;

use super::Look;
use super::units::Units;

const SOCKET: &str = "/run/docker.sock";
/// A connection would have systemd start a Docker that was stopped.
const PID_FILE: &str = "/run/docker.pid";
const TIMEOUT: Duration = Duration::from_secs(5);
const DIRECTORY_LABEL: &str = "com.docker.compose.project.working_dir";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    names: Vec<String>,
    labels: Option<BTreeMap<String, String>>,
}

/// The names of a resource's containers, and the directories of its compose projects.
#[derive(PartialEq, Debug, Default)]
struct Claim<'a> {
    names: Vec<&'a str>,
    directories: Vec<&'a Path>,
}

impl<'a> Claim<'a> {
    fn of(resource: &'a ResourceStatus, units: &'a Units) -> Option<Self> {
        if let Some(known) = units.of(resource) {
            let uses_docker = known.service.work_slice.is_some() || known.text.contains("docker");
            return uses_docker.then(|| Self::of_commands(&known.text, &known.service.directory));
        }
        let property = |name| resource.properties.get(name).map(String::as_str);
        let mut claim = Self::default();
        match resource.kind.rsplit_once(':').filter(|_| resource.state != ResourceState::Offline)?.1
        {
            "docker" => claim.names.push(property("name").unwrap_or(&resource.name)),
            "docker-compose" => claim.directories.push(Path::new(property("dirpath")?)),
            _ => return None,
        }
        Some(claim)
    }

    fn of_commands(text: &'a str, directory: &'a Path) -> Self {
        let mut claim = Self { names: Vec::new(), directories: vec![directory] };
        for command in text.split(['\n', ';', '&', '|']) {
            let words = command.split([' ', '\t', '\r', '=', '"', '\'']).filter(|w| !w.is_empty());
            let words: Vec<&str> = words.collect();
            for (at, &[word, next]) in words.array_windows().enumerate() {
                match word {
                    "--name" => claim.names.push(next),
                    "start" if command.contains("docker") => {
                        claim.names.extend(words[at + 1..].iter().filter(|w| !w.starts_with('-')));
                    }
                    "cd" | "--project-directory" => claim.directories.push(Path::new(next)),
                    "-f" | "--file" => claim.directories.extend(Path::new(next).parent()),
                    _ => {}
                }
            }
        }
        claim
    }

    fn covers(&self, name: &str, container: &Container) -> bool {
        let directory = container.labels.as_ref().and_then(|labels| labels.get(DIRECTORY_LABEL));
        self.names.contains(&name)
            || directory.is_some_and(|d| self.directories.contains(&Path::new(d)))
    }
}

/// With HTTP/1.0 the body is all that follows the header. The command `docker` would cost too much
/// for a question every few seconds.
fn get<T: DeserializeOwned>(path: &str) -> io::Result<T> {
    let mut stream = UnixStream::connect(SOCKET)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: docker\r\n\r\n").as_bytes())?;
    let answer = io::read_to_string(stream)?;
    Ok(serde_json::from_str(answer.split_once("\r\n\r\n").unwrap_or_default().1)?)
}

fn starts_at_boot(container: &Container) -> bool {
    get::<serde_json::Value>(&format!("/containers/{}/json", container.id)).is_ok_and(|all| {
        !matches!(all["HostConfig"]["RestartPolicy"]["Name"].as_str(), None | Some("" | "no"))
    })
}

pub(super) fn look(look: &mut Look<'_>, units: &Units) {
    let claims = look.resources.iter().filter_map(|&r| Some((r, Claim::of(r, units)?)));
    let claims: Vec<_> = claims.collect();
    if claims.is_empty() || !Path::new(PID_FILE).exists() {
        return;
    }
    // A connection to the socket would start the daemon again.
    let daemon = Unit::load("docker.service").and_then(|unit| unit.state());
    if daemon.is_ok_and(|state| state.active == "deactivating") {
        return;
    }
    let running = get::<Vec<Container>>("/containers/json").unwrap_or_else(|e| {
        tracing::warn!("cannot ask Docker: {e}");
        look.report(SightingKind::NoAnswer, claims[0].0, "Docker");
        Vec::new()
    });
    for container in &running {
        // Links add names with a second slash.
        let mut names = container.names.iter().filter_map(|name| name.strip_prefix('/'));
        let name = names.find(|name| !name.contains('/')).unwrap_or(&container.id);
        let owners = claims.iter().filter(|(_, claim)| claim.covers(name, container));
        let owners =
            owners.map(|(resource, _)| (resource, look.started.contains_key(&resource.id)));
        match owners.max_by_key(|(_, is_started)| *is_started) {
            Some((resource, false)) => look.report(SightingKind::StrayContainer, resource, name),
            Some((resource, true)) if starts_at_boot(container) => {
                look.report(SightingKind::RestartPolicy, resource, name);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_units_commands_name_its_containers() {
        let text = "docker run --name=web nginx\ndocker start -a db\ncd /opt/a && docker compose -f /opt/b/c.yml up";
        let directories = ["/srv", "/opt/a", "/opt/b"].map(Path::new).into();
        assert_eq!(
            Claim::of_commands(text, Path::new("/srv")),
            Claim { names: vec!["web", "db"], directories }
        );
    }
}

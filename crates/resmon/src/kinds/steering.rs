//! Tries on an idle node whether clients would be served there. Nothing is changed.

use std::time::Duration;

use wolfpack_admin::api::ResourceStatus;
use wolfpack_host::boottime;
use wolfpack_kinds::{bgp_route, load_balancer, probe_port, provider_address};
use wolfpack_resource::kind::Fault;

use super::balancer::health::answering;
use super::bgp::Bird;
use super::provider::Script;

/// Other groups wait for a trial.
const GET_MAX: Duration = Duration::from_secs(10);

/// What the node needs for the resource, and whether it has that. None: its type needs nothing of this kind.
#[must_use]
pub fn trial(r: &ResourceStatus, node: &str) -> Option<(String, Result<(), Fault>)> {
    let (thing, result) = match r.kind.as_str() {
        provider_address::NAME => {
            let script = Script::new(provider_address::read(&r.properties).ok()?, node, &r.group);
            let until = boottime() + GET_MAX;
            let go_on =
                || if boottime() < until { Ok(()) } else { Err("its 'get' takes too long".into()) };
            (
                "access to the provider",
                script.and_then(|script| script.run("get", &go_on)).map(drop),
            )
        }
        bgp_route::NAME => {
            let bird = Bird(bgp_route::read(&r.properties).ok()?);
            ("peering by BGP", bird.sessions().and_then(|_| bird.configure("check")))
        }
        probe_port::NAME => {
            let port = probe_port::read(&r.properties).ok()?.port;
            let is_taken =
                std::net::TcpStream::connect_timeout(&([127, 0, 0, 1], port).into(), GET_MAX / 10)
                    .is_ok();
            (
                "room for the probe port",
                if is_taken {
                    Err(format!("another program listens on {port}").into())
                } else {
                    Ok(())
                },
            )
        }
        load_balancer::NAME => {
            let p = load_balancer::read(&r.properties)
                .ok()
                .filter(|p| p.check.is_some() && p.instances.is_none())?;
            let reaches = answering(&p, p.servers.iter().map(|(server, _)| *server))
                .into_values()
                .any(|accepts| accepts);
            (
                "access to the servers",
                if reaches { Ok(()) } else { Err("none accepts a connection".into()) },
            )
        }
        _ => return None,
    };
    Some((format!("{thing} of {}", r.name), result))
}

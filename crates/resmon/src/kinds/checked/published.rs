//! Finds the container behind a port that Docker publishes. `docker-proxy` accepts connections there
//! also when the server is dead.

use std::fs;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// The port of a check `tcp:`, which may be this node's.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalPort {
    address: Option<IpAddr>,
    port: u16,
}

impl LocalPort {
    pub(super) fn of(target: &str) -> Option<Self> {
        let place = target.strip_prefix("tcp:")?.replace("localhost:", "127.0.0.1:");
        match place.parse::<SocketAddr>() {
            Ok(place) => Some(Self { address: Some(place.ip()), port: place.port() }),
            Err(_) => Some(Self { address: None, port: place.parse().ok()? }),
        }
    }

    pub(super) fn container(self) -> Option<SocketAddr> {
        let proxies = wolfpack_supervision::cgroup::Cgroup::named("/system.slice/docker.service")?
            .processes();
        let lines =
            proxies.iter().flat_map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")));
        let server = lines.filter_map(|line| self.behind(&line)).min()?;
        self.address.is_none_or(|ip| UdpSocket::bind((ip, 0)).is_ok()).then_some(server)
    }

    /// Where a proxy with this command line sends the port's connections.
    fn behind(self, line: &str) -> Option<SocketAddr> {
        let value = |option| line.split('\0').skip_while(|word| *word != option).nth(1);
        let listens: IpAddr = value("-host-ip")?.parse().ok()?;
        let is_it = value("-proto")? == "tcp"
            && value("-host-port")?.parse() == Ok(self.port)
            && self.address.is_none_or(|ip| listens.is_unspecified() || ip == listens);
        let ip = value("-container-ip")?.parse().ok()?;
        is_it.then_some(SocketAddr::new(ip, value("-container-port")?.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_names_its_container() {
        let line = "docker-proxy -proto tcp -host-ip 127.0.0.1 -host-port 8080 \
                    -container-ip 172.17.0.2 -container-port 80";
        for (target, is_published) in [
            ("tcp:8080", true),
            ("tcp:localhost:8080", true),
            ("tcp:10.0.0.50:8080", false),
            ("tcp:80", false),
        ] {
            let server = LocalPort::of(target).unwrap().behind(&line.replace(' ', "\0"));
            assert_eq!(server, "172.17.0.2:80".parse().ok().filter(|_| is_published), "{target}");
        }
    }
}

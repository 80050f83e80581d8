//! How clients find a role: its address, which may be routed or absent, and its probe ports.

use ipnet::IpNet;
use wolfpack_admin::api::Request;
use wolfpack_kinds::ip_address::{ANNOUNCE, NONE};
use wolfpack_kinds::{probe_port, values};

use super::file::RoleFile;
use super::{Instance, READ, Values};

/// `${address}` of a role that has none. Unlike 127.0.0.1, it reaches only a server that listens on all addresses.
const STAND_IN: &str = "127.0.0.2";
pub(super) const PROBE: &str = "probe-port";
const PROBE_PORT: &str = "probe_port";
const READ_PROBE_PORT: &str = "read_probe_port";
const GUARDED: &str = "guarded_ports";

/// Whether `${subnet}` says who the clients are.
pub(super) fn has_clients(subnet: &str) -> bool {
    subnet.parse::<IpNet>().is_ok_and(|net| net.prefix_len() < net.max_prefix_len())
}

impl RoleFile {
    /// The address, the same for URLs, and its subnet.
    pub(super) fn addresses(&self, given: &str) -> Result<[String; 3], String> {
        match (self.guest, given.is_empty()) {
            (true, true) => return Ok(Default::default()),
            (true, false) => {
                return Err("a guest has its own addresses; leave out --address".into());
            }
            (false, true) => {
                return Err(
                    "add --address IP/PREFIX: a free address for its clients, or 'none'".into()
                );
            }
            (false, false) if given.trim().eq_ignore_ascii_case(NONE) => {
                return Ok([STAND_IN, STAND_IN, ""].map(Into::into));
            }
            (false, false) => {}
        }
        let net: IpNet = values::with_prefix(given.trim()).parse().map_err(|_| {
            format!("'{given}' is no address with its prefix length, such as 10.0.0.50/24")
        })?;
        let address = net.addr().to_string();
        let host = if net.addr().is_ipv6() { format!("[{address}]") } else { address.clone() };
        Ok([address, host, net.trunc().to_string()])
    }

    /// Whether it is a parameter that the first role of a group has without naming it.
    pub(super) fn is_of_front(&self, name: &str) -> bool {
        let is_known = [ANNOUNCE, PROBE_PORT, GUARDED].contains(&name)
            || name == READ_PROBE_PORT && self.read_address.is_some();
        is_known && !self.guest && !self.parameter.contains_key(name)
    }
}

impl Instance {
    pub(super) fn front_value(&self, name: &str) -> &str {
        self.front.get(name).map_or("", String::as_str)
    }

    pub(super) fn lacks_address(&self) -> bool {
        self.value("address") == STAND_IN
    }

    /// A text for people, who must not be sent to the stand-in.
    pub(super) fn for_clients(&self, text: &str) -> String {
        if self.lacks_address() { text.replace(STAND_IN, "OWNER") } else { text.into() }
    }

    pub(super) fn add_probes(&mut self) -> Result<(), String> {
        let read = self.resource(READ);
        if self.read_address.is_empty() && !self.front_value(READ_PROBE_PORT).is_empty() {
            self.read_address = NONE.into();
        }
        for (parameter, group, address) in [
            (PROBE_PORT, self.name.clone(), self.resource("address")),
            (READ_PROBE_PORT, read.clone(), read),
        ] {
            let guarded =
                self.front.get(GUARDED).map_or_else(|| self.value("port"), String::as_str);
            let given = [("port", self.front_value(parameter)), (GUARDED, guarded)];
            let properties = Values::from_iter(
                given
                    .into_iter()
                    .filter(|(_, value)| !value.is_empty())
                    .map(|(key, value)| (key.into(), value.into())),
            );
            if properties.contains_key("port") {
                probe_port::read(&properties).map_err(|e| format!("{parameter}: {e}"))?;
                let resource = format!("{group}-{PROBE}");
                let kind = probe_port::NAME.into();
                self.requests.push(Request::ResourceCreate {
                    resource,
                    group,
                    kind,
                    properties,
                    depends_on: vec![address],
                });
            }
        }
        Ok(())
    }
}

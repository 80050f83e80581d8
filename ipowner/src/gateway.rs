//! Asks a router whether it delivers an address here. The answer to an echo request goes wherever the
//! router believes its source to be, so it also shows an announcement that the router has ignored.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use crate::IpError;
use crate::route::{Route, Way};
use crate::tickle::checksum;

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_millis(400);
/// The identifier and the sequence number, which the answer repeats.
const MARK: [u8; 4] = *b"wolf";

/// Whether a default gateway on the interface of this node's address answers that address.
///
/// # Errors
/// Raw sockets are not permitted, or the routes cannot be read.
pub fn gateway_answers(ip: IpAddr) -> Result<bool, IpError> {
    let mut route = Route::open()?;
    let own = route.addresses()?.into_iter().find(|assigned| assigned.ip == ip);
    for (interface, way) in route.ways()? {
        if let Way::Gateway(gateway) = way
            && own.as_ref().is_some_and(|own| own.interface == interface)
            && gateway.is_ipv4() == ip.is_ipv4()
            && echo(ip, gateway, interface).map_err(|e| IpError::kernel("asking the gateway", e))?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn echo(from: IpAddr, gateway: IpAddr, interface: u32) -> io::Result<bool> {
    // The types of request and reply. Only in IPv4 does a raw socket get the IP header.
    let (to, protocol, types, start) = match gateway {
        IpAddr::V4(_) => (SocketAddr::new(gateway, 0), Protocol::ICMPV4, [8, 0], 20),
        IpAddr::V6(ip) => {
            (SocketAddrV6::new(ip, 0, 0, interface).into(), Protocol::ICMPV6, [128, 129], 0)
        }
    };
    let mut socket = Socket::new(Domain::for_address(to), Type::RAW, Some(protocol))?;
    socket.bind(&SocketAddr::new(from, 0).into())?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut request = [[types[0], 0, 0, 0], MARK].concat();
    // In IPv6 the kernel replaces it.
    let sum = checksum(&request);
    request[2..4].copy_from_slice(&sum.to_be_bytes());
    let mut packet = [0; 64];
    for _ in 0..ATTEMPTS {
        // A firewall that drops the request makes this fail, and that is no answer either.
        let _ = socket.send_to(&request, &to.into());
        let began = Instant::now();
        while began.elapsed() < TIMEOUT && socket.read(&mut packet).is_ok() {
            if packet[start] == types[1] && packet[start + 4..start + 8] == MARK {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

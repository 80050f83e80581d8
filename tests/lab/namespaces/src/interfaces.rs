//! Interfaces of the lab's namespaces: made, plugged and unplugged over netlink.
//!
//! Requests are data. They are carried out in order, on a thread in the namespace that they are about:
//! a netlink socket belongs to the namespace in which it was opened.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use anyhow::{Context, Result, anyhow};
use nix::net::if_::if_nametoindex;
use nix::sched::{CloneFlags, setns};
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::packet_route::link::{BridgeStpState, InfoData, InfoKind, InfoVeth, LinkMessage};
use rtnetlink::{
    AddressMessageBuilder, Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVeth,
};

use crate::netns::Netns;

/// A MAC address.
pub type Mac = [u8; 6];

/// What is to be done in a namespace.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// Makes a bridge that forwards at once, and switches it on.
    Bridge {
        name: &'a str,
        mac: Mac,
    },
    /// Makes a cable from a port of a bridge to an interface in another namespace, which stays off.
    Cable {
        port: &'a str,
        bridge: &'a str,
        machine: &'a Netns,
        interface: &'a str,
        mac: Mac,
    },
    /// Gives an interface an address, which it has at once.
    Address {
        interface: &'a str,
        address: IpAddr,
        prefix: u8,
    },
    On(&'a str),
    Off(&'a str),
    Remove(&'a str),
}

/// Carries out these changes in a namespace, in this order.
///
/// # Errors
/// The first that the kernel refuses, with its reason; or the namespace is gone.
pub fn change(ns: &Netns, changes: &[Change<'_>]) -> Result<()> {
    let inside = ns.open()?;
    let work = || {
        setns(&inside, CloneFlags::CLONE_NEWNET).context("entering a network namespace")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(carry_out(changes))
    };
    let done = std::thread::scope(|scope| scope.spawn(work).join());
    done.map_err(|_| anyhow!("the thread that changes interfaces panicked"))?
        .with_context(|| format!("in network namespace {}", ns.name()))
}

async fn carry_out(changes: &[Change<'_>]) -> Result<()> {
    let (connection, handle, _) = rtnetlink::new_connection().context("opening netlink")?;
    tokio::spawn(connection);
    for change in changes {
        one(&handle, change).await.with_context(|| format!("{change:?}"))?;
    }
    Ok(())
}

async fn one(handle: &Handle, change: &Change<'_>) -> Result<()> {
    let links = handle.link();
    match *change {
        Change::Bridge { name, mac } => {
            let bridge = LinkBridge::new(name).address(mac.into()).up();
            links.add(bridge.stp_state(BridgeStpState::Disabled).build()).execute().await?;
        }
        Change::Cable { port, bridge, machine, interface, mac } => {
            // Open until the kernel has looked at it.
            let machine = machine.open()?;
            let cable = cable(port, if_nametoindex(bridge)?, (interface, mac), &machine);
            links.add(cable).execute().await?;
        }
        Change::Address { interface, address, prefix } => {
            let builder = AddressMessageBuilder::<IpAddr>::new().address(address, prefix);
            let mut message = builder.ifindex(if_nametoindex(interface)?).build();
            if address.is_ipv6() {
                message.header.flags |= AddressHeaderFlags::NoDad;
            }
            handle.address().add(message).execute().await?;
        }
        Change::On(name) => {
            links.change(LinkUnspec::new_with_name(name).up().build()).execute().await?;
        }
        Change::Off(name) => {
            links.change(LinkUnspec::new_with_name(name).down().build()).execute().await?;
        }
        Change::Remove(name) => links.del_ifindex(if_nametoindex(name)?).execute().await?,
    }
    Ok(())
}

/// A pair of interfaces: one end is a port of the bridge and on, the other is made in the namespace.
fn cable(port: &str, bridge: u32, (interface, mac): (&str, Mac), machine: &File) -> LinkMessage {
    let other = LinkUnspec::new_with_name(interface).address(mac.into());
    let other = InfoVeth::Peer(other.setns_by_fd(machine.as_raw_fd()).build());
    let pair = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth).name(port);
    pair.set_info_data(InfoData::Veth(vec![other])).controller(bridge).up().build()
}

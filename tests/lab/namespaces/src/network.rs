//! The lab's wires: one namespace is the switch, with a bridge for each network; every machine is
//! a namespace with one cable (veth) to each bridge it is on. Faults of wires are made here, on the
//! switch's side, where a machine cannot notice who made them.

use std::net::IpAddr;

use anyhow::Result;

use crate::interfaces::{Change, Mac, change};
use crate::netns::Netns;
use crate::node::NODE_NAMES;

/// The networks of the lab. Addresses are `10.PREFIX.0.host/24`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Wire {
    /// Between the nodes alone.
    Private,
    /// Where the clients are.
    Public,
    /// Where the disks are.
    Storage,
}

impl Wire {
    /// All of them, in the order of a node's cables.
    pub const ALL: [Self; 3] = [Self::Private, Self::Public, Self::Storage];

    /// Name of the bridge, and of the interface in every machine.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Public => "public",
            Self::Storage => "storage",
        }
    }

    /// Second byte of its addresses.
    const fn prefix(self) -> u8 {
        match self {
            Self::Private => 88,
            Self::Public => 77,
            Self::Storage => 99,
        }
    }

    /// A machine's address.
    #[must_use]
    pub fn address(self, host: u8) -> std::net::Ipv4Addr {
        std::net::Ipv4Addr::new(10, self.prefix(), 0, host)
    }

    /// A machine's IPv6 address, which every machine has beside the other: `fdPREFIX::host/64`.
    #[must_use]
    pub fn address_v6(self, host: u8) -> std::net::Ipv6Addr {
        let first = 0xfd00 + u16::from(self.prefix());
        std::net::Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, host.into())
    }
}

/// The MAC address of a machine on a wire: fixed, as a real card's is, over power cycles.
#[must_use]
pub fn mac(wire: Wire, host: u8) -> Mac {
    [0x02, 0x57, 0x50, wire.prefix(), 0, host]
}

/// A MAC address as people write it.
#[must_use]
pub fn mac_text(mac: Mac) -> String {
    mac.map(|b| format!("{b:02x}")).join(":")
}

/// The switch's end of a machine's cable.
fn port(label: &str, wire: Wire) -> String {
    format!("{label}-{}", wire.name())
}

/// The switch.
#[derive(Clone, Debug)]
pub struct Switch {
    ns: Netns,
    /// See [`crate::routed`].
    pub(crate) is_router: bool,
}

impl Switch {
    /// Makes it, without cables.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn create(prefix: &str) -> Result<Self> {
        let ns = Netns::create(&format!("{prefix}-switch"))?;
        change(
            &ns,
            &Wire::ALL.map(|wire| Change::Bridge { name: wire.name(), mac: mac(wire, 254) }),
        )?;
        ns.nft("add table bridge faults\nadd chain bridge faults forward { type filter hook forward priority 0; }")?;
        Ok(Self { ns, is_router: false })
    }

    /// Its namespace, to look around.
    #[must_use]
    pub const fn netns(&self) -> &Netns {
        &self.ns
    }

    /// Plugs a machine into a wire.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn plug(&self, machine: &Netns, label: &str, wire: Wire, host: u8) -> Result<()> {
        let (interface, port, mac) = (wire.name(), port(label, wire), mac(wire, host));
        change(
            &self.ns,
            &[Change::Cable { port: &port, bridge: interface, machine, interface, mac }],
        )?;
        let addresses: [(IpAddr, u8); 2] =
            [(wire.address(host).into(), 24), (wire.address_v6(host).into(), 64)];
        let [v4, v6] =
            addresses.map(|(address, prefix)| Change::Address { interface, address, prefix });
        if self.is_router && wire == Wire::Public {
            return crate::routed::connect(&self.ns, &port, machine, host);
        }
        change(machine, &[v4, v6, Change::On(interface)])
    }

    /// Makes the port of a virtual machine on a wire: QEMU plugs its card into it by name,
    /// `LABEL-WIRE`. Faults of cables work on it as on any other.
    ///
    /// # Errors
    /// What `ip` says.
    pub fn tap(&self, label: &str, wire: Wire) -> Result<()> {
        let (name, port) = (wire.name(), port(label, wire));
        self.ns.ip(&format!("tuntap add {port} mode tap\nlink set {port} master {name} up"))
    }

    /// Pulls or plugs the cable of a machine.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn cable(&self, label: &str, wire: Wire, up: bool) -> Result<()> {
        let port = port(label, wire);
        change(&self.ns, &[if up { Change::On(&port) } else { Change::Off(&port) }])
    }

    /// Pulls all cables of a machine at once.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn unplug_all(&self, label: &str) -> Result<()> {
        let ports = Wire::ALL.map(|wire| port(label, wire));
        change(&self.ns, &ports.each_ref().map(|port| Change::Off(port)))
    }

    /// Takes the cables of a machine away, for good: it is gone.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn remove(&self, label: &str) -> Result<()> {
        let ports = Wire::ALL.map(|wire| port(label, wire));
        change(&self.ns, &ports.each_ref().map(|port| Change::Remove(port)))
    }

    /// The whole network fails or works: the machines keep their carriers and hear nothing.
    ///
    /// # Errors
    /// What the kernel says.
    pub fn fail(&self, wire: Wire, failed: bool) -> Result<()> {
        let name = wire.name();
        change(&self.ns, &[if failed { Change::Off(name) } else { Change::On(name) }])
    }

    /// Frames between two machines on one wire are lost, in both directions; all others pass.
    ///
    /// # Errors
    /// What `nft` says.
    pub fn part(&self, one: &str, other: &str, wire: Wire) -> Result<()> {
        let wire = wire.name();
        self.ns.nft(&format!(
            "add rule bridge faults forward iifname {one}-{wire} oifname {other}-{wire} drop\n\
             add rule bridge faults forward iifname {other}-{wire} oifname {one}-{wire} drop"
        ))
    }

    /// All frames from a machine are lost, from the same instant on all wires, until [`Self::heal`].
    ///
    /// # Errors
    /// What `nft` says.
    pub fn isolate(&self, label: &str) -> Result<()> {
        self.ns.nft(&format!("add rule bridge faults forward iifname \"{label}-*\" drop"))
    }

    /// Frames from one machine to another on one wire are lost, in this direction alone.
    ///
    /// # Errors
    /// What `nft` says.
    pub fn mute(&self, from: &str, to: &str, wire: Wire) -> Result<()> {
        let wire = wire.name();
        self.ns.nft(&format!(
            "add rule bridge faults forward iifname {from}-{wire} oifname {to}-{wire} drop"
        ))
    }

    /// So many per cent of the datagrams to a UDP port are lost on a wire, by chance.
    ///
    /// # Errors
    /// What `nft` says.
    pub fn lose(&self, wire: Wire, port: u16, percent: u8) -> Result<()> {
        self.ns.nft(&format!(
            "add rule bridge faults forward iifname {{ {} }} ether type ip ip protocol udp \
             udp dport {port} numgen random mod 100 < {percent} drop",
            NODE_NAMES.map(|node| format!("{node}-{}", wire.name())).join(", ")
        ))
    }

    /// Takes back all that [`Self::part`], [`Self::mute`], [`Self::lose`] and bad wires did.
    ///
    /// # Errors
    /// What `nft` says.
    pub fn heal(&self) -> Result<()> {
        self.ns.nft("flush chain bridge faults forward")
    }
}

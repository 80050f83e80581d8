//! Connects planned moves and new connections with the core's outputs and the other services.

use std::net::IpAddr;

use wolfpack_core::Core;
use wolfpack_host::boottime;
use wolfpack_ipowner::{Mac, Syn};
use wolfpack_kinds as kinds;
use wolfpack_kinds::properties::resolved::FORMER_OWNER;
use wolfpack_types::NodeId;
use wolfpack_types::connections::{ClientNews, ConnectionList};
use wolfpack_types::event::EventKind;
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::objects::GroupState;
use wolfpack_types::peer::{Class, PeerMessage};

use super::moves::Home;
use crate::effects::Effects;

/// Bytes that may wait for a member, beyond which it is not told of new connections.
const BACKLOG_MAX: usize = 512 << 10;

impl Effects {
    pub(crate) fn before_start(&mut self, resource: &mut ResourceSpec) {
        let address = kinds::announced_address(resource.kind.name(), &resource.properties);
        let Some(address) = address else { return };
        let network = self.config.networks.iter().find(|n| n.name == address.network);
        let Some(network) = network else { return };
        let home = Home { address: address.ip, interface: network.interface.clone() };
        let former = self.connections.moves.start(&resource.group, resource.id, home);
        if let Some(former) = former
            && address.drain.is_some()
            && let Some(ip) =
                self.config.nodes.get(&former).and_then(|n| n.addresses.get(&network.id))
        {
            resource.properties.insert(FORMER_OWNER.into(), ip.to_string());
            self.connections.lists.drains.insert(resource.id, former);
        }
        self.take_steps();
    }

    pub(crate) fn follow_move(&mut self, core: &Core, event: &EventKind) {
        let EventKind::GroupState { name, state, .. } = event else { return };
        let Ok(group) = core.database().group_by_name(name) else { return };
        match (&group.moving, *state == GroupState::Pending.to_string()) {
            (Some(moving), true) if !moving.cause.is_failover() => {
                for address in self.connections.moves.leave(boottime(), name, moving.to) {
                    self.connections.syns.watch(|all| _ = all.insert(address));
                    self.tell(moving.to, ClientNews::Leaving { address });
                }
            }
            (None, false) => self.connections.moves.settle(name),
            _ => {}
        }
        self.take_steps();
    }

    pub(crate) fn on_syns(&mut self, syns: Vec<Syn>) {
        for (address, connections) in self.connections.moves.hear(syns) {
            let news = ClientNews::Opened(ConnectionList { address, connections });
            let members = self.connections.lists.members.iter();
            for &node in
                members.filter(|&&node| self.driver.queued(node, Class::Bulk) < BACKLOG_MAX)
            {
                self.tell(node, news.clone());
            }
        }
        self.take_steps();
    }

    pub(crate) fn on_admitted(&mut self, address: IpAddr, mac: Option<Mac>) {
        if let Some(((former, syns), Mac(mac))) = self.connections.moves.hand_over(address).zip(mac)
        {
            self.tell(former, ClientNews::Arrived { address, mac, syns });
        }
    }

    pub(crate) fn on_client_news(&mut self, from: NodeId, news: ClientNews) {
        let now = boottime();
        let own = &mut self.connections;
        match news {
            ClientNews::Opened(list) => own.lists.opened(now, from, list),
            ClientNews::Leaving { address } => {
                own.moves.expect(now, from, address);
                own.syns.watch(|all| _ = all.insert(address));
            }
            ClientNews::Arrived { address, mac, syns } => {
                own.moves.arrived(now, address, Mac(mac), &syns)
            }
        }
        self.take_steps();
    }

    fn tell(&self, to: NodeId, news: ClientNews) {
        self.send(to, &PeerMessage::Clients(Box::new(news)));
    }

    fn take_steps(&mut self) {
        let own = &mut self.connections;
        own.moves.steps.drain(..).for_each(|step| own.syns.take(step));
    }
}

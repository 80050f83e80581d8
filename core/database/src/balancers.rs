//! What load balancers need of the other objects, and what their monitors have stored.

use wolfpack_admin::balance::{self, SERVERS_VALUE, ServerStatus};
use wolfpack_kinds::load_balancer;
use wolfpack_kinds::properties::resolved;
use wolfpack_types::ResourceId;
use wolfpack_types::balancer::BalancerProperties;
use wolfpack_types::objects::Resource;
use wolfpack_types::record::if_readable;

use super::Database;

impl Database {
    fn balances(&self, resource: &Resource) -> bool {
        self.schema(resource.kind).is_some_and(|schema| schema.traits.balances)
    }

    /// Those that depend on an address.
    pub fn balancers_on(
        &self,
        address: ResourceId,
    ) -> impl Iterator<Item = (&Resource, BalancerProperties)> {
        let dependents = self.index.dependents(address).filter_map(|id| self.resources.get(&id));
        dependents
            .filter(|r| self.balances(r))
            .filter_map(|r| Some((r, load_balancer::read(&r.properties).ok()?)))
    }

    pub fn servers_of(&self, resource: &Resource) -> Vec<ServerStatus> {
        let stored = || if_readable(self.content(&balance::key(resource.id), SERVERS_VALUE));
        self.balances(resource).then(stored).flatten().unwrap_or_default()
    }

    pub(super) fn check_balancer(&self, resource: &Resource) -> Result<(), String> {
        if !self.balances(resource) {
            return Ok(());
        }
        let addresses = || {
            resource
                .depends_on
                .iter()
                .filter_map(|id| Some((*id, self.address_of(self.resources.get(id)?)?)))
        };
        let mut properties = resource.properties.clone();
        resolved::add_addresses(&mut properties, addresses().map(|(_, address)| address.as_str()));
        let own = load_balancer::read(&properties).map_err(|e| e.to_string())?;
        if let Some(name) = &own.instances {
            let group = self.group_by_name(name).map_err(|e| e.to_string())?;
            self.every(group.id)
                .ok_or_else(|| format!("group '{name}' was not created with '--every'"))?;
        }
        own.drained_nodes()
            .try_for_each(|node| self.node_by_name(node).map(drop))
            .map_err(|e| e.to_string())?;
        let mut others = addresses()
            .flat_map(|(id, _)| self.balancers_on(id))
            .filter(|(r, _)| r.id != resource.id);
        match others.find(|(_, other)| (other.port, other.is_udp) == (own.port, own.is_udp)) {
            Some((other, _)) => {
                Err(format!("'{}' has port {} of this address already", other.name, own.port))
            }
            None => Ok(()),
        }
    }
}

//! Network Name: a name, in DNS or a hosts file, for the addresses on which the resource depends.
//!
//! A DNS record stays when the resource goes offline, because resolvers would cache even a brief
//! absence. An unresponsive DNS server does not keep a group from running; it is retried at every
//! `IsAlive`. The record is removed when the resource is deleted.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_kinds::network_name::{self, NameProperties, Place};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::program::End;
use super::sites::Sites;
use crate::share::dns::{Change, Zone};
use crate::share::{Published, hosts, within};

/// How long a check may take; the monitor gives up on one after 30 s.
const CHECK_MAX: Duration = Duration::from_secs(20);
/// Where the address changes with the owner, caches prolong the outage.
const FOLLOWING_TTL_S: u32 = 10;

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let mut properties = network_name::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let local = Sites::read(&context, &spec)
        .with_dependencies(&context, &spec)?
        .local(&properties.addresses);
    let follows = local.is_some();
    if let Place::Dns { ttl_s, .. } = &mut properties.place
        && follows
        && !spec.properties.contains_key("ttl_s")
    {
        *ttl_s = FOLLOWING_TTL_S;
    }
    properties.addresses = local.unwrap_or(properties.addresses);
    Ok(Box::new(NetworkName { follows, ..NetworkName::new(spec, properties, context) }))
}

/// Takes the name of a deleted resource out of DNS, as far as it stands for the resource's addresses: one that was never
/// online may have the name of another machine.
///
/// # Errors
/// It may still be there.
pub(super) fn forget(spec: &ResourceSpec) -> Result<(), Fault> {
    let NameProperties { name, addresses, place } =
        network_name::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let Place::Dns { server, key_file, ttl_s, reverse } = place else { return Ok(()) };
    let zone = Zone { server, key_file: key_file.as_deref(), ttl_s };
    let made = |change: Change| match change {
        Change::Made => Ok(()),
        Change::Refused(why) | Change::Unanswered(why) => Err(Fault(format!("{name}: {why}"))),
    };
    made(zone.remove(&name, &addresses, &within(CHECK_MAX))?)?;
    tracing::info!(
        resource = spec.name,
        "it is deleted: {name} no longer has its addresses in DNS"
    );
    let mut back = addresses.iter().filter(|_| reverse);
    back.try_for_each(|&ip| made(zone.remove_back(ip, &name, &within(CHECK_MAX))?))
}

/// One name.
pub(super) struct NetworkName {
    spec: ResourceSpec,
    properties: NameProperties,
    context: Arc<Context>,
    end: Arc<End>,
    /// The group has an address for each site.
    follows: bool,
    is_published: Cell<bool>,
}

impl NetworkName {
    fn new(spec: ResourceSpec, mut properties: NameProperties, context: Arc<Context>) -> Self {
        // As they are compared with those of DNS.
        properties.addresses.sort_unstable();
        properties.addresses.dedup();
        let end = Arc::new(End::new(spec.id));
        Self { spec, properties, context, end, follows: false, is_published: Cell::new(true) }
    }

    /// Makes the name known where it is not yet.
    fn publish(&self, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
        let p = &self.properties;
        match &p.place {
            Place::Hosts(file) => {
                let lines: Vec<_> =
                    p.addresses.iter().map(|ip| format!("{ip} {}", p.name)).collect();
                hosts::set(file, self.spec.id, &lines)
            }
            Place::Dns { server, key_file, ttl_s, reverse } => {
                let zone = Zone { server: *server, key_file: key_file.as_deref(), ttl_s: *ttl_s };
                self.publish_in(zone, *reverse, go_on)
            }
        }
    }

    fn publish_in(
        &self,
        zone: Zone<'_>,
        reverse: bool,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let name = &self.properties.name;
        let resource = &self.spec.name;
        self.is_published.set(false);
        let Some(there) = zone.addresses(name, go_on)? else {
            tracing::warn!(resource, "no DNS server answers: {name} is updated when one does");
            return Ok(());
        };
        if !self.properties.addresses.iter().eq(&there) {
            match zone.set(name, &self.properties.addresses, go_on)? {
                Change::Made => tracing::info!(resource, "{name} is now in DNS"),
                Change::Refused(why) => {
                    return Err(Fault(format!("the DNS server refuses the name {name}: {why}")));
                }
                Change::Unanswered(why) => {
                    tracing::warn!(resource, "{name} is not in DNS yet: {why}");
                    return Ok(());
                }
            }
        }
        self.is_published.set(true);
        if reverse { self.publish_back(zone, go_on) } else { Ok(()) }
    }

    /// Of use to people and logs; nothing fails for it.
    fn publish_back(
        &self,
        zone: Zone<'_>,
        go_on: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let name = &self.properties.name;
        for &ip in &self.properties.addresses {
            if zone.leads_back(ip, name, go_on)? {
                continue;
            }
            let change = zone.set_back(ip, name, go_on)?;
            if change != Change::Made {
                tracing::warn!(
                    resource = self.spec.name,
                    "{ip} does not resolve to {name}: {change:?}"
                );
            }
        }
        Ok(())
    }

    /// What is in a file has to be taken out of it.
    fn record(&self) -> Result<(), Fault> {
        let Place::Hosts(file) = &self.properties.place else { return Ok(()) };
        let file = file.display().to_string();
        let end = Published::Hosts { file, resource: self.spec.id }.end();
        self.end.set(end.clone(), None);
        self.context.record(&self.spec, Held::Program { end, cgroup: None })?;
        self.end.touch();
        Ok(())
    }
}

impl ResourceType for NetworkName {
    fn online(&mut self, _mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on = || authority.remaining().map(drop);
        go_on()?;
        if self.properties.addresses.is_empty() {
            return Err("none of the IP addresses that it depends on is online".into());
        }
        self.record()?;
        self.publish(&go_on)?;
        go_on()
    }

    fn offline(&mut self, _authority: &dyn Authority) -> Result<(), Fault> {
        self.end.terminate()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        if self.concerns().is_empty() { Ok(()) } else { self.is_alive() }
    }

    fn concerns(&self) -> Vec<Concern> {
        let what = || {
            format!(
                "the DNS server does not take updates, so {} may lead to another site",
                self.properties.name
            )
        };
        ConcernKind::Other.of((self.follows && !self.is_published.get()).then(what))
    }

    /// What others have changed is put right. Who uses the group by its addresses is not to suffer from a
    /// name that cannot be.
    fn is_alive(&mut self) -> Result<(), Fault> {
        if let Err(fault) = self.publish(&within(CHECK_MAX)) {
            tracing::warn!(
                resource = self.spec.name,
                "its name is not registered correctly: {fault}"
            );
        }
        Ok(())
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }
}

//! Keeps up with who may reach the server: the other keepers' tunnels, the cluster's login, and the
//! addresses of the groups.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::instances::ON_STANDBY;
use wolfpack_admin::replica::{PASSWORD_VALUE, Record, login_mark};
use wolfpack_kinds as kinds;
use wolfpack_kinds::primary;
use wolfpack_replica::keeper::Server;
use wolfpack_types::record::{decode, set};
use wolfpack_types::tree::{Precondition, Transaction};
use wolfpack_types::{NodeId, VersionRange};

use super::Driver;
use crate::cluster::{Cluster, Peer};
use crate::engine::Login;
use crate::links::{End, SERVER, answers};
use crate::process::{Stopwatch, random};

/// Between two attempts to reach a port that is not in use.
const PROBE: Duration = Duration::from_secs(10);
/// Between two readings of all resources, while the cluster has news.
const LISTING: Duration = Duration::from_secs(1);

/// Where a server listens for the groups. None: on all addresses.
type Addresses = Option<BTreeSet<IpAddr>>;

#[derive(Debug, Default)]
pub(super) struct Access {
    /// The running server may have another login than the site.
    login_is_due: bool,
    /// With the time of their reading.
    addresses: Option<(Addresses, Instant)>,
    probed: Stopwatch,
    /// Looks for a standby that this node could not follow.
    probe: Option<JoinHandle<Option<(NodeId, End)>>>,
    unreached: Option<(NodeId, End)>,
}

/// None: there is no password yet. The first keeper that finds none makes it, also after `key rotate`.
pub(super) fn login(cluster: &mut Cluster<'_>) -> Result<Option<Login>> {
    let view = &cluster.view;
    if let Some(password) = decode(&cluster.key, PASSWORD_VALUE, view.value(PASSWORD_VALUE))? {
        let from = (view.level >= VersionRange::SIXTH).then(|| view.unencrypted.clone());
        return Ok(Some(Login { password, from }));
    }
    let key = cluster.key.clone();
    let new = format!("{:016x}{:016x}", random()?, random()?);
    let absent = Precondition::ValueAbsent { key: key.clone(), name: PASSWORD_VALUE.into() };
    let ops = vec![set(key, PASSWORD_VALUE, &new)];
    // Another keeper may be quicker.
    let _ = cluster.apply(Transaction { preconditions: vec![absent], ops });
    Ok(None)
}

/// Those of the groups that follow the primary or the standby. None: a group has its nodes' addresses.
fn read_addresses(cluster: &mut Cluster<'_>, servers: &str) -> Result<Addresses> {
    let Some(Reply::Resources { resources }) =
        cluster.ask(&Request::ResourceStatus { resource: None })?
    else {
        bail!("the service lists no resources")
    };
    let Some(Reply::Groups { groups }) = cluster.ask(&Request::GroupStatus { group: None })? else {
        bail!("the service lists no groups")
    };
    let promoting = resources.iter().filter(|r| {
        r.kind == primary::NAME && r.properties.get(primary::OF).is_some_and(|of| of == servers)
    });
    let reading = groups.iter().filter(|g| {
        g.needs.iter().any(|need| need == servers)
            && g.policy.get(ON_STANDBY).is_some_and(|is| is == "yes")
    });
    let own = BTreeSet::from_iter(promoting.map(|r| &r.group).chain(reading.map(|g| &g.name)));
    let given = resources.iter().filter(|r| own.contains(&r.group));
    let given = given.filter_map(|r| kinds::built_in(&r.kind)?.address(&r.properties));
    Ok(given.map(|address| address.split('/').next()?.trim().parse().ok()).collect())
}

impl Driver<'_> {
    pub(super) fn renew_login(&mut self) -> Result<()> {
        if let Some(login) = login(&mut self.cluster)?
            && login != *self.site.login.borrow()
        {
            self.site.login.replace(login);
            self.access.login_is_due = true;
        }
        // A server gets the login at its start.
        self.access.login_is_due &= self.process.is_some();
        if self.access.login_is_due {
            let renewed =
                self.engine.renew_login().context("the cluster's login cannot be changed");
            self.access.login_is_due = !self.note(renewed);
        }
        Ok(())
    }

    pub(super) fn login_mark(&self) -> Option<String> {
        let has_it = self.process.is_some() && !self.access.login_is_due;
        has_it.then(|| login_mark(&self.site.login.borrow().password))
    }

    fn wanted_addresses(&mut self) -> Result<Addresses> {
        if !self.cluster.view.options.listens_for_group {
            return Ok(None);
        }
        let news = self.site.inbox.state().news;
        let is_old = |read: Instant| {
            read.elapsed() > LISTING && news.is_some_and(|news| read < news + LISTING)
        };
        if self.access.addresses.as_ref().is_none_or(|&(_, read)| is_old(read)) {
            let began = Instant::now();
            let addresses = read_addresses(&mut self.cluster, &self.site.setup.group)?;
            self.access.addresses = Some((addresses, began));
        }
        Ok(self.access.addresses.as_ref().and_then(|(addresses, _)| addresses.clone()))
    }

    /// Decides where the server listens that is about to start. Returns false without an answer of the
    /// cluster service.
    pub(super) fn choose_addresses(&mut self) -> Result<bool> {
        let wanted = self.wanted_addresses().context("the groups' addresses cannot be read");
        let Ok(wanted) = wanted else { return Ok(self.note(wanted.map(drop))) };
        // The addresses come and go with their groups.
        for ip in wanted.iter().flatten() {
            let version = if ip.is_ipv4() { 4 } else { 6 };
            let file = format!("/proc/sys/net/ipv{version}/ip_nonlocal_bind");
            std::fs::write(&file, "1").context(file)?;
        }
        let setup = self.site.setup;
        let for_nodes = setup.unencrypted.values().copied().chain([SERVER]);
        let all = wanted.clone().map(|wanted| wanted.into_iter().chain(for_nodes).collect());
        self.site.listens_at.replace(all);
        self.report.listens_at = wanted;
        Ok(true)
    }

    /// Whether the server must restart to listen where it is wanted. The primary has the clients, and goes
    /// first.
    pub(super) fn listens_elsewhere(&mut self, record: &Record) -> bool {
        let Ok(wanted) = self.wanted_addresses() else { return false };
        let fits = |has: &Addresses| match (has, &wanted) {
            (Some(has), Some(wanted)) => has.is_superset(wanted),
            (has, wanted) => has.is_none() && wanted.is_none(),
        };
        let primary = self.source(record).and_then(|node| self.cluster.view.peer(node));
        let is_its_turn = matches!(self.server, Server::Primary { .. })
            || self.run.look.streams && primary.is_some_and(|peer| fits(&peer.report.listens_at));
        is_its_turn && !fits(&self.report.listens_at)
    }

    /// Whether this standby follows in the clear only for the sake of an upgrade, and now must or can
    /// use the tunnel.
    pub(super) fn must_encrypt(&mut self) -> bool {
        let was_closed = self.report.shown.closed_port.take().is_some();
        let Server::Standby { follows: Some(node) } = self.server else { return false };
        let links = &self.site.links;
        let Some((peer, source)) = self.cluster.view.peer(node).zip(self.run.source) else {
            return false;
        };
        let Some(end) = &peer.report.end else { return false };
        if source.ip().is_loopback() || links.may_be_unencrypted(peer, source.ip()) {
            return false;
        }
        if self.cluster.view.level >= VersionRange::SIXTH {
            return true;
        }
        if !was_closed || self.access.probed.elapsed() > PROBE {
            self.access.probed = Stopwatch::default();
            if links.doors(peer).into_iter().any(answers) {
                return true;
            }
        }
        self.report.shown.closed_port = Some(end.port);
        false
    }

    /// On the primary, whose firewall the standbys try all the time.
    pub(super) fn probe_standbys(&mut self) {
        let access = &mut self.access;
        if let Some(ended) = access.probe.take_if(|thread| thread.is_finished()) {
            access.unreached = ended.join().ok().flatten();
        }
        if !self.run.look.is_primary || access.probe.is_some() || access.probed.elapsed() < PROBE {
            return;
        }
        let target =
            |peer: &Peer| Some((peer.id, peer.report.end.clone()?, self.site.links.doors(peer)));
        let standbys = self.run.look.standbys.iter();
        let all: Vec<(NodeId, End, Vec<SocketAddr>)> =
            standbys.filter_map(|&node| target(self.cluster.view.peer(node)?)).collect();
        access.probed = Stopwatch::default();
        access.probe = Some(std::thread::spawn(|| {
            let is_closed = |doors: &[SocketAddr]| !doors.iter().chain(doors).copied().any(answers);
            all.into_iter().find(|(.., doors)| is_closed(doors)).map(|(node, end, _)| (node, end))
        }));
    }

    pub(super) fn closed_port(&self) -> Option<String> {
        if let Some(port) = self.report.shown.closed_port {
            return Some(format!(
                "its replication is not encrypted, and 'cluster upgrade' is refused: open TCP port {port} between the nodes"
            ));
        }
        let (node, end) = self.access.unreached.as_ref()?;
        let peer = self.cluster.view.peer(*node)?;
        // A keeper that was restarting has answered nobody.
        (self.run.look.standbys.contains(node) && peer.report.end.as_ref() == Some(end)).then(
            || {
                format!(
                    "it could not follow after a move, because {}",
                    self.site.links.unreached(peer)
                )
            },
        )
    }
}

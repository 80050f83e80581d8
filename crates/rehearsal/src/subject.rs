//! What the cluster's records say about a group: where observation begins, and what travels anyway.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use wolfpack_admin::api::{ClusterStatus, GroupStatus, ResourceStatus};
use wolfpack_admin::balance::ServerState;
use wolfpack_admin::lack::Lacking;
use wolfpack_admin::rehearsal::Rehearsal;
use wolfpack_files::Scope;
use wolfpack_files::sandbox::Test;
use wolfpack_jobs::role::Instance;
use wolfpack_kinds as kinds;
pub(crate) use wolfpack_kinds::ip_address::AddressProperties as Address;
use wolfpack_kinds::{
    file_share, generic_script, generic_service, ip_address, load_balancer, network_name,
    physical_disk, primary, replica, virtual_machine,
};
use wolfpack_types::checkpoints;
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::config::Config;
use wolfpack_types::objects::GroupState;

use crate::role_data;

const NFS_PORT: u16 = 2049;
const SMB_PORT: u16 = 445;

#[derive(Default)]
pub(crate) struct Subject<'a> {
    pub(crate) group: &'a str,
    /// The properties and dependencies of its resources, and of those that it needs.
    pub(crate) settings: String,
    pub(crate) test: Option<Test>,
    pub(crate) role: Option<&'a Instance>,
    pub(crate) runs_here: bool,
    pub(crate) runs_everywhere: bool,
    /// The instances that it needs are online on this node, and their copies are good.
    pub(crate) has_working_servers: bool,
    /// The identities of the resources, or the names of the instances, whose processes are the application.
    pub(crate) resources: Vec<&'a String>,
    pub(crate) units: Vec<String>,
    /// Values of properties that may name files, each with its resource.
    pub(crate) texts: Vec<(&'a String, String)>,
    /// On the group's disks, or in checkpoints.
    pub(crate) carried: BTreeSet<PathBuf>,
    /// The group's list of files, and the state of this node's copy.
    pub(crate) listed: Scope,
    pub(crate) copy: Option<&'a String>,
    /// Those of `carried` on disks, where the numbers of users matter.
    pub(crate) on_disk: BTreeSet<PathBuf>,
    /// Where this node has last reported data that would stay behind.
    pub(crate) reported_data: Vec<&'a Path>,
    /// Its roles are older than their default of flushing each write.
    pub(crate) lacks_sync: bool,
    /// As [`Instance::doors`].
    pub(crate) doors: String,
    /// Directories that the application copies by itself.
    pub(crate) replicated: Vec<PathBuf>,
    /// A script, agent or plug-in may mount file systems.
    pub(crate) may_mount: bool,
    /// A guest's disks, and what it only reads.
    pub(crate) images: Vec<String>,
    pub(crate) media: Vec<String>,
    pub(crate) has_guest: bool,
    /// The other nodes that rehearse the group.
    pub(crate) peers: Vec<&'a String>,
    pub(crate) addresses: Vec<Address>,
    /// Those that fit no subnet of this node.
    pub(crate) misplaced: Vec<&'a String>,
    /// A network of the group is known not to work on some node.
    pub(crate) is_cut_off: bool,
    /// TCP ports on which no process of the group listens.
    pub(crate) ports: Vec<u16>,
    pub(crate) forwards: Vec<Forward>,
    /// Those that direct its clients.
    pub(crate) steering: Vec<&'a ResourceStatus>,
}

/// A port that the kernel passes on to a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Forward {
    pub(crate) port: u16,
    pub(crate) is_udp: bool,
    pub(crate) server: SocketAddr,
}

pub(crate) fn settings(group: &GroupStatus, all: &[ResourceStatus]) -> String {
    let own = all.iter().filter(|r| r.group == group.name || group.needs.contains(&r.group));
    own.map(|r| format!("{:?}", (&r.id, &r.properties, &r.depends_on))).collect()
}

impl<'a> Subject<'a> {
    pub(crate) fn new(
        s: &'a ClusterStatus,
        group: &'a GroupStatus,
        all: &'a [ResourceStatus],
        roles: &'a [Instance],
        config: &Config,
    ) -> Self {
        let role = roles.iter().find(|role| role.group(s).is_some_and(|g| g.id == group.id));
        let mut subject =
            Self { role, runs_here: group.owner.as_ref() == Some(&s.node), ..Self::default() };
        subject.group = &group.name;
        let needed = s.groups.iter().filter(|g| group.needs.contains(&g.name));
        let mut local = needed.flat_map(|g| &g.instances).filter(|i| i.node == s.node);
        subject.has_working_servers =
            local.all(|i| i.state == GroupState::Online && i.replica.is_none_or(|r| r.good));
        subject.settings = settings(group, all);
        let own = || all.iter().filter(|r| r.group == group.name);
        subject.test = role.and_then(|role| Test::of(role, config, own()));
        for list in s.files.iter().filter(|list| list.id == group.id) {
            subject.listed = wolfpack_files::scope(list, all, roles);
            let copy = list.copies.iter().find(|copy| copy.node == s.node);
            subject.copy = copy.and_then(|copy| Some(&copy.report.as_ref()?.state));
        }
        // A role's own server may run on every node.
        let servers = all.iter().filter(|r| role.is_some() && group.needs.contains(&r.group));
        for server in servers.filter(|r| r.kind == generic_service::NAME) {
            subject.add(server, &server.name);
            subject.runs_everywhere = true;
        }
        for resource in own() {
            subject.add(resource, &resource.id);
            // The server of a database is in a group of its own on each node.
            let servers =
                if resource.kind == primary::NAME { resource.properties.get("of") } else { None };
            all.iter().filter(|r| Some(&r.group) == servers).for_each(|r| subject.add(r, &r.name));
        }
        if let Some(role) = role.filter(|role| !role.data.is_empty()) {
            subject
                .on_disk
                .extend(role.data.iter().map(PathBuf::from).chain([role.mount_point().into()]));
        }
        subject.carried.extend(subject.on_disk.clone());
        let peers = s.rehearsals.iter().filter(|r| r.group == group.name && r.node != s.node);
        subject.peers.extend(peers.map(|r| &r.node));
        let own = s.rehearsals.iter().filter(|r| r.group == group.name && r.node == s.node);
        let local = own.flat_map(Rehearsal::findings).filter(|drift| role_data::is_local(drift));
        subject.reported_data.extend(local.filter_map(role_data::path_of));
        for lack in s.lacks.iter().filter(|lack| lack.group == group.name) {
            match &lack.of {
                Lacking::Subnet { address, .. } => subject.misplaced.push(address),
                Lacking::Network { .. } => subject.is_cut_off = true,
                _ => {}
            }
        }
        subject
    }

    fn add(&mut self, resource: &'a ResourceStatus, key: &'a String) {
        let name = &resource.name;
        let given = &resource.properties;
        self.carried.extend(
            given
                .get(checkpoints::NAME)
                .into_iter()
                .flat_map(|list| checkpoints::parse(list))
                .flatten(),
        );
        match resource.kind.as_str() {
            _ if ConcernKind::Idle.is_among(&resource.concerns) => {}
            kind if kinds::built_in(kind).is_some_and(|schema| schema.traits.steers) => {
                self.steering.push(resource);
                self.texts.extend(given.get("script").map(|script| (name, script.clone())));
            }
            ip_address::NAME => self.addresses.extend(ip_address::read(given)),
            physical_disk::NAME => {
                let Ok(disk) = physical_disk::read(given) else { return };
                let mounts =
                    disk.mount.into_iter().chain(disk.more.into_iter().map(|(_, mount)| mount));
                self.on_disk.extend(
                    mounts
                        .map(|mount| mount.point)
                        .chain(disk.binds.into_iter().map(|(_, point)| point)),
                );
            }
            virtual_machine::NAME => {
                let Ok(guest) = virtual_machine::read(given) else { return };
                self.has_guest = true;
                if guest.is_shared {
                    self.images.extend(guest.domain.disks.into_iter().flat_map(|disk| disk.path));
                }
                self.media.extend(guest.domain.media);
            }
            load_balancer::NAME => {
                let Ok(p) = load_balancer::read(given) else { return };
                if resource.servers.iter().any(|server| server.state == ServerState::Up) {
                    self.steering.push(resource);
                }
                let server = p
                    .endpoints()
                    .next()
                    .filter(|_| p.mode != wolfpack_types::balancer::Mode::Direct);
                self.forwards.extend(server.map(|server| Forward {
                    port: p.port,
                    is_udp: p.is_udp,
                    server,
                }));
            }
            file_share::NAME => {
                let Ok(share) = file_share::read(given) else { return };
                self.ports.push(if matches!(share.protocol, file_share::Protocol::Nfs { .. }) {
                    NFS_PORT
                } else {
                    SMB_PORT
                });
                self.texts.push((name, share.path));
            }
            replica::NAME => {
                let Ok(server) = replica::read(given) else { return };
                self.resources.push(key);
                self.texts.push((name, server.config.display().to_string()));
                self.texts.extend(given.get("settings").map(|settings| (name, settings.clone())));
                self.replicated.push(server.data);
                self.runs_everywhere = true;
            }
            primary::NAME | network_name::NAME => {}
            kind => {
                self.resources.push(key);
                self.texts.extend(given.values().map(|value| (name, value.clone())));
                self.may_mount |= kind == generic_script::NAME || kinds::built_in(kind).is_none();
                if kind == generic_service::NAME {
                    self.units.extend(given.get("unit").cloned());
                }
            }
        }
    }

    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|address| address.ip == ip)
    }
}

//! What an application needs beside files: accounts, settings of the kernel, ports and other servers.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;

use anyhow::Result;
use nix::unistd::User;
use wolfpack_host::units::DYNAMIC_USERS;
use wolfpack_host::{Host, Program, script};

use super::Observer;
use super::paths::thing;
use crate::machine::processes::Process;
use crate::machine::sockets::{self, EPHEMERAL};
use crate::machine::{Machine, files, is_near};
use crate::needs::{Kind, RELEASE, TIME_ZONE, Thing, aspect};
use crate::text;

/// Applications are known not to start without them, so they count also if no file sets them.
const SYSCTLS: [&str; 6] = [
    "net.ipv4.ip_nonlocal_bind",
    "net.ipv6.ip_nonlocal_bind",
    "net.ipv4.ip_unprivileged_port_start",
    "vm.max_map_count",
    "vm.nr_hugepages",
    "vm.overcommit_memory",
];
const MEMORY_MIB_MIN: u64 = 512;
/// Of servers, and of names.
const ASKED_MAX: usize = 16;

/// The names in `/etc/hosts` that mean the same on each node.
pub(super) fn hosts(machine: &Machine) -> BTreeSet<String> {
    let text = script::without_comments(&fs::read_to_string("/etc/hosts").unwrap_or_default());
    let is_foreign = |line: &&str| {
        let mut words = line.split_whitespace();
        words.next().and_then(|ip| ip.parse().ok()).is_some_and(|ip| !machine.is_node(ip))
            && words.all(|name| !machine.files.own.contains(name))
    };
    let names = script::statements(&text)
        .filter(is_foreign)
        .flat_map(|line| line.split_whitespace().skip(1));
    names.filter(|name| !name.starts_with("localhost")).map(Into::into).collect()
}

/// The unit of a local server. None: the thing is no such server.
fn unit_behind(Thing(kind, name): &Thing) -> Result<Option<String>> {
    let ss = Program::isolated("ss");
    let listed = match (kind, name.split_once(':')) {
        (Kind::Socket, _) => {
            ss.args(["-Hlpx", "src"]).arg(Host::Local.real_path(name.as_ref())?).run()?
        }
        (Kind::Server, Some((ip, port))) if ip.starts_with("127.") => {
            ss.args(["-Hlpt", "sport", port]).run()?
        }
        _ => return Ok(None),
    };
    let pid = listed.split_once(",pid=").and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
    let Some(pid) = pid else { return Ok(None) };
    Ok(wolfpack_host::Process(pid).unit()?.filter(|unit| !unit.starts_with("wolfpack")))
}

impl Observer<'_> {
    pub(super) fn system(&mut self, all: &[Process]) {
        for address in &self.subject.addresses {
            self.want(
                Thing(Kind::Subnet, format!("{}/{}", address.ip, address.prefix)),
                &[],
                true,
                "that of the group's address",
            );
        }
        if self.subject.resources.is_empty() {
            return;
        }
        // Root can make its own directories there, and a unit says what it makes.
        if self.subject.units.is_empty() && all.iter().any(|process| process.user == 0)
            || !self.subject.replicated.is_empty()
        {
            self.made.push("/run".into());
        }
        for name in [RELEASE, TIME_ZONE] {
            self.want(Thing(Kind::System, name.into()), &[], false, "");
        }
        let tuning = files::entries("/etc/sysctl.d".as_ref())
            .into_iter()
            .flatten()
            .chain(["/etc/sysctl.conf".into()]);
        let tuning = script::without_comments(
            &Vec::from_iter(tuning.flat_map(fs::read_to_string)).join("\n"),
        );
        let tuned =
            script::statements(&tuning).filter_map(|line| Some(line.split_once('=')?.0.trim()));
        // Others are about the machine, or one of its interfaces.
        let of_applications = |name: &&str| {
            ["fs.", "kernel.s", "net.core.", "net.ipv4.ip_", "net.ipv4.tcp_"]
                .iter()
                .any(|top| name.starts_with(top))
        };
        for name in
            tuned.filter(of_applications).filter(|name| !name.contains("key")).chain(SYSCTLS)
        {
            self.want(Thing(Kind::Sysctl, name.into()), &[], false, "");
        }
        // In steps, so that the record seldom changes.
        let mib = all.iter().map(|process| process.memory_kib >> 10).max().unwrap_or(0);
        if mib >= MEMORY_MIB_MIN {
            let step = 1 << (mib.ilog2() - 1);
            self.want(
                Thing(Kind::Memory, format!("{} MiB", mib / step * step)),
                &[],
                false,
                "in use by one process",
            );
        }
    }

    /// Without root an application cannot open a log that somebody else has left behind.
    pub(super) fn logs(&mut self, all: &[Process]) {
        if all.iter().all(|process| process.user != 0 && !process.is_confined) {
            for process in all.iter() {
                for path in process
                    .open
                    .iter()
                    .filter(|open| open.number > 2)
                    .map(|open| &open.target)
                    .filter(|path| text::is_output(files::name_of(path)))
                {
                    if !self.travels(path)
                        && !self.machine.mounts.hangs(path)
                        && path.metadata().is_ok_and(|about| about.uid() == process.user)
                    {
                        self.want(thing(Kind::Log, path), &[], false, "open for writing");
                    }
                }
            }
        }
    }

    pub(super) fn account(&mut self, process: &Process, because: &str) {
        let user = User::from_uid(process.user.into()).ok().flatten();
        let Some(user) = user else {
            return;
        };
        if process.user == 0 || DYNAMIC_USERS.contains(&process.user) {
            return;
        }
        let of_user = format!("a file of user {}", user.name);
        for (name, aspects) in [
            (".pgpass", &[aspect::MODE][..]),
            (".my.cnf", &[aspect::MODE]),
            (".ssh/known_hosts", &[]),
        ] {
            let path = user.dir.join(name);
            if !self.travels(&path) {
                self.want(thing(Kind::File, &path), aspects, false, &of_user);
            }
        }
        self.want(
            Thing(Kind::File, format!("/var/spool/cron/crontabs/{}", user.name)),
            &[aspect::CONTENT],
            false,
            &of_user,
        );
        for table in files::entries("/etc/cron.d".as_ref()).into_iter().flatten() {
            let is_own = |plain: &String| {
                script::statements(plain)
                    .any(|line| line.split_whitespace().nth(5) == Some(&user.name))
            };
            if self.machine.packages.owner_of(&table).is_none()
                && self.machine.files.text(&table).is_some_and(|file| file.plain.iter().any(is_own))
            {
                self.want(thing(Kind::File, &table), &[aspect::CONTENT], false, &of_user);
            }
        }
        self.want(Thing(Kind::User, user.name), &[], true, because);
    }

    /// A server or name counts only if it answers the owner.
    pub(super) fn endpoint(&mut self, host: &str, port: u16, because: &str) {
        let is_own = self
            .machine
            .sockets()
            .listeners
            .iter()
            .any(|socket| socket.local.port() == port && self.comes_along(socket.inode));
        let asked = match host.parse::<IpAddr>() {
            Ok(ip) if !is_near(ip) || ip.is_loopback() && is_own => return,
            Ok(ip) => vec![Thing(Kind::Server, SocketAddr::new(ip, port).to_string())],
            Err(_) if host == "localhost" => return self.endpoint("127.0.0.1", port, because),
            Err(_)
                if host.starts_with(char::is_alphabetic)
                    && !self.machine.files.own.contains(host) =>
            {
                vec![Thing(Kind::Host, host.into()), Thing(Kind::Server, format!("{host}:{port}"))]
            }
            Err(_) => return,
        };
        for thing in asked {
            if self.found.wants.keys().filter(|known| known.0 == thing.0).count() < ASKED_MAX {
                self.want(thing, &[], false, because);
            }
        }
    }

    /// Observes the units of the local servers that the application calls, such as PHP's. They only warn.
    pub(super) fn neighbours(&mut self, units: &mut Option<BTreeSet<String>>) -> Result<()> {
        let known = BTreeSet::from_iter(self.found.wants.keys().cloned());
        if units.is_none() {
            let found = units.insert(BTreeSet::new());
            for thing in &known {
                match unit_behind(thing) {
                    Ok(unit) => found.extend(unit),
                    Err(e) => {
                        _ = self.found.unknown.insert(format!("the server behind {thing}: {e}"))
                    }
                }
            }
        }
        for unit in units.iter().flatten() {
            self.unit(unit, false)?;
        }
        self.follow_all();
        self.found
            .wants
            .iter_mut()
            .for_each(|(thing, want)| want.is_vital &= known.contains(thing));
        Ok(())
    }

    pub(super) fn network(&mut self, servers: &mut Option<BTreeSet<SocketAddr>>) {
        if self.sockets.is_empty() {
            return;
        }
        let own = Vec::from_iter(
            self.machine
                .sockets()
                .listeners
                .iter()
                .filter(|socket| self.sockets.contains(&socket.inode))
                .copied(),
        );
        let servers = servers.get_or_insert_with(|| {
            let outgoing = sockets::connections().filter(|c| {
                self.sockets.contains(&c.inode)
                    && own.iter().all(|l| l.local.port() != c.local.port())
            });
            // The keeper of a database tries the ways to the other nodes itself.
            let is_tunnel = |server: &SocketAddr| {
                !self.subject.replicated.is_empty() && self.machine.is_node(server.ip())
            };
            outgoing
                .map(|connection| connection.remote)
                .filter(|server| server.port() < EPHEMERAL && !is_tunnel(server))
                .collect()
        });
        for server in &*servers {
            self.endpoint(
                &server.ip().to_string(),
                server.port(),
                "the application is connected to it",
            );
        }
        for socket in own.iter().filter(|socket| !socket.is_udp && !self.subject.runs_everywhere) {
            let ip = socket.local.ip();
            if ip.is_unspecified() || ip.is_loopback() || self.subject.has_address(ip) {
                self.want(
                    Thing(Kind::FreePort, socket.local.to_string()),
                    &[],
                    true,
                    "the application listens there",
                );
            }
            if self.named_addresses.contains(&ip)
                && !ip.is_unspecified()
                && !ip.is_loopback()
                && !self.subject.has_address(ip)
                || ip.is_ipv6() && ip.is_loopback()
            {
                self.want(
                    Thing(Kind::Address, ip.to_string()),
                    &[],
                    false,
                    "the application listens there",
                );
            }
        }
        self.found.listeners = own;
    }
}

//! Measures a thing on this machine. The owner and the other nodes use the same code.

pub(crate) mod files;
pub(crate) mod mounts;
pub(crate) mod packages;
pub(crate) mod processes;
pub(crate) mod sockets;
pub(crate) mod units;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use nix::unistd::{Group, User, getgrouplist};
use wolfpack_files::TooLarge;
use wolfpack_host::{Error, Host, Program};
use wolfpack_ipowner::{Answer, knock};
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::config::Config;

use self::files::Files;
use self::mounts::Mounts;
use self::packages::Packages;
use self::sockets::Sockets;
use self::units::Units;
use crate::firewall::Firewall;
use crate::needs::{Kind, RELEASE, State, Thing, aspect};
use crate::subject::Subject;

/// What is known of this machine, for all groups.
pub(crate) struct Machine {
    pub(crate) config: Config,
    pub(crate) files: Files,
    pub(crate) packages: Packages,
    pub(crate) units: Units,
    pub(crate) mounts: Mounts,
    pub(crate) firewall: Firewall,
    sockets: OnceCell<Sockets>,
    /// The ports of other nodes that were asked in this round.
    answered: BTreeMap<SocketAddr, bool>,
    /// The processes of each resource.
    running: BTreeMap<String, Vec<i32>>,
}

/// Measurements that are repeated only in a thorough rehearsal.
pub(crate) type Memo = BTreeMap<Thing, Option<State>>;

pub(crate) fn state<const N: usize>(aspects: [(&str, &str); N]) -> State {
    aspects.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

fn present(is_there: bool) -> Option<State> {
    is_there.then(State::new)
}

/// Whether the machine at that address answers a SYN, also with a reset.
pub(crate) fn answers(address: SocketAddr) -> bool {
    knock(address).is_ok_and(|answer| answer != Answer::Silent)
}

impl Machine {
    pub(crate) fn new(config: Config) -> Self {
        let (files, packages, units, mounts, firewall, sockets, answered, running) =
            Default::default();
        Self { config, files, packages, units, mounts, firewall, sockets, answered, running }
    }

    /// Forgets what may have changed.
    pub(crate) fn begin_round(&mut self) -> Result<()> {
        let config = &self.config;
        let addresses =
            config.nodes.get(&config.me).into_iter().flat_map(|node| node.addresses.values());
        let host = fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_owned();
        let own = addresses.map(ToString::to_string).chain([config.name.clone(), host]).collect();
        self.files.begin_round(ClusterKey::load(&config.key_file)?.for_digests(), own);
        self.packages.refresh()?;
        self.units.refresh();
        self.mounts.refresh()?;
        self.firewall.begin_round();
        self.sockets.take();
        self.answered.clear();
        self.running = wolfpack_supervision::processes::running(&config.run_dir)?;
        Ok(())
    }

    pub(crate) fn sockets(&self) -> &Sockets {
        self.sockets.get_or_init(Sockets::read)
    }

    /// [`answers`], once for all groups, because a silent port costs over a second.
    pub(crate) fn is_answered(&mut self, address: SocketAddr) -> bool {
        *self.answered.entry(address).or_insert_with(|| answers(address))
    }

    pub(crate) fn processes_of(&self, subject: &Subject<'_>) -> Vec<i32> {
        subject.resources.iter().filter_map(|id| self.running.get(*id)).flatten().copied().collect()
    }

    pub(crate) fn is_node(&self, ip: IpAddr) -> bool {
        self.config.nodes.values().any(|node| node.addresses.values().any(|address| *address == ip))
    }

    /// The group's own address and the nodes' are a matter of the clients' path.
    fn server(&self, subject: &Subject<'_>, name: &str) -> Result<Option<State>> {
        let mut address = name.parse::<SocketAddr>().ok();
        if let (None, Some((name, port))) = (address, name.split_once(':')) {
            let resolved = host(name, &|_| true)?;
            let ip = resolved
                .and_then(|all| all[aspect::VALUE].split(',').next()?.parse::<IpAddr>().ok());
            address = ip.filter(|ip| !ip.is_loopback()).zip(port.parse().ok()).map(Into::into);
        }
        let Some(address) = address else { return Ok(None) };
        let ip = address.ip();
        let is_asked = is_near(ip) && !subject.has_address(ip) && !self.is_node(ip);
        Ok(present(is_asked && knock(address).is_ok_and(|answer| answer == Answer::Accepted)))
    }

    /// The settings among the lines of a role's script `needs`. Their values may be secret.
    pub(crate) fn settings(&self, declared: &str) -> Memo {
        let all =
            declared.lines().filter_map(|line| line.strip_prefix("setting ")?.split_once('='));
        all.map(|(name, value)| {
            (
                Thing(Kind::Setting, name.into()),
                Some(state([(aspect::VALUE, &self.files.digests_of(value))])),
            )
        })
        .collect()
    }

    /// None: this machine lacks it. `wants` selects among the aspects that not every use of a thing needs.
    pub(crate) fn measure(
        &mut self,
        subject: &Subject<'_>,
        thing: &Thing,
        wants: &dyn Fn(&str) -> bool,
        memo: &mut Memo,
    ) -> Result<Option<State>> {
        let name = thing.1.as_str();
        let path = Path::new(name);
        let mut once = |measure: &dyn Fn() -> Result<Option<State>>| -> Result<Option<State>> {
            if !memo.contains_key(thing) {
                memo.insert(thing.clone(), measure()?);
            }
            Ok(memo[thing].clone())
        };
        Ok(match thing.0 {
            Kind::System => Some(state([(
                aspect::VALUE,
                &if name == RELEASE { Host::Local.release()? } else { time_zone() },
            )])),
            Kind::Package => self.packages.measure(name, wants),
            Kind::Unit => self.units.measure(name, wants, &self.files)?,
            Kind::User => user(name, wants),
            Kind::Group => Group::from_name(name)?.map(|group| number(group.gid.as_raw(), wants)),
            Kind::Mount => self.mounts.measure(path),
            Kind::Link => fs::read_link(path)
                .ok()
                .map(|to| state([(aspect::VALUE, to.to_string_lossy().trim_end_matches('/'))])),
            Kind::File | Kind::Directory if self.mounts.hangs(path) => None,
            Kind::File => self.files.measure(path, wants),
            Kind::Directory => {
                let mut own = self.files.measure(path, wants);
                if let Some(own) = own.as_mut()
                    && wants(aspect::TREE)
                    && path.is_dir()
                {
                    // A tree that is too large is not walked again before the next thorough rehearsal.
                    ensure!(!memo.contains_key(thing), TooLarge);
                    let digest = self.files.tree(path);
                    if digest.as_ref().is_err_and(anyhow::Error::is::<TooLarge>) {
                        memo.insert(thing.clone(), None);
                    }
                    own.insert(aspect::TREE.into(), digest?);
                }
                own
            }
            Kind::Socket => present(
                fs::metadata(path).is_ok_and(|about| about.file_type().is_socket())
                    && self.sockets().unix(path).is_some(),
            ),
            Kind::FreePort => present(subject.runs_here || !self.sockets().is_taken(name.parse()?)),
            Kind::Address => present(sockets::interface_with(name.parse()?).is_some()),
            Kind::Subnet => present(!subject.misplaced.contains(&&thing.1)),
            Kind::Host => once(&|| host(name, wants))?,
            Kind::Server => once(&|| self.server(subject, name))?,
            Kind::Log => self.files.measure(path, &|name| name == aspect::MODE).and_then(|all| {
                Some(state([(aspect::OWNER, all.get(aspect::OWNER)?.split(':').next()?)]))
            }),
            Kind::Locale => once(&|| locale(name))?,
            Kind::Sysctl => {
                let value = fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/")));
                value.ok().map(|value| state([(aspect::VALUE, value.trim())]))
            }
            Kind::Memory => {
                let total = processes::number(&fs::read_to_string("/proc/meminfo")?, "MemTotal:");
                present(total >> 10 >= name.trim_end_matches(" MiB").parse()?)
            }
            Kind::Setting => memo.get(thing).cloned().flatten(),
            Kind::Unknown => anyhow::bail!("this node has an earlier release of Wolfpack"),
        })
    }
}

/// Strangers on the internet get no probes.
pub(crate) const fn is_near(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback(),
    }
}

/// Its rule, such as `CET-1CEST,M3.5.0,M10.5.0/3`: two names may stand for the same time.
fn time_zone() -> String {
    let file = fs::read("/etc/localtime").unwrap_or_default();
    file.rsplit(|&byte| byte == b'\n')
        .nth(1)
        .map_or_else(|| "UTC0".into(), |rule| String::from_utf8_lossy(rule).into())
}

fn number(id: u32, wants: &dyn Fn(&str) -> bool) -> State {
    wants(aspect::NUMBER).then(|| (aspect::NUMBER.into(), id.to_string())).into_iter().collect()
}

fn user(name: &str, wants: &dyn Fn(&str) -> bool) -> Option<State> {
    let user = User::from_name(name).ok()??;
    let groups = getgrouplist(&CString::new(name).ok()?, user.gid)
        .ok()?
        .into_iter()
        .flat_map(Group::from_gid)
        .flatten();
    let memberships =
        groups.map(|group| (format!("membership of group {}", group.name), "yes".into()));
    Some(memberships.chain(number(user.uid.as_raw(), wants)).collect())
}

/// A program is asked, because a resolver cannot be given a time limit. A name that gets no answer in time is
/// as useless as an unknown one.
fn host(name: &str, wants: &dyn Fn(&str) -> bool) -> Result<Option<State>> {
    let getent = Program::isolated("getent").args(["ahosts", "--", name]);
    let lines = match getent.timeout(Duration::from_secs(3)).run() {
        Err(Error::Failed { .. } | Error::TimedOut { .. }) => return Ok(None),
        lines => lines?,
    };
    let all = BTreeSet::from_iter(lines.lines().filter_map(|line| line.split(' ').next()));
    Ok(Some(if wants(aspect::VALUE) {
        state([(aspect::VALUE, &Vec::from_iter(all).join(", "))])
    } else {
        State::new()
    }))
}

fn locale(name: &str) -> Result<Option<State>> {
    let trial =
        Program::isolated("locale").arg("charmap").with(|c| c.env("LC_ALL", name)).output()?;
    let library = Program::isolated("getconf").arg("GNU_LIBC_VERSION").run()?;
    Ok(trial.stderr.is_empty().then(|| state([("collation", library.trim())])))
}

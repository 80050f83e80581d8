//! A node's local configuration: one TOML file. Everything else is in the replicated database.
//!
//! The caller reads the file. This module parses the text into a validated value, or returns an
//! error with the line and the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

mod iscsi;
mod joined;
mod lenient;

pub use iscsi::{Iscsi, initiator_of};
pub use joined::joined_path;

use crate::disk::Exclusion;
use crate::fence::{FenceAction, FenceAgent};
use crate::hold::LIMIT_DEFAULT;
use crate::log::LogConfig;
use crate::membership::{QuorumType, WitnessKind, can_be_reserved};
use crate::security::{Cipher, PublicKey, SecurityLevel};
use crate::times::{BrokenInequality, Profile, Times};
pub use crate::valid_name;
use crate::{NetworkId, NodeId, VoteTable};

/// Stands under `reach` for the default gateway of the network's interface.
pub const GATEWAY: &str = "gateway";

/// The UDP port of the cluster, as registered for the cluster network driver.
pub const CLUSTER_PORT: u16 = 3343;

/// Where plug-ins are, unless the configuration says otherwise.
pub const PLUGIN_DIR: &str = "/usr/lib/wolfpack/resources";

/// A checked configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub me: NodeId,
    pub name: String,
    pub key_file: PathBuf,
    pub state_dir: PathBuf,
    pub run_dir: PathBuf,
    /// Where plug-ins (shared objects with resource types) are.
    pub plugin_dir: PathBuf,
    pub port: u16,
    /// The event loop of the network driver.
    pub event_loop: EventLoop,
    pub times: Times,
    /// How long resources are held without a lease (P13). Zero: they are stopped at once.
    pub hold: Duration,
    /// The profile that the times began with.
    pub profile: Profile,
    /// Start with times that need real-time scheduling also where there is none: with a warning.
    pub without_realtime: bool,
    pub networks: Vec<Network>,
    pub nodes: BTreeMap<NodeId, NodeConfig>,
    pub quorum: QuorumType,
    pub witness: Option<Witness>,
    /// Space of the flight recorder's files in the state directory; 0: nothing is recorded.
    pub recorder_bytes: u64,
    pub security: Security,
    pub log: LogConfig,
    pub iscsi: Iscsi,
    /// The watchdog timer that resets this machine if its guard does not come to its end.
    pub watchdog: Option<Watchdog>,
    /// What the file itself says of its nodes, and when others joined.
    named: BTreeMap<NodeId, joined::Named>,
    joins: BTreeMap<NodeId, joined::Join>,
}

/// A watchdog timer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watchdog {
    pub device: PathBuf,
    /// What it counts: whole seconds, from [`Times::watchdog_timeout`].
    pub timeout: Duration,
}

/// How the traffic between the nodes is protected.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Security {
    /// Has no effect.
    pub level: SecurityLevel,
    pub cipher: Cipher,
    /// For debugging alone: the keys of all sessions are written to this file, and whoever reads
    /// it can read captured traffic.
    pub key_log: Option<PathBuf>,
}

/// A cluster network as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Network {
    pub id: NetworkId,
    pub name: String,
    pub interface: String,
    pub role: Role,
    /// Messages take the usable network of the lowest number; heartbeats take all.
    pub priority: u8,
    /// Hosts of which one must answer for the network to count as working on this node.
    pub reach: Vec<IpAddr>,
    /// The interface's default gateway is one of them, from its first answer on.
    pub reaches_gateway: bool,
    /// False: mirrors and databases replicate over it in the clear.
    pub encrypt: bool,
}

/// By what the network driver waits for the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventLoop {
    /// io_uring where the kernel has what is needed, else epoll.
    #[default]
    Auto,
    /// io_uring, or no start.
    #[serde(alias = "io-uring")]
    Uring,
    /// epoll and recvmmsg.
    #[serde(alias = "mio")]
    Epoll,
}

/// What a network carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Cluster traffic alone.
    Internal,
    /// Clients alone: no heartbeats.
    Client,
    #[default]
    Both,
}

/// A configured node, this one included.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    pub id: NodeId,
    pub name: String,
    pub addresses: BTreeMap<NetworkId, IpAddr>,
    /// The machine's static key. None: one that everyone with the cluster key can compute, so the
    /// cluster key alone decides who is a node.
    pub public_key: Option<PublicKey>,
    /// How it can be ended from outside, in the order in which it is tried; none: it is not.
    pub fence: Vec<FenceAgent>,
}

/// The witness.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Witness {
    /// `iscsi://host:port/iqn/lun`, a device path, `file:/path`, `share:/directory`, or the line of
    /// `wolfpack-witness invite`.
    pub place: String,
    pub exclusion: Exclusion,
}

/// A configuration that cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{0}")]
    Syntax(String),
    #[error("{key}: {reason}")]
    Value { key: String, reason: String },
    #[error("times: {0}")]
    Times(#[from] BrokenInequality),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    node: String,
    cluster_key: PathBuf,
    #[serde(default = "default_state_dir")]
    state_dir: PathBuf,
    #[serde(default = "default_run_dir")]
    run_dir: PathBuf,
    #[serde(default = "default_plugin_dir")]
    plugin_dir: PathBuf,
    #[serde(default = "default_port")]
    port: u16,
    #[serde(default, rename = "loop")]
    event_loop: EventLoop,
    #[serde(default)]
    profile: Profile,
    #[serde(default)]
    times: FileTimes,
    #[serde(default)]
    network: Vec<FileNetwork>,
    #[serde(default)]
    peer: Vec<FilePeer>,
    quorum: QuorumType,
    witness: Option<FileWitness>,
    #[serde(default)]
    recorder: FileRecorder,
    #[serde(default)]
    security: Security,
    #[serde(default)]
    log: LogConfig,
    #[serde(default)]
    iscsi: Iscsi,
    watchdog: Option<FileWatchdog>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileWatchdog {
    #[serde(default = "default_watchdog")]
    device: PathBuf,
}

fn default_watchdog() -> PathBuf {
    "/dev/watchdog".into()
}

fn default_state_dir() -> PathBuf {
    "/var/lib/wolfpack".into()
}

fn default_run_dir() -> PathBuf {
    "/run/wolfpack".into()
}

fn default_plugin_dir() -> PathBuf {
    PLUGIN_DIR.into()
}

const fn default_port() -> u16 {
    CLUSTER_PORT
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(deny_unknown_fields)]
struct FileTimes {
    heartbeat_ms: Option<u64>,
    misses: Option<u32>,
    lease_ms: Option<u64>,
    margin_ms: Option<u64>,
    register_renew_ms: Option<u64>,
    register_lease_ms: Option<u64>,
    reserve_renew_ms: Option<u64>,
    command_timeout_ms: Option<u64>,
    update_timeout_ms: Option<u64>,
    hang_timeout_ms: Option<u64>,
    hold_ms: Option<u32>,
    probe_ms: Option<u64>,
    suspected_wait_ms: Option<u64>,
    vote_budget_ms: Option<u64>,
    tie_break_ms: Option<u64>,
    challenge_margin_ms: Option<u64>,
    #[serde(default)]
    without_realtime: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileNetwork {
    name: String,
    interface: String,
    #[serde(default)]
    role: Role,
    priority: Option<u8>,
    #[serde(default)]
    reach: Vec<String>,
    encrypt: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FilePeer {
    id: NodeId,
    name: String,
    addresses: BTreeMap<String, String>,
    public_key: Option<PublicKey>,
    /// Written by `wolfpack node join`: the update that let the node in, as these addresses have it.
    since: Option<u64>,
    #[serde(default)]
    fence: Vec<FileFence>,
    /// What is said here is from when the node joined: the networks may be others since.
    #[serde(skip)]
    joined: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileFence {
    agent: String,
    #[serde(default)]
    action: FenceAction,
    #[serde(default)]
    options: BTreeMap<String, FenceValue>,
    secrets: Option<PathBuf>,
    timeout_ms: Option<u64>,
}

/// Agents take text; a file may say numbers and switches as what they are.
#[derive(Deserialize)]
#[serde(untagged)]
enum FenceValue {
    Text(String),
    Number(i64),
    Switch(bool),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileWitness {
    disk: Option<String>,
    /// A directory on a file share.
    share: Option<String>,
    exclusion: Option<Exclusion>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileRecorder {
    size_mib: u64,
}

impl Default for FileRecorder {
    fn default() -> Self {
        Self { size_mib: 64 }
    }
}

fn bad(key: impl Into<String>, reason: impl Into<String>) -> ConfigError {
    ConfigError::Value { key: key.into(), reason: reason.into() }
}

impl Config {
    /// Reads and checks a configuration.
    ///
    /// # Errors
    /// Syntax (with line), an unknown key, a value out of range, or a contradiction.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::parse_all(text, |_| {})
    }

    fn parse_all(text: &str, add: impl FnOnce(&mut File)) -> Result<Self, ConfigError> {
        let mut file: File =
            lenient::read(text).map_err(|e| ConfigError::Syntax(e.to_string().trim().into()))?;
        // The quorum type is for the creation of the cluster, by the nodes that the file itself has.
        // A single founder may get sections of later nodes, to name their fencing agents.
        let is_creator =
            |peer: &&FilePeer| file.quorum != QuorumType::Local || peer.since.is_none();
        let creators = file.peer.iter().filter(is_creator).count().max(1);
        let named = file.peer.iter().map(|p| (p.id, joined::Named::of(p))).collect();
        add(&mut file);
        let networks = networks(&file.network)?;
        let nodes = nodes(&file.peer, &networks)?;
        let me = nodes.values().find(|n| n.name == file.node).map(|n| n.id).ok_or_else(|| {
            bad("node", format!("'{}' is not among the [[peer]] names", file.node))
        })?;
        let witness = witness(&file, creators)?;
        let times = times(&file);
        let watchdog = watchdog(&file, &times)?;
        times.check(witness.as_ref().is_some_and(|w| w.exclusion == Exclusion::Reserve))?;
        for (key, path) in [
            ("cluster_key", &file.cluster_key),
            ("state_dir", &file.state_dir),
            ("run_dir", &file.run_dir),
            ("plugin_dir", &file.plugin_dir),
        ]
        .into_iter()
        .chain(file.security.key_log.as_ref().map(|path| ("security.key_log", path)))
        {
            if !path.is_absolute() {
                return Err(bad(key, format!("'{}' is not an absolute path", path.display())));
            }
        }
        Ok(Self {
            me,
            iscsi: file.iscsi.of_node(&file.node)?,
            name: file.node,
            key_file: file.cluster_key,
            state_dir: file.state_dir,
            run_dir: file.run_dir,
            plugin_dir: file.plugin_dir,
            port: file.port,
            event_loop: file.event_loop,
            times,
            profile: file.profile,
            hold: file.times.hold_ms.map_or(LIMIT_DEFAULT, |ms| Duration::from_millis(ms.into())),
            without_realtime: file.times.without_realtime,
            networks,
            nodes,
            quorum: file.quorum,
            witness,
            recorder_bytes: recorder(&file.recorder)?,
            security: file.security,
            log: file.log,
            watchdog,
            named,
            joins: BTreeMap::new(),
        })
    }

    /// The peers: all nodes but this one.
    pub fn peers(&self) -> impl Iterator<Item = &NodeConfig> {
        self.nodes.values().filter(|n| n.id != self.me)
    }

    /// A node's name, for messages.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("?", |n| n.name.as_str())
    }

    /// This node's addresses on the networks for which encryption is switched off, by their names.
    #[must_use]
    pub fn unencrypted(&self) -> BTreeMap<String, IpAddr> {
        let own = |network: &Network| self.nodes.get(&self.me)?.addresses.get(&network.id).copied();
        let networks = self.networks.iter().filter(|network| !network.encrypt);
        networks.filter_map(|network| Some((network.name.clone(), own(network)?))).collect()
    }

    /// The votes of the configured quorum type.
    #[must_use]
    pub fn votes(&self) -> VoteTable {
        let node_vote = u8::from(self.quorum != QuorumType::Disk);
        VoteTable {
            nodes: self.nodes.keys().map(|&n| (n, node_vote)).collect(),
            witness: u8::from(self.quorum.has_witness()),
        }
    }
}

fn networks(file: &[FileNetwork]) -> Result<Vec<Network>, ConfigError> {
    if file.is_empty() || file.len() > 16 {
        return Err(bad("network", "expected 1 to 16 [[network]] sections"));
    }
    let mut seen = BTreeSet::new();
    let mut out = Vec::new();
    for (i, n) in file.iter().enumerate() {
        if !valid_name(&n.name) {
            let what =
                format!("'{}' is not a valid name: use letters, digits, '-', '_', '.'", n.name);
            return Err(bad(format!("network[{i}].name"), what));
        }
        if !seen.insert(n.name.clone()) {
            return Err(bad(format!("network[{i}].name"), format!("'{}' is listed twice", n.name)));
        }
        if n.interface.is_empty() || n.interface.len() > 15 {
            return Err(bad(format!("network[{i}].interface"), "is not an interface name"));
        }
        // 16 networks at most: the number fits.
        let number = u8::try_from(i).unwrap_or(u8::MAX);
        out.push(Network {
            id: NetworkId(number),
            name: n.name.clone(),
            interface: n.interface.clone(),
            role: n.role,
            // As written, first is best; room between for later ones.
            priority: n.priority.unwrap_or_else(|| number.saturating_mul(10)),
            encrypt: n.encrypt.unwrap_or(true),
            reaches_gateway: n.reach.iter().any(|host| host == GATEWAY),
            reach: hosts(&n.reach).map_err(|reason| bad(format!("network[{i}].reach"), reason))?,
        });
    }
    if out.iter().all(|n| n.role == Role::Client) {
        return Err(bad("network", "at least one network must carry cluster traffic"));
    }
    Ok(out)
}

/// Hosts under `reach`: each is asked once a second.
const HOSTS_MAX: usize = 8;

fn hosts(file: &[String]) -> Result<Vec<IpAddr>, String> {
    if file.len() > HOSTS_MAX {
        return Err(format!("has {} hosts; the limit is {HOSTS_MAX}", file.len()));
    }
    let host = |text: &String| {
        node_address(text).ok().filter(|ip| !ip.is_loopback()).ok_or_else(|| {
            format!(
                "'{}' is not the IP address of another host, or the word '{GATEWAY}'",
                text.escape_debug()
            )
        })
    };
    file.iter().filter(|text| *text != GATEWAY).map(host).collect()
}

/// The address of a node as it is written.
fn node_address(text: &str) -> Result<IpAddr, String> {
    if let Some((address, scope)) = text.split_once('%') {
        return Err(format!(
            "'{text}': write '{address}' without '%{scope}': the interface is that of the network, \
             and each node has its own name for it"
        ));
    }
    let address: IpAddr =
        text.parse().map_err(|_| format!("'{text}' is not an IPv4 or IPv6 address"))?;
    let none = match address {
        IpAddr::V4(v4) => v4.is_unspecified() || v4.is_multicast() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unspecified() || v6.is_multicast() || v6.to_ipv4_mapped().is_some(),
    };
    if none { Err(format!("{address} cannot be the address of a node")) } else { Ok(address) }
}

/// Whether the address means something on its own link only (IPv6, RFC 4291 section 2.5.6).
fn link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

/// Every node has an address on every network of the cluster. One that joined before a network was there
/// may lack it, but without any it would not be heard, and be taken for dead.
fn reachable(
    key: &str,
    peer: &FilePeer,
    addresses: &BTreeMap<NetworkId, IpAddr>,
    networks: &[Network],
) -> Result<(), ConfigError> {
    let internal: Vec<&Network> = networks.iter().filter(|n| n.role != Role::Client).collect();
    let Some(lacks) = internal.iter().find(|n| !addresses.contains_key(&n.id)) else {
        return Ok(());
    };
    if !peer.joined {
        return Err(bad(key, format!("has no address on network '{}'", lacks.name)));
    }
    if internal.iter().any(|n| addresses.contains_key(&n.id)) {
        return Ok(());
    }
    let reason = format!(
        "joined over networks that this file no longer has: add a [[peer]] section with id = {}, \
         this name, and its addresses",
        peer.id
    );
    Err(bad(key, reason))
}

fn nodes(
    file: &[FilePeer],
    networks: &[Network],
) -> Result<BTreeMap<NodeId, NodeConfig>, ConfigError> {
    let mut out: BTreeMap<NodeId, NodeConfig> = BTreeMap::new();
    let mut used: BTreeSet<(Option<NetworkId>, IpAddr)> = BTreeSet::new();
    let mut families: BTreeMap<NetworkId, (bool, String)> = BTreeMap::new();
    for p in file {
        let key = format!("peer '{}'", p.name);
        if !valid_name(&p.name) {
            return Err(bad(key, "is not a valid name: use letters, digits, '-', '_', '.'"));
        }
        if out.values().any(|n| n.name == p.name) {
            return Err(bad(key, "this name is used twice"));
        }
        if let Some(other) =
            out.values().find(|n| n.public_key.is_some() && n.public_key == p.public_key)
        {
            return Err(bad(key, format!("has the public_key of '{}'", other.name)));
        }
        let mut addresses = BTreeMap::new();
        for (network, text) in &p.addresses {
            let known = networks.iter().find(|n| n.name == *network);
            let network =
                known.ok_or_else(|| bad(&key, format!("there is no [[network]] '{network}'")))?;
            let address = node_address(text).map_err(|reason| bad(&key, reason))?;
            // A link-local address is one of its network alone.
            let scope = link_local(address).then_some(network.id);
            if !used.insert((scope, address)) {
                return Err(bad(&key, format!("address {address} is used twice")));
            }
            let (v6, first) =
                families.entry(network.id).or_insert_with(|| (address.is_ipv6(), p.name.clone()));
            if *v6 != address.is_ipv6() {
                let (here, there) = if *v6 { ("IPv4", "IPv6") } else { ("IPv6", "IPv4") };
                return Err(bad(
                    &key,
                    format!(
                        "{address} on network '{}' is an {here} address, but that of '{first}' is \
                         {there}: use one kind of address on a network, or define a second network",
                        network.name
                    ),
                ));
            }
            addresses.insert(network.id, address);
        }
        reachable(&key, p, &addresses, networks)?;
        let node = NodeConfig {
            id: p.id,
            name: p.name.clone(),
            addresses,
            public_key: p.public_key,
            fence: fence_agents(&key, &p.fence)?,
        };
        if out.insert(p.id, node).is_some() {
            return Err(bad(key, format!("id {} is used twice", p.id)));
        }
    }
    if out.is_empty() {
        return Err(bad("peer", "expected one [[peer]] section for each node, including this one"));
    }
    Ok(out)
}

fn watchdog(file: &File, times: &Times) -> Result<Option<Watchdog>, ConfigError> {
    let Some(FileWatchdog { device }) = &file.watchdog else { return Ok(None) };
    if !device.is_absolute() {
        let reason = format!("'{}' is not an absolute path", device.display());
        return Err(bad("watchdog.device", reason));
    }
    let Some(timeout) = times.watchdog_timeout() else {
        let reason = format!(
            "a watchdog counts whole seconds, but lease and margin leave less than one: raise \
             margin_ms under [times] to {} on all nodes (failover takes that much longer), or \
             choose profile 'standard'",
            (times.margin + times.watchdog_lacks()).as_millis()
        );
        return Err(bad("watchdog", reason));
    };
    Ok(Some(Watchdog { device: device.clone(), timeout }))
}

/// Agents of a node: more than this is a mistake.
const FENCE_AGENTS_MAX: usize = 8;
/// An agent that is told no time has this long: off, wait until it is, on again.
const FENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The checked agents of the peer that `key` names.
fn fence_agents(key: &str, file: &[FileFence]) -> Result<Vec<FenceAgent>, ConfigError> {
    if file.len() > FENCE_AGENTS_MAX {
        let reason = format!("has {} fence agents; the limit is {FENCE_AGENTS_MAX}", file.len());
        return Err(bad(key, reason));
    }
    file.iter().enumerate().map(|(i, f)| fence_agent(&format!("{key}, fence[{i}]"), f)).collect()
}

fn fence_agent(key: &str, file: &FileFence) -> Result<FenceAgent, ConfigError> {
    let agent = &file.agent;
    // A name is looked for in fixed directories; a path must say from where.
    if !agent.starts_with('/') && !valid_name(agent) {
        let reason = format!(
            "agent '{}' is neither the name of a program (such as fence_ipmilan) nor an absolute \
             path",
            agent.escape_debug()
        );
        return Err(bad(key, reason));
    }
    let mut options = BTreeMap::new();
    for (name, value) in &file.options {
        if !valid_name(name) || name == "action" || name == "option" {
            let reason = match name.as_str() {
                "action" | "option" => {
                    "set action = \"off\" or \"reboot\" next to the options, not among them".into()
                }
                other => format!("'{}' is not a valid option name", other.escape_debug()),
            };
            return Err(bad(key, reason));
        }
        let value = match value {
            FenceValue::Text(text) => text.clone(),
            FenceValue::Number(number) => number.to_string(),
            FenceValue::Switch(switch) => u8::from(*switch).to_string(),
        };
        if value.contains(|c: char| c.is_control()) {
            return Err(bad(key, format!("the value of '{name}' contains a control character")));
        }
        options.insert(name.clone(), value);
    }
    if let Some(path) = file.secrets.as_ref().filter(|path| !path.is_absolute()) {
        return Err(bad(key, format!("secrets: '{}' is not an absolute path", path.display())));
    }
    let timeout = match file.timeout_ms {
        None => FENCE_TIMEOUT,
        Some(ms @ 100..=600_000) => Duration::from_millis(ms),
        Some(ms) => {
            return Err(bad(key, format!("timeout_ms: {ms} is outside 100 to 600000")));
        }
    };
    Ok(FenceAgent {
        agent: agent.clone(),
        action: file.action,
        options,
        secrets: file.secrets.clone(),
        timeout,
    })
}

/// Bytes that the recorder's files may have.
fn recorder(file: &FileRecorder) -> Result<u64, ConfigError> {
    match file.size_mib {
        mib @ (0 | 8..=65_536) => Ok(mib << 20),
        mib => Err(bad(
            "recorder.size_mib",
            format!("{mib} is invalid: expected 0 (no recorder) or 8 to 65536 (default 64)"),
        )),
    }
}

fn witness(file: &File, nodes: usize) -> Result<Option<Witness>, ConfigError> {
    let kind = file.quorum;
    if kind == QuorumType::Local && nodes != 1 {
        let reason = format!(
            "'local' is for a single node, but there are {nodes} [[peer]] sections; with more \
             nodes use 'node-and-disk', 'node-and-share', 'disk' or 'majority'"
        );
        return Err(bad("quorum", reason));
    }
    match (&file.witness, kind.witness_kind()) {
        (Some(_), None) => {
            Err(bad("witness", format!("quorum type '{kind}' has no witness; remove [witness]")))
        }
        (None, None) => Ok(None),
        (None, Some(WitnessKind::Disk)) => {
            Err(bad("witness", format!("quorum type '{kind}' needs a [witness] with disk = ...")))
        }
        (None, Some(WitnessKind::Share)) => Err(bad(
            "witness",
            format!("quorum type '{kind}' needs a [witness] with share = \"/directory\""),
        )),
        (Some(w), Some(wanted)) => placed(w, wanted).map(Some),
    }
}

fn placed(w: &FileWitness, wanted: WitnessKind) -> Result<Witness, ConfigError> {
    let place = match (wanted, &w.disk, &w.share) {
        (WitnessKind::Disk, Some(disk), None) if disk.starts_with("share:") => {
            let reason = "only quorum type 'node-and-share' can use a share as witness";
            return Err(bad("witness.disk", reason));
        }
        (WitnessKind::Disk, Some(disk), None) if disk.is_empty() => {
            return Err(bad("witness.disk", "is empty"));
        }
        (WitnessKind::Disk, Some(disk), None) => disk.clone(),
        (WitnessKind::Share, None, Some(share)) if share.starts_with('/') => {
            format!("share:{share}")
        }
        (WitnessKind::Share, None, Some(share)) => {
            return Err(bad("witness.share", format!("'{share}' is not an absolute path")));
        }
        (WitnessKind::Disk, ..) => {
            return Err(bad("witness", "this quorum type needs disk = ..., and no share"));
        }
        (WitnessKind::Share, ..) => {
            let reason = "this quorum type needs share = \"/directory\", and no disk";
            return Err(bad("witness", reason));
        }
    };
    let exclusion = w.exclusion.unwrap_or_default();
    if !can_be_reserved(&place) && exclusion != Exclusion::None {
        let reason = "a witness that is not a disk has no reservations: remove this key";
        return Err(bad("witness.exclusion", reason));
    }
    if matches!(exclusion, Exclusion::Persistent | Exclusion::Auto) {
        let why =
            format!("'{exclusion}' is not supported for the witness: use 'reserve' or 'none'");
        return Err(bad("witness.exclusion", why));
    }
    Ok(Witness { place, exclusion })
}

fn times(file: &File) -> Times {
    let mut t = Times::of(file.profile);
    let given = &file.times;
    let set = |target: &mut Duration, value: Option<u64>| {
        if let Some(v) = value {
            *target = Duration::from_millis(v);
        }
    };
    set(&mut t.heartbeat, given.heartbeat_ms);
    set(&mut t.lease, given.lease_ms);
    set(&mut t.margin, given.margin_ms);
    set(&mut t.register_renew, given.register_renew_ms);
    set(&mut t.register_lease, given.register_lease_ms);
    set(&mut t.reserve_renew, given.reserve_renew_ms);
    set(&mut t.command_timeout, given.command_timeout_ms);
    set(&mut t.update_timeout, given.update_timeout_ms);
    set(&mut t.hang_timeout, given.hang_timeout_ms);
    set(&mut t.probe, given.probe_ms);
    set(&mut t.suspected_wait, given.suspected_wait_ms);
    set(&mut t.vote_budget, given.vote_budget_ms);
    set(&mut t.tie_break, given.tie_break_ms);
    set(&mut t.challenge_margin, given.challenge_margin_ms);
    t.misses = given.misses.unwrap_or(t.misses);
    // A short lease would overrule any of the other keys.
    let independent = FileTimes {
        register_renew_ms: given.register_renew_ms,
        register_lease_ms: given.register_lease_ms,
        command_timeout_ms: given.command_timeout_ms,
        update_timeout_ms: given.update_timeout_ms,
        hang_timeout_ms: given.hang_timeout_ms,
        hold_ms: given.hold_ms,
        without_realtime: given.without_realtime,
        ..FileTimes::default()
    };
    t.short = file.profile.short_lease().filter(|_| *given == independent);
    t
}
#[cfg(test)]
mod tests;

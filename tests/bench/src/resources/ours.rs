//! Wolfpack: whole daemons in the lab, with groups of ten resources, half of them on each node.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_client::Client;
use wolfpack_lab::clock::now_us;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::node::Daemon;
use wolfpack_lab::scenarios::Stage;
use wolfpack_types::event::EventKind;
use wolfpack_types::objects::ResourceState;

use super::{INTERVAL, Row, watch};
use crate::idle;

/// For one answer of a service that has much to do.
const ANSWER: Duration = Duration::from_secs(60);
/// How long a node at rest is watched.
const STEADY: Duration = Duration::from_secs(10);
/// Resources of a group.
const GROUP: usize = 10;
/// Groups that are made by one request: a request has at most a megabyte.
const AT_ONCE: usize = 50;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// `ocf:heartbeat:Dummy`.
    Agent,
    /// `examples/plugins/bad.c`, which does nothing unless it is told to.
    PlugIn,
}

impl Kind {
    const fn program(self) -> &'static str {
        match self {
            Self::Agent => "Wolfpack, agent Dummy",
            Self::PlugIn => "Wolfpack, plug-in in C",
        }
    }

    /// The type, and what it is registered by.
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Agent => ("ocf:heartbeat:Dummy", "ocf:heartbeat:Dummy"),
            Self::PlugIn => ("bad", "bad.so"),
        }
    }
}

pub(super) fn measure(release: &Path, kind: Kind, count: usize) -> Result<Row> {
    let mut say = |line: &str| eprintln!("    {line}");
    let options = LabOptions { binaries: Some(release.to_owned()), ..LabOptions::default() };
    let mut stage = Stage::new(options, &mut say)?;
    measure_on(&mut stage, kind, count).with_context(|| stage.keep_logs("bench"))
}

fn measure_on(stage: &mut Stage<'_>, kind: Kind, count: usize) -> Result<Row> {
    let plugins = plugins(stage)?;
    stage.make_empty_cluster()?;
    register(stage, kind, &plugins)?;
    let mut client = Client::connect(&stage.lab.node("a").socket(), ANSWER)?;
    let began = now_us();
    configure(&mut client, kind.names().0, count)?;
    let all = (kind.program(), count);
    let [.., first_start_s] = watch(all, began, || Ok(online(&mut client)?.values().sum()))?;
    let moving = online(&mut client)?.get("a").copied().unwrap_or(0);
    ensure!(moving > 0 && moving < count, "{moving} of {count} resources are on node a");
    drop(client);
    let node = stage.lab.node("b");
    let mut daemons = vec![("service".to_owned(), node.daemon(Daemon::Service)?.pid()?)];
    let mut monitors = node.find(&["wolfpack-resmon", "--monitor"])?;
    // A child that has not become an agent yet looks like its monitor, for a moment.
    std::thread::sleep(Duration::from_millis(500));
    let still = node.find(&["wolfpack-resmon", "--monitor"])?;
    monitors.retain(|pid| still.contains(pid));
    daemons.extend(monitors.into_iter().map(|pid| ("monitor".to_owned(), pid)));
    let steady = idle::measure(&daemons, STEADY)?;
    stage.rest();
    let at = stage.lab.power_cut("a")?;
    let mut client = Client::connect(&stage.lab.node("b").socket(), ANSWER)?;
    let takeover_s = watch((kind.program(), moving), at, || {
        let there = online(&mut client)?.get("b").copied().unwrap_or(0);
        Ok(there.saturating_sub(count - moving))
    })?;
    let owner = |kind: &EventKind| matches!(kind, EventKind::GroupOwner { .. });
    let decided = stage.lab.node("b").event_since(at, owner);
    let dead_s = decided.map(|e| Duration::from_micros(e.boot_us - at).as_secs_f64());
    Ok(Row { program: kind.program(), resources: count, first_start_s, takeover_s, dead_s, steady })
}

/// A directory for plug-ins, with the one that is measured, in the configuration of all nodes.
fn plugins(stage: &Stage<'_>) -> Result<std::path::PathBuf> {
    let dir = stage.lab.dir().join("plugins");
    fs::create_dir_all(&dir)?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let file = dir.join("bad.so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O2", "-w", "-pthread", "-I"])
        .arg(root.join("crates/plugin/include"));
    cc.arg("-o").arg(&file).arg(root.join("examples/plugins/bad.c"));
    ensure!(cc.status().context("starting cc")?.success(), "the plug-in cannot be built");
    // Root's alone, whatever the umask.
    for path in [&dir, &file] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    for node in &stage.lab.nodes {
        let text = fs::read_to_string(node.config_file())?;
        fs::write(node.config_file(), format!("plugin_dir = \"{}\"\n{text}", dir.display()))?;
    }
    Ok(dir)
}

fn register(stage: &mut Stage<'_>, kind: Kind, plugins: &Path) -> Result<()> {
    let resmon = stage.lab.binaries.resmon.display().to_string();
    let what = match kind {
        Kind::Agent => kind.names().1.to_owned(),
        Kind::PlugIn => plugins.join(kind.names().1).display().to_string(),
    };
    stage.command("a", &["resource-type", "add", &what, "--resmon", &resmon]).map(drop)
}

fn configure(client: &mut Client, kind: &str, count: usize) -> Result<()> {
    let mut ask = |request: Request| match client.request(&request)? {
        Reply::Done { .. } => Ok(()),
        other => bail!("the configuration was answered by {other:?}"),
    };
    let groups: Vec<usize> = (0..count.div_ceil(GROUP)).collect();
    for groups in groups.chunks(AT_ONCE) {
        let changes = groups.iter().flat_map(|&g| group(g, kind, count)).collect();
        ask(Request::ConfigApply { changes, dry_run: false, text: None })?;
    }
    for g in groups {
        ask(Request::GroupOnline { group: format!("g{g}") })?;
    }
    Ok(())
}

fn group(g: usize, kind: &str, count: usize) -> Vec<Request> {
    let mut preferred = ["a".to_owned(), "b".to_owned()];
    preferred.rotate_left(g % 2);
    let mut all = vec![Request::GroupCreate {
        group: format!("g{g}"),
        preferred: preferred.to_vec(),
        every: None,
    }];
    let interval = INTERVAL.as_millis().to_string();
    let set = BTreeMap::from([("looks_alive_ms".to_owned(), interval)]);
    for r in (g * GROUP)..count.min((g + 1) * GROUP) {
        all.push(Request::ResourceCreate {
            resource: format!("r{r}"),
            group: format!("g{g}"),
            kind: kind.into(),
            properties: BTreeMap::new(),
            depends_on: Vec::new(),
        });
        let resource = format!("r{r}");
        all.push(Request::ResourceSet { resource, set: set.clone(), expect: BTreeMap::new() });
    }
    all
}

/// How many resources are online on each node.
fn online(client: &mut Client) -> Result<BTreeMap<String, usize>> {
    let resources = match client.request(&Request::ResourceStatus { resource: None })? {
        Reply::Resources { resources } => resources,
        other => bail!("the question for resources was answered by {other:?}"),
    };
    let mut nodes = BTreeMap::new();
    for r in resources.into_iter().filter(|r| r.state == ResourceState::Online) {
        *nodes.entry(r.node.unwrap_or_default()).or_default() += 1;
    }
    Ok(nodes)
}

//! Starts the service: configuration, store, guard, then all other parts, connected by bounded
//! channels.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crossbeam_channel::{RecvTimeoutError, bounded};
use wolfpack_control::Administration;
use wolfpack_core::{Core, CoreConfig, EventStart, Input};
use wolfpack_host::boottime;
use wolfpack_netdrv::ClusterKey;
use wolfpack_resource::section::LeaseWriter;
use wolfpack_store::{Store, StoreThread};
use wolfpack_types::config::{Config, Role};
use wolfpack_types::register::Exclusion;
use wolfpack_types::store::Loaded;
use wolfpack_types::{ClusterId, Instant, NetworkId, NodeInc, Rules, VersionRange, millis};

use crate::api::{Accounts, Api, Limits};
use crate::args::Args;
use crate::connections::Connections;
use crate::contacts::Contacts;
use crate::effects::{Effects, Parts};
use crate::error::StartError;
use crate::event_loop::{Inbox, Service};
use crate::fence::Looker;
use crate::guard::{self, Guard};
use crate::journal::Journal;
use crate::lease::Lease;
use crate::monitor::Monitor;
use crate::post::{self, Turn};
use crate::recorder::{Recorder, give_way};
use crate::signals::{self, Blocked, SignalRequests};
use crate::supervise::Supervision;
use crate::twin::Boot;
use crate::witness::OpenWitness;
use crate::{
    deputy, known_disks, missing_disks, missing_equipment, pace, setup, surroundings, systemd,
};

/// Notices of the driver that may wait. It makes a few hundred a second at most.
const DRIVER_QUEUE: usize = 8192;
/// Notices of the other parts that may wait.
const QUEUE: usize = 1024;
/// Errands that may have ended and wait to be heard.
const JOBS: usize = 16;
/// Requests of administrators that may wait.
const CALLS: usize = 64;

/// A disk that takes longer to open the store is named, and again each time.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// And is waited for so long.
const DISK_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Starts the service and runs it to its end; returns the exit code.
pub(crate) fn run(args: &Args, blocked: Blocked) -> Result<u8, StartError> {
    let mut config = setup::config(&args.config)?;
    surroundings::look(&config.name);
    wolfpack_netdrv::claim(&config.key_file);
    let key = ClusterKey::load(&config.key_file)?;
    let (store, loaded, cramped) = open_store(&config.state_dir)?;
    // Not before: another service may run.
    crate::logging::reset_level(config.log.level, &config.run_dir);
    if cramped {
        // What gave way would only be written again.
        config.recorder_bytes = 0;
    }
    let me = NodeInc::new(config.me, loaded.record.incarnation);
    tracing::info!(
        "wolfpackd {} as node '{}' ({me}) of cluster {}",
        env!("CARGO_PKG_VERSION"),
        config.name,
        key.cluster_id()
    );
    tracing::info!("{}", config.times.describe_budget());
    pace::check(&config)?;
    let requests = signals::start(blocked)?;
    let Some(boot) = Boot::enter(&config, me.inc, &requests.leave) else { return Ok(0) };
    let attached = guard::attach(&config.run_dir, me, config.times.margin, &requests.leave)?;
    let Some((guard, monitor)) = attached else {
        tracing::info!("stopped before it had started");
        return Ok(0);
    };
    let mut service = start(
        config,
        key,
        me,
        Stored { store, loaded, config: args.config.clone() },
        (guard, monitor),
        requests,
        boot,
    )?;
    systemd::ready();
    systemd::watch(service.chain())
        .map_err(|source| StartError::System { act: "start a thread", source })?;
    let reason = service.live();
    Ok(service.end(&reason))
}

/// Opens the store, however long the disk takes. Where it is full, recordings of former instances give way: a
/// node that could run is worth more. Says whether they did.
fn open_store(dir: &Path) -> Result<(Store, Loaded, bool), StartError> {
    let (_open, opening) = bounded::<()>(0);
    let shown = dir.display().to_string();
    let begun = std::time::Instant::now();
    let watch = move || {
        while opening.recv_timeout(DISK_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            let why = format!(
                "the disk under {shown} is slow: the store has not been opened for {} s",
                begun.elapsed().as_secs()
            );
            tracing::warn!("{why}");
            systemd::status(&why);
            // It would put off the end of a stop, too.
            if begun.elapsed() < DISK_TIMEOUT_MAX {
                systemd::still_starting();
            }
        }
    };
    std::thread::Builder::new()
        .name("wolfpack-open".into())
        .spawn(watch)
        .map_err(|source| StartError::System { act: "start a thread", source })?;
    match Store::open(dir) {
        Err(e) if e.is_full() && give_way(dir) => {
            let (store, loaded) = Store::open(dir)?;
            Ok((store, loaded, true))
        }
        opened => opened.map(|(store, loaded)| (store, loaded, false)).map_err(Into::into),
    }
}

/// The store as it was opened.
#[derive(Debug)]
struct Stored {
    store: Store,
    loaded: Loaded,
    /// The configuration file; lists of disks and of nodes that joined are beside it.
    config: PathBuf,
}

fn start(
    config: Config,
    key: ClusterKey,
    me: NodeInc,
    stored: Stored,
    (guard, (monitor, monitor_pid)): (Guard, (OwnedFd, u32)),
    requests: SignalRequests,
    boot: Boot,
) -> Result<Service, StartError> {
    let thread = |source| StartError::System { act: "start a thread", source };
    let cluster = key.cluster_id();
    let witness_key = key.clone();
    let node_key = setup::node_key(&config)?;
    let in_cluster = stored.loaded.record.accepted.is_some();
    let journal = Journal::open(config.me, &config.state_dir).saying_others(config.log.other_nodes);
    let (supervised_tx, supervised) = post::queue(QUEUE);
    guard.listen(supervised_tx.clone())?;
    let monitor = Monitor::start(monitor, me, 0, Vec::new(), supervised_tx.clone())
        .map_err(|source| StartError::Guard { path: guard::socket(&config.run_dir), source })?;
    let section = LeaseWriter::open(guard.section(), me)?;
    let lease = Lease::default();
    let known_lease = lease.clone().known();
    let (calls_tx, calls) = post::queue(CALLS);
    let first = boot.first;
    boot.answer(me.node, lease.clone(), calls_tx.clone()).map_err(thread)?;
    let deputy =
        deputy::start(Arc::clone(&guard.link), lease.clone(), config.times, supervised_tx.clone())
            .map_err(thread)?;
    let (driver_tx, driver_events) = bounded(DRIVER_QUEUE);
    let driver = wolfpack_netdrv::start_with_bell(
        setup::driver(&config, key, node_key, me),
        Box::new(move |end| {
            section.publish(end);
            let former = lease.publish(end);
            if end < former || former <= boottime() {
                deputy.unpark();
            }
        }),
        driver_tx,
        Box::new(post::bell()),
    )?;
    let (store_tx, store_events) = post::queue(QUEUE);
    // A service that no longer listens is ending.
    let changed = Arc::new(AtomicBool::new(false));
    let change = Arc::clone(&changed);
    let told = move |event| {
        change.store(true, Ordering::Relaxed);
        store_tx.send(event).unwrap_or_default();
    };
    let store = StoreThread::start(stored.store, told).map_err(thread)?;
    wolfpack_diskarb::device::log_in_as(&config.iscsi);
    wolfpack_diskarb::remote::keep_in(config.state_dir.join("witness-marks")).map_err(thread)?;
    // The witness that the own copy of the database has, or else the configuration's.
    let known = stored.loaded.record.accepted.as_ref().map(|view| view.witness.clone());
    let (witness, register_notices) =
        OpenWitness::start(&config, witness_key, me, known).map_err(thread)?;
    let (errands_tx, jobs) = post::queue(JOBS);
    let agents = Looker::start(&config, errands_tx.clone(), calls_tx.clone()).map_err(thread)?;
    let socket = config.run_dir.join("api.sock");
    let contacts = Contacts::start(&stored.config, errands_tx.clone()).map_err(thread)?;
    let stalls = crate::stall::Stalls::start(&config.state_dir).map_err(thread)?;
    let connections =
        Connections::start(me.node, errands_tx.clone(), calls_tx.clone()).map_err(thread)?;
    known_disks::start(stored.config.with_file_name("disks"), calls_tx.clone()).map_err(thread)?;
    missing_disks::start(cluster, me.node, calls_tx.clone()).map_err(thread)?;
    crate::silent_disks::start(cluster, &config, calls_tx.clone()).map_err(thread)?;
    missing_equipment::start(config.clone(), changed, calls_tx.clone()).map_err(thread)?;
    crate::strain::start(me.node, calls_tx.clone()).map_err(thread)?;
    crate::interfaces::start(&config, errands_tx.clone()).map_err(thread)?;
    let listening = crate::api::listening::start(me.node, calls_tx.clone()).map_err(thread)?;
    let posts = (calls_tx.clone(), errands_tx.clone(), listening);
    let api =
        Api::start(&socket, posts, journal.clone(), Limits::STANDARD, Accounts::of_machine())?;
    let core_config = core_config(&config, cluster, me, stored.loaded, journal.start());
    let born = boottime();
    let recorder = recorder(&config, &core_config, born);
    // What the new core says at once is the first step.
    recorder.input(born, None);
    let core = Core::new(core_config, &Administration, born);
    let inbox = Inbox {
        turn: Turn::default(),
        driver: driver_events,
        store: store_events,
        register: register_notices,
        supervised,
        calls,
        jobs,
        leave: requests.leave,
        reload: requests.reload,
    };
    let parts = Parts {
        me,
        config,
        cluster,
        driver,
        store,
        witness,
        guard,
        monitor,
        journal,
        jobs: errands_tx,
        calls: calls_tx,
        connections,
        stalls,
        contacts,
        agents,
        in_cluster,
    };
    let mut effects = Effects::new(parts);
    effects.backlog.extend(crate::lineage::kept(&effects.config.state_dir));
    effects.backlog.extend([Input::FirstOfBoot(first)]);
    let supervision = Supervision::new(me, supervised_tx, monitor_pid, boottime());
    Ok(Service::new(core, effects, (inbox, known_lease), supervision, me, recorder, api))
}

/// The flight recorder, which also hears of a panic.
fn recorder(config: &Config, core: &CoreConfig, born: Instant) -> Recorder {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let wall_ms = millis(wall);
    let recorder = Recorder::start(&config.state_dir, config.recorder_bytes, core, born, wall_ms);
    crate::record_panics(recorder.clone());
    recorder
}

fn client_networks(config: &Config) -> BTreeSet<NetworkId> {
    let clients = config.networks.iter().filter(|n| n.role == Role::Client);
    clients.map(|n| n.id).collect()
}

/// What this release speaks. A build with debug assertions can play the next release, so that whole
/// daemons are upgraded and downgraded in tests; what is released reads no such variable.
fn versions() -> VersionRange {
    let own = VersionRange::OWN;
    let next = cfg!(debug_assertions) && std::env::var_os("WOLFPACK_PLAY_NEXT_RELEASE").is_some();
    VersionRange { max: own.max + u16::from(next), ..own }
}

fn core_config(
    config: &Config,
    cluster: ClusterId,
    me: NodeInc,
    loaded: Loaded,
    events: EventStart,
) -> CoreConfig {
    let mut seed = [0; 8];
    getrandom::fill(&mut seed).expect("the kernel has had entropy since boot");
    CoreConfig {
        me,
        cluster,
        nodes: config.nodes.values().map(|n| (n.id, n.name.clone())).collect(),
        networks: config.networks.iter().map(|n| n.name.clone()).collect(),
        client_networks: client_networks(config),
        votes: config.votes(),
        quorum: config.quorum,
        witness: config.witness.as_ref().map(|w| w.place.clone()),
        exclusion: config.witness.as_ref().map_or(Exclusion::None, |w| w.exclusion),
        times: config.times,
        loaded,
        seed: u64::from_le_bytes(seed),
        rules: Rules::ALL,
        events,
        fencing: crate::fence::able(config),
        versions: versions(),
    }
}

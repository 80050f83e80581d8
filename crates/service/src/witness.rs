//! This node's use of the witness: tracks which one is open, and prepares a new one on a separate
//! thread, because disks block.

use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded};
use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply};
use wolfpack_diskarb::device::{Naming, OpenError, Purpose, open};
use wolfpack_diskarb::format::{Claim, NewSeal, Overwrite, PrepareError, Prepared, prepare_place};
use wolfpack_diskarb::layout::{Label, WitnessKey};
use wolfpack_diskarb::proof::{ProofError, prove_witness};
use wolfpack_diskarb::register::RegisterConfig;
use wolfpack_diskarb::remote::round_trip;
use wolfpack_diskarb::thread::{Defence, RegisterNotice, RegisterThread, WitnessPlace};
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::config::{Config, Witness};
use wolfpack_types::disks::DiskSpec;
use wolfpack_types::membership::{
    WitnessKind, WitnessSpec, is_remote_witness, is_served_witness, shown_place,
};
use wolfpack_types::register::{
    Exclusion, Pace, RegisterCommand, RegisterEvent, RegisterFailure, is_sealed, sealed,
};
use wolfpack_types::store::Snapshot;
use wolfpack_types::{ClusterId, Guid, NodeId, NodeInc, Rules, Times, View};

use crate::jobs::Done;
use crate::post::{self, Post};

/// Notices of the register that may wait.
const QUEUE: usize = 1024;
/// How often a former witness is tried to be told that it was replaced, and how long one try may take.
const FAREWELLS: u32 = 5;
const FAREWELL_PAUSE: Duration = Duration::from_secs(5);
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(10);

/// The witness that is open here, if any, and the thread of its register.
#[derive(Debug)]
pub(crate) struct OpenWitness {
    thread: RegisterThread,
    open: Option<WitnessSpec>,
    configured: Option<Witness>,
    key: ClusterKey,
    cluster: ClusterId,
    me: NodeInc,
    times: Times,
    /// The disk of its machine lacks room for a takeover.
    full: bool,
}

impl OpenWitness {
    pub(crate) fn place(&self) -> Option<String> {
        self.open.as_ref().map(|witness| witness.place.clone())
    }

    /// Starts the thread, with the witness that the store speaks of (`known`; none inside: it speaks
    /// of no witness), else with that of the configuration.
    pub(crate) fn start(
        config: &Config,
        key: ClusterKey,
        me: NodeInc,
        known: Option<Option<WitnessSpec>>,
    ) -> std::io::Result<(Self, Receiver<RegisterNotice>)> {
        let (notify, notices) = bounded(QUEUE);
        let cluster = key.cluster_id();
        let mut witness = Self {
            thread: RegisterThread::start_with_bell(None, notify, post::bell())?,
            open: None,
            configured: config.witness.clone(),
            key,
            cluster,
            me,
            times: config.times,
            full: false,
        };
        witness.open(known.unwrap_or_else(|| {
            // The file of a node that joined later names a witness on another machine without its secret, which
            // the database has.
            configured(config, cluster)
                .filter(|spec| !is_remote_witness(&spec.place) || spec.shown() != spec.place)
        }));
        Ok((witness, notices))
    }

    /// Commands go to this witness from now on.
    pub(crate) fn open(&mut self, spec: Option<WitnessSpec>) {
        if self.open == spec {
            return;
        }
        self.open = spec;
        self.open_again();
    }

    /// Opens the witness that was just prepared, at once: the thread may be in the midst of a pause after it
    /// found nothing there, and remember what was there before.
    pub(crate) fn open_prepared(&mut self, spec: Option<WitnessSpec>) {
        self.open = spec;
        self.open_again();
    }

    fn open_again(&self) {
        let place = self.open.as_ref().map(|spec| WitnessPlace {
            cluster: self.cluster,
            register: RegisterConfig {
                me: self.me,
                cluster: ClusterId(spec.id),
                exclusion: spec.exclusion,
                views_only: spec.kind == WitnessKind::Share,
                times: self.times,
                rules: Rules::ALL,
                keys: self.keys(spec.id),
            },
            disk: self.place_here(spec),
        });
        match &place {
            Some(place) => tracing::info!("the witness is {}", shown_place(&place.disk)),
            None => tracing::info!("there is no witness"),
        }
        self.thread.open(place);
    }

    /// The path to a register from here: this node's file may name another one to the same.
    fn place_here(&self, spec: &WitnessSpec) -> String {
        match &self.configured {
            // The first witness, not sealed or sealed. Without its secret the name is no other one.
            Some(own)
                if [self.cluster.0, sealed(self.cluster.0)].contains(&spec.id)
                    && own.place != spec.shown() =>
            {
                own.place.clone()
            }
            _ => spec.place.clone(),
        }
    }

    /// The keys that wrap the secret of a register; none if it is not sealed.
    fn keys(&self, register: Guid) -> Vec<WitnessKey> {
        if !is_sealed(register) {
            return Vec::new();
        }
        self.key.wrapping(register).into_iter().map(WitnessKey::from).collect()
    }

    /// The secret of a register that is to be prepared; none if it is not to be sealed.
    pub(crate) fn new_seal(&self, register: ClusterId) -> Option<NewSeal> {
        let wrapping = *self.keys(register.0).first()?;
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).expect("the kernel has had entropy since boot");
        Some(NewSeal { secret: secret.into(), node: self.me.node, wrapping })
    }

    /// The cluster key was changed.
    pub(crate) fn set_key(&mut self, key: ClusterKey) {
        self.key = key;
        if let Some(open) = &self.open {
            self.thread.set_keys(self.keys(open.id));
        }
    }

    /// Tells a former witness of the view that counts another one, so that who asks there learns
    /// where to go. A thread of its own does it, a few times if need be; nothing depends on it.
    pub(crate) fn leave(&self, former: &WitnessSpec, view: View) {
        // It writes slots alone, and never asks for a reservation: the holder has let go.
        let place = WitnessPlace {
            cluster: self.cluster,
            register: RegisterConfig {
                me: self.me,
                cluster: ClusterId(former.id),
                exclusion: Exclusion::None,
                views_only: true,
                times: self.times,
                rules: Rules::ALL,
                keys: self.keys(former.id),
            },
            disk: self.place_here(former),
        };
        let begun = thread::Builder::new()
            .name("wolfpack-farewell".into())
            .stack_size(512 * 1024)
            .spawn(move || farewell(&place, &view));
        if let Err(e) = begun {
            tracing::warn!("cannot start a thread to update the former witness: {e}");
        }
    }

    /// The witness has said whether the disk of its machine is full.
    pub(crate) fn note_room(&mut self, full: bool) {
        self.full = full;
        if full {
            tracing::warn!(
                "the disk of the witness machine is full, so the next failover may fail: free some \
                 space there"
            );
        }
    }

    /// Adds that to a status. No decision depends on it, so the core does not know it.
    pub(crate) fn complete(&self, reply: &mut Reply) {
        let quorum = match reply {
            Reply::Cluster(status) => &mut status.quorum,
            Reply::Quorum(quorum) => quorum,
            Reply::Explanation(explanation) => &mut explanation.quorum,
            _ => return,
        };
        quorum.witness_full = self.full;
    }

    /// Which witness is open.
    pub(crate) const fn spec(&self) -> Option<&WitnessSpec> {
        self.open.as_ref()
    }

    pub(crate) fn command(&self, command: RegisterCommand) {
        self.thread.command(command);
    }

    pub(crate) fn defence(&self) -> Defence {
        self.thread.defence()
    }

    /// How this node finds the open witness, if that is the one that another node names.
    pub(crate) fn disk_named(&self, name: &DiskSpec) -> Option<DiskSpec> {
        let open = self.open.as_ref().filter(|open| open.place == name.to_string())?;
        DiskSpec::parse(&self.place_here(open)).ok()
    }

    /// Begins to let the witness go; does not wait for it.
    pub(crate) fn let_go(&self) {
        self.thread.open(None);
    }

    /// Ends thread and session.
    pub(crate) fn stop(self) {
        self.thread.stop();
    }
}

/// Writes the view into this node's slot of a register that is not used any more.
fn farewell(place: &WitnessPlace, view: &View) {
    let shown = shown_place(&place.disk);
    for attempt in 1..=FAREWELLS {
        match say_farewell(place, view) {
            Ok(()) => {
                tracing::info!("the former witness {shown} is marked as replaced");
                return;
            }
            Err(Farewell::Impossible(why)) => {
                tracing::info!("the former witness {shown} is not marked as replaced: {why}");
                return;
            }
            Err(Farewell::Failed(why)) if attempt == FAREWELLS => tracing::warn!(
                "the former witness {shown} could not be marked as replaced ({why}): a node that was \
                 down meanwhile cannot start without one that was up"
            ),
            Err(Farewell::Failed(why)) => {
                tracing::debug!("{shown}: {why}");
                thread::sleep(FAREWELL_PAUSE);
            }
        }
    }
}

/// Why a former witness was not told.
enum Farewell {
    Failed(String),
    /// What is on the disk is not that witness (any more).
    Impossible(String),
}

fn say_farewell(place: &WitnessPlace, view: &View) -> Result<(), Farewell> {
    let (notify, notices) = bounded(QUEUE);
    let thread = RegisterThread::start(Some(place.clone()), notify)
        .map_err(|e| Farewell::Failed(e.to_string()))?;
    let snapshot = Snapshot::default();
    let ballot = view.ballot;
    let members = view.members.clone();
    let commands = [
        RegisterCommand::Promise { id: 1, pace: Pace::Usual, yields_above: None, ballot, members },
        RegisterCommand::Accept { id: 2, view: view.clone(), snapshot, entries: Vec::new() },
    ];
    for command in commands {
        let asked = command.id();
        thread.command(command);
        loop {
            match notices.recv_timeout(FAREWELL_TIMEOUT) {
                Ok(RegisterNotice::Event(event)) => match event {
                    RegisterEvent::Promised { .. } | RegisterEvent::Accepted { .. } => break,
                    RegisterEvent::Failed { id, why } if Some(id) == asked => {
                        return Err(match why {
                            RegisterFailure::Corrupt(why) => Farewell::Impossible(why),
                            why => Farewell::Failed(format!("{why:?}")),
                        });
                    }
                    _ => {}
                },
                Ok(_) => {}
                Err(e) => return Err(Farewell::Failed(format!("no answer ({e})"))),
            }
        }
    }
    Ok(())
}

/// The witness of the configuration: the one of `cluster create`.
pub(crate) fn configured(config: &Config, cluster: ClusterId) -> Option<WitnessSpec> {
    let witness = config.witness.as_ref()?;
    Some(WitnessSpec {
        place: witness.place.clone(),
        kind: config.quorum.witness_kind()?,
        exclusion: witness.exclusion,
        id: cluster.0,
        checkpoint_bytes: 0,
    })
}

/// What there is to prepare, and for whom.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) place: String,
    pub(crate) exclusion: Exclusion,
    pub(crate) cluster: ClusterId,
    /// The identity of the register.
    pub(crate) register: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) overwrite: Overwrite,
    /// The cluster's name, for who finds the disk.
    pub(crate) name: String,
    /// The register that counts at present.
    pub(crate) in_use: Option<ClusterId>,
    /// For a register that is to be sealed.
    pub(crate) seal: Option<NewSeal>,
    /// Bytes that it must keep for each node.
    pub(crate) room: u64,
    /// Longest time for an answer, if it is on another machine.
    pub(crate) answer: Duration,
}

/// A place that was prepared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Found {
    /// Bytes of the database that it keeps; none if it keeps only views.
    pub(crate) room: Option<u64>,
    /// How every node finds it.
    pub(crate) place: String,
}

/// Starts the thread; `done` hears how it ended.
pub(crate) fn start(job: Job, done: Post<Done>) -> std::io::Result<()> {
    thread::Builder::new().name("wolfpack-format".into()).stack_size(512 * 1024).spawn(
        move || {
            // The service may have ended meanwhile.
            let _ = done.send(Done::Witness { register: job.register, result: run(&job) });
        },
    )?;
    Ok(())
}

/// A profile that leaves a witness on another machine too little time is refused, while there is a choice.
fn answers_in_time(job: &Job, naming: &Naming) -> Result<(), ErrorReply> {
    if !is_served_witness(&job.place) {
        return Ok(());
    }
    let took = round_trip(&job.place, naming).map_err(|e| unreachable_disk(&e))?;
    if took <= job.answer {
        return Ok(());
    }
    let took = took.as_millis();
    let most = job.answer.as_millis();
    Err(ErrorReply::new(
        ErrorKind::Invalid,
        format!(
            "the witness {} answers after {took} ms, and the times of this cluster leave it {most} ms: a node that \
             takes over would hold or stop its own groups first",
            shown_place(&job.place)
        ),
        "choose a nearer machine, or a slower profile ('standard' or 'wan'); nothing was changed",
    ))
}

fn run(job: &Job) -> Result<Found, ErrorReply> {
    let naming = Naming { cluster: job.cluster, node: job.node, purpose: Purpose::Admin };
    answers_in_time(job, &naming)?;
    // A kernel disk has one initiator on each node, so its test needs a second node.
    if job.exclusion == Exclusion::Reserve && job.place.starts_with("iscsi://") {
        drop(open(&job.place, &naming).map_err(|e| unreachable_disk(&e))?);
        prove_witness(&job.place, naming).map_err(|e| no_exclusion(&e))?;
    }
    let label = Some(Label { cluster: job.cluster, name: job.name.clone() });
    let claim = Claim { register: job.register, label, in_use: job.in_use, seal: job.seal };
    let prepared = prepare_place(&job.place, &naming, &claim, job.overwrite, job.room);
    let ready = prepared.map_err(|e| unusable_disk(&e))?;
    let shown = shown_place(&job.place);
    match ready.done {
        Prepared::Written => tracing::info!("{shown} is prepared as a witness"),
        Prepared::Already => tracing::info!("{shown} is already prepared as this witness"),
    }
    if let Some(room) = ready.room {
        tracing::info!("{shown} can keep a database of up to {room} bytes for each node");
    }
    // A name such as /dev/sdb is another disk on another node, or at the next start.
    let place = match ready.id {
        Some(id) if job.place.starts_with("/dev/") => id.to_string(),
        _ => job.place.clone(),
    };
    if place != job.place {
        tracing::info!("{shown} is known as {place} to the cluster");
    }
    Ok(Found { room: ready.room, place })
}

fn unreachable_disk(e: &OpenError) -> ErrorReply {
    let kind = match e {
        OpenError::BadName { .. }
        | OpenError::NotADisk { .. }
        | OpenError::BlockSize { .. }
        | OpenError::Files { .. } => ErrorKind::Invalid,
        _ => ErrorKind::Internal,
    };
    ErrorReply::new(
        kind,
        format!("the witness cannot be used: {e}"),
        "check its path; nothing was changed",
    )
}

fn no_exclusion(e: &ProofError) -> ErrorReply {
    let advice = match e {
        ProofError::NoExclusion { .. } | ProofError::Unsupported { .. } => {
            "'--exclusion none' works on this disk, and is as safe; nothing was changed"
        }
        _ => "nothing was changed, neither in the cluster nor on the disk",
    };
    let what = format!("the witness cannot be used with exclusion 'reserve': {e}");
    ErrorReply::new(ErrorKind::Invalid, what, advice)
}

fn unusable_disk(e: &PrepareError) -> ErrorReply {
    let kind = match e {
        PrepareError::Open(e) => return unreachable_disk(e),
        PrepareError::Io { .. } => ErrorKind::Internal,
        _ => ErrorKind::Invalid,
    };
    ErrorReply::new(
        kind,
        format!("the witness cannot be used: {e}"),
        "nothing was changed, neither in the cluster nor on the witness",
    )
}

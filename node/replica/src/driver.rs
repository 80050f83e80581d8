//! Drives the keeper of a built-in server: looks, takes its steps, and reports. An error that leaves this
//! module ends the program, and so fails the instance.

mod report;
mod successors;
mod watch;

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::User;
use wolfpack_replica::control::Setup;
use wolfpack_replica::keeper::{Data, Keeper, Server, Sight, Step};
use wolfpack_types::kinds::replica::ReplicaProperties;
use wolfpack_types::record::{decode, set};
use wolfpack_types::replica::{PASSWORD_VALUE, Record, Role};
use wolfpack_types::tree::{Precondition, Transaction};
use wolfpack_types::{NodeId, Rules};

use self::successors::Successors;
use self::watch::Run;
use crate::cluster::{Cluster, Report};
use crate::copy::disk::DiskProbe;
use crate::copy::wall_s;
use crate::engine::{Engine, Finding, Site};
use crate::inbox::Inbox;
use crate::process::{Stopwatch, Tool, wait};

const TICK: Duration = Duration::from_millis(200);
/// How long a primary may take to stop while a good standby waits to take over, and any other server.
const HURRY: Duration = Duration::from_secs(3);
const LEISURE: Duration = Duration::from_mins(2);
const RESTART: Duration = Duration::from_secs(5);
/// A failed clone has burdened the primary, so the pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_mins(10);

struct Driver<'a> {
    site: &'a Site<'a>,
    cluster: Cluster<'a>,
    engine: Box<dyn Engine + 'a>,
    keeper: Keeper,
    data: Data,
    /// The data has a stamp, but counts as foreign (R7).
    is_set_back: bool,
    /// Why the copy was last found not to follow.
    finding: Finding,
    server: Server,
    process: Option<Child>,
    run: Run,
    successors: Successors,
    /// Under way, with the version of the record at its beginning.
    proof: Option<(u64, Tool)>,
    proven: Option<u64>,
    /// Before the next rebuild.
    pause: (Stopwatch, Duration),
    /// Since the server has refused to start, while there was no primary to compare its copy with.
    refused: Option<Stopwatch>,
    /// Why the last step has failed.
    trouble: Option<String>,
    report: Report,
    /// Since the slowly changing parts of the report were renewed.
    renewed: Stopwatch,
    /// Since the age in the report was.
    aged: Stopwatch,
    disk: DiskProbe,
}

pub(crate) fn run(
    setup: &Setup,
    properties: &ReplicaProperties,
    mut cluster: Cluster<'_>,
    inbox: &Inbox,
) -> Result<()> {
    let account = &properties.account;
    let user =
        User::from_name(account)?.with_context(|| format!("this node has no user '{account}'"))?;
    let password = password(&mut cluster, inbox)?;
    let age = cluster.view.report(setup.node).map_or(0, |report| report.age);
    let site = Site { setup, properties, inbox, user, password, age: Arc::new(age.into()) };
    let engine = site.engine();
    let mut driver = Driver {
        data: Data::None,
        is_set_back: false,
        finding: Finding::Unknown,
        site: &site,
        cluster,
        engine,
        keeper: Keeper::new(setup.node, Rules::ALL),
        server: Server::Stopped,
        process: None,
        run: Run::default(),
        successors: Successors::default(),
        proof: None,
        proven: None,
        pause: Default::default(),
        refused: None,
        trouble: None,
        report: Report { age, ..Report::default() },
        aged: Stopwatch::default(),
        renewed: Stopwatch::default(),
        disk: DiskProbe::start(properties.data.clone()),
    };
    while !inbox.state().stops {
        if !driver.turn()? {
            inbox.rest(TICK);
        }
    }
    driver.stop()
}

fn random() -> Result<u64> {
    getrandom::u64().ok().context("the kernel has no random numbers")
}

/// The first keeper makes it.
fn password(cluster: &mut Cluster<'_>, inbox: &Inbox) -> Result<String> {
    loop {
        cluster.refresh(inbox);
        if let Some(password) =
            decode(&cluster.key, PASSWORD_VALUE, cluster.view.value(PASSWORD_VALUE))?
        {
            return Ok(password);
        }
        let (key, new) = (cluster.key.clone(), format!("{:016x}{:016x}", random()?, random()?));
        let absent = Precondition::ValueAbsent { key: key.clone(), name: PASSWORD_VALUE.into() };
        if cluster
            .apply(Transaction {
                preconditions: vec![absent],
                ops: vec![set(key, PASSWORD_VALUE, &new)],
            })
            .is_err()
        {
            inbox.rest(TICK);
        }
    }
}

impl Driver<'_> {
    /// Returns whether another turn is due at once.
    fn turn(&mut self) -> Result<bool> {
        self.cluster.refresh(self.site.inbox);
        let Some(record) = self.cluster.view.record else { return self.begin() };
        self.watch(&record)?;
        let (me, view) = (self.site.setup.node, &self.cluster.view);
        let follows = |node: &NodeId| {
            view.peer(*node).is_some_and(|p| {
                (p.report.streams_from, p.report.lineage) == (Some(me), Some(record.copies.lineage))
            })
        };
        let standbys = self.run.look.standbys.iter().copied().filter(follows).collect();
        let wanted = self.site.inbox.state().is_wanted() && !self.run.is_behind;
        let sight = Sight {
            record,
            wanted,
            data: self.data,
            server: self.server,
            source: self.source(&record),
            standbys: self.successors.choose(&mut self.cluster, &self.site.setup.group, standbys),
            proven: self.proven,
        };
        let step = self.keeper.next(&sight);
        let done = step.map_or(Ok(false), |step| self.take(step, &record))?;
        // A report is an update of the database, for which no commit should wait.
        if !done {
            self.report(Some(&record));
        }
        Ok(done)
    }

    /// Writes the first record. Stamped data shows that there was one, which a restore has taken away.
    fn begin(&mut self) -> Result<bool> {
        self.stop()?;
        self.read_data()?;
        self.report(None);
        if self.site.properties.first != self.site.setup.node_name
            || matches!(self.data, Data::Stamped(_))
            || self.is_set_back
        {
            return Ok(false);
        }
        anyhow::ensure!(
            self.data == Data::Foreign,
            "{} has no database",
            self.site.properties.data.display()
        );
        let first = Record::chosen(None, self.site.setup.node, random()?, wall_s());
        Ok(self.cluster.apply(first.replacing(None, &self.cluster.key)).is_ok())
    }

    fn source(&self, record: &Record) -> Option<NodeId> {
        let peer = self.cluster.view.peer(record.primary()?)?;
        let serves = peer.report.shown.role == Role::Primary
            && peer.report.lineage == Some(record.copies.lineage);
        serves.then_some(peer.id)
    }

    fn address(&self, node: NodeId) -> Result<IpAddr> {
        self.site.address(self.cluster.view.peer(node).context("the primary is gone")?)
    }

    fn read_data(&mut self) -> Result<()> {
        let data = self.site.data(self.engine.sign())?;
        self.is_set_back =
            matches!(data, Data::Stamped(_)) && self.site.is_set_back(self.engine.is_backup())?;
        self.data = if self.is_set_back { Data::Foreign } else { data };
        Ok(())
    }

    /// Remembers why a step has failed that is tried again.
    fn note(&mut self, outcome: Result<()>) -> bool {
        let trouble = outcome.err().map(|e| format!("{e:#}"));
        trouble.iter().filter(|_| trouble != self.trouble).for_each(|why| eprintln!("{why}"));
        self.trouble = trouble;
        self.trouble.is_none()
    }

    /// Returns whether the step is done.
    fn take(&mut self, step: Step, record: &Record) -> Result<bool> {
        match step {
            Step::Adopt => self.engine.adopt().and_then(|()| self.stamp(record))?,
            Step::Start if self.refused.as_mut().is_some_and(|at| at.elapsed() < RESTART) => {
                return Ok(false);
            }
            Step::Start => self.start()?,
            Step::Stop => self.stop()?,
            Step::Follow(node) => return Ok(self.follow(node)),
            // A server that crashes loses its standby first, whose copy must stay good to take over.
            Step::Record { standby: None, .. } if self.is_silent_primary() => return Ok(false),
            Step::Record { primary, standby } => {
                let new = record.then(primary, standby, wall_s());
                let written =
                    self.cluster.apply(new.replacing(Some(record), &self.cluster.key)).is_ok();
                if written {
                    eprintln!("recorded the good copies: {:?}", new.standing.good);
                    self.keeper.recorded(new.standing.version);
                }
                return Ok(written);
            }
            Step::Promote if !self.run.is_up() => return Ok(false),
            Step::Promote => {
                self.site.inbox.state().health.promoted = true;
                if let Err(e) = self.engine.promote() {
                    self.hand_back(record)?;
                    return Err(e.context("promoting it"));
                }
                self.server = Server::Primary { waits_for: None };
                (self.trouble, self.run.stalls) = (None, None);
                self.site.inbox.answer(true, None);
            }
            Step::WaitFor(waits_for) => {
                (self.proof, self.proven) = (None, None);
                self.engine.wait_for(waits_for)?;
                self.server = Server::Primary { waits_for };
            }
            Step::Prove(node) => return self.prove(node, record.standing.version),
            Step::Rewind(node) | Step::Clone(node) => {
                let rewinds = step == Step::Rewind(node) && self.finding != Finding::Gap;
                return self.rebuild(node, rewinds, record);
            }
        }
        Ok(true)
    }

    /// R8. A copy whose keeper does not run would be worse than another attempt with this one.
    fn hand_back(&mut self, record: &Record) -> Result<()> {
        let has_ended =
            self.process.as_mut().is_some_and(|p| wait(p, HURRY).is_ok_and(|end| end.is_some()));
        self.cluster.refresh(self.site.inbox);
        let other = self.keeper.way_back(record).and_then(|node| self.cluster.view.peer(node));
        if let Some(other) = other.filter(|peer| peer.report.lineage == Some(record.copies.lineage))
            && has_ended
            && self.engine.has_stayed_standby()
        {
            let primary = other.id;
            self.take(Step::Record { primary, standby: None }, record)?;
        }
        Ok(())
    }

    fn stamp(&mut self, record: &Record) -> Result<()> {
        self.site.stamp(record.copies.lineage).context("stamping its data")?;
        self.read_data()
    }

    fn start(&mut self) -> Result<()> {
        self.check_port()?;
        self.process = Some(self.engine.prepare()?.spawn().context("starting the server")?);
        self.server = Server::Standby { follows: None };
        self.report.configuration = self.site.configuration();
        Ok(())
    }

    /// A server that the cluster has not started would be taken for its own, and may use the data.
    fn check_port(&self) -> Result<()> {
        let port = self.site.properties.port;
        let bound = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
        bound.map(drop).with_context(|| {
            format!("another server has port {port}; stop it, and disable its unit")
        })
    }

    fn stop(&mut self) -> Result<()> {
        self.site.inbox.answer(false, None);
        (self.proof, self.proven) = (None, None);
        if let Some(mut process) = self.process.take() {
            let hurries = matches!(self.server, Server::Primary { waits_for: Some(_) });
            self.engine.stop(&mut process, if hurries { HURRY } else { LEISURE })?;
        }
        self.server = Server::Stopped;
        self.site.inbox.state().health.promoted = false;
        std::mem::take(&mut self.run).ageing.finish();
        Ok(())
    }

    fn follow(&mut self, node: NodeId) -> bool {
        let followed = self.address(node).and_then(|address| {
            self.engine.follow(address)?;
            self.server = Server::Standby { follows: Some(node) };
            self.run.follows(address);
            Ok(())
        });
        // A server that is starting takes no orders yet.
        (followed.is_ok() || self.run.is_up()) && self.note(followed)
    }

    fn prove(&mut self, node: NodeId, version: u64) -> Result<bool> {
        let (began, mut tool) = match self.proof.take() {
            Some(running) => running,
            None => (version, Tool::start(self.engine.proof(node))?),
        };
        match tool.poll()? {
            Some(status) if status.success() => self.proven = Some(began),
            Some(_) => eprintln!("the standby is not good yet: {}", tool.last_lines(1)),
            None => self.proof = Some((began, tool)),
        }
        Ok(self.proven == Some(version))
    }

    fn rebuild(&mut self, node: NodeId, rewinds: bool, record: &Record) -> Result<bool> {
        if self.pause.0.elapsed() < self.pause.1 {
            return Ok(false);
        }
        self.check_port()?;
        let prepared = self.address(node).and_then(|source| {
            self.engine.reach(source)?;
            match self.data == Data::Stamped(record.copies.lineage) {
                true => self.engine.release(!rewinds)?,
                false => self.site.set_aside()?,
            }
            Ok(source)
        });
        self.pause = (Stopwatch::default(), self.pause.1.max(Duration::from_secs(1)));
        let source = match prepared {
            Ok(source) => source,
            Err(e) => return Ok(self.note(Err(e))),
        };
        (self.report.shown.role, self.report.shown.eligible, self.report.streams_from) =
            (Role::Rebuilding, false, None);
        self.cluster.publish(&self.report);
        let outcome = self.fetch(source, rewinds, record);
        self.read_data()?;
        self.pause = (Stopwatch::default(), (2 * self.pause.1).min(PAUSE_MAX));
        Ok(self.note(outcome))
    }

    fn fetch(&mut self, source: IpAddr, rewinds: bool, record: &Record) -> Result<()> {
        if rewinds && let Some(command) = self.engine.rewind(source)? {
            eprintln!("rewinding from {source}");
            self.site.begin_rebuild()?;
            self.site.rebuild("rewinding", command)?;
        } else {
            eprintln!("cloning from {source}");
            self.site.clear()?;
            self.engine.clone_from(source)?;
        }
        self.keeper.rebuilt();
        self.stamp(record)
    }
}

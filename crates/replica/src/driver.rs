//! Drives the keeper of a built-in server: looks, takes its steps, and reports. An error that leaves this
//! module ends the program, and so fails the instance.

mod access;
mod compare;
mod handover;
mod instructions;
mod readiness;
mod rebuild;
mod report;
mod successors;
mod watch;

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::unistd::User;
use wolfpack_admin::replica::{Instruction, Record, Role};
use wolfpack_kinds::replica::ReplicaProperties;
use wolfpack_replica::comparison::{Note, Verdict};
use wolfpack_replica::control::Setup;
use wolfpack_replica::keeper::{Data, Keeper, Server, Sight, Step};
use wolfpack_types::{NodeId, Rules};

use self::access::Access;
use self::compare::Comparison;
use self::successors::Successors;
use self::watch::Run;
use crate::cluster::{Cluster, Report};
use crate::copy::disk::DiskProbe;
use crate::copy::note::Notebook;
use crate::copy::wall_s;
use crate::engine::{Engine, Finding, Site, Wishes};
use crate::inbox::Inbox;
use crate::links::Links;
use crate::process::{Stopwatch, Tool, random, wait};
use crate::transfer::Sender;

const TICK: Duration = Duration::from_millis(200);
/// How long a primary may take to stop while a good standby waits to take over, and any other server.
const HURRY: Duration = Duration::from_secs(3);
const LEISURE: Duration = Duration::from_mins(2);
/// How long a former primary may go on archiving after its successor has taken over.
const CLEAN_UP: Duration = Duration::from_secs(10);
const RESTART: Duration = Duration::from_secs(5);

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
    access: Access,
    comparison: Comparison,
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
    /// R10: the former primary stays stopped until it is wanted again, or another node is.
    can_resume: bool,
    /// The server was stopped for an instruction, which ends when it is back.
    is_restarting: bool,
    /// As the last primary has reported it.
    has_slot: bool,
    sender: Sender,
    preparation: Option<JoinHandle<()>>,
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
    let login = loop {
        cluster.refresh(inbox);
        match access::login(&mut cluster)? {
            Some(login) => break RefCell::new(login),
            None => inbox.rest(TICK),
        }
    };
    let links = Links::open(setup, properties.port)?;
    let age = cluster.view.report(setup.node).map_or(0, |report| report.age);
    let notebook = Notebook::open(setup);
    let site = Site {
        setup,
        properties,
        inbox,
        user,
        links,
        login,
        listens_at: RefCell::default(),
        age: Arc::new(age.into()),
        notebook,
    };
    let engine = site.engine();
    let offers_files = engine.file_stream().is_some();
    let end = Some(site.links.end.clone());
    let mut driver = Driver {
        report: Report { age, offers_files, end, compares: true, ..Report::default() },
        access: Access::default(),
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
        comparison: Comparison::default(),
        successors: Successors::default(),
        proof: None,
        proven: None,
        pause: Default::default(),
        refused: None,
        trouble: None,
        can_resume: false,
        is_restarting: false,
        has_slot: false,
        sender: Sender::default(),
        preparation: None,
        aged: Stopwatch::default(),
        renewed: Stopwatch::default(),
        disk: DiskProbe::start(properties.data.clone()),
    };
    inbox.state().can_prepare = true;
    while !inbox.state().stops {
        driver.prepare_move();
        if !driver.turn()? {
            inbox.rest(TICK);
        }
    }
    driver.stop()?;
    if driver.report.shown.closed_port.take().is_some() {
        driver.cluster.publish(&driver.report);
    }
    if matches!(driver.data, Data::Stamped(_)) { driver.engine.leave() } else { Ok(()) }
}

impl Driver<'_> {
    /// Returns whether another turn is due at once.
    fn turn(&mut self) -> Result<bool> {
        self.cluster.refresh(self.site.inbox);
        let Some(record) = self.cluster.view.record else { return self.begin() };
        self.site.links.follow(&self.cluster.view);
        self.renew_login()?;
        self.wish(&record);
        self.watch(&record)?;
        self.can_resume = self.process.is_none()
            && record.primary() == Some(self.site.setup.node)
            && self.engine.can_resume();
        self.compare(&record)?;
        let standbys = self.standbys(&record);
        let source = self.source(&record);
        let further = match self.verdict() {
            Verdict::Behind(node) if record.is_good(self.site.setup.node) && source.is_none() => {
                Some(node).filter(|&node| {
                    self.successors.could_take_over(&mut self.cluster, &self.site.setup.group, node)
                })
            }
            _ => None,
        };
        let is_standby_stuck = self.is_standby_stuck(&standbys);
        let view = &self.cluster.view;
        let sight = Sight {
            record,
            wanted: self.site.inbox.state().is_wanted(),
            data: self.data,
            server: self.server,
            source,
            standbys,
            proven: self.proven,
            is_strict: view.options.is_strict,
            is_standby_stuck,
            can_resume: self.can_resume,
            is_condemned: view.instruction(self.site.setup.node) == Some(Instruction::Rebuild),
            is_successor_behind: self.run.is_successor_behind,
            is_in_doubt: self.verdict() != Verdict::Whole,
            further,
            has_surplus: self.has_surplus(source),
        };
        let done = match self.keeper.next(&sight) {
            Some(step) => self.take(step, &record)?,
            None => self.obey(&record)?,
        };
        // A report is an update of the database, for which no commit should wait.
        if !done {
            self.report(Some(&record));
        }
        Ok(done)
    }

    fn wish(&mut self, record: &Record) {
        let view = &self.cluster.view;
        if let Some(source) = self.source(record).and_then(|node| view.peer(node)) {
            self.has_slot = source.report.slots.contains(&self.site.setup.node);
        }
        self.engine.wish(Wishes {
            options: view.options.clone(),
            slots: view.others.clone(),
            has_slot: self.has_slot,
        });
    }

    /// Those for which commits may wait, the best first.
    fn standbys(&mut self, record: &Record) -> Vec<NodeId> {
        let me = self.site.setup.node;
        let view = &self.cluster.view;
        let follows = |node: &NodeId| {
            view.peer(*node).is_some_and(|p| {
                (p.report.streams_from, p.report.lineage) == (Some(me), Some(record.copies.lineage))
                    && !view.options.is_asynchronous(&p.name)
            })
        };
        let all: Vec<_> = self.run.look.standbys.iter().copied().filter(follows).collect();
        match all.iter().find(|&&node| view.instruction(node) == Some(Instruction::Synchronous)) {
            Some(&asked) => vec![asked],
            None => self.successors.choose(&mut self.cluster, &self.site.setup.group, all),
        }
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

    fn address(&self, node: NodeId) -> Result<SocketAddr> {
        self.site.links.to_server(self.cluster.view.peer(node).context("the primary is gone")?)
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
            Step::Adopt => {
                self.engine.adopt(record.standing.version == 1)?;
                self.stamp(record, Note::of_choice())?;
            }
            Step::Start if self.refused.as_mut().is_some_and(|at| at.elapsed() < RESTART) => {
                return Ok(false);
            }
            Step::Start | Step::Resume if !self.choose_addresses()? => return Ok(false),
            Step::Start => {
                self.check_port()?;
                let server = self.engine.prepare()?;
                self.start(server)?;
            }
            Step::Demote(successor) if self.demote(successor) => {}
            Step::Stop | Step::Demote(_) => self.stop()?,
            Step::Follow(node) => return Ok(self.follow(node)),
            // A server that crashes loses its standby first, whose copy must stay good to take over.
            Step::Record { standby: None, .. }
                if !self.run.is_successor_behind && self.is_silent_primary() =>
            {
                return Ok(false);
            }
            Step::Record { primary, standby } => {
                let new = record.then(primary, standby, wall_s());
                let written =
                    self.cluster.apply(new.replacing(Some(record), &self.cluster.key)).is_ok();
                if written {
                    eprintln!("recorded the up-to-date copies: {:?}", new.standing.good);
                    self.keeper.recorded(new.standing.version);
                }
                return Ok(written);
            }
            Step::Promote if !self.run.is_up() => return Ok(false),
            Step::Promote | Step::Resume => {
                self.site.inbox.state().health.promoted = true;
                match self.promote(step) {
                    Ok(waits_for) => self.server = Server::Primary { waits_for },
                    Err(e) => {
                        self.hand_back(record)?;
                        return Err(e.context("promoting it"));
                    }
                }
                (self.trouble, self.run.stalls) = (None, None);
                self.site.inbox.answer(true, None);
            }
            Step::WaitFor(waits_for) => {
                (self.proof, self.proven) = (None, None);
                self.engine.wait_for(waits_for)?;
                self.server = Server::Primary { waits_for };
            }
            Step::Prove(node) => return self.prove(node, record.standing.version),
            Step::Rewind(node) | Step::Clone(node) | Step::Replace(node) => {
                return self.rebuild(node, step, record);
            }
        }
        Ok(true)
    }

    fn promote(&mut self, step: Step) -> Result<Option<NodeId>> {
        if step == Step::Resume {
            self.check_port()?;
            let server = self.engine.prepare_resumption()?;
            self.start(server)?;
        }
        self.engine.catch_up()?;
        // Without the note, the next start only waits for the other copies.
        self.note_promotion().unwrap_or_else(|e| eprintln!("{e:#}"));
        // The promotion has ended the connection of an audit.
        self.run.forget_audit();
        self.engine.promote(self.process.as_mut().context("the server does not run")?)
    }

    /// R8. A copy whose keeper does not run would be worse than another attempt with this one.
    fn hand_back(&mut self, record: &Record) -> Result<()> {
        let has_ended =
            self.process.as_mut().is_none_or(|p| wait(p, HURRY).is_ok_and(|end| end.is_some()));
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

    fn stamp(&mut self, record: &Record, note: Note) -> Result<()> {
        self.comparison = Comparison::default();
        self.site.stamp(record.copies.lineage, note).context("stamping its data")?;
        self.read_data()
    }

    fn start(&mut self, mut server: Command) -> Result<()> {
        self.process = Some(server.spawn().context("starting the server")?);
        (self.server, self.comparison) = (Server::Standby { follows: None }, Comparison::default());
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
        let me = self.site.setup.node;
        let hurries = matches!(self.server, Server::Primary { waits_for: Some(node) } if node != me)
            && !self.successors.is_offline(&mut self.cluster);
        self.successors.forget_group();
        let mut limit = if hurries { HURRY } else { LEISURE };
        if let Some(process) = self.process.as_mut()
            && hurries
        {
            let began = Instant::now();
            let has_retired = self.engine.retire(process, limit)?;
            self.site.inbox.state().health.promoted &= !has_retired;
            limit = if has_retired { CLEAN_UP } else { limit.saturating_sub(began.elapsed()) };
        }
        self.end_server(limit)?;
        self.site.inbox.state().health.promoted = false;
        Ok(())
    }

    fn end_server(&mut self, limit: Duration) -> Result<()> {
        (self.proof, self.proven, self.sender) = (None, None, Sender::default());
        if let Some(mut process) = self.process.take() {
            let last = process.try_wait()?.is_none().then(|| self.last_look()).flatten();
            self.engine.stop(&mut process, limit)?;
            if let Some(last) = last
                && process.wait().is_ok_and(|end| end.success())
            {
                self.note_stop(last).unwrap_or_else(|e| eprintln!("{e:#}"));
            }
        }
        self.server = Server::Stopped;
        self.report.answer = None;
        std::mem::take(&mut self.run).ageing.finish();
        Ok(())
    }

    fn follow(&mut self, node: NodeId) -> bool {
        let followed = self.address(node).and_then(|address| {
            self.note_following()?;
            let primary = self.answer_of(node).cloned();
            self.engine.follow(address, primary.as_ref())?;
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
}

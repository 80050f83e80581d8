//! The `wolfpack-mirror` agent, which runs on every node: one worker for each copy that the
//! database assigns to this node, and the socket on which resources request their mirrors. Without
//! mirrors it only waits, and loads no kernel module.

mod beat;
mod chores;
mod database;
mod encryption;
mod fill;
mod notes;
mod queue;
mod report;
mod tool;
mod volume;
mod watch;
mod wireguard;
mod worker;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{SigSet, Signal};
use wolfpack_admin::api::Reply;
use wolfpack_admin::mirror::{MIRRORS_KEY, Mirror, PLAN_VALUE};
use wolfpack_host::{lock, write_json_line};
use wolfpack_types::config::Config;
use wolfpack_types::tree::TreeChangeKind;

use self::database::Database;
use self::worker::{News, Worker};
use crate::drbd::{self, Drbd, DrbdError};
use crate::helper;
use crate::hold::{self, Answer, Ask};
use crate::marks::{self, DIRECTORY, Mark};

/// Between two readings of all mirrors, whatever the watch has said or missed.
const READ_ALL: Duration = Duration::from_secs(60);
/// While the service is away, or a worker is ending.
const AGAIN: Duration = Duration::from_millis(300);
const ASK_BYTES_MAX: u64 = 1024;

/// The way back to who has asked for a mirror.
#[derive(Debug)]
struct Answerer(UnixStream);

impl Answerer {
    fn say(self, answer: &Answer) {
        // Who has gone meanwhile needs no answer.
        let _ = write_json_line(self.0, answer);
    }
}

#[derive(Debug)]
enum Event {
    /// Mirrors have come or gone, or may have.
    Plans,
    Record {
        mirror: String,
    },
    Device {
        minor: u32,
    },
    Hold {
        mirror: String,
        id: u64,
        answerer: Answerer,
    },
    Released {
        mirror: String,
        id: u64,
    },
    Stop,
}

struct Running {
    name: String,
    /// The id of its copy.
    copy: u64,
    /// None: it is ending.
    news: Option<Sender<News>>,
    thread: JoinHandle<()>,
}

struct Agent<'a> {
    database: Database,
    configure: &'a dyn Fn() -> Result<Config, String>,
    config: Config,
    /// By minor.
    workers: BTreeMap<u32, Running>,
    complaints: BTreeMap<String, String>,
}

/// Runs until SIGTERM. `configure` reads the node's configuration; again for each new mirror, for the names of nodes.
///
/// # Errors
/// It cannot begin.
pub fn run(config: Config, configure: &dyn Fn() -> Result<Config, String>) -> io::Result<()> {
    let stops: SigSet = [Signal::SIGTERM, Signal::SIGINT].into_iter().collect();
    stops.thread_block()?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(DIRECTORY)?;
    let _alone = Flock::lock(fs::File::open(DIRECTORY)?, FlockArg::LockExclusiveNonblock)
        .map_err(|_| io::Error::other("wolfpack-mirror is running already"))?;
    marks::remove(&hold::socket())?;
    let listener = UnixListener::bind(hold::socket())?;
    let database = Database { service: wolfpack_client::Service::of_node(&config.run_dir) };
    let (events, inbox) = mpsc::channel();
    let to_stop = events.clone();
    let to_serve = events.clone();
    let to_watch = events;
    spawn("signals", move || drop((stops.wait(), to_stop.send(Event::Stop))))?;
    spawn("socket", move || listen(&listener, &to_serve))?;
    let watched = database.clone();
    spawn("watch", move || follow(&watched, &to_watch))?;
    let mut agent = Agent {
        database,
        configure,
        config,
        workers: BTreeMap::new(),
        complaints: BTreeMap::new(),
    };
    let mut read_at = std::time::Instant::now();
    loop {
        if std::time::Instant::now() >= read_at {
            let settled = agent.follow_plans();
            read_at = std::time::Instant::now() + if settled { READ_ALL } else { AGAIN };
        }
        match inbox.recv_timeout(read_at.saturating_duration_since(std::time::Instant::now())) {
            Ok(Event::Plans) => read_at = std::time::Instant::now(),
            Ok(Event::Stop) | Err(RecvTimeoutError::Disconnected) => break,
            Ok(event) => agent.pass_on(event),
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
    // A secondary without its keeper could lose its volume unnoticed. A primary stays for its applications.
    for news in agent.workers.values().filter_map(|running| running.news.as_ref()) {
        // A worker lives as long as its sender.
        let _ = news.send(News::Stop);
    }
    for running in std::mem::take(&mut agent.workers).into_values() {
        // A panic has ended the process before.
        let _ = running.thread.join();
    }
    agent.clear_away();
    Ok(())
}

impl Agent<'_> {
    fn complain(&mut self, about: &str, why: String) {
        if self.complaints.get(about) != Some(&why) {
            tracing::warn!(mirror = about, "{why}");
            self.complaints.insert(about.into(), why);
        }
    }

    fn news_for(&self, mirror: &str) -> Option<&Sender<News>> {
        self.workers.values().filter(|w| w.name == mirror).find_map(|w| w.news.as_ref())
    }

    fn pass_on(&mut self, event: Event) {
        let (to, news) = match event {
            Event::Record { mirror } => (self.news_for(&mirror), News::Record),
            Event::Released { mirror, id } => (self.news_for(&mirror), News::Released(id)),
            Event::Device { minor } => {
                (self.workers.get(&minor).and_then(|w| w.news.as_ref()), News::Device)
            }
            Event::Hold { mirror, id, answerer } => {
                if self.news_for(&mirror).is_none() {
                    self.follow_plans();
                }
                let Some(to) = self.news_for(&mirror) else {
                    let why = format!("this node has no copy of mirror '{mirror}'");
                    return answerer.say(&Answer::Refused { why });
                };
                (Some(to), News::Hold(id, answerer))
            }
            Event::Plans | Event::Stop => return,
        };
        // A worker lives as long as its sender.
        let _ = to.map(|to| to.send(news));
    }

    /// Has the workers be those that the database asks for. Whether they are.
    fn follow_plans(&mut self) -> bool {
        let Some(all) = self.database.all() else { return false };
        let mut wanted: BTreeMap<u32, (Mirror, usize)> = BTreeMap::new();
        let mut unreadable = Vec::new();
        for (name, mirror) in all {
            match mirror {
                Ok(mirror) => {
                    let own = mirror.place_of(self.config.me);
                    wanted.extend(own.map(|own| (mirror.plan.minor, (mirror, own))));
                }
                Err(why) => {
                    self.complain(&name, why);
                    unreadable.push(name);
                }
            }
        }
        for (minor, running) in &mut self.workers {
            let same =
                wanted.get(minor).is_some_and(|(m, own)| m.plan.copies[*own].id == running.copy);
            if !same && !unreadable.contains(&running.name) {
                running.news = None;
            }
            let _ = running.news.as_ref().map(|news| news.send(News::Record));
        }
        self.workers.retain(|_, running| !running.thread.is_finished());
        wanted.retain(|minor, _| !self.workers.contains_key(minor));
        let mut settled = self.workers.values().all(|running| running.news.is_some());
        for (mirror, own) in wanted.into_values() {
            let name = mirror.name.clone();
            if let Err(why) = self.start(mirror, own) {
                self.complain(&name, why);
                settled = false;
            }
        }
        self.clear_away();
        settled
    }

    fn start(&mut self, mirror: Mirror, own: usize) -> Result<(), String> {
        if let Ok(config) = (self.configure)() {
            self.config.nodes = config.nodes;
        }
        let name = mirror.name.clone();
        let minor = mirror.plan.minor;
        let copy = mirror.plan.copies[own].id;
        // The device of a copy that was replaced, or of a former mirror, is not this one's.
        let made = mirror.reports[own].as_ref().is_some_and(|report| report.made);
        if !made && devices().contains(&minor) {
            take_down(minor).map_err(|e| e.to_string())?;
        }
        let worker = Worker::new(self.database.clone(), self.config.clone(), mirror, own);
        let worker = worker.map_err(|e| e.to_string())?;
        let (news, inbox) = mpsc::channel();
        let thread = spawn("copy", move || worker.run(&inbox)).map_err(|e| e.to_string())?;
        self.workers.insert(minor, Running { name, copy, news: Some(news), thread });
        Ok(())
    }

    /// Removes the devices that have no worker, unless they are in use. Their volumes stay.
    fn clear_away(&mut self) {
        for minor in devices() {
            if !self.workers.contains_key(&minor)
                && let Err(e) = take_down(minor)
            {
                self.complain(&format!("drbd{minor}"), format!("the device stays: {e}"));
            }
        }
        for minor in encryption::tunnels() {
            if !self.workers.contains_key(&minor)
                && !devices().contains(&minor)
                && let Err(why) = encryption::stop(minor)
            {
                self.complain(&format!("drbd{minor}"), format!("its tunnel stays: {why}"));
            }
        }
        if self.workers.is_empty()
            && devices().is_empty()
            && let Err(e) = helper::uninstall()
        {
            self.complain("all", format!("cannot give DRBD its former helper back: {e}"));
        }
    }
}

/// The minors for mirrors that the kernel has a device for.
fn devices() -> Vec<u32> {
    let all = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    all.filter_map(|device| drbd::minor_of(device.file_name().to_str()?)).collect()
}

fn take_down(minor: u32) -> Result<(), DrbdError> {
    let drbd = Drbd::new(minor)?;
    let ours = |status: &drbd::Status| marks::minor_of_resource(&status.resource) == Some(minor);
    let Some(status) = drbd.status()?.filter(ours) else { return Ok(()) };
    // Refused while a gate stands on it, which then keeps its peer.
    drbd.demote()?;
    // No keeper has seen how it ends (M7).
    Mark::Trusted.clear(minor)?;
    if status.device.peer_serves() {
        // Otherwise the next request disconnects by force.
        let _ = drbd.withdraw(&status);
    }
    Mark::Dropped.set(minor)?;
    drbd.down(&status.resource)?;
    Mark::Granted.clear(minor)?;
    Ok(Mark::Diverged.clear(minor)?)
}

/// Loads DRBD, if it is the one that the rules are made for, and makes this program its helper.
fn load_module() -> Result<(), String> {
    const VERSION: &str = "/sys/module/drbd/version";
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = lock(&TURN);
    if !Path::new(VERSION).exists() {
        tool::run("modprobe", &["drbd"])
            .map_err(|why| format!("this kernel has no DRBD: {why}"))?;
    }
    let version = fs::read_to_string(VERSION).map_err(|e| format!("{VERSION}: {e}"))?;
    if !version.starts_with("8.4.") {
        return Err(format!(
            "this node has DRBD {}, and mirrors need 8.4, which comes with the kernel",
            version.trim()
        ));
    }
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    // After an upgrade the program that runs is gone, and its successor has the name.
    let program = program.to_string_lossy();
    helper::install(program.trim_end_matches(" (deleted)"))
        .map_err(|e| format!("cannot become the helper of DRBD: {e}"))
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(work)
}

fn follow(database: &Database, events: &Sender<Event>) {
    loop {
        if let Ok(changes) = database.changes() {
            // First for what has changed while nobody watched.
            let mut heard =
                std::iter::once(Event::Plans).chain(changes.map_while(Result::ok).map(event));
            if heard.try_for_each(|event| events.send(event)).is_err() {
                return;
            }
        }
        thread::sleep(AGAIN);
    }
}

fn event(reply: Reply) -> Event {
    let Reply::TreeChange(change) = reply else { return Event::Plans };
    match (change.key.strip_prefix(MIRRORS_KEY).and_then(|key| key.strip_prefix('/')), change.what)
    {
        (Some(mirror), TreeChangeKind::ValueSet { name, .. }) if name != PLAN_VALUE => {
            Event::Record { mirror: mirror.into() }
        }
        _ => Event::Plans,
    }
}

fn listen(listener: &UnixListener, events: &Sender<Event>) {
    for (id, connection) in (0..).zip(listener.incoming()) {
        let events = events.clone();
        let served = connection.and_then(|connection| {
            // Who does not say what it wants gets nothing.
            spawn("client", move || drop(serve(&connection, id, &events)))
        });
        if let Err(e) = served {
            tracing::warn!("cannot serve a connection: {e}");
            thread::sleep(AGAIN);
        }
    }
}

fn serve(mut connection: &UnixStream, id: u64, events: &Sender<Event>) -> io::Result<()> {
    let mut line = Vec::new();
    BufReader::new(connection.take(ASK_BYTES_MAX)).read_until(b'\n', &mut line)?;
    let tell = |event| events.send(event).map_err(|_| io::ErrorKind::BrokenPipe.into());
    match serde_json::from_slice(&line)? {
        Ask::Look { minor } => tell(Event::Device { minor }),
        Ask::Hold { mirror } => {
            let answerer = Answerer(connection.try_clone()?);
            tell(Event::Hold { mirror: mirror.clone(), id, answerer })?;
            // However it ends, the hold is over.
            let _ = io::copy(&mut connection, &mut io::sink());
            tell(Event::Released { mirror, id })
        }
    }
}

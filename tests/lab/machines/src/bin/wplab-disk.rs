//! A program of the laboratory: in the place of the cluster service it attaches to the guard of a
//! machine, keeps a lease as long as it is told to, and has a resource monitor bring resources
//! online and offline. So a scenario of disks needs no cluster, and can do what a cluster would not.
//!
//! `wplab-disk serve LIFE` runs on; `wplab-disk do COMMAND...` gives it a command and prints the
//! answer; its exit status is 1 if the answer is a refusal. `wplab-disk id DEVICE` prints who a disk
//! says that it is.
//!
//! | command | |
//! |---|---|
//! | `online NAME PROPERTY=VALUE ...` | a Physical Disk (`probe` in the place of the first property: as the first use) |
//! | `restore NAME PROPERTY=VALUE ...` | after `monitor` |
//! | `offline NAME`, `terminate NAME` | |
//! | `failures` | what monitors have said of resources since it was asked last |
//! | `lease on`, `lease off`, `regroup on`, `regroup off` | |
//! | `monitor` | kills the monitor, starts another |
//! | `ended` | waits for the guard to say that everything was ended; what is left |

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_diskarb::find::Sysfs;
use wolfpack_host::boottime;
use wolfpack_resource::rpc::Channel;
use wolfpack_resource::section::LeaseWriter;
use wolfpack_types::monitor::{
    GuardCommand, GuardEvent, MONITOR_PROTOCOL, MonitorCommand, MonitorEvent, OnlineMode,
    ResourceSpec,
};
use wolfpack_types::objects::{Policy, ResourceType};
use wolfpack_types::resource_type::Origin;
use wolfpack_types::{Guid, Incarnation, NodeId, NodeInc, ResourceId};

const SOCKET: &str = "/run/wplab-disk.sock";
const GUARD: &str = "/run/wolfpack/guard.sock";
/// An emulated machine is slow.
const LONG: Duration = Duration::from_secs(120);
const LEASE: Duration = Duration::from_secs(4);

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let done = match args.split_first() {
        Some((verb, rest)) if verb == "serve" => serve(rest),
        Some((verb, rest)) if verb == "do" => order(&rest.join(" ")),
        Some((verb, [device])) if verb == "id" => identity(Path::new(device)),
        _ => Err(anyhow!("usage: wplab-disk serve LIFE | do COMMAND | id DEVICE")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            println!("{e:#}");
            ExitCode::FAILURE
        }
    }
}

fn identity(device: &Path) -> Result<()> {
    let found = Sysfs::default().behind(device).context("it is no disk of the kernel")?;
    println!("{}", found.id.context("it says nothing of itself")?);
    Ok(())
}

/// Asks the one that serves.
fn order(command: &str) -> Result<()> {
    let mut stream = UnixStream::connect(SOCKET).context("wplab-disk does not serve")?;
    writeln!(stream, "{command}")?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    match answer.trim_end().split_once(' ') {
        Some(("ok", text)) => {
            println!("{text}");
            Ok(())
        }
        Some((_, text)) => bail!("{text}"),
        None => bail!("no answer"),
    }
}

fn serve(args: &[String]) -> Result<()> {
    let instance = args.first().and_then(|t| t.parse().ok()).context("which life? a number")?;
    let me = NodeInc::new(NodeId::new(1).context("node 1")?, Incarnation(instance));
    let mut hands = Hands::attach(me)?;
    if Path::new(SOCKET).exists() {
        std::fs::remove_file(SOCKET)?;
    }
    let listener = UnixListener::bind(SOCKET)?;
    for stream in listener.incoming() {
        let mut stream = stream?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        let words: Vec<&str> = line.split_whitespace().collect();
        let answer = match hands.obey(&words) {
            Ok(text) => format!("ok {}", text.replace('\n', " ")),
            Err(e) => format!("no {}", format!("{e:#}").replace('\n', " ")),
        };
        // Whoever asked may have gone.
        let _ = writeln!(stream, "{answer}");
    }
    Ok(())
}

struct Hands {
    me: NodeInc,
    guard: Channel<GuardCommand, GuardEvent>,
    _section: OwnedFd,
    lease: Arc<AtomicBool>,
    monitor: Channel<MonitorCommand, MonitorEvent>,
    monitor_pid: i32,
    calls: u64,
    failures: Vec<String>,
    specs: BTreeMap<String, ResourceSpec>,
}

impl Hands {
    fn attach(me: NodeInc) -> Result<Self> {
        let guard = Channel::<GuardCommand, GuardEvent>::connect(Path::new(GUARD))?;
        guard
            .send(&GuardCommand::Attach { version: MONITOR_PROTOCOL, me, margin_ms: 500 }, LONG)?;
        let mut answer = guard.recv(Some(LONG))?.context("no answer of the guard")?;
        ensure!(matches!(answer.message, GuardEvent::Attached { .. }), "{:?}", answer.message);
        let section = answer.fds.remove(0);
        let writer = LeaseWriter::open(section.as_fd(), me)?;
        let lease = Arc::new(AtomicBool::new(true));
        let beating = Arc::clone(&lease);
        writer.publish(boottime() + LEASE);
        thread::spawn(move || {
            loop {
                if beating.load(Ordering::SeqCst) {
                    writer.publish(boottime() + LEASE);
                }
                thread::sleep(Duration::from_millis(50));
            }
        });
        let (monitor, monitor_pid) = start_monitor(&guard, me)?;
        Ok(Self {
            me,
            guard,
            _section: section,
            lease,
            monitor,
            monitor_pid,
            calls: 0,
            failures: Vec::new(),
            specs: BTreeMap::new(),
        })
    }

    fn obey(&mut self, words: &[&str]) -> Result<String> {
        match words {
            ["online", name, "probe", rest @ ..] => {
                self.online(name, rest, OnlineMode::Start { probe: true })
            }
            ["online", name, rest @ ..] => {
                self.online(name, rest, OnlineMode::Start { probe: false })
            }
            ["restore", name, rest @ ..] => self.online(name, rest, OnlineMode::Restore),
            ["offline", name] => {
                let (call, resource) = (self.call(), self.spec(name)?.id);
                self.ask(call, &MonitorCommand::Offline { call, resource })
            }
            ["terminate", name] => {
                let (call, resource) = (self.call(), self.spec(name)?.id);
                self.ask(call, &MonitorCommand::Terminate { call, resource })
            }
            ["regroup", word] => {
                self.monitor.send(&MonitorCommand::Regroup { begun: *word == "on" }, LONG)?;
                Ok((*word).into())
            }
            ["failures"] => {
                while let Some(said) = self.monitor.recv(Some(Duration::from_millis(10)))? {
                    self.note(said.message);
                }
                Ok(std::mem::take(&mut self.failures).join("; "))
            }
            ["lease", word] => {
                self.lease.store(*word == "on", Ordering::SeqCst);
                Ok((*word).into())
            }
            ["monitor"] => {
                kill(Pid::from_raw(self.monitor_pid), Signal::SIGKILL)?;
                while !matches!(self.guard_event()?, GuardEvent::MonitorEnded { .. }) {}
                (self.monitor, self.monitor_pid) = start_monitor(&self.guard, self.me)?;
                Ok(self.monitor_pid.to_string())
            }
            ["ended"] => loop {
                if let GuardEvent::Terminated { why, left, .. } = self.guard_event()? {
                    return Ok(format!("{why}; left: {}", left.join(", ")));
                }
            },
            _ => bail!("unknown command '{}'", words.join(" ")),
        }
    }

    fn guard_event(&self) -> Result<GuardEvent> {
        Ok(self.guard.recv(Some(LONG))?.context("the guard says nothing")?.message)
    }

    const fn call(&mut self) -> u64 {
        self.calls += 1;
        self.calls
    }

    fn spec(&self, name: &str) -> Result<&ResourceSpec> {
        self.specs.get(name).with_context(|| format!("no resource '{name}'"))
    }

    fn online(&mut self, name: &str, properties: &[&str], mode: OnlineMode) -> Result<String> {
        let properties = properties
            .iter()
            .map(|p| p.split_once('=').map(|(k, v)| (k.into(), v.into())).context("NAME=VALUE"))
            .collect::<Result<BTreeMap<String, String>>>()?;
        // The same resource has the same id on every machine and in every instance.
        let id = name.bytes().fold(0x770, |n: u128, b| n << 8 | u128::from(b));
        let resource = ResourceSpec {
            id: ResourceId(Guid(id)),
            name: name.into(),
            group: "web".into(),
            kind: ResourceType::parse("physical-disk").unwrap(),
            properties,
            origin: Origin::BuiltIn,
            hold: None,
            policy: Policy { looks_alive_ms: 500, is_alive_ms: 2000, ..Policy::default() },
        };
        self.specs.insert(name.into(), resource.clone());
        let call = self.call();
        self.ask(call, &MonitorCommand::Online { call, resource, mode })
    }

    fn ask(&mut self, call: u64, command: &MonitorCommand) -> Result<String> {
        self.monitor.send(command, LONG)?;
        loop {
            let said = self.monitor.recv(Some(LONG))?.context("the monitor says nothing")?;
            match said.message {
                MonitorEvent::Done { call: done, outcome, .. } if done == call => {
                    return outcome.map(|()| "done".into()).map_err(|why| anyhow!(why));
                }
                other => self.note(other),
            }
        }
    }

    fn note(&mut self, event: MonitorEvent) {
        if let MonitorEvent::Failed { why, .. } = event {
            self.failures.push(why);
        }
    }
}

fn start_monitor(
    guard: &Channel<GuardCommand, GuardEvent>,
    me: NodeInc,
) -> Result<(Channel<MonitorCommand, MonitorEvent>, i32)> {
    guard.send(&GuardCommand::StartMonitor { number: 1 }, LONG)?;
    let mut answer = guard.recv(Some(LONG))?.context("the guard says nothing")?;
    let GuardEvent::MonitorStarted { pid, .. } = answer.message else {
        bail!("{:?}", answer.message);
    };
    let channel = Channel::from_fd(answer.fds.remove(0))?;
    channel.send(&MonitorCommand::Hello { version: MONITOR_PROTOCOL, me }, LONG)?;
    let hello = channel.recv(Some(LONG))?.context("no hello of the monitor")?.message;
    ensure!(matches!(hello, MonitorEvent::Hello { .. }), "{hello:?}");
    Ok((channel, i32::try_from(pid)?))
}

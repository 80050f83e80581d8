//! Load Balancer: the kernel forwards, and a thread checks the servers and keeps the rules right. The
//! rules outlive the monitor.

pub(super) mod health;
mod history;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_admin::balance::{self, SERVERS_VALUE, ServerStatus};
use wolfpack_admin::instances::InstanceStatus;
use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::balance::Servers;
use wolfpack_ipowner::{Table, reset_clients_of};
use wolfpack_kinds::equipment::Equipment;
use wolfpack_kinds::load_balancer::{self, family};
use wolfpack_resource::equipment::lack;
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep};
use wolfpack_supervision::ledger::Held;
use wolfpack_types::balancer::{BalancerProperties, Mode};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::Transaction;

use self::health::Failures;
use self::history::History;
use super::Context;
use super::program::End;

const TOOL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let state = Mutex::new(State {
        properties: load_balancer::read(&spec.properties).map_err(|e| Fault::of(&e))?,
        table: Table::new(spec.id.0.0).map_err(|e| Fault::of(&e))?,
        wake: None,
        instances: Vec::new(),
        failures: Failures::new(),
        history: History::default(),
        is_cut_off: false,
        written: Servers::new(),
        trouble: None,
        outdated: None,
        announced: Vec::new(),
    });
    let shared = Arc::new(Shared { end: End::new(spec.id), spec, context, state });
    Ok(Box::new(LoadBalancer { shared, unfit: false, has_adopted: false }))
}

struct LoadBalancer {
    shared: Arc<Shared>,
    unfit: bool,
    has_adopted: bool,
}

struct Shared {
    spec: ResourceSpec,
    context: Arc<Context>,
    end: End,
    state: Mutex<State>,
}

struct State {
    properties: BalancerProperties,
    table: Table,
    /// Wakes the thread. Without it that ends, and no rule is written.
    wake: Option<Sender<()>>,
    instances: Vec<InstanceStatus>,
    failures: Failures,
    history: History,
    /// No server accepts a connection from this node.
    is_cut_off: bool,
    /// What the kernel has.
    written: Servers,
    trouble: Option<String>,
    outdated: Option<String>,
    /// The states that the event log has.
    announced: Vec<ServerStatus>,
}

fn lacks_forwarding(p: &BalancerProperties) -> Option<String> {
    let address = p.addresses.first()?;
    if p.mode == Mode::Direct {
        return None;
    }
    Some(format!(
        "this node does not have {}",
        lack(&Equipment::Forwarding(family(*address)), None)?
    ))
}

fn tracking_is_nearly_full() -> Option<String> {
    let read = |name: &str| {
        std::fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"))
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    (read("count")? * 10 > read("max").filter(|&max| max > 0)? * 9).then(|| "the table of tracked connections is over 90 % full: raise net.netfilter.nf_conntrack_max".into())
}

fn tracks_datagrams(p: &BalancerProperties) -> bool {
    p.is_udp && p.mode != Mode::Direct
}

/// A flow of datagrams has no end, and would stay with a dead server as long as its client sends.
fn forget_flows(p: &BalancerProperties, filter: &str) {
    if tracks_datagrams(p) {
        for address in p.addresses.iter() {
            let line =
                format!("-D -p udp --orig-dst {address} --orig-port-dst {} {filter}", p.port);
            // It fails if there are none. That it is missing is a concern.
            let _ =
                Action::tool("conntrack", &Vec::from_iter(line.split_whitespace()), TOOL_TIMEOUT)
                    .run(None, Keep::End, &|| Ok(()));
        }
    }
}

impl Shared {
    fn ask(&self, request: &Request) -> Result<Reply, ErrorKind> {
        self.context.own(&self.spec).ask_freely(request).map_err(|e| e.kind)
    }

    fn servers(&self, state: &State) -> Vec<health::Server> {
        health::servers(&state.properties, &state.instances, &self.context.setup.config)
    }

    fn stored(&self) -> Option<Vec<ServerStatus>> {
        let request =
            Request::TreeGet { key: balance::key(self.spec.id), name: Some(SERVERS_VALUE.into()) };
        let Ok(Reply::TreeValue(entry)) = self.ask(&request) else { return None };
        if_readable(Some(&entry.value))
    }

    /// Without a quorum the last ones stay.
    fn read_instances(&self) {
        let group = lock(&self.state).properties.instances.clone();
        let instances =
            match group.map(|name| self.ask(&Request::GroupStatus { group: Some(name) })) {
                Some(Ok(Reply::Groups { mut groups })) => {
                    groups.pop().filter(|g| g.unknown.is_none()).map(|g| g.instances)
                }
                None | Some(Err(ErrorKind::Unknown)) => Some(Vec::new()),
                Some(_) => None,
            };
        instances.into_iter().for_each(|all| lock(&self.state).instances = all);
    }

    fn check(&self) {
        let began = boottime();
        let state = lock(&self.state);
        let p = state.properties.clone();
        let servers = self.servers(&state);
        let former = state.failures.clone();
        drop(state);
        let (mut failures, trouble) =
            health::round(&p, &servers, &former, (&self.spec, &self.context));
        if !self.context.interrupted(began) {
            let mut state = lock(&self.state);
            state.history.delay_returns(boottime(), p.failures, &former, &mut failures);
            (state.failures, state.trouble) = (failures, trouble);
        }
    }

    /// A failed check does not say whether the server's machine is there, and still serves its connections.
    fn examine_dead(&self) {
        let began = boottime();
        let mut state = lock(&self.state);
        let p = state.properties.clone();
        let mut overdue = state.history.take_overdue(began, p.reset_after);
        let are_all_down = !state.failures.is_empty()
            && state.failures.values().all(|(count, _)| *count >= p.failures);
        let asked =
            if are_all_down { state.failures.keys().copied().collect() } else { overdue.clone() };
        drop(state);
        let answers = health::answering(&p, asked.into_iter());
        if self.context.interrupted(began) {
            return;
        }
        lock(&self.state).is_cut_off = are_all_down && !answers.values().any(|&accepts| accepts);
        overdue.retain(|server| !answers.contains_key(server) && !p.is_udp);
        for (&server, &address) in
            overdue.iter().flat_map(|server| std::iter::repeat(server).zip(&p.addresses))
        {
            if let Err(e) = reset_clients_of((address, p.port).into(), server) {
                tracing::warn!(
                    resource = self.spec.name,
                    "the clients of {server} get no reset: {}",
                    Fault::of(&e)
                );
            }
        }
    }

    /// Writes the rules if they differ, or `always`.
    fn apply(&self, state: &mut State, always: bool) -> Result<Vec<ServerStatus>, Fault> {
        state.wake.as_ref().ok_or("it is not online")?;
        let p = &state.properties;
        let servers = self.servers(state);
        let (shown, used) = health::judge(p, &servers, &state.failures);
        if always || used != state.written || !state.table.is_as_written() {
            state.table.write(p, &used, &state.written).map_err(|e| Fault::of(&e))?;
            for (gone, _) in state
                .written
                .iter()
                .filter(|(server, _)| used.iter().all(|(kept, _)| kept != server))
            {
                forget_flows(
                    p,
                    &format!("--reply-src {} --reply-port-src {}", gone.ip(), gone.port()),
                );
            }
            state.written = used;
        }
        Ok(shown)
    }

    /// `looks_alive` reports rules that cannot be written.
    fn publish(&self, stored: &mut Option<Vec<ServerStatus>>) {
        let shown = self.apply(&mut lock(&self.state), false);
        let Some(shown) = shown.ok().filter(|shown| stored.as_ref() != Some(shown)) else { return };
        let ops = vec![set(balance::key(self.spec.id), SERVERS_VALUE, &shown)];
        let request =
            Request::TreeApply { transaction: Transaction { preconditions: Vec::new(), ops } };
        *stored = self.ask(&request).ok().map(|_| shown);
    }
}

impl Terminator for Shared {
    fn terminate(&self) -> Result<(), Fault> {
        lock(&self.state).wake = None;
        self.end.terminate()
    }
}

impl ResourceType for LoadBalancer {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        let shared = Arc::clone(&self.shared);
        let p = lock(&shared.state).properties.clone();
        let lacking = lacks_forwarding(&p);
        self.unfit = lacking.is_some();
        lacking.map_or(Ok(()), Err)?;
        shared.read_instances();
        let mut stored = shared.stored();
        match &stored {
            Some(stored) => lock(&shared.state).failures = health::inherited(stored),
            None => shared.check(),
        }
        authority.remaining()?;
        let (wake, woken) = bounded(1);
        let mut state = lock(&shared.state);
        let end = Action {
            inside: true,
            ..Action::tool("nft", &[&state.table.removal(&p)], TOOL_TIMEOUT)
        };
        shared.end.set(end.clone(), None);
        shared.context.record(&shared.spec, Held::Program { end, cgroup: None })?;
        shared.end.touch();
        (state.wake, state.written) =
            (Some(wake), health::judge(&p, &shared.servers(&state), &state.failures).1);
        state.announced = stored.clone().unwrap_or_default();
        shared.apply(&mut state, true)?;
        drop(state);
        if mode != OnlineMode::Restore {
            forget_flows(&p, "");
        }
        let work = move || loop {
            let next = std::time::Instant::now() + lock(&shared.state).properties.interval;
            shared.read_instances();
            shared.check();
            shared.publish(&mut stored);
            shared.examine_dead();
            if woken.recv_deadline(next) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        };
        std::thread::Builder::new()
            .name("balancer".into())
            .spawn(work)
            .map(drop)
            .map_err(|e| Fault::of(&e))
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        self.shared.terminate()
    }

    fn unfit(&self) -> bool {
        self.unfit
    }

    /// Another port or mode would end all connections, so it waits for a restart.
    fn change(&mut self, spec: &ResourceSpec) -> Result<Option<String>, Fault> {
        let new = load_balancer::read(&spec.properties).map_err(|e| Fault::of(&e))?;
        let mut state = lock(&self.shared.state);
        let old = &state.properties;
        self.has_adopted = (new.port, new.is_udp, new.mode) == (old.port, old.is_udp, old.mode)
            && new
                .endpoints()
                .all(|server| old.addresses.iter().all(|own| own.is_ipv4() == server.is_ipv4()));
        if self.has_adopted {
            state.properties = BalancerProperties { addresses: old.addresses.clone(), ..new };
            state.history = History::default();
            self.shared.apply(&mut state, true)?;
            // A full channel wakes it too.
            state.wake.iter().for_each(|wake| _ = wake.try_send(()));
        }
        Ok(None)
    }

    fn has_adopted(&self, _: &ResourceSpec) -> bool {
        self.has_adopted
    }

    fn news(&mut self) -> Vec<String> {
        let mut state = lock(&self.shared.state);
        let (now, _) =
            health::judge(&state.properties, &self.shared.servers(&state), &state.failures);
        let known = std::mem::replace(&mut state.announced, now);
        let line = |s: &ServerStatus| {
            format!(
                "server {} is {}{}{}",
                s.address,
                s.state,
                if s.why.is_empty() { "" } else { ": " },
                s.why
            )
        };
        state.announced.iter().filter(|server| !known.contains(server)).map(line).collect()
    }

    fn concerns(&self) -> Vec<Concern> {
        let state = lock(&self.shared.state);
        let lacks = tracks_datagrams(&state.properties)
            && lack(&Equipment::Program("conntrack".into()), None).is_some();
        let stuck = lacks
            .then(|| "without the package conntrack, UDP flows stay with a dead server".into());
        let empty = self
            .shared
            .servers(&state)
            .is_empty()
            .then(|| "its group of instances gives it no server".into());
        let kind = if state.is_cut_off { ConcernKind::CutOff } else { ConcernKind::Other };
        let cut_off =
            state.is_cut_off.then(|| "no server accepts a connection from this node".into());
        let all = [
            tracking_is_nearly_full(),
            cut_off,
            state.outdated.clone(),
            state.trouble.clone(),
            empty,
            stuck,
            state.history.flapping(),
        ];
        kind.of(all.into_iter().flatten().next())
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let mut state = lock(&self.shared.state);
        lacks_forwarding(&state.properties).map_or(Ok(()), Err)?;
        let applied = self.shared.apply(&mut state, false);
        // Rules that are still in force serve the clients, if no `nft` can be started to change them.
        let serves = applied.is_ok() || state.table.is_as_written();
        state.outdated =
            applied.as_ref().err().map(|fault| format!("its rules cannot be changed: {fault}"));
        if serves { Ok(()) } else { applied.map(drop) }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.shared) as Arc<dyn Terminator>
    }
}

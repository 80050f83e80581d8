//! Probe Port: a thread of the monitor answers, and the kernel silences the port when the lease ends.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket;
use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::{IpError, Table};
use wolfpack_kinds::probe_port::{self, ProbeProperties};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::Action;
use wolfpack_supervision::addresses::Addresses;
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::program::End;

const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
/// The oldest connection makes room for a further one.
const CLIENTS_MAX: usize = 64;
const TOOL_TIMEOUT: Duration = Duration::from_secs(10);
/// While the monitor has no descriptor left.
const REST: Duration = Duration::from_millis(50);

pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = probe_port::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    let table = Table::new(spec.id.0.0).map_err(|e| Fault::of(&e))?;
    let own = context.setup.config.port;
    if properties.guarded.contains(&own) {
        return Err(
            format!("{own} is the cluster's own port, which must work without a lease").into()
        );
    }
    let port = Arc::new(Port { listener: Mutex::default(), end: End::new(spec.id) });
    Ok(Box::new(ProbePort {
        spec,
        context,
        properties,
        table,
        port,
        addresses: Addresses::default(),
        trouble: None,
    }))
}

struct ProbePort {
    spec: ResourceSpec,
    context: Arc<Context>,
    properties: ProbeProperties,
    table: Table,
    port: Arc<Port>,
    addresses: Addresses,
    trouble: Option<String>,
}

struct Port {
    /// Without it no rule is written.
    listener: Mutex<Option<Arc<TcpListener>>>,
    end: End,
}

impl Terminator for Port {
    fn terminate(&self) -> Result<(), Fault> {
        let listener = lock(&self.listener).take();
        if let Some(listener) = listener {
            socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both)
                .map_err(|e| Fault::of(&e))?;
        }
        self.end.terminate()
    }
}

/// Returns whether the connection stays. The client closes first, because unread data would cause a reset.
fn answer(mut client: &TcpStream) -> bool {
    match client.read(&mut [0; 4096]) {
        Ok(0) => false,
        Ok(_) => {
            // This fails for the further pieces of a request.
            let _ = client.write_all(ANSWER).and_then(|()| client.shutdown(Shutdown::Write));
            true
        }
        Err(e) => e.kind() == ErrorKind::WouldBlock,
    }
}

/// Until the listener is shut down.
fn serve(listener: &TcpListener) {
    let mut clients = VecDeque::<TcpStream>::new();
    loop {
        let all = clients.iter().map(AsFd::as_fd).chain([listener.as_fd()]);
        // An early return costs only a round.
        let _ = poll(
            &mut Vec::from_iter(all.map(|fd| PollFd::new(fd, PollFlags::POLLIN))),
            PollTimeout::NONE,
        );
        match listener.accept() {
            Ok((client, _)) => clients.extend(client.set_nonblocking(true).map(|()| client)),
            Err(e) if e.kind() == ErrorKind::InvalidInput => return,
            Err(e) if e.kind() == ErrorKind::WouldBlock => {}
            Err(_) => std::thread::sleep(REST),
        }
        clients.retain(answer);
        clients.drain(..clients.len().saturating_sub(CLIENTS_MAX));
    }
}

fn listen(port: u16) -> io::Result<Arc<TcpListener>> {
    let listener = Arc::new(match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)) {
        Err(e) if e.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?
        }
        bound => bound?,
    });
    listener.set_nonblocking(true)?;
    // The kernel alone answers probes by TCP while a monitor hangs, until this queue is full.
    socket::listen(&*listener, socket::Backlog::MAXCONN)?;
    let served = Arc::clone(&listener);
    std::thread::Builder::new().name("probe".into()).spawn(move || serve(&served))?;
    Ok(listener)
}

impl ProbePort {
    fn guard(&mut self) -> Result<(), IpError> {
        self.table.guard(&self.properties.guarded)?;
        self.addresses.lease_ports(self.spec.id, &|| self.context.lease.remaining(boottime()))
    }
}

impl ResourceType for ProbePort {
    fn online(&mut self, _: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        let port = Arc::clone(&self.port);
        let number = self.properties.port;
        let mut listener = lock(&port.listener);
        authority.remaining()?;
        let end = Action {
            inside: true,
            ..Action::tool("nft", &[&self.table.unguarding()], TOOL_TIMEOUT)
        };
        port.end.set(end.clone(), None);
        self.context.record(&self.spec, Held::Program { end, cgroup: None })?;
        port.end.touch();
        self.guard().map_err(|e| Fault::of(&e))?;
        *listener = Some(listen(number).map_err(|e| {
            format!("cannot listen on port {number}: {e}; see 'ss -tanp sport {number}'")
        })?);
        authority.remaining().map(drop)
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        self.port.terminate()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let port = Arc::clone(&self.port);
        let listener = lock(&port.listener);
        if listener.is_some() && (self.trouble.is_some() || !self.table.is_as_written()) {
            self.trouble =
                self.guard().err().map(|e| format!("the lease does not guard its ports: {e}"));
        }
        Ok(())
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
    }

    fn concerns(&self) -> Vec<Concern> {
        ConcernKind::Other.of(self.trouble.clone())
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.port) as Arc<dyn Terminator>
    }
}

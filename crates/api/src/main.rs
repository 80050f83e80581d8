//! `wolfpack-api`, the Cluster API: the functions of the command line over HTTPS, for programs and
//! consoles.
//!
//! It is a separate, unprivileged process and an ordinary client of its node's service, so its
//! failure affects nothing else. It makes no cluster decisions and stores nothing. The cluster
//! database determines whether it listens and who has which rights (`wolfpack api`,
//! `wolfpack access`). Until it is enabled, it only waits.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![forbid(unsafe_code)]

mod answer;
mod authority;
mod body;
mod call;
mod change;
mod change_mirror;
mod config;
mod console;
mod counters;
mod feed;
#[cfg(test)]
#[path = "../../insight/src/fixtures.rs"]
#[expect(dead_code, reason = "these tests need no rehearsals")]
mod fixtures;
mod gate;
mod history;
mod jobs;
mod listen;
mod login;
mod metrics;
mod notifications;
#[cfg(test)]
mod openapi;
mod operations;
mod password;
mod pinned;
mod problem;
mod read;
mod refusals;
mod relay;
mod remote;
mod router;
mod routes;
mod server;
mod settings;
mod stall;
mod stream;
mod strict;
#[cfg(test)]
mod tests;
mod tls;
mod tokens;
mod visitors;
#[cfg(test)]
mod wordless_tests;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wolfpack_admin::access::{Access, ApiSettings, Authority, REPORT_S};
use wolfpack_admin::api::{ClusterStatus, Reply, Request};
use wolfpack_insight::Service;

use crate::feed::Feed;
use crate::server::Server;
use crate::tls::{Basis, Certificates};

/// The service answers a change within 10 s, or says that it cannot; only the proof of a disk takes longer.
const TIMEOUT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_secs(1);

/// Threads for what waits: questions, passwords, and looks at operations. Each has its own limit, below this one.
const THREADS: usize = 32;

/// Serves the Cluster API on this node while it is enabled ('wolfpack api enable').
#[derive(Parser, Debug)]
#[command(name = "wolfpack-api", version)]
struct Args {
    /// Socket of the service on this node
    #[arg(long, value_name = "PATH", env = "WOLFPACK_SOCKET", default_value = wolfpack_client::DEFAULT_SOCKET)]
    socket: PathBuf,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Print the authority that is described on standard input with a new certificate, as JSON
    #[command(hide = true)]
    Authority { cluster: String },
    /// Check a certificate with its key, as JSON on standard input, and add its fingerprint and end
    #[command(hide = true)]
    Certificate,
    /// Connect standard input, a socket, to the API of a cluster, for 'wolfpack' after 'wolfpack login'
    #[command(hide = true)]
    Connect,
    /// Print the description of the API (OpenAPI 3.1)
    Openapi,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let done = match args.command {
        Some(Command::Authority { cluster }) => filter(|wanted| authority::make(&cluster, wanted)),
        Some(Command::Certificate) => filter(authority::check),
        Some(Command::Connect) => remote::connect(),
        Some(Command::Openapi) => {
            print!("{}", routes::DESCRIPTION);
            Ok(())
        }
        None => {
            tracing_subscriber::fmt()
                .with_writer(io::stderr)
                .with_ansi(false)
                .without_time()
                .with_target(false)
                .init();
            serve(&Service::new(args.socket, TIMEOUT))
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("wolfpack-api: {e}");
            ExitCode::FAILURE
        }
    }
}

/// From standard input to standard output.
fn filter(change: impl FnOnce(Authority) -> Result<Authority, tls::TlsError>) -> io::Result<()> {
    let changed = change(serde_json::from_reader(io::stdin().lock())?).map_err(io::Error::other)?;
    wolfpack_host::write_json_line(io::stdout(), &changed)
}

fn serve(service: &Service) -> io::Result<()> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(THREADS).build()?;
    runtime.block_on(async {
        let mut access = settings::follow(service.clone())?;
        loop {
            let api = wanted(&mut access).await?.0;
            tokio::select! {
                done = on(service, access.clone(), &api) => done?,
                () = elsewhere(access.clone(), &api) => {}
            }
        }
    })
}

type Settings = watch::Receiver<Option<Arc<Access>>>;
type Wanted = (ApiSettings, Authority, Option<Authority>);

/// What the API is to be, if it is on.
fn read(access: Option<&Arc<Access>>) -> Option<Wanted> {
    let access = access.filter(|access| access.api.enabled)?;
    Some((access.api.clone(), access.authority.clone()?, access.certificate.clone()))
}

fn ended<E>(_: E) -> io::Error {
    io::Error::other("the thread that follows the settings has ended")
}

/// Waits until the API is on.
async fn wanted(access: &mut Settings) -> io::Result<Wanted> {
    let on = access.wait_for(|access| read(access.as_ref()).is_some()).await.map_err(ended)?;
    read(on.as_ref()).ok_or_else(|| ended(()))
}

/// Waits until it is to be off, or at another port or other addresses.
async fn elsewhere(mut access: Settings, now: &ApiSettings) {
    let stays = |access: &Option<Arc<Access>>| {
        read(access.as_ref())
            .is_some_and(|(api, ..)| api.port == now.port && api.listen == now.listen)
    };
    // An error ends the process by the next wait.
    let _ = access.wait_for(|access| !stays(access)).await;
    // Who has asked for this over the API is still to hear that it is done.
    tokio::time::sleep(PAUSE).await;
}

/// Serves the API until this is dropped.
async fn on(service: &Service, mut access: Settings, api: &ApiSettings) -> io::Result<()> {
    let status = loop {
        let service = service.clone();
        match tokio::task::spawn_blocking(move || service.summary()).await {
            Ok(Ok(status)) => break status,
            _ => tokio::time::sleep(PAUSE).await,
        }
    };
    let feed = Arc::new(Feed::new());
    feed.follow(service.clone())?;
    let server = Arc::new(Server::new(service.clone(), access.clone(), feed));
    let basis = |(api, authority, own): Wanted| {
        let cluster = status.name.clone().unwrap_or_default();
        Basis { cluster, authority, own, names: names(&api, &status) }
    };
    let tls = Arc::new(Certificates::new(basis(wanted(&mut access).await?)));
    let renewing = async {
        loop {
            access.changed().await.map_err(ended)?;
            tls.change(basis(wanted(&mut access).await?));
        }
    };
    tokio::select! {
        () = listening(api, &server, &tls) => Ok(()),
        () = history::record(&server) => Ok(()),
        failed = renewing => failed,
    }
}

/// Listens, however often that fails, and tells the service how it goes.
async fn listening(api: &ApiSettings, server: &Arc<Server>, tls: &Arc<Certificates>) {
    let port = api.port;
    let mut said = None;
    let mut listeners = JoinSet::new();
    loop {
        let trouble = if listeners.is_empty() {
            let bound =
                addresses(api, server).await.and_then(|at| listen::bind(at.as_deref(), port));
            let trouble = bound.as_ref().err().map(ToString::to_string);
            for listener in bound.into_iter().flatten() {
                let server = Arc::clone(server);
                let tls = Arc::clone(tls);
                listeners.spawn(async move { listen::serve(&listener, &server, &tls).await });
            }
            trouble
        } else {
            None
        };
        if said.replace(trouble.clone()).as_ref() != Some(&trouble) {
            match &trouble {
                Some(why) => tracing::error!("the Cluster API cannot listen: {why}"),
                None => tracing::info!("the Cluster API listens on port {port}"),
            }
        }
        let pause = if trouble.is_some() { PAUSE } else { Duration::from_secs(REPORT_S) };
        // A service that restarts hears the next one.
        let _ =
            server.request(server.service().clone(), Request::ApiReport { port, trouble }).await;
        tokio::time::sleep(pause).await;
    }
}

/// Where it is to listen; none: everywhere. A network stands for this node's address in it.
async fn addresses(api: &ApiSettings, server: &Server) -> io::Result<Option<Vec<IpAddr>>> {
    if api.listen.is_empty() {
        return Ok(None);
    }
    let ask = |request| server.request(server.service().clone(), request);
    let (Ok(Reply::NetworkDriver(driver)), Ok(Reply::Cluster(status))) =
        (ask(Request::NetworkDriver).await, ask(Request::ClusterSummary).await)
    else {
        return Err(io::Error::other("the cluster service does not answer"));
    };
    let of = |place: &String| {
        let network = driver.networks.iter().find(|network| network.name == *place);
        place.parse().ok().or_else(|| network?.addresses.get(&status.node).copied())
    };
    let all: std::collections::BTreeSet<IpAddr> = api.listen.iter().filter_map(of).collect();
    if all.is_empty() {
        return Err(io::Error::other(format!("it has no address in {}", api.listen.join(", "))));
    }
    Ok(Some(all.into_iter().collect()))
}

/// The names that clients may know this node by.
fn names(api: &ApiSettings, status: &ClusterStatus) -> Vec<String> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let own = [status.node.clone(), host.trim().to_owned(), "localhost".to_owned()];
    let mut names: Vec<String> = Vec::new();
    for name in own.into_iter().chain(api.names.iter().cloned()) {
        let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.' | b'_');
        if !name.is_empty() && name.bytes().all(plain) && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

//! `wolfpack-witness`: the program for a machine that serves as the witness of remote clusters.

#![forbid(unsafe_code)]

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use nix::ifaddrs::getifaddrs;
use wolfpack_netdrv::digits::decode;
use wolfpack_witness::line::{CALLS, Line, valid_host};
use wolfpack_witness::server::{Server, Settings};
use wolfpack_witness::{PORT, control};
use zeroize::Zeroizing;

/// A witness for Wolfpack clusters, on any machine that their nodes can reach.
#[derive(Parser, Debug)]
#[command(name = "wolfpack-witness", version)]
struct Arguments {
    /// Socket of the running witness
    #[arg(long, value_name = "PATH", default_value = "/run/wolfpack-witness/control")]
    socket: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Print a line for one cluster: 'wolfpack cluster create NAME --witness LINE', or 'wolfpack quorum set'
    Invite {
        /// What this machine calls the cluster
        name: String,
        /// How the nodes reach this machine: a name or an address, and a port where it is forwarded
        #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "call")]
        address: Option<String>,
        /// Connect to this node, where nodes cannot connect to this machine; once for each node
        #[arg(long, value_name = "HOST[:PORT]")]
        call: Vec<String>,
        /// The most that it may take on the disk, in MiB
        #[arg(long, value_name = "MIB", default_value_t = 256)]
        size: u64,
    },
    /// Change the nodes that this machine connects to ('invite --call'): name all of them
    Call {
        name: String,
        #[arg(required = true, value_name = "HOST[:PORT]")]
        nodes: Vec<String>,
    },
    /// Show the clusters, and what is wrong
    Status {
        /// In the text format of Prometheus
        #[arg(long)]
        metrics: bool,
    },
    /// Delete a cluster's witness; its line becomes invalid
    Remove { name: String },
    /// Use a witness again after a restart, though a node that used it last is lost for good
    Trust {
        name: String,
        /// Confirm that this machine was not restored from a backup or snapshot
        #[arg(long)]
        yes: bool,
    },
    /// Run the witness (systemd does)
    Serve {
        /// Where it keeps its data
        #[arg(long, value_name = "DIR", default_value = "/var/lib/wolfpack-witness")]
        state_dir: PathBuf,
        /// TCP port, on all addresses
        #[arg(long, default_value_t = PORT)]
        port: u16,
        /// One address and port, in place of all
        #[arg(long, value_name = "ADDRESS:PORT", conflicts_with = "port")]
        listen: Option<SocketAddr>,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match arguments.command {
        Command::Invite { name, address, call, size } => places(&call)
            .and_then(|calls| invite(&arguments.socket, &name, address.as_deref(), size, &calls)),
        Command::Call { name, nodes } => places(&nodes)
            .and_then(|calls| control::ask(&arguments.socket, &words(&["call", &name], &calls))),
        Command::Status { metrics } => {
            let what = if metrics { "metrics" } else { "status" };
            control::ask(&arguments.socket, &[what])
        }
        Command::Remove { name } => control::ask(&arguments.socket, &["remove", &name]),
        Command::Trust { yes: false, name } => Err(format!(
            "if this machine was restored from a backup or a snapshot, changes of the cluster may be lost. If it was \
             not, run 'wolfpack-witness trust {} --yes'",
            name.escape_debug()
        )),
        Command::Trust { yes: true, name } => control::ask(&arguments.socket, &["trust", &name]),
        Command::Serve { state_dir, port, listen } => {
            let control = Some(arguments.socket);
            serve(&Settings { directory: state_dir, listen, port, control })
        }
    };
    match done {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn serve(settings: &Settings) -> Result<String, String> {
    // The journal has the time.
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).without_time().init();
    let server = Server::start(settings).map_err(|e| e.to_string())?;
    tracing::info!("the witness listens on {}", server.address());
    // Every write is durable before its answer: it may be killed at any moment.
    server.join();
    Ok(String::new())
}

/// The addresses of nodes, each with its port.
fn places(nodes: &[String]) -> Result<Vec<String>, String> {
    let place = |node: &String| {
        let (host, port) = split(node)?;
        let port = port.unwrap_or(PORT);
        Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    };
    nodes.iter().map(place).collect()
}

fn words<'a>(first: &[&'a str], calls: &'a [String]) -> Vec<&'a str> {
    first.iter().copied().chain(calls.iter().map(String::as_str)).collect()
}

fn invite(
    socket: &Path,
    name: &str,
    address: Option<&str>,
    size: u64,
    calls: &[String],
) -> Result<String, String> {
    let (host, port) = match address {
        _ if !calls.is_empty() => (CALLS.to_owned(), Some(PORT)),
        Some(address) => split(address)?,
        None => (own_address()?.to_string(), None),
    };
    let said = control::ask(socket, &words(&["invite", name, &size.to_string()], calls))?;
    let unclear = || "the witness on this machine is of another release: restart it".to_owned();
    let (own_port, secret) = said.split_once('\n').ok_or_else(unclear)?;
    let own_port = own_port.parse().map_err(|_| unclear())?;
    let secret = decode(secret).and_then(|bytes| bytes.try_into().ok()).ok_or_else(unclear)?;
    let line = Line { host, port: port.unwrap_or(own_port), secret: Zeroizing::new(secret) };
    Ok(format!("{}\n", line.to_text()))
}

/// `box`, `10.0.0.9`, `box:3345`, `2001:db8::9`, `[2001:db8::9]:3345`.
fn split(address: &str) -> Result<(String, Option<u16>), String> {
    let wrong = || format!("'{}' is not HOST or HOST:PORT", address.escape_debug());
    let bare = address.trim_matches(['[', ']']);
    if bare.parse::<IpAddr>().is_ok() {
        return Ok((bare.to_owned(), None));
    }
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) => (host, Some(port.parse().map_err(|_| wrong())?)),
        None => (address, None),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if valid_host(host) { Ok((host.to_owned(), port)) } else { Err(wrong()) }
}

/// The address that other machines most likely reach.
fn own_address() -> Result<IpAddr, String> {
    let all =
        getifaddrs().map_err(|e| format!("cannot list the addresses of this machine: {e}"))?;
    let mut found: Vec<IpAddr> = all
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
        })
        .filter(|address| match address {
            IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
            IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
        })
        .collect();
    // IPv4 first; of several the first interface's.
    found.sort_by_key(IpAddr::is_ipv6);
    let first = found.first().copied();
    if found.iter().filter(|address| address.is_ipv4()).count() > 1 {
        eprintln!(
            "note: if the nodes do not reach this machine at its first address, use --address"
        );
    }
    first.ok_or_else(|| "this machine has no address: use --address".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory;
        Arguments::command().debug_assert();
    }

    #[test]
    fn an_address_may_have_a_port() {
        for (text, host, port) in [
            ("box.example.org", "box.example.org", None),
            ("10.0.0.9:1234", "10.0.0.9", Some(1234)),
            ("2001:db8::9", "2001:db8::9", None),
            ("[2001:db8::9]:1234", "2001:db8::9", Some(1234)),
        ] {
            assert_eq!(split(text), Ok((host.to_owned(), port)));
        }
        for wrong in ["", "a b", "box:port", "box:99999"] {
            assert!(split(wrong).is_err(), "{wrong}");
        }
        let nodes = ["a".to_owned(), "2001:db8::9".to_owned(), "b:5".to_owned()];
        assert_eq!(places(&nodes).unwrap(), ["a:3345", "[2001:db8::9]:3345", "b:5"]);
    }
}

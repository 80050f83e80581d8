//! `wolfpack api`: enables or disables the Cluster API on all nodes at once.
//!
//! `wolfpack-api` runs on every node and watches these settings in the cluster database.

mod certificates;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use wolfpack_admin::access::{
    AUTHORITY_KEY, Access, ApiSettings, CERTIFICATE_KEY, CLUSTER_ADDRESS,
};
use wolfpack_admin::api::{ClusterStatus, NodeState, NodeStatus, Reply, Request};
use wolfpack_insight::{access, clock};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};

use self::certificates::Certificates;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

/// Where packages have the program.
const PROGRAM: &str = "/usr/sbin/wolfpack-api";
/// How long `api enable` waits for the nodes to listen.
const STARTING: Duration = Duration::from_secs(5);

#[derive(Subcommand, Debug)]
pub(crate) enum Api {
    /// Switch the Cluster API on, on all nodes
    Enable(Enable),
    /// Switch the Cluster API off, on all nodes; tokens remain
    Disable,
    /// Show whether the Cluster API is on, its addresses and its fingerprint
    #[command(visible_alias = "show")]
    Status,
    /// Print the certificate that clients have to trust
    Certificate,
}

#[derive(Args, Debug)]
pub(crate) struct Enable {
    /// TCP port; default: the one it had, else 3344
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// DNS names that clients use, beside the names of the nodes; replaces those given before
    #[arg(long = "name", value_name = "NAME,...", value_delimiter = ',')]
    names: Vec<String>,
    /// Where it listens: names of networks, addresses, or 'all'; default: as before, else all
    #[arg(long, value_name = "PLACE,...", value_delimiter = ',')]
    listen: Vec<String>,
    /// A certificate of your own in PEM, with those that vouch for it, for all nodes
    #[arg(long, value_name = "FILE", requires = "key")]
    certificate: Option<PathBuf>,
    /// Its private key in PEM
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Use the certificates of the cluster again, which renew themselves
    #[arg(long, conflicts_with = "certificate")]
    cluster_certificate: bool,
    /// Create a new certificate authority, for example after a node was stolen. Clients must trust its certificate,
    /// and users must log in again
    #[arg(long)]
    new_authority: bool,
    /// The program that makes the certificates
    #[arg(long, value_name = "PATH", env = "WOLFPACK_API", hide = true)]
    program: Option<PathBuf>,
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Api) -> Result<(), Failure> {
    let access = access::read_public(&session.service())?;
    match command {
        Api::Enable(wanted) => {
            enable(session, output, &access, wanted)?;
            status(session, output, &access::read_public(&session.service())?, STARTING)
        }
        Api::Disable => {
            let api = ApiSettings { enabled: false, ..access.api };
            let transaction = Transaction { preconditions: Vec::new(), ops: api.ops() };
            let reply = session.service().ask(&Request::TreeApply { transaction })?;
            output.reply(&reply, || "the Cluster API is off".to_owned())
        }
        Api::Status => status(session, output, &access, Duration::ZERO),
        Api::Certificate => match access.certificate.as_ref().or(access.authority.as_ref()) {
            Some(authority) => {
                let value = json!({
                    "reply": "api-certificate",
                    "certificate": authority.certificate,
                    "sha256": authority.fingerprint,
                });
                output.local(&value, &authority.certificate)
            }
            None => {
                let what = "there is no certificate, because the Cluster API was never enabled";
                Err(Failure::new(Exit::Unknown, what, "'wolfpack api enable' creates it"))
            }
        },
    }
}

fn enable(
    session: &Session,
    output: &mut Output,
    access: &Access,
    wanted: &Enable,
) -> Result<(), Failure> {
    let before = &access.api;
    let status = session.service().summary()?;
    let names = if wanted.names.is_empty() { &before.names } else { &wanted.names }.clone();
    check_names(&names)?;
    let listen = match &wanted.listen[..] {
        [] => before.listen.clone(),
        [all] if all == "all" => Vec::new(),
        places => check_places(session, places)?,
    };
    let api =
        ApiSettings { enabled: true, port: wanted.port.unwrap_or(before.port), names, listen };
    let other = wanted.certificate.is_some() || wanted.cluster_certificate || wanted.new_authority;
    if session.is_afar() && (other || api.port != before.port || api.listen != before.listen) {
        let what = "this would end the login that you use";
        return Err(Failure::new(Exit::Usage, what, "run it as root on a node"));
    }
    let program = &program(wanted.program.as_deref());
    let certificates = Certificates { session, status: &status, program };
    let mut ops = api.ops();
    if let (Some(certificate), Some(key)) = (&wanted.certificate, &wanted.key) {
        ops.extend(certificates.own(certificate, key)?);
    }
    if wanted.cluster_certificate && access.certificate.is_some() {
        ops.push(TreeOp::DeleteKey { key: CERTIFICATE_KEY.to_owned(), subkeys: true });
    }
    if wanted.new_authority || access.authority.is_none() {
        ops.extend(certificates.new_authority(&api)?);
    } else {
        ops.extend(wider(&certificates, output, access, &api)?);
    }
    apply(session, access, ops)
}

/// Has the authority cover the present names and addresses of the API.
pub(crate) fn cover(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let access = access::read_public(&session.service())?;
    let status = session.service().summary()?;
    let certificates = Certificates { session, status: &status, program: &program(None) };
    match wider(&certificates, output, &access, &access.api)? {
        ops if !ops.is_empty() => apply(session, &access, ops)?,
        _ if status.api.is_some_and(|api| !api.uncovered.is_empty()) => {
            output.progress(
                "note: the certificates get new names when you run 'wolfpack api enable' on a node",
            );
        }
        _ => {}
    }
    Ok(())
}

fn wider(
    certificates: &Certificates<'_>,
    output: &mut Output,
    access: &Access,
    api: &ApiSettings,
) -> Result<Vec<TreeOp>, Failure> {
    let ops = certificates.wider_authority(access, api)?;
    if !ops.is_empty() {
        output.progress(
            "note: clients that use a new name or address must trust the new 'wolfpack api certificate'; \
             the others go on as they are",
        );
    }
    Ok(ops)
}

/// Of two administrators who change the authority at once, one is refused.
fn apply(session: &Session, access: &Access, ops: Vec<TreeOp>) -> Result<(), Failure> {
    let key = AUTHORITY_KEY.to_owned();
    let name = "fingerprint".to_owned();
    let same = match &access.authority {
        Some(was) => {
            Precondition::ValueEquals { key, name, value: TreeValue::Sz(was.fingerprint.clone()) }
        }
        None => Precondition::ValueAbsent { key, name },
    };
    let transaction = Transaction { preconditions: vec![same], ops };
    session.ask(&Request::TreeApply { transaction }).map(drop)
}

fn check_places(session: &Session, places: &[String]) -> Result<Vec<String>, Failure> {
    let networks: Vec<String> = match session.ask(&Request::NetworkDriver)? {
        Reply::NetworkDriver(driver) => driver.networks.into_iter().map(|n| n.name).collect(),
        _ => Vec::new(),
    };
    let checked = |place: &String| match place.trim().parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() && !address.is_multicast() => {
            Ok(address.to_string())
        }
        _ => networks.iter().find(|name| *name == place.trim()).cloned().ok_or_else(|| {
            let what = format!("'{}' is no network or address to listen on", place.escape_debug());
            let advice = format!("the networks are {}; 'all' stands alone", networks.join(", "));
            Failure::new(Exit::Unknown, what, advice)
        }),
    };
    places.iter().map(checked).collect()
}

/// Whether certificates can have these names.
pub(crate) fn check_names(names: &[String]) -> Result<(), Failure> {
    let Some(bad) = names.iter().find(|name| !is_dns_name(name)) else { return Ok(()) };
    let what = format!("'{}' is not a DNS name", bad.escape_debug());
    Err(Failure::new(Exit::Usage, what, "expected a name such as cluster.example.com"))
}

fn is_dns_name(name: &str) -> bool {
    let plain = |c: u8| c.is_ascii_alphanumeric() || c == b'-';
    let label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(plain);
    name.len() <= 253 && name.split('.').all(label)
}

/// The program of the API: as given, else beside this one, else where packages have it.
pub(crate) fn program(given: Option<&Path>) -> PathBuf {
    let beside = std::env::current_exe().ok().map(|exe| exe.with_file_name("wolfpack-api"));
    let beside = beside.filter(|path| path.exists());
    given.map(PathBuf::from).or(beside).unwrap_or_else(|| PROGRAM.into())
}

/// Why a node does not answer; none: it listens, or is of a release that does not report that.
fn trouble(s: &ClusterStatus, node: &NodeStatus) -> Option<String> {
    match s.api.as_ref().and_then(|api| api.nodes.get(&node.name)) {
        _ if !s.quorum.has_quorum && node.name != s.node => Some("unknown without quorum".into()),
        _ if !matches!(node.state, NodeState::Up | NodeState::Paused) => {
            Some("the node is not up".into())
        }
        Some(why) => (!why.is_empty()).then(|| format!("cannot listen: {}", clean(why))),
        None => Some("does not listen; see 'systemctl status wolfpack-api' there".into()),
    }
}

/// `timeout`: how long nodes may take to listen.
fn status(
    session: &Session,
    output: &mut Output,
    access: &Access,
    timeout: Duration,
) -> Result<(), Failure> {
    let end = Instant::now() + timeout;
    let ApiSettings { enabled, port, names, listen } = &access.api;
    let s = loop {
        let s = session.service().summary()?;
        let mut up =
            s.nodes.iter().filter(|n| matches!(n.state, NodeState::Up | NodeState::Paused));
        if Instant::now() >= end || up.all(|node| trouble(&s, node).is_none()) {
            break s;
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    let nodes = s.nodes.iter().filter(|node| *enabled && node.state != NodeState::Evicted);
    let nodes: Vec<_> =
        nodes.map(|n| (format!("https://{}:{port}", n.name), trouble(&s, n))).collect();
    let certificate = access.certificate.as_ref().or(access.authority.as_ref());
    let address = s.resources.iter().find(|r| r.name == CLUSTER_ADDRESS);
    let ip = address.and_then(|r| r.properties.get("address")?.split('/').next()?.parse().ok());
    let moving = ip.map(|ip| format!("https://{}", std::net::SocketAddr::new(ip, *port)));
    let more = moving
        .as_ref()
        .map(|url| format!("\nThe cluster's address, which moves between the nodes, is {url}"));
    let text = match certificate {
        Some(certificate) if *enabled => {
            in_words(access, &nodes, &certificate.fingerprint) + &more.unwrap_or_default()
        }
        _ => "The Cluster API is off; 'wolfpack api enable' enables it on all nodes".to_owned(),
    };
    let addresses: Vec<_> = nodes.iter().map(|(url, _)| url).collect();
    let troubles: serde_json::Map<_, _> =
        nodes.iter().filter_map(|(url, why)| Some((url.clone(), why.clone()?.into()))).collect();
    let value = json!({
        "reply": "api", "enabled": enabled, "port": port, "names": names, "listen": listen,
        "cluster_address": moving,
        "addresses": addresses, "troubles": troubles, "sha256": certificate.map(|c| &c.fingerprint),
    });
    output.local(&value, &text)
}

fn in_words(access: &Access, nodes: &[(String, Option<String>)], fingerprint: &str) -> String {
    let headline = if nodes.iter().any(|(_, trouble)| trouble.is_none()) {
        "The Cluster API is on. Any node answers for the whole cluster:"
    } else {
        "The Cluster API is enabled, but no node listens:"
    };
    let mut lines = vec![headline.to_owned()];
    for (url, trouble) in nodes {
        lines.push(
            trouble.as_ref().map_or_else(|| format!("  {url}"), |why| format!("  {url}  ({why})")),
        );
    }
    lines.push(match &access.api.listen[..] {
        [] => "It listens on all addresses; 'wolfpack api enable --listen' chooses some".to_owned(),
        places => clean(&format!("It listens only on {}", places.join(", "))),
    });
    lines.push(format!(
        "Its certificate ('wolfpack api certificate') has the SHA-256 fingerprint\n  {fingerprint}"
    ));
    match access.certificate.as_ref().map(|own| own.ends_s) {
        Some(Some(end)) => {
            lines.push(format!("It expires on {}", clock::date(end * clock::SECOND)))
        }
        Some(None) => {
            lines.push("'status' warns of its end once it is given again with --certificate".into())
        }
        None => {}
    }
    if access.authority.as_ref().is_some_and(|authority| authority.scope.is_none()) {
        lines.push(
            "The cluster's authority is good for any site, and its key signs sessions. \
             'wolfpack api enable --new-authority' replaces it"
                .into(),
        );
    }
    lines.push("Programs need a token: 'wolfpack access create NAME --right viewer'".into());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use wolfpack_admin::access::API_PORT;

    use super::*;

    #[test]
    fn names_are_those_of_dns() {
        assert_eq!(API_PORT, 3344, "the help names it");
        let long = "x".repeat(64);
        for bad in ["", ".", "a..b", "a b", "*.example.com", "a/b", &long] {
            assert!(!is_dns_name(bad), "{bad}");
        }
        assert!(is_dns_name("cluster-1.example.com"));
    }
}

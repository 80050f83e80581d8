//! `wolfpack api`: enables or disables the Cluster API on all nodes at once.
//!
//! `wolfpack-api` runs on every node and watches these settings in the cluster database.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Subcommand;
use serde_json::json;
use wolfpack_insight::access;
use wolfpack_types::access::{AUTHORITY_KEY, Access, ApiSettings, Authority, CERTIFICATE_KEY};
use wolfpack_types::api::{NodeState, Request};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

/// Where packages have the program.
const PROGRAM: &str = "/usr/sbin/wolfpack-api";

#[derive(Subcommand, Debug)]
pub(crate) enum Api {
    /// Switch the Cluster API on, on all nodes
    Enable {
        /// TCP port; default: the one it had, else 3344
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
        /// DNS names that clients use, beside the names of the nodes; replaces those given before
        #[arg(long = "name", value_name = "NAME,...", value_delimiter = ',')]
        names: Vec<String>,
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
    },
    /// Switch the Cluster API off, on all nodes; tokens remain
    Disable,
    /// Show whether the Cluster API is on, its addresses and its fingerprint
    Status,
    /// Print the certificate that clients have to trust
    Certificate,
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Api) -> Result<(), Failure> {
    let access = access::read(&session.service())?;
    match command {
        Api::Enable {
            port,
            names,
            certificate,
            key,
            cluster_certificate,
            new_authority,
            program,
        } => {
            let program = program.as_deref();
            let other_port = port.is_some_and(|port| port != access.api.port);
            let other = certificate.is_some() || *cluster_certificate || *new_authority;
            if session.is_afar() && (other || other_port) {
                let what = "this would end the login that you use";
                return Err(Failure::new(Exit::Usage, what, "run it as root on a node"));
            }
            let mut ops = match (certificate, key) {
                (Some(certificate), Some(key)) => {
                    own_certificate(certificate, key, program)?.ops(CERTIFICATE_KEY)
                }
                _ => Vec::new(),
            };
            if *cluster_certificate && access.certificate.is_some() {
                let key = CERTIFICATE_KEY.to_owned();
                ops.push(TreeOp::DeleteKey { key, subkeys: true });
            }
            if *new_authority || access.authority.is_none() {
                let cluster = session.service().status()?.name.unwrap_or_default();
                ops.extend(authority(&cluster, program)?.ops(AUTHORITY_KEY));
            }
            enable(session, &access, *port, names, ops)?;
            status(session, output, &access::read(&session.service())?)
        }
        Api::Disable => {
            let api = ApiSettings { enabled: false, ..access.api };
            let transaction = Transaction { preconditions: Vec::new(), ops: api.ops() };
            let reply = session.service().ask(&Request::TreeApply { transaction })?;
            output.reply(&reply, || "the Cluster API is off".to_owned())
        }
        Api::Status => status(session, output, &access),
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
    access: &Access,
    port: Option<u16>,
    names: &[String],
    more: Vec<TreeOp>,
) -> Result<(), Failure> {
    let names = if names.is_empty() { access.api.names.clone() } else { names.to_vec() };
    check_names(&names)?;
    let api = ApiSettings { enabled: true, port: port.unwrap_or(access.api.port), names };
    // Of two who do this for the first time at once, one makes the authority.
    let (key, name) = (AUTHORITY_KEY.to_owned(), "key".to_owned());
    let first = access.authority.is_none().then_some(Precondition::ValueAbsent { key, name });
    let (preconditions, ops) = (first.into_iter().collect(), [api.ops(), more].concat());
    session.ask(&Request::TreeApply { transaction: Transaction { preconditions, ops } }).map(drop)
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

/// Has the program of the API make an authority for its certificates: cryptography is its business.
fn authority(cluster: &str, given: Option<&Path>) -> Result<Authority, Failure> {
    let program = program(given);
    let failed = |why: String| {
        let what = format!("{} created no certificate: {why}", program.display());
        Failure::new(Exit::Internal, what, "install wolfpack-api of the same release on this node")
    };
    let mut command = Command::new(&program);
    command.arg("authority").arg("--").arg(cluster).stdin(Stdio::null());
    let out = command.output().map_err(|e| failed(e.to_string()))?;
    if !out.status.success() {
        return Err(failed(String::from_utf8_lossy(&out.stderr).trim().to_owned()));
    }
    serde_json::from_slice(&out.stdout).map_err(|e| failed(e.to_string()))
}

/// Has a certificate checked that all nodes are to show.
fn own_certificate(
    certificate: &Path,
    key: &Path,
    given: Option<&Path>,
) -> Result<Authority, Failure> {
    let read = |path: &Path| {
        std::fs::read_to_string(path).map_err(|e| {
            let known = e.kind() == std::io::ErrorKind::NotFound;
            let exit = if known { Exit::Unknown } else { Exit::Invalid };
            Failure::new(exit, format!("cannot read {}: {e}", path.display()), "")
        })
    };
    let own =
        Authority { certificate: read(certificate)?, key: read(key)?, fingerprint: String::new() };
    let program = program(given);
    let mut command = Command::new(&program);
    command.arg("certificate").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let failed = |e: std::io::Error| {
        let what = format!("{} did not check the certificate: {e}", program.display());
        Failure::new(Exit::Internal, what, "install wolfpack-api of the same release on this node")
    };
    let mut child = command.spawn().map_err(failed)?;
    if let Some(mut stdin) = child.stdin.take() {
        serde_json::to_writer(&mut stdin, &own).map_err(|e| failed(e.into()))?;
    }
    let out = child.wait_with_output().map_err(failed)?;
    if !out.status.success() {
        let said = String::from_utf8_lossy(&out.stderr);
        let said = said.trim().trim_start_matches("wolfpack-api: ");
        let what =
            format!("{} and {} cannot be used: {said}", certificate.display(), key.display());
        let advice = "expected a certificate in PEM, then those that vouch for it, and its own key";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    serde_json::from_slice(&out.stdout).map_err(|e| failed(e.into()))
}

fn status(session: &Session, output: &mut Output, access: &Access) -> Result<(), Failure> {
    let port = access.api.port;
    let mut nodes = session.service().status()?.nodes;
    nodes.retain(|node| node.state != NodeState::Evicted);
    let addresses: Vec<String> =
        nodes.iter().map(|node| format!("https://{}:{port}", node.name)).collect();
    let certificate = access.certificate.as_ref().or(access.authority.as_ref());
    let fingerprint = certificate.map(|certificate| &certificate.fingerprint);
    let enabled = access.api.enabled;
    let text = match fingerprint {
        Some(fingerprint) if enabled => format!(
            "The Cluster API is on. Any node answers for the whole cluster:\n  {}\n\
             Its certificate ('wolfpack api certificate') has the SHA-256 fingerprint\n  {fingerprint}\n\
             Programs need a token: 'wolfpack access create NAME --right viewer'",
            addresses.join("\n  ")
        ),
        _ => "The Cluster API is off; 'wolfpack api enable' enables it on all nodes".to_owned(),
    };
    let value = json!({
        "reply": "api", "enabled": enabled, "port": port, "names": access.api.names,
        "addresses": if enabled { addresses } else { Vec::new() }, "sha256": fingerprint,
    });
    output.local(&value, &text)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::access::API_PORT;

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

//! `wolfpack login` and `logout`: run the usual commands against a remote cluster, through its
//! Cluster API.
//!
//! Like ssh, it asks once for confirmation of the server's identity, and remembers it.

use std::fs;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use wolfpack_admin::api::{AddressStatus, Reply, Request};
use wolfpack_admin::remote::{Authorities, Credentials, First, Opening};
use wolfpack_insight::{Service, access, clock};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::remote::{Book, Far, Known, TIMEOUT, dial};
use crate::session::Session;

/// Bytes of a token or password at most.
const SECRET_MAX: usize = 4096;

#[derive(Args, Debug)]
pub(crate) struct Login {
    /// Address of the Cluster API on any node, such as https://a:3344; without it the logins are listed
    url: Option<String>,
    /// What '--cluster' calls it from now on; default: the name of the cluster
    #[arg(long, requires = "url")]
    name: Option<String>,
    /// SHA-256 fingerprint that 'wolfpack api status' shows on a node; without it you are asked
    #[arg(long, value_name = "SHA256", requires = "url")]
    fingerprint: Option<String>,
    /// Authorities that vouch for the cluster's own certificate, so that it can be renewed; default: the system's
    #[arg(long, value_name = "FILE", requires = "url")]
    ca_file: Option<PathBuf>,
    /// File with a token, '-' for standard input; without it you are asked
    #[arg(long, value_name = "FILE", requires = "url", conflicts_with = "user")]
    token_file: Option<PathBuf>,
    /// Log in as this user of the node, with their password, instead of a token
    #[arg(long, value_name = "USER", requires = "url")]
    user: Option<String>,
    /// File with that password, '-' for standard input; without it you are asked
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

fn usage(what: impl Into<String>, advice: &str) -> Failure {
    Failure::new(Exit::Usage, what, advice)
}

/// Carries out `login`.
pub(crate) fn login(session: &Session, output: &mut Output, login: &Login) -> Result<(), Failure> {
    let Some(url) = &login.url else { return list(session, output) };
    let credentials = Credentials::default();
    let authorities = Some(match &login.ca_file {
        Some(file) => Authorities::File(fs::canonicalize(file).map_err(|e| {
            Failure::new(Exit::Unknown, format!("cannot read {}: {e}", file.display()), "")
        })?),
        None => Authorities::System,
    });
    let fingerprint = None;
    let first = First::Nothing;
    let first = Opening { url: url.clone(), fingerprint, authorities, credentials, first };
    let (_, (shown, vouched, _)) = dial(&first, TIMEOUT)?;
    if login.ca_file.is_some() && !vouched {
        let what = format!("the authorities of --ca-file do not vouch for {url}");
        let advice =
            "use a name that its certificate has; the cluster's own authority needs no --ca-file";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    if !vouched || login.fingerprint.is_some() {
        confirm(url, &shown, login.fingerprint.as_deref())?;
    }
    let credentials = credentials_of(login)?;
    let authorities = if vouched { first.authorities } else { None };
    let fingerprint = Some(shown.clone());
    let opening = Opening { fingerprint, authorities, credentials, first: First::LogIn, ..first };
    let (_, (.., logged_in)) = dial(&opening, TIMEOUT)?;
    let unexpected =
        || Failure::new(Exit::Internal, format!("{url} did not say who has logged in"), "");
    let logged_in = logged_in.ok_or_else(unexpected)?;
    let token = logged_in.token.ok_or_else(unexpected)?;
    let user = logged_in.user;
    let ends_ms = logged_in.ends_ms;
    let fingerprint = shown;
    let authorities = opening.authorities;
    let mut known = Known {
        url: url.clone(),
        fingerprint,
        user: user.clone(),
        ends_ms,
        token,
        authorities,
        others: Vec::new(),
    };
    let timeout = session.timeout().max(Duration::from_secs(15));
    let service = Service::behind(Arc::new(Far::to(known.clone())), url, timeout);
    // The login works without them.
    known.others = others(&service, url).unwrap_or_default();
    let name = match &login.name {
        Some(name) => name.clone(),
        None => service
            .summary()?
            .name
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| "cluster".into()),
    };
    let mut book = Book::open()?;
    book.clusters.insert(name.clone(), known);
    book.last = Some(name.clone());
    book.save()?;
    let shown = clean(&name);
    let right = logged_in.right;
    let ends = clock::at(ends_ms.saturating_mul(1000), clock::now_us());
    let next = if session.is_node() {
        format!(
            "This machine has a cluster of its own: add '--cluster {shown}' to commands for the other"
        )
    } else {
        "'wolfpack' on this machine now manages that cluster".to_owned()
    };
    let text = format!(
        "logged in to cluster '{shown}' as {}, {right}, until {ends}\n{next}",
        clean(&user)
    );
    let value = json!({
        "reply": "login", "cluster": name, "url": url, "user": user, "right": right, "ends_ms": ends_ms,
    });
    output.local(&value, &text)
}

/// Whether the other side is the one that is meant.
fn confirm(url: &str, shown: &str, given: Option<&str>) -> Result<(), Failure> {
    if let Some(given) = given {
        let plain = given.replace(':', "").to_ascii_lowercase();
        if plain == shown {
            return Ok(());
        }
        let what = format!("{url} has another fingerprint than the given one:\n  {shown}");
        let advice = "compare it with 'wolfpack api status' on a node";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    if !io::stdin().is_terminal() {
        let what = format!(
            "the cluster at {url} is new here, and nobody can be asked whether it is the right one"
        );
        return Err(usage(what, "add --fingerprint, as 'wolfpack api status' shows it on a node"));
    }
    eprint!(
        "The certificate of {url} has the SHA-256 fingerprint\n  {shown}\n\
         Compare it with the one that 'wolfpack api status' shows on a node. Is it the same? (yes/no) "
    );
    let _ = io::stderr().flush();
    let mut answer = String::new();
    // What cannot be read is no yes.
    let _ = io::stdin().lock().read_line(&mut answer);
    match answer.trim() {
        "yes" | "y" => Ok(()),
        _ => Err(usage("not logged in", "")),
    }
}

fn credentials_of(login: &Login) -> Result<Credentials, Failure> {
    let ask = |what: &str| {
        rpassword::prompt_password(format!("{what}: ")).map_err(|e| {
            let what = format!("cannot ask for the {}: {e}", what.to_lowercase());
            usage(what, "without a terminal, use --token-file")
        })
    };
    if let Some(user) = &login.user {
        let password = match &login.password_file {
            Some(file) => read_secret(file)?.trim_end_matches(['\r', '\n']).to_owned(),
            None => ask("Password")?,
        };
        return Ok(Credentials {
            token: None,
            user: Some(user.clone()),
            password: Some(password.into()),
        });
    }
    let token = match &login.token_file {
        Some(file) => read_secret(file)?,
        None => ask("Token")?,
    };
    let token = token.trim().to_owned();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(usage("this is no token", "'wolfpack access create' on a node shows one"));
    }
    Ok(Credentials { token: Some(token.into()), ..Credentials::default() })
}

pub(crate) fn read_secret(file: &Path) -> Result<String, Failure> {
    let mut text = String::new();
    let most = SECRET_MAX as u64 + 1;
    let read = if file == Path::new("-") {
        io::stdin().lock().take(most).read_line(&mut text)
    } else {
        fs::File::open(file).and_then(|file| file.take(most).read_to_string(&mut text))
    };
    read.map_err(|e| {
        let exit = if e.kind() == io::ErrorKind::NotFound { Exit::Unknown } else { Exit::Invalid };
        Failure::new(exit, format!("cannot read {}: {e}", file.display()), "")
    })?;
    if text.len() > SECRET_MAX {
        let what = format!("{} has more than {SECRET_MAX} bytes", file.display());
        return Err(usage(what, "expected the token or password alone"));
    }
    Ok(text)
}

/// The API of each node, in the network of `url` if it has an address, and else in those of clients.
fn others(service: &Service, url: &str) -> Option<Vec<String>> {
    let port = access::read_public(service).ok()?.api.port;
    let Reply::NetworkDriver(driver) = service.ask(&Request::NetworkDriver).ok()? else {
        return None;
    };
    let urls = |network: &AddressStatus| -> Vec<String> {
        network
            .addresses
            .values()
            .map(|&ip| format!("https://{}", SocketAddr::new(ip, port)))
            .collect()
    };
    let same = driver.networks.iter().map(urls).find(|all| all.iter().any(|one| one == url));
    let mut all = same
        .unwrap_or_else(|| driver.networks.iter().filter(|n| n.clients).flat_map(urls).collect());
    all.retain(|one| one != url);
    Some(all)
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let book = Book::open()?;
    let now_ms = clock::now_us() / 1000;
    let mut table = Table::new(&["CLUSTER", "ADDRESS", "USER", "UNTIL"]);
    for (name, known) in &book.clusters {
        let ends = clock::at(known.ends_ms.saturating_mul(1000), now_ms * 1000);
        let ends = if known.ends_ms > now_ms { ends } else { format!("{ends} (ended)") };
        let is_last = !session.is_node() && book.last.as_ref() == Some(name);
        let shown = if is_last { format!("{name} (used)") } else { name.clone() };
        table.row(&[&shown, &known.url, &known.user, &ends]);
    }
    let text = match book.clusters.len() {
        0 => "there are no logins; 'wolfpack login https://NODE:3344' adds one".to_owned(),
        _ => table.render(0),
    };
    let one = |(name, known): (&String, &Known)| {
        let Known { url, user, ends_ms, .. } = known;
        json!({ "cluster": name, "url": url, "user": user, "ends_ms": ends_ms })
    };
    let logins: Vec<_> = book.clusters.iter().map(one).collect();
    output.local(&json!({ "reply": "logins", "logins": logins, "last": book.last }), &text)
}

/// Carries out `logout`.
pub(crate) fn logout(output: &mut Output, name: Option<&str>) -> Result<(), Failure> {
    let mut book = Book::open()?;
    let Some(name) = name.map(ToOwned::to_owned).or_else(|| book.last.clone()) else {
        return Err(Failure::new(Exit::Unknown, "there are no logins", ""));
    };
    let Some(known) = book.clusters.remove(&name) else {
        let what = format!("there is no login to a cluster '{}'", name.escape_debug());
        return Err(Failure::new(Exit::Unknown, what, "'wolfpack login' lists all logins"));
    };
    if book.last.as_ref() == Some(&name) {
        book.last = None;
    }
    book.save()?;
    // A token ends by 'access revoke', a session with this; or by itself soon.
    if let Err(e) = known.reach(First::LogOut, TIMEOUT) {
        output.progress(&format!("note: the cluster was not told: {e}"));
    }
    let text = format!("logged out of cluster '{}'", clean(&name));
    output.local(&json!({ "reply": "logout", "cluster": name }), &text)
}

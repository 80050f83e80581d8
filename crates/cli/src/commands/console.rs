//! `wolfpack console`: prints a one-time link that opens the console in a browser.

use std::net::IpAddr;

use clap::Args;
use serde_json::json;
use wolfpack_admin::api::{Reason, Reply, Request};
use wolfpack_client::ClientError;
use wolfpack_insight::access;
use wolfpack_types::caller::Right;

use crate::commands::access::right;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

#[derive(Args, Debug)]
pub(crate) struct Console {
    /// What the link lets its user do: viewer, operator or administrator
    #[arg(long, default_value = "administrator", value_parser = right)]
    right: Right,
    /// Name or address of the node in the link; default: the first name given to 'wolfpack api enable', else this node's
    #[arg(long, value_name = "NAME", value_parser = in_link)]
    host: Option<String>,
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, wanted: &Console) -> Result<(), Failure> {
    let access = access::read_public(&session.service()).map_err(explained)?;
    if !access.api.enabled {
        let what = "the console is part of the Cluster API, which is off";
        return Err(Failure::new(
            Exit::Invalid,
            what,
            "'wolfpack api enable' enables it on all nodes",
        ));
    }
    let own = session.service().status()?.node;
    let host = wanted.host.clone().or_else(|| access.api.names.first().cloned()).unwrap_or(own);
    let user = ["SUDO_USER", "LOGNAME", "USER"].iter().find_map(|name| std::env::var(name).ok());
    let request =
        Request::AccessLink { user: user.unwrap_or_else(|| "root".into()), right: wanted.right };
    let Reply::Link { code } = session.service().ask(&request).map_err(explained)? else {
        return Err(Failure::new(Exit::Internal, "the service has made no link", ""));
    };
    let link = format!("https://{host}:{}/console#login={}", access.api.port, code.expose());
    let text = format!(
        "Open this link within 5 minutes; it works once, with the right {}:\n\n  {link}\n\n\
         If your browser does not find '{host}', add '--host ADDRESS' with an address of this node.\n\
         It warns until it trusts the certificate of 'wolfpack api certificate'.",
        wanted.right
    );
    output.local(&json!({ "reply": "console", "link": link, "right": wanted.right }), &text)
}

/// A name or address as links have it.
fn in_link(host: &str) -> Result<String, String> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(if address.is_ipv6() { format!("[{address}]") } else { address.to_string() });
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let good = !host.is_empty() && host.chars().all(plain);
    good.then(|| host.to_owned()).ok_or_else(|| {
        "expected a name such as a.example.com, or an address, without a port".to_owned()
    })
}

/// Who may not make links can log in all the same.
fn explained(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(refusal) if refusal.reason == Some(Reason::Forbidden) => {
            let advice = "ask an administrator for a link ('wolfpack console --right operator'), or open \
                          the console of a node and log in with your password";
            Failure::new(Exit::Invalid, refusal.what, advice)
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_has_a_name_or_an_address() {
        for (host, shown) in [
            ("a.example.com", "a.example.com"),
            ("10.0.0.1", "10.0.0.1"),
            ("fd77::1", "[fd77::1]"),
            ("[fd77::1]", "[fd77::1]"),
        ] {
            assert_eq!(in_link(host).unwrap(), shown);
        }
        for bad in ["", "a b", "a:3344", "https://a", "a/b"] {
            assert!(in_link(bad).is_err(), "{bad}");
        }
    }
}

//! DNS names: resolved with `dig` and changed with `nsupdate` (RFC 2136). `nsupdate` finds the zone
//! and signs with a key from a file, so no secret appears in a command line, the ledger or this
//! process.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use wolfpack_resource::kind::Fault;
use wolfpack_supervision::storage::tool;

const PACKAGE: &str = "bind9-dnsutils";

/// Where a zone is asked for and changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Zone<'a> {
    /// None: as the machine's resolver and the zone's SOA record say.
    pub(crate) server: Option<SocketAddr>,
    pub(crate) key_file: Option<&'a Path>,
    pub(crate) ttl_s: u32,
}

/// What became of a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Made,
    /// The server was there and does not want it.
    Refused(String),
    /// Nobody has answered.
    Unanswered(String),
}

type GoOn<'a> = &'a dyn Fn() -> Result<(), Fault>;

impl Zone<'_> {
    /// The addresses of a name; none if no server answers.
    ///
    /// # Errors
    /// There is no `dig`, or `go_on` has refused.
    pub(crate) fn addresses(
        &self,
        name: &str,
        go_on: GoOn<'_>,
    ) -> Result<Option<BTreeSet<IpAddr>>, Fault> {
        let mut all = BTreeSet::new();
        for kind in ["A", "AAAA"] {
            let Some(words) = self.ask(&[name, kind], go_on)? else { return Ok(None) };
            // Aliases are said too.
            all.extend(words.lines().filter_map(|line| line.trim().parse::<IpAddr>().ok()));
        }
        Ok(Some(all))
    }

    /// Whether an address leads back to a name.
    ///
    /// # Errors
    /// As [`Self::addresses`].
    pub(crate) fn leads_back(
        &self,
        ip: IpAddr,
        name: &str,
        go_on: GoOn<'_>,
    ) -> Result<bool, Fault> {
        let words = self.ask(&["-x", &ip.to_string()], go_on)?.unwrap_or_default();
        Ok(words.lines().any(|l| l.trim().trim_end_matches('.').eq_ignore_ascii_case(name)))
    }

    fn ask(&self, question: &[&str], go_on: GoOn<'_>) -> Result<Option<String>, Fault> {
        let place = self.server.map(|s| (format!("@{}", s.ip()), s.port().to_string()));
        // Without the root's ~/.digrc.
        let mut args = vec!["-r"];
        if let Some((server, port)) = &place {
            args.extend([server, "-p", port]);
        }
        args.extend(["+short", "+time=2", "+tries=2"]);
        args.extend(question);
        let outcome = tool::run("dig", PACKAGE, &args, go_on)?;
        Ok((outcome.status == Some(0)).then_some(outcome.words))
    }

    /// Makes a name mean these addresses and no others.
    ///
    /// # Errors
    /// There is no `nsupdate`, the key file is not fit, or `go_on` has refused.
    pub(crate) fn set(&self, name: &str, all: &[IpAddr], go_on: GoOn<'_>) -> Result<Change, Fault> {
        let mut lines = no_alias(&format!("{name}."));
        let _ = write!(lines, "update delete {name}. A\nupdate delete {name}. AAAA\n");
        for ip in all {
            let kind = if ip.is_ipv4() { "A" } else { "AAAA" };
            let _ = writeln!(lines, "update add {name}. {} {kind} {ip}", self.ttl_s);
        }
        self.change(&lines, go_on)
    }

    /// Makes an address lead back to a name and no other.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub(crate) fn set_back(
        &self,
        ip: IpAddr,
        name: &str,
        go_on: GoOn<'_>,
    ) -> Result<Change, Fault> {
        let ttl_s = self.ttl_s;
        let back = backwards(ip);
        let mut lines = no_alias(&back);
        let _ = write!(lines, "update delete {back} PTR\nupdate add {back} {ttl_s} PTR {name}.\n");
        self.change(&lines, go_on)
    }

    /// Takes these addresses from a name, and no others.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub(crate) fn remove(
        &self,
        name: &str,
        all: &[IpAddr],
        go_on: GoOn<'_>,
    ) -> Result<Change, Fault> {
        let mut lines = String::new();
        for ip in all {
            let kind = if ip.is_ipv4() { "A" } else { "AAAA" };
            let _ = writeln!(lines, "update delete {name}. {kind} {ip}");
        }
        self.change(&lines, go_on)
    }

    /// An address no longer leads back to this name.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub(crate) fn remove_back(
        &self,
        ip: IpAddr,
        name: &str,
        go_on: GoOn<'_>,
    ) -> Result<Change, Fault> {
        self.change(&format!("update delete {} PTR {name}.\n", backwards(ip)), go_on)
    }

    fn change(&self, lines: &str, go_on: GoOn<'_>) -> Result<Change, Fault> {
        let server = self.server.map(|s| format!("server {} {}\n", s.ip(), s.port()));
        let input = format!("{}{lines}send\n", server.unwrap_or_default());
        let mut args = vec!["-t", "6", "-u", "2", "-r", "2"];
        if let Some(file) = self.key_file {
            args.extend(["-k", usable(file)?]);
        }
        let outcome = tool::run_with("nsupdate", PACKAGE, &args, &input, go_on)?;
        // It would go on without; its words have the secret.
        if outcome.words.contains("could not create key")
            || outcome.words.contains("could not read key")
        {
            return Err("nsupdate cannot read the key file; tsig-keygen creates one".into());
        }
        Ok(match outcome.status {
            Some(0) => Change::Made,
            // The condition of `no_alias`.
            _ if outcome.words.contains("YXRRSET") => Change::Refused(
                "DNS has an alias (CNAME) of this name, which an update cannot replace: delete it \
                 first"
                    .into(),
            ),
            // An answer of the server, by its name: REFUSED, NOTAUTH(BADKEY).
            _ if outcome.words.contains("update failed") => Change::Refused(outcome.line()),
            _ => Change::Unanswered(outcome.line()),
        })
    }
}

/// The condition that a name is no alias. Beside a CNAME servers ignore what is added, and answer that all
/// went well (RFC 2136, 3.4.2.2).
fn no_alias(name: &str) -> String {
    format!("prereq nxrrset {name} CNAME\n")
}

/// A key that anybody can read signs for anybody.
fn usable(file: &Path) -> Result<&str, Fault> {
    let shown = file.display();
    let meta = fs::metadata(file)
        .map_err(|e| Fault::of(&e).while_doing(format_args!("the key file {shown}")))?;
    if !meta.is_file() || meta.permissions().mode() & 0o007 != 0 {
        return Err(Fault(format!(
            "the key file {shown} is not a regular file, or other users can access it (chmod 600)"
        )));
    }
    file.to_str().ok_or_else(|| Fault(format!("the key file {shown} has an invalid name")))
}

/// The name under which an address is looked up.
fn backwards(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa.")
        }
        IpAddr::V6(ip) => {
            let mut name = String::new();
            for byte in ip.octets().iter().rev() {
                let _ = write!(name, "{:x}.{:x}.", byte & 15, byte >> 4);
            }
            name + "ip6.arpa."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_looked_up_backwards() {
        assert_eq!(backwards([10, 77, 0, 50].into()), "50.0.77.10.in-addr.arpa.");
        let v6 = backwards("2001:db8::5".parse().unwrap());
        assert!(v6.starts_with("5.0.0.0.") && v6.ends_with(".8.b.d.0.1.0.0.2.ip6.arpa."), "{v6}");
    }

    #[test]
    fn a_key_that_everybody_can_read_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        assert!(usable(&key).unwrap_err().0.contains("No such file"));
        fs::write(&key, "key").unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(usable(&key).unwrap_err().0.contains("chmod 600"));
        fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(usable(&key).is_ok());
    }
}

//! The certificates of the Cluster API. This program has no TLS, so `wolfpack-api` makes and checks them.

use std::path::Path;

use wolfpack_admin::access::{
    AUTHORITY_KEY, Access, ApiSettings, Authority, CERTIFICATE_KEY, CLUSTER_ADDRESS, Scope,
};
use wolfpack_admin::api::{ClusterStatus, NodeState, Reply, Request};
use wolfpack_host::Program;
use wolfpack_insight::access;
use wolfpack_types::tree::TreeOp;

use crate::exit::{Exit, Failure};
use crate::session::Session;
use crate::setup::machine;

/// Makes changes of certificates.
pub(super) struct Certificates<'a> {
    pub(super) session: &'a Session,
    pub(super) status: &'a ClusterStatus,
    pub(super) program: &'a Path,
}

impl Certificates<'_> {
    pub(super) fn new_authority(&self, api: &ApiSettings) -> Result<Vec<TreeOp>, Failure> {
        let scope = Some(self.widened(Scope::default(), &self.needed(api)?)?);
        Ok(self.authority(&Authority { scope, ..Authority::default() })?.ops(AUTHORITY_KEY))
    }

    /// A wider scope for the present authority, if it lacks a name or address.
    pub(super) fn wider_authority(
        &self,
        access: &Access,
        api: &ApiSettings,
    ) -> Result<Vec<TreeOp>, Failure> {
        let Some(scope) = access.authority.as_ref().and_then(|a| a.scope.clone()) else {
            return Ok(Vec::new());
        };
        let needed = self.needed(api)?;
        let mut with = scope.clone();
        needed.iter().for_each(|one| with.add(one));
        // The key does not leave the nodes. `status` says what is missing.
        if with == scope || self.session.is_afar() {
            return Ok(Vec::new());
        }
        let present =
            access::read_with_keys(&self.session.service())?.authority.unwrap_or_default();
        let scope = Some(self.widened(scope, &needed)?);
        Ok(self.authority(&Authority { scope, ..present })?.public_ops(AUTHORITY_KEY))
    }

    /// The names and addresses under which clients are meant to reach the API.
    fn needed(&self, api: &ApiSettings) -> Result<Vec<String>, Failure> {
        let mut all: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(Into::into).into();
        all.extend(self.nodes().map(str::to_owned).chain(api.names.iter().cloned()));
        all.extend(
            api.listen.iter().filter(|one| one.parse::<std::net::IpAddr>().is_ok()).cloned(),
        );
        if let Reply::NetworkDriver(driver) = self.session.ask(&Request::NetworkDriver)? {
            all.extend(
                driver.networks.iter().flat_map(|n| n.addresses.values().map(ToString::to_string)),
            );
        }
        let own = self.status.resources.iter().filter(|r| r.name == CLUSTER_ADDRESS);
        all.extend(
            own.filter_map(|r| Some(r.properties.get("address")?.split('/').next()?.to_owned())),
        );
        Ok(all)
    }

    /// Also has this machine's networks and DNS domain, so that later nodes and addresses seldom need another scope.
    fn widened(&self, mut scope: Scope, needed: &[String]) -> Result<Scope, Failure> {
        for interface in machine::usual_interfaces()? {
            scope.add(&format!("{}/{}", interface.address, interface.prefix));
        }
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let domain = host.trim().split_once('.').map(|(_, domain)| domain);
        let full = self.nodes().filter_map(|node| Some(format!("{node}.{}", domain?)));
        let more = full.chain([host.trim().to_owned()]).filter(|name| super::is_dns_name(name));
        more.chain(needed.iter().cloned()).for_each(|one| scope.add(&one));
        Ok(scope)
    }

    fn nodes(&self) -> impl Iterator<Item = &str> {
        self.status.nodes.iter().filter(|n| n.state != NodeState::Evicted).map(|n| n.name.as_str())
    }

    fn authority(&self, wanted: &Authority) -> Result<Authority, Failure> {
        let cluster = self.status.name.as_deref().unwrap_or_default();
        self.filter(&["authority", "--", cluster], wanted)?.map_err(|why| {
            Failure::new(Exit::Internal, format!("no certificate was created: {why}"), "")
        })
    }

    /// An administrator's own certificate, after a check.
    pub(super) fn own(&self, certificate: &Path, key: &Path) -> Result<Vec<TreeOp>, Failure> {
        let read = |path: &Path| {
            std::fs::read_to_string(path).map_err(|e| {
                let known = e.kind() == std::io::ErrorKind::NotFound;
                let exit = if known { Exit::Unknown } else { Exit::Invalid };
                Failure::new(exit, format!("cannot read {}: {e}", path.display()), "")
            })
        };
        let own = Authority {
            certificate: read(certificate)?,
            key: read(key)?.into(),
            ..Authority::default()
        };
        let checked = self.filter(&["certificate"], &own)?.map_err(|why| {
            let what = format!("{} and {} cannot be used: {why}", certificate.display(), key.display());
            let advice = "expected a valid certificate in PEM, then those that vouch for it, and its own key";
            Failure::new(Exit::Invalid, what, advice)
        })?;
        Ok(checked.ops(CERTIFICATE_KEY))
    }

    /// The inner error is the program's refusal.
    fn filter(
        &self,
        arguments: &[&str],
        input: &Authority,
    ) -> Result<Result<Authority, String>, Failure> {
        let run = || -> std::io::Result<_> {
            let input = serde_json::to_vec(input)?;
            let output = Program::new(self.program).args(arguments).input(input).output()?;
            if output.is_success() {
                return Ok(Ok(serde_json::from_str(&output.stdout)?));
            }
            Ok(Err(output.stderr.trim().trim_start_matches("wolfpack-api: ").to_owned()))
        };
        run().map_err(|e| {
            let what = format!("{} did not run: {e}", self.program.display());
            Failure::new(
                Exit::Internal,
                what,
                "install wolfpack-api of the same release on this node",
            )
        })
    }
}

//! The certificates of this node: an administrator's own, or one from the cluster's authority for each name and address
//! that a client asks for. Those exist only in memory, and are renewed long before they expire.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose, SanType,
    date_time_ymd,
};
use sha2::{Digest, Sha256};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::version::TLS13;
use wolfpack_admin::access::Authority;
use wolfpack_host::lock;
use wolfpack_types::tree::Bytes;

use crate::authority::{issuer, named};

/// How long a certificate of a node is valid, and after how long it is made anew.
const VALID: Duration = Duration::from_secs(90 * 86_400);
const RENEWED: Duration = Duration::from_secs(30 * 86_400);
/// Clocks of clients may be behind.
const SINCE: Duration = Duration::from_secs(86_400);
/// Certificates at a time. (Addresses move: those of groups too.)
const MADE_MAX: usize = 256;

/// What cannot be done with certificates, in words.
#[derive(Debug)]
pub(crate) struct TlsError(pub(crate) String);

impl std::fmt::Display for TlsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<tokio_rustls::rustls::Error> for TlsError {
    fn from(error: tokio_rustls::rustls::Error) -> Self {
        Self(error.to_string())
    }
}

/// What people compare.
pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    Bytes(Sha256::digest(certificate).to_vec()).to_string()
}

/// The cryptography of the connections.
#[expect(deprecated, reason = "the other one is built from half a million lines of C")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// What the certificates of this node are made from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Basis {
    /// Of the cluster.
    pub(crate) cluster: String,
    pub(crate) authority: Authority,
    /// In the place of those that the authority would make.
    pub(crate) own: Option<Authority>,
    /// DNS names of this node, and of the API as a whole.
    pub(crate) names: Vec<String>,
}

/// By the address that a client has reached and the name that it has asked for.
type Made = HashMap<(IpAddr, Option<String>), (SystemTime, Arc<ServerConfig>)>;

#[derive(Debug)]
pub(crate) struct Certificates(Mutex<(Basis, Made)>);

impl Certificates {
    pub(crate) fn new(basis: Basis) -> Self {
        Self(Mutex::new((basis, Made::new())))
    }

    /// Makes others from the next connection on.
    pub(crate) fn change(&self, basis: Basis) {
        let mut now = lock(&self.0);
        if now.0 != basis {
            *now = (basis, Made::new());
        }
    }

    /// What answers a client that has reached this address, and asks for this name.
    ///
    /// # Errors
    /// The authority, or a name, is not valid.
    pub(crate) fn config(
        &self,
        address: IpAddr,
        name: Option<&str>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let address = address.to_canonical();
        let now = SystemTime::now();
        let mut all = lock(&self.0);
        let (basis, made) = &mut *all;
        let name =
            name.and_then(|name| basis.names.iter().find(|own| own.eq_ignore_ascii_case(name)));
        let place = (address, name.cloned());
        // By the wall clock, as its dates are: one that was made while the clock was wrong is replaced.
        if let Some((since, config)) = made.get(&place)
            && now.duration_since(*since).is_ok_and(|age| age < RENEWED)
        {
            return Ok(Arc::clone(config));
        }
        if made.len() >= MADE_MAX {
            made.clear();
        }
        let identity = match &basis.own {
            Some(own) => identity(own)?,
            None => basis.issue(address, name, now)?,
        };
        let config = Arc::new(server_config(identity)?);
        made.insert(place, (now, Arc::clone(&config)));
        Ok(config)
    }
}

impl Basis {
    /// The names and the address for a certificate. One that is outside the scope that a client knows would spoil all
    /// of it, so it has only what that client has asked for.
    fn subjects(&self, address: IpAddr, name: Option<&String>) -> (Vec<String>, Option<IpAddr>) {
        let Some(scope) = &self.authority.scope else { return (self.names.clone(), Some(address)) };
        match name.filter(|name| scope.has_name(name)) {
            Some(name) => (vec![name.clone()], None),
            None => (vec!["localhost".into()], scope.has_address(address).then_some(address)),
        }
    }

    fn issue(
        &self,
        address: IpAddr,
        name: Option<&String>,
        now: SystemTime,
    ) -> Result<Identity, TlsError> {
        let issuer =
            Issuer::new(issuer(&self.cluster)?, KeyPair::from_pem(self.authority.key.expose())?);
        let (names, address) = self.subjects(address, name);
        let subject = named(names.first().map_or("wolfpack", |name| name));
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = subject;
        let own = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let addresses = own.into_iter().chain(address.filter(|address| !own.contains(address)));
        params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + now.saturating_sub(SINCE);
        params.not_after = epoch + (now + VALID);
        let key = KeyPair::generate()?;
        let mut chain = vec![params.signed_by(&key, &issuer)?.der().clone()];
        // A login finds the certificate whose fingerprint it knows; a new one is told the last.
        for pem in self.authority.earlier.iter().chain([&self.authority.certificate]) {
            let authority = CertificateDer::from_pem_slice(pem.as_bytes());
            chain.push(
                authority
                    .map_err(|e| TlsError(format!("the certificate of the authority: {e}")))?,
            );
        }
        Ok((chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}

/// A certificate with those that vouch for it, and its key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

pub(crate) fn identity(own: &Authority) -> Result<Identity, TlsError> {
    let wrong = |what: &str, e: &dyn std::fmt::Display| TlsError(format!("{what}: {e}"));
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(own.certificate.as_bytes()).collect();
    let chain = chain.map_err(|e| wrong("the certificate", &e))?;
    let key = PrivateKeyDer::from_pem_slice(own.key.expose().as_bytes());
    Ok((chain, key.map_err(|e| wrong("the key", &e))?))
}

pub(crate) fn server_config((chain, key): Identity) -> Result<ServerConfig, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

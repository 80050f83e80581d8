//! Certificates: the cluster's certificate authority, stored in its database, and a certificate
//! issued by it for each address of this node. Node certificates exist only in memory and are
//! renewed long before they expire.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use sha2::{Digest, Sha256};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::version::TLS13;
use wolfpack_os::lock;
use wolfpack_types::access::Authority;
use wolfpack_types::tree::Bytes;

/// What the name of a cluster's authority begins with.
pub(crate) const AUTHORITY: &str = "Wolfpack cluster ";
/// How long a certificate of a node is valid, and after how long it is made anew.
const VALID: Duration = Duration::from_secs(90 * 86_400);
const RENEWED: Duration = Duration::from_secs(30 * 86_400);
/// Clocks of clients may be behind.
const SINCE: Duration = Duration::from_secs(86_400);
/// Addresses of this node that have a certificate at a time. (They move: those of groups too.)
const ADDRESSES_MAX: usize = 64;

/// What cannot be done with certificates, in words.
#[derive(Debug)]
pub(crate) struct TlsError(String);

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

/// What every certificate of the authority says of its issuer: the same for the same cluster, whoever signs.
fn issuer(cluster: &str) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new([])?;
    params.distinguished_name = named(&format!("{AUTHORITY}{cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // Whoever trusts it does so by its fingerprint, and would have to again.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2099, 1, 1);
    Ok(params)
}

fn named(name: &str) -> DistinguishedName {
    let mut all = DistinguishedName::new();
    all.push(DnType::CommonName, name);
    all
}

/// Makes an authority for a cluster.
///
/// # Errors
/// The cluster's name cannot stand in a certificate.
pub(crate) fn authority(cluster: &str) -> Result<Authority, TlsError> {
    let key = KeyPair::generate()?;
    let certificate = issuer(cluster)?.self_signed(&key)?;
    let fingerprint = fingerprint(certificate.der());
    Ok(Authority { certificate: certificate.pem(), key: key.serialize_pem(), fingerprint })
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

type Made = HashMap<IpAddr, (Instant, Arc<ServerConfig>)>;

/// The certificates of this node, by the address that a client has reached.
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

    /// What answers a client that has reached this address.
    ///
    /// # Errors
    /// The authority, or a name, is not valid.
    pub(crate) fn acceptor(&self, address: IpAddr, now: Instant) -> Result<TlsAcceptor, TlsError> {
        let address = address.to_canonical();
        let mut all = lock(&self.0);
        let (basis, made) = &mut *all;
        if let Some((since, config)) = made.get(&address)
            && now.saturating_duration_since(*since) < RENEWED
        {
            return Ok(Arc::clone(config).into());
        }
        if made.len() >= ADDRESSES_MAX {
            made.clear();
        }
        let config = Arc::new(basis.make(address)?);
        made.insert(address, (now, Arc::clone(&config)));
        Ok(config.into())
    }
}

impl Basis {
    fn make(&self, address: IpAddr) -> Result<ServerConfig, TlsError> {
        let (chain, key) = match &self.own {
            Some(own) => read(own)?,
            None => self.issue(address)?,
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    fn issue(&self, address: IpAddr) -> Result<Identity, TlsError> {
        let issuer = Issuer::new(issuer(&self.cluster)?, KeyPair::from_pem(&self.authority.key)?);
        let mut params = CertificateParams::new(self.names.clone())?;
        params.distinguished_name = named(self.names.first().map_or("wolfpack", |name| name));
        let own = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let addresses = own.into_iter().chain((!own.contains(&address)).then_some(address));
        params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + now.saturating_sub(SINCE);
        params.not_after = epoch + (now + VALID);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &issuer)?;
        // With the authority: who comes for the first time is told its fingerprint, and asked whether it is right.
        let authority = CertificateDer::from_pem_slice(self.authority.certificate.as_bytes())
            .map_err(|e| TlsError(format!("the certificate of the authority: {e}")))?;
        let chain = vec![certificate.der().clone(), authority];
        Ok((chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}

/// A certificate with those that vouch for it, and its key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn read(own: &Authority) -> Result<Identity, TlsError> {
    let wrong = |what: &str, e: &dyn std::fmt::Display| TlsError(format!("{what}: {e}"));
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(own.certificate.as_bytes()).collect();
    let chain = chain.map_err(|e| wrong("the certificate", &e))?;
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes());
    Ok((chain, key.map_err(|e| wrong("the key", &e))?))
}

/// Whether a certificate of the administrator's own can be used; with its fingerprint then.
pub(crate) fn check(own: Authority) -> Result<Authority, TlsError> {
    let (chain, key) = read(&own)?;
    let first = chain.first().ok_or_else(|| TlsError("the file has no certificate".into()))?;
    let fingerprint = fingerprint(first);
    ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Authority { fingerprint, ..own })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_needs_its_own_key() {
        let (one, other) = (authority("one").unwrap(), authority("other").unwrap());
        assert_eq!(check(one.clone()).unwrap(), one);
        let mixed = Authority { key: other.key, ..one.clone() };
        let empty = Authority { certificate: String::new(), ..one.clone() };
        let broken = Authority { certificate: one.certificate[..200].to_owned(), ..one };
        for wrong in [mixed, empty, broken] {
            assert!(!check(wrong).unwrap_err().to_string().is_empty());
        }
    }
}

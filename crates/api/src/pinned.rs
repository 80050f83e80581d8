//! Decides whether `wolfpack login` has reached the cluster that it means.
//!
//! A cluster is known by the fingerprint of its certificate authority, as ssh knows a host. All its nodes are trusted
//! equally, under whatever name they are reached. An administrator's own certificate is known by its own fingerprint,
//! or by authorities that vouch for it under the name that was typed, so that it can be renewed.

use std::sync::{Arc, Mutex};

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use wolfpack_admin::remote::Authorities;
use wolfpack_host::lock;

use crate::authority::AUTHORITY;
use crate::tls::{fingerprint, provider};

/// What the other side has shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) fingerprint: String,
    /// The authorities vouch for it.
    pub(crate) vouched: bool,
}

/// Trusts one cluster; or, at first contact, whichever it meets.
#[derive(Debug)]
pub(crate) struct Pinned {
    pub(crate) expected: Option<String>,
    pub(crate) authorities: Option<Authorities>,
    pub(crate) seen: Arc<Mutex<Seen>>,
}

impl Pinned {
    pub(crate) fn config(self) -> Result<Arc<ClientConfig>, Error> {
        let config = ClientConfig::builder_with_provider(provider());
        let config = config.with_protocol_versions(&[&TLS13])?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(self));
        Ok(Arc::new(config.with_no_client_auth()))
    }

    fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.authorities {
            Some(Authorities::System) => rustls_native_certs::load_native_certs().certs,
            Some(Authorities::File(path)) => {
                CertificateDer::pem_file_iter(path).into_iter().flatten().flatten().collect()
            }
            None => Vec::new(),
        });
        roots
    }
}

/// Whether it is the authority of a cluster of ours. (Who else says so has another fingerprint.)
fn is_of_cluster(certificate: &CertificateDer<'_>) -> bool {
    certificate.windows(AUTHORITY.len()).any(|part| part == AUTHORITY.as_bytes())
}

fn verifier(roots: RootCertStore) -> Result<Arc<WebPkiServerVerifier>, Error> {
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
    verifier.build().map_err(|e| Error::General(e.to_string()))
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        node: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_expected = |one: &&CertificateDer<'_>| Some(fingerprint(one)) == self.expected;
        let authority = others.iter().find(is_expected).or_else(|| others.last());
        let authority = authority.filter(|authority| is_of_cluster(authority));
        let shown = authority.unwrap_or(node);
        let vouched = authority.is_none()
            && !is_expected(&shown)
            && verifier(self.roots())
                .and_then(|v| v.verify_server_cert(node, others, name, ocsp, now))
                .is_ok();
        *lock(&self.seen) = Seen { fingerprint: fingerprint(shown), vouched };
        if self.expected.is_some() && !is_expected(&shown) && !vouched {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let Some(authority) = authority else { return Ok(ServerCertVerified::assertion()) };
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        // Names do not matter here, and the authority may have got more of them since the login.
        roots.roots.iter_mut().for_each(|root| root.name_constraints = None);
        match verifier(roots)?.verify_server_cert(node, &[], name, ocsp, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, &algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

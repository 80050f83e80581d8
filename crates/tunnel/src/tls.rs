//! TLS between nodes. Each side makes a key of its own, and trusts only certificates that the other
//! has put into the cluster database.

use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
use wolfpack_types::secrets::Secret;

/// In every certificate. Released nodes expect this one.
pub const NAME: &str = "guest";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub certificate: String,
    key: Secret,
}

impl Identity {
    /// # Errors
    /// The system has no randomness.
    pub fn new() -> Result<Self> {
        let made = rcgen::generate_simple_self_signed([NAME.into()])?;
        Ok(Self { certificate: made.cert.pem(), key: made.signing_key.serialize_pem().into() })
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>> {
        Ok(vec![decode(&self.certificate)?])
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>> {
        Ok(PrivateKeyDer::from_pem_slice(self.key.expose().as_bytes())?)
    }

    /// # Errors
    /// There is no client's certificate, or one is damaged.
    pub fn server(&self, clients: &[impl AsRef<str>]) -> Result<Arc<ServerConfig>> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(trust(clients)?, provider()).build()?;
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier);
        Ok(Arc::new(config.with_single_cert(self.chain()?, self.key()?)?))
    }

    /// # Errors
    /// The server's certificate is damaged.
    pub fn client(&self, server: &str) -> Result<Arc<ClientConfig>> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(trust(&[server])?);
        Ok(Arc::new(config.with_client_auth_cert(self.chain()?, self.key()?)?))
    }
}

#[expect(deprecated, reason = "the other one is built from half a million lines of C")]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = tokio_rustls::rustls::crypto::ring::default_provider();
    // Virtual processors often hide the instructions for AES, without which ChaCha20 is the quicker cipher.
    if !aes::hardware_accelerated() {
        let chacha = CipherSuite::TLS13_CHACHA20_POLY1305_SHA256;
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != chacha);
    }
    Arc::new(provider)
}

pub(crate) fn decode(certificate: &str) -> Result<CertificateDer<'static>> {
    Ok(CertificateDer::from_pem_slice(certificate.as_bytes())?)
}

fn trust(certificates: &[impl AsRef<str>]) -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(decode(certificate.as_ref())?)?;
    }
    Ok(Arc::new(roots))
}

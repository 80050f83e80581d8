//! `wolfpack-probe`: one health check of a port or a URL, which is in `WOLFPACK_CHECK`. It prints why
//! the check fails. A resource monitor starts it, and ends it if it takes too long.
//!
//! With `WOLFPACK_LATE_MS` the check is lenient: a server that answers later, or with an error, is only unwell.
//! With `WOLFPACK_DATES`, which drills set, a certificate that is out of date fails it.

#![forbid(unsafe_code)]

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rustls::CertificateError;
use rustls::crypto::CryptoProvider;
use ureq::tls::{RootCerts, TlsConfig};

fn main() -> ExitCode {
    match check() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn check() -> Result<(), String> {
    let target = std::env::var("WOLFPACK_CHECK")
        .map_err(|_| "usage: WOLFPACK_CHECK=tcp:[ADDRESS:]PORT|URL wolfpack-probe")?;
    wolfpack_host::drop_root().map_err(|e| format!("cannot give up root: {e}"))?;
    match target.strip_prefix("tcp:") {
        Some(port) if let Ok(port) = port.parse() => local_port(port),
        Some(place) => TcpStream::connect(place).map(drop).map_err(|e| format!("{place}: {e}")),
        None => get(&target),
    }
}

/// An application may listen on its group's address alone. All addresses are tried at once, because
/// one that a packet filter silences would use up the time.
fn local_port(port: u16) -> Result<(), String> {
    let interfaces =
        nix::ifaddrs::getifaddrs().map_err(|e| format!("cannot list the addresses: {e}"))?;
    let addresses = interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v6 = address.as_sockaddr_in6().map(|a| a.ip()).filter(|ip| !ip.is_unicast_link_local());
        address.as_sockaddr_in().map(|a| IpAddr::from(a.ip())).or_else(|| v6.map(IpAddr::from))
    });
    let (done, results) = mpsc::channel();
    for address in addresses {
        let done = done.clone();
        thread::spawn(move || {
            done.send(TcpStream::connect(SocketAddr::new(address, port)).is_ok())
        });
        // Loopback comes first, and mostly answers: the server then sees one connection.
        if results.recv_timeout(Duration::from_millis(10)) == Ok(true) {
            return Ok(());
        }
    }
    drop(done);
    if results.iter().any(|connected| connected) {
        Ok(())
    } else {
        Err(format!("nothing on this node accepts connections on port {port}"))
    }
}

/// The certificate is not checked: it is rarely made for this address, and no restart renews it.
fn get(url: &str) -> Result<(), String> {
    #[expect(deprecated, reason = "the other one is built from half a million lines of C")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    if std::env::var_os("WOLFPACK_DATES").is_some() {
        check_dates(url, &provider)?;
    }
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(provider)
        .disable_verification(true);
    let config = ureq::Agent::config_builder().tls_config(tls.build()).max_redirects(0).proxy(None);
    let late = std::env::var("WOLFPACK_LATE_MS")
        .ok()
        .and_then(|ms| ms.parse().ok())
        .map(Duration::from_millis);
    let agent = config.user_agent("wolfpack-probe").timeout_recv_response(late).build().new_agent();
    let answer = agent.get(url).call();
    let lives = late.is_some()
        && match &answer {
            Err(ureq::Error::StatusCode(_)) => true,
            Err(ureq::Error::Io(e)) if e.kind() == ErrorKind::ConnectionRefused => false,
            Err(_) => answers_itself(url).is_some(),
            Ok(_) => false,
        };
    if lives {
        println!("WOLFPACK_HEALTH=unwell");
    }
    match answer {
        Ok(_) => Ok(()),
        Err(ureq::Error::Timeout(_)) => Err("the page does not come in time".into()),
        Err(ureq::Error::StatusCode(status)) => Err(format!("HTTP status {status}")),
        Err(ureq::Error::Io(e)) => Err(e.to_string()),
        // Its text quotes the URL.
        Err(ureq::Error::BadUri(_)) => Err("the URL is not valid".into()),
        Err(e) => Err(e.to_string()),
    }
}

/// No issuer is known here, but the dates of a certificate are checked before its issuer.
fn check_dates(url: &str, provider: &Arc<CryptoProvider>) -> Result<(), String> {
    if !url.starts_with("https:") {
        return Ok(());
    }
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::clone(provider))
        .root_certs(RootCerts::new_with_certs(&[]));
    let agent = ureq::Agent::config_builder().tls_config(tls.build()).proxy(None).build();
    let Err(ureq::Error::Io(error)) = agent.new_agent().head(url).call() else { return Ok(()) };
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            Err("its certificate has expired".into())
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
            ..
        })) => Err("its certificate is not valid yet".into()),
        _ => Ok(()),
    }
}

/// A proxy refuses a request without a host by itself, also if its backend hangs, and also on a port for TLS.
fn answers_itself(url: &str) -> Option<()> {
    let uri: ureq::http::Uri = url.parse().ok()?;
    let port = uri.port_u16().unwrap_or(if uri.scheme_str()? == "https" { 443 } else { 80 });
    let mut stream = TcpStream::connect(format!("{}:{port}", uri.host()?)).ok()?;
    stream.write_all(b"OPTIONS * HTTP/1.1\r\n\r\n").ok()?;
    // One that is full, or expects another protocol, closes the connection.
    stream.read(&mut [0]).err().is_none_or(|e| e.kind() == ErrorKind::ConnectionReset).then_some(())
}

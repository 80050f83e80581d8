//! Sends one notification by HTTP or SMTP, in the process of an [attempt](crate::attempt). No error
//! quotes a URL.

use std::sync::Arc;

use lettre::message::header::ContentType;
use lettre::{SmtpTransport, Transport};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use wolfpack_types::event::Severity;
use wolfpack_types::notify::Channel;
use wolfpack_types::secrets::Secret;

use crate::message::Notification;

pub(crate) fn send_input() -> Result<(), String> {
    wolfpack_os::drop_root().map_err(|e| format!("cannot give up root: {e}"))?;
    let (channel, notification): (Channel, Notification) =
        serde_json::from_reader(std::io::stdin().lock())
            .map_err(|_| "the input is no notification")?;
    match channel {
        Channel::Webhook { url, topic } => post(&url, topic.as_ref(), &notification),
        Channel::Mail { to, from, server } => {
            mail(&to, from, &server, &notification).map_err(|e| e.to_string())
        }
        Channel::Run { .. } => Err("a program is started directly".into()),
    }
}

fn post(url: &Secret, topic: Option<&Secret>, notification: &Notification) -> Result<(), String> {
    let mut json = notification.json();
    if let Some(topic) = topic {
        json["topic"] = topic.expose().into();
        // Only for ntfy: Mattermost expects an object under this name.
        json["priority"] =
            if notification.message.severity == Severity::Error { 5 } else { 3 }.into();
    }
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<Certificate<'static>> =
        roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    #[expect(deprecated, reason = "the other one is built from half a million lines of C")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(provider)
        .root_certs(RootCerts::new_with_certs(&roots));
    // A redirection would turn the POST into a GET, which succeeds and delivers nothing.
    let config = ureq::Agent::config_builder()
        .tls_config(tls.build())
        .max_redirects(0)
        .http_status_as_error(false);
    let request = config.user_agent("wolfpack-notify").build().new_agent().post(url.expose());
    match request.content_type("application/json").send(json.to_string()) {
        Ok(answer) if answer.status().is_success() => Ok(()),
        Ok(answer) => Err(format!("HTTP status {}", answer.status())),
        Err(ureq::Error::Io(e)) => Err(e.to_string()),
        Err(ureq::Error::BadUri(_)) => Err("the URL is not valid".into()),
        Err(e) => Err(e.to_string()),
    }
}

fn mail(
    to: &[String],
    from: Option<String>,
    server: &Secret,
    notification: &Notification,
) -> Result<(), Box<dyn std::error::Error>> {
    let domain = to.first().and_then(|first| first.rsplit('@').next()).unwrap_or_default();
    let from = from.unwrap_or_else(|| format!("wolfpack@{domain}"));
    let id = format!("<wolfpack-{}@{domain}>", notification.id());
    let mut mail = lettre::Message::builder().from(from.parse()?).message_id(Some(id));
    for address in to {
        mail = mail.to(address.parse()?);
    }
    let mail = mail
        .subject(notification.title())
        .header(ContentType::TEXT_PLAIN)
        .body(notification.body())?;
    // A password is not sent in clear unless the URL says how to use TLS.
    let server = server.expose();
    let tls = if server.contains('@') && !server.contains('?') { "?tls=required" } else { "" };
    SmtpTransport::from_url(&format!("{server}{tls}"))?.build().send(&mail)?;
    Ok(())
}

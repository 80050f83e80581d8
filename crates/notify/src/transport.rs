//! Sends one notification by HTTP or SMTP, in the process of an [attempt](crate::attempt). No error
//! quotes a URL.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use lettre::address::Envelope;
use lettre::message::header::ContentType;
use lettre::{SmtpTransport, Transport};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use wolfpack_admin::notify::{Channel, Format, Options};
use wolfpack_types::secrets::{HIDDEN, Secret};

use crate::attempt::{Failure, Outcome};
use crate::formats::Webhook;
use crate::message::Notification;

const ANSWER_BYTES_MAX: u64 = 4096;
/// Shorter parts of a URL are too common in a text to be hidden there.
const SECRET_BYTES_MIN: usize = 4;
/// SMTP's replies to a missing or wrong login.
const LOGIN_CODES: std::ops::Range<u16> = 530..540;
/// How servers refuse one message for its size or content. Postfix gives 5.7.1 for a refused relay too.
const CONTENT_STATUSES: [u16; 3] = [400, 413, 422];
const CONTENT_REPLIES: [&str; 4] = ["5.3.4", "5.6.0", "content", "spam"];

struct Refusal {
    failure: Failure,
    is_of_content: bool,
}

impl Refusal {
    fn of_mail(error: &(dyn std::error::Error + 'static)) -> Self {
        let why = error.to_string();
        let smtp = error.downcast_ref::<lettre::transport::smtp::Error>();
        let is_of_content = smtp.is_some_and(|e| e.is_permanent())
            && CONTENT_REPLIES.iter().any(|word| why.to_lowercase().contains(word));
        Self { failure: why.into(), is_of_content }
    }
}

pub(crate) fn send_input() -> Outcome {
    wolfpack_host::drop_root().map_err(|e| format!("cannot give up root: {e}"))?;
    let (channel, options, notification): (Channel, Options, Notification) =
        serde_json::from_reader(std::io::stdin().lock())
            .map_err(|_| "the input is no notification".to_owned())?;
    let format = options.format_for(&channel).unwrap_or(Format::Json);
    match channel {
        Channel::Webhook { url, topic } => {
            let key = topic.as_ref().or(options.routing_key.as_ref()).map(Secret::expose);
            post(Webhook { format, url: url.expose(), key }, &options.headers, &notification)
        }
        Channel::Mail { to, from, server } => despite_content(&notification, |n| {
            mail(&to, from.clone(), &server, n).map_err(|e| Refusal::of_mail(&*e))
        }),
        Channel::Run { .. } => Err("a program is started directly".to_owned().into()),
    }
}

/// The same content would be refused for ever, and hold up all later messages.
fn despite_content(
    notification: &Notification,
    send: impl Fn(&Notification) -> Result<Option<String>, Refusal>,
) -> Outcome {
    let sent = match send(notification) {
        Err(Refusal { is_of_content: true, .. }) => send(&notification.short()),
        first => first,
    };
    match sent {
        Err(Refusal { failure: Failure { why, .. }, is_of_content: true }) => {
            Ok(Some(format!("a message was refused, and is dropped: {why}")))
        }
        last => last.map_err(|refusal| refusal.failure),
    }
}

fn post(webhook: Webhook<'_>, headers: &[Secret], notification: &Notification) -> Outcome {
    let agent = http_agent();
    let headers = Vec::from_iter(headers.iter().filter_map(|line| line.expose().split_once(':')));
    let secrets = headers.iter().map(|(_, value)| *value).chain(webhook.key).chain([webhook.url]);
    let secrets = Vec::from_iter(secrets).join(" ");
    despite_content(notification, |notification| {
        let (url, bodies) = webhook.requests(notification);
        for body in bodies {
            let request = agent.post(&url).content_type("application/json");
            let request = headers
                .iter()
                .fold(request, |request, (name, value)| request.header(*name, value.trim()));
            accepted(request.send(body), &secrets)?;
        }
        Ok(None)
    })
}

fn accepted(
    answer: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
    secrets: &str,
) -> Result<(), Refusal> {
    let why = |e| match e {
        ureq::Error::Io(e) => e.to_string(),
        ureq::Error::BadUri(_) => "the URL is not valid".into(),
        e => e.to_string(),
    };
    let mut answer =
        answer.map_err(|e| Refusal { failure: why(e).into(), is_of_content: false })?;
    let status = answer.status();
    let mut body = Vec::new();
    if status.is_success() {
        return Ok(());
    }
    // The status alone will do.
    let _ = answer.body_mut().as_reader().take(ANSWER_BYTES_MAX).read_to_end(&mut body);
    let why = match explanation(&String::from_utf8_lossy(&body), secrets) {
        Some(why) => format!("HTTP status {status}: {why}"),
        None => format!("HTTP status {status}"),
    };
    let seconds =
        answer.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
    let retry_after = seconds.filter(|&seconds| seconds > 0).map(Duration::from_secs);
    Err(Refusal {
        failure: Failure { why, retry_after },
        is_of_content: CONTENT_STATUSES.contains(&status.as_u16()),
    })
}

/// The first line of an answer, unless that is a web page. Servers quote the URL with all kinds of
/// escapes, so each word is hidden that contains a word of the secrets.
fn explanation(answer: &str, secrets: &str) -> Option<String> {
    // Google indents its JSON.
    let words = Vec::from_iter(answer.split_whitespace()).join(" ");
    let text = if words.starts_with('{') { &words } else { answer.trim() };
    let line = text.lines().next().filter(|line| !line.starts_with('<'))?;
    let is_gap = |c: char| !c.is_alphanumeric();
    let secrets = Vec::from_iter(secrets.split(is_gap).filter(|s| s.len() >= SECRET_BYTES_MIN));
    let pieces = line.split_inclusive(is_gap).flat_map(|piece| {
        let (word, gap) = piece.split_at(piece.trim_end_matches(is_gap).len());
        [if secrets.iter().any(|secret| word.contains(secret)) { HIDDEN } else { word }, gap]
    });
    Some(pieces.collect())
}

fn http_agent() -> ureq::Agent {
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
    config.user_agent("wolfpack-notify").build().new_agent()
}

/// Returns the refusals of single addresses, if others have got the mail.
fn mail(
    to: &[String],
    from: Option<String>,
    server: &Secret,
    notification: &Notification,
) -> Result<Option<String>, Box<dyn std::error::Error>> {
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
    let transport = SmtpTransport::from_url(&format!("{server}{tls}"))?.build();
    let Err(refusal) = transport.send(&mail) else { return Ok(None) };
    if to.len() == 1 || refusal.status().is_none_or(|code| LOGIN_CODES.contains(&u16::from(code))) {
        return Err(refusal.into());
    }
    // The library gives up at the first address that the server refuses.
    let all = mail.envelope();
    let mut refused = Vec::new();
    for address in all.to() {
        let one = Envelope::new(all.from().cloned(), vec![address.clone()])?;
        refused.extend(
            transport.send_raw(&one, &mail.formatted()).err().map(|e| format!("{address}: {e}")),
        );
    }
    match refused.len() {
        0 => Ok(None),
        count if count == all.to().len() => Err(refusal.into()),
        _ => Ok(Some(format!("the mail went to all but {}", refused.join("; ")))),
    }
}

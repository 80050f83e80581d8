//! Clients of the Cluster API for `cargo xtask bench api`: `ask` the same again and again, `listen` to events many times at
//! once, or `flood` it without a token. Arguments: ADDRESS:PORT CERTIFICATE TOKEN, then what to do. Tells figures as JSON.

use std::io::{self, BufRead, Write};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Connections that have not shown a token: fewer than the API takes from one address.
const STRANGERS: usize = 16;

type Failed = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
struct Target {
    address: String,
    token: String,
    tls: TlsConnector,
}

impl Target {
    fn new(address: &str, certificate: &str, token: &str) -> Result<Self, Failed> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(certificate)?)?;
        #[expect(deprecated, reason = "the same cryptography as the server has")]
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let tls = TlsConnector::from(Arc::new(config.with_no_client_auth()));
        Ok(Self { address: address.into(), token: token.into(), tls })
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, Failed> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
        let stream = self.tls.connect(ServerName::try_from(host)?, stream).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn get(
        &self,
        sender: &mut SendRequest<Full<Bytes>>,
        path: &str,
    ) -> Result<Response<Incoming>, Failed> {
        let mut request = Request::get(path).header("Host", &self.address);
        if !self.token.is_empty() {
            request = request.header("Authorization", format!("Bearer {}", self.token));
        }
        sender.ready().await?;
        Ok(sender.send_request(request.body(Full::default())?).await?)
    }
}

/// Middle, 95th of a hundred, and greatest.
fn spread(mut all: Vec<f64>) -> Value {
    all.sort_by(f64::total_cmp);
    let at = |hundredth: usize| all.get((all.len() * hundredth / 100).min(all.len() - 1));
    if all.is_empty() { Value::Null } else { json!([at(50), at(95), at(100)]) }
}

fn ms(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}

async fn ask(target: &Target, path: &str, count: usize) -> Result<Value, Failed> {
    let mut sender = target.connect().await?;
    let mut first = Vec::new();
    let mut whole = Vec::new();
    let mut bytes = 0;
    for _ in 0..count {
        let began = Instant::now();
        let response = target.get(&mut sender, path).await?;
        first.push(ms(began));
        if !response.status().is_success() {
            return Err(format!("{path}: {}", response.status()).into());
        }
        bytes = response.into_body().collect().await?.to_bytes().len();
        whole.push(ms(began));
    }
    Ok(json!({ "first_ms": spread(first), "whole_ms": spread(whole), "bytes": bytes }))
}

/// How late an event comes, by the clock of this machine.
fn delay(line: &str) -> Option<f64> {
    let event: Value = serde_json::from_str(line.strip_prefix("data: ")?).ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(now.as_secs_f64() * 1000.0 - event["wall_us"].as_f64()? / 1000.0)
}

/// Listens until standard input ends.
async fn listen(target: &Target, count: usize) -> Result<Value, Failed> {
    let delays = Arc::new(Mutex::new(Vec::new()));
    let turns = Arc::new(Semaphore::new(STRANGERS));
    let mut begun = Vec::new();
    for _ in 0..count {
        let target = target.clone();
        let delays = Arc::clone(&delays);
        let turns = Arc::clone(&turns);
        begun.push(tokio::spawn(async move {
            let turn = turns.acquire().await?;
            let mut sender = target.connect().await?;
            let mut body = target.get(&mut sender, "/v1/events/stream").await?.into_body();
            drop(turn);
            tokio::spawn(async move {
                while let Some(Ok(frame)) = body.frame().await {
                    let data = frame.into_data().unwrap_or_default();
                    let late = String::from_utf8_lossy(&data)
                        .lines()
                        .filter_map(delay)
                        .max_by(f64::total_cmp);
                    delays.lock().expect("nobody panics with it").extend(late);
                }
                drop(sender);
            });
            Ok::<(), Failed>(())
        }));
    }
    for one in begun {
        one.await??;
    }
    println!("ready");
    io::stdout().flush()?;
    tokio::task::spawn_blocking(|| io::stdin().lock().lines().for_each(drop)).await?;
    let delays = std::mem::take(&mut *delays.lock().expect("nobody panics with it"));
    Ok(json!({ "listeners": count, "events": delays.len(), "delay_ms": spread(delays) }))
}

async fn flood(target: &Target, a_second: u32, seconds: u64) -> Result<Value, Failed> {
    let began = Instant::now();
    let end = began + Duration::from_secs(seconds);
    let pause = Duration::from_secs(1) * u32::try_from(STRANGERS)? / a_second;
    let mut all = Vec::new();
    for _ in 0..STRANGERS {
        let target = target.clone();
        all.push(tokio::spawn(async move {
            let mut sender = target.connect().await?;
            let mut answers = 0_u64;
            let mut next = Instant::now();
            while Instant::now() < end {
                target.get(&mut sender, "/v1/groups").await?.into_body().collect().await?;
                answers += 1;
                next += pause;
                tokio::time::sleep_until(next.into()).await;
            }
            Ok::<u64, Failed>(answers)
        }));
    }
    let mut answers = 0;
    for one in all {
        answers += one.await??;
    }
    Ok(json!({ "answers": answers, "seconds": began.elapsed().as_secs_f64() }))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failed> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let [address, certificate, token, what @ ..] = &words[..] else {
        return Err("expected ADDRESS:PORT CERTIFICATE TOKEN and what to do".into());
    };
    let target = Target::new(address, certificate, token)?;
    let told = match what {
        ["ask", path, count] => ask(&target, path, count.parse()?).await?,
        ["listen", count] => listen(&target, count.parse()?).await?,
        ["flood", a_second, seconds] => flood(&target, a_second.parse()?, seconds.parse()?).await?,
        _ => return Err("expected 'ask PATH COUNT', 'listen COUNT' or 'flood RATE SECONDS'".into()),
    };
    println!("{told}");
    Ok(())
}

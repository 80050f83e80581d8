//! BGP Route: gives BIRD's export filter a line for each address. BIRD has the route only while the address
//! is on its interface, so a line that a crash leaves behind exports nothing.
//!
//! No trouble of BIRD fails the resource, because no restart of the group would cure it.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_host::{boottime, update_file};
use wolfpack_kinds::bgp_route::{self, RouteProperties};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::action::{Action, Keep};
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;

const TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// BIRD logs each reload.
const RELOAD_AGAIN: Duration = Duration::from_secs(10);

pub(super) fn open(spec: ResourceSpec, _: Arc<Context>) -> Result<Box<dyn ResourceType>, Fault> {
    let bird = Arc::new(Bird(bgp_route::read(&spec.properties).map_err(|e| Fault::of(&e))?));
    Ok(Box::new(BgpRoute {
        bird,
        reload_at: Instant::ZERO,
        refusal: None,
        has_missed: false,
        concerns: Vec::new(),
    }))
}

pub(super) struct Bird(pub(super) RouteProperties);

fn route(ip: IpAddr) -> String {
    format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })
}

impl Bird {
    /// The lines after its greeting. Only some versions of birdc have a status for BIRD's errors.
    fn ask(&self, command: &str) -> Result<String, Fault> {
        let said = Action::tool("birdc", &["-s", &self.0.socket, command], TIMEOUT)
            .run(None, Keep::Output(ANSWER_BYTES_MAX), &|| Ok(()))?
            .text();
        Ok(said
            .split_once('\n')
            .ok_or_else(|| format!("BIRD does not answer at {}", self.0.socket))?
            .1
            .into())
    }

    /// # Errors
    /// There is none.
    pub(super) fn sessions(&self) -> Result<Vec<String>, Fault> {
        let all = self.ask("show protocols")?;
        let established = all.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            words
                .next()
                .filter(|_| words.next() == Some("BGP") && words.any(|word| word == "Established"))
        });
        let names = Vec::from_iter(established.map(String::from));
        if names.is_empty() { Err("no BGP session is established".into()) } else { Ok(names) }
    }

    /// `how`: empty, or `check`.
    pub(super) fn configure(&self, how: &str) -> Result<(), Fault> {
        match self.ask(&format!("configure {how}"))?.lines().last().unwrap_or_default() {
            last if last.starts_with("Reconfigur") || last == "Configuration OK" => Ok(()),
            last => Err(format!("BIRD refuses its configuration: {last}").into()),
        }
    }

    fn file(&self, ip: IpAddr) -> PathBuf {
        self.0.directory.join(format!("wolfpack-bird-{ip}.conf"))
    }

    fn export(&self) -> Result<(), Fault> {
        for &ip in &self.0.addresses {
            // Other nodes' routes to the address are not passed on.
            let line = format!(
                "if source = RTS_DEVICE && net = {} then {{ bgp_med = {}; accept; }}\n",
                route(ip),
                self.0.med
            );
            update_file(&self.file(ip), line.as_bytes(), 0o644)
                .map_err(|e| format!("cannot write {}: {e}", self.file(ip).display()))?;
        }
        self.configure("")
    }

    fn check(&self, ip: IpAddr, sessions: &[String]) -> Result<(), Fault> {
        let route = route(ip);
        for session in sessions {
            if self
                .ask(&format!("show route {route} export '{session}' all"))?
                .contains(&format!("med: {}", self.0.med))
            {
                return Ok(());
            }
        }
        Err(format!(
            "no BGP session exports {route} with its rank: the address needs announce=none, and BIRD needs 'protocol direct' \
             and an export filter that includes {}",
            self.0.directory.join("wolfpack-bird-*.conf").display()
        )
        .into())
    }
}

impl Terminator for Bird {
    /// Failures must not block a move: the route goes with the address anyway.
    fn terminate(&self) -> Result<(), Fault> {
        let removed =
            self.0.addresses.iter().flat_map(|&ip| std::fs::remove_file(self.file(ip))).count();
        if removed > 0
            && let Err(e) = self.configure("")
        {
            tracing::warn!("{e}");
        }
        Ok(())
    }
}

struct BgpRoute {
    bird: Arc<Bird>,
    reload_at: Instant,
    refusal: Option<Fault>,
    /// A check may fall into a reload, so only the second miss is a concern.
    has_missed: bool,
    concerns: Vec<Concern>,
}

impl BgpRoute {
    fn trouble(&mut self) -> Vec<Concern> {
        let sessions = match self.bird.sessions() {
            Ok(sessions) => sessions,
            Err(why) => {
                return ConcernKind::CutOff.of(Some(format!("its route is not exported: {why}")));
            }
        };
        let missed =
            self.bird.0.addresses.iter().find_map(|&ip| self.bird.check(ip, &sessions).err());
        if missed.is_some() && boottime() >= self.reload_at {
            (self.refusal, self.reload_at) = (self.bird.export().err(), boottime() + RELOAD_AGAIN);
        }
        ConcernKind::Other.of(missed.map(|why| self.refusal.clone().unwrap_or(why).0))
    }
}

impl ResourceType for BgpRoute {
    fn online(&mut self, _: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.bird.0.addresses.first().ok_or("it depends on no address")?;
        self.refusal = self.bird.export().err();
        self.has_missed = self.refusal.is_some();
        self.concerns = ConcernKind::Other.of(self.refusal.clone().map(|why| why.0));
        Ok(())
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        self.bird.terminate()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        let found = self.trouble();
        if std::mem::replace(&mut self.has_missed, !found.is_empty()) {
            self.concerns = found;
        }
        Ok(())
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
    }

    fn concerns(&self) -> Vec<Concern> {
        self.concerns.clone()
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.bird) as Arc<dyn Terminator>
    }
}

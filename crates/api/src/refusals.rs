//! Logs the requests and connections that the API refuses itself. Wrong tokens and missing rights also go to the
//! cluster's event log. All of it is rationed, because any machine can cause it.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use wolfpack_admin::api::Request;
use wolfpack_host::net::party;
use wolfpack_host::{Ration, lock};
use wolfpack_insight::Service;
use wolfpack_types::caller::{Caller, Right};

#[derive(Debug)]
pub(crate) struct Refusals {
    of_users: Mutex<Ration>,
    /// A scraper with an expired token comes every few seconds, for months.
    of_addresses: Mutex<Ration>,
    of_connections: Mutex<Ration>,
    /// The service hears one at a time.
    reports: std::sync::mpsc::SyncSender<Request>,
}

impl Refusals {
    pub(crate) fn new(service: Service) -> Self {
        let (reports, waiting) = std::sync::mpsc::sync_channel(64);
        // The log of the API has each of them anyway.
        std::thread::spawn(move || waiting.iter().for_each(|report| drop(service.ask(&report))));
        let ration = |most, period| Mutex::new(Ration::new(most, period));
        Self {
            of_users: ration(5, Duration::from_mins(1)),
            of_addresses: ration(1, Duration::from_hours(1)),
            of_connections: ration(1, Duration::from_mins(10)),
            reports,
        }
    }

    /// A user lacks a right.
    pub(crate) fn forbidden(&self, by: &Caller, request: String, needs: Right) {
        self.tell(&self.of_users, &by.user, by.clone(), request, Some(needs));
    }

    /// A token, password or link was wrong.
    pub(crate) fn wrong(&self, from: IpAddr, request: String) {
        let way = format!("api {}", from.to_canonical());
        let by = Caller { user: "(unknown)".into(), right: Right::Viewer, way };
        self.tell(&self.of_addresses, &party(from).to_string(), by, request, None);
    }

    pub(crate) fn connection(&self, from: IpAddr) {
        let from = party(from).to_string();
        if let Some(more) = lock(&self.of_connections).one_more(Instant::now(), &from) {
            tracing::warn!(
                "a connection from {from} is dropped: there are too many ({more} not logged)"
            );
        }
    }

    fn tell(
        &self,
        ration: &Mutex<Ration>,
        party: &str,
        by: Caller,
        request: String,
        needs: Option<Right>,
    ) {
        let Some(more) = lock(ration).one_more(Instant::now(), party) else { return };
        tracing::warn!("{} ({}): {request} is refused ({more} not logged)", by.user, by.way);
        let _ = self.reports.try_send(Request::ApiRefused { request, by, needs, more });
    }
}

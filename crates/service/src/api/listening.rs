//! Records in the tree of keys whether this node's Cluster API listens, as it reports itself. Only changes are written.
//!
//! This is an ordinary client of the core on its own thread.

use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use wolfpack_admin::access::REPORT_S;
use wolfpack_types::NodeId;
use wolfpack_types::facts::API_LISTENING;

use super::ApiCall;
use crate::missing_disks::keep;
use crate::post::Post;

/// An API that has missed two reports does not run.
const SILENCE: Duration = Duration::from_secs(3 * REPORT_S);

/// Starts the thread, which takes the content of [`API_LISTENING`]. It ends with the service.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(me: NodeId, calls: Post<ApiCall>) -> io::Result<Sender<Vec<String>>> {
    let (reports, heard) = bounded(4);
    let work = move || -> Option<()> {
        loop {
            let report = match heard.recv_timeout(SILENCE) {
                Err(RecvTimeoutError::Disconnected) => return None,
                report => report.unwrap_or_default(),
            };
            keep(&calls, me, API_LISTENING, report)?;
        }
    };
    thread::Builder::new().name("listening".into()).spawn(work).map(|_| reports)
}

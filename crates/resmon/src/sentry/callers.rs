//! Commands that have deleted a resource, and wait for its start guard to go.

use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crossbeam_channel::{Receiver, bounded};
use wolfpack_admin::sightings::SOCKET;

pub(super) struct Callers(Receiver<UnixStream>);

impl Callers {
    /// Without the socket, start guards go at the next look.
    pub(super) fn listen(run_dir: &Path) -> Self {
        let path = run_dir.join(SOCKET);
        let (sender, receiver) = bounded(0);
        let _ = fs::remove_file(&path);
        let listening = UnixListener::bind(&path).and_then(|listener| {
            let accept = move || {
                listener.incoming().map_while(Result::ok).try_for_each(|caller| sender.send(caller))
            };
            thread::Builder::new().name("callers".into()).spawn(accept)
        });
        if let Err(e) = listening {
            tracing::warn!("cannot listen on {}: {e}", path.display());
        }
        Self(receiver)
    }

    /// Passes this time. Each caller's connection is closed after a run of `update`.
    pub(super) fn serve_for(&self, time: Duration, mut update: impl FnMut()) {
        let end = Instant::now() + time;
        while Instant::now() < end
            && let Ok(_caller) = self.0.recv_deadline(end)
        {
            update();
        }
        thread::sleep(end.saturating_duration_since(Instant::now()));
    }
}

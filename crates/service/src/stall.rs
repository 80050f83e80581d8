//! Times a small durable write in the state directory, which an idle node would otherwise first try
//! during a failover. A node that cannot write cannot record that either, so it tells the members.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wolfpack_core::Core;
use wolfpack_host::{boottime, lock};
use wolfpack_types::peer::{Class, PeerMessage};
use wolfpack_types::{Instant, NodeId};

use crate::effects::Effects;

const PAUSE: Duration = Duration::from_secs(10);
/// A slower write does not count.
const QUICK: Duration = Duration::from_secs(2);
/// Without a quick write for so long, the disk is stalled. One slow write is no news.
const STALLED: Duration = Duration::from_secs(40);
/// A member's word holds for so long.
const HEARSAY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Stalls {
    last_quick_write: Arc<Mutex<Instant>>,
    heard: BTreeMap<NodeId, Instant>,
}

impl Stalls {
    /// Starts the thread; it ends with the service.
    pub(crate) fn start(state_dir: &Path) -> io::Result<Self> {
        let last_quick_write = Arc::new(Mutex::new(boottime()));
        let path = state_dir.join("probe");
        let last = Arc::clone(&last_quick_write);
        thread::Builder::new().name("stall".into()).stack_size(128 << 10).spawn(move || {
            loop {
                thread::sleep(PAUSE);
                let began = boottime();
                // A full disk has a warning of its own.
                if write(&path).err().is_none_or(|e| e.kind() == ErrorKind::StorageFull)
                    && boottime() < began + QUICK
                {
                    *lock(&last) = began;
                }
            }
        })?;
        Ok(Self { last_quick_write, heard: BTreeMap::new() })
    }

    pub(crate) fn hear(&mut self, node: NodeId) {
        self.heard.insert(node, boottime());
    }

    pub(crate) fn names(&self, core: &Core) -> Vec<String> {
        self.heard.keys().map(|&node| core.database().node_name(node)).collect()
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    fs::remove_file(path)?;
    file.write_all(&[1; 512])?;
    file.sync_data()
}

impl Effects {
    /// Once a second.
    pub(crate) fn tend_stalls(&mut self, now: Instant, core: &Core) {
        self.stalls.heard.retain(|_, at| now < *at + HEARSAY);
        if now < *lock(&self.stalls.last_quick_write) + STALLED {
            return;
        }
        self.stalls.hear(self.me.node);
        for node in core.other_members() {
            if self.driver.queued(node, Class::Bulk) == 0 {
                self.send(node, &PeerMessage::Stalled);
            }
        }
    }
}

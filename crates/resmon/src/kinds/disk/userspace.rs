//! A disk reached over userspace iSCSI, served to its group's applications as a network block
//! device on a Unix socket.
//!
//! The session and the export live in the monitor's process and end with it. A new monitor takes
//! the disk again and serves it at the same path; applications must reconnect.

use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use wolfpack_diskarb::data::{DataDisk, Valve};
use wolfpack_diskarb::export::Export;
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{Obstacle, OnlineMode, ResourceSpec};

use super::{Context, Lost, Meant, ask, lock, publish, silence_concern, take, unpublish};

/// One disk.
pub(super) struct PhysicalDisk {
    spec: ResourceSpec,
    url: String,
    meant: Meant,
    context: Arc<Context>,
    end: Arc<End>,
    lost: Option<Arc<Lost>>,
}

/// Stops the export, then releases the disk.
#[derive(Default)]
struct End {
    held: Mutex<Option<(Export, Arc<DataDisk>)>>,
}

impl Terminator for End {
    fn terminate(&self) -> Result<(), Fault> {
        // Taken out before it is ended, so that nobody else waits for the lock meanwhile.
        let held = lock(&self.held).take();
        if let Some((export, disk)) = held {
            disk.abandon_requests();
            export.stop();
            // A check under way has a copy; the disk is released with the last one.
            if let Some(disk) = Arc::into_inner(disk) {
                disk.release();
            }
        }
        Ok(())
    }
}

/// Where applications reach a disk.
fn socket_path(context: &Context, name: &str) -> PathBuf {
    context.setup.config.run_dir.join("disk").join(format!("{name}.nbd"))
}

impl PhysicalDisk {
    pub(super) fn new(
        spec: ResourceSpec,
        url: String,
        meant: Meant,
        context: Arc<Context>,
    ) -> Self {
        publish(&context, &spec, socket_path(&context, &spec.name));
        Self { spec, url, meant, context, end: Arc::default(), lost: None }
    }
}

impl Drop for PhysicalDisk {
    fn drop(&mut self) {
        unpublish(&self.context, &self.spec);
    }
}

impl ResourceType for PhysicalDisk {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        self.end.terminate()?;
        let path = socket_path(&self.context, &self.spec.name);
        if let Some(dir) = path.parent() {
            let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
            made.map_err(|e| Fault::of(&e).while_doing(format_args!("making {}", dir.display())))?;
        }
        self.context.record(&self.spec, Held::Disk { disk: self.url.clone() })?;
        authority.remaining()?;
        let lost = Lost::new()?;
        self.lost = Some(Arc::clone(&lost));
        // What applications write passes the disk's own thread, and waits there.
        let valve: Valve = Box::new(|_| Ok(()));
        let on_loss = move |why| lost.set(why);
        let disk = take(&self.context, &self.url, &self.meant, mode, valve, on_loss)?;
        // The lease may have ended while the disk was taken; a disk that is dropped is released.
        authority.remaining()?;
        let context = Arc::clone(&self.context);
        let may_write = Arc::new(move || context.authority());
        let export = Export::start(&path, disk.handle(), may_write).map_err(|e| Fault::of(&e))?;
        *lock(&self.end.held) = Some((export, Arc::new(disk)));
        authority.remaining().map(drop)
    }

    fn offline(&mut self, _authority: &dyn Authority) -> Result<(), Fault> {
        self.end.terminate()
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.meant.obstacle()
    }

    fn concerns(&self) -> Vec<Concern> {
        let silence = lock(&self.end.held).as_ref().map(|(_, disk)| disk.silence());
        silence_concern(&self.context, silence.unwrap_or_default())
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        if let Some(lost) = &self.lost {
            lost.check()?;
        }
        match &*lock(&self.end.held) {
            Some((_, disk)) if disk.still_held() => Ok(()),
            Some(_) => Err("the reservation of the disk is lost".into()),
            None => Err("the disk is not reserved".into()),
        }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()?;
        // Not under the lock: a check may take seconds, and terminate must not wait for it.
        let disk = lock(&self.end.held).as_ref().map(|(_, disk)| Arc::clone(disk));
        let disk = disk.ok_or("the disk is not reserved")?;
        ask(&disk)
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.lost.as_ref().map(|l| l.event.as_fd())
    }
}

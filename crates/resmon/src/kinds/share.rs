//! File Share: a directory that clients reach over NFS or SMB on the node where the resource is
//! online. The servers run on every node; only their shares are added and removed.

use std::sync::Arc;
use std::time::Duration;

use wolfpack_kinds::file_share::{self, Protocol, ShareProperties};
use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_supervision::ledger::Held;
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};

use super::Context;
use super::program::End;
use crate::share::{Published, nfs, smb, within};

/// How long a check may take; the monitor gives up on one after 30 s.
const CHECK_MAX: Duration = Duration::from_secs(20);

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong.
pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = file_share::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    Ok(Box::new(FileShare::new(spec, properties, context)))
}

/// One share.
pub(super) struct FileShare {
    spec: ResourceSpec,
    path: String,
    protocol: Protocol,
    /// The same for its whole instance, so that it can be found again.
    published: Published,
    context: Arc<Context>,
    end: Arc<End>,
    /// To whom it is exported, as the server's table has them.
    clients: Vec<String>,
    news: Vec<String>,
}

impl FileShare {
    fn new(spec: ResourceSpec, properties: ShareProperties, context: Arc<Context>) -> Self {
        let ShareProperties { path, protocol } = properties;
        let published = match &protocol {
            Protocol::Nfs { fsid, .. } => Published::Nfs {
                path: path.clone(),
                fsid: fsid.clone().unwrap_or_else(|| spec.id.to_string()),
            },
            Protocol::Smb { share, .. } => Published::Smb {
                share: share.clone().unwrap_or_else(|| spec.name.clone()),
                path: path.clone(),
            },
        };
        let end = Arc::new(End::new(spec.id));
        let clients = Vec::new();
        Self { spec, path, protocol, published, context, end, clients, news: Vec::new() }
    }

    fn there(&self) -> Result<(), Fault> {
        let found = std::fs::metadata(&self.path);
        let found = found.map_err(|e| Fault::of(&e).while_doing(&self.path))?;
        if found.is_dir() {
            Ok(())
        } else {
            Err(Fault(format!("{} is not a directory", self.path)))
        }
    }

    fn publish(&mut self, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
        match (&self.protocol, &self.published) {
            (Protocol::Nfs { clients, options, .. }, Published::Nfs { path, fsid }) => {
                self.clients = nfs::export(path, clients, options, fsid, go_on)?;
                Ok(())
            }
            (Protocol::Smb { parameters, .. }, Published::Smb { share, path }) => {
                smb::publish(share, path, parameters, go_on)
            }
            _ => Err("its record does not match its share type".into()),
        }
    }

    /// A restart of the server, or a reload, drops what is not in its own files.
    fn repair_unless(&mut self, check: impl Fn(&Self) -> Result<(), Fault>) -> Result<(), Fault> {
        let Err(lost) = check(self) else { return Ok(()) };
        let context = Arc::clone(&self.context);
        let in_time = within(CHECK_MAX);
        // A terminate that has overtaken this check must find something to take back when it is repeated.
        let published =
            self.publish(&|| if context.authority() { in_time() } else { Err(lost.clone()) });
        self.end.touch();
        published.map_err(|_| lost.clone())?;
        check(self)?;
        self.news.push(format!("it was published again: {lost}"));
        Ok(())
    }

    fn exported(&self) -> Result<(), Fault> {
        let Published::Nfs { path, fsid } = &self.published else { return Ok(()) };
        nfs::server_runs()?;
        let now = nfs::clients(path, fsid)?;
        match self.clients.iter().find(|c| !now.contains(c)) {
            Some(client) => Err(Fault(format!(
                "{path} is no longer exported to {client} (a restart of the NFS server or \
                 'exportfs -r' removes exports that are not in /etc/exports)"
            ))),
            None => Ok(()),
        }
    }
}

impl ResourceType for FileShare {
    fn online(&mut self, _mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on = || authority.remaining().map(drop);
        go_on()?;
        self.there()?;
        let end = self.published.end();
        self.end.set(end.clone(), None);
        self.context.record(&self.spec, Held::Program { end, cgroup: None })?;
        self.end.touch();
        self.publish(&go_on)?;
        self.is_alive()?;
        go_on()
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        let go_on =
            || if authority.cancelled() { Err("the call was terminated".into()) } else { Ok(()) };
        self.published.take_back(&go_on)?;
        self.end.ended()
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.there()?;
        self.repair_unless(Self::exported)
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()?;
        match self.published.clone() {
            Published::Smb { share, path } => {
                self.repair_unless(|_| smb::check(&share, &path, &within(CHECK_MAX)))
            }
            _ => Ok(()),
        }
    }

    fn news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.end) as Arc<dyn Terminator>
    }
}

//! An IP Address that puts nothing on this node: it is `none`, or belongs to another site.

use std::sync::Arc;

use wolfpack_resource::kind::{Authority, Fault, ResourceType, Terminator};
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::monitor::OnlineMode;

#[derive(Clone, Copy)]
pub(super) struct Absent {
    pub(super) is_idle: bool,
}

impl Terminator for Absent {
    fn terminate(&self) -> Result<(), Fault> {
        Ok(())
    }
}

impl ResourceType for Absent {
    fn online(&mut self, _: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining().map(drop)
    }

    fn offline(&mut self, _: &dyn Authority) -> Result<(), Fault> {
        Ok(())
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn concerns(&self) -> Vec<Concern> {
        ConcernKind::Idle
            .of(self.is_idle.then(|| "idle: it belongs to the subnet of another node".into()))
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::new(*self)
    }
}

//! What the cluster service does for administrators, above the core: status, forecasts, and the
//! translation of requests into updates. It also has the format of the [`flight`] recorder.
//!
//! Pure, like the core, which calls it through [`Control`]. The daemon and the simulator run the same code.
#![forbid(unsafe_code)]

mod administration;
pub mod flight;
mod status;

use std::collections::BTreeSet;

use wolfpack_admin::api::{QuorumExplanation, Reply, Request, refused};
use wolfpack_core::{Control, Facts};
use wolfpack_database::room::Room;
use wolfpack_database::{Database, read};
use wolfpack_types::update::Update;
use wolfpack_types::{NodeId, Rule, valid_name};

pub use administration::translate;
use administration::{together, with_notes};

/// The [`Control`] of the product.
#[derive(Clone, Copy, Debug)]
pub struct Administration;

impl Control for Administration {
    fn answer(&self, facts: &Facts<'_>, database: &Database, request: &Request) -> Option<Reply> {
        let listed = match request {
            Request::GroupStatus { group } => status::groups(facts, database, group.as_deref())
                .map(|groups| Reply::Groups { groups }),
            Request::ResourceStatus { resource } => {
                status::resources(facts, database, resource.as_deref())
                    .map(|resources| Reply::Resources { resources })
            }
            Request::ResourceTypeStatus { kind: None } => {
                Ok(Reply::ResourceTypes { types: database.resource_types().cloned().collect() })
            }
            Request::ResourceTypeStatus { kind: Some(kind) } => database
                .type_by_name(kind)
                .map(|(_, schema)| Reply::ResourceTypes { types: vec![schema.clone()] }),
            Request::NodeStatus => Ok(Reply::Nodes { nodes: status::nodes(facts) }),
            Request::QuorumShow => {
                let mut quorum = status::quorum(facts);
                if let Some(room) = Room::of(database, facts.view) {
                    quorum.explanation += &room.words(database.row_bytes());
                }
                Ok(Reply::Quorum(quorum))
            }
            Request::QuorumExplain => Ok(Reply::Explanation(QuorumExplanation {
                quorum: status::quorum(facts),
                lines: status::explain(facts),
            })),
            Request::WhatIf(what) => {
                let holds = |f| status::holds::add(f, database, what, facts);
                status::forecast(facts, database, what).map(holds).map(Reply::Forecast)
            }
            Request::TreeGet { .. } | Request::TreeList { .. } => Ok(read::read(database, request)),
            Request::ObjectLog => Ok(Reply::Objects { objects: database.object_log() }),
            Request::ClusterStatus | Request::ClusterSummary => {
                let mut status = status::cluster(facts, database);
                if facts.rules.holds(Rule::Exposure) {
                    status.exposed = status::exposed(facts, database);
                }
                status.budget = Some(facts.times.budget().into());
                Ok(Reply::Cluster(Box::new(status)))
            }
            _ => return None,
        };
        Some(listed.unwrap_or_else(|refusal| Reply::Error(refused(&refusal))))
    }

    fn translate(
        &self,
        database: &mut Database,
        up: &BTreeSet<NodeId>,
        request: &Request,
        entropy: u128,
    ) -> Result<Option<Update>, Box<Reply>> {
        if let Request::ConfigApply { changes, text, .. } = request {
            let text = text.as_deref().filter(|text| valid_name(text)).unwrap_or_default();
            let update = together(database, up, changes, text, entropy)
                .map_err(|mistakes| Reply::Mistakes { mistakes })?;
            return Ok(Some(update));
        }
        let update = translate(database, up, request, entropy).map_err(Reply::Error)?;
        Ok(update.map(|update| with_notes(database, update)))
    }
}

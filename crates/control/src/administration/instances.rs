//! Requests about groups that run on several nodes. Administrators change the definition, and the leader
//! has the instances follow.

use wolfpack_admin::api::Request;
use wolfpack_admin::instances::{definition, is_instance};
use wolfpack_database::{Database, check_name};
use wolfpack_types::update::{Refusal, Update};

pub(super) fn check(database: &Database, request: &Request) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::Invalid(why));
    let is_definition = |id| database.every(id).is_some();
    let name = match request {
        Request::GroupCreate { group, .. } if is_instance(group) => {
            return check_name("group", group);
        }
        Request::ResourceCreate { resource, .. } if is_instance(resource) => {
            return check_name("resource", resource);
        }
        Request::GroupCreate { every: Some(nodes), .. } => {
            return database.check_every(nodes).map_err(Refusal::Invalid);
        }
        Request::GroupMove { group, .. } if is_definition(database.group_by_name(group)?.id) => {
            return refuse(format!(
                "group '{group}' runs on several nodes, and does not move; see 'group set --every'"
            ));
        }
        Request::ResourceFail { resource }
            if is_definition(database.resource_by_name(resource)?.group) =>
        {
            return refuse(format!(
                "resource '{resource}' runs on several nodes; name one as '{resource}@NODE'"
            ));
        }
        Request::ResourceMove { resource, .. } if is_instance(resource) => resource,
        Request::GroupSet { group, .. }
        | Request::GroupRename { group, .. }
        | Request::GroupDelete { group }
        | Request::GroupOnline { group }
        | Request::GroupOffline { group }
        | Request::GroupMove { group, .. }
        | Request::ResourceCreate { group, .. }
        | Request::ResourceMove { group, .. } => group,
        Request::ResourceSet { resource, .. }
        | Request::ResourceRename { resource, .. }
        | Request::ResourceDelete { resource, .. }
        | Request::ResourceOnline { resource }
        | Request::ResourceOffline { resource } => resource,
        _ => return Ok(()),
    };
    if is_instance(name)
        && (database.group_by_name(name).is_ok() || database.resource_by_name(name).is_ok())
    {
        return refuse(format!(
            "'{name}' is an instance; change '{}', or drain that node",
            definition(name)
        ));
    }
    Ok(())
}

/// Gives a command to go online or offline to the instances too: it also ends the pause of one that has failed.
pub(super) fn spread(database: &Database, update: Update) -> Update {
    let mut parts = match update {
        Update::Batch(parts) => parts,
        one => vec![one],
    };
    let mut more = Vec::new();
    for part in &parts {
        match *part {
            Update::SetGroupWanted { group, wanted } => {
                let all = database
                    .instance_nodes(group)
                    .into_iter()
                    .filter_map(|n| database.instance(group, n));
                more.extend(all.map(|g| Update::SetGroupWanted { group: g.id, wanted }));
            }
            Update::SetResourceWanted { resource, wanted } => {
                let all = database
                    .nodes()
                    .keys()
                    .filter_map(|&n| database.resource_instance(resource, n));
                more.extend(all.map(|r| Update::SetResourceWanted { resource: r.id, wanted }));
            }
            _ => {}
        }
    }
    parts.extend(more);
    super::one_or_batch(parts)
}

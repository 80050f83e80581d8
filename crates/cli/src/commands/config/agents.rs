//! OCF agents in `config apply`: registers an agent's type with the first resource that uses it,
//! and has the agent validate the parameters, as `resource create` and `resource set` do.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::Request;
use wolfpack_insight::config::Step;
use wolfpack_kinds::schema::AGENT_PREFIX;

use crate::commands::resource_type;
use crate::declared::{Declared, IDENTITY, Object, RESOURCE, Wrong};
use crate::exit::{Exit, Failure};
use crate::session::Session;

/// Steps that register the types which the cluster does not know yet.
///
/// # Errors
/// The service does not answer. An agent that is not installed here is a mistake of its line.
pub(super) fn register(
    session: &Session,
    steps: &[Step],
    wrong: &mut Vec<Wrong>,
) -> Result<Vec<Step>, Failure> {
    let mut seen = BTreeSet::new();
    let mut new = Vec::new();
    for step in steps {
        let Request::ResourceCreate { kind, .. } = &step.request else { continue };
        if !kind.starts_with(AGENT_PREFIX) || !seen.insert(kind) {
            continue;
        }
        match resource_type::unregistered_agent(session, kind) {
            Ok(None) => {}
            Ok(Some(schema)) => new.push(Step {
                request: Request::ResourceTypeAdd { schema: Box::new(schema) },
                line: step.line,
                words: vec![format!("+ resource type '{kind}'")],
            }),
            Err(failure) => mistake(step.line, failure, wrong)?,
        }
    }
    Ok(new)
}

/// Has agents look at the parameters that are new.
///
/// # Errors
/// They cannot be asked.
pub(super) fn validate(
    wanted: &Declared,
    steps: &[Step],
    wrong: &mut Vec<Wrong>,
) -> Result<(), Failure> {
    for step in steps {
        let name = match &step.request {
            Request::ResourceCreate { resource, .. } => resource,
            Request::ResourceSet { resource, set, .. } if set.keys().any(|key| of_type(key)) => {
                resource
            }
            _ => continue,
        };
        let Some(object) = wanted.resources.get(name) else { continue };
        let kind = object.get("type").unwrap_or_default();
        if let Err(failure) = resource_type::validate(name, kind, &parameters(object)) {
            mistake(step.line, failure, wrong)?;
        }
    }
    Ok(())
}

/// What is wrong with the text is told with all the rest; anything else ends the command.
fn mistake(line: usize, failure: Failure, wrong: &mut Vec<Wrong>) -> Result<(), Failure> {
    if failure.exit != Exit::Invalid {
        return Err(failure);
    }
    wrong.push((line, failure.what));
    Ok(())
}

fn of_type(key: &str) -> bool {
    !IDENTITY.contains(&key) && !RESOURCE.contains(&key)
}

/// The properties of its type: what the text does not name has its default.
fn parameters(object: &Object) -> BTreeMap<String, String> {
    let own = object.fields.iter().filter(|(key, field)| of_type(key) && !field.value.is_empty());
    own.map(|(key, field)| (key.clone(), field.value.clone())).collect()
}

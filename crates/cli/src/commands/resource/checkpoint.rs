//! `wolfpack resource checkpoint`: copies a resource's checkpoints now. The request travels through
//! the cluster database to the node where the resource is online, and the result comes back.

use std::thread;
use std::time::{Duration, Instant, SystemTime};

use wolfpack_admin::api::{GroupStatus, Reply, Request, ResourceStatus};
use wolfpack_types::checkpoints;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::tree::{Transaction, TreeOp, TreeValue};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;

/// Between two looks for the answer.
const PERIOD: Duration = Duration::from_millis(100);

/// A copy of many files takes a while, and is waited for so long at least.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Carries out the command.
pub(crate) fn copy(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    let resource = find(session, name)?;
    let paths = checkpoints::of(&resource.properties);
    if paths.is_empty() {
        // Roles have had checkpoints where they have a list of files now.
        let s = session.service().summary()?;
        let uses = |g: &&GroupStatus| g.name == resource.group || g.needs.contains(&resource.group);
        let has_list = |g: &&GroupStatus| s.files.iter().any(|list| list.id == g.id);
        if let Some(group) = s.groups.iter().filter(uses).find(has_list) {
            return crate::commands::files::synchronize(session, output, &group.name, None);
        }
        let advice = format!("wolfpack resource set {name} --set checkpoints=/etc/app.conf");
        let what = format!("resource '{name}' has no checkpoints");
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    if resource.state != ResourceState::Online {
        let what = format!(
            "resource '{name}' is {}: its files are only copied while it is online",
            resource.state
        );
        return Err(Failure::new(Exit::Invalid, what, ""));
    }
    let key = checkpoints::key(&resource.id);
    // Nobody else's word at the same time.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let word = format!("{}-{}", now.as_nanos(), std::process::id());
    let name_of_value = checkpoints::ASKED.into();
    let value = TreeValue::Sz(word.clone());
    let ops = vec![TreeOp::SetValue { key: key.clone(), name: name_of_value, value }];
    let transaction = Transaction { preconditions: Vec::new(), ops };
    let reply = session.ask(&Request::TreeApply { transaction })?;
    let why = answer(session, &key, &word)?;
    if !why.is_empty() {
        return Err(Failure::new(Exit::Failed, format!("'{name}': {}", clean(&why)), ""));
    }
    let paths: Vec<String> = paths.iter().map(|p| p.display().to_string()).collect();
    output.reply(&reply, || format!("copied: {}", paths.join(", ")))
}

fn find(session: &Session, name: &str) -> Result<ResourceStatus, Failure> {
    let request = Request::ResourceStatus { resource: Some(name.into()) };
    let found = match session.ask(&request)? {
        Reply::Resources { resources } => resources.into_iter().find(|r| r.name == name),
        _ => None,
    };
    found.ok_or_else(|| Failure::new(Exit::Internal, "the service returned no status", ""))
}

/// What the node with the files says; empty: all is copied.
fn answer(session: &Session, key: &str, word: &str) -> Result<String, Failure> {
    let until = Instant::now() + session.timeout().max(TIMEOUT);
    let request = Request::TreeGet { key: key.into(), name: Some(checkpoints::ANSWER.into()) };
    while Instant::now() < until {
        match session.ask(&request) {
            Ok(Reply::TreeValue(found)) => {
                if let TreeValue::Sz(said) = &found.value
                    && let Some(why) = said.strip_prefix(word)
                {
                    return Ok(why.trim().to_owned());
                }
            }
            Err(failure) if failure.exit != Exit::Unknown => return Err(failure),
            _ => {}
        }
        thread::sleep(PERIOD);
    }
    let advice = "'wolfpack log' may show why";
    Err(Failure::new(Exit::Failed, "the files were not copied in time", advice))
}

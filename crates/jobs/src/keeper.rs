//! How jobs and commands learn what the keeper of a replicated server has made of their wishes.

use std::time::{Duration, Instant};

use wolfpack_admin::api::{ClusterStatus, ResourceStatus};
use wolfpack_admin::mirror::report_value;
use wolfpack_admin::replica::{self, Answers, Instruction, Role, instruction_value};
use wolfpack_client::ClientError;
use wolfpack_insight::Service;
use wolfpack_kinds as kinds;
use wolfpack_kinds::replica::Options;
use wolfpack_types::NodeId;
use wolfpack_types::objects::GroupState;

use crate::goal::{Delay, TIMEOUT};
use crate::replicas::Replicated;
use crate::stored;

const PACE: Duration = Duration::from_millis(100);
/// A keeper tests new settings within its next two looks at the cluster.
const TEST: Duration = Duration::from_secs(10);
const NEW_LOGIN: Duration = Duration::from_mins(1);

pub(crate) struct Keeper<'a> {
    database: Replicated<'a>,
    node: &'a str,
    id: NodeId,
    key: String,
}

impl<'a> Keeper<'a> {
    pub(crate) fn find(s: &'a ClusterStatus, group: &str, node: &'a str) -> Result<Self, String> {
        let id = s.nodes.iter().find(|n| n.name == node).and_then(|n| NodeId::new(n.id).ok());
        let id = id.ok_or_else(|| format!("node '{node}' no longer exists"))?;
        let database = Replicated::find(s, group)?;
        Ok(Self { key: replica::key(&database.resource.id), database, node, id })
    }

    fn answers(&self, service: &Service) -> Result<Answers, ClientError> {
        Ok(service.read(&self.key, &report_value(self.id))?.unwrap_or_default())
    }

    /// Whether the keeper has carried its instruction out.
    pub(crate) fn outcome(&self, service: &Service) -> Result<Result<(), Delay>, ClientError> {
        if service.read::<Instruction>(&self.key, &instruction_value(self.id))?.is_none() {
            return Ok(Ok(()));
        }
        let node = self.node;
        let Replicated { servers, resource, .. } = &self.database;
        if let Some(why) = self.answers(service)?.restart_refusal {
            return Ok(Err(Delay::Failed(format!(
                "the server on node {node} would not start again: {why}"
            ))));
        }
        let own = servers.instances.iter().find(|i| i.node == node);
        let why = own.map(|i| &i.why).filter(|why| !why.is_empty()).unwrap_or(&resource.why);
        let what = format!("the server on node {node} is not back: {why}");
        Ok(Err(match own.map(|i| i.state) {
            Some(GroupState::Failed) => Delay::Failed(what),
            _ => Delay::Waiting(what.trim_end_matches(": ").into()),
        }))
    }

    pub(crate) fn withdraw(&self, service: &Service) -> Result<(), ClientError> {
        stored::withdraw(service, (self.key.clone(), instruction_value(self.id)))
    }
}

/// Waits until this node's keeper has carried its instruction out. Otherwise withdraws it, and returns why.
///
/// # Errors
/// The service does not answer.
pub fn await_own(service: &Service, group: &str) -> Result<Option<String>, ClientError> {
    let began = Instant::now();
    loop {
        let s = service.summary()?;
        let keeper = match Keeper::find(&s, group, &s.node) {
            Ok(keeper) => keeper,
            Err(why) => return Ok(Some(why)),
        };
        match keeper.outcome(service)? {
            Ok(()) => return Ok(None),
            Err(Delay::Waiting(_)) if began.elapsed() < TIMEOUT => std::thread::sleep(PACE),
            Err(Delay::Waiting(why) | Delay::Working(why) | Delay::Failed(why)) => {
                return keeper.withdraw(service).map(|()| Some(why));
            }
        }
    }
}

/// Waits until the running servers have tested the settings for all copies, and returns the first refusal.
/// That of a server which takes too long shows in the status only.
///
/// # Errors
/// The service does not answer.
pub fn refused_settings(
    service: &Service,
    resource: &ResourceStatus,
) -> Result<Option<String>, ClientError> {
    let s = service.summary()?;
    let group = resource.group.as_str();
    let began = Instant::now();
    for keeper in running(&s, group).filter(|keeper| keeper.database.resource.id == resource.id) {
        let wanted =
            Options::read(&keeper.database.resource.properties).unwrap_or_default().settings;
        let mut answers = keeper.answers(service)?;
        while answers.tested_settings != wanted && began.elapsed() < TEST {
            std::thread::sleep(PACE);
            answers = keeper.answers(service)?;
        }
        if let Some(why) = answers.settings_refusal
            && answers.tested_settings == wanted
        {
            return Ok(Some(format!(
                "the server on node {} refuses these settings: {why}",
                keeper.node
            )));
        }
    }
    Ok(None)
}

/// Waits until all running servers have the password that the cluster has for their login. Returns those
/// that still lack it after some time, in words.
///
/// # Errors
/// The service does not answer.
pub fn await_logins(service: &Service) -> Result<Vec<String>, ClientError> {
    let began = Instant::now();
    loop {
        let s = service.summary()?;
        let mut late = Vec::new();
        for keeper in s.groups.iter().flat_map(|group| running(&s, &group.name)) {
            let password: Option<String> = service.read(&keeper.key, replica::PASSWORD_VALUE)?;
            let login = keeper.answers(service)?.login;
            // An agent has no login.
            let has_login = keeper.database.resource.kind == kinds::replica::NAME;
            if has_login
                && (login.is_none() || login != password.as_deref().map(replica::login_mark))
            {
                late.push(format!("'{}' on node {}", keeper.database.servers.name, keeper.node));
            }
        }
        if late.is_empty() || began.elapsed() > NEW_LOGIN {
            return Ok(late);
        }
        std::thread::sleep(PACE);
    }
}

/// Those whose server runs.
fn running<'a>(s: &'a ClusterStatus, group: &'a str) -> impl Iterator<Item = Keeper<'a>> {
    let instances = s.groups.iter().filter(move |g| g.name == group).flat_map(|g| &g.instances);
    let running = instances.filter(|i| {
        i.state == GroupState::Online
            && i.replica.is_some_and(|r| matches!(r.role, Role::Primary | Role::Standby))
    });
    running.flat_map(move |i| Keeper::find(s, group, &i.node))
}

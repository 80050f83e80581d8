//! OCF resource agents, as defined by the OCF Resource Agent API 1.1 and Pacemaker: programs under
//! `/usr/lib/ocf/resource.d/PROVIDER/` that are called with an action and take their parameters
//! from the environment.
//!
//! An agent is the resource type `ocf:PROVIDER:NAME`, and its meta-data (`metadata`) is the type's
//! schema. This module finds, describes and calls agents, and interprets their exit status.
//! `kinds::agent` builds a resource on top of that.

mod abilities;
mod metadata;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use wolfpack_host::lock;
use wolfpack_kinds::properties::{ProcessProperties, resolved};
use wolfpack_kinds::schema::{AGENT_PREFIX, TypeSchema};
use wolfpack_resource::equipment::OCF_ROOT;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::action::{Action, Keep, Outcome, PATH};
use wolfpack_types::config::valid_name;

use self::abilities::Abilities;
pub(crate) use wolfpack_admin::replica::PROMOTED;

/// How long an agent may take to describe itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long an agent may look at parameters.
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(20);

/// The version of Pacemaker's environment that agents may ask for: that of Pacemaker 2.1.5.
const FEATURE_SET: &str = "3.16.2";

/// An agent of this node.
#[derive(Debug)]
pub(crate) struct Agent {
    provider: String,
    name: String,
    path: PathBuf,
    pub(crate) schema: TypeSchema,
    pub(crate) abilities: Abilities,
}

/// What an action's end means.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// Done; of a monitor: it runs.
    Success,
    /// Of a monitor: it does not run, and nothing of it is left.
    NotRunning,
    /// It failed; trying again may help.
    Failed(Fault),
    /// It can never succeed on this node as things are.
    Unfit(Fault),
}

impl Verdict {
    /// By the exit status, and the reason that the agent gives.
    pub(crate) fn of(action: &str, outcome: &Outcome) -> Self {
        // A start or stop also has the application's own output, which may have a password.
        let report = || {
            reason(&outcome.text())
                .or_else(|| ["monitor", "validate-all"].contains(&action).then(|| outcome.line()))
        };
        let fault = |meaning: &str| match report() {
            Some(report) => Fault(format!("{meaning}: {report}")),
            None => meaning.into(),
        };
        let Some(status) = outcome.status else {
            return Self::Failed(fault("the agent was killed by a signal"));
        };
        match status {
            // 190: it runs, degraded (Pacemaker).
            0 | 190 => Self::Success,
            7 => Self::NotRunning,
            2 => Self::Unfit(fault("the agent refuses its parameters")),
            3 => Self::Unfit(fault(&format!("the agent does not support the action '{action}'"))),
            4 => Self::Unfit(fault("the agent lacks a permission")),
            5 => Self::Unfit(fault("a program that it needs is not installed on this node")),
            6 => Self::Unfit(fault("its configuration is invalid")),
            // Which role it has is looked at by who has given it one.
            8 | 191 if action == "monitor" => Self::Success,
            9 => Self::Failed(fault("it runs promoted and has failed")),
            1 => Self::Failed(fault("it failed")),
            other => Self::Failed(fault(&format!("the agent failed with status {other}"))),
        }
    }
}

/// The last `ocf-exit-reason:` of what an agent said.
fn reason(text: &str) -> Option<String> {
    let last = text.lines().rev().find_map(|l| l.trim().strip_prefix("ocf-exit-reason:"))?;
    Some(last.trim().to_owned()).filter(|r| !r.is_empty())
}

/// Of whom an action is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instance<'a> {
    pub(crate) resource: &'a str,
    pub(crate) node: &'a str,
    /// Where agents keep what they must remember.
    pub(crate) state_dir: &'a Path,
    pub(crate) properties: &'a BTreeMap<String, String>,
}

impl Agent {
    /// Finds an agent by `PROVIDER/NAME`, and asks it for its meta-data.
    ///
    /// # Errors
    /// It is not here, or no agent.
    pub(crate) fn load(agent: &str) -> Result<Self, Fault> {
        let path = path_of(agent)?;
        let (provider, name) = agent.split_once('/').unwrap_or_default();
        let environment = BTreeMap::from([
            ("PATH".into(), PATH.into()),
            ("OCF_ROOT".into(), OCF_ROOT.into()),
            ("OCF_RA_VERSION_MAJOR".into(), "1".into()),
            ("OCF_RA_VERSION_MINOR".into(), "1".into()),
            ("OCF_RESOURCE_TYPE".into(), name.into()),
            ("OCF_RESOURCE_PROVIDER".into(), provider.into()),
        ]);
        let arguments = vec!["meta-data".into()];
        let ask = Action {
            program: path.clone(),
            arguments,
            environment,
            timeout: DESCRIBE_TIMEOUT,
            inside: true,
            process: ProcessProperties::default(),
        };
        let outcome = ask.run(None, Keep::Output(metadata::BYTES_MAX + 1), &|| Ok(()))?;
        let of_it = |why: String| Fault(format!("the agent {}: {why}", path.display()));
        // Some agents describe themselves and end with another status all the same.
        let text = String::from_utf8_lossy(&outcome.words);
        if text.trim().is_empty() {
            let status =
                outcome.status.map_or_else(|| "a signal".into(), |s| format!("status {s}"));
            return Err(of_it(format!("it printed no meta-data and exited with {status}")));
        }
        let parsed = metadata::parse(provider, name, text.trim_start()).map_err(of_it)?;
        let (schema, abilities) = parsed;
        Ok(Self { provider: provider.into(), name: name.into(), path, schema, abilities })
    }

    /// Its program.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a resource with these properties is to be promoted.
    pub(crate) fn is_promoted(&self, properties: &BTreeMap<String, String>) -> bool {
        self.abilities.promotes && self.schema.value(properties, PROMOTED) == Some("true")
    }

    /// A call of one of its actions. `interval`: of a monitor, and zero for a probe.
    pub(crate) fn action(
        &self,
        action: &str,
        timeout: Duration,
        interval_ms: u32,
        instance: Instance<'_>,
    ) -> Action {
        let mut environment = BTreeMap::from([
            ("PATH".into(), PATH.into()),
            ("HOME".into(), "/root".into()),
            ("OCF_ROOT".into(), OCF_ROOT.into()),
            ("OCF_RA_VERSION_MAJOR".into(), "1".into()),
            ("OCF_RA_VERSION_MINOR".into(), "1".into()),
            ("OCF_RESOURCE_INSTANCE".into(), instance.resource.into()),
            ("OCF_RESOURCE_TYPE".into(), self.name.clone()),
            ("OCF_RESOURCE_PROVIDER".into(), self.provider.clone()),
            ("OCF_RESKEY_crm_feature_set".into(), FEATURE_SET.into()),
            ("OCF_RESKEY_CRM_meta_name".into(), action.into()),
            ("OCF_RESKEY_CRM_meta_timeout".into(), timeout.as_millis().to_string()),
            ("OCF_RESKEY_CRM_meta_interval".into(), interval_ms.to_string()),
            ("OCF_RESKEY_CRM_meta_on_node".into(), instance.node.into()),
            ("HA_RSCTMP".into(), instance.state_dir.display().to_string()),
            // To standard error, which is read here.
            ("HA_LOGFACILITY".into(), "none".into()),
            ("HA_debug".into(), "0".into()),
        ]);
        // The agent's own; ours (limits, timeouts) mean nothing to it.
        let private = self.schema.properties.iter().filter(|p| p.private);
        for name in private.map(|p| &*p.name) {
            if let Some(value) = instance.properties.get(name) {
                environment.insert(format!("OCF_RESKEY_{name}"), value.clone());
            }
        }
        if self.is_promoted(instance.properties) {
            environment.extend(abilities::roles());
        }
        if let Some(nodes) = instance.properties.get(resolved::INSTANCES) {
            environment.extend(abilities::clones(
                nodes,
                instance.node,
                self.is_promoted(instance.properties),
            ));
        }
        let program = self.path.clone();
        let arguments = vec![action.into()];
        // An agent may have a parameter `user` of its own.
        let ours = |name: &str| self.schema.properties.iter().any(|p| p.name == name && !p.private);
        let common = instance.properties.iter().filter(|(name, _)| ours(name));
        let process = ProcessProperties::of(&common.map(|(k, v)| (k.clone(), v.clone())).collect());
        Action { program, arguments, environment, timeout, inside: true, process }
    }
}

/// The program of `PROVIDER/NAME`: nothing outside the agents' directory is meant.
fn path_of(agent: &str) -> Result<PathBuf, Fault> {
    let good = agent.split_once('/').filter(|(p, n)| valid_name(p) && valid_name(n));
    let Some((provider, name)) = good else {
        let shown: String = agent.chars().take(80).collect();
        return Err(Fault(format!("'{shown}' is not an agent: expected PROVIDER/NAME")));
    };
    let path = Path::new(OCF_ROOT).join("resource.d").join(provider).join(name);
    if path.is_file() {
        return Ok(path);
    }
    let all = agents().into_iter().map(|a| a.1).collect::<Vec<_>>();
    let near = all.iter().find(|n| n.eq_ignore_ascii_case(name));
    let hint = match near {
        Some(near) => format!("did you mean '{near}'?"),
        None if all.is_empty() => "install the package resource-agents".into(),
        None => "is its package installed on this node?".into(),
    };
    Err(Fault(format!("there is no agent {}; {hint}", path.display())))
}

/// All agents of this node: provider and name.
fn agents() -> Vec<(String, String)> {
    let entries = |dir: &Path| {
        let names = fs::read_dir(dir).into_iter().flatten().flatten();
        let names = names.filter_map(|e| e.file_name().into_string().ok());
        let mut names: Vec<String> = names.filter(|n| valid_name(n)).take(4096).collect();
        names.sort();
        names
    };
    let root = Path::new(OCF_ROOT).join("resource.d");
    let of = |p: String| entries(&root.join(&p)).into_iter().map(move |n| (p.clone(), n));
    entries(&root).into_iter().flat_map(of).collect()
}

/// What an agent says of its type: `ocf:PROVIDER:NAME`.
///
/// # Errors
/// It is not here, or no agent; the words say which.
pub fn describe(kind: &str) -> Result<TypeSchema, Fault> {
    let agent = kind.strip_prefix(AGENT_PREFIX).unwrap_or(kind).replacen(':', "/", 1);
    Agent::load(&agent).map(|a| a.schema)
}

/// What an agent says of parameters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Validity {
    Good,
    /// They are wrong, wherever that is asked.
    Wrong(String),
    /// This node cannot run it so at present: another may, or this one once its disk is here.
    NotHere(String),
}

/// Has an agent look at parameters (`validate-all`), before there is a resource that has them.
///
/// # Errors
/// There is no such agent, or it does not answer.
pub fn validate(kind: &str, properties: &BTreeMap<String, String>) -> Result<Validity, Fault> {
    let agent = kind.strip_prefix(AGENT_PREFIX).unwrap_or(kind).replacen(':', "/", 1);
    let agent = Agent::load(&agent)?;
    // Its own, and gone with this call: files of that name in a directory which everybody writes to
    // would be followed.
    let mut state_dir = tempfile::Builder::new();
    let state_dir =
        state_dir.prefix("wolfpack-validate-").permissions(Permissions::from_mode(0o700));
    let state_dir = state_dir.tempdir();
    let state_dir = state_dir.map_err(|e| Fault::of(&e).while_doing("making its directory"))?;
    let instance = Instance { resource: "new", node: "", state_dir: state_dir.path(), properties };
    let mut action = agent.action("validate-all", VALIDATE_TIMEOUT, 0, instance);
    // The words alone, as far as the agent can tell them from what is there (API 1.1).
    action.environment.insert("OCF_CHECK_LEVEL".into(), "0".into());
    action.process = action.process.unlimited();
    if let Some(name) = &action.process.user {
        let (uid, gid, _) = wolfpack_supervision::launch::user(name)?;
        std::os::unix::fs::chown(state_dir.path(), Some(uid), Some(gid))
            .map_err(|e| Fault::of(&e).while_doing(format_args!("asking it as user '{name}'")))?;
    }
    let outcome = action.run(None, Keep::End, &|| Ok(()))?;
    // Agents take a file on a disk that is elsewhere for a mistake (6).
    let mut values = agent.schema.properties.iter().filter(|p| p.private);
    let elsewhere = values.any(|p| {
        let value = agent.schema.value(properties, &p.name).unwrap_or_default();
        value.starts_with('/') && !Path::new(value).exists()
    });
    Ok(match (outcome.status, Verdict::of("validate-all", &outcome)) {
        // 3: it has no such action.
        (Some(3), _) | (_, Verdict::Success | Verdict::NotRunning) => Validity::Good,
        (Some(2), Verdict::Unfit(fault)) => Validity::Wrong(fault.0),
        (Some(6), Verdict::Unfit(fault)) if !elsewhere => Validity::Wrong(fault.0),
        (_, Verdict::Failed(fault) | Verdict::Unfit(fault)) => Validity::NotHere(fault.0),
    })
}

/// The agents that a monitor has asked for their meta-data. Asked again when the file is another.
#[derive(Debug, Default)]
pub(crate) struct Agents {
    loaded: Mutex<BTreeMap<String, (SystemTime, Arc<Agent>)>>,
}

impl Agents {
    /// # Errors
    /// As [`Agent::load`].
    pub(crate) fn get(&self, agent: &str) -> Result<Arc<Agent>, Fault> {
        let modified = fs::metadata(path_of(agent)?).and_then(|m| m.modified());
        let modified = modified.map_err(|e| Fault::of(&e))?;
        // Held meanwhile: a second resource of the type waits for the same.
        let mut loaded = lock(&self.loaded);
        if let Some((then, agent)) = loaded.get(agent)
            && *then == modified
        {
            return Ok(Arc::clone(agent));
        }
        let made = Arc::new(Agent::load(agent)?);
        loaded.insert(agent.into(), (modified, Arc::clone(&made)));
        Ok(made)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(action: &str, status: Option<i32>, words: &str) -> Verdict {
        Verdict::of(
            action,
            &Outcome {
                status,
                words: words.into(),
                cut: false,
                secrets: wolfpack_kinds::redaction::Secrets::default(),
            },
        )
    }

    #[test]
    fn every_status_has_its_meaning() {
        use Verdict::{Failed, NotRunning, Success, Unfit};
        assert_eq!(verdict("start", Some(0), ""), Success);
        assert_eq!(verdict("monitor", Some(7), "ocf-exit-reason:no pid"), NotRunning);
        assert_eq!(verdict("monitor", Some(8), ""), Success);
        for status in [2, 3, 4, 5, 6] {
            assert!(matches!(verdict("start", Some(status), "x"), Unfit(_)), "{status}");
        }
        for status in [Some(1), Some(8), Some(9), Some(99), None] {
            assert!(matches!(verdict("start", status, "x"), Failed(_)), "{status:?}");
        }
        let said = "Dec 1 INFO: looking\nocf-exit-reason:first\nocf-exit-reason: no binary\nbye\n";
        let Unfit(fault) = verdict("start", Some(5), said) else { panic!() };
        assert_eq!(fault.0, "a program that it needs is not installed on this node: no binary");
    }

    #[test]
    fn agents_are_named_by_provider_and_name_alone() {
        for bad in ["", "x", "/x", "../x", "heartbeat/../../x", "heartbeat/", "a/b/c", "a/b c"] {
            assert!(path_of(bad).unwrap_err().0.contains("expected PROVIDER/NAME"), "{bad}");
        }
        assert!(path_of("no-such/agent").unwrap_err().0.contains("there is no agent"));
    }

    #[test]
    fn all_agents_of_the_package_describe_themselves() {
        let all = agents();
        if all.is_empty() {
            wolfpack_skip::skip("the package resource-agents is not installed");
            return;
        }
        assert!(all.len() > 100, "{} agents only", all.len());
        // On Debian 13 that one imports Python modules which its package does not install.
        for (provider, name) in all.into_iter().filter(|(_, name)| name != "powervs-subnet") {
            let schema = describe(&format!("ocf:{provider}:{name}")).unwrap();
            assert_eq!(schema.name, format!("ocf:{provider}:{name}"));
            schema.registration().check_bounds().unwrap();
        }
    }
}

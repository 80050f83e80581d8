//! Stands in for the tools of Pacemaker that agents call. This program is linked under their names.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use wolfpack_admin::replica::Role;
use wolfpack_replica::control::Setup;

use super::attributes::{Attribute, BANNED, score_name};
use crate::cluster::{Cluster, View};
use crate::process::{Stopwatch, TIMEOUT};

/// Agents ask `crm_node` for the name of the node only if there is a `pacemakerd`.
pub(crate) const NAMES: [&str; 8] = [
    "attrd_updater",
    "cibadmin",
    "crm_attribute",
    "crm_master",
    "crm_mon",
    "crm_node",
    "crm_resource",
    "pacemakerd",
];
/// Pacemaker's exit status for an attribute that is not set.
const NOT_SET: u8 = 105;

/// The spellings of each option, the first being its name here, and whether it has a value.
const OPTIONS: [(&str, bool); 15] = [
    ("-N --node", true),
    ("-n --name --attr-name", true),
    ("-v --update --attr-value -U", true),
    ("-l --lifetime", true),
    ("-t --type", true),
    ("-s --set-name --set", true),
    ("-d --default --delay", true),
    ("-r --resource", true),
    ("-g --get-parameter", true),
    ("-G --query --get-value", false),
    ("-D --delete --delete-attr", false),
    ("-q --quiet -Q", false),
    ("-p --promotion --private", false),
    ("-m --meta", false),
    ("-B --ban", false),
];

type Options<'a> = BTreeMap<&'static str, &'a str>;

/// Returns the directory with the links.
pub(super) fn install(setup: &Setup) -> Result<PathBuf> {
    let directory = setup.run_dir.join(format!("replicas/{}.tools", setup.group));
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir(&directory)?;
    for name in NAMES {
        std::os::unix::fs::symlink(std::env::current_exe()?, directory.join(name))?;
    }
    Ok(directory)
}

fn parse<'a>(arguments: &[&'a str]) -> Result<Options<'a>> {
    let mut options = Options::new();
    let mut rest = arguments.iter().copied().peekable();
    while let Some(argument) = rest.next() {
        let (name, value) =
            argument.split_once('=').map_or((argument, None), |(name, value)| (name, Some(value)));
        let known =
            OPTIONS.iter().find(|(spellings, _)| spellings.split(' ').any(|one| one == name));
        let (spellings, has_value) =
            known.with_context(|| format!("Wolfpack does not support the option '{name}'"))?;
        let value = match name {
            _ if *has_value => value.or_else(|| rest.next()),
            // The name of the resource may follow.
            "-p" | "--promotion" => {
                value.or_else(|| rest.next_if(|word| !word.starts_with('-'))).or(Some(""))
            }
            _ => Some(""),
        };
        options.insert(
            &spellings[..2],
            value.with_context(|| format!("option '{name}' needs a value"))?,
        );
    }
    Ok(options)
}

/// Waits out a regroup, which an agent would take for a missing attribute or a failure.
fn with_cluster<T>(setup: &Setup, work: impl Fn(&mut Cluster<'_>) -> Result<T>) -> Result<T> {
    let mut cluster = Cluster::new(setup);
    let mut time = Stopwatch::default();
    loop {
        match cluster.read().and_then(|()| work(&mut cluster)) {
            Err(_) if time.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_millis(100)),
            outcome => return outcome,
        }
    }
}

pub(crate) fn run(setup: &Setup, tool: &str, arguments: &[&str]) -> Result<ExitCode> {
    let view = || with_cluster(setup, |cluster| Ok(cluster.view.clone()));
    let answer = match (tool, arguments) {
        ("pacemakerd", _) => Some("Pacemaker 2.1.5".into()),
        ("cibadmin", ["-Q"]) => Some(String::new()),
        ("crm_node", ["-n" | "--name"]) => Some(setup.node_name.clone()),
        ("crm_node", ["-p" | "--partition"]) => {
            let view = view()?;
            let members = view
                .nodes
                .iter()
                .map(|node| &*node.name)
                .filter(|name| view.incarnation(name).is_some());
            Some(members.collect::<Vec<_>>().join(" "))
        }
        ("crm_mon", _) if arguments.iter().any(|a| a.ends_with("xml") || *a == "-X") => {
            Some(state(setup, &view()?))
        }
        ("cibadmin" | "crm_node" | "crm_mon", _) => {
            bail!("Wolfpack does not support '{tool} {}'", arguments.join(" "))
        }
        _ => parse(arguments)
            .and_then(|options| attribute(setup, tool, &options))
            .context(tool.to_owned())?,
    };
    answer.iter().filter(|text| !text.is_empty()).for_each(|text| println!("{text}"));
    Ok(answer.map_or_else(|| NOT_SET.into(), |_| ExitCode::SUCCESS))
}

/// What to print; none if the attribute is not set.
fn attribute(setup: &Setup, tool: &str, options: &Options<'_>) -> Result<Option<String>> {
    let get = |name| options.get(name).copied();
    let has = |name| options.contains_key(name);
    let store = |attribute: Attribute<'_>, text| {
        with_cluster(setup, |cluster| attribute.set(cluster, text)).map(|()| Some(String::new()))
    };
    let node = get("-N").unwrap_or(&setup.node_name);
    if tool == "crm_resource" {
        return match get("-g").filter(|_| has("-m")) {
            Some(name) => {
                Ok(std::env::var(format!("OCF_RESKEY_CRM_meta_{}", name.replace('-', "_"))).ok())
            }
            None if has("-B") => {
                store(Attribute { node, name: BANNED, is_transient: true }, Some("true"))
            }
            None => bail!("Wolfpack supports only --meta --get-parameter, and --ban"),
        };
    }
    let scored = get("-p").filter(|name| !name.is_empty()).unwrap_or(&setup.resource);
    let is_attrd = tool == "attrd_updater";
    let score = score_name(scored);
    let is_score = tool == "crm_master" || has("-p") && !is_attrd;
    let scope = match get("-l").or_else(|| get("-t")) {
        Some(scope) => scope,
        None if is_attrd || has("-p") => "reboot",
        None if is_score || has("-N") => "forever",
        None => "crm_config",
    };
    let name = if is_score { &score } else { get("-n").context("it needs --name")? };
    let node = if scope == "crm_config" { "" } else { node };
    let attribute = Attribute { node, name, is_transient: ["reboot", "status"].contains(&scope) };
    if has("-v") || has("-D") {
        return store(attribute, get("-v"));
    }
    let value = with_cluster(setup, |cluster| Ok(attribute.get(&cluster.view)))?;
    if is_attrd {
        return Ok(Some(format!(
            "name=\"{name}\" host=\"{node}\" value=\"{}\"",
            value.unwrap_or_default()
        )));
    }
    let shown =
        |value| if has("-q") { value } else { format!("scope={scope}  name={name} value={value}") };
    Ok(value.or_else(|| get("-d").map(Into::into)).map(shown))
}

/// Agents read this with `grep`, so lines and the order of attributes are Pacemaker's.
fn state(setup: &Setup, view: &View) -> String {
    let mut xml = "<pacemaker-result>\n<nodes>\n".to_owned();
    for node in &view.nodes {
        let online = view.incarnation(&node.name).is_some();
        xml += &format!("<node name=\"{}\" id=\"{}\" online=\"{online}\"/>\n", node.name, node.id);
    }
    xml += "</nodes>\n<resources>\n";
    let own = view.report(setup.node).unwrap_or_default();
    let all =
        view.peers.iter().map(|peer| (&peer.name, &peer.report)).chain([(&setup.node_name, &own)]);
    for (node, report) in all.filter(|(_, report)| report.shown.role != Role::Stopped) {
        let role = if report.shown.role == Role::Primary { "Promoted" } else { "Unpromoted" };
        xml += &format!(
            "<resource id=\"{}\" resource_agent=\"ocf\" role=\"{role}\" active=\"true\" orphaned=\"false\" failed=\"false\">\n\
             <node name=\"{node}\"/>\n</resource>\n",
            setup.resource
        );
    }
    xml + "</resources>\n</pacemaker-result>"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_all_spellings_and_an_unknown_one_is_refused() {
        let short = parse(&["-N", "a", "-v", "-INFINITY", "-n", "x=y", "-q"]).unwrap();
        assert_eq!(
            short,
            parse(&["--quiet", "--node=a", "--update", "-INFINITY", "--name=x=y"]).unwrap()
        );
        assert_eq!(short["-v"], "-INFINITY");
        assert_eq!(
            parse(&["-p", "server", "-v", "5"]).unwrap(),
            [("-p", "server"), ("-v", "5")].into()
        );
        assert_eq!(parse(&["-p", "-v", "5"]).unwrap(), [("-p", ""), ("-v", "5")].into());
        assert!(parse(&["--utilization"]).is_err() && parse(&["-v"]).is_err());
    }
}

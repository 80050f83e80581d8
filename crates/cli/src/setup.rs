//! `wolfpack cluster create` on an unconfigured machine: chooses defaults and shows them, generates
//! the keys, writes the configuration, starts the units and creates the cluster. A failed set-up is
//! rolled back.

mod files;
pub(crate) mod interrupt;
pub(crate) mod join;
pub(crate) mod life;
pub(crate) mod machine;
mod settings;
pub(crate) mod units;

use std::io::{BufRead, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args as ClapArgs;
use serde_json::json;
use toml::{Table, Value};
use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_types::config::{Config, GATEWAY, initiator_of, valid_name};
use wolfpack_types::membership::{can_be_reserved, shown_place};
use wolfpack_types::pair::OwnerLoss;

pub(crate) use files::{Places, as_root, make_directory, own_key, write_secret};

use crate::exit::{Exit, Failure};
use crate::output::{Output, SETUP_LOG};
use crate::session::Session;
use crate::setup::machine::{Candidate, Interface};

/// What comes after the first node.
pub(crate) const NEXT: &str = "\
On a machine without a configuration, this is the first of three commands:
  wolfpack cluster create NAME --witness DISK     on the first machine
  wolfpack node token                             on the first machine: prints a token for one machine
  wolfpack node join TOKEN                        on the second machine
Without a witness, one of two nodes fails over only as '--on-loss' says; see 'wolfpack quorum set --help'.";

pub(crate) const START_OVER: &str = "wolfpack node leave --force --yes";

/// For the witness to be prepared, the first view, and a slow machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What may be given; the rest is chosen.
#[derive(ClapArgs, Clone, Debug, Default)]
pub(crate) struct SetupOptions {
    /// Name of this node; default: the host name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// An interface whose network the cluster uses; may be repeated; default: all suitable ones
    #[arg(long = "network", value_name = "[NAME=]INTERFACE")]
    networks: Vec<String>,
    /// The witness: /dev/disk/by-id/..., iscsi://host:port/iqn/lun, share:/directory, file:/path, or the line of
    /// 'wolfpack-witness invite' on another machine; '-' reads it from standard input
    #[arg(long, value_name = "PLACE", value_parser = crate::flags::witness)]
    witness: Option<String>,
    /// How a witness disk keeps other initiators out; default: reserve. 'none' suits disks that ignore a LUN reset
    #[arg(long, value_name = "EXCLUSION", value_parser = ["reserve", "none"])]
    exclusion: Option<String>,
    /// Without a witness: what the second node does when the one that runs the groups is lost
    #[arg(long, value_name = "CHOICE", conflicts_with = "witness", value_parser = crate::flags::owner_loss())]
    on_loss: Option<OwnerLoss>,
    /// More settings for all nodes ([times], [security], profile = ...): a TOML file
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
    /// Ask no questions (the default without a terminal)
    #[arg(long, short)]
    yes: bool,
}

impl SetupOptions {
    const fn any(&self) -> bool {
        self.node.is_some()
            || !self.networks.is_empty()
            || self.witness.is_some()
            || self.exclusion.is_some()
            || self.settings.is_some()
            || self.on_loss.is_some()
    }
}

/// Whether this machine is to be set up first: nothing of a node is there.
pub(crate) fn needed(session: &Session, places: &Places) -> bool {
    let usual = session.socket == Path::new(wolfpack_client::DEFAULT_SOCKET);
    usual && !session.socket.exists() && !places.config.exists()
}

/// Creates the cluster, and the node before if there is none.
pub(crate) fn create(
    session: &Session,
    output: &mut Output,
    name: &str,
    overwrite: bool,
    options: &SetupOptions,
) -> Result<(), Failure> {
    let places = Places::default();
    if !needed(session, &places) {
        if options.any() {
            let what = format!("this machine is already configured ({})", places.config.display());
            let advice = "omit the options: the cluster is created from the nodes in this file";
            return Err(Failure::new(Exit::Invalid, what, advice));
        }
        return ask_create(session, output, name, overwrite);
    }
    as_root("set up a node")?;
    if !valid_name(name) {
        let what = format!("'{}' is not a valid cluster name", name.escape_debug());
        let advice = "use 1 to 63 letters, digits, '-', '_' and '.'";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    units::available()?;
    places.must_be_new()?;
    output.keep_transcript(SETUP_LOG.as_ref(), "cluster create");
    let plan = plan(name, options, output)?;
    output.progress(&format!("Cluster '{name}', its first node:\n{}", plan.in_words()));
    if !options.yes && !confirmed("Create it?") {
        return Err(Failure::new(Exit::Usage, "nothing was done", ""));
    }
    interrupt::advise(format!("to undo the set-up, run '{START_OVER}'; then repeat the command"));
    let start = |output: &mut Output| {
        let status = start(session, output, name, overwrite)?;
        if options.on_loss.is_some() {
            session.ask(&crate::commands::quorum::by_majority(options.on_loss))?;
        }
        Ok(status)
    };
    let status = set_up(output, &places, &plan, start, units::stop)?;
    // The cluster runs: whatever fails from here on, it stays.
    let next = "next: run 'wolfpack node token' here, then 'wolfpack node join TOKEN' on the second machine";
    let text = format!("cluster '{name}' is running, with node '{}'\n{next}", status.node);
    output.local(&json!({ "reply": "created", "cluster": name, "node": status.node }), &text)
}

/// Makes this machine a node that `start` starts; if that fails, all is as it was before.
fn set_up<T>(
    output: &mut Output,
    places: &Places,
    plan: &Plan,
    start: impl FnOnce(&mut Output) -> Result<T, Failure>,
    stop: impl FnOnce(),
) -> Result<T, Failure> {
    // Somebody may have set the machine up while this command waited for an answer.
    places.must_be_new()?;
    let key = own_key(places)?;
    let text = plan.config(places, key.public().to_string())?;
    if let Some(folder) = places.key.parent() {
        make_directory(folder, 0o755)?;
    }
    // Only one command can make the key. Whoever has not made it has nothing to take back: what is there
    // is another one's.
    crate::commands::key::new_key(&places.key)?;
    let started = write_secret(&places.config, &text).and_then(|()| start(output));
    if started.is_err() {
        output.progress("undoing the setup");
        stop();
        places.remove()?;
    }
    started
}

/// Starts the units, creates the cluster and waits until it runs.
fn start(
    session: &Session,
    output: &mut Output,
    name: &str,
    overwrite: bool,
) -> Result<Box<ClusterStatus>, Failure> {
    output.progress("starting the guard and the cluster service");
    units::start()?;
    units::wait_service(session)?;
    output.progress("creating the cluster");
    let request = Request::ClusterCreate { name: name.to_owned(), overwrite };
    session.waiting_at_least(TIMEOUT).ask(&request)?;
    units::wait_member(session, output, TIMEOUT)
}

fn ask_create(
    session: &Session,
    output: &mut Output,
    name: &str,
    overwrite: bool,
) -> Result<(), Failure> {
    let request = Request::ClusterCreate { name: name.to_owned(), overwrite };
    let reply = session.waiting_at_least(Duration::from_secs(60)).ask(&request)?;
    output.reply(&reply, || format!("cluster '{name}' is created"))
}

/// Asks a person; where there is none, the answer is yes, as a script has said what it wants: unless it has
/// said 'n'.
fn confirmed(question: &str) -> bool {
    let said = answer(&format!("{question} [Y/n] ")).or_else(piped);
    said.is_none_or(|said| !said.to_lowercase().starts_with('n'))
}

/// Whether a person could answer a question.
pub(crate) fn is_attended() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a person for something that cannot be taken back; where there is none, the answer is no.
pub(crate) fn wanted(question: &str) -> bool {
    answer(&format!("{question} [y/N] ")).is_some_and(|said| said.to_lowercase().starts_with('y'))
}

/// What waits in standard input, if that is a single short word. More is not for this command, but the rest of
/// the script that has called it, and is left there.
fn piped() -> Option<String> {
    const NO: u64 = "no\n".len() as u64;
    let input = std::io::stdin();
    let waiting = rustix::io::ioctl_fionread(&input).ok()?;
    if input.is_terminal() || !(1..=NO).contains(&waiting) {
        return None;
    }
    let mut said = String::new();
    input.lock().take(waiting).read_to_string(&mut said).ok()?;
    Some(said.trim().to_owned())
}

fn answer(question: &str) -> Option<String> {
    let input = std::io::stdin();
    let mut error = std::io::stderr();
    if !is_attended() {
        return None;
    }
    write!(error, "{question}").and_then(|()| error.flush()).ok()?;
    let mut said = String::new();
    input.lock().read_line(&mut said).ok()?;
    Some(said.trim().to_owned())
}

/// What was chosen.
#[derive(Debug)]
struct Plan {
    node: String,
    networks: Vec<(String, Interface)>,
    witness: Option<String>,
    exclusion: Option<String>,
    settings: Table,
}

fn plan(cluster: &str, options: &SetupOptions, output: &mut Output) -> Result<Plan, Failure> {
    let node = options.node.clone().unwrap_or_else(machine::host_name);
    if !valid_name(&node) || node == "localhost" {
        let what = format!("'{}' is not a valid node name", node.escape_debug());
        return Err(Failure::new(Exit::Invalid, what, "choose another one: --node NAME"));
    }
    machine::identity()?;
    let all = if options.networks.is_empty() {
        machine::usual_interfaces()
    } else {
        machine::interfaces(|_| true)
    }?;
    let mut networks = choose(&all, &options.networks)?;
    let mut settings = match &options.settings {
        None => Table::new(),
        Some(path) => settings::read(path, output)?,
    };
    settings::name(&mut networks, &settings)?;
    let witness = match options.on_loss {
        Some(_) => None,
        None => options.witness.clone().or_else(|| propose_witness(options.yes, output)),
    };
    if witness.as_ref().is_some_and(|place| place.starts_with("iscsi://"))
        && let Value::Table(iscsi) = settings.entry("iscsi").or_insert(Table::new().into())
    {
        iscsi.entry("initiator").or_insert(initiator_of(cluster).into());
    }
    Ok(Plan { node, networks, witness, exclusion: options.exclusion.clone(), settings })
}

/// The networks by their names: those asked for, or one for each interface.
fn choose(all: &[Interface], wanted: &[String]) -> Result<Vec<(String, Interface)>, Failure> {
    let fit = machine::networks(all);
    let known = || fit.iter().map(|i| i.name.as_str()).collect::<Vec<_>>().join(", ");
    if fit.is_empty() {
        let what = "this machine has no interface with an address that other machines can reach";
        return Err(Failure::new(
            Exit::Invalid,
            what,
            "configure one (see 'ip address'), then try again",
        ));
    }
    if wanted.is_empty() {
        return Ok(fit.into_iter().take(16).map(|i| (i.name.clone(), i)).collect());
    }
    let named = wanted.iter().map(|given| {
        let (name, interface) = given.split_once('=').unwrap_or((given, given));
        let found = fit.iter().find(|i| i.name == interface).cloned();
        found.map(|i| (name.to_owned(), i)).ok_or_else(|| {
            let what = format!("'{interface}' is not an interface with an address");
            Failure::new(Exit::Invalid, what, format!("the interfaces are {}", known()))
        })
    });
    named.collect()
}

/// Shows which disks could be the witness; a person may take one.
fn propose_witness(yes: bool, output: &mut Output) -> Option<String> {
    let found = machine::witness_candidates();
    if found.is_empty() {
        return None;
    }
    let (taken, found): (Vec<_>, Vec<_>) = found.into_iter().partition(|disk| disk.of.is_some());
    for disk in &taken {
        output.progress(&taken_in_words(disk));
    }
    if found.is_empty() {
        return None;
    }
    output.progress("Disks that could be the witness (small, blank, on a storage network):");
    for (n, disk) in found.iter().enumerate() {
        let place = disk.place.display();
        let mib = disk.bytes >> 20;
        output.progress(&format!("  {}  {place}  {mib} MiB  {}", n + 1, disk.model));
    }
    let said = if yes { None } else { answer("Number of the witness (Enter: none): ") };
    let Some(said) = said else {
        output.progress("  to use one: --witness DISK");
        return None;
    };
    let number: usize = said.parse().ok()?;
    found.get(number.checked_sub(1)?).map(|disk| disk.place.display().to_string())
}

/// Of a disk that is a witness already: most likely this machine was to join that cluster.
fn taken_in_words(disk: &Candidate) -> String {
    let whose = match disk.of.as_deref() {
        Some(name) if !name.is_empty() => format!("cluster '{}'", name.escape_debug()),
        _ => "another cluster".to_owned(),
    };
    format!(
        "{} is the witness of {whose}: to join that cluster, run 'wolfpack node token' on one of \
         its nodes, and 'wolfpack node join TOKEN' here",
        disk.place.display()
    )
}

impl Plan {
    fn in_words(&self) -> String {
        let mut text = format!("  node     {}\n", self.node);
        for (name, i) in &self.networks {
            text += &format!("  network  {name}: {}/{} on {}\n", i.address, i.prefix, i.name);
        }
        text += &match &self.witness {
            Some(place) => format!("  witness  {}", shown_place(place)),
            None => "  witness  none: see 'wolfpack quorum set --help'".to_owned(),
        };
        text
    }

    /// The configuration, checked.
    fn config(&self, places: &Places, public_key: String) -> Result<String, Failure> {
        let text = |text: &str| Value::String(text.to_owned());
        let mut file = self.settings.clone();
        let mut own = Table::new();
        own.insert("id".into(), Value::Integer(1));
        own.insert("name".into(), text(&self.node));
        own.insert("public_key".into(), Value::String(public_key));
        let mut addresses = Table::new();
        let mut networks = Vec::new();
        for (name, interface) in &self.networks {
            addresses.insert(name.clone(), Value::String(interface.address.to_string()));
            let mut network = settings::of(&self.settings, name, &interface.name);
            network.insert("name".into(), text(name));
            network.insert("interface".into(), text(&interface.name));
            if machine::has_gateway(&interface.name) {
                network.entry("reach").or_insert(vec![GATEWAY].into());
            }
            networks.push(Value::Table(network));
        }
        own.insert("addresses".into(), Value::Table(addresses));
        file.insert("node".into(), text(&self.node));
        file.insert("cluster_key".into(), text(&places.key.display().to_string()));
        file.insert("network".into(), Value::Array(networks));
        file.insert("peer".into(), Value::Array(vec![Value::Table(own)]));
        witness_into(&mut file, self.witness.as_deref(), self.exclusion.as_deref());
        finished(&file, "wolfpack cluster create")
    }
}

/// Quorum type and witness as a configuration says them.
pub(crate) fn witness_into(file: &mut Table, place: Option<&str>, exclusion: Option<&str>) {
    let mut witness = Table::new();
    let kind = match place.map(|place| (place, place.strip_prefix("share:"))) {
        None => "local",
        Some((_, Some(share))) => {
            witness.insert("share".into(), Value::String(share.to_owned()));
            "node-and-share"
        }
        Some((disk, None)) => {
            witness.insert("disk".into(), Value::String(disk.to_owned()));
            let usual = if can_be_reserved(disk) { "reserve" } else { "none" };
            let exclusion = exclusion.unwrap_or(usual).to_owned();
            witness.insert("exclusion".into(), Value::String(exclusion));
            "node-and-disk"
        }
    };
    file.insert("quorum".into(), Value::String(kind.into()));
    if witness.is_empty() {
        file.remove("witness");
    } else {
        file.insert("witness".into(), Value::Table(witness));
    }
}

/// The text of a configuration that the service would take.
pub(crate) fn finished(file: &Table, by: &str) -> Result<String, Failure> {
    let bad = |why: String| {
        let what = format!("these settings are invalid: {why}");
        Failure::new(Exit::Invalid, what, "nothing was done")
    };
    let body = toml::to_string(file).map_err(|e| bad(e.to_string()))?;
    let text = format!(
        "# Created by '{by}'. 'wolfpack config check FILE' checks it and shows the resulting \
         times.\n{body}"
    );
    Config::parse(&text).map_err(|e| bad(e.to_string()))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str, address: &str) -> Interface {
        Interface { name: name.into(), address: address.parse().unwrap(), prefix: 24 }
    }

    fn plan(witness: Option<&str>, settings: &str) -> Plan {
        let all = [interface("eth0", "10.0.0.1"), interface("eth1", "10.0.1.1")];
        Plan {
            node: "a".into(),
            networks: choose(&all, &["lan=eth0".into(), "eth1".into()]).unwrap(),
            witness: witness.map(Into::into),
            exclusion: None,
            settings: settings.parse().unwrap(),
        }
    }

    #[test]
    fn what_is_chosen_is_a_configuration() {
        let places = Places::default();
        let key = "ab".repeat(32);
        let disk = Some("iscsi://10.0.0.9:3260/iqn.2026-11.test:q/1");
        for witness in [None, disk, Some("share:/mnt/w"), Some("file:/w")] {
            let text = plan(witness, "profile = \"fast\"").config(&places, key.clone()).unwrap();
            let config = Config::parse(&text).unwrap();
            assert_eq!(config.witness.map(|w| w.place).as_deref(), witness, "{text}");
            let names: Vec<_> = config.networks.iter().map(|n| n.name.as_str()).collect();
            assert_eq!(names, ["lan", "eth1"]);
        }
        let refused = plan(None, "colour = \"red\"").config(&places, key).unwrap_err();
        assert!(refused.what.contains("colour"), "{}", refused.what);
    }

    #[test]
    fn only_what_this_command_has_made_is_taken_back() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let places =
            Places { config: at("e/w.toml"), key: at("e/key"), state: at("s"), run: at("r") };
        let (mut output, plan) = (Output::new(true), plan(None, ""));
        let mut create = |works: bool, stop: &mut dyn FnMut()| {
            let start = |_: &mut Output| {
                write_secret(&places.state.join("record"), "1")?;
                if works { Ok(()) } else { Err(Failure::new(Exit::Failed, "no start", "")) }
            };
            set_up(&mut output, &places, &plan, start, stop)
        };
        let never = &mut || panic!("the node of somebody else is stopped");

        let mut stopped = false;
        create(false, &mut || stopped = true).unwrap_err();
        assert!(stopped);
        places.must_be_new().unwrap();

        // Another command is about to make the key, and this one has not seen it yet: it cannot be told by
        // looking, as a link that leads nowhere.
        std::os::unix::fs::symlink("nowhere", &places.key).unwrap();
        let e = create(true, never).unwrap_err();
        assert!(e.what.contains("already exists"), "{e:?}");
        std::fs::remove_file(&places.key).expect("it is left alone");

        create(true, never).unwrap();
        let e = create(true, never).unwrap_err();
        assert!(e.what.contains("is already a node"), "{e:?}");
        assert!(places.config.exists() && places.key.exists() && at("s/record").exists());
    }

    #[test]
    fn a_disk_that_is_a_witness_is_shown_as_such() {
        let disk = |of: &str| Candidate {
            place: "/dev/disk/by-id/wwn-1".into(),
            bytes: 1,
            model: String::new(),
            of: Some(of.into()),
        };
        let text = taken_in_words(&disk("demo"));
        assert!(
            text.contains("wwn-1 is the witness of cluster 'demo'") && text.contains("node join")
        );
        assert!(taken_in_words(&disk("")).contains("of another cluster"));
    }

    #[test]
    fn an_interface_that_is_not_there_is_named() {
        let all = [interface("eth0", "10.0.0.1")];
        let e = choose(&all, &["eth7".into()]).unwrap_err();
        assert!(e.what.contains("eth7") && e.advice.contains("eth0"), "{e:?}");
        assert!(choose(&[], &[]).is_err());
    }
}

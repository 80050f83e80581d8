//! `wolfpack disk`: manages the cluster's disks, and proves that their reservations exclude other
//! nodes.
//!
//! Disks are stored in the tree under `Disks/`, and listings are read from there. The submodules
//! handle mirrored disks.

mod change;
pub(crate) mod create;
mod mirror;
mod waiting;

pub(crate) use change::renew_copy;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use wolfpack_admin::api::{LocalDisk, Reply, Request, users_of_disk};
use wolfpack_admin::copies::{MirrorStatus, size};
use wolfpack_types::disks::{DISKS_KEY, Disk, DiskSpec};
use wolfpack_types::register::Exclusion;
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp};

use crate::commands::quorum::ExclusionName;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

/// A proof asks two nodes' disks a dozen things, each of which may take its time.
const PROOF_TIMEOUT_MIN: Duration = Duration::from_secs(180);

#[derive(Subcommand, Debug)]
pub(crate) enum DiskCommand {
    /// Add a shared disk, after two nodes have tested that its reservations keep others out
    Add {
        name: String,
        /// iscsi://host:port/target-iqn/lun, /dev/..., or an identity such as naa.6001405...
        #[arg(long, value_name = "DISK", value_parser = spec)]
        disk: DiskSpec,
        #[arg(long, value_enum, default_value = "auto")]
        exclusion: ExclusionName,
        /// The second node of the test; default: any that is up
        #[arg(long, value_name = "NODE")]
        with: Option<String>,
    },
    /// Test again that the disk's reservations keep other nodes out; it must be offline
    Prove {
        name: String,
        /// Use the disk that is now in its place, for example after the array was rebuilt. The data of the
        /// former disk is not on it
        #[arg(long)]
        replaced: bool,
        /// The exclusion to test; default: the current one
        #[arg(long, value_enum)]
        exclusion: Option<ExclusionName>,
        /// The second node of the test; default: any that is up
        #[arg(long, value_name = "NODE")]
        with: Option<String>,
    },
    /// Make a disk that is mirrored between two nodes, without shared storage
    Mirror(create::Create),
    #[command(flatten)]
    Change(change::Change),
    /// List the disks of the cluster
    List {
        /// All disks of this node, with their identities
        #[arg(long)]
        local: bool,
    },
    /// Show one disk
    Show { name: String },
    /// Remove a disk that no resource uses; its content is not changed
    Remove { name: String },
}

fn spec(text: &str) -> Result<DiskSpec, String> {
    DiskSpec::parse(text).map_err(|e| e.to_string())
}

/// Carries out the command.
pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &DiskCommand,
) -> Result<(), Failure> {
    match command {
        DiskCommand::Add { name, disk, exclusion, with } => {
            let exclusion = (*exclusion).into();
            let request = Request::DiskAdd {
                disk: name.clone(),
                spec: disk.clone(),
                exclusion,
                with: with.clone(),
                again: false,
                known: None,
                replaced: false,
            };
            if all(session)?.iter().any(|d| d.name == *name)
                || mirror::status(session, name)?.is_some()
            {
                let what = format!("disk '{name}' already exists");
                let advice =
                    "choose another name, remove it first, or test it again ('disk prove')";
                return Err(Failure::new(Exit::Invalid, what, advice));
            }
            prove(session, output, name, &request)
        }
        DiskCommand::Prove { name, replaced, exclusion, with } => {
            let disk = one(session, name)?;
            if *replaced && let DiskSpec::Id(id) = &disk.spec {
                let what = format!(
                    "disk '{name}' is found by its identity {id}, so it cannot be replaced by \
                         another disk"
                );
                let advice = "remove it and add the other disk ('disk remove', 'disk add')";
                return Err(Failure::new(Exit::Invalid, what, advice));
            }
            let request = Request::DiskAdd {
                disk: name.clone(),
                spec: disk.spec,
                exclusion: exclusion.map_or(disk.exclusion, Exclusion::from),
                with: with.clone(),
                again: true,
                known: Some(disk.id),
                replaced: *replaced,
            };
            prove(session, output, name, &request)
        }
        DiskCommand::Mirror(wanted) => create::run(session, output, wanted),
        DiskCommand::Change(wanted) => change::run(session, output, wanted),
        DiskCommand::List { local: true } => {
            let reply = session.ask(&Request::DiskScan)?;
            let Reply::LocalDisks { disks } = &reply else { return Err(unexpected(&reply)) };
            output.reply(&reply, || local(disks))
        }
        DiskCommand::List { local: false } => {
            let disks = all(session)?;
            let mirrors = session.service().status()?.mirrors;
            let text = tables(&disks, &mirrors);
            output.reply(&Reply::Disks { disks, mirrors }, || text)
        }
        DiskCommand::Show { name } => {
            if let Some(found) = mirror::status(session, name)? {
                let text = mirror::details(&found, crate::clock::now_us());
                return mirror::reply(output, found, &text);
            }
            let disk = one(session, name)?;
            let text = details(&disk);
            output.reply(&Reply::Disks { disks: vec![disk], mirrors: Vec::new() }, || text)
        }
        DiskCommand::Remove { name } => remove(session, output, name),
    }
}

fn prove(
    session: &Session,
    output: &mut Output,
    name: &str,
    request: &Request,
) -> Result<(), Failure> {
    session.waiting_at_least(PROOF_TIMEOUT_MIN).ask(request)?;
    let disk = one(session, name)?;
    let text = format!("disk '{}': {}", clean(name), protection(&disk));
    output.reply(&Reply::Disks { disks: vec![disk], mirrors: Vec::new() }, || text)
}

fn remove(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    if change::remove(session, output, name)? {
        return Ok(());
    }
    one(session, name)?;
    let asked = Request::ResourceStatus { resource: None };
    if let Reply::Resources { resources } = session.ask(&asked)? {
        let users = users_of_disk(name, &resources);
        if !users.is_empty() {
            let what = format!("disk '{name}' is used by resource {}", users.join(", "));
            return Err(Failure::new(Exit::Invalid, what, "delete the resource first"));
        }
    }
    let key = Disk::key(name);
    let transaction = Transaction {
        preconditions: vec![Precondition::KeyExists { key: key.clone() }],
        ops: vec![TreeOp::DeleteKey { key, subkeys: true }],
    };
    let reply = session.ask(&Request::TreeApply { transaction })?;
    output.reply(&reply, || format!("disk '{}' is removed", clean(name)))
}

/// Each page of the tree is asked for until there are no more.
pub(crate) fn all(session: &Session) -> Result<Vec<Disk>, Failure> {
    let mut disks = Vec::new();
    let mut after = None;
    loop {
        let request =
            Request::TreeList { key: DISKS_KEY.to_owned(), recursive: false, after: after.take() };
        let (keys, more) = match session.ask(&request) {
            Ok(Reply::TreeKeys { keys, more }) => (keys, more),
            Ok(other) => return Err(unexpected(&other)),
            // No disk was ever added.
            Err(failure) if failure.exit == Exit::Unknown => return Ok(disks),
            Err(failure) => return Err(failure),
        };
        after = keys.last().map(|k| k.key.clone());
        for key in &keys {
            disks.push(read(key)?);
        }
        if !more || after.is_none() {
            return Ok(disks);
        }
    }
}

fn one(session: &Session, name: &str) -> Result<Disk, Failure> {
    let request = Request::TreeGet { key: Disk::key(name), name: None };
    match session.ask(&request) {
        Ok(Reply::TreeKey(key)) => read(&key),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) if failure.exit == Exit::Unknown => {
            let mirrors = session.service().status()?.mirrors.into_iter().map(|m| m.name);
            let known: BTreeSet<String> =
                all(session)?.into_iter().map(|d| d.name).chain(mirrors).collect();
            if known.contains(name) {
                let what = format!("disk '{name}' is mirrored, and has no reservations to test");
                let advice = format!("'wolfpack disk verify {name}' compares its copies");
                return Err(Failure::new(Exit::Invalid, what, advice));
            }
            let advice = if known.is_empty() {
                "the cluster has no disks; add one with 'wolfpack disk add' or 'wolfpack disk mirror'".to_owned()
            } else {
                format!("the disks are {}", known.into_iter().collect::<Vec<_>>().join(", "))
            };
            Err(Failure::new(Exit::Unknown, format!("disk '{name}' does not exist"), advice))
        }
        Err(failure) => Err(failure),
    }
}

fn read(key: &TreeKey) -> Result<Disk, Failure> {
    let name = key.key.rsplit('/').next().unwrap_or(&key.key);
    let get = |value: &str| key.values.iter().find(|v| v.name == value).map(|v| &v.value);
    Disk::from_tree(name, get).map_err(|why| Failure::new(Exit::Internal, why, ""))
}

fn unexpected(reply: &Reply) -> Failure {
    let what = clean(&format!("unexpected answer: {reply:?}"));
    Failure::new(Exit::Internal, what, "check that service and command have the same release")
}

/// How it is protected, in words.
fn protection(disk: &Disk) -> String {
    match (disk.exclusion, &disk.proven_by[..]) {
        (Exclusion::None, _) => "only leases keep other nodes out".to_owned(),
        (exclusion, []) => format!(
            "exclusion {exclusion}, NOT TESTED: run 'wolfpack disk prove {}' when another node is \
             up",
            disk.name
        ),
        (exclusion, nodes) => {
            let proven =
                format!("exclusion {exclusion}, tested by {}", clean(&nodes.join(" and ")));
            match &disk.lets_pass[..] {
                [] => proven,
                passed => format!(
                    "{proven}; it blocks WRITE of other nodes, but not {}: nodes that do not own \
                     the disk keep its devices read-only instead",
                    clean(&passed.join(", "))
                ),
            }
        }
    }
}

fn details(disk: &Disk) -> String {
    format!(
        "Disk {}\n  found by     {}\n  identity     {}\n  model        {}\n  size         {}, blocks of \
         {} bytes\n  protection   {}\n",
        clean(&disk.name),
        clean(&disk.spec.to_string()),
        clean(&disk.id.to_string()),
        clean(&disk.model),
        size(disk.bytes),
        disk.block_size,
        protection(disk)
    )
}

/// The tables of the cluster's shared and mirrored disks.
pub(crate) fn tables(disks: &[Disk], mirrors: &[MirrorStatus]) -> String {
    match (disks, mirrors) {
        (_, []) => table(disks),
        ([], _) => mirror::table(mirrors),
        _ => format!("{}\n{}", table(disks), mirror::table(mirrors)),
    }
}

fn table(disks: &[Disk]) -> String {
    if disks.is_empty() {
        return "the cluster has no disks".to_owned();
    }
    let mut table = Table::new(&["NAME", "EXCLUSION", "PROVEN BY", "SIZE", "IDENTITY"]);
    for d in disks {
        let proven = match (d.exclusion, &d.proven_by[..]) {
            (Exclusion::None, _) => "-".to_owned(),
            (_, []) => "NOBODY".to_owned(),
            (_, nodes) => nodes.join(","),
        };
        table.row(&[&d.name, d.exclusion.name(), &proven, &size(d.bytes), &d.id.to_string()]);
    }
    table.render(0)
}

/// The table of the disks that a node sees.
pub(crate) fn local(disks: &[LocalDisk]) -> String {
    if disks.is_empty() {
        return "this node has no disks".to_owned();
    }
    let mut table = Table::new(&["DEVICE", "SIZE", "MODEL", "IDENTITY"]);
    for d in disks {
        let id = d.id.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string);
        let device = if d.multipath { format!("{} (multipath)", d.name) } else { d.name.clone() };
        table.row(&[&device, &size(d.bytes), &d.model, &id]);
    }
    table.render(0)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::disks::DiskId;

    use super::*;

    fn disk(exclusion: Exclusion, nodes: &[&str]) -> Disk {
        Disk {
            name: "data".into(),
            spec: DiskSpec::parse("naa.6001405").unwrap(),
            id: DiskId::parse("naa.6001405").unwrap(),
            exclusion,
            proven_by: nodes.iter().map(|&n| n.to_owned()).collect(),
            bytes: 3 << 29,
            block_size: 512,
            model: "LIO-ORG disk".into(),
            lets_pass: Vec::new(),
        }
    }

    #[test]
    fn what_protects_a_disk_is_said_and_what_does_not() {
        let proven = disk(Exclusion::Persistent, &["a", "b"]);
        assert_eq!(protection(&proven), "exclusion persistent, tested by a and b");
        let partial = Disk { lets_pass: vec!["UNMAP".into()], ..proven.clone() };
        assert!(protection(&partial).contains("but not UNMAP"), "{}", protection(&partial));
        assert!(protection(&disk(Exclusion::Reserve, &[])).contains("NOT TESTED"));
        assert!(protection(&disk(Exclusion::None, &[])).contains("only leases"));
        let text = table(&[proven, disk(Exclusion::Reserve, &[])]);
        assert!(text.contains("a,b") && text.contains("NOBODY") && text.contains("1.5 GiB"));
    }
}

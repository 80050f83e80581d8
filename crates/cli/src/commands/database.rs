//! `wolfpack database`: the tree of keys and typed values that programs store in the cluster.

pub(crate) mod restore;

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_types::Seq;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue, is_clusters_own};

use crate::commands::database::restore::Restore;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::render::{self, show};
use crate::session::Session;

const TYPES: [&str; 5] = ["sz", "dword", "qword", "multi-sz", "binary"];

#[derive(Subcommand, Debug)]
pub(crate) enum Database {
    /// Show a key with its values, or one value
    #[command(visible_alias = "show")]
    Get {
        /// Such as app/jobs; default: the root
        #[arg(default_value = "")]
        key: String,
        /// One value of the key; an empty name is the key's default value
        name: Option<String>,
    },
    /// List the keys below a key
    List {
        #[arg(default_value = "")]
        key: String,
        /// Include all levels
        #[arg(long, short)]
        recursive: bool,
    },
    /// Set a value; the key is created if missing
    Set {
        key: String,
        name: String,
        /// Several words for multi-sz; pairs of hexadecimal digits for binary
        #[arg(required = true)]
        value: Vec<String>,
        #[arg(long = "type", value_name = "TYPE", default_value = "sz",
              value_parser = clap::builder::PossibleValuesParser::new(TYPES))]
        kind: String,
        /// Only if this is the current value (of the same type; repeat it for multi-sz)
        #[arg(long, value_name = "VALUE", conflicts_with = "if_absent")]
        if_value: Vec<String>,
        /// Only if the value does not exist
        #[arg(long)]
        if_absent: bool,
        #[command(flatten)]
        unchanged: Unchanged,
    },
    /// Create a key without values
    Create {
        key: String,
        /// Only if the key does not exist
        #[arg(long)]
        if_absent: bool,
    },
    /// Remove a value, or a key with its values
    #[command(alias = "delete")]
    Remove {
        key: String,
        /// The value; without it the key
        name: Option<String>,
        /// Include the keys below it
        #[arg(long, short, conflicts_with = "name")]
        recursive: bool,
        #[command(flatten)]
        unchanged: Unchanged,
    },
    /// Show changes as they happen
    Watch {
        #[arg(default_value = "")]
        key: String,
        /// Include the keys below it
        #[arg(long, short)]
        recursive: bool,
    },
    /// Show identities and names of all objects, also of deleted ones
    Objects,
    /// Write a backup of the cluster database to a new file on this node
    Backup { file: PathBuf },
    /// Restart the cluster from a backup; later changes are lost on all nodes
    Restore(Restore),
}

/// A condition of every change.
#[derive(ClapArgs, Clone, Copy, Debug)]
pub(crate) struct Unchanged {
    /// Only if no later update has changed the key
    #[arg(long, value_name = "UPDATE")]
    if_unchanged_since: Option<u64>,
}

impl Unchanged {
    fn condition(self, key: &str) -> Option<Precondition> {
        let since = Seq(self.if_unchanged_since?);
        Some(Precondition::Unchanged { key: key.to_owned(), since })
    }
}

/// Carries out the command.
pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &Database,
) -> Result<(), Failure> {
    match command {
        Database::Get { key, name } => confirmed(session, key, || {
            show(session, output, &Request::TreeGet { key: key.clone(), name: name.clone() })
        }),
        Database::List { key, recursive } => {
            confirmed(session, key, || list(session, output, key, *recursive))
        }
        Database::Watch { key, recursive } => watch(session, output, key, *recursive),
        Database::Objects => show(session, output, &Request::ObjectLog),
        Database::Backup { file } => {
            show(session, output, &Request::Backup { file: absolute(file)? })
        }
        Database::Restore(restore) => restore.run(session, output),
        Database::Set { .. } | Database::Create { .. } | Database::Remove { .. } => {
            let (transaction, done) =
                transaction(command).map_err(|e| Failure::new(Exit::Usage, e, ""))?;
            let reply = session.ask(&Request::TreeApply { transaction })?;
            output.reply(&reply, || done)
        }
    }
}

/// The service confirms no read of the cluster's own keys. They help to find out why there is no quorum,
/// so they are shown without one too, but the command fails.
fn confirmed(
    session: &Session,
    key: &str,
    read: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    if !is_clusters_own(key) {
        return read();
    }
    let barrier = session.service().barrier().map_err(Failure::from);
    match (barrier, read()) {
        (Err(failure), Ok(())) => {
            let what = format!("this node's copy of the key may be outdated: {}", failure.what);
            Err(Failure { what, ..failure })
        }
        (barrier, shown) => barrier.and(shown),
    }
}

/// The service has another working directory.
pub(crate) fn absolute(file: &std::path::Path) -> Result<String, Failure> {
    let path = std::path::absolute(file)
        .map_err(|e| Failure::new(Exit::Usage, format!("'{}': {e}", file.display()), ""))?;
    path.into_os_string().into_string().map_err(|path| {
        let what = format!("'{}' is not UTF-8", path.display());
        Failure::new(Exit::Usage, what, "choose another name for the file")
    })
}

/// The change as a transaction, and what to say when it is done.
fn transaction(command: &Database) -> Result<(Transaction, String), String> {
    let mut preconditions = Vec::new();
    let (op, done) = match command {
        Database::Set { key, name, value, kind, if_value, if_absent, unchanged } => {
            let key = key.clone();
            let name = name.clone();
            if !if_value.is_empty() {
                let value =
                    TreeValue::parse(kind, if_value).map_err(|e| format!("--if-value: {e}"))?;
                preconditions.push(Precondition::ValueEquals {
                    key: key.clone(),
                    name: name.clone(),
                    value,
                });
            }
            if *if_absent {
                preconditions
                    .push(Precondition::ValueAbsent { key: key.clone(), name: name.clone() });
            }
            preconditions.extend(unchanged.condition(&key));
            let value = TreeValue::parse(kind, value)?;
            let done = format!("{key}: '{name}' is set");
            (TreeOp::SetValue { key, name, value }, done)
        }
        Database::Create { key, if_absent } => {
            let key = key.clone();
            if *if_absent {
                preconditions.push(Precondition::KeyAbsent { key: key.clone() });
            }
            let done = format!("key {key} exists");
            (TreeOp::CreateKey { key }, done)
        }
        Database::Remove { key, name, recursive, unchanged } => {
            preconditions.extend(unchanged.condition(key));
            let key = key.clone();
            match name {
                Some(name) => {
                    let done = format!("{key}: '{name}' is deleted");
                    (TreeOp::DeleteValue { key, name: name.clone() }, done)
                }
                None => {
                    let done = format!("key {key} is deleted");
                    (TreeOp::DeleteKey { key, subkeys: *recursive }, done)
                }
            }
        }
        _ => return Err("this command changes nothing".into()),
    };
    let transaction = Transaction { preconditions, ops: vec![op] };
    transaction.check_bounds()?;
    Ok((transaction, done))
}

/// Asks again after the last key of a reply that was cut short.
fn list(session: &Session, output: &mut Output, key: &str, recursive: bool) -> Result<(), Failure> {
    let mut after = None;
    loop {
        let request = Request::TreeList { key: key.to_owned(), recursive, after: after.take() };
        let reply = session.ask(&request)?;
        output.reply(&reply, || render::reply(&reply))?;
        match reply {
            Reply::TreeKeys { keys, more: true } => match keys.last() {
                Some(last) => after = Some(last.key.clone()),
                None => return Ok(()),
            },
            _ => return Ok(()),
        }
    }
}

fn watch(
    session: &Session,
    output: &mut Output,
    key: &str,
    recursive: bool,
) -> Result<(), Failure> {
    let client = session.service().connect()?;
    for reply in client.watch(&Request::TreeWatch { key: key.to_owned(), recursive })? {
        let reply = reply?;
        output.reply(&reply, || render::reply(&reply))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Args, Command};

    fn parse(line: &str) -> Result<Database, clap::Error> {
        let args = Args::try_parse_from(std::iter::once("wolfpack").chain(line.split(' ')))?;
        match args.command {
            Command::Database(command) => Ok(command),
            other => panic!("{other:?}"),
        }
    }

    fn change(line: &str) -> Result<Transaction, String> {
        transaction(&parse(line).map_err(|e| e.to_string())?).map(|(t, _)| t)
    }

    #[test]
    fn a_value_is_set_with_its_type_and_conditions() {
        let (key, name) = ("Programs/mail".to_owned(), "limit".to_owned());
        let t = change("database set Programs/mail limit 7 --type dword --if-value 6").unwrap();
        let value = TreeValue::Dword(7);
        assert_eq!(t.ops, [TreeOp::SetValue { key: key.clone(), name: name.clone(), value }]);
        let value = TreeValue::Dword(6);
        let (k, n) = (key.clone(), name.clone());
        assert_eq!(t.preconditions, [Precondition::ValueEquals { key: k, name: n, value }]);

        let t = change("database set Programs/mail limit a b --type multi-sz --if-absent").unwrap();
        assert!(matches!(&t.ops[..], [TreeOp::SetValue { value: TreeValue::MultiSz(v), .. }]
            if v.len() == 2));
        assert_eq!(t.preconditions, [Precondition::ValueAbsent { key: key.clone(), name }]);

        let t = change("database delete Programs/mail -r --if-unchanged-since 41").unwrap();
        assert_eq!(t.ops, [TreeOp::DeleteKey { key: key.clone(), subkeys: true }]);
        assert_eq!(t.preconditions, [Precondition::Unchanged { key, since: Seq(41) }]);
    }

    #[test]
    fn a_restore_says_what_follows_and_does_nothing_without_a_yes() {
        let args = Args::try_parse_from(["wolfpack", "database", "restore", "f", "--dead", "b"]);
        let args = args.unwrap();
        let Command::Database(command) = &args.command else { panic!("something else") };
        let failure = run(&args.session, &mut Output::new(true), command).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.advice.contains("Later changes are lost on all"), "{}", failure.advice);
    }

    #[test]
    fn what_cannot_be_is_refused_before_anybody_is_asked() {
        for (line, word) in [
            ("database set a b 70000000000 --type dword", "4294967295"),
            ("database set a b xyz --type binary", "hexadecimal"),
            ("database set a b c d", "one argument"),
            ("database set a//b n v", "not a valid key"),
            ("database set a b c --type number", "possible values"),
            ("database set a b c --if-absent --if-value d", "cannot be used with"),
            ("database delete a b -r", "cannot be used with"),
            ("database set a b", "required"),
        ] {
            let why = change(line).unwrap_err();
            assert!(why.contains(word), "{line}: {why}");
        }
    }
}

//! `wolfpack import`: converts another cluster's configuration into input for `config apply`, and
//! reports what was carried over, what was changed, and what could not be converted and why.
//!
//! Nothing is guessed: a setting without an equivalent is omitted and reported. The file is
//! untrusted: its size is bounded, and every error is reported with its line.

mod keepalived;
mod pacemaker;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};
use wolfpack_types::config::valid_name;

use crate::commands::config;
use crate::declared::{self, Declared, Field, Object, Wrong};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::text_file;

/// The longest name of a group or resource.
const NAME_MAX: usize = 63;

/// From where.
#[derive(Subcommand, Debug)]
pub(crate) enum Import {
    /// From Pacemaker: the CIB, as printed by 'cibadmin --query' or 'pcs cluster cib'
    #[command(after_help = NEXT)]
    Pacemaker(Source),
    /// From keepalived.conf
    #[command(after_help = NEXT)]
    Keepalived(Source),
}

const NEXT: &str = "\
The configuration goes to standard output, the report to standard error:
  wolfpack import ... > cluster.toml
  wolfpack config diff cluster.toml
  wolfpack config apply cluster.toml
Nothing is started. Stop the other cluster first, then run 'wolfpack group start NAME'.";

#[derive(ClapArgs, Debug)]
pub(crate) struct Source {
    file: PathBuf,
    /// The cluster network for the addresses; with INTERFACE= only for those of this interface
    /// (may be repeated)
    #[arg(long, value_name = "[INTERFACE=]NETWORK", default_value = NETWORK)]
    network: Vec<String>,
}

/// Where addresses appear of which nobody says more.
const NETWORK: &str = "public";

/// The networks here for the interfaces there.
#[derive(Debug)]
struct Networks {
    rest: String,
    of: BTreeMap<String, String>,
}

impl Networks {
    /// Reads `NETWORK` and `INTERFACE=NETWORK`.
    fn parse(given: &[String]) -> Result<Self, Failure> {
        let mut all = Self { rest: NETWORK.into(), of: BTreeMap::new() };
        for text in given {
            let (interface, network) = match text.split_once('=') {
                Some((interface, network)) => (Some(interface), network),
                None => (None, text.as_str()),
            };
            if !valid_name(network) {
                let what = format!("'{}' is no name of a network", clean(network));
                return Err(Failure::new(Exit::Usage, what, "'wolfpack network list' shows them"));
            }
            match interface {
                Some(interface) => drop(all.of.insert(interface.into(), network.into())),
                None => all.rest = network.into(),
            }
        }
        Ok(all)
    }

    /// The network for what was on an interface, and what is to be said of that.
    fn of(&self, interface: Option<&str>) -> (&str, String) {
        let Some(interface) = interface else { return (&self.rest, String::new()) };
        match self.of.get(interface) {
            Some(network) => (network, format!(" (interface '{interface}' there)")),
            None => {
                let why = format!(
                    " (interface '{interface}' there: '--network {interface}=NETWORK' names another)"
                );
                (&self.rest, why)
            }
        }
    }
}

/// Something that was found in the file, and where.
type Note = (usize, String);

/// What became of the file's content.
#[derive(Debug, Default)]
struct Report {
    carried: Vec<Note>,
    changed: Vec<Note>,
    left_out: Vec<Note>,
}

#[derive(Debug, Default)]
struct Imported {
    declared: Declared,
    report: Report,
}

/// Reads the file, prints the configuration, and reports.
pub(crate) fn import(output: &mut Output, import: &Import) -> Result<(), Failure> {
    type Reader = fn(&str, &Networks) -> Result<Imported, Vec<Wrong>>;
    type Open = fn(&Path) -> Result<String, Failure>;
    let (source, open, reader): (_, Open, Reader) = match import {
        Import::Pacemaker(source) => (source, text_file::read, pacemaker::read),
        Import::Keepalived(source) => (source, text_file::read_foreign, keepalived::read),
    };
    let networks = Networks::parse(&source.network)?;
    let path = &source.file;
    let imported = reader(&open(path)?, &networks).map_err(|mut wrong| {
        wrong.sort();
        config::failure(path, &wrong)
    })?;
    let text = format!(
        "# Created from {} by 'wolfpack import'. 'wolfpack config diff FILE' compares it with \
         the\n# cluster, 'wolfpack config apply FILE' applies it.\n{}",
        clean(&path.display().to_string()),
        declared::text(&imported.declared)
    );
    output.progress(imported.report.text(path).trim_end());
    output.local(&imported.report.json(&text), &text)
}

impl Report {
    fn carried(&mut self, line: usize, what: impl Into<String>) {
        self.carried.push((line, what.into()));
    }

    fn changed(&mut self, line: usize, what: impl Into<String>) {
        self.changed.push((line, what.into()));
    }

    fn left_out(&mut self, line: usize, what: impl Into<String>) {
        self.left_out.push((line, what.into()));
    }

    /// The parts with their headings, each in the order of the file.
    fn parts(&self) -> [(&'static str, Vec<&Note>); 3] {
        let sorted = |notes: &'_ Vec<Note>| -> Vec<usize> {
            let mut order: Vec<usize> = (0..notes.len()).collect();
            order.sort_by_key(|&i| notes[i].0);
            order
        };
        [("Carried over", &self.carried), ("Changed", &self.changed), ("Left out", &self.left_out)]
            .map(|(heading, notes)| {
                (heading, sorted(notes).into_iter().map(|i| &notes[i]).collect())
            })
    }

    fn text(&self, path: &Path) -> String {
        let mut out = String::new();
        for (heading, notes) in self.parts().into_iter().filter(|(_, notes)| !notes.is_empty()) {
            out.push_str(&format!("{heading}:\n"));
            for (line, what) in notes {
                out.push_str(&format!("  {}:{line}: {}\n", path.display(), clean(what)));
            }
        }
        if out.is_empty() {
            out = format!("{}: it contains nothing that can be converted", path.display());
        }
        out
    }

    fn json(&self, toml: &str) -> Value {
        let [carried, changed, left_out] = self.parts().map(|(_, notes)| -> Value {
            notes.iter().map(|(line, what)| json!({ "line": line, "what": what })).collect()
        });
        json!({
            "reply": "imported",
            "toml": toml,
            "carried": carried,
            "changed": changed,
            "left_out": left_out,
        })
    }
}

/// Names that groups, or resources, have here: those of the file as far as they are possible.
#[derive(Debug, Default)]
struct Names {
    taken: BTreeSet<String>,
    /// The last number that was put behind a name.
    numbers: BTreeMap<String, u32>,
}

impl Names {
    /// A name for what is called `wanted` there; another one is noted.
    fn take(&mut self, wanted: &str, line: usize, report: &mut Report) -> String {
        let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let name: String = wanted.chars().map(|c| if fits(c) { c } else { '-' }).collect();
        let name = name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
        let name = if name.is_empty() { "unnamed" } else { &name[..name.len().min(NAME_MAX)] };
        let mut free = name.to_owned();
        while self.taken.contains(&free) {
            let number = self.numbers.entry(name.to_owned()).or_insert(1);
            *number += 1;
            let end = format!("-{number}");
            free = format!("{}{end}", &name[..name.len().min(NAME_MAX - end.len())]);
        }
        self.taken.insert(free.clone());
        if free != wanted {
            report.changed(line, format!("'{wanted}' is named '{free}' here"));
        }
        free
    }
}

/// Properties of an object, which all come from one line.
fn object(line: usize, fields: BTreeMap<&str, String>) -> Object {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields = fields.map(|(key, value)| (key.to_owned(), Field { value, line }));
    Object { line, fields: fields.collect() }
}

/// The command that adds a receiver of notifications, which a file of groups cannot declare.
fn receiver(name: &str, flags: &[(&str, Option<&str>)]) -> String {
    let given =
        flags.iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quoted((*value)?))));
    format!("wolfpack notify add {name}{}", given.collect::<String>())
}

/// One word for a shell.
fn quoted(word: &str) -> String {
    if !word.is_empty()
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@,=+".contains(c))
    {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Names in a list.
fn list<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|n| n.as_ref().to_owned()).collect::<Vec<_>>().join(",")
}

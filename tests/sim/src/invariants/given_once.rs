//! P7: what only one resource may have is given to one, and used by one at a time. (A disk stands for all such
//! things here.)

use wolfpack_database::Database;
use wolfpack_types::NodeInc;

use super::{Verdict, holds};
use crate::monitor::Run;
use crate::oracle::Oracle;

const NAME: &str = "P7 given once";

/// An instance starts a resource of a group with a disk. `database`: its own. `runs`: what runs on all machines.
pub fn starts<'a>(
    oracle: &Oracle,
    (who, group): (NodeInc, &str),
    disk: &str,
    database: &Database,
    runs: impl Iterator<Item = &'a Run>,
) -> Verdict {
    let has = |properties: &std::collections::BTreeMap<String, String>| {
        properties.get("disk").is_some_and(|given| given == disk)
    };
    let given = database.resources().values().filter(|r| has(&r.properties)).count();
    holds(given < 2, NAME, || format!("{given} resources have the disk '{disk}'"))?;
    let mut others = runs.filter(|run| run.group != group && run.disk.as_deref() == Some(disk));
    let other = others.find(|run| oracle.in_time(run.instance) && !oracle.apart(who, run.instance));
    holds(other.is_none(), NAME, || {
        format!("{who} starts group '{group}' with the disk '{disk}', which {other:?} still uses")
    })
}

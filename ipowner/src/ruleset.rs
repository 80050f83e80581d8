//! Notices that another program has changed the cluster's nftables tables, or has restored them from a file.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::IpError;
use crate::channel::Channel;
use crate::frame::{Writer, attributes};
use crate::nft::{F_DUMP, F_REQUEST, SUBSYSTEM, zero_ended};

const GET_TABLE: u16 = SUBSYSTEM << 8 | 1;
const GET_RULE: u16 = SUBSYSTEM << 8 | 7;
/// The attribute of a table, and of a rule, that names the table.
const TABLE_NAME: u16 = 1;

/// Reads tables and rules. That takes no lock of the kernel.
#[derive(Debug)]
pub struct Ruleset(Channel);

impl Ruleset {
    /// # Errors
    /// The kernel has no nftables.
    pub fn open() -> Result<Self, IpError> {
        Channel::open(libc::NETLINK_NETFILTER, "nftables netlink").map(Self)
    }

    /// The attributes of each object in all families.
    fn dump(&mut self, kind: u16, table: Option<&str>) -> Result<Vec<Vec<u8>>, IpError> {
        let request = |seq| {
            let mut w = Writer::default();
            w.message(kind, F_REQUEST | F_DUMP, seq, |w| {
                w.raw(&[0; 4]);
                table.into_iter().for_each(|table| w.attribute(TABLE_NAME, &zero_ended(table)));
            });
            w.into_bytes()
        };
        let all = self
            .0
            .dump(request, |frame, found| found.extend(frame.body().get(4..).map(Vec::from)))?;
        all.map_err(|e| IpError::kernel("reading the rules", e))
    }

    pub(crate) fn tables(&mut self) -> Result<Vec<String>, IpError> {
        Ok(self.dump(GET_TABLE, None)?.iter().filter_map(|table| name(table)).collect())
    }

    /// Changes with any rule of the tables of this name, and when one is made anew, but not with the elements of
    /// their sets. None if there is no such table.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn fingerprint(&mut self, table: &str) -> Result<Option<u64>, IpError> {
        let mut tables = self.dump(GET_TABLE, None)?;
        let mut hasher = DefaultHasher::new();
        tables.retain(|found| name(found).is_some_and(|name| name == table));
        (&tables, self.dump(GET_RULE, Some(table))?).hash(&mut hasher);
        Ok((!tables.is_empty()).then(|| hasher.finish()))
    }
}

fn name(table: &[u8]) -> Option<String> {
    let (_, name) = attributes(table).find(|(kind, _)| *kind == TABLE_NAME)?;
    Some(String::from_utf8_lossy(name).trim_end_matches('\0').into())
}

//! `wolfpack disk mirror`: asks for a new mirror, which `wolfpack-mirror` on the nodes then creates.

use std::collections::BTreeMap;
use std::net::IpAddr;

use clap::{Args, ValueEnum};
use wolfpack_admin::api::Request;
use wolfpack_admin::copies::size;
use wolfpack_admin::mirror::Volume;
use wolfpack_admin::mirror::asked::{self, BLOCK_BYTES, NewCopy, NewMirror, RATES, SIZES};
use wolfpack_kinds as kinds;
use wolfpack_kinds::values::parse_size;

use super::mirror;
use super::waiting::{Goal, wait};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

const TUNING: &str = "\
The options of its former configuration no longer apply. It has protocol C, disk flushes, the largest
activity log that its metadata allow, and buffers for its --rate.";

const EXAMPLES: &str = "\
Examples:
  wolfpack disk mirror data --size 100G --on a:vg0,b:vg0
  wolfpack disk mirror data --on a:/dev/sdb1,b:/dev/sdb1 --adopt";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Create {
    name: String,
    /// What applications get, such as 100G; default: all of two devices
    #[arg(long, value_parser = bytes)]
    size: Option<u64>,
    /// The two copies. VOLUME is a volume group (vg0), a thin pool (vg0/pool), a device (/dev/...), or the
    /// path of a new file
    #[arg(long, value_name = "NODE:VOLUME,NODE:VOLUME", value_delimiter = ',', required = true, value_parser = place)]
    on: Vec<NewCopy>,
    /// The file system to make; default: ext4
    #[arg(long, value_enum, conflicts_with = "adopt")]
    filesystem: Option<Filesystem>,
    #[command(flatten)]
    line: Line,
    /// TCP port on both nodes; default: the first free one from 7400
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Bytes a second that a resynchronisation may take
    #[arg(long, default_value = "100M", value_parser = rate)]
    rate: u64,
    /// Take over the devices of a DRBD resource that was taken down, with their data
    #[arg(long)]
    adopt: bool,
    /// Do not wait until the disk can be used
    #[arg(long)]
    no_wait: bool,
}

/// Between which addresses the data is copied.
#[derive(Args, Debug, Default)]
pub(crate) struct Line {
    /// The network of the cluster that carries the data; default: an internal one
    #[arg(long, value_name = "NETWORK", conflicts_with = "addresses")]
    network: Option<String>,
    /// Other addresses of the nodes, for example those of a WireGuard tunnel
    #[arg(long, value_name = "NODE=IP,NODE=IP", value_delimiter = ',', value_parser = address)]
    addresses: Vec<(String, IpAddr)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Filesystem {
    Ext4,
    Xfs,
    None,
}

pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).filter(|bytes| SIZES.contains(bytes));
    let bytes = bytes.ok_or("expected a size from 8M to 1024T, such as 100G")?;
    Ok(bytes.next_multiple_of(BLOCK_BYTES))
}

pub(super) fn rate(text: &str) -> Result<u64, String> {
    let rate = parse_size(text.strip_suffix("/s").unwrap_or(text)).filter(|r| RATES.contains(r));
    rate.ok_or_else(|| "expected bytes a second from 256K to 4G, such as 100M".into())
}

pub(crate) fn place(text: &str) -> Result<NewCopy, String> {
    let (node, volume) = text.split_once(':').ok_or("expected NODE:VOLUME, such as a:vg0")?;
    Ok(NewCopy { node: node.to_owned(), volume: Volume::parse(volume)?.to_string() })
}

fn address(text: &str) -> Result<(String, IpAddr), String> {
    let (node, ip) = text.split_once('=').ok_or("expected NODE=IP, such as a=10.9.0.1")?;
    let ip = ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified() && !ip.is_multicast());
    Ok((node.to_owned(), ip.ok_or("expected the IP address of one machine after '='")?))
}

impl Line {
    pub(super) fn asked(&self) -> Result<asked::Line, Failure> {
        let addresses: BTreeMap<String, IpAddr> = self.addresses.iter().cloned().collect();
        if addresses.len() < self.addresses.len() {
            let what = "--addresses names a node twice";
            return Err(Failure::new(Exit::Invalid, what, "give one address for each of the two"));
        }
        Ok(asked::Line { network: self.network.clone(), addresses })
    }
}

impl Create {
    fn request(&self) -> Result<Request, Failure> {
        Ok(Request::MirrorCreate(NewMirror {
            disk: self.name.clone(),
            on: self.on.clone(),
            bytes: self.size,
            filesystem: self.filesystem.map(|kind| match kind {
                Filesystem::Ext4 => asked::Filesystem::Ext4,
                Filesystem::Xfs => asked::Filesystem::Xfs,
                Filesystem::None => asked::Filesystem::None,
            }),
            line: self.line.asked()?,
            port: self.port,
            rate_bytes: Some(self.rate),
            adopt: self.adopt,
        }))
    }
}

pub(super) fn run(session: &Session, output: &mut Output, wanted: &Create) -> Result<(), Failure> {
    let name = &wanted.name;
    session.ask(&wanted.request()?)?;
    let made = wait(session, output, name, (!wanted.no_wait).then_some(Goal::Usable))?;
    let state = if wanted.no_wait {
        format!("is being set up; 'wolfpack disk show {name}' shows how far it is")
    } else {
        // The copies have only just met: what they have reported so far is no state to tell.
        format!(
            "has {} and can be used; 'wolfpack disk show {name}' shows whether both copies are good yet",
            size(made.bytes)
        )
    };
    let mount = if wanted.filesystem == Some(Filesystem::None) {
        String::new()
    } else {
        format!(" --set mount_point=/srv/{name}")
    };
    let tuning = if wanted.adopt { format!("\n{TUNING}") } else { String::new() };
    let kind = kinds::all().iter().find(|schema| schema.traits.disk.is_some());
    let kind = kind.map_or("TYPE", |schema| &schema.name);
    let text = format!(
        "mirrored disk '{name}' {state}{tuning}\nTo give it to a group:\n  wolfpack resource create {name} \
         --group GROUP --type {kind} --set disk={name}{mount}"
    );
    mirror::reply(output, made, &text)
}

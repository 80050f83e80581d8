//! The scenarios in containers: real packages under a real systemd, with the product's default times.

mod ansible;
mod api;
mod database;
mod database_tools;
mod day_after;
mod debian_upgrade;
mod docker;
mod drill;
mod evidence;
mod files;
mod guest;
mod guest_life;
mod interrupted;
mod lab;
mod leaving;
mod life;
mod major_upgrade;
mod many_units;
mod never_twice;
mod node_update;
mod on_call;
mod package;
mod pair;
mod plain_server;
mod planned_move;
mod readme;
mod recorded;
mod rehearsal;
mod release;
mod roles;
mod routed;
mod scheduled;
mod units;
mod upgrade;
mod used_server;
mod wiki;
mod witness;
mod wizard;

use wolfpack_vmlab::{ClusterOptions, Debian};

/// Node a has Debian 12 where the host can build for that, and all other machines have Debian 13.
fn mixed() -> ClusterOptions {
    ClusterOptions::containers().on(&[Debian::oldest(), Debian::Thirteen])
}

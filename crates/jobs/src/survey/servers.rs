//! The local servers in which the application keeps data. After a move it would use the other node's.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use wolfpack_host::{Process, Program, Result};

use super::Findings;

const DATA: [&str; 3] = ["/var/lib", "/srv", "/opt"];
/// The beginnings of units that serve the machine. What they store is no application's data.
const OF_THE_MACHINE: &str = "wolfpack systemd- user@ ssh cron getty dbus docker containerd libvirt \
    NetworkManager networking dhcp ifup@ chrony ntp sssd winbind nslcd nscd rsyslog syslog postfix exim \
    unbound named dnsmasq clamav fail2ban tailscale nfs rpc snapd php nginx apache2";
/// The beginnings of databases' units, and their roles as parts.
const ROLES: [(&str, &str); 5] = [
    ("postgresql@", "postgresql"),
    ("mariadb.", "mariadb"),
    ("redis-server.", "redis --set redis.local_only=yes"),
    ("valkey-server.", "valkey --set valkey.local_only=yes"),
    ("rabbitmq-server.", "rabbitmq"),
];
/// Linux gives a client a port from here on.
const EPHEMERAL: u16 = 32_768;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Server {
    /// A directory in which it works or writes.
    data: Option<PathBuf>,
    /// The units that are connected to it.
    clients: BTreeSet<String>,
}

/// One end of a connection.
#[derive(PartialEq, Debug)]
struct End<'a> {
    /// The ports or inodes of this end and of the other.
    pair: (&'a str, &'a str),
    is_server: bool,
    pid: i32,
}

/// From a line of `ss`.
fn end_of(line: &str) -> Option<End<'_>> {
    let (socket, users) = line.split_once(" users:")?;
    let pid = users.split_once(",pid=")?.1.split(',').next()?.parse().ok()?;
    match Vec::from_iter(socket.split_whitespace())[..] {
        ["tcp", .., own, peer] => {
            let pair = (own.rsplit_once(':')?.1, peer.rsplit_once(':')?.1);
            Some(End { pair, is_server: pair.0.parse::<u16>().ok()? < EPHEMERAL, pid })
        }
        [.., path, own, _, peer] => Some(End { pair: (own, peer), is_server: path != "*", pid }),
        _ => None,
    }
}

fn data_of(process: Process) -> Result<Option<PathBuf>> {
    let open = process.descriptors(usize::MAX)?.into_iter().filter(|open| open.is_writable());
    let written = open.filter_map(|open| Some(open.target.parent()?.to_owned()));
    let working = process.link("cwd")?.filter(|path| path.starts_with(DATA[0]));
    let all = written.chain(working).filter(|path| DATA.iter().any(|top| path.starts_with(top)));
    Ok(all.min())
}

/// By unit.
fn servers() -> Result<BTreeMap<String, Server>> {
    let mut all = BTreeMap::<_, Server>::new();
    for process in Process::all()? {
        let is_candidate =
            |unit: &String| !OF_THE_MACHINE.split_whitespace().any(|own| unit.starts_with(own));
        if let Some(unit) = process.unit()?.filter(is_candidate) {
            let server = all.entry(unit).or_default();
            server.data = server.data.take().into_iter().chain(data_of(process)?).min();
        }
    }
    let listed = Program::new("ss").args(["-Hnptx", "state", "established"]).run()?;
    let ends = BTreeMap::from_iter(listed.lines().filter_map(end_of).map(|end| (end.pair, end)));
    for end in ends.values().filter(|end| end.is_server) {
        let Some(client) = ends.get(&(end.pair.1, end.pair.0)) else { continue };
        if let Some(server) = Process(end.pid).unit()?.and_then(|unit| all.get_mut(&unit)) {
            server.clients.extend(Process(client.pid).unit()?);
        }
    }
    all.retain(|_, server| server.data.is_some());
    Ok(all)
}

/// `own`: the units that move.
pub(super) fn survey(found: &mut Findings<'_>, own: &BTreeSet<String>) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    let entering = Vec::from_iter(survey.entering.iter().map(String::as_str));
    let relations = ["Wants", "Requires", "Requisite", "BindsTo", "After"];
    let units = host.units(&entering, &relations)?;
    for (name, Server { data, clients }) in host.call("local servers", servers)? {
        let data = data.unwrap_or_default();
        if own.contains(&name) || survey.carried.iter().any(|top| data.starts_with(top)) {
            continue;
        }
        // As postgresql.service stands for its instances.
        let family = name.split_once('@').map(|(stem, _)| format!("{stem}.service"));
        let user = units.iter().find(|unit| {
            let mut named = unit.words(&relations);
            clients.contains(unit.get("Id"))
                || named.any(|other| other == name || Some(other) == family.as_deref())
        });
        let role = ROLES.iter().find(|(unit, _)| name.starts_with(unit)).map(|(_, role)| *role);
        let remedy = format!("take it along by --with {}", role.unwrap_or(&name));
        let stays = format!("whose data in {} would stay on this node", data.display());
        match user.map(|unit| unit.get("Id")) {
            Some(user) => {
                let how = if role.is_some() { "" } else { ", with its parameter 'data'" };
                found.neighbour(&name, &format!("{user} uses {name}, {stays}"), &(remedy + how));
            }
            // A connection may be brief, as those of PHP are.
            None if role.is_some() && survey.programs.is_empty() && !entering.is_empty() => {
                found.add(
                    "warning",
                    &name,
                    format!("if the application uses {name}, {stays}, {remedy}"),
                );
            }
            None => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_has_the_name_or_the_low_port() {
        for (socket, pair, is_server) in [
            ("tcp 0 0 [::ffff:127.0.0.1]:6379 [::ffff:127.0.0.1]:40112", ("6379", "40112"), true),
            ("tcp 0 0 127.0.0.1:40112 127.0.0.1:6379", ("40112", "6379"), false),
            ("u_str 0 0 /run/my db.sock 71 * 70", ("71", "70"), true),
            ("u_str 0 0 * 70 * 71", ("70", "71"), false),
        ] {
            let line = format!("{socket} users:((\"a b\",pid=9,fd=3))");
            assert_eq!(end_of(&line), Some(End { pair, is_server, pid: 9 }));
        }
    }
}

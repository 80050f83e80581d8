//! A replicated server in a lab: the group `db` on every node, and `shop` with its primary and address.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::instances::InstanceStatus;
use wolfpack_admin::replica::Role;
use wolfpack_types::objects::GroupState;

use crate::clock::wait_for;
use crate::lab::{Lab, cluster_address};
use crate::netns;
use crate::scenarios::Stage;

pub const TIMEOUT: Duration = Duration::from_mins(2);

/// The programs of the newest PostgreSQL server of this machine. Without one, a path that does not exist.
#[must_use]
pub fn bin() -> String {
    let of = |version: &str| format!("/usr/lib/postgresql/{version}/bin");
    let all = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let servers = all.filter(|entry| entry.path().join("bin/postgres").exists());
    let newest = servers.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()).max();
    newest.map_or_else(|| of("VERSION"), |version| of(&version.to_string()))
}

/// A server as a package leaves it, with the table `t` on node a. For [`prepare`].
pub const POSTGRESQL: &str = r#"echo 'local all all peer
host all,replication postgres all trust' > pg_hba.conf
echo "hba_file = '$DIR/pg_hba.conf'
unix_socket_directories = '$DIR'
dynamic_shared_memory_type = mmap
max_standby_streaming_delay = -1" > postgresql.conf
chown -R postgres .
[ $NODE != a ] || runuser -u postgres -- sh -ec "$BIN/initdb --locale=C --wal-segsize=1 -N data
echo 'CREATE TABLE t (n bigint)' | $BIN/postgres --single -D data postgres""#;
pub const POSTGRESQL_REPLICA: &str = "replica engine=postgresql first=a data=$DIR/data config=$DIR/postgresql.conf program=$BIN/postgres";

/// Runs a script in each node's own directory, which its resources will see at `$DIR`. Returns that path.
///
/// # Errors
/// What the script says.
pub fn prepare(lab: &Lab, script: &str) -> Result<String> {
    let dir = lab.node("a").give_own_files()?.display().to_string();
    for node in &lab.nodes {
        node.give_own_files()?;
        let (own, name) = (node.own_files(), node.name());
        netns::run(
            "sh",
            &[
                "-ec",
                &format!("cd {}; NODE={name} DIR={dir} BIN={}\n{script}", own.display(), bin()),
            ],
            None,
        )?;
    }
    Ok(dir)
}

/// For the private network, before the nodes start.
///
/// # Errors
/// A configuration cannot be written.
pub fn switch_encryption_off(lab: &Lab) -> Result<()> {
    let name = "name = \"private\"\n";
    for node in &lab.nodes {
        let text = std::fs::read_to_string(node.config_file())?;
        std::fs::write(
            node.config_file(),
            text.replace(name, &format!("{name}encrypt = false\n")),
        )?;
    }
    Ok(())
}

/// Runs a command whose arguments have no blanks on the first node that has power.
///
/// # Errors
/// What it says.
pub fn run(lab: &Lab, line: &str) -> Result<String> {
    lab.wolfpack(asked(lab), &line.split(' ').collect::<Vec<_>>())
}

fn asked(lab: &Lab) -> &'static str {
    lab.nodes.iter().find(|node| node.is_on()).map_or("a", |node| node.name())
}

/// Makes the cluster and the groups. `resource`: the type and its properties, with `+` for a blank in a value.
///
/// # Errors
/// A command fails.
pub fn create(stage: &mut Stage<'_>, script: &str, resource: &str) -> Result<()> {
    let dir = prepare(&stage.lab, script)?;
    stage.make_empty_cluster()?;
    let resource = resource.replace(' ', " --set=").replace("$DIR", &dir).replace("$BIN", &bin());
    for line in [
        "group create db --every all",
        &format!("resource create server --group db --unchecked --type {resource}"),
        "group create shop",
        "resource create primary --group shop --type primary --set of=db",
        &format!(
            "resource create address --group shop --type ip-address --depends-on primary --set network=public --set address={}/24",
            cluster_address()
        ),
        "group online db",
        "group online shop",
    ] {
        let words: Vec<_> = line.split(' ').map(|word| word.replace('+', " ")).collect();
        stage.lab.wolfpack("a", &words.iter().map(String::as_str).collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Waits until `shop` is online with the primary and the instances fit. Returns the primary's node.
///
/// # Errors
/// That does not happen.
pub fn serves(lab: &Lab, fit: impl Fn(&[InstanceStatus]) -> bool) -> Result<&'static str> {
    wait_for("the database", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(100));
        let client = wolfpack_client::Client::connect(&lab.node(asked(lab)).socket(), TIMEOUT);
        let reply =
            client.and_then(|mut client| client.request(&Request::GroupStatus { group: None }));
        let Ok(Reply::Groups { groups }) = reply else { return Err(format!("{reply:?}")) };
        let [db, .., shop] = &groups[..] else { return Err("there are no groups".into()) };
        let is_primary = |i: &&InstanceStatus| i.replica.is_some_and(|r| r.role == Role::Primary);
        let primary =
            db.instances.iter().filter(is_primary).find(|i| shop.owner.as_ref() == Some(&i.node));
        let primary = primary.map(|i| lab.node(&i.node)).filter(|node| node.is_on());
        let is_ready = shop.as_wanted && shop.moving_to.is_none() && fit(&db.instances);
        primary
            .filter(|_| is_ready)
            .map(|node| node.name())
            .ok_or_else(|| format!("{}; {:?}", shop.because, db.instances))
    })
}

/// The same, with all instances online and a good standby.
///
/// # Errors
/// That does not happen.
pub fn whole(lab: &Lab) -> Result<&'static str> {
    serves(lab, |all| {
        all.iter().all(|i| i.state == GroupState::Online)
            && all.iter().filter_map(|i| i.replica).any(|r| r.good && r.role == Role::Standby)
    })
}

/// Runs a program on the client, and returns its output.
///
/// # Errors
/// It fails.
pub fn client(lab: &Lab, arguments: &[&str]) -> Result<String> {
    let out = lab.client_ns.command("timeout")?.arg("60").args(arguments).output()?;
    ensure!(out.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8_lossy(&out.stdout).trim().into())
}

/// # Errors
/// What PostgreSQL says.
pub fn sql(lab: &Lab, address: Ipv4Addr, text: &str) -> Result<String> {
    client(
        lab,
        &[
            &format!("{}/psql", bin()),
            "-XqAt",
            "-Upostgres",
            "-h",
            &address.to_string(),
            "-c",
            text,
        ],
    )
}

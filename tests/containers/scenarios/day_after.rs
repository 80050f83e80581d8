//! The day after `docs/getting-started.md`: a start by hand, a restart by systemd, updates, and the role's removal.

use anyhow::{Result, ensure};
use wolfpack_vmlab::guide::run;
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, roles};

const UNIT: &str = "postgresql@$(ls /etc/postgresql)-main";
const SELECT: &str = "su - postgres -c \"psql shop -c 'SELECT n FROM orders'\"";
/// The image starts no server at boot, unlike Debian's package.
const AS_INSTALLED: &str = "systemctl add-wants multi-user.target postgresql
systemctl start postgresql
sync -f /etc";
const MOVE_IN: &str =
    "su - postgres -c \"createdb shop; psql shop -c 'CREATE TABLE orders AS SELECT 42 n'\"
wolfpack role create postgresql shop --address 10.77.0.50/24 --disk lab --from a";

#[test]
fn a_database_is_restarted_updated_and_removed() -> Result<()> {
    with_cluster("day-after", roles::containers(Debian::in_turn()?), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        for node in ["a", "b"] {
            cluster.shown(node, AS_INSTALLED)?;
        }
        cluster.shown("a", MOVE_IN)?;
        cluster.lab.machine_mut("b").power_cut()?;
        power_on(cluster, &["b"])?;
        cluster.wait_witness()?;
        machines_own_tools(cluster)?;
        updates(cluster)?;
        removal(cluster)
    })
}

/// Node b has booted since the role was created.
fn machines_own_tools(cluster: &Cluster) -> Result<()> {
    run(cluster, "b", &format!("systemctl start {UNIT} && ! systemctl is-active {UNIT}"), &[])?;
    run(cluster, "a", &format!("systemctl restart {UNIT} && {SELECT}"), &["42"])?;
    run(cluster, "a", &format!("systemctl stop {UNIT}"), &[])?;
    says(cluster, "a", "status", "stays stopped")?;
    run(cluster, "a", &format!("systemctl start {UNIT}"), &[])?;
    let events = cluster.wolfpack("a", "events")?;
    ensure!(!events.contains("(1 of 3)"), "a failure was counted: {events}");
    run(cluster, "a", "wolfpack status", &["all is well"]).map(drop)
}

/// Wolfpack is replaced on b. Then a, which has the database and has ordered the job, reboots.
fn updates(cluster: &mut Cluster) -> Result<()> {
    let command = "if [ $WOLFPACK_NODE = a ]; then touch /run/reboot-required; \
                   else cd /usr/sbin; cp wolfpack-jobs new; mv new wolfpack-jobs; fi";
    let instance = cluster.status("b")?.incarnation;
    cluster.lab.machine("a").sh(&format!(
        "setsid -f wolfpack node update --stay --command '{command}' > /dev/null 2>&1"
    ))?;
    says(cluster, "b", "job list", "node update")?;
    let ends = ["on b: run", "on a: run", "has rebooted", "The update is complete", "was away for"];
    run(cluster, "b", "wolfpack job show", &ends)?;
    cluster.lab.machine_mut("a").wait_up()?;
    ensure!(cluster.status("b")?.incarnation > instance, "b still runs the former programs");
    run(cluster, "b", SELECT, &["42"]).map(drop)
}

/// The data outlives the role, and a creation that fails leaves the application as it was.
fn removal(cluster: &Cluster) -> Result<()> {
    let on_b = |command: &str, output: &[&str]| run(cluster, "b", command, output).map(drop);
    cluster
        .lab
        .machine("a")
        .sh(&format!("rm /etc/systemd/system/{UNIT}.service.d/wolfpack-role.conf"))?;
    on_b("wolfpack role check shop --repair", &["-> on a: let only the cluster start"])?;
    on_b("wolfpack role remove shop --to b --yes", &["Node b is a plain server again"])?;
    let create = "wolfpack role create postgresql shop --address 10.77.0.50/24 --disk lab --existing-data keep";
    on_b(SELECT, &["42"])?;
    let broken = "mkdir /etc/wolfpack/roles; sed 's/^ExecStartPre=.*/ExecStartPre=false/' \
                  /usr/share/wolfpack/roles/postgresql.toml > /etc/wolfpack/roles/postgresql.toml";
    on_b(
        &format!("{broken}; {create}"),
        &["undo: on b: restore", "wolfpack: on b: start the application"],
    )?;
    on_b(&format!("systemctl is-active {UNIT} && rm -r /etc/wolfpack/roles"), &[])?;
    on_b(&format!("{create} && {SELECT}"), &["42"])
}

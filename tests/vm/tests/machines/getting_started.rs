//! `docs/getting-started.md` as a test: the commands of its `console` blocks are run in their order on three machines
//! that have the packages, and must print what the page says ([`wolfpack_lab::guide`]).
//! Then comes the day after: a start by hand, a restart by systemd, updates, and the role's removal.

use anyhow::{Context, Result, ensure};
use wolfpack_lab::guide::{Step, steps};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{PATIENCE, WITNESS_HOST};
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::guide::{act, run};
use wolfpack_vmlab::mirror::{is_overheard, says};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, roles};

const GUIDE: &str = include_str!("../../../../docs/getting-started.md");
/// How the invitation and the token begin. The page has `...` for the rest.
const SECRETS: [&str; 2] = ["wolfpack-witness1-", "wolfpack1-"];

const UNIT: &str = "postgresql@$(ls /etc/postgresql)-main";
const SELECT: &str = "su - postgres -c \"psql shop -c 'SELECT n FROM orders'\"";

#[test]
fn every_command_of_the_page_does_what_it_says() -> Result<()> {
    with_cluster("getting-started", roles::machines()?, |cluster| {
        prepare(cluster)?;
        let mut secrets = SECRETS.map(str::to_owned);
        for step in steps(GUIDE) {
            match step {
                Step::Lab(words) => act(cluster, &words)?,
                Step::Run { line, node, command, output } => {
                    let said = run(cluster, node, &here(command, &secrets), &output)
                        .with_context(|| format!("docs/getting-started.md:{line}: `{command}`"))?;
                    remember(&mut secrets, &said);
                }
            }
        }
        ensure!(!is_overheard(cluster, "a", "/srv/wolfpack/shop")?, "the mirror is not encrypted");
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
    let create = "wolfpack role create postgresql shop --address 10.77.0.50/24 --disk shop --existing-data keep";
    on_b(SELECT, &["42"])?;
    let broken = "mkdir /etc/wolfpack/roles; sed 's/^ExecStartPre=.*/ExecStartPre=false/' \
                  /usr/share/wolfpack/roles/postgresql.toml > /etc/wolfpack/roles/postgresql.toml";
    on_b(
        &format!("{broken}; {create}"),
        &["undo: on b: restore", "wolfpack: on b: start the application"],
    )?;
    on_b(&format!("systemctl is-active {UNIT} && rm -r /etc/wolfpack/roles"), &[])?;
    on_b(&format!("{create} --format && {SELECT}"), &["42"])
}

/// "What you need", and step 1.
fn prepare(cluster: &mut Cluster) -> Result<()> {
    cluster.install_with_witness()?;
    let command = "vgcreate -q vg0 /dev/vdc && systemctl add-wants multi-user.target postgresql && systemctl start postgresql";
    let jobs = ["a", "b"].map(|node| cluster.lab.machine(node).start(command));
    for job in jobs {
        job?.wait(PATIENCE)?.ok()?;
    }
    Ok(())
}

/// Keeps each secret as it was first printed; later commands may show it shortened.
fn remember(secrets: &mut [String; 2], said: &str) {
    for (secret, start) in secrets.iter_mut().zip(SECRETS) {
        let printed = said.split_whitespace().find(|word| word.starts_with(start));
        if let Some(word) = printed.filter(|_| secret.as_str() == start) {
            word.clone_into(secret);
        }
    }
}

/// A command with the networks, sizes and secrets of these machines, and with times that they hold.
fn here(command: &str, secrets: &[String; 2]) -> String {
    let invited =
        format!("invite shop --size 100 --address {}", Wire::Storage.address(WITNESS_HOST));
    let created =
        format!("cluster create shop --network private --network public --settings {SETTINGS}");
    let mut command = command
        .replace("invite shop", &invited)
        .replace("cluster create shop", &created)
        .replace("100G", "128M");
    for (secret, start) in secrets.iter().zip(SECRETS) {
        command = command.replace(&format!("{start}..."), secret);
    }
    command
}

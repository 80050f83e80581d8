//! `docs/postgresql.md` as a test: the commands of its `console` blocks are run in their order on three machines
//! that have the packages, and must print what the page says ([`wolfpack_lab::guide`]).
//!
//! The machines have no PostgreSQL. A unit of the same name stands in for it, and the page's commands for
//! PostgreSQL itself are not run. The tests of `mirror` have the real server on a mirrored disk.

use anyhow::{Context, Result, bail};
use wolfpack_lab::guide::{Step, judge, only_shows, steps};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{PATIENCE, wait_for};
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::mirror::{options, power_on};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, MachineOptions};

const GUIDE: &str = include_str!("../../../docs/postgresql.md");
const WITNESS: &str = "c";
const WITNESS_HOST: u8 = 3;
/// How the invitation and the token begin. The page has `...` for the rest.
const SECRETS: [&str; 2] = ["wolfpack-witness1-", "wolfpack1-"];

const UNIT_FILE: &str = "/etc/systemd/system/postgresql@.service";
/// Notes each start durably on the group's disk.
const UNIT: &str = "[Service]\n\
                    ExecStartPre=/bin/sh -c 'hostname >> /srv/shop/starts && sync'\n\
                    ExecStart=/bin/sleep infinity\n";

#[test]
fn every_command_of_the_page_does_what_it_says() -> Result<()> {
    let files = vec![(UNIT_FILE.to_owned(), UNIT.to_owned())];
    let machines = ClusterOptions { packaged: true, files, ..options(2) };
    with_cluster("postgresql-guide", machines, |cluster| {
        prepare(cluster)?;
        let mut secrets = SECRETS.map(str::to_owned);
        for step in steps(GUIDE) {
            match step {
                Step::Lab(words) => act(cluster, &words)?,
                Step::Run { line, node, command, output } => {
                    let said = run(cluster, node, &here(command, &secrets), &output)
                        .with_context(|| format!("docs/postgresql.md:{line}: `{command}`"))?;
                    remember(&mut secrets, &said);
                }
            }
        }
        // What b wrote before its power cut is on the copy of a.
        run(cluster, "a", "cat /srv/shop/starts", &["a", "b", "a"]).map(drop)
    })
}

/// "What you need", and step 1.
fn prepare(cluster: &mut Cluster) -> Result<()> {
    cluster.install_everywhere()?;
    for node in ["a", "b"] {
        cluster.lab.machine(node).sh("vgcreate -q vg0 /dev/vdc")?;
    }
    cluster.lab.add(WITNESS, WITNESS_HOST, MachineOptions::default())?;
    cluster.lab.boot()?;
    cluster.install_witness(WITNESS).map(drop)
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
        .replace("100G", "32M")
        .replace("eth0", "public");
    for (secret, start) in secrets.iter().zip(SECRETS) {
        command = command.replace(&format!("{start}..."), secret);
    }
    command
}

/// What a command printed, once that is what the page says.
fn run(cluster: &Cluster, node: &str, command: &str, output: &[&str]) -> Result<String> {
    let once = || {
        let done = cluster.lab.machine(node).start(command).and_then(|job| job.wait(PATIENCE));
        let done = done.map_err(|e| format!("{e:#}"))?;
        let said = done.stdout + &done.stderr;
        judge(done.status == 0, &said, output).map(|()| said)
    };
    if only_shows(command) { wait_for(command, once) } else { once().map_err(anyhow::Error::msg) }
}

fn act(cluster: &mut Cluster, words: &[&str]) -> Result<()> {
    match words {
        ["power-cut", node] => cluster.lab.machine_mut(node).power_cut().map(drop),
        ["power-on", nodes @ ..] => power_on(cluster, nodes),
        ["members", nodes @ ..] => cluster.wait_members(nodes),
        _ => bail!("the machines cannot do '{}'", words.join(" ")),
    }
}

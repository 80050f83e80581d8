//! `docs/getting-started.md` as a test: the commands of its `console` blocks are run in their order on three machines
//! that have the packages, and must print what the page says ([`wolfpack_lab::guide`]).
//! Containers play the day after.

use anyhow::{Context, Result, ensure};
use wolfpack_lab::guide::{Step, steps};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{TIMEOUT, WITNESS_HOST};
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::guide::{act, run};
use wolfpack_vmlab::mirror::is_overheard;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, roles};

const GUIDE: &str = include_str!("../../../docs/getting-started.md");
/// How the invitation and the token begin. The page has `...` for the rest.
const SECRETS: [&str; 2] = ["wolfpack-witness1-", "wolfpack1-"];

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
        a_new_role_takes_the_data_of_the_removed_one(cluster)
    })
}

/// `--format` spares a disk that has a file system.
fn a_new_role_takes_the_data_of_the_removed_one(cluster: &Cluster) -> Result<()> {
    let create = "wolfpack role create postgresql shop --address 10.77.0.50/24 --disk shop --existing-data keep";
    run(
        cluster,
        "a",
        "wolfpack role remove shop --to a --yes",
        &["Node a is a plain server again"],
    )?;
    run(cluster, "a", &format!("{create} --format && {SELECT}"), &["42"]).map(drop)
}

/// "What you need", and step 1.
fn prepare(cluster: &mut Cluster) -> Result<()> {
    cluster.install_with_witness()?;
    let command = "vgcreate -q vg0 /dev/vdc && systemctl add-wants multi-user.target postgresql && systemctl start postgresql";
    let jobs = ["a", "b"].map(|node| cluster.lab.machine(node).start(command));
    for job in jobs {
        job?.wait(TIMEOUT)?.ok()?;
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

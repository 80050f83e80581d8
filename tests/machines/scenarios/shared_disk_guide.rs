//! `docs/shared-disk.md` as a test: its commands are run in their order on two machines that have the package,
//! and must print what the page says ([`wolfpack_lab::guide`]).

use anyhow::{Context, Result, bail};
use wolfpack_lab::guide::{Step, judge, only_shows, steps};
use wolfpack_vmlab::Cluster;
use wolfpack_vmlab::cluster::{Path, QUORUM_LUN, TIMEOUT, wait_for};
use wolfpack_vmlab::commands::SETTINGS;
use wolfpack_vmlab::scenario::on_packages;

const GUIDE: &str = include_str!("../../../docs/shared-disk.md");

#[test]
fn every_command_of_the_page_does_what_it_says() -> Result<()> {
    on_packages("shared-disk", |cluster| {
        let mut token = String::new();
        for step in steps(GUIDE) {
            match step {
                Step::Lab(words) => act(cluster, &words)?,
                Step::Run { line, node, command, output } => {
                    let said = run(cluster, node, &here(cluster, command, &token), &output)
                        .with_context(|| format!("docs/shared-disk.md:{line}: `{command}`"))?;
                    let new = said.split_whitespace().find(|word| word.starts_with("wolfpack1-"));
                    token = new.map_or(token, str::to_owned);
                }
            }
        }
        Ok(())
    })
}

/// A command with the disk, network, token and program of these machines, and with times that they hold.
fn here(cluster: &Cluster, command: &str, token: &str) -> String {
    let created = format!("create demo --network private --network public --settings {SETTINGS}");
    command
        .replace("create demo", &created)
        .replace("/dev/disk/by-id/wwn-0x6001405...", &cluster.place(Path::Userspace, QUORUM_LUN))
        .replace("wolfpack1-...", token)
        .replace("eth0", "public")
        .replace(
            "python3 -m http.server 8080 --directory /usr/share/doc",
            "wolfpack-demo-app --port 8080",
        )
}

/// What a command printed, once that is what the page says.
fn run(cluster: &Cluster, node: &str, command: &str, output: &[&str]) -> Result<String> {
    let once = || {
        let done = cluster.lab.machine(node).start(command).and_then(|job| job.wait(TIMEOUT));
        let done = done.map_err(|e| format!("{e:#}"))?;
        let said = done.stdout + &done.stderr;
        judge(done.status == 0, &said, output).map(|()| said)
    };
    if only_shows(command) { wait_for(command, once) } else { once().map_err(anyhow::Error::msg) }
}

fn act(cluster: &mut Cluster, words: &[&str]) -> Result<()> {
    match words {
        ["power-cut", node] => cluster.lab.machine_mut(node).power_cut().map(drop),
        ["power-on", node] => {
            let machine = cluster.lab.machine_mut(node);
            machine.power_on()?;
            machine.wait_up()
        }
        ["members", nodes @ ..] => cluster.wait_members(nodes),
        _ => bail!("the machines cannot do '{}'", words.join(" ")),
    }
}

//! The roles `container` and `compose` with Debian's Docker. The project is in
//! `tests/lab/machines/roles/compose-docker.sh`: its worker appends the name of its run to a ledger. The lab's
//! disk has no gate, so the ledger shows every run on either node.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{TIMEOUT, WITNESS, wait_for};
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::roles::{self, Trial};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian};

const GROUP: &str = "compose-docker";
const UNIT: &str = "compose-compose-docker";
const LEDGER: &str = "'/srv/My app 100%u/out/ledger'";
const FUNCTIONS: &str = concat!(
    include_str!("../../lab/machines/roles/container-docker.sh"),
    include_str!("../../lab/machines/roles/compose-docker.sh")
);

#[test]
fn container() -> Result<()> {
    roles::play(&["container-docker"], roles::with_docker(Debian::in_turn()?))
}

#[test]
fn compose() -> Result<()> {
    roles::play(&[GROUP], roles::with_docker(Debian::in_turn()?))
}

/// Follows each refusal, ends a container and the daemon, and starts the project by hand.
#[test]
fn a_project_in_use_moves_in() -> Result<()> {
    on_docker("docker-moves-in", |cluster| {
        let on = |node, script: &str| {
            cluster
                .lab
                .machine(node)
                .run_for(&format!("set -e\n{FUNCTIONS}{script}"), TIMEOUT)?
                .ok()
        };
        let address = Wire::Public.address(60);
        let create = format!(
            "wolfpack role create compose {GROUP} --address {address}/24 --disk lab \
             --set 'directory=/srv/My app 100%u' --set check=http://{address}:84/numbers 2>&1"
        );
        let refusal = |words: &str| {
            let said = on("a", &format!("! {create}"))?;
            let rest = said.lines().find_map(|line| Some(line.split_once(words)?.1.to_owned()));
            rest.with_context(|| format!("'{words}' is not in: {said}"))
        };
        on("a", "everywhere; project")?;
        on("a", &refusal("Type: ")?)?;
        on("b", "tar -C /bin -c busybox | docker import - localhost/lab")?;
        refusal("on node b, images are missing or differ")?;
        on("b", "everywhere; project; echo stale > $data/numbers")?;
        on("b", &refusal("Type: ")?)?;
        on("a", &create)?;
        on("a", &format!("wolfpack group move {GROUP} --to b --wait=300"))?;
        on("b", &format!("curl -fsS http://{address}:84/numbers | grep -x 0"))?;
        let starts = on("b", &format!("wc -l < /srv/docker-volumes/{GROUP}/init.declared/starts"))?;
        ensure!(starts.trim().parse::<u32>()? >= 3, "the image's volume has lost a start");

        on("b", "docker update --restart always worker")?;
        says(cluster, "a", "status", "Docker would start container worker")?;
        on("b", "docker update --restart no worker")?;

        for trouble in
            ["kill -KILL $(docker inspect -f {{.State.Pid}} worker)", "systemctl restart docker"]
        {
            let before = runs(cluster, "b")?;
            on("b", trouble)?;
            until(cluster, "b", &format!("[ $(uniq {LEDGER} | wc -l) -gt {before} ]"))?;
            until(cluster, "b", &format!("curl -fsSm 5 http://{address}:84/numbers"))?;
        }

        // The name of the volume would lead nowhere.
        on("a", "docker volume rm myapp100u_site")?;
        on("a", "project; docker exec worker sh -c 'echo mine > /note'")?;
        says(cluster, "b", "status", "docker stop worker")?;
        // The disk would hide these files, which is a warning of its own.
        on("a", "rm -r '/srv/My app 100%u'")?;
        // A rehearsal may have found the containers by now.
        on("a", &format!("wolfpack group move {GROUP} --to a --force --wait=300"))?;
        on(
            "a",
            "docker run --rm $(docker images -q 'wolfpack-kept:worker-*') cat /note | grep -x mine",
        )?;
        blind_spots_are_reported(cluster)
    })
}

fn blind_spots_are_reported(cluster: &Cluster) -> Result<()> {
    cluster.shown("a", "systemctl stop wolfpack-sentry")?;
    cluster.shown("b", "kill -STOP $(cat /run/docker.pid)")?;
    says(cluster, "a", "status", "Docker does not answer on node 'b'")?;
    cluster.shown("b", "kill -CONT $(cat /run/docker.pid)")?;
    says(cluster, "b", "status", "node 'a' has no current report on what runs outside")?;
    cluster.shown("a", "systemctl start wolfpack-sentry")?;
    cluster.wait_well("b").map(drop)
}

#[test]
fn a_container_never_runs_twice() -> Result<()> {
    on_docker("docker-never-twice", |cluster| {
        let mut trial = Trial::create(cluster, GROUP, 60)?;
        // As the disk that it stands in for. This applies from the next start.
        cluster.wolfpack("a", &format!("resource set {GROUP}-data --hold yes"))?;
        trial.during(cluster, &format!("wolfpack group move {GROUP} --to b --wait=300"))?;
        cluster.wait_well("b")?;
        blackout(cluster)?;
        trial.has_all(cluster).context("after the blackout")?;
        cluster.wait_well("b")?;
        partition(cluster)?;
        trial.has_all(cluster).context("after the partition")?;

        cluster.lab.machine_mut("a").power_cut()?;
        trial.has_all(cluster).context("after the power cut")?;
        power_on(cluster, &["a"])?;
        cluster.wait_members(&["a", "b"])?;
        cluster.shown(
            "a",
            "docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' worker | grep -x no",
        )?;
        // With the directory of its volume, only the slice is in the way.
        cluster.shown("a", &format!("mkdir -p /srv/docker-volumes/{GROUP}/worker.declared"))?;
        cluster.shown("a", "! docker start worker 2>&1 && [ -z \"$(docker ps -q)\" ]").map(drop)
    })
}

/// No node hears another. The same run stands still on b, and continues.
fn blackout(cluster: &Cluster) -> Result<()> {
    // Otherwise a busy host could let node a take the group when the networks return.
    cluster.wolfpack("b", &format!("group set {GROUP} --patience 50s"))?;
    let before = runs(cluster, "b")?;
    Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, true))?;
    until(cluster, "b", &format!("n=$(wc -l < {LEDGER}); sleep 3; [ $(wc -l < {LEDGER}) = $n ]"))?;
    Wire::ALL.into_iter().try_for_each(|wire| cluster.lab.switch.fail(wire, false))?;
    ensure!(runs(cluster, "b")? == before, "the worker was restarted");
    until(cluster, "b", &format!("wolfpack group set {GROUP} --patience 0"))
}

/// Node b is cut off, and its administrator tries to get the worker going.
fn partition(cluster: &Cluster) -> Result<()> {
    let before = runs(cluster, "b")?;
    for wire in Wire::ALL {
        ["a", WITNESS].iter().try_for_each(|far| cluster.lab.switch.part("b", far, wire))?;
    }
    until(cluster, "a", &format!("systemctl is-active {UNIT}"))?;
    let restart = format!("systemctl restart {UNIT}");
    for attempt in [
        "docker pause worker",
        "docker unpause worker",
        "docker restart -t 0 worker",
        &restart,
        "docker start worker",
    ] {
        cluster.shown("b", &format!("timeout -s KILL 5 {attempt} 2>&1 || true"))?;
        sleep(Duration::from_secs(1));
        runs(cluster, "a").with_context(|| format!("after '{attempt}'"))?;
    }
    cluster.lab.switch.heal()?;
    cluster.wait_members(&["a", "b"])?;
    cluster.wait_well("a")?;
    ensure!(runs(cluster, "a")? == before + 1, "the worker was started more than once");
    Ok(())
}

/// Waits for the worker to write, and counts its runs. Fails if one has written after its successor.
fn runs(cluster: &Cluster, owner: &str) -> Result<usize> {
    let grows = format!("n=$(wc -l < {LEDGER}); sleep 0.5; [ $(wc -l < {LEDGER}) -gt $n ]");
    until(cluster, owner, &grows)?;
    let all = cluster.lab.machine(owner).sh(&format!("uniq {LEDGER}"))?;
    let count = all.lines().count();
    ensure!(all.lines().collect::<BTreeSet<_>>().len() == count, "it ran twice:\n{all:.400}");
    Ok(count)
}

fn until(cluster: &Cluster, node: &str, command: &str) -> Result<()> {
    wait_for(command, || {
        cluster.lab.machine(node).sh(command).map(drop).map_err(|e| format!("{e:#}"))
    })
}

fn on_docker(name: &str, body: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    with_cluster(name, roles::with_docker(Debian::in_turn()?), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        body(cluster)
    })
}

//! Two nodes without a witness (P16), with each choice. The stories are in `stories/pair.sh`.

use anyhow::Result;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{WITNESS, wait_for};
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, Debian, Pause, guide, roles};

const IS_SERVED: (&str, &str) = (WITNESS, "is_served");
const A_DECIDES: (&str, &str) = ("a", "decides");
const CONFIRM: &str = "wolfpack quorum force --dead a --yes; serves";

fn play(cluster: &Cluster, steps: &[(&str, &str)]) -> Result<()> {
    guide::tell(cluster, "pair", steps)
}

/// Plays the manual's page, with or without its choice.
fn with_pair(
    name: &str,
    takes_over: bool,
    body: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    with_cluster(name, roles::containers(Debian::Thirteen), |cluster| {
        let share = cluster.lab.share_dir().to_owned();
        cluster.lab.bind(&share, "/power");
        cluster.install_with_witness()?;
        let gateway = cluster.lab.machine(WITNESS).address(Wire::Public);
        play(cluster, &[("a b", &format!("use_gateway {gateway}"))])?;
        let adapt = |command: &str| match command {
            "wolfpack node token" => format!("{command} | tee /power/token"),
            _ => command.replace("wolfpack1-...", "$(grep -om1 'wolfpack1-[^ ]*' /power/token)"),
        };
        guide::play(cluster, "docs/instead-of-keepalived.md", adapt, |_| Ok(()))?;
        play(cluster, &[("a", "updates")])?;
        if !takes_over {
            play(cluster, &[("a", "wolfpack quorum set --on-loss wait")])?;
        }
        play(cluster, &[A_DECIDES])?;
        body(cluster)
    })
}

fn part(cluster: &Cluster, wires: &[Wire]) -> Result<()> {
    wires.iter().try_for_each(|&wire| cluster.lab.switch.part("a", "b", wire))
}

fn power_cut(cluster: &mut Cluster, node: &str) -> Result<()> {
    cluster.lab.machine_mut(node).power_cut().map(drop)
}

/// The loss of one network costs nothing, and the site leaves a node whose clients' cable is pulled.
fn cut_each_network(cluster: &Cluster) -> Result<()> {
    for wire in Wire::ALL {
        part(cluster, &[wire])?;
        play(cluster, &[("b", "stays_idle 3"), ("a", "has_same_server")])?;
        cluster.lab.switch.heal()?;
    }
    cluster.lab.switch.cable("a", Wire::Public, false)?;
    play(cluster, &[("b", "serves"), IS_SERVED])?;
    cluster.lab.switch.cable("a", Wire::Public, true)?;
    play(cluster, &[A_DECIDES])
}

/// Cuts the power of `victim` when the agent of `asker` asks for that, and lets the agent succeed.
fn serve_agent(cluster: &mut Cluster, asker: &str, victim: &str, is_on: bool) -> Result<()> {
    let request = cluster.lab.share_dir().join(format!("asked-by-{asker}"));
    wait_for("the agent", || request.metadata().map_err(|e| e.to_string()))?;
    if is_on {
        power_cut(cluster, victim)?;
    }
    Ok(std::fs::remove_file(request)?)
}

#[test]
fn the_survivor_waits_for_a_command() -> Result<()> {
    with_pair("pair-wait", false, |cluster| {
        let foresees =
            "wolfpack what-if node-fails a | says 'quorum'; status_says 'waits for a command'";
        play(cluster, &[("a", foresees), ("a", "updates"), A_DECIDES])?;
        cut_each_network(cluster)?;

        // The owner outlives the idle node, and reboots without it.
        power_cut(cluster, "b")?;
        play(cluster, &[("a", "sleep 3; has_same_server")])?;
        power_cut(cluster, "a")?;
        power_on(cluster, &["a"])?;
        play(cluster, &[("a", "serves"), IS_SERVED])?;
        power_on(cluster, &["b"])?;
        play(cluster, &[A_DECIDES])?;

        cluster.lab.machine("a").pause(Pause::ClocksRun)?;
        play(cluster, &[("b", "stays_idle 4")])?;
        cluster.lab.machine("a").resume(Pause::ClocksRun)?;
        play(cluster, &[IS_SERVED, ("a", "has_same_server"), A_DECIDES])?;

        // The owner boots behind a broken link after the survivor has taken over.
        power_cut(cluster, "a")?;
        part(cluster, &Wire::ALL)?;
        let asks = "stays_idle 4; status_says 'quorum force --dead a'";
        play(cluster, &[("b", asks), ("b", CONFIRM), IS_SERVED])?;
        power_on(cluster, &["a"])?;
        play(cluster, &[("a", "stays_idle 8; status_says 'may have taken over'")])?;
        cluster.lab.switch.heal()?;
        play(cluster, &[A_DECIDES])?;

        let invitation = cluster.invitation()?;
        let grows = format!("wolfpack quorum set --type node-and-disk --witness {invitation}");
        let has_grown = "within 60 status_says 'all is well' 'any one of nodes and witness'";
        let shrinks = "wolfpack quorum set --type majority; within 30 status_says 'deciding vote'";
        let leaves = "has_same_server; wolfpack node leave a --yes";
        play(cluster, &[("a", &grows), ("a", has_grown), ("a", shrinks), ("a", leaves)])?;
        play(cluster, &[("b", "serves"), IS_SERVED])
    })
}

#[test]
fn the_survivor_fences() -> Result<()> {
    with_pair("pair-fence", false, |cluster| {
        let choose = "wolfpack quorum set --on-loss fence";
        play(cluster, &[("a", &format!("fails {choose} | says 'no fencing agent'"))])?;
        play(cluster, &[("b", "add_agent a"), A_DECIDES, ("a", "add_agent b"), A_DECIDES])?;
        play(cluster, &[("a", &format!("within 60 {choose}")), ("a", "updates"), A_DECIDES])?;
        play(cluster, &[("a", "within 60 status_says 'fences it'")])?;
        cut_each_network(cluster)?;

        power_cut(cluster, "b")?;
        serve_agent(cluster, "a", "b", false)?;
        power_on(cluster, &["b"])?;
        play(cluster, &[("a", "has_same_server"), A_DECIDES])?;

        // The owner wins a split, and the fenced node does not fence back.
        part(cluster, &Wire::ALL)?;
        serve_agent(cluster, "a", "b", true)?;
        power_on(cluster, &["b"])?;
        play(cluster, &[("b", "stays_idle 10; fails ls /power/asked-by-b")])?;
        cluster.lab.switch.heal()?;
        play(cluster, &[("a", "has_same_server"), A_DECIDES])?;

        for is_paused in [false, true] {
            if is_paused {
                cluster.lab.machine("a").pause(Pause::ClocksRun).map(drop)?;
            } else {
                power_cut(cluster, "a")?;
            }
            play(cluster, &[("b", "stays_idle 3")])?;
            serve_agent(cluster, "b", "a", is_paused)?;
            play(cluster, &[("b", "serves"), IS_SERVED])?;
            power_on(cluster, &["a"])?;
            play(cluster, &[A_DECIDES])?;
        }
        Ok(())
    })
}

#[test]
fn the_survivor_takes_over() -> Result<()> {
    with_pair("pair-take-over", true, |cluster| {
        // Each silence would teach a patience that outlasts the waits below.
        play(cluster, &[("a", "wolfpack cluster set --patience 0")])?;
        cut_each_network(cluster)?;
        for (lost, survivor) in [("b", "has_same_server"), ("a", "serves")] {
            power_cut(cluster, lost)?;
            play(cluster, &[(&cluster.other(lost), &format!("sleep 2; {survivor}")), IS_SERVED])?;
            power_on(cluster, &[lost])?;
            play(cluster, &[A_DECIDES])?;
        }

        // Only heartbeats are lost, so the owner defends its address.
        let defended = "drop_heartbeats; stays_idle 5; status_says 'still defends'";
        let refuses = "fails wolfpack quorum force --dead a --yes | says 'is not off'";
        play(cluster, &[("b", defended), ("b", refuses), ("b", "nft delete table inet lab")])?;
        play(cluster, &[("a", "has_same_server"), A_DECIDES])?;

        // A paused node would run nothing, so it does not make the owner yield.
        play(cluster, &[("a", "wolfpack node pause b")])?;
        part(cluster, &Wire::ALL)?;
        play(cluster, &[("b", "stays_idle 5; status_says 'has the deciding vote, and may'")])?;
        cluster.lab.switch.heal()?;
        play(cluster, &[("a", "sleep 2; has_same_server"), A_DECIDES])?;

        // An idle node that reaches no gateway takes nothing.
        part(cluster, &Wire::ALL)?;
        cluster.lab.switch.part("b", WITNESS, Wire::Public)?;
        play(cluster, &[("b", "stays_idle 5; status_says 'as is the gateway'")])?;
        cluster.lab.switch.heal()?;
        play(cluster, &[("a", "has_same_server"), A_DECIDES])?;

        part(cluster, &Wire::ALL)?;
        play(cluster, &[("b", "serves; sleep 2; note_server"), ("a", "wolfpack group create x")])?;
        cluster.lab.switch.heal()?;
        let reports = "within 30 event_says 'yields. Both may .* given up: group-create group=x'";
        play(cluster, &[("a", "stays_idle 1"), IS_SERVED, ("b", reports)])?;
        play(cluster, &[("b", "sleep 5; has_same_server"), A_DECIDES])?;

        cluster.lab.machine("a").pause(Pause::ClocksRun)?;
        play(cluster, &[("b", "serves; sleep 2; note_server"), IS_SERVED])?;
        cluster.lab.machine("a").resume(Pause::ClocksRun)?;
        play(cluster, &[("a", "stays_idle 1"), ("b", "sleep 5; has_same_server"), IS_SERVED])?;
        play(cluster, &[A_DECIDES, ("a", "within 90 status_says 'all is well'")])?;
        play(cluster, &[("a", "wolfpack drill --node-fails a --yes"), IS_SERVED])
    })
}

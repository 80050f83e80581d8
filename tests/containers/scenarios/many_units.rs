//! A hundred units outlast their holds. The times are printed, not judged.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions};

const HOLDS: u32 = 7;

#[test]
fn a_hundred_units_are_held_and_continue() -> Result<()> {
    with_cluster("many-units", ClusterOptions::containers(), hold_and_continue)
}

fn hold_and_continue(cluster: &mut Cluster) -> Result<()> {
    cluster.make_with_witness()?;
    let (a, switch) = (cluster.lab.machine("a"), &cluster.lab.switch);
    a.write("/hold_times.py", include_bytes!("../../lab/machines/container/hold_times.py"))?;
    a.write("/etc/systemd/system/many@.service", b"[Service]\nExecStart=sleep inf\n")?;
    cluster.shown("a", "wolfpack group create many --preferred a
            for n in $(seq 100); do wolfpack resource create r$n --group many --type generic-service --set unit=many@$n; done > /dev/null
            wolfpack resource set r1 --possible-owners a; wolfpack group online many --wait=300")?;
    let before = a.sh("pgrep -x sleep")?;
    for _ in 0..HOLDS {
        let times = a.start("python3 /hold_times.py")?;
        sleep(Duration::from_secs(4));
        ["a", "b"].iter().try_for_each(|node| switch.unplug_all(node))?;
        println!("{}", times.wait(Duration::from_mins(1))?.ok()?.trim());
        sleep(Duration::from_secs(1));
        for node in ["a", "b"] {
            Wire::ALL.into_iter().try_for_each(|wire| switch.cable(node, wire, true))?;
        }
        says(cluster, "a", "status", "any one of")?;
        cluster.wait_online("a", "many")?;
    }
    ensure!(a.sh("pgrep -x sleep")? == before, "a unit was restarted");
    Ok(())
}

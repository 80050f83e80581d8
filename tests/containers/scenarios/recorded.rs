//! Records real servers for the unit tests of a job's inspection. `WOLFPACK_BLESS=1` replaces their files.

use anyhow::{Result, ensure};
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

#[test]
fn a_used_and_a_fresh_server() -> Result<()> {
    let release = Debian::in_turn()?;
    let name = if release == Debian::Twelve { "debian-12" } else { "debian-13" };
    let mut options = roles::containers(release);
    options.lab.packages = vec!["acl", "cron", "nginx"];
    with_cluster(name, options, |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        let steps = [("a", "install_a_used_server"), ("a b", "begin_to_record"), ("a", "inspect")];
        tell(cluster, "recorded", &steps)?;
        for (node, state) in [("a", "used"), ("b", "fresh")] {
            // Without the paths of the lab's host.
            let read = "sed -E 's|lowerdir=[^,]*|lowerdir=/image|; s|[^ ]*/share /share|/ /share|' /root/recording.jsonl";
            let recording = cluster.lab.machine(node).run(read)?.stdout;
            ensure!(recording.contains("run systemctl show"), "node {node} has recorded nothing");
            if std::env::var_os("WOLFPACK_BLESS").is_some() {
                let directory =
                    concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/jobs/tests/servers");
                std::fs::write(format!("{directory}/{name}-{state}.jsonl"), recording)?;
            }
        }
        Ok(())
    })
}

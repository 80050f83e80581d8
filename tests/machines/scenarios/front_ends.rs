//! What the wizard, Ansible and `role create` do with disks that need a kernel. Containers play the rest of them.

use anyhow::{Result, ensure};
use serde_json::json;
use wolfpack_vmlab::cluster::{DATA_LUN, Path};
use wolfpack_vmlab::mirror::{says, volume_groups};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{ansible, roles, wizard};

#[test]
fn the_front_ends_make_mirrors_and_format_a_shared_disk() -> Result<()> {
    with_cluster("front-ends", roles::machines()?, |cluster| {
        cluster.make_by_commands()?;
        volume_groups(cluster)?;
        let disk =
            [("disk", "a new mirror"), ("size", "64M"), ("volume0", "vg0"), ("volume1", "vg0")];
        wizard::create_and_move(cluster, &disk, || {
            says(cluster, "a", "database get Mirrors/cache Standing", "both").map(drop)
        })?;

        ansible::prepare(cluster)?;
        let tasks = [("second", "32M"), ("cache", "96M")].map(|(name, size)| {
            json!({ "wolfpack.cluster.mirror": { "name": name, "size": size, "copies": { "a": "vg0", "b": "vg0" } } })
        });
        let book = json!([{ "hosts": "a", "gather_facts": false, "tasks": tasks }]).to_string();
        ensure!(ansible::changed(&ansible::play(cluster, &book, &[])?) == ["a"]);
        let mirrors = cluster.status("a")?.mirrors;
        ensure!(mirrors.len() == 2 && mirrors.iter().any(|mirror| mirror.bytes >= 96 << 20));
        ensure!(ansible::changed(&ansible::play(cluster, &book, &[])?).is_empty());

        cluster.nodes().try_for_each(|node| cluster.lab.target.login(node, true).map(drop))?;
        let blank = cluster.place(Path::Kernel, DATA_LUN);
        let script = format!(
            "wolfpack disk add data --disk {blank} --timeout 120; echo 42 > /var/www/html/answer
            wolfpack role create nginx site --address 10.77.0.61/24 --disk data --format
            wolfpack group move site --to b --wait=300"
        );
        cluster.shown("a", &script)?;
        ensure!(cluster.shown("a", "curl -fsS http://10.77.0.61/answer")?.trim() == "42");
        Ok(())
    })
}

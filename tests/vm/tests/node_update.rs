//! Updates by apt, of Debian's Redis in a role on a blank shared disk and of Wolfpack itself: first by
//! hand on the owner, then by `wolfpack node update`.

use anyhow::{Result, ensure};
use wolfpack_lab::netns::run;
use wolfpack_vmlab::cluster::{DATA_LUN, PATIENCE, Path};
use wolfpack_vmlab::commands::SOURCES;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, roles};

/// Makes later versions of the two packages, with their real files and scripts. `$1` is the machines'
/// image, and `$2` their `/share`.
const PUBLISH: &str = r#"cd "$2"; mkdir -p root repository redis/DEBIAN; mount -o ro,loop,noload "$1" root
info=root/var/lib/dpkg/info/redis-server
sed 's,^/,,' $info.list | tar -C root -c --no-recursion --ignore-failed-read -h -T - | tar -C redis -x
for part in preinst postinst prerm postrm conffiles; do [ ! -e $info.$part ] || cp $info.$part redis/DEBIAN/$part; done
dpkg-query --admindir=root/var/lib/dpkg -s redis-server | grep -Ev '^(Status|Conffiles| )' > redis/DEBIAN/control
dpkg-deb -R wolfpack.deb ours
later() { sed -i '/^Version/s/$/+later/' "$1/DEBIAN/control"; dpkg-deb -Znone -b "$1" "$2"; }
later redis by-hand.deb; later redis repository/redis.deb; later ours repository/ours.deb
cd repository; dpkg-scanpackages . > Packages"#;
const REDIS: &str = "redis-cli -e -a secret";

fn on(cluster: &Cluster, node: &str, command: &str) -> Result<String> {
    let said = cluster.lab.machine(node).start(command)?.wait(3 * PATIENCE)?.ok()?;
    println!("{node}# {command}\n{said}");
    Ok(said)
}

#[test]
fn apt_updates_an_application_and_wolfpack() -> Result<()> {
    with_cluster("node-update", ClusterOptions { packaged: true, ..roles::options() }, |cluster| {
        cluster.make_by_commands()?;
        cluster
            .nodes()
            .try_for_each(|machine| cluster.lab.target.login(machine, true).map(drop))?;
        let (image, share) = (cluster.lab.image().root(), cluster.lab.share_dir());
        let (image, share) = (image.display().to_string(), share.display().to_string());
        run("unshare", &["-m", "sh", "-ec", PUBLISH, "publish", &image, &share], None)?;
        let disk = cluster.place(Path::Kernel, DATA_LUN);
        for command in [
            &format!("wolfpack disk add data --disk {disk} --timeout 120"),
            "echo 'requirepass secret' >> /etc/redis/redis.conf",
            "wolfpack role create redis cache --address 10.77.0.60/24 --disk data --format",
            &format!("{REDIS} set answer 42"),
        ] {
            on(cluster, "a", command)?;
        }

        let process = || on(cluster, "a", "systemctl show -p MainPID redis-server");
        let former = process()?;
        on(
            cluster,
            "a",
            "rm -f /usr/sbin/policy-rc.d; dpkg -i --force-confold /share/by-hand.deb",
        )?;
        says(cluster, "a", "status", "all is well")?;
        ensure!(process()? != former, "the former server still runs");

        let instances = || ["a", "b"].map(|node| cluster.status(node).map(|s| s.incarnation).ok());
        let before = instances();
        ["a", "b"].iter().try_for_each(|node| on(cluster, node, SOURCES).map(drop))?;
        on(cluster, "a", "wolfpack node update")?;
        for ((node, before), after) in ["a", "b"].into_iter().zip(before).zip(instances()) {
            let versions = on(cluster, node, "dpkg-query -W wolfpack redis-server")?;
            ensure!(versions.matches("+later").count() == 3, "node {node} has {versions}");
            ensure!(after > before, "node {node} still runs the former programs");
        }
        ensure!(on(cluster, "a", &format!("{REDIS} get answer"))?.trim() == "42");
        let events = cluster.wolfpack("a", "events")?;
        ensure!(!events.contains("(1 of 3)"), "a failure was counted: {events}");
        says(cluster, "a", "status", "all is well").map(drop)
    })
}

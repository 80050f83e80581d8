//! Updates by apt, of Debian's Redis in a role and of Wolfpack itself: first by
//! hand on the owner, then by `wolfpack node update`.

use anyhow::{Result, ensure};
use wolfpack_vmlab::Debian;
use wolfpack_vmlab::commands::SOURCES;
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::roles::{self, Trial};
use wolfpack_vmlab::scenario::with_cluster;

/// Makes later versions of the two packages, with their real files and scripts.
const PUBLISH: &str = r#"cd /var/tmp; mkdir -p /publish/repository redis/DEBIAN
info=/var/lib/dpkg/info/redis-server
sed 's,^/,,' $info.list | tar -C / -c --no-recursion --ignore-failed-read -h -T - | tar -C redis -x
for part in preinst postinst prerm postrm conffiles; do [ ! -e $info.$part ] || cp $info.$part redis/DEBIAN/$part; done
dpkg-query -s redis-server | grep -Ev '^(Status|Conffiles| )' > redis/DEBIAN/control
dpkg-deb -R /share/wolfpack.deb ours
later() { sed -i '/^Version/s/$/+later/' "$1/DEBIAN/control"; dpkg-deb -Znone -b "$1" "/publish/$2"; }
later redis by-hand.deb; later redis repository/redis.deb; later ours repository/ours.deb"#;

#[test]
fn apt_updates_an_application_and_wolfpack() -> Result<()> {
    with_cluster("node-update", roles::containers(Debian::Thirteen), |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        let share = cluster.lab.share_dir().to_owned();
        cluster.lab.bind(&share, "/publish");
        cluster.make_with_witness()?;
        cluster.shown("a", PUBLISH)?;
        cluster.index_repository()?;
        let mut redis = Trial::create(cluster, "redis", 60)?;

        let process = || cluster.shown("a", "systemctl show -p MainPID redis-server");
        let former = process()?;
        redis.during(cluster, "dpkg -i --force-confold /share/by-hand.deb")?;
        says(cluster, "a", "status", "all is well")?;
        ensure!(process()? != former, "the former server still runs");

        let instances = || ["a", "b"].map(|node| cluster.status(node).map(|s| s.incarnation).ok());
        let before = instances();
        ["a", "b"].iter().try_for_each(|node| cluster.shown(node, SOURCES).map(drop))?;
        redis.during(cluster, "wolfpack node update")?;
        for ((node, before), after) in ["a", "b"].into_iter().zip(before).zip(instances()) {
            let versions = cluster.shown(node, "dpkg-query -W wolfpack redis-server")?;
            ensure!(versions.matches("+later").count() == 3, "node {node} has {versions}");
            ensure!(after > before, "node {node} still runs the former programs");
        }
        let events = cluster.wolfpack("a", "events")?;
        ensure!(!events.contains("(1 of 3)"), "a failure was counted: {events}");
        says(cluster, "a", "status", "all is well").map(drop)
    })
}

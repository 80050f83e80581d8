//! `docs/debian-upgrade.md` as a test, with Debian's real packages and a writing client for each role.

use anyhow::Result;
use wolfpack_vmlab::Debian;
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::guide::{self, tell};
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::roles::{self, Trial};
use wolfpack_vmlab::scenario::with_cluster;

/// The containers reach no mirror, so their image has the packages of Debian 13 in apt's cache.
const DOWNLOAD: &str = concat!(
    include_str!("../../lab/machines/guest/no-servers.sh"),
    "sed -i s/bookworm/trixie/ /etc/apt/sources.list; apt-get -q update; apt-get -qyd --no-install-recommends full-upgrade
    sed -i s/trixie/bookworm/ /etc/apt/sources.list"
);
const ROLES: [&str; 4] = ["mariadb", "postgresql-replicated", "redis-replicated", "haproxy"];

#[test]
fn a_cluster_goes_from_debian_12_to_13() -> Result<()> {
    let mut options = roles::containers(Debian::Twelve);
    options.lab.packages = vec!["haproxy", "mariadb-server", "postgresql-15", "redis-server"];
    options.lab.customize = DOWNLOAD;
    with_cluster("debian-upgrade", options, |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        let create = |(name, host)| Trial::create(cluster, name, host);
        let mut trials = ROLES.into_iter().zip(60..).map(create).collect::<Result<Vec<_>>>()?;
        cluster.wait_well("a")?;
        // Redis may lose the last writes at the page's power cut, so only the databases are written all the time.
        let [maria, postgres] = [0, 1].map(|role| trials[role].functions().to_owned());
        let client = format!(
            "one() ( {maria}\n\"$@\" ); two() ( {postgres}\n\"$@\" ); put() {{ one put $(($1 + 1000)) && two put $(($1 + 1000)); }}
            stored() {{ {{ one get && two get; }} > /run/both && sort /run/both | uniq -d | awk '{{ print $1 - 1000 }}'; }}"
        );
        tell(cluster, "common", &[(WITNESS, &format!("{client}; keep_writing .5"))])?;
        let adapt = |command: &str| {
            command
                .replace("apt-get update && ", "")
                .replace("apt-get -y", "apt-get -y --no-install-recommends --no-download")
        };
        guide::play(cluster, "docs/debian-upgrade.md", adapt, |cluster| {
            trials.iter_mut().try_for_each(|trial| trial.has_all(cluster))?;
            tell(cluster, "common", &[(WITNESS, &format!("{client}; has_every_write"))])
        })
    })
}

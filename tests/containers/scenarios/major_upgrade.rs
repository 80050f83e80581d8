//! `group upgrade` from PostgreSQL 15 to 17, on servers as an upgrade to Debian 13 leaves them. The database
//! has a tablespace, a log on another volume, an extension, an unlogged table and an archive.

use anyhow::{Result, ensure};
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

use crate::database::{
    ARCHIVE, EVERYWHERE, answers, back_up, enable_api, post, refused, share_repository, sql,
};

const INSTANCE: &str =
    "pg_lsclusters -h | while read -r version _; do pg_dropcluster --stop $version main; done
install -d -o postgres /srv/wal; pg_createcluster 15 main --start -- --waldir=/srv/wal";
const UPGRADE: &str = "wolfpack group upgrade shop --to 17 --yes";
const BACK: &str = "wolfpack group upgrade shop --back --yes";

#[test]
fn an_upgrade_can_be_taken_back_until_the_first_write() -> Result<()> {
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["pgbackrest", "postgresql", "postgresql-15/bookworm", "sudo"];
    with_cluster("major-upgrade", options, |cluster| {
        share_repository(cluster)?;
        cluster.make_with_witness()?;
        everywhere(cluster, &format!("{INSTANCE}\n{EVERYWHERE}"))?;
        sql(cluster, "a", "CREATE TABLESPACE fast LOCATION '/srv/fast'")?;
        sql(
            cluster,
            "a",
            "CREATE TABLE t TABLESPACE fast AS SELECT 1 n; CREATE UNLOGGED TABLE u AS TABLE t; CREATE EXTENSION hstore",
        )?;
        cluster.long("a", "role create postgresql-replicated shop --address 10.77.0.60/24 --from a --set read_address=10.77.0.61/24")?;
        cluster.shown("a", ARCHIVE)?;
        failures(cluster)?;
        there_and_back(cluster)?;
        linked(cluster)?;
        for_good(cluster)
    })
}

fn everywhere(cluster: &Cluster, script: &str) -> Result<()> {
    ["a", "b"].iter().try_for_each(|node| cluster.shown(node, script).map(drop))
}

/// Both nodes have this version and this sum.
fn have(cluster: &Cluster, expected: &str) -> Result<()> {
    let query = "SELECT current_setting('server_version_num')::int / 10000, sum(n) FROM t";
    ["a", "b"].iter().try_for_each(|node| answers(cluster, node, query, expected))?;
    says(cluster, "a", "group status shop-servers", "(standby)").map(drop)
}

fn failures(cluster: &Cluster) -> Result<()> {
    refused(cluster, "b", BACK, "there is no upgrade")?;
    refused(cluster, "b", &UPGRADE.replace("17", "18"), "apt install postgresql-18")?;
    let (library, file) =
        ("/usr/lib/postgresql/17/lib/hstore.so", "/etc/postgresql/15/main/conf.d/old.conf");
    cluster
        .shown("b", &format!("mv {library} /root; echo 'vacuum_defer_cleanup_age = 0' > {file}"))?;
    refused(cluster, "b", UPGRADE, file)?;
    refused(cluster, "b", &format!("rm {file}; {UPGRADE}"), "hstore")?;
    cluster.shown("b", &format!("mv /root/hstore.so {library}"))?;
    // No check of pg_upgrade finds this.
    sql(cluster, "a", "CREATE VIEW v AS SELECT checkpoints_timed FROM pg_stat_bgwriter")?;
    refused(cluster, "b", UPGRADE, "checkpoints_timed")?;
    sql(cluster, "a", "DROP VIEW v")?;
    have(cluster, "15|1")
}

fn there_and_back(cluster: &Cluster) -> Result<()> {
    for (command, expected) in [(UPGRADE, "17|1"), (BACK, "15|1")] {
        cluster.shown("b", command)?;
        have(cluster, expected)?;
        ensure!(sql(cluster, "a", "TABLE u")? == "1");
        sql(cluster, "a", "VACUUM ANALYZE")?;
        cluster.wait_well("a")?;
    }
    refused(cluster, "a", UPGRADE, "pg_dropcluster")?;
    everywhere(cluster, "pg_dropcluster 17 main")
}

fn linked(cluster: &Cluster) -> Result<()> {
    enable_api(cluster)?;
    sql(cluster, "a", "INSERT INTO t VALUES (2)")?;
    post(cluster, "upgrade", r#"{"to": 17, "link": true}"#)?;
    sql(cluster, "a", "INSERT INTO u VALUES (2)")?;
    refused(cluster, "a", BACK, "clients have written")?;
    sql(cluster, "a", "INSERT INTO t VALUES (100)")?;
    have(cluster, "17|103")?;
    cluster.shown("a", &format!("{BACK} --lose-writes"))?;
    everywhere(cluster, "pg_dropcluster 17 main")?;
    have(cluster, "15|3")
}

fn for_good(cluster: &mut Cluster) -> Result<()> {
    cluster.shown("a", UPGRADE)?;
    sql(cluster, "b", "INSERT INTO t VALUES (4)")?;
    refused(cluster, "a", BACK, "clients have written")?;
    everywhere(cluster, "pg_dropcluster 15 main; dpkg -P postgresql-15; sync -f /etc")?;
    cluster.long("a", "role check shop")?;
    back_up(cluster, 1)?;
    cluster.wait_witness()?;
    cluster.lab.machine_mut("b").power_cut()?;
    answers(cluster, "a", "SELECT pg_is_in_recovery()", "f")?;
    power_on(cluster, &["b"])?;
    have(cluster, "17|7")?;
    cluster.wait_witness()
}

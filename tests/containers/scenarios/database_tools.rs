//! A replicated PostgreSQL beside Debian's own tools and unit, by REST, and with its last good copy.

use anyhow::{Result, ensure};
use wolfpack_vmlab::mirror::says;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

use crate::database::{answers, enable_api, post, refused, sql};

const TUNE: &str = r#"install -d -o postgres /srv/fast /backup; mkdir /etc/systemd/system/postgresql@.service.d
printf '%s\n' '[Service]' LimitNOFILE=3000 RuntimeDirectory=shop 'Environment="ONE=a b"' EnvironmentFile=/etc/default/shop \
    > /etc/systemd/system/postgresql@.service.d/tuned.conf
echo TWO=2 > /etc/default/shop; echo "THREE = 'it''s'" >> /etc/postgresql/17/main/environment"#;
const IS_TUNED: &str = r#"cd /proc/$(head -n 1 /var/lib/postgresql/17/main/postmaster.pid)
grep 'open files *3000 *3000' limits; test -d /run/shop
sudo -iu postgres psql -c "COPY (SELECT WHERE false) TO PROGRAM 'printenv ONE TWO THREE > /tmp/seen'"; cat /tmp/seen"#;
const FILL: &str = "fallocate -l $(($(df -m --output=avail / | tail -n 1) - 140))M /filler";
const STARTED: &str = "SELECT pg_postmaster_start_time()";

#[test]
fn a_dbas_habits_work_or_are_refused() -> Result<()> {
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["pgbackrest", "postgresql", "sudo"];
    with_cluster("database-tools", options, |cluster| {
        cluster.make_with_witness()?;
        cluster.nodes().try_for_each(|node| node.sh(TUNE).map(drop))?;
        sql(cluster, "a", "CREATE UNLOGGED TABLE u AS SELECT 1 n; CREATE TABLE t AS TABLE u")?;
        cluster
            .long("a", "role create postgresql-replicated shop --address 10.77.0.60/24 --from a")?;
        ensure!(cluster.shown("a", IS_TUNED)?.contains("a b\n2\nit's"));
        debians_tools(cluster)?;
        by_rest(cluster)?;
        the_only_good_copy_outlasts_a_failed_restore(cluster)?;
        let plain = "wolfpack role remove shop --yes; pg_ctlcluster 17 main start; pg_ctlcluster 17 main stop";
        cluster.shown("a", plain).map(drop)
    })
}

fn debians_tools(cluster: &Cluster) -> Result<()> {
    for node in ["b", "a"] {
        let started = sql(cluster, node, STARTED)?;
        for command in
            ["sudo -u postgres pg_ctlcluster 17 main restart", "pg_ctlcluster 17 main stop"]
        {
            refused(cluster, node, command, "wolfpack_group_restart_shop")?;
        }
        let stop = "systemctl stop postgresql; systemctl start postgresql; journalctl --sync; journalctl -n 50";
        ensure!(cluster.shown(node, stop)?.contains("and is not stopped"));
        cluster.shown(node, "echo 'work_men = 1MB' > /etc/postgresql/17/main/conf.d/typo.conf")?;
        refused(cluster, node, "wolfpack group restart shop --here", "work_men")?;
        ensure!(sql(cluster, node, STARTED)? == started);
        cluster.shown(
            node,
            "rm /etc/postgresql/17/main/conf.d/typo.conf; systemctl restart postgresql",
        )?;
        ensure!(sql(cluster, node, STARTED)? != started);
        cluster.wait_well("a")?;
    }
    ensure!(sql(cluster, "a", "TABLE u")? == "1");
    Ok(())
}

fn by_rest(cluster: &Cluster) -> Result<()> {
    enable_api(cluster)?;
    cluster.shown("a", "wolfpack resource set shop-server --set settings=max_connections=120")?;
    post(cluster, "restart", "{}")?;
    answers(cluster, "b", "SHOW max_connections", "120")?;
    sql(cluster, "a", "ALTER SYSTEM SET max_connections = 120")?;
    says(cluster, "a", "status", "ALTER SYSTEM overrides")?;
    sql(cluster, "a", "ALTER SYSTEM RESET ALL")?;
    post(cluster, "standby", r#"{"node": "b"}"#)?;
    let started = sql(cluster, "b", STARTED)?;
    post(cluster, "rebuild", r#"{"node": "b"}"#)?;
    answers(cluster, "b", &format!("{STARTED} > '{started}'"), "t")?;
    cluster.wait_well("a")
}

fn the_only_good_copy_outlasts_a_failed_restore(cluster: &Cluster) -> Result<()> {
    cluster.shown("a", "sudo -iu postgres pg_basebackup -c fast -D /backup/shop; wolfpack node pause b --drain --wait")?;
    sql(cluster, "a", "CREATE TABLESPACE fast LOCATION '/srv/fast'")?;
    sql(cluster, "a", "ALTER TABLE t SET TABLESPACE fast; INSERT INTO t VALUES (2)")?;
    a_slot_is_given_up_before_the_disk_is_full(cluster)?;
    let slots = "SELECT pg_drop_replication_slot('wolfpack_2'); SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 10) n";
    sql(cluster, "a", slots)?;
    says(cluster, "a", "status", "raise max_replication_slots")?;
    let restore =
        |command: &str| format!("wolfpack group restore shop --yes --command '{command}'");
    cluster.shown("a", FILL)?;
    refused(cluster, "a", &restore("true"), "--no-way-back")?;
    cluster.shown("a", "rm /filler")?;
    for (command, why) in [
        ("true", "has not written"),
        ("rm -r $WOLFPACK_DATA/* /srv/fast/*; cp -a /backup/shpo/. $WOLFPACK_DATA", "cannot stat"),
    ] {
        refused(cluster, "a", &restore(command), why)?;
        answers(cluster, "a", "SELECT sum(n) FROM t", "3")?;
    }
    cluster.shown("a", "rm -r /srv/fast.before-*")?;
    answers(cluster, "a", "SELECT pg_relation_size('t') > 0", "t")?;
    post(
        cluster,
        "restore",
        r#"{"command": "rm -r $WOLFPACK_DATA/*; cp -a /backup/shop/. $WOLFPACK_DATA"}"#,
    )?;
    cluster.shown("a", "wolfpack node resume b")?;
    cluster.wait_well("a")?;
    answers(cluster, "b", "SELECT sum(n) FROM t", "1")
}

fn a_slot_is_given_up_before_the_disk_is_full(cluster: &Cluster) -> Result<()> {
    let holds = "SELECT restart_lsn IS NOT NULL FROM pg_replication_slots";
    for _ in 0..6 {
        sql(cluster, "a", "INSERT INTO t VALUES (0); SELECT pg_switch_wal()")?;
    }
    ensure!(sql(cluster, "a", holds)? == "t");
    cluster.shown("a", FILL)?;
    answers(cluster, "a", holds, "f")?;
    cluster.shown("a", "rm /filler").map(drop)
}

//! A DBA's work on replicated databases: backups, restores, logical slots, reloads and newer versions. The
//! commands are those of the roles' pages.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::wait_for;
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

pub(crate) const EVERYWHERE: &str = r#"chmod 777 /repo; install -d -o postgres /srv/fast
printf '%s\n' '[global]' repo1-path=/repo repo1-retention-full=9 start-fast=y compress-type=lz4 repo1-bundle=y \
    '[shop]' pg1-path=/var/lib/postgresql/$(ls /etc/postgresql)/main > /etc/pgbackrest.conf
printf '%s\n' '[Service]' Type=oneshot User=postgres Environment=TZ=UTC 'ExecStart=pgbackrest --stanza=shop backup' \
    "ExecCondition=sh -c 'psql -XAtc \"SELECT pg_is_in_recovery()\" | grep -qx f'" > /etc/systemd/system/shop-backup.service
sync -f /etc; sync -f /srv"#;
pub(crate) const ARCHIVE: &str = "wolfpack resource set shop-server \
    --set 'settings=archive_mode=on; archive_command=pgbackrest --stanza=shop archive-push %p; wal_level=logical'
wolfpack group restart shop
sudo -u postgres pgbackrest --stanza=shop stanza-create";

/// A restore on the side, which archives a timeline of its own.
const DRILL: &str = r#"rm -rf /var/lib/postgresql/17/main.before-*; cd /tmp; sudo -u postgres sh -ec 'PATH=/usr/lib/postgresql/17/bin:$PATH
pgbackrest --stanza=shop --pg1-path=/tmp/drill --tablespace-map-all=/tmp/spaces restore
cp /etc/postgresql/17/main/pg_*.conf drill
echo "archive_command = '\''pgbackrest --stanza=shop --pg1-path=/tmp/drill archive-push %p'\''" > drill/postgresql.conf
pg_ctl -D drill -l drill.log -o "-p 5555 -c archive_mode=on -c wal_level=logical" start
until psql -p 5555 -c "DELETE FROM t"; do sleep 1; done; pg_ctl -D drill stop'"#;

/// As a timer on every node would.
pub(crate) fn back_up(cluster: &Cluster, count: usize) -> Result<()> {
    cluster.nodes().try_for_each(|node| node.sh("systemctl start shop-backup").map(drop))?;
    let about = cluster.shown("a", "sudo -u postgres pgbackrest info")?;
    ensure!(about.matches(" backup: ").count() == count);
    Ok(())
}

pub(crate) fn sql(cluster: &Cluster, node: &str, text: &str) -> Result<String> {
    let said =
        cluster.lab.machine(node).sh(&format!("sudo -iu postgres psql -XqAt -c \"{text}\""))?;
    Ok(said.trim().into())
}

/// The script must fail for this reason, and leave nothing behind.
pub(crate) fn refused(cluster: &Cluster, node: &str, script: &str, why: &str) -> Result<()> {
    let said = cluster.shown(node, &format!("if {script}; then exit 1; fi 2>&1"))?;
    ensure!(said.contains(why) && !said.contains("could not be undone"), "expected '{why}'");
    Ok(())
}

pub(crate) fn enable_api(cluster: &Cluster) -> Result<()> {
    cluster.shown("a", r#"wolfpack api enable
        wolfpack --json access create dba --right administrator | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])' > /root/token"#).map(drop)
}

/// Sends a request about the group `shop`, and waits for the newest job.
pub(crate) fn post(cluster: &Cluster, verb: &str, body: &str) -> Result<()> {
    let script = format!(
        "curl -ksS --fail-with-body --retry 9 --retry-connrefused -H \"Authorization: Bearer $(cat /root/token)\" \
         --json '{body}' https://127.0.0.1:3344/v1/groups/shop/{verb}; wolfpack job show"
    );
    cluster.shown("a", &script).map(drop)
}

pub(crate) fn share_repository(cluster: &mut Cluster) -> Result<()> {
    let repository = cluster.lab.memory().join("repo");
    fs::create_dir(&repository)?;
    cluster.lab.bind(&repository, "/repo");
    Ok(())
}

pub(crate) fn answers(cluster: &Cluster, node: &str, text: &str, expected: &str) -> Result<()> {
    wait_for(text, || match sql(cluster, node, text) {
        Ok(answer) if answer == expected => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

#[test]
fn backups_and_slots_outlast_failovers_and_a_restore_is_one_job() -> Result<()> {
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["pgbackrest", "postgresql", "sudo"];
    with_cluster("database", options, |cluster| {
        move_in(cluster)?;
        a_logical_slot_follows_the_primary(cluster)?;
        restore(cluster)
    })
}

fn move_in(cluster: &mut Cluster) -> Result<()> {
    share_repository(cluster)?;
    cluster.make_with_witness()?;
    cluster.shown("a", EVERYWHERE)?;
    sql(cluster, "a", "CREATE TABLESPACE fast LOCATION '/srv/fast'")?;
    sql(
        cluster,
        "a",
        "CREATE TABLE t TABLESPACE fast AS SELECT 1 n; CREATE UNLOGGED TABLE u AS TABLE t",
    )?;
    let create = "role create postgresql-replicated shop --address 10.77.0.60/24 --from a";
    ensure!(cluster.long("a", create).is_err_and(|why| format!("{why:#}").contains("/srv/fast")));
    cluster.shown("b", EVERYWHERE)?;
    cluster.long("a", create)?;
    cluster.shown("a", ARCHIVE)?;
    ensure!(sql(cluster, "a", "TABLE u")? == "1");
    for node in ["a", "b"] {
        cluster.shown(
            node,
            "pg_conftool 17 main set work_mem 9MB; sync -f /etc; systemctl reload postgresql",
        )?;
        answers(cluster, node, "SHOW work_mem", "9MB")?;
    }
    back_up(cluster, 1)?;
    cluster.wait_well("a")
}

fn a_logical_slot_follows_the_primary(cluster: &mut Cluster) -> Result<()> {
    let changes = "SELECT string_agg(data, ' ') FROM pg_logical_slot_get_changes('cdc', NULL, NULL) WHERE data LIKE 'table%'";
    let await_copy = |cluster: &Cluster, primary: &str| {
        let copied =
            "SELECT synced AND NOT temporary FROM pg_replication_slots WHERE slot_name = 'cdc'";
        wait_for("the slot's copy", || {
            // The copy is complete only when the slot has advanced past the standby's oldest data.
            let _ = sql(cluster, primary, "SELECT pg_log_standby_snapshot()")
                .and_then(|_| sql(cluster, primary, changes));
            match sql(cluster, &cluster.other(primary), copied) {
                Ok(answer) if answer == "t" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    };
    sql(cluster, "a", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")?;
    says(cluster, "a", "status", "slot 'cdc' would not survive a failover")?;
    sql(cluster, "a", "SELECT pg_drop_replication_slot('cdc')")?;
    sql(
        cluster,
        "a",
        "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)",
    )?;
    await_copy(cluster, "a")?;
    sql(cluster, "a", "INSERT INTO t VALUES (2)")?;
    cluster.shown("a", "wolfpack group move shop --wait")?;
    ensure!(sql(cluster, "b", changes)?.contains("n[integer]:2"));
    await_copy(cluster, "b")?;
    back_up(cluster, 2)?;
    cluster.wait_witness()?;
    sql(cluster, "b", "INSERT INTO t VALUES (3)")?;
    cluster.lab.machine_mut("b").power_cut()?;
    answers(cluster, "a", "SELECT pg_is_in_recovery()", "f")?;
    ensure!(sql(cluster, "a", changes)?.contains("n[integer]:3"));
    power_on(cluster, &["b"])?;
    cluster.wait_witness()
}

fn restore(cluster: &Cluster) -> Result<()> {
    const CANCEL: &str = r#"wolfpack group restore shop --node b --yes --command 'trap "" TERM; rm -r $WOLFPACK_DATA/base; sleep 3000' &
        until pgrep -xf 'sleep 3000'; do sleep 0.2; done
        wolfpack job cancel; if wait $! || pgrep -xf 'sleep 3000'; then exit 1; fi"#;
    let restore = |how: &str| cluster.long("b", &format!("group restore shop {how} --yes"));
    let has = |sum: &str| {
        ["a", "b"].iter().try_for_each(|node| answers(cluster, node, "SELECT sum(n) FROM t", sum))
    };
    let too_early = sql(cluster, "a", "SELECT now() FROM pg_sleep(1)")?;
    sql(cluster, "a", "INSERT INTO t VALUES (4)")?;
    let time = sql(cluster, "a", "SELECT now() FROM pg_sleep(1)")?;
    sql(cluster, "a", "INSERT INTO t VALUES (100)")?;
    for (how, why) in [
        ("--stanza shpo", "has no backup"),
        ("--stanza shop --time '2001-01-01 00:00:00+00'", "the oldest backup"),
        (
            "--command 'rm -r $WOLFPACK_DATA/base; echo the tape is blank; false'",
            "the tape is blank",
        ),
        (
            "--command 'cd $WOLFPACK_DATA; rm pg_wal/0*; touch global/pg_control'",
            "undo: go back to the copy",
        ),
    ] {
        refused(cluster, "b", &format!("wolfpack group restore shop {how} --yes"), why)?;
        has("110")?;
        says(cluster, "a", "group status shop-servers", "(standby)")?;
    }
    cluster.shown("b", CANCEL)?;
    has("110")?;
    says(cluster, "a", "group status shop-servers", "(standby)")?;
    // No client has committed since.
    restore("--stanza shop --time $(sleep 2; date -u +%FT%TZ; sleep 1)")?;
    has("110")?;
    restore(&format!("--stanza shop --time '{too_early}'"))?;
    has("6")?;
    sql(cluster, &cluster.wait_online("a", "shop")?, "INSERT INTO t VALUES (1000)")?;
    restore(&format!("--stanza shop --time '{time}'"))?;
    has("10")?;
    let owner = cluster.wait_online("a", "shop")?;
    sql(cluster, &owner, "INSERT INTO t VALUES (5)")?;
    cluster.shown(&owner, "wolfpack group move shop --wait")?;
    back_up(cluster, 3)?;
    has("15")?;
    cluster.shown(&cluster.other(&owner), DRILL)?;
    cluster.long("a", "group restart shop")?;
    has("15")?;
    restore("--stanza shop")?;
    has("15")?;
    cluster.wait_witness()
}

#[test]
fn mariadb_and_redis_are_backed_up_and_restored() -> Result<()> {
    const SET_UP: &str = "mkdir -m 755 /backup; echo 'requirepass secret' >> /etc/redis/redis.conf
        printf '%s\\n' '[mariadbd]' innodb_log_file_size=8M plugin_load_add=simple_password_check > /etc/mysql/mariadb.conf.d/80-lab.cnf
        systemctl restart mariadb redis-server";
    const CREATE: &str = "mariadb -e 'CREATE DATABASE s; CREATE TABLE s.t (n int) WITH SYSTEM VERSIONING; INSERT INTO s.t VALUES (1); UPDATE s.t SET n = 2'
        redis-cli -a secret set n 1";
    const BACK_UP: &str =
        "mariadb-backup --backup --user=root --target-dir=/backup/shop 2> /tmp/log
        mariadb-backup --prepare --target-dir=/backup/shop 2> /tmp/log
        chown -R mysql: /backup/shop; redis-cli -a secret --rdb /backup/shop.rdb";
    const APPEND: &str = "echo 'appendonly yes' >> /etc/redis/redis.conf; redis-cli -a secret config set appendonly yes
        until redis-cli -a secret info persistence | grep -q aof_rewrite_in_progress:0; do sleep 0.1; done";
    const RESTORES: [&str; 2] = [
        r#"shop --command 'find "$WOLFPACK_DATA" -mindepth 1 -delete; mariadb-backup --copy-back --target-dir=/backup/shop --datadir="$WOLFPACK_DATA"'"#,
        r#"cache --command 'cp /backup/shop.rdb "$WOLFPACK_DATA/dump.rdb"'"#,
    ];
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["mariadb-backup", "mariadb-server", "redis-server"];
    with_cluster("restores", options, |cluster| {
        cluster.make_with_witness()?;
        cluster.nodes().try_for_each(|node| node.sh(SET_UP).map(drop))?;
        cluster.shown("a", CREATE)?;
        cluster
            .long("a", "role create mariadb-replicated shop --address 10.77.0.60/24 --from a")?;
        cluster.long("a", "role create redis-replicated cache --address 10.77.0.61/24 --from a")?;
        cluster.shown("b", BACK_UP)?;
        cluster.wait_witness()?;
        add(cluster, "a", 50, "53 51")?;
        cluster.shown("a", "sleep 2; mariadb -e 'RESET MASTER'")?;
        add(cluster, "a", 50, "103 101")?;
        // The primary no longer knows that it has the writes of the former copy.
        says(cluster, "a", "status", "/var/lib/mysql.ahead-")?;
        cluster.shown("b", "rm -r /var/lib/mysql.ahead-*")?;
        cluster.wait_witness()?;
        for restore in RESTORES {
            cluster.long("a", &format!("group restore {restore} --node b --yes"))?;
        }
        add(cluster, "b", 10, "13 11")?;
        cluster.shown("a", "wolfpack group move shop --wait; wolfpack group move cache --wait")?;
        add(cluster, "a", 10, "23 21")?;
        cluster.wait_witness()?;

        // With a log, Redis would ignore the snapshot.
        cluster.nodes().try_for_each(|node| node.sh(APPEND).map(drop))?;
        let misnamed = "wolfpack group restore cache --node b --yes --command 'cp /backup/shop.rdb $WOLFPACK_DATA'";
        refused(cluster, "a", misnamed, "has not written /var/lib/redis/dump.rdb")?;
        add(cluster, "a", 1, "24 22")?;
        says(cluster, "a", "group status cache-servers", "b (standby, may lack")?;
        cluster.long("a", &format!("group restore {} --node b --yes", RESTORES[1]))?;
        cluster.shown("a", "wolfpack group move cache --wait")?;
        add(cluster, "a", 1, "25 2")?;
        cluster.wait_witness()
    })
}

/// Adds a number in MariaDB and Redis, and waits until both nodes have these sums.
fn add(cluster: &Cluster, primary: &str, number: u32, sums: &str) -> Result<()> {
    let read = "echo $(mariadb -NBe 'SELECT sum(n) FROM s.t FOR SYSTEM_TIME ALL') $(redis-cli -a secret get n 2> /dev/null)";
    cluster.shown(primary, &format!("mariadb -e 'INSERT INTO s.t VALUES ({number})'; redis-cli -e -a secret incrby n {number}"))?;
    cluster.nodes().try_for_each(|node| {
        wait_for(sums, || match node.sh(read) {
            Ok(found) if found.trim() == sums => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

#[test]
fn servers_of_two_versions_are_told_the_order_of_their_upgrade() -> Result<()> {
    let mut options = ClusterOptions::containers().on(&[Debian::Twelve, Debian::Thirteen]);
    options.lab.packages = vec!["redis-server"];
    with_cluster("two-versions", options, |cluster| {
        cluster.make_with_witness()?;
        let own = "systemctl disable --now redis-server; echo 'requirepass secret' >> /etc/redis/redis.conf";
        cluster.nodes().try_for_each(|node| node.sh(own).map(drop))?;
        cluster.shown("a", "wolfpack group create db --every a,b; wolfpack group create cache --preferred a
            wolfpack resource create server --group db --type replica --set engine=redis --set first=a
            wolfpack resource create primary --group cache --type primary --set of=db
            wolfpack group online db; wolfpack group online cache")?;
        says(cluster, "a", "status", "and the primary has 7.0: move the primary here")?;
        says(cluster, "a", "status", "b (standby, may lack")?;
        cluster.shown("a", "wolfpack group move cache --wait")?;
        says(cluster, "a", "status", "upgrade this server").map(drop)
    })
}

//! MariaDB, Redis and Debian's promotable agents: each is promoted, replicates, and takes over.

mod dba;
mod lacking;
mod privacy;

use std::fs::Permissions;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{POSTGRESQL, bin, client, create, run, serves, sql, whole};

use crate::{eventually, logged, on_stage, run_all, says};

const AGENTS: &str = "/usr/lib/ocf/resource.d/heartbeat";
/// Agents take the names of nodes for those of hosts.
const HOSTS: &str =
    "mkdir ../root; cp -a /etc ../root; printf '10.77.0.1 a\\n10.77.0.2 b\\n' >> ../root/etc/hosts
echo $NODE > ../root/etc/node-name";
/// A server that starts deletes all temporary tables in its `tmpdir`, also those of other servers.
const MARIADB: &str = r#"printf '%s\n' '[client-server]' "socket=$DIR/socket" '[mariadbd]' "tmpdir=$DIR" innodb_log_file_size=8M skip_name_resolve > my.cnf
printf '%s;\n' 'FLUSH PRIVILEGES' 'CREATE DATABASE lab' 'CREATE TABLE lab.t (n int)' "GRANT ALL ON *.* TO lab IDENTIFIED BY 'lab' WITH GRANT OPTION" > lab.sql
mariadb-install-db --defaults-file=my.cnf --datadir="$PWD/data" --tmpdir="$PWD" --skip-test-db --extra-file="$PWD/lab.sql"; chown -R daemon: ."#;
/// Debian's server is in the package of the tools, under another name.
const REDIS: &str = r#"mkdir data; ln -s /usr/bin/redis-check-rdb redis-server
printf '%s\n' 'requirepass lab' 'masterauth lab' "dir $DIR/data" 'repl-diskless-sync-delay 0' > redis.conf; chown -R redis ."#;
const MARIADB_REPLICA: &str =
    "replica engine=mariadb first=a data=$DIR/data config=$DIR/my.cnf account=daemon";
const REDIS_REPLICA: &str =
    "replica engine=redis first=a data=$DIR/data config=$DIR/redis.conf program=$DIR/redis-server";
/// Node b gets a copy of a's database, with the configuration in it.
const COPIED: &str = r#"[ $NODE = a ] || cp -a ../../a/local/data .
cp postgresql.conf data; echo "listen_addresses = '*'
wal_retrieve_retry_interval = 200ms
wal_receiver_timeout = 3s" >> data/postgresql.conf"#;

/// Stores a number if it is given one, and otherwise prints how many there are.
type Client = fn(&Lab, Ipv4Addr, Option<u32>) -> Result<String>;

fn statement(number: Option<u32>) -> String {
    number.map_or_else(
        || "SELECT count(DISTINCT n) FROM t".into(),
        |n| format!("INSERT INTO t VALUES ({n})"),
    )
}

fn psql(lab: &Lab, address: Ipv4Addr, number: Option<u32>) -> Result<String> {
    sql(lab, address, &statement(number))
}

fn mariadb(lab: &Lab, address: Ipv4Addr, number: Option<u32>) -> Result<String> {
    mariadb_sql(lab, address, &statement(number))
}

fn mariadb_sql(lab: &Lab, address: Ipv4Addr, text: &str) -> Result<String> {
    client(
        lab,
        &[
            "mariadb",
            "--no-defaults",
            "-BN",
            "-ulab",
            "-plab",
            "lab",
            &format!("-h{address}"),
            "-e",
            text,
        ],
    )
}

fn redis(lab: &Lab, address: Ipv4Addr, number: Option<u32>) -> Result<String> {
    let command = number.map_or_else(|| "scard t".into(), |n| format!("sadd t {n}"));
    client(
        lab,
        &format!("redis-cli -e -a lab -h {address} {command}").split(' ').collect::<Vec<_>>(),
    )
}

/// Stores one more number, and waits until every node that has power has them all.
fn replicates(lab: &Lab, client: Client, count: &mut u32) -> Result<()> {
    *count += 1;
    eventually("a write", || client(lab, cluster_address(), Some(*count)))?;
    lab.nodes.iter().filter(|node| node.is_on()).try_for_each(|node| {
        eventually("its copy", || {
            let stored = client(lab, node.address(Wire::Public), None)?;
            ensure!(stored == count.to_string(), "node {} has {stored} of {count}", node.name());
            Ok(())
        })
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Also {
    /// The standby has a score while there is a primary.
    Scores,
    Moves,
    Returns,
}
const ALL: &[Also] = &[Also::Scores, Also::Moves, Also::Returns];

fn takes_over(
    needs: &str,
    script: &[&str],
    resource: &str,
    client: Client,
    also: &[Also],
) -> Result<()> {
    on_stage(2, needs, |stage| {
        create(stage, &script.join("\n"), resource)?;
        let (lab, count) = (&mut stage.lab, &mut 0);
        let ready = |lab: &Lab| {
            if also.contains(&Also::Scores) { whole(lab) } else { serves(lab, |_| true) }
        };
        ready(lab)?;
        if resource.contains("pgsql") {
            // Their standbys replicate through the address.
            run_all(
                lab,
                &[
                    "resource set address --depends-on=",
                    "resource set primary --depends-on address",
                ],
            )?;
        }
        replicates(lab, client, count)?;
        if also.contains(&Also::Moves) {
            run(lab, "group move shop --wait")?;
            replicates(lab, client, count)?;
            let is_lossless = resource == MARIADB_REPLICA;
            let words =
                if is_lossless { "(standby)" } else { "(standby, may lack the last writes)" };
            says(lab, "status", words)?;
        }
        let primary = ready(lab)?;
        lab.power_cut(primary)?;
        serves(lab, |_| true)?;
        replicates(lab, client, count)?;
        if also.contains(&Also::Returns) {
            lab.start(primary)?;
            ready(lab)?;
            replicates(lab, client, count)?;
        }
        run(lab, "group offline db --wait").map(drop)
    })
}

#[test]
fn built_in_mariadb() -> Result<()> {
    takes_over("/usr/bin/mariadb-dump", &[MARIADB], MARIADB_REPLICA, mariadb, ALL)
}

#[test]
fn mariadb_is_cloned_for_other_data_but_not_for_a_backup() -> Result<()> {
    on_stage(2, "/usr/bin/mariadb-backup", |stage| {
        create(stage, MARIADB, MARIADB_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        let on_standby = |text| mariadb_sql(lab, lab.node("b").address(Wire::Public), text);
        whole(lab)?;
        on_standby("STOP SLAVE SQL_THREAD")?;
        says(lab, "status", "its replication was stopped")?;
        // Longer than any finding takes.
        on_standby("DO SLEEP(15); START SLAVE SQL_THREAD")?;
        replicates(lab, mariadb, count)?;
        ensure!(logged(lab, "b", "cloning from") == 1);
        // No dump has the history of a row, or passes such a view.
        let beyond_a_dump = "CREATE TABLE h (n int) WITH SYSTEM VERSIONING; INSERT INTO h VALUES (1); \
            UPDATE h SET n = 2; CREATE TABLE gone (n int); CREATE VIEW v AS SELECT * FROM gone; DROP TABLE gone";
        mariadb_sql(lab, cluster_address(), beyond_a_dump)?;
        on_standby("SET sql_log_bin = 0; DROP TABLE t")?;
        replicates(lab, mariadb, count)?;
        ensure!(logged(lab, "b", "cloning from") == 2);
        ensure!(on_standby("SELECT count(*) FROM h FOR SYSTEM_TIME ALL")? == "2");
        std::fs::write(
            lab.node("a").own_files().join("data/mariadb_upgrade_info"),
            "10.5.1-MariaDB",
        )?;
        says(lab, "status", "run mariadb-upgrade")
    })
}

#[test]
fn built_in_redis() -> Result<()> {
    takes_over("/usr/bin/redis-cli", &[REDIS], REDIS_REPLICA, redis, ALL)
}

#[test]
fn redis_moves_without_a_restart_and_waits_for_a_slow_standby() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, &format!("{REDIS}\necho 'save \"\"' >> redis.conf"), REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        let ask = |node, command: &str| {
            let at = lab.node(node).address(Wire::Public);
            client(lab, &Vec::from_iter(format!("redis-cli -a lab -h {at} {command}").split(' ')))
        };
        let run_id = |node| -> Result<String> {
            Ok(ask(node, "INFO server")?.lines().filter(|line| line.contains("run_id")).collect())
        };
        whole(lab)?;
        let before = [run_id("a")?, run_id("b")?];
        for standby in ["b", "a"] {
            // The pause holds up the primary's stream too.
            ask(standby, "CLIENT PAUSE 1000 ALL")?;
            *count += 1;
            redis(lab, cluster_address(), Some(*count))?;
            run(lab, "group move shop --wait")?;
            whole(lab).and_then(|_| replicates(lab, redis, count))?;
        }
        ensure!([run_id("a")?, run_id("b")?] == before, "a server has restarted");
        says(lab, "what-if move shop", "The last move took")
    })
}

#[test]
fn a_redis_standby_reconnects_only_through_its_keeper() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, REDIS, REDIS_REPLICA)?;
        let lab = &stage.lab;
        let count = &mut 0;
        let ask = |node, command: &str| {
            let at = lab.node(node).address(Wire::Public);
            client(lab, &Vec::from_iter(format!("redis-cli -a lab -h {at} {command}").split(' ')))
        };
        for _ in 0..2 {
            whole(lab).and_then(|_| replicates(lab, redis, count))?;
            eventually("a standby without the password", || {
                ensure!(ask("b", "CONFIG GET masterauth")?.contains("awaits-comparison"));
                Ok(())
            })?;
            ask("a", "CLIENT KILL TYPE replica")?;
        }
        replicates(lab, redis, count)?;
        let stats = ask("a", "INFO stats")?;
        ensure!(stats.lines().any(|line| line.trim() == "sync_full:1"), "{stats}");
        Ok(())
    })
}

#[test]
fn a_restarted_redis_does_not_empty_its_standby() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, &format!("{REDIS}\necho 'save \"\"' >> redis.conf"), REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        for _ in 0..2 {
            whole(lab).and_then(|_| replicates(lab, redis, count))?;
            run_all(lab, &["group offline shop --wait", "group online shop"])?;
        }
        replicates(lab, redis, count)
    })
}

#[test]
fn a_redis_that_cannot_load_a_full_copy_says_so_and_pauses() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, &format!("{REDIS}\necho 'save \"\"' >> redis.conf"), REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        let data = lab.node("b").own_files().join("data");
        whole(lab).and_then(|_| run(lab, "node pause b --drain --wait"))?;
        let _ = std::fs::remove_file(data.join("dump.rdb"));
        std::fs::set_permissions(&data, Permissions::from_mode(0o500))?;
        run(lab, "node resume b")?;
        says(lab, "status", "its full copies from the primary fail")?;
        eventually("a pause", || {
            let b = lab.node("b").address(Wire::Public).to_string();
            let about = client(lab, &["redis-cli", "-a", "lab", "-h", &b, "INFO", "replication"])?;
            ensure!(about.contains("master_port:0"));
            Ok(())
        })?;
        std::fs::set_permissions(&data, Permissions::from_mode(0o700))?;
        replicates(lab, redis, count)
    })
}

#[test]
fn agent_redis() -> Result<()> {
    let resource = "ocf:heartbeat:redis promoted=true bin=$DIR/redis-server config=$DIR/redis.conf rundir=$DIR/run";
    takes_over("/usr/bin/redis-cli", &[HOSTS, REDIS], resource, redis, ALL)
}

#[test]
fn agent_mariadb() -> Result<()> {
    // The agent elects only among servers that have a position.
    let own = r#"echo 'INSERT INTO mysql.gtid_slave_pos VALUES (0, 1, 1, 1);' |
            mariadbd --defaults-file=my.cnf --datadir="$PWD/data" --tmpdir="$PWD" --user=daemon --bootstrap
        printf '%s\n' log_bin=log log_slave_updates "server_id=$(printf %d "'$NODE")" >> my.cnf"#;
    let resource = "ocf:heartbeat:mariadb promoted=true node_list=a+b binary=/usr/sbin/mariadbd config=$DIR/my.cnf \
        datadir=$DIR/data socket=$DIR/socket pid=$DIR/pid log=$DIR/log user=daemon group=daemon \
        replication_user=lab replication_passwd=lab";
    takes_over("/usr/sbin/mariadbd", &[HOSTS, MARIADB, own], resource, mariadb, &[])
}

/// A former primary waits for a person, as under Pacemaker.
#[test]
fn agent_pgsql() -> Result<()> {
    let bin = bin();
    let resource = format!(
        "ocf:heartbeat:pgsql promoted=true rep_mode=sync node_list=a+b pgctl={bin}/pg_ctl psql={bin}/psql pgdata=$DIR/data \
         tmpdir=$DIR/tmp socketdir=$DIR logfile=$DIR/log master_ip={} restore_command=false xlog_check_count=1",
        cluster_address()
    );
    let first = "mkdir -p tmp; chown postgres tmp";
    takes_over(
        &format!("{AGENTS}/pgsql"),
        &[POSTGRESQL, COPIED, first],
        &resource,
        psql,
        &[Also::Scores],
    )
}

#[test]
fn agent_pgsqlms() -> Result<()> {
    let bin = bin();
    let standby = format!(
        r#"echo "primary_conninfo = 'host={} application_name=$NODE'" >> data/postgresql.conf
        sed -i "1i host replication all {0}/32 reject" pg_hba.conf
        [ $NODE = a ] || runuser -u postgres -- sh -ec "touch data/standby.signal
            $BIN/pg_ctl -D data -l log -o '-k $PWD -h \"\" --hba_file=$PWD/pg_hba.conf' start; $BIN/pg_ctl -D data stop""#,
        cluster_address()
    );
    let resource =
        format!("ocf:heartbeat:pgsqlms promoted=true bindir={bin} pgdata=$DIR/data pghost=$DIR");
    takes_over(
        &format!("{AGENTS}/pgsqlms"),
        &[POSTGRESQL, COPIED, &standby],
        &resource,
        psql,
        &[Also::Scores, Also::Moves],
    )
}

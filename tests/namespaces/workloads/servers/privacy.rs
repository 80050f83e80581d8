//! Who can read a database's replication, and who can use the cluster's login.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use wolfpack_lab::intruder;
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{
    POSTGRESQL, POSTGRESQL_REPLICA, bin, client, create, run, sql, switch_encryption_off, whole,
};

use super::{MARIADB, MARIADB_REPLICA, REDIS, REDIS_REPLICA, mariadb_sql};
use crate::{eventually, on_stage, run_all, says};

const PLANTED: &str = "CARD-4711";

/// Sends the planted text to the standby.
type Plant = fn(&Lab) -> Result<String>;

fn in_postgresql(lab: &Lab) -> Result<String> {
    sql(lab, cluster_address(), &format!("SELECT pg_logical_emit_message(true, '', '{PLANTED}')"))
}

fn in_mariadb(lab: &Lab) -> Result<String> {
    mariadb_sql(lab, cluster_address(), &format!("CREATE OR REPLACE VIEW v AS SELECT '{PLANTED}'"))
}

fn in_redis(lab: &Lab) -> Result<String> {
    redis(lab, cluster_address(), &["-a", "lab", "SET", "card", PLANTED])
}

fn redis(lab: &Lab, address: Ipv4Addr, words: &[&str]) -> Result<String> {
    client(lab, &[&["redis-cli", "-e", "-h", &address.to_string()], words].concat())
}

/// Whether the text crosses the network of the replication, which no client uses.
fn is_overheard(lab: &Lab, plant: Plant) -> Result<bool> {
    let frames = std::thread::scope(|scope| {
        let span = Duration::from_secs(2);
        let capture = scope.spawn(move || intruder::capture(&lab.switch, Wire::Private, "b", span));
        while !capture.is_finished() {
            plant(lab)?;
        }
        capture.join().expect("it does not panic")
    })?;
    let is_tcp = |frame: &&Vec<u8>| frame.get(23) == Some(&6);
    let carried = Vec::from_iter(frames.iter().filter(is_tcp).flatten().copied());
    ensure!(!carried.is_empty(), "the replication has taken another way");
    Ok(String::from_utf8_lossy(&carried).contains(PLANTED))
}

fn password(lab: &Lab) -> Result<String> {
    let listed: Value = serde_json::from_str(&run(lab, "--json database list ClusterReplicas")?)?;
    let mut keys = listed["keys"].as_array().into_iter().flatten();
    let key = keys.find_map(|key| key["key"].as_str().filter(|key| key.contains('/')));
    let get = format!("--json database get {} Password", key.context("no key")?);
    let value: Value = serde_json::from_str(&run(lab, &get)?)?;
    Ok(serde_json::from_str(value["value"]["sz"].as_str().context("no password")?)?)
}

/// Returns the former password. The standby must log in anew after each move.
fn rotate_and_move(lab: &Lab, plant: Plant) -> Result<String> {
    whole(lab)?;
    ensure!(!is_overheard(lab, plant)?);
    let former = password(lab)?;
    run(lab, "key rotate")?;
    ensure!(password(lab)? != former);
    for node in ["b", "a"] {
        eventually("a move", || run(lab, &format!("group move shop --to {node} --wait")))?;
        ensure!(whole(lab)? == node);
    }
    ensure!(!is_overheard(lab, plant)?);
    Ok(former)
}

#[test]
fn postgresql_is_not_overheard_and_its_login_works_only_between_nodes() -> Result<()> {
    on_stage(2, &format!("{}/postgres", bin()), |stage| {
        let open = "echo 'host all,replication all all scram-sha-256' >> pg_hba.conf";
        create(stage, &format!("{POSTGRESQL}\n{open}"), POSTGRESQL_REPLICA)?;
        let lab = &stage.lab;
        rotate_and_move(lab, in_postgresql)?;
        says(lab, "status", "all is well")?;
        let login =
            format!("postgresql://wolfpack:{}@{}/postgres", password(lab)?, cluster_address());
        let tried = client(lab, &[&format!("{}/psql", bin()), &login, "-c", ""]);
        ensure!(tried.is_err_and(|e| e.to_string().contains("rejects connection")));
        Ok(())
    })
}

#[test]
fn mariadb_is_not_overheard_and_its_login_works_only_between_nodes() -> Result<()> {
    on_stage(2, "/usr/bin/mariadb-backup", |stage| {
        create(stage, MARIADB, &format!("{MARIADB_REPLICA} listen=group"))?;
        let lab = &stage.lab;
        rotate_and_move(lab, in_mariadb)?;
        says(lab, "status", "all is well")?;
        let hosts = "SELECT host FROM mysql.user WHERE user = 'wolfpack'";
        for node in &lab.nodes {
            ensure!(
                mariadb_sql(lab, node.address(Wire::Public), hosts)? == "127.77.0.0/255.255.255.0"
            );
        }
        Ok(())
    })
}

#[test]
fn redis_is_not_overheard_and_listens_only_for_its_group() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        let local = format!("{REDIS}\necho 'bind 127.0.0.1 -::1' >> redis.conf");
        create(stage, &local, &format!("{REDIS_REPLICA} listen=group"))?;
        let lab = &stage.lab;
        eventually("the group's address", || in_redis(lab))?;
        let former = rotate_and_move(lab, in_redis)?;
        let log_in = |password| redis(lab, cluster_address(), &["AUTH", "wolfpack", password]);
        ensure!(log_in(&former).is_err());

        let card = |address| redis(lab, address, &["-a", "lab", "GET", "card"]);
        let own = lab.node("a").address(Wire::Public);
        ensure!(card(own).is_err_and(|e| e.to_string().contains("refused")));
        let second = Ipv4Addr::new(10, 77, 0, 61);
        let create = "resource create second --group shop --type ip-address --set network=public";
        run_all(lab, &[&format!("{create} --set address={second}/24"), "group online shop"])?;
        ensure!(eventually("a new address", || card(second))? == PLANTED);
        run(lab, "resource set server --set listen=all")?;
        for node in &lab.nodes {
            ensure!(eventually("all addresses", || card(node.address(Wire::Public)))? == PLANTED);
        }
        ensure!(whole(lab)? == "a");
        Ok(())
    })
}

#[test]
fn a_network_without_encryption_carries_the_replication_directly() -> Result<()> {
    on_stage(2, &format!("{}/postgres", bin()), |stage| {
        switch_encryption_off(&stage.lab)?;
        create(stage, POSTGRESQL, POSTGRESQL_REPLICA)?;
        whole(&stage.lab)?;
        ensure!(is_overheard(&stage.lab, in_postgresql)?);
        says(&stage.lab, "status", "all is well")
    })
}

fn close(lab: &Lab, node: &str) -> Result<()> {
    let rules = "table inet f { chain c { type filter hook input priority 0; \
        iifname != lo tcp dport 3348 drop; }; }";
    ensure!(lab.node(node).netns()?.command("nft")?.arg(rules).status()?.success());
    Ok(())
}

/// The second commit that waits holds the lock of the binary log.
#[test]
fn mariadb_goes_on_alone_when_several_commits_wait_for_a_standby_that_is_cut_off() -> Result<()> {
    on_stage(2, "/usr/bin/mariadb-backup", |stage| {
        create(stage, MARIADB, MARIADB_REPLICA)?;
        let lab = &stage.lab;
        whole(lab)?;
        close(lab, "a")?;
        std::thread::scope(|scope| {
            let write = |n| {
                let text = format!("DO SLEEP({n} / 5); INSERT INTO t VALUES ({n})");
                scope.spawn(move || mariadb_sql(lab, cluster_address(), &text))
            };
            let mut writers = [1, 2, 3].map(write).into_iter();
            writers.try_for_each(|writer| writer.join().expect("it does not panic").map(drop))
        })?;
        says(lab, "status", "it does not reach TCP port 3348 of node a")
    })
}

#[test]
fn a_closed_port_is_named_and_nothing_goes_around_it() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, REDIS, REDIS_REPLICA)?;
        let lab = &stage.lab;
        whole(lab)?;
        close(lab, "b")?;
        says(
            lab,
            "status",
            "could not follow after a move, because it does not reach TCP port 3348",
        )?;
        close(lab, "a")?;
        says(lab, "status", "it does not reach TCP port 3348 of node a")?;
        let followers = redis(lab, cluster_address(), &["-a", "lab", "INFO", "replication"])?;
        ensure!(!followers.contains("ip=10."), "{followers}");
        Ok(())
    })
}

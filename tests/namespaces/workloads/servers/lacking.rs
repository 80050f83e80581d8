//! A standby that lacks writes, or may lack them unnoticed, does not take over.

use std::fs;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{client, create, run, whole};

use super::{
    MARIADB, MARIADB_REPLICA, REDIS, REDIS_REPLICA, mariadb, mariadb_sql, redis, replicates,
};
use crate::{eventually, logged, on_stage, run_all, says};

fn ask_a(lab: &Lab, command: &[&str]) -> Result<String> {
    let at = lab.node("a").address(Wire::Public).to_string();
    client(lab, &[&["redis-cli", "-a", "lab", "-h", &at], command].concat())
}

/// It is new after each promotion.
fn history_of_a(lab: &Lab) -> Result<String> {
    let info = ask_a(lab, &["INFO", "replication"])?;
    ensure!(info.contains("role:master"), "{info}");
    Ok(info.lines().filter(|line| line.starts_with("master_replid:")).collect())
}

/// Changes the queue of the link from a to its standby.
fn shape(lab: &Lab, verb: &str, queue: &str) -> Result<()> {
    let mut tc = lab.node("a").netns()?.command("tc")?;
    tc.args(["qdisc", verb, "dev", Wire::Private.name(), "root"]).args(queue.split_whitespace());
    ensure!(tc.status()?.success(), "{tc:?} has failed");
    Ok(())
}

fn does_not_move(lab: &Lab, words: &str) -> Result<()> {
    let moved = run(lab, "group move shop --wait").map_err(|e| format!("{e:#}"));
    ensure!(moved.as_ref().is_err_and(|e| e.contains(words)), "{moved:?}");
    Ok(())
}

fn configure(lab: &Lab, node: &str, file: &str, edit: impl Fn(String) -> String) -> Result<()> {
    let path = lab.node(node).own_files().join(file);
    Ok(fs::write(&path, edit(fs::read_to_string(&path)?))?)
}

#[test]
fn redis_behind_a_slow_link_is_outdated_until_it_has_caught_up() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, REDIS, REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        whole(lab).and_then(|_| replicates(lab, redis, count))?;
        let history = history_of_a(lab)?;
        // The standby goes on acknowledging, and would need minutes for this value.
        shape(lab, "add", "tbf rate 1mbit burst 16k latency 50ms")?;
        ask_a(lab, &["EVAL", "redis.call('set', 'large', string.rep('x', 5e7))", "0"])?;
        does_not_move(lab, "up-to-date copy")?;
        says(lab, "status", "only one copy")?;
        says(lab, "status", "its standby has fallen behind")?;
        *count += 1;
        redis(lab, cluster_address(), Some(*count))?;
        ensure!(history_of_a(lab)? == history, "the primary has stepped down meanwhile");
        shape(lab, "del", "")?;
        whole(lab)?;
        run(lab, "group move shop --wait")?;
        replicates(lab, redis, count)
    })
}

#[test]
fn redis_stays_the_primary_while_it_runs_a_long_script() -> Result<()> {
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, REDIS, REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        whole(lab).and_then(|_| replicates(lab, redis, count))?;
        let history = history_of_a(lab)?;
        let mut script = lab.client_ns.command("redis-cli")?;
        script.args(["-a", "lab", "-h", &cluster_address().to_string()]);
        script.args(["EVAL", "while true do end", "0"]);
        let _script = Background::start(&mut script, &lab.node("a").dir().join("script.log"))?;
        eventually("the script", || {
            ensure!(ask_a(lab, &["PING"])?.contains("BUSY"));
            Ok(())
        })?;
        does_not_move(lab, "runs a long script")?;
        ask_a(lab, &["SCRIPT", "KILL"])?;
        replicates(lab, redis, count)?;
        eventually("the same primary", || {
            ensure!(history_of_a(lab)? == history);
            Ok(())
        })?;
        eventually("a move", || run(lab, "group move shop --to b --wait"))?;
        replicates(lab, redis, count)
    })
}

#[test]
fn redis_without_config_is_refused_and_an_existing_one_asks_for_it() -> Result<()> {
    const RENAMED: &str = "rename-command CONFIG secret\n";
    on_stage(2, "/usr/bin/redis-cli", |stage| {
        create(stage, &format!("{REDIS}\nprintf '{RENAMED}' >> redis.conf"), REDIS_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        says(lab, "status", "renames CONFIG")?;
        ensure!(ask_a(lab, &["PING"]).is_err(), "the server was started");
        configure(lab, "a", "redis.conf", |text| text.replace(RENAMED, ""))?;
        run(lab, "group online db")?;
        whole(lab).and_then(|_| replicates(lab, redis, count))?;
        says(lab, "status", "is not ready: its configuration renames CONFIG")?;
        does_not_move(lab, "renames CONFIG")?;
        configure(lab, "b", "redis.conf", |text| text.replace(RENAMED, ""))?;
        lab.wolfpack("b", &["group", "restart", "shop", "--here"])?;
        eventually("a move", || run(lab, "group move shop --to b --wait"))?;
        replicates(lab, redis, count)
    })
}

#[test]
fn mariadb_with_a_filter_is_cloned_or_does_not_follow() -> Result<()> {
    const FILTER: &str = "replicate_wild_ignore_table=lab.%\n";
    on_stage(2, "/usr/bin/mariadb-backup", |stage| {
        create(stage, MARIADB, MARIADB_REPLICA)?;
        let (lab, count) = (&stage.lab, &mut 0);
        let on = |node, text| mariadb_sql(lab, lab.node(node).address(Wire::Public), text);
        whole(lab)?;
        on("a", "SET GLOBAL rpl_semi_sync_master_enabled = 0")?;
        eventually("commits that wait again", || {
            ensure!(on("a", "SELECT @@rpl_semi_sync_master_enabled")? == "1");
            Ok(())
        })?;
        whole(lab)?;
        // The clone's start reads the file.
        configure(lab, "b", "my.cnf", |text| text + FILTER)?;
        on("b", "STOP SLAVE; SET GLOBAL replicate_ignore_table = 'lab.t'; START SLAVE")?;
        *count += 1;
        mariadb(lab, cluster_address(), Some(*count))?;
        says(lab, "status", "it does not follow, because with replicate_wild_ignore_table")?;
        ensure!(logged(lab, "b", "cloning from") == 2);
        does_not_move(lab, "")?;
        configure(lab, "b", "my.cnf", |text| text.replace(FILTER, ""))?;
        run_all(lab, &["group rebuild shop --node b"])?;
        whole(lab).and_then(|_| replicates(lab, mariadb, count))
    })
}

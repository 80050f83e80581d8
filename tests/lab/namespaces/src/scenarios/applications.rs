//! Real applications by the types that users have them with: Redis as an OCF agent and a script beside
//! it, under a client that writes all the time. Power cut of the owner, then a move back. Whatever was
//! acknowledged is there afterwards, and nothing ever ran on both nodes.

use std::os::unix::fs::{PermissionsExt, symlink};

use anyhow::{Context, Result, ensure};

use super::asker::{Asker, REDIS, ask_redis, wait_online};
use super::stage::Stage;
use crate::network::Wire;

const CACHE: &str = "cache";
const PORT: u16 = 6379;
const HOST: u8 = 60;

pub(super) fn run(stage: &mut Stage<'_>) -> Result<()> {
    let agent = "/usr/lib/ocf/resource.d/heartbeat/redis";
    for (file, package) in [(REDIS, "redis-tools"), (agent, "resource-agents")] {
        ensure!(std::path::Path::new(file).exists(), "{file} is missing: install {package}");
    }
    make_group(stage)?;
    let owner = stage.lab.wait_online("a", CACHE)?;
    let at = (Wire::Public.address(HOST), PORT);
    let set = move |key| ask_redis(at, &format!("SET key-{key} x")).is_ok_and(|a| a == "+OK");
    let writer = Asker::start(&stage.lab.client_ns, "writes to Redis", set)?;
    writer.wait_more()?;
    let other = stage.lab.other(&owner).name();
    let at = stage.lab.power_cut(&owner)?;
    stage.strike(&format!("power cut of node {owner}, where Redis runs"), at);
    wait_online(stage, other, CACHE)?;
    writer.wait_more()?;
    stage.say(&format!("the client writes on, to node {other}"));
    stage.lab.power_on(&owner)?;
    stage.lab.wait_members(&["a", "b"])?;
    stage.command(other, &["group", "move", CACHE, "--to", &owner])?;
    wait_online(stage, &owner, CACHE)?;
    writer.wait_more()?;
    let acknowledged = writer.stop()?;
    let kept = count(stage)?;
    ensure!(kept >= acknowledged, "{acknowledged} writes were acknowledged, {kept} are there");
    stage.say(&format!("all of {acknowledged} acknowledged writes are there"));
    let hosts = std::fs::read_to_string(stage.lab.share().join("hosts"))?;
    let named = format!("{} cache.example.com #", Wire::Public.address(HOST));
    ensure!(hosts.starts_with(&named) && hosts.lines().count() == 1, "the name is in {hosts:?}");
    let said = std::fs::read_to_string(stage.lab.share().join("said"))?;
    check_script(&said)
}

/// The group, with what it needs in the directory that both nodes see.
fn make_group(stage: &mut Stage<'_>) -> Result<()> {
    let share = stage.lab.share();
    let (server, conf, script) =
        (share.join("redis-server"), share.join("redis.conf"), share.join("script"));
    symlink(REDIS, &server)?;
    let text = format!(
        "port {PORT}\nbind 0.0.0.0\nprotected-mode no\nappendonly yes\nappendfsync always\ndir {}\n",
        share.display()
    );
    std::fs::write(&conf, text)?;
    let text = "#!/bin/sh\ncase $1 in online|offline|terminate) \
                echo $1 $WOLFPACK_NODE >> $(dirname $0)/said;; esac\n";
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    let address = format!("address={}/24", Wire::Public.address(HOST));
    let set = |name: &str, path: &std::path::Path| format!("{name}={}", path.display());
    let (bin, config, run) =
        (set("bin", &server), set("config", &conf), set("rundir", &share.join("run")));
    let script = set("script", &script);
    stage.command("a", &["group", "create", CACHE, "--preferred", "a,b"])?;
    let mut create = |name: &str, kind: &str, rest: &[&str]| {
        let first = ["resource", "create", name, "--group", CACHE, "--type", kind];
        stage.command("a", &[&first[..], rest].concat()).map(drop)
    };
    create("cache-address", "ip-address", &["--set", &address, "--set", "network=public"])?;
    create("log", "generic-script", &["--set", &script, "--set", "runs_outside=false"])?;
    let hosts = set("hosts_file", &share.join("hosts"));
    let name =
        ["--depends-on", "cache-address", "--set", "name=cache.example.com", "--set", &hosts];
    create("name", "network-name", &name)?;
    let redis =
        ["--depends-on", "cache-address", "--depends-on", "log", "--set", &bin, "--set", &config];
    let redis = [&redis[..], &["--set", &run, "--set", "user=root"]].concat();
    create("redis", "ocf:heartbeat:redis", &redis)?;
    stage.command("a", &["group", "online", CACHE]).map(drop)
}

/// No node begins before the other has ended, or has lost its power.
fn check_script(said: &str) -> Result<()> {
    let starts: Vec<&str> = said.lines().filter(|l| l.starts_with("online")).collect();
    ensure!(starts == ["online a", "online b", "online a"], "the script was called: {said}");
    let before_last = said.lines().rev().find(|l| *l != "online a").unwrap_or_default();
    ensure!(before_last == "offline b", "node b had not ended it: {said}");
    Ok(())
}

/// How many keys there are, asked from the client's network.
fn count(stage: &Stage<'_>) -> Result<u32> {
    let at = (Wire::Public.address(HOST), PORT);
    let asked = stage.lab.client_ns.thread("count", move || ask_redis(at, "DBSIZE"))?;
    let size = asked.join().map_err(|_| anyhow::anyhow!("the client panicked"))???;
    size.trim_start_matches(':').parse().with_context(|| format!("DBSIZE said {size}"))
}

//! Makes a release's archive for [`crate::workloads`], with the programs of its packages:
//! `WOLFPACK_RECORD=COMMIT cargo test --workspace --test released -- --ignored`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Map;
use wolfpack_lab::api::start_all;
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::libvirt::Hosts;
use wolfpack_lab::netns::output;
use wolfpack_lab::released;
use wolfpack_lab::replicated::{run, whole};
use wolfpack_lab::san::Lun;
use wolfpack_lab::scenarios::Stage;

use crate::rest::get;
use crate::workloads::{QUESTIONS, answer, archive, redis};
use crate::{NODES, only_with};

/// Below `/srv`, so that its paths are the same in every lab.
const REDIS: &str = r#"mkdir -p "$0/srv/redis/data"; cd "$0/srv/redis"
ln -s /usr/bin/redis-check-rdb redis-server
printf '%s\n' 'protected-mode no' 'dir /srv/redis/data' 'appendonly yes' 'appendfsync always' \
  'repl-diskless-sync-delay 0' > redis.conf
chown -R redis: ."#;

const COMMANDS: &str = "api enable
    notify add pager --run /bin/cat
    notify add errors --run /bin/cat --min-severity error
    node update b --reboot never --command true
    role create sleeper nap --address 10.77.0.51/24 --set greeting=awake
    group create front
    resource create door --group front --type ip-address --set address=10.77.0.52/24 --set drain_ms=100
    resource create balancer --group front --type load-balancer --depends-on door --set port=80 \
        --set mode=direct --set servers=10.77.0.11,10.77.0.12
    group online front --wait
    group create db --every all
    resource create server --group db --unchecked --type replica --set engine=redis --set first=a \
        --set data=/srv/redis/data --set config=/srv/redis/redis.conf --set program=/srv/redis/redis-server
    group create shop
    resource create primary --group shop --type primary --set of=db
    resource create address --group shop --type ip-address --depends-on primary --set address=ADDRESS/24
    group online db
    group online shop
    group online erp --wait
    group move erp --wait
    group offline erp --wait
    notify test pager";

#[test]
#[ignore = "no test: it writes the archive of a new release"]
fn workloads() -> Result<()> {
    let release = std::env::var("WOLFPACK_RECORD").context("WOLFPACK_RECORD names the release")?;
    let (package, written) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (package, written) = (package.path(), written.path());
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(only_with(&released::programs(&release, package)?)?, &mut say)?;
    stage.lab.nodes.iter().try_for_each(|node| shell(REDIS, &[&node.root_files()]))?;
    let _hosts = Hosts::create(&mut stage)?;
    let lab = &mut stage.lab;
    let _programs = start_all(lab)?;
    for line in COMMANDS.replace("ADDRESS", &cluster_address().to_string()).lines() {
        run(lab, line.trim())?;
    }
    whole(lab)?;
    redis(lab, &["set", "written-by", &release])?;
    run(lab, "group move shop --wait")?;
    whole(lab)?;
    keep_answers(lab, written)?;
    NODES.into_iter().try_for_each(|node| lab.power_cut(node).map(drop))?;
    keep_disks(lab, written)?;
    let pack = r#"cp -r "$0/usr/share/wolfpack/roles" "$1"; cd "$1"; tar -cSJf "$2" *"#;
    shell(pack, &[package, written, &archive(&release)])
}

fn keep_answers(lab: &Lab, written: &Path) -> Result<()> {
    for (file, line) in [
        ("authority.pem", "api certificate"),
        ("token.json", "--json access create test --right administrator --days 3650"),
        ("cluster.toml", "config export"),
    ] {
        fs::write(written.join(file), run(lab, line)?)?;
    }
    let mut answers = Map::new();
    for question in QUESTIONS {
        answers.insert(question.into(), answer(lab, written, question)?);
    }
    fs::write(written.join("answers.json"), serde_json::to_vec(&answers)?)?;
    fs::write(written.join("metrics.txt"), get(lab, written, "/metrics"))?;
    run(lab, &format!("database backup {}", written.join("cluster.backup").display())).map(drop)
}

fn keep_disks(lab: &Lab, written: &Path) -> Result<()> {
    for (lun, image) in [(Lun::Quorum, "quorum.img"), (Lun::Spare, "spare.img")] {
        shell(r#"cp --sparse=always "$0" "$1""#, &[&lab.san.image(lun), &written.join(image)])?;
    }
    for node in &lab.nodes {
        let to = written.join(node.name());
        let copy = r#"mkdir "$1"; cd "$0"; cp -a state key root/srv "$1"; rm -r "$1/state/flight""#;
        shell(copy, &[node.dir(), &to])?;
        let config = fs::read_to_string(node.config_file())?;
        fs::write(
            to.join("wolfpack.toml"),
            config.replace(&*lab.dir().to_string_lossy(), "@LAB@"),
        )?;
    }
    Ok(())
}

fn shell(script: &str, paths: &[&Path]) -> Result<()> {
    let paths = paths.iter().map(|path| path.to_str().expect("the lab's paths are UTF-8"));
    output("sh", &Vec::from_iter(["-ec", script].into_iter().chain(paths)), None).map(drop)
}

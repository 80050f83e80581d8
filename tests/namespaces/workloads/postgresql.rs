//! PostgreSQL through its traps, and through random faults. Clients write to the cluster's address and to
//! every node's own, so a second server that acknowledges shows as a lost commit.

mod daily_work;
mod options;

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_lab::commits::Commits;
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::node::Daemon;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{
    POSTGRESQL, POSTGRESQL_REPLICA, bin, create, run, serves, sql, whole,
};
use wolfpack_sim::draw::Dice;

use crate::{eventually, logged, on_stage, run_all, says};

fn with_database(nodes: u8, test: impl FnOnce(&mut Lab, Commits) -> Result<()>) -> Result<()> {
    on_stage(nodes, &bin(), |stage| {
        create(stage, POSTGRESQL, POSTGRESQL_REPLICA)?;
        let lab = &mut stage.lab;
        ensure!(whole(lab)? == "a");
        let addresses: Vec<_> = lab
            .nodes
            .iter()
            .map(|node| node.address(Wire::Public))
            .chain([cluster_address()])
            .collect();
        let commits = Commits::start(&lab.client_ns, &addresses)?;
        test(lab, commits)
    })
}

/// Waits until every node has all commits, and a standby is good. Returns the primary.
fn settled(lab: &Lab, commits: &Commits) -> Result<&'static str> {
    commits.outage(Instant::now())?;
    let numbers = commits.numbers();
    for node in &lab.nodes {
        eventually("all acknowledged commits", || {
            let stored: BTreeSet<u64> = sql(lab, node.address(Wire::Public), "SELECT n FROM t")?
                .lines()
                .flat_map(str::parse)
                .collect();
            let lost = numbers.iter().find(|number| !stored.contains(number));
            ensure!(lost.is_none(), "node {} lacks {lost:?}", node.name());
            Ok(())
        })?;
    }
    whole(lab)
}

/// Signals the node's process that has this in its command line.
pub(crate) fn signal(lab: &Lab, node: &str, words: &str, signal: Signal) -> Result<()> {
    let has = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(words))
    };
    let pid = lab
        .node(node)
        .netns()?
        .pids()?
        .into_iter()
        .filter(has)
        .min()
        .with_context(|| format!("no {words} on {node}"))?;
    Ok(kill(Pid::from_raw(pid), signal)?)
}

/// Waits until the node logs these words once more than before `cause`.
fn until_logged(
    lab: &mut Lab,
    node: &str,
    words: &str,
    cause: impl FnOnce(&mut Lab) -> Result<()>,
) -> Result<()> {
    let before = logged(lab, node, words);
    cause(lab)?;
    let has_logged = || (logged(lab, node, words) > before).then_some(()).ok_or_else(String::new);
    wolfpack_lab::clock::wait_for(words, wolfpack_lab::replicated::TIMEOUT, has_logged)
}

fn alone(lab: &Lab) -> Result<&'static str> {
    serves(lab, |all| all.iter().filter(|i| i.replica.is_some_and(|r| r.good)).count() == 1)
}

/// Cuts the primary's power while it has a commit that the standby lacks.
fn diverge(lab: &mut Lab, primary: &str) -> Result<()> {
    signal(lab, primary, "walsender", Signal::SIGSTOP)?;
    sql(lab, cluster_address(), "SET synchronous_commit = local; INSERT INTO t VALUES (-1)")?;
    lab.power_cut(primary)?;
    alone(lab).map(drop)
}

/// Makes the lock files of a node without power name a living process of the server's user, as after a reboot.
fn reuse_process_number(lab: &Lab, node: &str) -> Result<()> {
    for lock in ["data/postmaster.pid", ".s.PGSQL.5432.lock"] {
        let path = lab.node(node).own_files().join(lock);
        let living = fs::read_to_string(lab.other(node).own_files().join(lock))?;
        let stale = fs::read_to_string(&path)?;
        let lines: Vec<_> = living.lines().take(1).chain(stale.lines().skip(1)).collect();
        fs::write(path, lines.join("\n") + "\n")?;
    }
    Ok(())
}

/// Starts the node, and cuts its power again while it rebuilds its copy.
fn interrupt_rebuild(lab: &mut Lab, node: &str) -> Result<()> {
    lab.power_on(node)?;
    let data = lab.node(node).own_files().join("data");
    let stamp = data.join(if node == "a" { "wolfpack-copy.1" } else { "wolfpack-copy.2" });
    wolfpack_lab::clock::wait_for("a rebuild", wolfpack_lab::replicated::TIMEOUT, || {
        if stamp.exists() { Err("the copy has its stamp".into()) } else { Ok(()) }
    })?;
    lab.power_cut(node).map(drop)
}

fn add_read_address(lab: &Lab) -> Result<Ipv4Addr> {
    let reading = Wire::Public.address(70);
    let address =
        format!("resource create read --group read --type ip-address --set address={reading}/24");
    run_all(
        lab,
        &[
            "group create read",
            &address,
            "group set read --needs db --on-standby yes",
            "group online read",
        ],
    )?;
    says(lab, "status", "read online b")?;
    says(lab, "status", "all is well")?;
    Ok(reading)
}

/// Runs `wolfpack-jobs` on nodes a and b.
fn job_workers(lab: &Lab) -> Result<[Background; 2]> {
    let worker = |node: &str| {
        let mut command =
            lab.node(node).netns()?.command(lab.binaries.directory().join("wolfpack-jobs"))?;
        Background::start(
            command.env("WOLFPACK_SOCKET", lab.node(node).socket()),
            &lab.dir().join("jobs.log"),
        )
    };
    Ok([worker("a")?, worker("b")?])
}

#[test]
fn an_update_waits_for_a_good_standby() -> Result<()> {
    with_database(2, |lab, commits| {
        add_read_address(lab)?;
        let _workers = job_workers(lab)?;
        let is_stopped = format!("! {}/pg_isready -h 127.0.0.1", bin());
        eprintln!(
            "{}",
            lab.wolfpack("a", &["node", "update", "--reboot", "never", "--command", &is_stopped])?
        );
        ensure!(settled(lab, &commits)? == "a");
        says(lab, "status", "read online b")
    })
}

#[test]
fn neither_a_reader_nor_a_stalled_process_deceives_the_keeper() -> Result<()> {
    with_database(2, |lab, commits| {
        let reading = add_read_address(lab)?;

        // The replay waits for a reader's lock, and here without limit.
        sql(
            lab,
            cluster_address(),
            "SET synchronous_commit = remote_apply; CREATE TABLE locked ()",
        )?;
        let mut reader = lab.client_ns.command(format!("{}/psql", bin()))?;
        reader.args([
            "-Upostgres",
            "-h",
            &reading.to_string(),
            "-c",
            "SELECT FROM locked; SELECT pg_sleep(900)",
        ]);
        let _reader = Background::start(&mut reader, &lab.dir().join("reader.log"))?;
        eventually("the reader", || {
            sql(
                lab,
                reading,
                "SELECT 1 / count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
            )
        })?;
        sql(lab, cluster_address(), "DROP TABLE locked")?;
        run(lab, "group move shop --wait")?;
        ensure!(settled(lab, &commits)? == "b");
        says(lab, "status", "read online a")?;

        // Until the checkpointer acts, no commit waits for a standby that is shown as synchronous.
        run(lab, "node pause a --drain --wait")?;
        alone(lab).and_then(|_| commits.outage(Instant::now()))?;
        signal(lab, "b", "checkpointer", Signal::SIGSTOP)?;
        run(lab, "node resume a")?;
        eventually("the standby", || {
            sql(
                lab,
                cluster_address(),
                "SELECT 1 / count(*) FROM pg_stat_replication WHERE sync_state = 'sync'",
            )
        })?;
        // Enough commits for several of the keeper's attempts to prove the standby.
        let count = commits.numbers().len() + 100;
        eventually("more commits", || {
            ensure!(commits.numbers().len() >= count);
            Ok(())
        })?;
        says(lab, "status", "only one copy of group 'db' is good")?;
        says(lab, "group move shop", "does not have an up-to-date copy")?;
        signal(lab, "b", "checkpointer", Signal::SIGCONT)?;
        settled(lab, &commits)?;

        // The standby must stay good throughout the preparation, also on a slow host.
        for node in &lab.nodes {
            let address = node.address(Wire::Public);
            sql(lab, address, "ALTER SYSTEM SET wal_receiver_timeout = '25s'")?;
            sql(lab, address, "SELECT pg_reload_conf()")?;
        }
        // A fast stop would wait for this process.
        signal(lab, "b", "walsender", Signal::SIGSTOP)?;
        run(lab, "group move shop --wait")?;
        ensure!(settled(lab, &commits)? == "a");

        // A primary that has crashed does not return as one, even if it is slow to end.
        signal(lab, "a", "checkpointer", Signal::SIGSTOP)?;
        signal(lab, "a", "walwriter", Signal::SIGKILL)?;
        says(lab, "status", "shop online b")?;
        settled(lab, &commits)?;
        sql(lab, cluster_address(), "ALTER SYSTEM SET work_mem = '9MB'")?;
        says(lab, "status", "its configuration files differ from those on node b")
    })
}

#[test]
fn a_copy_is_rewound_if_it_can_be_and_else_cloned() -> Result<()> {
    with_database(2, |lab, commits| {
        sql(lab, cluster_address(), "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")?;
        // Late in a segment, which the diverged copy then spends its time streaming.
        sql(lab, cluster_address(), "SELECT pg_switch_wal()")?;
        sql(
            lab,
            cluster_address(),
            "SELECT pg_logical_emit_message(true, '', repeat('x', 15000000))",
        )?;
        diverge(lab, "a")?;
        reuse_process_number(lab, "a")?;
        lab.start("a")?;
        settled(lab, &commits)?;
        ensure!((logged(lab, "a", "rewinding from"), logged(lab, "a", "cloning from")) == (1, 0));
        // The server logs this setting whenever it changes.
        let follows = sql(lab, lab.node("a").address(Wire::Public), "SHOW primary_conninfo")?;
        ensure!(follows.contains("user=wolfpack") && !follows.contains("password="));

        diverge(lab, "b")?;
        interrupt_rebuild(lab, "b")?;
        until_logged(lab, "b", "cloning from", |lab| lab.start("b"))?;
        settled(lab, &commits)?;

        // A slot keeps the log for a standby that is away, within its bound.
        let miss = |lab: &Lab, setting: &str| {
            run(lab, "node pause b --drain --wait")?;
            let set = [&format!("ALTER SYSTEM SET {setting} = 0"), "SELECT pg_reload_conf()"];
            let turn_over = ["SELECT pg_switch_wal()", "CHECKPOINT"].repeat(3);
            let mut all = set.into_iter().chain(turn_over);
            all.try_for_each(|text| sql(lab, cluster_address(), text).map(drop))
        };
        let clones = logged(lab, "b", "cloning from");
        miss(lab, "wal_keep_size").and_then(|()| run(lab, "node resume b"))?;
        settled(lab, &commits)?;
        ensure!(logged(lab, "b", "cloning from") == clones);
        miss(lab, "max_slot_wal_keep_size")?;
        until_logged(lab, "b", "cloning from", |lab| run(lab, "node resume b").map(drop))?;
        settled(lab, &commits)?;
        ensure!(logged(lab, "b", "the outdated copy stays") == 1);
        eventually("the outdated copy to go", || {
            ensure!(!lab.node("b").own_files().join("data.wolfpack-outdated").exists());
            Ok(())
        })
    })
}

#[test]
fn an_outdated_copy_waits_for_a_choice_which_keeps_the_other_data() -> Result<()> {
    with_database(2, |lab, commits| {
        drop(commits);
        let choose = "group choose db --keep b --yes";
        says(lab, choose, "there is nothing to choose")?;
        run(lab, "node pause b --drain --wait")?;
        sql(lab, cluster_address(), "CREATE TABLE only_on_a ()")?;
        lab.power_cut("a")?;
        lab.wait_members(&["b"])?;
        eventually("the node to resume", || run(lab, "node resume b"))?;
        says(lab, "status", "start or repair node a, which has an up-to-date copy")?;
        ensure!(
            sql(lab, lab.node("b").address(Wire::Public), "INSERT INTO t VALUES (-1)").is_err()
        );
        run(lab, choose)?;
        alone(lab)?;
        lab.start("a")?;
        ensure!(whole(lab)? == "b" && logged(lab, "a", "the former data is kept in") == 1);
        ensure!(
            sql(
                lab,
                lab.node("a").address(Wire::Public),
                "SELECT to_regclass('only_on_a') IS NULL"
            )? == "t"
        );

        // A forced quorum may have an old record.
        lab.switch.cable("a", Wire::Storage, false)?;
        lab.power_cut("b")?;
        says(lab, "status", "no quorum")?;
        eventually("the force", || run(lab, "quorum force --dead b --yes"))?;
        says(lab, "status", "no copy is known to be good")?;
        run(lab, "group choose shop --keep a --yes")?;
        alone(lab).map(drop)
    })
}

#[test]
fn a_third_instance_becomes_the_standby() -> Result<()> {
    with_database(3, |lab, commits| {
        for (far, standby) in [("b", 2), ("c", 1)] {
            run(lab, &format!("resource set server --set asynchronous={far}"))?;
            serves(lab, |all| all[standby].replica.is_some_and(|r| r.good))?;
        }
        says(lab, "group move shop --to c", "does not have an up-to-date copy")?;
        run(lab, "resource set server --set asynchronous=")?;
        // Commits wait for b.
        run(lab, "group move shop --to c --wait")?;
        ensure!(settled(lab, &commits)? == "c");
        run(lab, "group move shop --to a --wait")?;
        for (owners, standby) in [("a,b", 1), ("a,c", 2)] {
            run(lab, &format!("resource set address --possible-owners {owners}"))?;
            serves(lab, |all| all[standby].replica.is_some_and(|r| r.good))?;
        }
        lab.power_cut("a")?;
        serves(lab, |all| all[1..].iter().all(|i| i.replica.is_some_and(|r| r.good)))?;
        lab.start("a")?;
        settled(lab, &commits).map(drop)
    })
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Power,
    PowerOfBoth,
    Isolation,
    ReplicationLine,
    Kill(&'static str),
    Service,
    Move,
    DuringPromotion,
    DuringRewind,
    DuringClone,
}

fn strike(lab: &mut Lab, fault: Fault, primary: &'static str, dice: &mut Dice) -> Result<()> {
    let standby = lab.other(primary).name();
    let (node, lasts) = (dice.pick(&[primary, standby]), dice.span(Duration::from_secs(7)));
    match fault {
        Fault::Power => lab.power_cut(node).map(|_| std::thread::sleep(lasts))?,
        Fault::PowerOfBoth => {
            lab.power_cut(node)?;
            std::thread::sleep(lasts / 3);
            lab.power_cut(lab.other(node).name())?;
            lab.power_on(node)?;
            std::thread::sleep(lasts);
        }
        Fault::Isolation => {
            // Its clients still reach it.
            lab.switch.cable(node, Wire::Storage, false)?;
            [Wire::Private, Wire::Public]
                .into_iter()
                .try_for_each(|wire| lab.switch.part("a", "b", wire))?;
            std::thread::sleep(lasts);
            lab.switch.cable(node, Wire::Storage, true)?;
        }
        Fault::ReplicationLine => {
            lab.switch.part("a", "b", Wire::Private).map(|()| std::thread::sleep(lasts * 2))?
        }
        Fault::Kill(words) => signal(lab, node, words, Signal::SIGKILL)?,
        Fault::Service => drop(lab.node(node).signal(Daemon::Service, Signal::SIGKILL)?),
        Fault::Move => drop(run(lab, "group move shop --wait")?),
        Fault::DuringPromotion => {
            until_logged(lab, standby, "recorded the up-to-date copies", |lab| {
                lab.power_cut(primary).map(drop)
            })?;
            std::thread::sleep(lasts / 100);
            lab.power_cut(standby)?;
        }
        Fault::DuringRewind => {
            diverge(lab, primary).and_then(|()| interrupt_rebuild(lab, primary))?
        }
        Fault::DuringClone => {
            lab.power_cut(standby)?;
            fs::remove_dir_all(lab.node(standby).own_files().join("data"))?;
            until_logged(lab, standby, "cloning from", |lab| lab.power_on(standby))?;
            std::thread::sleep(lasts / 20);
            lab.power_cut(node)?;
        }
    }
    lab.switch.heal()?;
    ["a", "b"]
        .into_iter()
        .try_for_each(|node| if lab.node(node).is_on() { Ok(()) } else { lab.power_on(node) })?;
    lab.wait_members(&["a", "b"])
}

/// `WOLFPACK_FAULTS` and `WOLFPACK_SEED` choose a longer run.
#[test]
fn random_faults_lose_no_commit() -> Result<()> {
    use Fault::*;
    let all = [
        Power,
        Power,
        PowerOfBoth,
        Isolation,
        Isolation,
        ReplicationLine,
        Kill("checkpointer"),
        Kill("wolfpack-replica"),
        Kill("--monitor"),
        Service,
        Move,
        DuringPromotion,
        DuringRewind,
        DuringClone,
    ];
    let number = |name, usual| std::env::var(name).map_or(Ok(usual), |text| text.parse::<u64>());
    let (count, mut dice) =
        (number("WOLFPACK_FAULTS", 2)?, Dice::new(number("WOLFPACK_SEED", 1)?, 0));
    with_database(2, |lab, commits| {
        let mut primary = settled(lab, &commits)?;
        for round in 1..=count {
            let (fault, began) = (dice.pick(&all), Instant::now());
            let outcome =
                strike(lab, fault, primary, &mut dice).and_then(|()| settled(lab, &commits));
            primary = outcome.with_context(|| {
                format!("fault {round}, {fault:?}, with the primary on {primary}")
            })?;
            let (took, outage, count) =
                (began.elapsed(), commits.outage(began)?, commits.numbers().len());
            eprintln!(
                "{round} {fault:?}: outage {outage:.1?}, whole after {took:.0?}, primary {primary}, {count} commits"
            );
        }
        Ok(())
    })
}

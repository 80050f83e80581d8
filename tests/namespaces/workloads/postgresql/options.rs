//! The strict mode, the settings of all copies, restarts, and data outside the data directory.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_lab::lab::Lab;
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{run, serves, sql};

use super::daily_work::{ask, sh};
use super::{alone, job_workers, settled, until_logged, with_database};
use crate::{eventually, logged, run_all, says};

fn all_answer(lab: &Lab, text: &str, expected: &str) -> Result<()> {
    lab.nodes.iter().try_for_each(|node| {
        eventually(text, || {
            let answer = sql(lab, node.address(Wire::Public), text)?;
            ensure!(answer == expected, "{answer} on {}", node.name());
            Ok(())
        })
    })
}

#[test]
fn the_strict_mode_commits_only_on_two_copies() -> Result<()> {
    with_database(2, |lab, commits| {
        let none_passes = |lab: &Lab| {
            says(lab, "status", "all commits wait until a standby is back")?;
            says(lab, "problem list", "commits-wait/db")?;
            let before = commits.numbers().len();
            sleep(Duration::from_secs(3));
            ensure!(commits.numbers().len() == before, "VIOLATION: a commit on one copy");
            Ok(())
        };
        run(lab, "resource set server --set commits=strict")?;
        all_answer(lab, "SHOW synchronous_standby_names", "wolfpack_2")?;
        run(lab, "node pause b --drain --wait")?;
        none_passes(lab)?;

        // So the absent standby is still good.
        lab.power_cut("a")?;
        lab.wait_members(&["b"])?;
        eventually("the node to resume", || run(lab, "node resume b"))?;
        ensure!(serves(lab, |_| true)? == "b");
        none_passes(lab)?;
        run(lab, "resource set server --set commits=synchronous")?;
        alone(lab).and_then(|_| commits.outage(Instant::now()))?;
        run(lab, "resource set server --set commits=strict")?;
        lab.start("a")?;
        settled(lab, &commits)?;
        let _workers = job_workers(lab)?;
        says(lab, "node update --command true", "commits would wait while a node is updated")
    })
}

#[test]
fn settings_reach_all_copies_and_restarts_keep_unlogged_tables() -> Result<()> {
    with_database(2, |lab, commits| {
        let _workers = job_workers(lab)?;
        let set =
            |lab: &Lab, text: &str| run(lab, &format!("resource set server --set settings={text}"));
        ask(lab, "CREATE UNLOGGED TABLE cache AS SELECT 7 n")?;
        sh(
            lab,
            "a",
            "echo 'listen_addresses = localhost' | tee -a postgresql.conf >> ../../b/local/postgresql.conf",
        )?;
        set(lab, "work_mem=9MB")?;
        all_answer(lab, "SHOW work_mem", "9MB")?;
        says(lab, "status", "all is well")?;

        // The former settings outlast a typo, also in a new keeper.
        let typo = "work_mem=10MB;shared_bufers=1GB";
        ensure!(
            set(lab, typo).is_err_and(|why| format!("{why:#}").contains("refuses these settings"))
        );
        says(lab, "status", "all is well")?;
        set(lab, &format!("{typo} --unchecked"))?;
        says(lab, "status", "shared_bufers")?;
        run_all(lab, &["group offline shop --wait", "group offline db --wait"])?;
        run_all(lab, &["group online db", "group online shop"])?;
        ensure!(settled(lab, &commits)? == "a");
        all_answer(lab, "SHOW work_mem", "9MB")?;

        set(lab, "max_connections=60;max_prepared_transactions=5")?;
        says(lab, "status", "a restart is pending for max_connections")?;
        eprintln!("{}", run(lab, "group restart shop")?);
        let limits = "SELECT current_setting('max_connections'), current_setting('max_prepared_transactions')";
        all_answer(lab, limits, "60|5")?;
        ensure!(settled(lab, &commits)? == "a" && ask(lab, "TABLE cache")? == "7");
        says(lab, "status", "all is well")?;

        // A former primary that cannot resume leaves its place to the standby.
        run(lab, "group offline shop --wait")?;
        sh(lab, "a", "echo 'host all all all scram-sha256' >> pg_hba.conf")?;
        run(lab, "group online shop")?;
        says(lab, "status", "shop online b")?;
        sh(lab, "a", "sed -i '$d' pg_hba.conf")?;
        run(lab, "group online db")?;
        settled(lab, &commits).map(drop)
    })
}

#[test]
fn a_clone_has_the_tablespaces_and_keeps_the_log_on_its_volume() -> Result<()> {
    with_database(2, |lab, commits| {
        let own = lab.node("a").give_own_files()?.display().to_string();
        ["a", "b"].iter().try_for_each(|node| sh(lab, node, "install -d -o postgres fast"))?;
        ask(lab, &format!("CREATE TABLESPACE fast LOCATION '{own}/fast'"))?;
        ask(lab, "CREATE TABLE hot TABLESPACE fast AS SELECT 7 n")?;
        all_answer(lab, "TABLE hot", "7")?;
        run(lab, "node pause b --drain --wait")?;
        sh(
            lab,
            "b",
            &format!("mv data/pg_wal log; ln -s {own}/log data/pg_wal; touch fast/notes"),
        )?;
        run(lab, "node resume b")?;
        settled(lab, &commits)?;

        says(lab, "group rebuild shop --node a", "has the primary")?;
        run(lab, "group rebuild shop --node b")?;
        says(lab, "status", "fast/notes away")?;
        until_logged(lab, "b", "cloning from", |lab| sh(lab, "b", "rm fast/notes"))?;
        settled(lab, &commits)?;
        ensure!(logged(lab, "b", "fast.wolfpack-outdated") == 1);
        eventually("the outdated copy to go", || sh(lab, "b", "! ls -d *.wolfpack-outdated"))?;

        // Nothing says whose files these are now, so they are kept.
        run(lab, "node pause b --drain --wait")?;
        sh(lab, "b", "rm -r data")?;
        until_logged(lab, "b", "cloning from", |lab| run(lab, "node resume b").map(drop))?;
        settled(lab, &commits)?;
        sh(lab, "b", "ls fast.before-*/PG_* log.before-*/0* log/0*; test -L data/pg_wal")?;
        run(lab, "group move shop --wait")?;
        ensure!(settled(lab, &commits)? == "b");
        all_answer(lab, "TABLE hot", "7")
    })
}

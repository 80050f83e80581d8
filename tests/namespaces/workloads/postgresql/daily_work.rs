//! What administrators do to PostgreSQL: backups, restores, typos, an archive, and a stop by hand.

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::{bin, client, run, sql, whole};

use super::{alone, diverge, settled, signal, until_logged, with_database};
use crate::{eventually, logged, run_all, says};

/// Runs a script in the directory that has the node's data and configuration.
pub(super) fn sh(lab: &Lab, node: &str, script: &str) -> Result<()> {
    let script = format!("cd {}\n{script}", lab.node(node).own_files().display());
    netns::run("sh", &["-ec", &script], None).map(drop)
}

pub(super) fn ask(lab: &Lab, text: &str) -> Result<String> {
    sql(lab, cluster_address(), text)
}

/// Into `backup` on node a, which must be the primary.
fn back_up(lab: &Lab) -> Result<()> {
    let to = format!("-D{}/backup", lab.node("a").own_files().display());
    let from = format!("-h{}", cluster_address());
    client(lab, &[&format!("{}/pg_basebackup", bin()), "-Upostgres", "-Ncfast", &from, &to])?;
    sh(lab, "a", "chown -R postgres: backup")
}

#[test]
fn a_restored_copy_does_not_replace_the_complete_one() -> Result<()> {
    with_database(2, |lab, commits| {
        back_up(lab)?;
        settled(lab, &commits)?;
        run_all(lab, &["group offline shop --wait", "group offline db --wait"])?;
        sh(lab, "a", "rm -r data; mv backup data")?;
        // As if a clone had been under way.
        let data = lab.node("a").give_own_files()?.join("data");
        sh(
            lab,
            "a",
            &format!(
                "cd ../state; printf %s {} > $(echo age-* | sed s/age/rebuilding/)",
                data.display()
            ),
        )?;
        // A copy of the stopped server has no label that gives it away.
        sh(lab, "b", "cp -a data backup")?;
        run_all(lab, &["group online db", "group online shop"])?;
        ensure!(settled(lab, &commits)? == "b" && logged(lab, "a", "the former data is kept") == 1);

        run_all(
            lab,
            &[
                "group offline shop --wait",
                "group offline db --wait",
                "node pause a --drain --wait",
            ],
        )?;
        sh(lab, "b", "rm -r data; mv backup data")?;
        run_all(lab, &["group online db", "group online shop"])?;
        says(lab, "status", "was restored to an earlier state")?;
        run(lab, "node resume a")?;
        ensure!(settled(lab, &commits)? == "a");
        Ok(())
    })
}

#[test]
fn the_target_of_a_restore_counts_only_once() -> Result<()> {
    with_database(2, |lab, commits| {
        drop(commits);
        back_up(lab)?;
        ask(lab, "CREATE TABLE orders AS SELECT 1 n")?;
        let target = ask(lab, "SELECT now()")?;
        ask(lab, "DROP TABLE orders")?;
        run_all(lab, &["group offline shop --wait", "group offline db --wait"])?;
        sh(
            lab,
            "a",
            &format!(
                r#"mv data/pg_wal archive; rm -r data; mv backup data; touch data/recovery.signal
            printf '%s\n' "restore_command = 'cp ../archive/%f %p'" "recovery_target_time = '{target}'" \
                'recovery_target_action = promote' >> data/postgresql.auto.conf"#
            ),
        )?;
        run_all(lab, &["group choose db --keep a --yes", "group online db", "group online shop"])?;
        ensure!(whole(lab)? == "a");
        ask(lab, "INSERT INTO orders VALUES (2)")?;
        lab.power_cut("a")?;
        alone(lab)?;
        ensure!(ask(lab, "INSERT INTO orders VALUES (3); SELECT sum(n) FROM orders")? == "6");
        lab.start("a")?;
        whole(lab).and_then(|_| run(lab, "group move shop --wait"))?;
        ensure!(ask(lab, "SELECT sum(n) FROM orders")? == "6");
        Ok(())
    })
}

#[test]
fn mistakes_are_named_and_cost_no_copy() -> Result<()> {
    with_database(2, |lab, commits| {
        sh(lab, "a", "echo 'work_mem = 8 MB' >> postgresql.conf")?;
        says(lab, "status", "syntax error")?;
        sh(lab, "a", "sed -i '$d' postgresql.conf")?;
        sh(lab, "b", "echo 'host all all all scram-sha256' >> pg_hba.conf")?;
        says(lab, "status", "line 6 of pg_hba.conf")?;
        run(lab, "node pause b --drain --wait")?;
        alone(lab)?;
        until_logged(lab, "b", "the server has exited", |lab| run(lab, "node resume b").map(drop))?;
        sh(lab, "b", "sed -i '$d' pg_hba.conf")?;
        run(lab, "group online db")?;
        settled(lab, &commits)?;
        ensure!((logged(lab, "b", "rewinding from"), logged(lab, "b", "cloning from")) == (0, 1));

        // A smart shutdown.
        signal(lab, "a", "--port=", Signal::SIGTERM)?;
        says(lab, "status", "shop online b")?;
        settled(lab, &commits)?;
        ask(lab, "ALTER DATABASE template1 SET synchronous_commit = off")?;
        says(lab, "status", "database template1 has synchronous_commit=off")
    })
}

#[test]
fn a_former_primary_completes_the_archive() -> Result<()> {
    with_database(2, |lab, commits| {
        run_all(lab, &["group offline shop --wait", "group offline db --wait"])?;
        let broken = r#"printf '%s\n' 'archive_mode = on' \
            "archive_command = 'test ! -e ../archive/%f && cp %p ../archive/%f'" >> postgresql.conf"#;
        ["a", "b"].iter().try_for_each(|node| sh(lab, node, broken))?;
        run_all(lab, &["group online db", "group online shop"])?;
        let switch = "INSERT INTO t VALUES (-1); SELECT pg_walfile_name(pg_switch_wal() - 1)";
        let (primary, segment) = (settled(lab, &commits)?, ask(lab, switch)?);
        run(lab, "group move shop --wait")?;
        says(lab, "status", "the archive lacks")?;
        sh(lab, primary, "install -d -o postgres archive")?;
        eventually("the segment", || sh(lab, primary, &format!("test -e archive/{segment}")))?;

        // A broken archive does not hold up a rewind.
        let (primary, segment) = (settled(lab, &commits)?, ask(lab, switch)?);
        diverge(lab, primary).and_then(|()| lab.start(primary))?;
        settled(lab, &commits)?;
        says(lab, "status", "archive_command has refused the files")?;
        sh(lab, primary, &format!("test -s data.wolfpack-unarchived/{segment}"))
    })
}

#[test]
fn a_move_whose_promotion_fails_ends_with_a_primary() -> Result<()> {
    with_database(2, |lab, commits| {
        // The new timeline's first segment cannot be made, as on a full disk.
        let standby = lab.node("b").address(Wire::Public);
        let pid =
            sql(lab, standby, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")?;
        sh(lab, "b", &format!("mkdir data/pg_wal/xlogtemp.{pid}"))?;
        until_logged(lab, "b", "exited during its promotion", |lab| {
            run(lab, "group move shop").map(drop)
        })?;
        ensure!(settled(lab, &commits)? == "a");
        Ok(())
    })
}

#[test]
fn a_missing_segment_is_evidence_although_older_ones_remain() -> Result<()> {
    with_database(2, |lab, commits| {
        let remove_segment = |lab: &Lab, to: &str| {
            run(lab, "node pause b --drain --wait")?;
            let switch = "INSERT INTO t VALUES (-1) RETURNING pg_walfile_name(pg_switch_wal())";
            let names = [ask(lab, switch)?, ask(lab, switch)?, ask(lab, "CHECKPOINT")?];
            sh(lab, "a", &format!("mv data/pg_wal/{:.24} {to}", names[1]))
        };
        // The archive fills the first gap.
        sh(lab, "b", "echo \"restore_command = 'cp ../%f %p'\" >> postgresql.conf")?;
        remove_segment(lab, "../../b/local")?;
        run(lab, "node resume b")?;
        settled(lab, &commits)?;
        ensure!(logged(lab, "b", "no longer has the log") == 0);

        remove_segment(lab, ".")?;
        until_logged(lab, "b", "no longer has the log", |lab| run(lab, "node resume b").map(drop))?;
        settled(lab, &commits).map(drop)
    })
}

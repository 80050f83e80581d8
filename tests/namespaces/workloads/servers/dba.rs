//! A DBA's chores and faults for MariaDB and Redis, while a client records what is acknowledged. Each is
//! played once; with `WOLFPACK_MINUTES` they are drawn from `WOLFPACK_SEED` for that long.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_lab::lab::{Lab, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{client, create, run, whole};
use wolfpack_sim::draw::Dice;

use super::{MARIADB, MARIADB_REPLICA, REDIS, REDIS_REPLICA, mariadb_sql};
use crate::postgresql::signal;
use crate::{eventually, logged, on_stage, run_all, says};

/// Appends the numbers that the command `$2` has stored to the file `$1`.
const WRITER: &str = r#"for n in $(seq 1000000001 1001000000); do
timeout -s KILL 10 sh -c "$2" sh $n > /dev/null 2>&1 && echo $n >> "$1"; sleep 0.1; done"#;
/// Redis may lose the writes of about 4 s before a fault.
const LAST_WRITES: usize = 40;

struct Site<'a> {
    lab: &'a mut Lab,
    is_redis: bool,
    appends: bool,
    primary: &'static str,
    standby: &'static str,
    /// So many of the acknowledged writes are judged.
    judged: usize,
    /// The writes from this one on may be lost to the present chore.
    at_risk: Option<usize>,
}

type Chore = (&'static str, fn(&mut Site<'_>) -> Result<()>);

impl Site<'_> {
    fn acknowledged(&self) -> Vec<String> {
        let text = fs::read_to_string(self.lab.node("a").dir().join("acknowledged"));
        text.unwrap_or_default().lines().map(Into::into).collect()
    }

    fn ask(&self, node: &str, text: &str) -> Result<String> {
        let at = self.lab.node(node).address(Wire::Public);
        if !self.is_redis {
            return mariadb_sql(self.lab, at, text);
        }
        client(self.lab, &Vec::from_iter(format!("redis-cli -e -a lab -h {at} {text}").split(' ')))
    }

    fn await_writes(&self, count: usize) -> Result<()> {
        let goal = self.acknowledged().len() + count;
        eventually("writes", || {
            ensure!(self.acknowledged().len() >= goal);
            Ok(())
        })
    }

    fn risk_last_writes(&mut self) {
        let first = self.acknowledged().len().saturating_sub(LAST_WRITES);
        self.at_risk = self.is_redis.then_some(first);
    }

    /// Runs a client of the standby, which is `HOST`, in the background.
    fn occupy_standby(&self, arguments: &str) -> Result<Background> {
        let at = self.lab.node(self.standby).address(Wire::Public);
        let mut command = self.lab.client_ns.command("sh")?;
        command.args(["-c", &format!("exec {}", arguments.replace("HOST", &at.to_string()))]);
        Background::start(&mut command, &self.lab.node("a").dir().join("reader.log"))
    }

    /// Holds the locks of `mariadb-dump`, so that the standby receives without applying.
    fn dump_on_standby(&self) -> Result<Background> {
        let dump = self.occupy_standby(
            "mariadb --no-defaults -ulab -plab lab -hHOST -e 'LOCK TABLES t READ; DO SLEEP(600)'",
        )?;
        eventually("the lock", || {
            ensure!(self.ask(self.standby, "SHOW SLAVE STATUS")?.contains("metadata lock"));
            Ok(())
        })?;
        self.await_writes(5).map(|()| dump)
    }

    fn kill(&self, node: &str) -> Result<()> {
        let name = if self.is_redis { "redis-server" } else { "mariadbd" };
        signal(self.lab, node, &format!("{name}\0"), Signal::SIGKILL)
            .or_else(|_| signal(self.lab, node, &format!("{name} "), Signal::SIGKILL))
    }

    /// Redis loses what is in neither its file nor the snapshot, which only `saver` has.
    fn cut_both(&mut self, first: &'static str, saver: &str) -> Result<()> {
        if self.is_redis && !self.appends {
            self.ask(saver, "SAVE")?;
        }
        self.risk_last_writes();
        self.lab.node(self.standby).signal_all(Signal::SIGSTOP)?;
        self.lab.power_cut(self.primary)?;
        self.lab.power_cut(self.standby)?;
        self.lab.power_on(first)
    }

    /// Waits until both nodes have all that they must have, and deletes the copies that were set aside.
    fn judge(&mut self) -> Result<()> {
        self.await_writes(3)?;
        self.primary = whole(self.lab)?;
        self.standby = self.lab.other(self.primary).name();
        let (all, query) =
            (self.acknowledged(), if self.is_redis { "SMEMBERS t" } else { "SELECT n FROM t" });
        let lost_on = |node| -> Result<Vec<usize>> {
            let rows = self.ask(node, query)?;
            let rows: BTreeSet<_> = rows.lines().collect();
            Ok((self.judged..all.len()).filter(|&at| !rows.contains(&*all[at])).collect())
        };
        let lost = lost_on(self.primary)?;
        let is_excused = |at: &usize| self.at_risk.is_some_and(|first| *at >= first);
        ensure!(lost.iter().all(is_excused), "of {} writes, {lost:?} are lost", all.len());
        eventually("an equal standby", || {
            ensure!(lost_on(self.standby)? == lost);
            Ok(())
        })?;
        let mut kept = String::new();
        for node in &self.lab.nodes {
            let entries = fs::read_dir(node.own_files())?.flatten().map(|entry| entry.path());
            for copy in entries.filter(|path| path.to_string_lossy().contains("data.ahead-")) {
                says(self.lab, "status", "may have writes that the primary lacks")?;
                for file in fs::read_dir(copy.join("appendonlydir")).into_iter().flatten() {
                    kept += &String::from_utf8_lossy(&fs::read(file?.path())?);
                }
                eprintln!("{} was set aside", copy.display());
                fs::remove_dir_all(copy)?;
            }
        }
        let gone = lost.iter().find(|&&at| self.appends && !kept.contains(&all[at]));
        ensure!(gone.is_none(), "write {gone:?} is in no copy");
        eprintln!("{} writes, of which {} are lost now", all.len(), lost.len());
        // A snapshot makes sure that no later chore is blamed for this one's writes.
        if self.is_redis && !self.appends {
            [self.primary, self.standby]
                .iter()
                .try_for_each(|node| self.ask(node, "SAVE").map(drop))?;
        }
        (self.judged, self.at_risk) = (all.len(), None);
        Ok(())
    }
}

const OF_BOTH: &[Chore] = &[
    ("move", |site| run(site.lab, "group move shop --wait").map(drop)),
    ("kill the primary", |site| {
        site.risk_last_writes();
        site.kill(site.primary)?;
        site.await_writes(3)
    }),
    ("cut the primary's power", |site| {
        site.risk_last_writes();
        site.lab.power_cut(site.primary)?;
        site.await_writes(3)?;
        site.lab.start(site.primary)
    }),
    ("restart both servers", |site| {
        let node = site.primary;
        site.lab.wolfpack(site.standby, &["group", "restart", "shop", "--here"])?;
        whole(site.lab)?;
        site.lab.wolfpack(node, &["group", "restart", "shop", "--here"])?;
        ensure!(whole(site.lab)? == node, "the restart has become a failover");
        Ok(())
    }),
    ("stop both servers, and start only the standby", |site| {
        run(site.lab, "group offline db --wait")?;
        site.lab.power_cut(site.primary)?;
        run(site.lab, "group online db")?;
        site.await_writes(3)?;
        site.lab.start(site.primary)
    }),
];

const OF_MARIADB: &[Chore] = &[
    ("move and fail over during a dump", |site| {
        let _dump = site.dump_on_standby()?;
        let moved = run(site.lab, "group move shop --wait");
        ensure!(moved.is_err_and(|e| format!("{e:#}").contains("a standby that is ready")));
        says(site.lab, "status", "a reader keeps it from applying the log")?;
        says(site.lab, &format!("what-if node-fails {}", site.primary), "would end that reader")?;
        site.kill(site.primary)?;
        site.await_writes(3)
    }),
    ("cut both during a dump, and boot the standby first", |site| {
        let _dump = site.dump_on_standby()?;
        site.cut_both(site.standby, "")?;
        site.lab.power_on(site.primary)
    }),
    ("restart the standby during a dump, while the primary is lost", |site| {
        let _dump = site.dump_on_standby()?;
        run(site.lab, "group offline shop --wait")?;
        site.lab.power_cut(site.primary)?;
        site.kill(site.standby)?;
        run(site.lab, "group online shop")?;
        says(site.lab, "status", "may be further on, and cannot be asked")?;
        site.lab.start(site.primary)
    }),
    ("do upkeep", |site| {
        let clones = logged(site.lab, site.standby, "cloning from");
        site.ask(site.standby, "FLUSH PRIVILEGES")?;
        let trigger =
            "CREATE OR REPLACE USER app IDENTIFIED BY 'Secret-word-1'; GRANT ALL ON lab.* TO app";
        site.ask(site.primary, trigger)?;
        let host = format!("-h{}", cluster_address());
        let trigger =
            "CREATE OR REPLACE TRIGGER same BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n";
        client(
            site.lab,
            &["mariadb", "--no-defaults", "-uapp", "-pSecret-word-1", "lab", &host, "-e", trigger],
        )?;
        site.ask(site.primary, "SET GLOBAL read_only = 1")?;
        says(site.lab, "status", "it refuses writes until")?;
        site.ask(site.primary, "SET GLOBAL read_only = 0")?;
        site.judge()?;
        ensure!(logged(site.lab, site.standby, "cloning from") == clones);
        Ok(())
    }),
    ("change settings", |site| {
        let login = "wolfpack@'127.77.0.0/255.255.255.0'";
        site.ask(site.primary, &format!("DROP USER {login}; SET GLOBAL sync_binlog = 0"))?;
        // The audit has then written the login again.
        says(site.lab, "status", "it has sync_binlog=0")?;
        ensure!(!site.ask(site.primary, &format!("SHOW GRANTS FOR {login}"))?.is_empty());
        run(site.lab, "group move shop --wait").map(drop)
    }),
    ("write on the standby", |site| {
        site.ask(site.standby, "INSERT INTO t VALUES (-1)")?;
        says(site.lab, "status", "may have writes that the primary lacks")
    }),
];

const OF_REDIS: &[Chore] = &[
    ("kill the primary while the standby is slow", |site| {
        site.await_writes(2 * LAST_WRITES)?;
        site.risk_last_writes();
        let _command = site.occupy_standby("redis-cli -a lab -h HOST DEBUG SLEEP 8")?;
        says(site.lab, "status", "only one copy")?;
        site.kill(site.primary)?;
        site.await_writes(3)
    }),
    ("cut both, and boot the one with the older snapshot first", |site| {
        site.await_writes(2 * LAST_WRITES)?;
        site.cut_both(site.primary, site.standby)?;
        if !site.appends {
            says(site.lab, "status", "may be further on, and cannot be asked")?;
        }
        site.lab.power_on(site.standby)
    }),
    ("switch appendonly while both are stopped", |site| {
        run(site.lab, "group offline db --wait")?;
        site.appends = !site.appends;
        for file in site.lab.nodes.iter().map(|node| node.own_files().join("redis.conf")) {
            let switch = if site.appends { "yes" } else { "no" };
            fs::write(&file, format!("{}appendonly {switch}\n", fs::read_to_string(&file)?))?;
        }
        run_all(site.lab, &["group online db"])
    }),
    ("cut both, and boot the standby first", |site| {
        site.cut_both(site.standby, site.primary)?;
        site.lab.power_on(site.primary)
    }),
    ("fail a command on the standby", |site| {
        site.ask(site.standby, "CONFIG SET replica-read-only no")?;
        site.ask(site.standby, "SET odd text")?;
        site.ask(site.primary, "SADD odd 1")?;
        says(site.lab, "status", "commands of the primary have failed there")?;
        ensure!(run(site.lab, "group move shop").is_err());
        site.ask(site.primary, "DEL odd")?;
        run(site.lab, &format!("group rebuild shop --node {}", site.standby))?;
        eventually("a new server", || {
            ensure!(site.ask(site.standby, "INFO stats")?.contains("unexpected_error_replies:0"));
            Ok(())
        })
    }),
    ("require a standby", |site| {
        site.ask(site.standby, "CONFIG SET min-replicas-to-write 1")?;
        says(site.lab, &format!("what-if node-fails {}", site.primary), "it would take no writes")?;
        site.ask(site.standby, "CONFIG SET min-replicas-to-write 0").map(drop)
    }),
];

fn play(is_redis: bool, chores: &[Chore]) -> Result<()> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>()).transpose();
    let (minutes, seed) = (number("WOLFPACK_MINUTES")?, number("WOLFPACK_SEED")?.unwrap_or(1));
    let (at, needs) = (cluster_address(), if is_redis { "redis-cli" } else { "mariadb-backup" });
    on_stage(2, &format!("/usr/bin/{needs}"), |stage| {
        let write = if is_redis {
            let script = format!(
                "{REDIS}\nprintf '%s\\n' 'save \"\"' 'enable-debug-command yes' 'rename-command SHUTDOWN \"\"' >> redis.conf"
            );
            create(stage, &script, REDIS_REPLICA)?;
            format!("redis-cli -e -a lab -h {at} SADD t $1")
        } else {
            create(stage, MARIADB, MARIADB_REPLICA)?;
            format!("mariadb --no-defaults -ulab -plab lab -h{at} -e \"INSERT INTO t VALUES ($1)\"")
        };
        let (lab, mut dice) = (&mut stage.lab, Dice::new(seed, 0));
        run_all(lab, &["group set shop --failover-threshold 1000"])?;
        let (mut writer, files) = (lab.client_ns.command("sh")?, lab.node("a").dir().to_owned());
        writer.args(["-c", WRITER, "sh"]).arg(files.join("acknowledged")).arg(write);
        let _writer = Background::start(&mut writer, &files.join("writer.log"))?;
        let (primary, standby) = ("a", "b");
        let mut site =
            Site { lab, is_redis, appends: false, primary, standby, judged: 0, at_risk: None };
        site.judge()?;
        let (all, began) = ([OF_BOTH, chores].concat(), Instant::now());
        let drawn = std::iter::repeat_with(|| dice.pick(&all))
            .take_while(|_| minutes.is_some_and(|it| began.elapsed() < Duration::from_mins(it)));
        for (name, chore) in all.clone().into_iter().filter(|_| minutes.is_none()).chain(drawn) {
            eprintln!(
                "after {:.0?}, with the primary on {}: {name}",
                began.elapsed(),
                site.primary
            );
            chore(&mut site).and_then(|()| site.judge()).context(name)?;
        }
        Ok(())
    })
}

#[test]
fn mariadb_loses_no_commit() -> Result<()> {
    play(false, OF_MARIADB)
}

#[test]
fn redis_loses_only_its_last_writes() -> Result<()> {
    play(true, OF_REDIS)
}

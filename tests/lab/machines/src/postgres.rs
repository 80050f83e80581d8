//! The host's PostgreSQL in the machines, on the group's disk, and a client outside that counts its commits.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::Cluster;
use crate::cluster::{GROUP, TIMEOUT, wait_for};
use crate::mirror::MOUNT;
use anyhow::{Context, Result, ensure};
use wolfpack_lab::netns::{Netns, run};

/// Copies the server with its libraries, and makes a database: under emulation that would take minutes.
const PACK: &str = r#"
set -e
bin=$1 to=$2
version=$(basename "$(dirname "$bin")")
mkdir -p "$to/lib" "$to$bin" "$to$bin/../lib" "$to/usr/share/postgresql/$version"
cp "$bin/postgres" "$to$bin"
cp -r "/usr/share/postgresql/$version/timezonesets" "$to/usr/share/postgresql/$version"
ldd "$bin/postgres" | awk '$3 ~ /^\// && $1 !~ /^lib[cm]\.so/ { print $3 }' | xargs cp -L -t "$to/lib"
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
chown nobody "$work"
cd "$work"
as_nobody() { setpriv --reuid=nobody --regid=nogroup --clear-groups "$@"; }
TZ=GMT as_nobody "$bin/initdb" -D pg -U postgres -A trust --no-sync --no-locale --data-checksums --wal-segsize=1 > /dev/null
echo 'host all all all trust' >> pg/pg_hba.conf
printf "%s\n" "listen_addresses='*'" "unix_socket_directories=''" shared_buffers=8MB jit=off autovacuum=off >> pg/postgresql.conf
echo 'CREATE TABLE orders (n int PRIMARY KEY);' | as_nobody "$bin/postgres" --single -D pg postgres > /dev/null
tar -cf "$to/data.tar" pg
chmod -R a+rX "$to"
"#;

/// The resource type that runs the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunAs {
    Application,
    /// The unit does not outlive a power cut.
    Unit,
}

/// The server, and its client.
#[derive(Debug)]
pub struct Postgres {
    bin: PathBuf,
    ns: Netns,
    commits: Arc<AtomicU32>,
    stop: Arc<AtomicBool>,
    client: Option<JoinHandle<()>>,
}

impl Postgres {
    /// Adds server and address to the group, which is online on `owner`.
    ///
    /// # Errors
    /// PostgreSQL is not installed, or a command has failed.
    pub fn start(cluster: &Cluster, owner: &str, run_as: RunAs) -> Result<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let bin = versions.map(|v| v.path().join("bin")).find(|bin| bin.join("initdb").exists());
        let bin = bin.context("PostgreSQL is missing: install postgresql")?;
        let to = cluster.lab.share_dir().join("pg");
        run("sh", &["-c", PACK, "pack", &bin.to_string_lossy(), &to.to_string_lossy()], None)?;
        let unpack = format!("tar -C {MOUNT} -xf /share/pg/data.tar && sync");
        let unpacked = cluster.lab.machine(owner).run_for(&unpack, TIMEOUT)?;
        ensure!(unpacked.success(), "{}", unpacked.stderr);
        let (address, server) = (Cluster::cluster_address(), bin.join("postgres"));
        // After a power cut the number in the file may be another process's.
        let start = format!(
            "#!/bin/sh\nrm -f {MOUNT}/pg/postmaster.pid\n\
             LD_LIBRARY_PATH=/share/pg/lib exec /share/pg{} -D {MOUNT}/pg\n",
            server.display()
        );
        std::fs::write(to.join("start"), start)?;
        let server = match run_as {
            RunAs::Application => {
                "generic-application --set user=nobody --set 'command=/bin/sh /share/pg/start'"
            }
            RunAs::Unit => {
                let unit = b"[Service]\nUser=nobody\nExecStart=/bin/sh /share/pg/start\n";
                cluster
                    .nodes()
                    .try_for_each(|node| node.write("/run/systemd/system/pg.service", unit))?;
                "generic-service --set unit=pg.service"
            }
        };
        for command in [
            format!(
                "resource create address --group {GROUP} --type ip-address --set network=public \
                 --set address={address}/24"
            ),
            format!(
                "resource create postgres --group {GROUP} --depends-on data --depends-on address \
                 --type {server}"
            ),
            format!("group online {GROUP}"),
        ] {
            cluster.wolfpack("a", &command)?;
        }
        let (ns, commits, stop) = (cluster.client_ns.clone(), Arc::default(), Arc::default());
        let mut postgres = Self { bin, ns, commits, stop, client: None };
        let (bin, ns) = (postgres.bin.clone(), postgres.ns.clone());
        let (commits, stop) = (Arc::clone(&postgres.commits), Arc::clone(&postgres.stop));
        postgres.client = Some(thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                // What was committed without an answer is committed already.
                let n = commits.load(Ordering::Relaxed);
                let insert = format!("INSERT INTO orders VALUES ({n}) ON CONFLICT DO NOTHING");
                if psql(&ns, &bin, &insert).is_ok() {
                    commits.store(n + 1, Ordering::Relaxed);
                }
                // The machines have little processor time.
                thread::sleep(Duration::from_millis(500));
            }
        }));
        Ok(postgres)
    }

    /// Waits for another commit, and looks for all that were acknowledged. How many they are.
    ///
    /// # Errors
    /// It does not commit, or has lost a commit.
    pub fn check(&self) -> Result<u32> {
        let before = self.commits.load(Ordering::Relaxed);
        let (told, kept) = wait_for("PostgreSQL to commit", || {
            let told = self.commits.load(Ordering::Relaxed);
            if told <= before {
                return Err(format!("it stays at {told}"));
            }
            let count = format!("SELECT count(*) FROM orders WHERE n < {told}");
            psql(&self.ns, &self.bin, &count).map(|kept| (told, kept)).map_err(|e| format!("{e:#}"))
        })?;
        ensure!(kept == told.to_string(), "{told} commits were acknowledged, {kept} are there");
        Ok(told)
    }

    /// When the server was started, by its own account.
    ///
    /// # Errors
    /// It does not answer.
    pub fn started(&self) -> Result<String> {
        let ask = || psql(&self.ns, &self.bin, "SELECT pg_postmaster_start_time()");
        wait_for("PostgreSQL to answer", || ask().map_err(|e| format!("{e:#}")))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Its panic has been printed.
        let _ = self.client.take().map(JoinHandle::join);
    }
}

/// One statement on a connection of its own, which ends soon after its server.
fn psql(ns: &Netns, bin: &Path, statement: &str) -> Result<String> {
    let to = format!(
        "host={} user=postgres dbname=postgres sslmode=disable connect_timeout=10 \
         tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1 keepalives_count=3",
        Cluster::cluster_address()
    );
    let out = ns.command(bin.join("psql"))?.args(["-XAtq", "-c", statement, &to]).output()?;
    ensure!(out.status.success(), "psql: {}", String::from_utf8_lossy(&out.stderr).trim());
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

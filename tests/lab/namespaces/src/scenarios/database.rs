//! PostgreSQL on a file system of the kernel (ext4) on a disk that moves with it, nginx by its OCF agent and
//! Redis as a plain program, each under a client that asks all the time: a power cut of the owner, then a
//! move back. Every commit and every write that was acknowledged is there afterwards.
//!
//! The machine's kernel knows no SCSI disk, so the disk comes to it as a file: `qemu-storage-daemon` shows the
//! network block device of the group's disk by FUSE, in a mount namespace that ends with it.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::asker::{Asker, REDIS, ask_line, ask_redis, wait_online};
use super::stage::Stage;
use crate::netns::Netns;
use crate::network::Wire;
use crate::san::{Lun, San};

const GROUP: &str = "shop";
const HOST: u8 = 61;
const REDIS_PORT: u16 = 6380;
const WEB_PORT: u16 = 8081;
const VERSIONS: &str = "/usr/lib/postgresql";

/// Shows the disk as a file, until it is ended; what is mounted from it is seen here alone.
const FILE: &str = r#"#!/bin/sh
set -e
mkdir -p "$1/mount"
: > "$1/disk"
echo $$ > "$1/pid"
exec qemu-storage-daemon \
    --blockdev driver=nbd,node-name=disk,server.type=unix,server.path="$WOLFPACK_DISK_SHOP_DISK" \
    --export type=fuse,id=file,node-name=disk,mountpoint="$1/disk",writable=on
"#;

/// Mounts the file and runs the server. All processes are asked to end; the mount ends after the server.
///
/// The mount gets a namespace without the daemon. If a power cut left that as its last process, the daemon would
/// unmount as it exits, and wait for ever for its own answer to the last writes.
const SERVER: &str = r#"#!/bin/sh
set -e
dir=$1 bin=$2
until [ -s "$dir/disk" ]; do sleep 0.05; done
[ -n "$3" ] || exec unshare --mount --propagation private "$0" "$dir" "$bin" unshared
blkid "$dir/disk" > /dev/null || mkfs.ext4 -q -F "$dir/disk"
mount -o loop "$dir/disk" "$dir/mount"
as_postgres() { setpriv --reuid=postgres --regid=postgres --clear-groups "$@"; }
cd "$dir/mount"
if [ ! -e made ]; then
    rm -rf data && mkdir data && chown postgres data
    as_postgres "$bin/initdb" -D data -A trust --no-sync > /dev/null
    echo 'host all all all trust' >> data/pg_hba.conf
    echo 'CREATE TABLE orders (n int PRIMARY KEY);' |
        as_postgres "$bin/postgres" --single -D data postgres > /dev/null
    sync && touch made && sync
fi
trap : TERM
as_postgres "$bin/postgres" -D data -h '*' -k '' &
server=$!
wait $server || wait $server || true
cd / && umount "$dir/mount"
"#;

pub(super) fn run(stage: &mut Stage<'_>) -> Result<()> {
    let bin = find_postgres()?;
    for (file, package) in [
        (REDIS, "redis-tools"),
        ("/usr/sbin/nginx", "nginx"),
        ("/usr/lib/ocf/resource.d/heartbeat/nginx", "resource-agents"),
        ("/usr/bin/qemu-storage-daemon", "qemu-system-x86 and qemu-utils"),
        ("/dev/fuse", "a kernel with FUSE"),
    ] {
        ensure!(Path::new(file).exists(), "{file} is missing: install {package}");
    }
    make_group(stage, &bin)?;
    let owner = stage.lab.wait_online("a", GROUP)?;
    let clients = Clients::start(stage, bin)?;
    clients.wait_more()?;
    let other = stage.lab.other(&owner).name();
    let at = stage.lab.power_cut(&owner)?;
    stage.strike(&format!("power cut of node {owner}, where PostgreSQL, Redis and nginx run"), at);
    wait_online(stage, other, GROUP)?;
    clients.wait_more()?;
    stage.say(&format!("all three clients go on, with node {other}"));
    stage.lab.power_on(&owner)?;
    stage.lab.wait_members(&["a", "b"])?;
    stage.command(other, &["group", "move", GROUP, "--to", &owner])?;
    wait_online(stage, &owner, GROUP)?;
    clients.wait_more()?;
    let told = clients.check()?;
    stage.say(&told);
    Ok(())
}

/// The clients of the three servers.
struct Clients {
    ns: Netns,
    bin: PathBuf,
    all: [Asker; 3],
}

impl Clients {
    fn start(stage: &Stage<'_>, bin: PathBuf) -> Result<Self> {
        let ns = stage.lab.client_ns.clone();
        let ip = Wire::Public.address(HOST);
        let (from, with) = (ns.clone(), bin.clone());
        let commit = move |n| {
            // What was committed without an answer is committed already.
            let insert = format!("INSERT INTO orders VALUES ({n}) ON CONFLICT DO NOTHING");
            psql(&from, &with, &insert).is_ok()
        };
        let set = move |n| {
            ask_redis((ip, REDIS_PORT), &format!("SET order-{n} x")).is_ok_and(|a| a == "+OK")
        };
        let get = move |_| {
            let request = "GET / HTTP/1.0\r\n\r\n";
            ask_line((ip, WEB_PORT), request).is_ok_and(|a| a == "HTTP/1.1 200 OK")
        };
        let all = [
            Asker::start(&ns, "commits of PostgreSQL", commit)?,
            Asker::start(&ns, "writes to Redis", set)?,
            Asker::start(&ns, "pages of nginx", get)?,
        ];
        Ok(Self { ns, bin, all })
    }

    fn wait_more(&self) -> Result<()> {
        self.all.iter().try_for_each(Asker::wait_more)
    }

    /// Ends them, and looks whether everything that was acknowledged is there.
    fn check(self) -> Result<String> {
        let [commits, writes, pages] = self.all;
        let (commits, writes, pages) = (commits.stop()?, writes.stop()?, pages.stop()?);
        let count = format!("SELECT count(*) FROM orders WHERE n < {commits}");
        let kept = psql(&self.ns, &self.bin, &count)?;
        ensure!(
            kept == commits.to_string(),
            "{commits} commits were acknowledged, {kept} are there"
        );
        let at = (Wire::Public.address(HOST), REDIS_PORT);
        let asked = self.ns.thread("count", move || ask_redis(at, "DBSIZE"))?;
        let size = asked.join().map_err(|_| anyhow::anyhow!("the client panicked"))???;
        let kept: u32 = size.trim_start_matches(':').parse().context("DBSIZE")?;
        ensure!(kept >= writes, "{writes} writes to Redis were acknowledged, {kept} are there");
        Ok(format!(
            "all of {commits} acknowledged commits and {writes} writes are there; {pages} pages were read"
        ))
    }
}

/// One statement on a connection of its own, which ends soon after its server.
fn psql(ns: &Netns, bin: &Path, statement: &str) -> Result<String> {
    let to = format!(
        "host={} user=postgres dbname=postgres connect_timeout=2 tcp_user_timeout=2000 \
         keepalives_idle=1 keepalives_interval=1 keepalives_count=2",
        Wire::Public.address(HOST)
    );
    let out = ns.command(bin.join("psql"))?.args(["-XAtq", "-c", statement, &to]).output()?;
    ensure!(out.status.success(), "psql: {}", String::from_utf8_lossy(&out.stderr).trim());
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

fn find_postgres() -> Result<PathBuf> {
    let versions = std::fs::read_dir(VERSIONS).into_iter().flatten().filter_map(Result::ok);
    let mut found: Vec<PathBuf> = versions.map(|v| v.path().join("bin")).collect();
    found.retain(|bin| bin.join("postgres").exists() && bin.join("psql").exists());
    found.pop().with_context(|| format!("{VERSIONS} has no server: install postgresql"))
}

/// The group, with programs and configurations in the directory that both nodes see.
fn make_group(stage: &mut Stage<'_>, bin: &Path) -> Result<()> {
    let share = stage.lab.share();
    let at = |name: &str| share.join(name).display().to_string();
    for (name, text) in [("file", FILE), ("server", SERVER)] {
        let path = share.join(format!("shop-{name}"));
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    }
    let redis = share.join("shop-redis-server");
    symlink(REDIS, &redis)?;
    let text = format!(
        "port {REDIS_PORT}\nbind 0.0.0.0\nprotected-mode no\nappendonly yes\nappendfsync always\n\
         dir {}\nappenddirname shop-redis\n",
        share.display()
    );
    std::fs::write(share.join("shop-redis.conf"), text)?;
    let text = format!(
        "pid {0};\nerror_log {1};\nevents {{}}\nhttp {{ access_log off; server {{ listen {WEB_PORT}; \
         location / {{ return 200 \"shop\\n\"; }} }} }}\n",
        at("nginx.pid"),
        at("nginx.log"),
    );
    std::fs::write(share.join("nginx.conf"), text)?;
    stage.command("a", &["group", "create", GROUP, "--preferred", "a,b"])?;
    let mut create = |name: &str, kind: &str, on: &[&str], set: &[(&str, String)]| {
        let mut args = vec!["resource", "create", name, "--group", GROUP, "--type", kind];
        args.extend(on.iter().flat_map(|on| ["--depends-on", on]));
        let set: Vec<String> = set.iter().map(|(name, value)| format!("{name}={value}")).collect();
        args.extend(set.iter().flat_map(|set| ["--set", set]));
        stage.command("a", &args).map(drop)
    };
    let address = format!("{}/24", Wire::Public.address(HOST));
    create(
        "shop-address",
        "ip-address",
        &[],
        &[("address", address), ("network", "public".into())],
    )?;
    create("shop-disk", "physical-disk", &[], &[("disk", San::url(Lun::Spare))])?;
    let dir = at("shop-place");
    let file = format!("/usr/bin/unshare --mount --propagation private {} {dir}", at("shop-file"));
    create("shop-file", "generic-application", &["shop-disk"], &[("command", file)])?;
    let server = format!(
        "/bin/sh -c 'exec nsenter --mount --target $(cat {dir}/pid) {} {dir} {}'",
        at("shop-server"),
        bin.display()
    );
    let on = ["shop-file", "shop-address"];
    let patience = ("stop_timeout_ms", "20000".to_owned());
    create("postgres", "generic-application", &on, &[("command", server), patience])?;
    let command = format!("{} {}", redis.display(), at("shop-redis.conf"));
    create("redis", "generic-application", &["shop-address"], &[("command", command)])?;
    let status = format!("http://{}:{WEB_PORT}/", Wire::Public.address(HOST));
    let set = [("configfile", at("nginx.conf")), ("status10url", status)];
    create("nginx", "ocf:heartbeat:nginx", &["shop-address"], &set)?;
    stage.command("a", &["group", "online", GROUP]).map(drop)
}

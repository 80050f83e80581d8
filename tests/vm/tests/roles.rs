//! Takes every shipped role through `role create`, a planned move and a power cut, under its real client.
//!
//! The table is `tests/vm/roles/`, with these shell functions for each role. `$ip` is its address.
//!
//! | function | where | does |
//! |---|---|---|
//! | `everywhere` | both nodes | what a user has done on each, if anything |
//! | `before` | node a | gives the application its configuration, and the number 0 as data |
//! | `options` | node a | prints options of `role create` |
//! | `put N` | client | stores a number, and succeeds if that was acknowledged |
//! | `get N` | client | prints the stored numbers, of which N were acknowledged |
//!
//! A file that begins with `# like NAME` has the functions of that role, and replaces some.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_lab::binaries::Binaries;
use wolfpack_vmlab::cluster::{PATIENCE, wait_for};
use wolfpack_vmlab::mirror::{says, volume_groups};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, roles};
use xtask::step::root;

/// Names the roles to play, separated by commas.
const ROLES_VARIABLE: &str = "WOLFPACK_VM_ROLES";
/// So many roles share a cluster. Six are too many for an emulated processor.
const TOGETHER: usize = 2;
/// The time between two requests of a client.
const PAUSE: Duration = Duration::from_secs(1);
/// Clients run from the machines' image, but at the host's speed.
const CLIENT: &str = r#"mount -o ro,loop,noload "$1" "$2/root"; mount --bind "$2/tmp" "$2/root/tmp"
mount --rbind /dev "$2/root/dev"; mount -t proc proc "$2/root/proc"; mount -t tmpfs run "$2/root/run"
exec timeout -s KILL 90 chroot "$2/root" env -i PATH=/usr/sbin:/usr/bin sh -ec "$3""#;

struct Role {
    name: String,
    functions: String,
    acknowledged: u32,
    last_acknowledged: Instant,
    /// The longest time between two acknowledgements since [`Role::begin_measuring`].
    outage: Duration,
}

impl Role {
    fn on(&self, cluster: &Cluster, node: &str, command: &str) -> Result<String> {
        let script = format!("set -e\n{}\n{command}", self.functions);
        cluster.lab.machine(node).start(&script)?.wait(3 * PATIENCE)?.ok()
    }

    fn client(&self, cluster: &Cluster, command: &str) -> Result<String, String> {
        let mut shell = cluster.client_ns.command("unshare").map_err(|e| e.to_string())?;
        shell.args(["-m", "sh", "-ec", CLIENT, "client"]).arg(cluster.lab.image().root());
        shell.arg(client_directory(cluster)).arg(format!("{}\n{command}", self.functions));
        let out = shell.output().map_err(|e| e.to_string())?;
        let [said, errors] =
            [out.stdout, out.stderr].map(|b| String::from_utf8_lossy(&b).into_owned());
        if out.status.success() { Ok(said) } else { Err(said + &errors) }
    }

    fn put(&mut self, cluster: &Cluster) -> Result<(), String> {
        self.client(cluster, &format!("put {}", self.acknowledged + 1))?;
        self.acknowledged += 1;
        self.outage = self.outage.max(self.last_acknowledged.elapsed());
        self.last_acknowledged = Instant::now();
        Ok(())
    }

    fn begin_measuring(&mut self) {
        (self.last_acknowledged, self.outage) = (Instant::now(), Duration::ZERO);
    }

    fn has_all(&mut self, cluster: &Cluster) -> Result<()> {
        wait_for("an acknowledgement", || self.put(cluster))?;
        // Mail arrives some time after it is accepted.
        wait_for("all that was acknowledged", || {
            let stored = self.client(cluster, &format!("get {}", self.acknowledged))?;
            let lost = (0..=self.acknowledged).find(|n| stored.lines().all(|l| l != n.to_string()));
            lost.map_or(Ok(()), |n| Err(format!("{n} is not among: {stored}")))
        })
    }

    fn create_and_move(&mut self, cluster: &Cluster) -> Result<()> {
        let name = self.name.clone();
        self.on(cluster, "b", "everywhere")?;
        let create =
            format!("eval wolfpack role create {name} {name} --address $ip/24 \"$(options)\"");
        println!("{}", self.on(cluster, "a", &format!("everywhere; before; {create}"))?);
        self.has_all(cluster)?;
        if cluster.status("a")?.mirrors.iter().any(|mirror| mirror.name == name) {
            says(cluster, "a", &format!("database get Mirrors/{name} Standing"), "both")?;
        }
        // The checks of all roles together would take the whole emulated processor.
        for r in cluster
            .status("a")?
            .resources
            .iter()
            .filter(|r| r.group == name && r.properties.contains_key("check"))
        {
            cluster.wolfpack("a", &format!("resource set {} --looks-alive-ms 300000", r.name))?;
        }
        self.begin_measuring();
        let moving = cluster
            .lab
            .machine("a")
            .start(&format!("wolfpack group move {name} --to b --wait=600"))?;
        loop {
            // It fails during the move.
            let _ = self.put(cluster);
            std::thread::sleep(PAUSE);
            if let Some(moved) = moving.poll()? {
                moved.ok()?;
                break;
            }
        }
        self.has_all(cluster)?;
        wait_for("a good standby", || {
            let groups = cluster.status("a").map_err(|e| e.to_string())?.groups;
            let mut instances =
                groups.iter().filter(|g| g.name.starts_with(&name)).flat_map(|g| &g.instances);
            instances
                .find(|i| i.replica.is_some_and(|r| !r.good))
                .map_or(Ok(()), |i| Err(format!("{i:?}")))
        })
    }
}

fn functions_of(role: &str) -> Result<String> {
    let own = fs::read_to_string(root().join(format!("tests/vm/roles/{role}.sh")))?;
    let like = own.lines().next().and_then(|line| line.strip_prefix("# like "));
    Ok(like.map(functions_of).transpose()?.unwrap_or_default() + &own)
}

fn client_directory(cluster: &Cluster) -> PathBuf {
    cluster.lab.dir().join("client")
}

/// Installs what the package has for roles.
fn install(cluster: &Cluster, names: &[&str]) -> Result<()> {
    let lab = &cluster.lab;
    for program in ["wolfpack-jobs", "wolfpack-probe", "wolfpack-replica"] {
        let shared = lab.share(&Binaries::find()?.directory().join(program))?;
        lab.install_link(&format!("/usr/sbin/{program}"), &shared)?;
    }
    lab.install_link(
        "/usr/lib/systemd/system/wolfpackd.service.wants/wolfpack-jobs.service",
        "../wolfpack-jobs.service",
    )?;
    ["root", "tmp"]
        .iter()
        .try_for_each(|dir| fs::create_dir_all(client_directory(cluster).join(dir)))?;
    for name in names {
        let text = fs::read_to_string(root().join(format!("roles/{name}.toml")))?;
        lab.install(&format!("/usr/share/wolfpack/roles/{name}.toml"), &text)?;
    }
    Ok(())
}

#[test]
fn every_role_keeps_what_it_has_acknowledged() -> Result<()> {
    let files = fs::read_dir(root().join("roles"))?.flatten();
    let mut all: Vec<_> =
        files.map(|f| f.file_name().to_string_lossy().replace(".toml", "")).collect();
    // It has a scenario of its own.
    all.retain(|name| name != "virtual-machine");
    // Two roles of one application cannot share a cluster.
    all.sort_by_key(|name| (name.contains('-'), name.clone()));
    let names = std::env::var(ROLES_VARIABLE).unwrap_or_else(|_| all.join(","));
    let outcomes: Vec<_> =
        names.split(',').collect::<Vec<_>>().chunks(TOGETHER).map(play).collect();
    outcomes.into_iter().collect()
}

fn play(names: &[&str]) -> Result<()> {
    with_cluster(&format!("roles-{}", names[0]), roles::options(), |cluster| {
        install(cluster, names)?;
        cluster.make_empty()?;
        volume_groups(cluster)?;
        let (began, mut roles, mut failed) = (Instant::now(), Vec::new(), Vec::new());
        // A run is long, so one role that fails does not end it.
        let mut passes = |role: &Role, what: &str, outcome: Result<()>| {
            let verdict =
                outcome.as_ref().map_or_else(|e| format!("FAILED: {e:#}"), |()| "good".into());
            println!(
                "{:.0?} {}, {what}: {} acknowledged, outage {:.0?}, {verdict}",
                began.elapsed(),
                role.name,
                role.acknowledged,
                role.outage
            );
            outcome.map_err(|_| failed.push(role.name.clone())).is_ok()
        };
        for (&name, host) in names.iter().zip(60..) {
            let table = functions_of(name)?;
            let functions = format!("ip=10.77.0.{host}\neverywhere() {{ :; }}\n{table}");
            let mut role = Role {
                name: name.into(),
                functions,
                acknowledged: 0,
                last_acknowledged: began,
                outage: Duration::ZERO,
            };
            let outcome = role.create_and_move(cluster);
            roles.extend(passes(&role, "move", outcome).then_some(role));
        }
        // All write until just before the cut, so that what is not flushed is lost.
        let (until, shared) = (Instant::now() + Duration::from_secs(10), &*cluster);
        std::thread::scope(|scope| {
            for role in &mut roles {
                scope.spawn(move || {
                    while role.put(shared).is_ok() && Instant::now() < until {
                        std::thread::sleep(PAUSE);
                    }
                });
            }
        });
        cluster.lab.machine_mut("b").power_cut()?;
        let shared = &*cluster;
        let outcomes: Vec<_> = std::thread::scope(|scope| {
            roles.iter_mut().for_each(Role::begin_measuring);
            let clients: Vec<_> =
                roles.iter_mut().map(|role| scope.spawn(|| role.has_all(shared))).collect();
            clients
                .into_iter()
                .map(|client| client.join().expect("the client has panicked"))
                .collect()
        });
        for (role, outcome) in roles.iter().zip(outcomes) {
            passes(role, "power cut", outcome);
        }
        ensure!(failed.is_empty(), "these roles have failed: {failed:?}");
        Ok(())
    })
}

//! Agents of Debian's package `resource-agents` are judged twice: by `ocf-tester`, the package's own program,
//! and by a real resource monitor. The verdicts must be the same.
//!
//! Agents of applications that are not installed, or that this kernel cannot run, are only asked whether
//! their parameters hold, and that is said.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use wolfpack_types::resource_type::Origin;

use crate::lab::{self, Lab, Service, spec};

const AGENTS: &str = "/usr/lib/ocf/resource.d/heartbeat";
const TESTER: &str = "/usr/sbin/ocf-tester";

type Parameters = Vec<(&'static str, String)>;

/// What each application needs, below the lab's directory.
fn prepare(dir: &Path) -> Vec<(&'static str, Parameters)> {
    let at = |name: &str| dir.join(name).display().to_string();
    for name in ["mount", "export"] {
        fs::create_dir(dir.join(name)).unwrap();
    }
    std::os::unix::fs::symlink("/usr/bin/redis-check-rdb", dir.join("redis-server")).unwrap();
    let redis = format!("port 6398\nbind 10.77.0.1\nprotected-mode no\ndir {}\n", dir.display());
    fs::write(dir.join("redis.conf"), redis).unwrap();
    let nginx = format!(
        "pid {};\nerror_log {};\nevents {{}}\nhttp {{ access_log off; server {{ listen 8098; \
         location / {{ return 200 ok; }} }} }}\n",
        at("nginx.pid"),
        at("nginx.log")
    );
    fs::write(dir.join("nginx.conf"), nginx).unwrap();
    fs::File::create(dir.join("image")).unwrap().set_len(16 << 20).unwrap();
    run("mkfs.ext4", &["-q", &at("image")]);
    let mut all = vec![
        ("Dummy", vec![("state", at("state"))]),
        (
            "Delay",
            ["startdelay", "stopdelay", "mondelay"].map(|name| (name, "0".to_owned())).to_vec(),
        ),
        (
            "IPaddr2",
            vec![("ip", "10.77.0.8".into()), ("cidr_netmask", "24".into()), ("nic", "v0".into())],
        ),
        (
            "Filesystem",
            vec![
                ("device", at("image")),
                ("directory", at("mount")),
                ("fstype", "ext4".into()),
                ("options", "loop".into()),
            ],
        ),
        (
            "redis",
            vec![
                ("bin", at("redis-server")),
                ("config", at("redis.conf")),
                ("rundir", at("redis")),
                ("user", "root".into()),
            ],
        ),
        (
            "nginx",
            vec![
                ("configfile", at("nginx.conf")),
                ("status10url", "http://10.77.0.1:8098/".into()),
            ],
        ),
        (
            "exportfs",
            vec![
                ("clientspec", "10.77.0.2".into()),
                ("directory", at("export")),
                ("fsid", "7".into()),
                ("options", "rw".into()),
            ],
        ),
    ];
    all.extend(postgres(dir).map(|parameters| ("pgsql", parameters)));
    all.extend(apache(dir).map(|parameters| ("apache", parameters)));
    all.extend(mariadb(dir).map(|parameters| ("mysql", parameters)));
    all
}

/// A server of its own, with the page that the agent reads.
fn apache(dir: &Path) -> Option<Parameters> {
    const PROGRAM: &str = "/usr/sbin/apache2";
    if !lab::is_installed(PROGRAM, "apache2-bin") {
        return None;
    }
    let modules: String = ["mpm_event", "authz_core", "status"]
        .map(|m| format!("LoadModule {m}_module /usr/lib/apache2/modules/mod_{m}.so\n"))
        .concat();
    let home = dir.display();
    let conf = dir.join("apache.conf");
    let text = format!(
        "{modules}ServerRoot {home}\nServerName lab\nUser nobody\nGroup nogroup\nListen 8097\nPidFile {home}/apache.pid\n\
         ErrorLog {home}/apache.log\n<Location /server-status>\nSetHandler server-status\n</Location>\n"
    );
    fs::write(&conf, text).unwrap();
    Some(vec![
        ("httpd", PROGRAM.into()),
        ("configfile", conf.display().to_string()),
        ("statusurl", "http://10.77.0.1:8097/server-status".into()),
    ])
}

/// A database of its own.
fn mariadb(dir: &Path) -> Option<Parameters> {
    const PROGRAM: &str = "/usr/sbin/mariadbd";
    if !lab::is_installed(PROGRAM, "mariadb-server-core") {
        return None;
    }
    let (user, group) = ("nobody", "nogroup");
    let home = dir.join("mariadb");
    run("install", &["-d", "-o", user, "-g", group, &home.display().to_string()]);
    let at = |name: &str| home.join(name).display().to_string();
    // A server that starts deletes all temporary tables in its `tmpdir`, also those of other servers.
    fs::write(at("my.cnf"), format!("[mysqld]\nskip-networking\ntmpdir={}\n", home.display()))
        .unwrap();
    let config = format!("--defaults-file={}", at("my.cnf"));
    let data = format!("--datadir={}", at("data"));
    run("mariadb-install-db", &[&config, "--skip-test-db", "--user=nobody", &data]);
    Some(vec![
        ("binary", PROGRAM.into()),
        ("client_binary", "/usr/bin/mariadb".into()),
        ("config", at("my.cnf")),
        ("datadir", at("data")),
        ("user", user.into()),
        ("group", group.into()),
        ("log", at("log")),
        ("pid", at("pid")),
        ("socket", at("socket")),
    ])
}

/// A database of its own; none where the server is not installed.
fn postgres(dir: &Path) -> Option<Parameters> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let programs: Vec<PathBuf> = versions.map(|v| v.path().join("bin")).collect();
    let Some(bin) = programs.into_iter().find(|bin| bin.join("initdb").exists()) else {
        wolfpack_skip::skip("pgsql: the package postgresql is missing");
        return None;
    };
    let home = dir.join("postgres");
    let text = |path: PathBuf| path.display().to_string();
    let data = text(home.join("data"));
    run("install", &["-d", "-o", "postgres", &text(home.clone())]);
    let own = ["--reuid=postgres", "--regid=postgres", "--clear-groups"];
    run(
        "setpriv",
        &[&own[..], &[&text(bin.join("initdb")), "-D", &data, "-A", "trust", "--no-sync"]].concat(),
    );
    let conf = home.join("data/postgresql.conf");
    let mut conf = fs::OpenOptions::new().append(true).open(conf).unwrap();
    writeln!(conf, "unix_socket_directories = '{}'\nlisten_addresses = ''", home.display())
        .unwrap();
    Some(vec![
        ("pgctl", text(bin.join("pg_ctl"))),
        ("psql", text(bin.join("psql"))),
        ("pgdata", data),
        ("socketdir", text(home)),
    ])
}

fn run(program: &str, arguments: &[&str]) {
    let out = Command::new(program).args(arguments).output().unwrap();
    assert!(out.status.success(), "{program}: {}", String::from_utf8_lossy(&out.stderr));
}

/// What the cluster does not call, and agents that do not know it answer in ways that the tester dislikes: it
/// ends there, and leaves running what runs.
const NOT_CALLED: [&str; 3] = ["promot", "demot", "notify"];

/// The server that this agent starts keeps a pipe of `ocf-tester` open, which waits for its end for ever.
const HANGS_THE_TESTER: &str = "mysql";

/// What `ocf-tester` complains of.
fn complaints(lab: &Lab, agent: &str, parameters: &Parameters) -> Vec<String> {
    if agent == HANGS_THE_TESTER {
        eprintln!("ONLY THE MONITOR JUDGES: {agent}");
        return Vec::new();
    }
    let mut command = lab.beside(TESTER);
    // The usual place in /run exists only where systemd has made it.
    command.env("HA_RSCTMP", lab.dir.path()).args(["-n", "tested"]);
    for (name, value) in parameters {
        command.arg("-o").arg(format!("{name}={value}"));
    }
    // Not by a pipe: an application that the tester leaves running would keep it open.
    let path = lab.dir.path().join(format!("tester-{agent}"));
    let file = fs::File::create(&path).unwrap();
    command.arg(format!("{AGENTS}/{agent}")).stdin(Stdio::null());
    command.stderr(file.try_clone().unwrap()).stdout(file).status().unwrap();
    let said = fs::read_to_string(&path).unwrap();
    assert!(said.contains("Beginning tests"), "{said}");
    let complaint = |line: &&str| {
        let line = line.to_lowercase();
        line.starts_with("* rc=") && !NOT_CALLED.iter().any(|action| line.contains(action))
    };
    said.lines().filter(complaint).map(str::to_owned).collect()
}

#[test]
#[ignore = "extended: needs the servers of many agents"]
fn the_monitor_judges_agents_as_ocf_tester_does() {
    for (file, package) in [
        (TESTER, "resource-agents"),
        ("/usr/bin/xmllint", "libxml2-utils"),
        ("/usr/bin/redis-check-rdb", "redis-tools"),
    ] {
        if !lab::is_installed(file, package) {
            return;
        }
    }
    if !lab::can_run() {
        return;
    }
    let lab = Lab::new();
    let service = Service::with_lease(&lab, 1);
    let monitor = service.start_monitor(1);
    let mut ran = Vec::new();
    let cases = prepare(lab.dir.path());
    // The tester mostly sleeps.
    let theirs: Vec<Vec<String>> = std::thread::scope(|scope| {
        let lab = &lab;
        let asked: Vec<_> = cases
            .iter()
            .map(|(agent, parameters)| scope.spawn(move || complaints(lab, agent, parameters)))
            .collect();
        asked.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    for (n, ((agent, parameters), complaints)) in (1..).zip(cases.into_iter().zip(theirs)) {
        let borrowed: Vec<(&str, &str)> =
            parameters.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let kind = format!("ocf:heartbeat:{agent}");
        let mut spec = spec(n, &kind, &borrowed);
        spec.origin = Origin::Agent { agent: format!("heartbeat/{agent}"), version: String::new() };
        // What the tester has left running is ended first, as what runs at boot is.
        let ours = monitor.online(&spec).and_then(|()| monitor.offline(&spec));
        assert_eq!(ours.is_ok(), complaints.is_empty(), "{agent}: {ours:?}, but {complaints:?}");
        match ours {
            Ok(()) => ran.push(agent),
            Err(why) => wolfpack_skip::skip(format!("{agent}: {why}")),
        }
    }
    eprintln!("ran, with the same verdict: {}", ran.join(", "));
    assert!(
        ["Dummy", "Delay", "IPaddr2", "redis"].iter().all(|must| ran.contains(must)),
        "{ran:?}"
    );
}

/// Not installed here, or not for this kernel: the agents' own `validate-all` and what is made of it.
#[test]
fn parameters_are_judged_as_the_agents_do() {
    if !lab::has_agents() {
        return;
    }
    for (agent, name, value) in [
        ("mariadb", "datadir", "/var/lib/mysql"),
        ("nfsserver", "nfs_shared_infodir", "/tmp"),
        ("VirtualDomain", "config", "/no/such/machine.xml"),
    ] {
        let mut theirs = Command::new(format!("{AGENTS}/{agent}"));
        theirs
            .arg("validate-all")
            .env("OCF_ROOT", "/usr/lib/ocf")
            .env(format!("OCF_RESKEY_{name}"), value);
        theirs.env("OCF_RESOURCE_INSTANCE", "tested");
        let theirs = theirs.output().unwrap().status.code();
        let mut ours = Command::new(env!("CARGO_BIN_EXE_wolfpack-resmon"));
        ours.args(["--validate", &format!("ocf:heartbeat:{agent}")]);
        let mut ours = ours.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        write!(ours.stdin.take().unwrap(), "{{\"{name}\": \"{value}\"}}").unwrap();
        let ours = ours.wait_with_output().unwrap();
        let why = String::from_utf8_lossy(&ours.stderr);
        assert_eq!(
            ours.status.code() == Some(0),
            theirs == Some(0),
            "{agent}: {theirs:?}, but {why}"
        );
        eprintln!("ONLY ITS PARAMETERS WERE JUDGED: {agent}: {theirs:?} {}", why.trim());
    }
}

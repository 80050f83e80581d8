//! The scripts inside the shipped role files: their lints, and what they make of programs that shell
//! functions stand in for. The labs run them with the real programs.

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use toml::Table;

/// What every script has besides the role's parameters.
const GIVEN: &str = "name group address host subnet source";
const GIVEN_TO_GUESTS: &str = "guest image image_format device storage";

fn roles() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../roles")
}

fn read(path: &Path) -> Table {
    fs::read_to_string(path).unwrap().parse().unwrap()
}

fn with_common(role: &Table, script: &str) -> String {
    let common = role.get("script").and_then(|scripts| scripts.get("common")?.as_str());
    [common.unwrap_or_default(), script].concat()
}

/// Runs a script after `scene`, in an empty directory. Returns its output on one line, or its refusal.
fn run(role: &str, script: &str, scene: &str) -> Result<String, String> {
    let (role, dir) = (read(&roles().join(format!("{role}.toml"))), tempfile::tempdir().unwrap());
    let script = with_common(&role, role["script"][script].as_str().unwrap());
    let text = format!("fail() {{ echo \"$1\" >&2; exit 1; }}\n{scene}\n{script}");
    let mut shell = Command::new("sh");
    shell.env_clear().env("PATH", "/usr/sbin:/usr/bin").current_dir(&dir);
    let done = shell.args(["-ec", &text]).output().unwrap();
    let line = |bytes| String::from_utf8(bytes).unwrap().trim().replace('\n', " ");
    if done.status.success() { Ok(line(done.stdout)) } else { Err(line(done.stderr)) }
}

fn has(program: &str) -> bool {
    let answer = Command::new(program).arg("--version").output();
    answer.inspect_err(|e| wolfpack_skip::skip(format!("this needs {program}: {e}"))).is_ok()
}

#[test]
#[ignore = "extended: needs ShellCheck"]
fn shellcheck_finds_nothing() {
    if !has("shellcheck") {
        return;
    }
    let (dir, mut shellcheck) = (tempfile::tempdir().unwrap(), Command::new("shellcheck"));
    for path in roles().read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let role = read(&path);
        let table = |key| role.get(key).into_iter().flat_map(|value| value.as_table().unwrap());
        let mut given: Vec<&str> = table("parameter").map(|(name, _)| &**name).collect();
        given.extend(role.get("guest").map(|_| GIVEN_TO_GUESTS));
        let of_cases = table("when").filter_map(|(_, case)| case.get("script")?.as_table());
        for (number, (name, script)) in table("script").chain(of_cases.flatten()).enumerate() {
            let file = format!("{}.{number}.{name}", path.file_stem().unwrap().display());
            let mut given = given.join(" ");
            let script = match &**name {
                "common" => continue,
                "verify" | "detect" | "inspect" | "doors" => {
                    with_common(&role, script.as_str().unwrap())
                }
                _ => script.as_str().unwrap().into(),
            };
            if name == "reconfigure" {
                given += &format!(" {GIVEN} {given}").replace(' ', " former_");
            }
            let given: String = format!("{GIVEN} {given}")
                .split_whitespace()
                .flat_map(|n| [n, "=\"$1\" "])
                .collect();
            fs::write(dir.path().join(&file), format!("set -e; export {given}\n{script}")).unwrap();
            shellcheck.arg(file);
        }
    }
    let done = shellcheck.args(["--shell=dash", "-Sinfo"]).current_dir(&dir).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
}

/// `instances` are separated by commas.
fn postgresql(role: &str, versions: &str, instances: &str, set: &str) -> String {
    let scene = format!(
        "packages() {{ printf 'installed postgresql-%s\\n' common {versions}; }}
         alias dpkg-query=packages
         pg_lsclusters() {{ printf '{instances}' | tr , '\\n'; }}
         {set}"
    );
    run(role, "detect", &scene).unwrap_or_else(|why| format!("refused: {why}"))
}

#[test]
fn postgresql_is_the_only_instance_that_fits_or_that_of_the_defaults() {
    let (two, three) = ("17 a 1,17 b 2", "15 main 5432,17 main 2,17 b 3");
    for (versions, instances, set, said) in [
        ("17", "17 shop 5433", "", "version=17 instance=shop port=5433"),
        ("17", "15 main 1 binaries_missing,17 main 2", "", "version=17 instance=main port=2"),
        ("15 17", three, "", "version=15 instance=main port=5432"),
        ("15 17", "15 main 5433,17 main 5432", "", "several instances"),
        ("15 17", three, "version=17 port=2", "version=17 instance=main port=2"),
        ("15 17", three, "instance=b", "version=17 instance=b port=3"),
        ("17", two, "", "several instances: add --set version=17 --set instance=a, or --set"),
        ("17", two, "version=16", "no such instance: use --set version=17 --set instance=a"),
        ("17", "", "", "no instance: run 'pg_createcluster 17 main'"),
        ("", "", "", "'apt install postgresql'"),
    ] {
        for role in ["postgresql", "postgresql-replicated"] {
            let found = postgresql(role, versions, instances, set);
            assert!(found.contains(said), "{role}, {instances}, {set}: {found}");
        }
    }
}

#[test]
fn postgresqls_rules_for_other_machines_are_found_in_included_files() {
    let files = r"mkdir more; printf 'host all all ::1/128 trust\ninclude_dir more\ninclude gone' > hba
        printf 'host\tall app  10.0.0.0/8 trust # for a test\r\n' > more/a.conf
        echo 'host all,replication wolfpack all reject' > more/b.conf";
    for role in ["postgresql", "postgresql-replicated"] {
        let common = with_common(&read(&roles().join(format!("{role}.toml"))), "");
        let found = run(role, "common", &format!("{files}\n{common}\nrules ./hba; exit"));
        assert_eq!(found.unwrap(), "host all app 10.0.0.0/8 trust");
    }
}

#[test]
fn postgresql_on_a_disk_that_is_kept_needs_no_instance_on_the_node() {
    for (versions, instances, said) in [
        ("15 17", "17 main 2", ""),
        ("17", "", "version=17"),
        ("17", "17 shop 2", "version=17 instance=shop port=2"),
    ] {
        assert_eq!(postgresql("postgresql", versions, instances, "WOLFPACK_EXISTING=keep"), said);
    }
}

#[test]
fn mariadb_has_its_data_where_the_server_says() {
    for role in ["mariadb", "mariadb-replicated"] {
        for (options, said) in [("", "/var/lib/mariadb"), ("--datadir=/srv/db/", "/srv/db")] {
            let scene = format!(
                "my_print_defaults() {{ echo {options}; }}
                 mariadbd() {{ echo 'datadir     /var/lib/mariadb/'; }}"
            );
            let found = run(role, "detect", &scene).unwrap();
            assert_eq!(found.split(' ').next(), Some(&*format!("datadir={said}")));
        }
    }
}

#[test]
fn a_server_on_a_disk_listens_where_it_did_and_at_the_groups_address() {
    let postgresql = "packages() { echo installed postgresql-17; }; alias dpkg-query=packages
        pg_lsclusters() { echo 17 main 5432; }; setpriv() { echo \"$had\"; }";
    let mariadb = "my_print_defaults() { printf '%s\\n' --datadir=/db \"--bind_address=$had\"; }
        mariadbd() { echo 'mariadbd  Ver 11.8.2-MariaDB'; }";
    let redis = "grep() { echo \"bind $had\"; }";
    for (role, scene, had, listen) in [
        ("postgresql", postgresql, "localhost, 10.1.0.1", Some("localhost,10.1.0.1,10.0.0.5")),
        ("postgresql", postgresql, "", Some("10.0.0.5")),
        ("postgresql", postgresql, "*", None),
        ("mariadb", mariadb, "127.0.0.1,10.1.0.1", Some("127.0.0.1,10.0.0.5")),
        ("mariadb", mariadb, "0.0.0.0", None),
        ("redis", redis, "127.0.0.1 -::1 10.1.0.1", Some("127.0.0.1 -::1 -10.1.0.1 10.0.0.5")),
        ("redis", redis, "* -::*", None),
    ] {
        let scene = format!("had='{had}' address=10.0.0.5 subnet=10.0.0.0/24\n{scene}");
        let found = run(role, "detect", &scene).unwrap();
        assert_eq!(found.split_once("listen=").map(|(_, value)| value), listen, "{role}");
    }
}

#[test]
fn mariadb_listens_for_its_group_if_it_can_and_the_group_has_an_address() {
    for (version, subnet, listen) in [
        ("10.11.6", "10.0.0.0/24", "group"),
        ("11.8.2", "10.0.0.0/24", "group"),
        ("10.6.22", "10.0.0.0/24", "all"),
        ("11.8.2", "", "all"),
    ] {
        let scene = format!(
            "subnet={subnet}; my_print_defaults() {{ echo --datadir=/db; }}
             mariadbd() {{ echo 'mariadbd  Ver {version}-MariaDB'; }}"
        );
        let found = run("mariadb-replicated", "detect", &scene);
        assert_eq!(found, Ok(format!("datadir=/db listen={listen}")));
    }
}

#[test]
fn mailboxes_must_move_with_either_dovecot() {
    for (settings, moves) in [
        ("v=2.3.19 mail_location=maildir:/var/mail/%u", true),
        ("v=2.3.19 mail_location='mbox:~/mail:INBOX=/var/mail/%u'", false),
        ("v=2.4.1 mail_path=/var/mail/%{user} mail_inbox_path=.", true),
        ("v=2.4.1 mail_path=%{home}/mail mail_inbox_path=/var/mail/%{user}", false),
        ("v=2.4.1 mail_path=/var/mail/%{user} mail_inbox_path=/srv/%{user}", false),
    ] {
        let scene = format!(
            "mailboxes=/var/mail {settings}
             postconf() {{ :; }}; dovecot() {{ echo $v; }}; doveconf() {{ eval echo \\$$2; }}"
        );
        assert_eq!(run("mail", "verify", &scene).is_ok(), moves, "{settings}");
    }
}

#[test]
fn dovecot_names_its_own_mistakes() {
    let scene = "doveconf() { echo 'Fatal: line 3' >&2; return 89; }";
    assert_eq!(run("mail", "verify", scene), Err("Fatal: line 3".into()));
}

#[test]
#[ignore = "extended: needs Samba"]
fn samba_gets_a_share_only_if_it_has_none_and_its_users_are_named() {
    if !has("testparm") {
        return;
    }
    for (more, gets_one) in [
        ("", true),
        ("add '[payroll]' 'path = /srv/samba/payroll'", false),
        ("add '[homes]' 'path = /srv/samba/%S'", false),
        ("add '[print$]' 'path = /srv/samba/drivers'", false),
        ("home=/srv/samba/boss", false),
        ("add 'include = /etc/samba/%U.conf'", false),
        ("add 'config file = /etc/samba/%m.conf'", false),
        ("net() { echo payroll; }", false),
        ("touch usershares/payroll", false),
    ] {
        let scene = format!(
            r#"name=files directory=/srv/samba home=/home/boss
            mkdir -p etc/samba usershares
            add() {{ printf '%s\n' "$@" >> etc/samba/smb.conf; }}
            add '[homes]' 'valid users = %S' '[printers]' 'path = /var/tmp' 'printable = yes'
            add '[print$]' 'path = /var/lib/samba/printers' '[global]' 'server role = standalone' "usershare path = $PWD/usershares"
            testparm() {{ command testparm "$@" etc/samba/smb.conf; }}
            getent() {{ echo "boss:x:1000:1000::$home:"; }}
            net() {{ :; }}
            smbd() {{ echo "   CONFIGFILE: $PWD/etc/samba/smb.conf"; }}
            {more}"#
        );
        let verify = |clients: &str| run("samba", "verify", &format!("{scene}\nclients={clients}"));
        assert_eq!(verify("anna").is_ok(), gets_one, "{more}");
        assert!(verify("").is_err_and(|why| why.contains("no share")) == gets_one, "{more}");
    }
}

#[test]
fn an_edit_as_the_owner_follows_no_link_to_a_file_of_root() {
    if !nix::unistd::geteuid().is_root() {
        return wolfpack_skip::skip("this needs root");
    }
    let story = r#"
        chmod 755 .; mkdir -m 755 app root; echo kept | tee root/file > app/of-root; chown daemon: app
        ln -s ../root/file app/file; ln -s ../root app/directory
        (cd app; echo new | append_as_owner file; [ ! -L file ]; [ -L file.before-wolfpack ])
        (cd root; ln -s file link; echo new | append_as_owner link)
        (cd app/directory; if echo new | append_as_owner file; then exit 1; fi)
        [ "$(cat root/file)" = kept ]
        (cd app; echo new | append_as_owner of-root; [ "$(tail -n 1 of-root)" = new ])
        (cd root; echo new | append_as_owner file; [ "$(stat -c %u file)" = 0 ])
    "#;
    let dir = tempfile::tempdir().unwrap();
    let script = [include_str!("../src/scripts/owner.sh"), story].concat();
    let done = Command::new("sh").args(["-ec", &script]).current_dir(&dir).output().unwrap();
    assert!(done.status.success(), "{done:?}");
}

#[test]
fn dockers_volumes_are_given_back_whole_after_a_power_cut() {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", "src/scripts/docker").args(["-B", "tests/give_back.py"]);
    assert!(python.status().unwrap().success());
}

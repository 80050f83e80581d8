//! Role files, and the plan of `role create` with a failure at each step.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NodeState};
use wolfpack_admin::jobs::{NewRole, Order, Removal, Storage};
use wolfpack_host::{Host, Program};

use super::file::{self, RoleFile};
use super::{create, decide};
use crate::job::tests::{job_of, play};
use crate::job::{Action, Job};
use crate::machine::{self, Chore, Script};
use crate::{fixtures, inspection};

const ROLE: &str = r#"about = "A server"
packages = ["db-${version}"]
data = ["/var/lib/db"]
[parameter]
version = { default = "1", about = "Version" }
[resource.server]
type = "generic-service"
depends_on = ["data", "address"]
unit = "db@${version}"
"#;
const FIT: &str = "package db-1=1.2;user db=105;unit db@1.service=loaded active enabled;bytes=1000;own /etc/db=;system=debian 12";

fn parse(text: &str) -> Result<RoleFile, String> {
    file::parse(Path::new("db.toml"), text.into())
}

fn order() -> NewRole {
    let storage = Some(Storage::Disk { name: "data".into(), format: false });
    let (role, group, address) = ("db".into(), "shop".into(), "10.0.0.50/24".into());
    NewRole { role, group, address, storage, ..NewRole::default() }
}

fn cluster() -> ClusterStatus {
    let nodes = vec![fixtures::node(1, "a", NodeState::Up), fixtures::node(2, "b", NodeState::Up)];
    ClusterStatus {
        node: "a".into(),
        nodes,
        protocol: wolfpack_types::VersionRange::FIFTH,
        ..fixtures::status()
    }
}

/// The job after its checks, where node b differs by these facts.
fn planned(new: &NewRole, on_b: &str) -> Result<Job, String> {
    let s = cluster();
    let mut job = job_of(Order::RoleCreate(new.clone()));
    create::open(&s, &[], parse(ROLE)?, new, &mut job)?;
    job.steps.clear();
    for (node, more) in [("a", ""), ("b", on_b)] {
        let facts = FIT.split(';').chain(more.split(';')).filter_map(|fact| fact.split_once('='));
        job.facts.insert(node.into(), facts.map(|(k, v)| (k.into(), v.into())).collect());
    }
    decide(&s, &mut job).map(|()| job)
}

#[test]
fn every_shipped_role_expands_and_has_its_page() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for entry in root.join("roles").read_dir().unwrap() {
        let role = file::read(&entry.unwrap().path()).unwrap();
        let name = role.path.file_stem().unwrap().display();
        if role.guest {
            let domain = "<domain type='kvm'>\n<name>x</name><os/></domain>";
            let new = NewRole {
                address: String::new(),
                storage: None,
                parameters: [("domain".into(), domain.into())].into(),
                ..order()
            };
            assert_eq!(
                role.expand(&new, vec!["a".into()], "").unwrap().values["storage"],
                "shared"
            );
            assert!(
                role.expand(&order(), vec!["a".into()], "")
                    .unwrap_err()
                    .contains("leave out --address")
            );
            continue;
        }
        let required = role.parameter.iter().filter(|(_, p)| p.default.is_none());
        let parameters = required
            .map(|(name, _)| {
                (
                    name.get_ref().clone(),
                    if ["data", "directory"].contains(&&**name.get_ref()) { "/x" } else { "x" }
                        .into(),
                )
            })
            .collect();
        let mut new = NewRole { parameters, ..order() };
        for address in ["10.0.0.50/24", "fd00::50/64"] {
            new.address = address.into();
            let files = role.expand(&new, vec!["a".into()], "").unwrap().files;
            assert!(
                files.values().any(|file| file.contains("PathExists=/run/wolfpack"))
                    || role.is_only_a_part(),
                "{name}"
            );
        }
        let catalog = fs::read_to_string(root.join("docs/roles/catalog.md")).unwrap();
        let has_page = root.join(format!("docs/roles/{name}.md")).exists();
        assert!(has_page || catalog.contains(&format!("\n## {name}\n")), "{name} is not described");
    }
}

#[test]
fn a_disk_flushes_each_write_unless_all_roles_with_data_do_without() {
    let file = parse(include_str!("../../../../roles/service.toml")).unwrap();
    let service = |(data, options): (&str, &str), part| {
        let given = [("unit", "app"), ("data", data), ("mount_options", options)];
        let parameters = given.map(|(name, value)| (name.into(), value.into())).into();
        file.expand(&NewRole { parameters, ..order() }, Vec::new(), part).unwrap()
    };
    for (first, second, options) in [
        (("/a", ""), ("/b", ""), "sync"),
        (("/a", "noatime"), ("", ""), "sync,noatime"),
        (("/a", ""), ("/b", "async"), "sync"),
        (("/a", "async,noatime"), ("", ""), "noatime"),
    ] {
        let mut role = service(first, "");
        role.parts.push(service(second, "two"));
        assert_eq!(role.whole().mount_options, options, "{first:?}, {second:?}");
    }
}

#[test]
fn a_wrong_file_is_refused_with_line_and_reason() {
    for (right, wrong, said) in [
        ("packages", "pakages", "2: unknown field"),
        ("db-${version}", "db-${verison}", "2: there is no parameter 'verison'"),
        ("db@${version}", "db@${version", "9: '${' lacks"),
        ("version =", "name =", "5: a parameter's name"),
        ("{ default", "{ detected = true, default", "5: 'detected' needs"),
        ("resource.server", "resource.data", "6: this name"),
        ("type =", "#", "6: the resource needs 'type'"),
        ("unit =", "units =", "9: type generic-service has no property"),
        ("\"address\"", "\"ip\"", "8: 'ip' is none of"),
        ("/var/lib/db", "/var/../db", "3: directory"),
    ] {
        let role =
            parse(&ROLE.replace(right, wrong)).and_then(|f| f.expand(&order(), Vec::new(), ""));
        let why = role.unwrap_err();
        assert!(why.starts_with(&format!("db.toml:{said}")), "{why}");
    }
    parse(&format!("\u{feff}{}", ROLE.replace('\n', " \r\n\u{a0}"))).unwrap();
}

#[test]
fn an_unfit_node_or_a_wrong_order_is_refused_before_any_change() {
    for (fact, said) in [
        ("package db-1=", "apt install db-1"),
        ("package db-1=1.3", "version 1.3, but 1.2 on a"),
        ("package db-1=;system=debian 13", "b runs debian 13 and a runs debian 12"),
        ("user db=106", "'usermod -u 105 db'"),
        ("user db=", "there is no user db"),
        ("unit db@1.service=masked inactive masked", "is masked"),
        ("own /etc/db=/key|", "node b has /etc/db/key"),
        ("neighbour x=x writes there", "on node b, x writes there"),
        ("bytes=100000000", "choose with --from"),
    ] {
        assert!(planned(&order(), fact).unwrap_err().contains(said), "{fact}");
    }
    let set = |name: &str, value: &str| NewRole {
        parameters: [(name.into(), value.into())].into(),
        ..order()
    };
    for (new, said) in [
        (NewRole { group: "web".into(), ..order() }, "already exists"),
        (NewRole { storage: None, ..order() }, "--mirror"),
        (NewRole { address: "shop".into(), ..order() }, "no address"),
        (NewRole { from: Some("c".into()), ..order() }, "will not be an owner"),
        (set("port", "1"), "no parameter 'port'"),
        (set("version", "1\n2"), "control character"),
    ] {
        assert!(planned(&new, "").unwrap_err().contains(said), "{said}");
    }
}

#[test]
fn a_socket_that_is_only_disabled_may_be_missing() {
    planned(&order(), "unit db-extra.socket=not-found inactive ").unwrap();
    planned(&order(), "unit db@1.service=not-found inactive ").unwrap_err();
}

#[test]
fn after_any_failure_the_original_runs_again_and_never_beside_the_group() {
    let job = planned(&order(), "").unwrap();
    for failing in 1..=job.steps.iter().position(|s| s.action == Action::Commit).unwrap() {
        let (mut count, mut exists, mut serves, mut prepared) = (0, false, false, 0);
        for step in play(&mut job.clone(), |_| {
            count += 1;
            count == failing
        }) {
            exists |= step.says.starts_with("create group");
            serves |= step.says.starts_with("start the application");
            match step.action {
                Action::DeleteGroup => (exists, serves) = (false, false),
                Action::Run(Script::Prepare) => prepared += 1,
                Action::Run(Script::Restore) if serves => panic!("step {failing}: two servers"),
                Action::Run(Script::Restore) => prepared -= 1,
                _ => {}
            }
        }
        assert_eq!((exists, prepared), (false, 0), "step {failing}");
    }
}

/// Whether the original starts on outdated data if these steps fail. A step that fails may have done its harm,
/// but not its work.
fn serves_old_data(job: &Job, failing: [usize; 2], skipped: Option<Chore>) -> bool {
    let (mut count, mut disk_is_newer, mut is_aside, mut is_wrong) = (0, false, false, false);
    play(&mut job.clone(), |step| {
        count += 1;
        let fails = failing.contains(&count);
        disk_is_newer |= step.says.starts_with("start the application");
        match step.action {
            _ if step.node.as_deref() != Some("a") => {}
            Action::Run(Script::Role(chore)) if Some(chore) == skipped => {}
            Action::Run(Script::Role(Chore::SetOriginalAside)) => is_aside = true,
            Action::Run(Script::Role(Chore::CopyBack)) => disk_is_newer &= fails,
            Action::Run(Script::Role(Chore::PutBack)) => is_aside &= fails,
            Action::Run(Script::Role(Chore::DiscardCopy)) => is_wrong |= disk_is_newer,
            Action::Run(Script::Restore) => is_wrong |= disk_is_newer || is_aside,
            _ => {}
        }
        fails
    });
    is_wrong
}

#[test]
fn no_two_failures_start_the_original_on_outdated_data() {
    let job = planned(&order(), "").unwrap();
    let count = job.steps.len();
    for mutant in [None, Some(Chore::CopyBack), Some(Chore::PutBack)] {
        let mut pairs =
            (1..=count).flat_map(|first| (first..first + count).map(move |second| [first, second]));
        assert_eq!(pairs.any(|failing| serves_old_data(&job, failing, mutant)), mutant.is_some());
    }
}

#[test]
fn each_part_gets_its_own_values_as_they_were_typed() {
    let more = "path = { about = '' }\n[script]\nconfigure = 'printf %s \"$path\"'\n[file]\n'/${name}' = '${$}{OPTS}'\n[resource";
    let file = parse(&ROLE.replace("[resource", more).replace("db@", "php8.")).unwrap();
    let [mut role, part] = [("", "a 'b' $(c) \\"), ("two", "%\"")].map(|(part, path)| {
        file.expand(
            &NewRole { parameters: [("path".into(), path.into())].into(), ..order() },
            Vec::new(),
            part,
        )
        .unwrap()
    });
    role.parts.push(part);
    let whole = role.whole();
    let said = Command::new("sh")
        .envs(&whole.values)
        .args(["-ec", &format!("path=other\n{}", whole.scripts.configure)])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8(said.stdout).unwrap(), "a 'b' $(c) \\%\"");
    assert_eq!((&*whole.files["/shop-two"], &*whole.units[0]), ("${OPTS}", "php8.1.service"));
    assert_eq!(
        super::text::replace_address("10.0.0.5:1 10.0.0.50 110.0.0.5", "10.0.0.5", "x"),
        "x:1 10.0.0.50 110.0.0.5"
    );
}

/// The job after node b has run this script `detect`. None: b has 0.2.0.
fn detected(script: Option<&str>, set: &[(&str, &str)]) -> Result<Job, String> {
    let more = "detected = true }\nport = { default = '1', about = '', detected = true }\n";
    let text = ROLE.replace(" }\n", &format!(", {more}"));
    let file = || parse(&format!("{text}[script]\ndetect = '{}'", script.unwrap_or(":")));
    let parameters = set.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let (s, new) = (cluster(), NewRole { from: Some("b".into()), parameters, ..order() });
    let mut job = job_of(Order::RoleCreate(new.clone()));
    job.steps.clear();
    create::open(&s, &[], file()?, &new, &mut job)?;
    let nodes: Vec<_> = job.steps.drain(..).filter_map(|step| step.node).collect();
    assert_eq!(nodes, ["b", "a"]);
    let environment = machine::set_up(Script::Inspect, &job, &s, &[])?;
    let detect = &environment["WOLFPACK_DETECT"];
    let shell = Program::new("sh").args(["-ec", inspection::HOOK, "role", detect]);
    let output = shell.with(|command| command.envs(&environment)).output().unwrap();
    let answers = [("variable WOLFPACK_DETECT", json!(detect)), ("script detect", json!(output))];
    let host =
        Host::Recorded(answers.map(|(question, answer)| (question.into(), Ok(answer))).into());
    let facts = inspection::facts(&host, inspection::Question::Parameters).unwrap();
    job.facts.insert("b".into(), facts);
    job.detection.take_if(|_| script.is_none());
    create::open(&s, &[], file()?, &new, &mut job).map(|()| job)
}

#[test]
fn what_is_detected_replaces_a_default_but_not_what_is_set() {
    let script = Some("echo noise=1 >&2; echo version=2; echo port=9$version");
    for (script, set, package, said) in [
        (script, &[][..], "db-2", "found port=9, version=2"),
        (script, &[("version", "3")], "db-3", "found port=93"),
        (Some(":"), &[], "db-1", "defaults apply"),
        (None, &[], "db-1", "older Wolfpack"),
    ] {
        let job = detected(script, set).unwrap();
        assert!(job.lines[0].contains(said), "{:?}", job.lines);
        assert!(job.facts.is_empty() && job.detection.is_none());
        let role = job.role.unwrap();
        assert_eq!(role.packages, [package]);
        let stored = toml::to_string(&role.scripts).unwrap();
        assert!(!stored.contains("detect"), "0.2.0 could not read {stored}");
    }
    for (script, said) in [
        ("printf version=2; fail which", "on node b, which"),
        ("false", "the script detect of the role fails"),
        ("echo name=x", "'name', which is no detected parameter"),
    ] {
        assert!(detected(Some(script), &[]).unwrap_err().contains(said), "{script}");
    }
}

#[test]
fn a_case_replaces_keys_and_values_are_escaped_for_systemd() {
    let case = "text = { default = 'a \"$b\" 1%u', about = '' }\n[when.'version=2']\n\
                packages = ['new']\nfile = { '/${name|slice}' = '${text|setting} ${text|argument}' }";
    let text = ROLE.replace("[resource", &format!("{case}\n[resource"));
    let file = parse(&text).unwrap();
    assert_eq!(file.expand(&order(), Vec::new(), "").unwrap().packages, ["db-1"]);
    let parameters = [("version".into(), "2".into())].into();
    let new = NewRole { group: "a-b_c".into(), parameters, ..order() };
    let role = file.expand(&new, Vec::new(), "").unwrap();
    assert_eq!(role.packages, ["new"]);
    assert_eq!(role.data, ["/var/lib/db"]);
    assert_eq!(role.files["/a_2db_5fc"], r#"a "$b" 1%%u "a \"$$b\" 1%%u""#);
    for (right, wrong, said) in [("version=2", "v=2", "PARAMETER"), ("|slice", "|x", "none of")] {
        assert!(parse(&text.replace(right, wrong)).unwrap_err().contains(said), "{said}");
    }
}

#[test]
fn a_variant_is_its_model_with_other_words() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("db.toml"), ROLE).unwrap();
    let variant = |like: &str, old: &str, new: &str| {
        let path = dir.path().join("fork.toml");
        fs::write(&path, format!("like = '{like}'\nreplace = [['{old}', '{new}']]")).unwrap();
        file::read(&path)
    };
    assert_eq!(variant("db", "db", "fork").unwrap().data[0].get_ref(), "/var/lib/fork");
    for (wrong, said) in [
        (variant("fork", "db", "x"), ":1: there is no such role"),
        (variant("db", "bd", "x"), ":2: db.toml has no 'bd'"),
        (variant("db", "db", &"x".repeat(20_000)), ":2: the role gets longer"),
    ] {
        assert!(wrong.unwrap_err().contains(said), "{said}");
    }
}

#[test]
fn without_a_subnet_a_role_asks_for_its_clients() {
    let file = parse(include_str!("../../../../roles/postgresql-replicated.toml")).unwrap();
    for address in ["none", "10.50.0.50/32", "fd50::50/128"] {
        let mut new = NewRole { address: address.into(), storage: None, ..order() };
        let expand = |new: &NewRole| file.expand(new, vec!["a".into()], "");
        assert!(expand(&new).unwrap_err().contains("--set clients="));
        let given =
            [("clients", "10.0.0.0/8"), ("probe_port", "9100"), ("read_probe_port", "9101")];
        new.parameters = given.map(|(name, value)| (name.into(), value.into())).into();
        let role = expand(&new).unwrap();
        let probes = role
            .created()
            .filter_map(|(name, _, p)| Some(format!("{name} {}", p.get("guarded_ports")?)));
        assert_eq!(Vec::from_iter(probes), ["shop-probe-port 5432", "shop-read-probe-port 5432"]);
        assert_eq!(role.address(), address);
    }
}

#[test]
fn containers_move_out_only_when_no_node_can_be_of_the_former_release() {
    let mut role = planned(&order(), "").unwrap().role.unwrap();
    role.later.as_mut().unwrap().leave = "keep_containers container-shop.service".into();
    let removal = Removal { group: "shop".into(), to: Some("a".into()), ..Removal::default() };
    let mut job = job_of(Order::RoleRemove(removal.clone()));
    let refusal = super::remove::open(&cluster(), &[role], &removal, &mut job).unwrap_err();
    assert!(refusal.contains("'wolfpack cluster upgrade'"), "{refusal}");
}

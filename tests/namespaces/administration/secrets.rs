//! Secrets stay secret on a real cluster. Every secret gets a marker, every verb is sent with every right, and the
//! markers are looked for wherever they must not be.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wolfpack_lab::api::{self, Api};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::far::FarWitness;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;
use wolfpack_lab::{intruder, netns};

/// In properties, which an administrator may read back.
const PROPERTY: &str = "MARKER-of-a-property";
/// In what is shown to none.
const INPUT: &str = "MARKER-of-an-input";
const IN_FILE: &str = "MARKER;of=a 'file'";

fn with_cluster(test: impl FnOnce(&mut Lab) -> Result<()>) -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_empty_cluster()?;
    test(&mut stage.lab)
}

fn run(lab: &Lab, command: &str, more: &[&str]) -> Result<String> {
    lab.wolfpack("a", &[&command.split(' ').collect::<Vec<_>>(), more].concat())
}

fn token(lab: &Lab, right: &str) -> Result<String> {
    let made = run(lab, &format!("--json access create {right} --right {right}"), &[])?;
    Ok(serde_json::from_str::<Value>(&made)?["token"].as_str().context("a token")?.to_owned())
}

/// The first reply to a request.
fn ask(lab: &Lab, node: &str, request: &Value) -> Result<String> {
    let mut stream = UnixStream::connect(lab.node(node).socket())?;
    writeln!(stream, "{request}")?;
    // A watch says nothing until something changes.
    let watches = request["verb"] == "tree-watch";
    stream.set_read_timeout(Some(if watches { Duration::from_millis(100) } else { TIMEOUT }))?;
    let mut reply = String::new();
    let read = BufReader::new(stream).read_line(&mut reply);
    ensure!(watches || read.is_ok(), "{request}: {read:?}");
    Ok(reply)
}

/// The request as the API sends it for the token of this name.
fn by(name: &str, token: &str, request: &Value) -> Value {
    let mut call = request.clone();
    call["caller"] = json!({ "user": name, "right": "superuser", "way": "api" });
    call["token"] = token.into();
    call
}

/// Each verb, with all the fields that some verb needs; and the ways of making it quote a secret.
fn requests(lab: &Lab, line: &str) -> Result<Vec<Value>> {
    let sz = json!({ "sz": "other" });
    let equals =
        json!({ "value-equals": { "key": "Access/Authority", "name": "key", "value": sz } });
    let absent = json!({ "value-absent": { "key": "Access/Authority", "name": "sessions" } });
    let plan = json!({ "value-equals": { "key": "Mirrors/data", "name": "Plan", "value": sz } });
    let channel =
        json!({ "value-equals": { "key": "Notifications/chat", "name": "Channel", "value": sz } });
    let change = json!([{ "create-key": { "key": "App" } }]);
    let wrong = format!("P={PROPERTY};{PROPERTY}");
    let set = json!({ "verb": "resource-set", "resource": "db", "set": { "maintenance": "no" },
                      "expect": { "environment": "(hidden)" } });
    let mut all = vec![
        json!({ "verb": "config-apply", "changes": [set] }),
        set,
        json!({ "verb": "resource-set", "resource": "db", "set": { "environment": wrong } }),
        json!({ "verb": "resource-control", "resource": "db", "code": 1, "input": INPUT }),
        json!({ "verb": "quorum-set", "weights": {}, "witness": line[..line.len() - 1] }),
        json!({ "verb": "quorum-set", "weights": {}, "witness": line, "exclusion": "reserve" }),
        json!({ "verb": "access-log-in", "link": INPUT }),
        json!({ "verb": "tree-get", "key": "Resources/db" }),
        json!({ "verb": "tree-get", "key": "Notifications/chat" }),
        json!({ "verb": "notify-add", "name": "x", "channel": { "webhook": { "url": INPUT } } }),
        json!({ "verb": "what-if", "what": "node-fails", "node": "a" }),
    ];
    for precondition in [equals, absent, plan, channel] {
        let transaction = json!({ "preconditions": [precondition], "ops": change });
        all.push(json!({ "verb": "tree-apply", "transaction": transaction }));
    }
    for key in
        ["Access/Authority", "Access/Authority/", "Access/Api/../Authority", "access/authority"]
    {
        all.push(json!({ "verb": "tree-get", "key": key, "name": "key" }));
    }
    for key in ["", "Access", "Changes", "Mirrors", "Notifications", "Resources"] {
        all.push(json!({ "verb": "tree-list", "key": key, "recursive": true }));
    }
    let fields = json!({
        "name": "x", "overwrite": false, "set": {}, "group": "web", "preferred": [], "to": "b", "resource": "db",
        "kind": "generic-application", "properties": { "command": wrong }, "depends_on": [], "code": 1,
        "weights": {}, "dead": [], "node": "none", "drain": false, "after": 0, "follow": false,
        "key": "Access/Authority", "recursive": true, "file": "relative", "foreign": false, "paths": true,
        "disk": "data", "changes": [], "without": [], "level": "debug", "bytes": 1, "keep": "a", "user": "u",
        "right": "viewer", "port": 1, "request": "r", "more": 0, "seconds": 1, "problem": "x", "number": 1,
    });
    let refusal = ask(lab, "a", &json!({ "verb": "none" }))?;
    let verbs: BTreeSet<&str> = refusal.split('`').skip(3).step_by(2).collect();
    ensure!(verbs.len() > 60, "{refusal}");
    for verb in verbs {
        // The service names the fields that it misses, before it checks the right. A trial changes nothing.
        let mut request = json!({ "verb": verb, "dry_run": true });
        loop {
            let reply = ask(lab, "a", &by("none", "wrong", &request))?;
            let missed =
                reply.split_once("missing field `").and_then(|(_, rest)| rest.split('`').next());
            let Some(field) = missed.filter(|field| !fields[field].is_null()) else { break };
            request[field] = fields[field].clone();
        }
        all.push(request);
    }
    Ok(all)
}

fn ensure_none(what: &str, text: &str, secrets: &[&str]) -> Result<()> {
    let leaked = text.lines().find(|line| secrets.iter().any(|secret| line.contains(secret)));
    ensure!(leaked.is_none(), "{what} has a secret: {leaked:?}");
    Ok(())
}

#[test]
fn no_reply_event_log_or_datagram_has_a_secret() -> Result<()> {
    with_cluster(|lab| {
        let _api = [Api::start(lab, "a")?, Api::start(lab, "b")?];
        let far = FarWitness::start(lab, Duration::ZERO)?;
        let line = far.invite("shop")?;
        run(lab, "api enable", &[])?;
        ask(lab, "a", &json!({ "verb": "log-level", "level": "debug" }))?;
        run(lab, "quorum set --type node-and-disk --exclusion none --witness", &[&line])?;
        run(lab, "group create web --preferred a", &[])?;
        run(lab, "notify add chat --webhook", &[&format!("http://localhost/{PROPERTY}")])?;
        let create = "resource create db --group web --type generic-application --set";
        let command = format!("command=/bin/false {PROPERTY}");
        let environment = format!("environment=P={PROPERTY}");
        run(lab, "group create servers --every all", &[])?;
        let servers = "resource create server --group servers --type replica \
            --set engine=postgresql --set first=a --set";
        run(lab, servers, &[&format!("settings=archive_command='push {PROPERTY}'")])?;
        let listen =
            || intruder::listen(&lab.switch, Wire::Private, ("a", 1), 2, Duration::from_secs(2));
        let traffic = std::thread::scope(|scope| {
            let traffic = scope.spawn(listen);
            run(lab, create, &[&command, "--set", &environment])?;
            run(lab, "group online web", &[])?;
            traffic.join().expect("it does not panic")
        })?;
        let keys: Value = serde_json::from_str(&ask(lab, "a", &json!({ "verb": "api-keys" }))?)?;
        let key = keys["authority"].as_str().and_then(|pem| pem.lines().nth(2)).context("a key")?;
        run(lab, "disk mirror data --size 1G --on a:vg0,b:vg0 --no-wait", &[])?;
        let plan = run(lab, "--json database get Mirrors/data Plan", &[])?;
        let plan: Value = serde_json::from_str(&plan)?;
        let plan: Value = serde_json::from_str(plan["value"]["sz"].as_str().context("a plan")?)?;
        let of_mirror = plan["secret"].as_str().context("a secret")?;
        let rights = ["viewer", "operator", "administrator"];
        let tokens = rights.iter().map(|right| token(lab, right)).collect::<Result<Vec<_>>>()?;
        let of_line = &line[line.len() - 30..line.len() - 2];
        let mut all = vec![PROPERTY, of_mirror, INPUT, key, of_line];
        all.extend(tokens.iter().map(String::as_str));

        for request in requests(lab, &line)? {
            for (right, token) in rights.into_iter().zip(&tokens) {
                let reply = ask(lab, "a", &by(right, token, &request))?;
                let reads = right == "administrator" && !reply.starts_with(r#"{"reply":"error""#);
                // An administrator may read properties and the plan of a mirror.
                let hidden = if reads { &all[2..] } else { &all };
                ensure_none(&format!("{request} of {right}"), &reply, hidden)?;
            }
        }

        let events = run(lab, "events --all-nodes", &[])?;
        for told in ["set=Access/Tokens/viewer right=viewer", "enabled=1", "request refused"] {
            ensure!(events.contains(told), "the event log lacks '{told}': {events}");
        }
        ensure_none("the event log", &run(lab, "--json events --all-nodes", &[])?, &all)?;
        ensure_none("'why'", &run(lab, "why group web", &[])?, &all)?;
        ensure!(!traffic.is_empty(), "nothing was captured");
        ensure_none("the traffic", &String::from_utf8_lossy(&traffic.concat()), &all)?;
        let mut curl = lab.client_ns.command("curl")?;
        curl.args(["-sSfk", "-H", &format!("Authorization: Bearer {}", tokens[0])]);
        let url = format!("https://{}:3344/metrics", lab.node("a").address(Wire::Public));
        let metrics = String::from_utf8(curl.arg(url).output()?.stdout)?;
        ensure!(metrics.contains("token_expiry_timestamp_seconds{token=\"viewer\"}"), "{metrics}");
        ensure_none("the metrics", &metrics, &all)?;
        for (node, log) in
            ["a", "b"].into_iter().flat_map(|n| ["service", "guard", "api"].map(|l| (n, l)))
        {
            let text = std::fs::read_to_string(lab.node(node).dir().join(format!("{log}.log")))?;
            ensure_none(&format!("the log of {log} on {node}"), &text, &all)?;
        }
        let archive = lab.dir().join("diagnosis.tar.gz").display().to_string();
        run(lab, "diagnose", &[&archive])?;
        let unpacked = std::process::Command::new("tar").args(["-xOf", &archive]).output()?.stdout;
        ensure!(unpacked.len() > 1000, "the archive is empty");
        ensure_none("the archive of 'diagnose'", &String::from_utf8_lossy(&unpacked), &all)
    })
}

#[test]
fn no_job_message_or_page_of_the_api_has_a_secret() -> Result<()> {
    with_cluster(|lab| {
        let _programs = api::start_all(lab)?;
        let messages = lab.dir().join("messages");
        run(lab, "api enable", &[])?;
        run(
            lab,
            "notify add file --run",
            &[&format!("sh -c 'cat >> {}' {PROPERTY}", messages.display())],
        )?;
        run(lab, "notify add chat --webhook", &[&format!("http://localhost/{PROPERTY}")])?;
        let command = format!("false {INPUT}");
        let words = ["node", "update", "b", "--reboot", "never", "--command", &command];
        let update = lab.wolfpack_raw("a", &words)?;
        let said = String::from_utf8([update.stdout, update.stderr].concat())?;
        let jobs = run(lab, "job list", &[])?;
        ensure!(jobs.contains("node update"), "{said}");
        ensure_none("the job", &(said + &jobs), &["MARKER"])?;
        run(lab, "group create web --preferred a", &[])?;
        let create = "resource create db --group web --type generic-application --set";
        let command = format!("command=/bin/false {PROPERTY}");
        run(lab, create, &[&command, "--set", &format!("environment=P={PROPERTY}")])?;
        run(lab, "group online web", &[])?;
        let sent = wait_for("a message about the failure", TIMEOUT, || {
            let sent = std::fs::read_to_string(&messages).unwrap_or_default();
            if sent.contains("'db'") || sent.contains("'web'") { Ok(sent) } else { Err(sent) }
        })?;
        ensure_none("a message", &sent, &["MARKER"])?;

        let operator = token(lab, "operator")?;
        let get = |path: &str| -> Result<String> {
            let mut curl = lab.client_ns.command("curl")?;
            curl.args(["-sk", "-m1", "--noproxy", "*", "--oauth2-bearer", &operator]);
            let url = format!("https://{}:3344{path}", lab.node("a").address(Wire::Public));
            Ok(String::from_utf8(curl.arg(url).output()?.stdout)?)
        };
        let description: Value = wait_for("the API", TIMEOUT, || {
            let text = get("/openapi.json").map_err(|e| e.to_string())?;
            serde_json::from_str(&text).map_err(|e| e.to_string())
        })?;
        let mut all = String::new();
        for (path, methods) in description["paths"].as_object().context("paths")? {
            let names = [("group", "web"), ("resource", "db"), ("node", "a"), ("receiver", "chat")];
            let fill = |part: &'_ str| match part.strip_prefix('{') {
                Some(name) => {
                    names.iter().find(|n| name.starts_with(n.0)).map_or("1", |n| n.1).into()
                }
                None => part.to_owned(),
            };
            if methods.get("get").is_some() {
                all += &get(&Vec::from_iter(path.split('/').map(fill)).join("/"))?;
                ensure_none(path, &all, &["MARKER"])?;
            }
        }
        ensure!(all.contains("(hidden)") && all.contains("chat"), "the pages are empty: {all}");
        Ok(())
    })
}

#[test]
fn what_programs_checks_and_scripts_print_shows_no_secret() -> Result<()> {
    with_cluster(|lab| {
        let [script, password] =
            ["script", "password"].map(|name| lab.dir().join(name).display().to_string());
        let text = "#!/bin/sh\ncase $1 in offline|terminate) exit;; esac\n\
                    echo \"$WOLFPACK_GROUP says: $DSN $P $2\"; exit 1\n";
        std::fs::write(&script, text)?;
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
        std::fs::write(&password, IN_FILE)?;
        let environment =
            format!("environment=U=shopuser;DSN=shopuser/{PROPERTY};P=secret-file:{password}");
        for (name, kind, property) in [
            ("program", "generic-application", format!("command={script} -p {INPUT}")),
            (
                "check",
                "generic-application --set command=sleep\t999",
                format!("check={script} -p {INPUT}"),
            ),
            ("script", "generic-script", format!("script={script}")),
        ] {
            run(lab, "group create", &[name])?;
            let create = format!("resource create {name} --group {name} --type {kind} --set");
            run(lab, &create, &[&property, "--set", &environment])?;
            run(lab, "group online", &[name])?;
            let shown = wait_for(name, TIMEOUT, || {
                let shown = ["status", "events --all-nodes"]
                    .map(|line| run(lab, line, &[]).unwrap_or_else(|e| format!("{e:#}")))
                    .concat();
                // Only a check is quoted.
                let sign = if name == "check" {
                    "check says: ".into()
                } else {
                    format!("resource output {name}")
                };
                if shown.contains(&sign) { Ok(shown) } else { Err(shown) }
            })?;
            ensure_none(name, &shown, &["MARKER", "program says", "script says"])?;
        }
        let outputs = ["a", "b"].map(|node| run(lab, "resource output script --node", &[node]));
        ensure!(
            outputs.iter().flatten().any(|output| output.contains("script says")),
            "{outputs:?}"
        );
        Ok(())
    })
}

#[test]
fn a_script_keeps_its_user_and_its_secret_file_on_every_path() -> Result<()> {
    with_cluster(|lab| {
        if !nix::unistd::geteuid().is_root() {
            wolfpack_skip::skip("another user needs root");
            return Ok(());
        }
        let dir = tempfile::tempdir()?;
        let [script, calls, password] =
            ["script", "calls", "password"].map(|name| dir.path().join(name));
        let note = "echo \"$1 $(id -u) $(grep NoNewPrivs /proc/self/status | cut -f2) $P\"";
        std::fs::write(
            &script,
            format!("#!/bin/sh\n{note} >> {}\n[ $1 != run ] || exec sleep 1000\n", calls.display()),
        )?;
        std::fs::write(&calls, "")?;
        std::fs::write(&password, format!("{IN_FILE}\n"))?;
        for (path, mode) in
            [(dir.path(), 0o755), (&script, 0o755), (&calls, 0o666), (&password, 0o600)]
        {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
        }
        run(lab, "group create web --preferred a", &[])?;
        let create = "resource create app --group web --type generic-script --set user=65534 \
                      --set no_new_privileges=true --set";
        let environment = format!("environment=P=secret-file:{}", password.display());
        run(lab, create, &[&format!("script={}", script.display()), "--set", &environment])?;
        let create = create.replace("app", "job").replace("script", "application");
        run(lab, &create, &[&format!("command={} run", script.display()), "--set", &environment])?;
        run(lab, "group online web --wait", &[])?;
        let terminated = |times: usize| {
            wait_for("the script to be terminated", TIMEOUT, || {
                let said = std::fs::read_to_string(&calls).map_err(|e| e.to_string())?;
                if said.matches("terminate").count() >= times { Ok(said) } else { Err(said) }
            })
        };
        run(lab, "resource fail app", &[])?;
        let before = terminated(1)?.matches("terminate").count();
        lab.wait_online("a", "web")?;
        // Then the guard clears up, from the ledger.
        lab.node("a")
            .signal(wolfpack_lab::node::Daemon::Service, nix::sys::signal::Signal::SIGKILL)?;
        let said = terminated(before + 1)?;
        ensure!(
            said.contains("run ")
                && said.lines().all(|call| call.ends_with(&format!(" 65534 1 {IN_FILE}"))),
            "{said}"
        );
        let backup = lab.dir().join("backup").display().to_string();
        lab.wait_members(&["a", "b"])?;
        run(lab, "database backup", &[&backup])?;
        ensure_none("the backup", &String::from_utf8_lossy(&std::fs::read(backup)?), &[IN_FILE])
    })
}

#[test]
fn a_revoked_token_stays_revoked_after_a_restore_and_reads_little_without_quorum() -> Result<()> {
    with_cluster(|lab| {
        let backup = lab.dir().join("backup").display().to_string();
        let lost = token(lab, "operator")?;
        run(lab, "database backup", &[&backup])?;
        run(lab, "access revoke operator", &[])?;
        let later = token(lab, "administrator")?;
        run(lab, "database restore --stop-cluster --yes", &[&backup])?;
        lab.wait_members(&["a", "b"])?;
        let (status, tree) =
            (json!({ "verb": "node-status" }), json!({ "verb": "tree-get", "key": "" }));
        let refused = ask(lab, "b", &by("operator", &lost, &status))?;
        ensure!(refused.contains("expired or revoked"), "{refused}");
        let of_b = |lab: &Lab, request, words: &str| {
            wait_for(words, TIMEOUT, || {
                match ask(lab, "b", &by("administrator", &later, request)) {
                    Ok(reply) if reply.contains(words) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
        };
        of_b(lab, &tree, "tree-key")?;

        lab.switch.unplug_all("b")?;
        of_b(lab, &tree, "cannot know whether the token was revoked")?;
        of_b(lab, &status, r#""reply":"nodes""#)
    })
}

//! The Cluster API on a real cluster, from a client on its public network: one command opens it on all nodes. Then curl, the
//! command line and Ansible manage the cluster from there.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use wolfpack_lab::api::start_all;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, cluster_address};
use wolfpack_lab::netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;
use wolfpack_lab::scenarios::Stage;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Status and body of an answer to the client.
fn ask(lab: &Lab, node: &str, token: &str, words: &[&str]) -> Result<(u16, Value)> {
    let (path, options) = words.split_last().context("a path")?;
    let address = lab.node(node).address(Wire::Public);
    let mut curl = lab.client_ns.command("curl")?;
    curl.args(["-sS", "--max-time", "90", "-w", "\n%{http_code}", "--cacert"]);
    curl.arg(lab.dir().join("api.pem"));
    curl.args(["-H", &format!("Authorization: Bearer {token}")]).args(options);
    let out = curl.arg(format!("https://{address}:3344{path}")).output()?;
    ensure!(out.status.success(), "curl: {}", String::from_utf8_lossy(&out.stderr));
    let text = String::from_utf8(out.stdout)?;
    let (body, status) = text.rsplit_once('\n').context("no status")?;
    Ok((status.parse()?, serde_json::from_str(body)?))
}

/// A cluster whose API is open; none where the machine has not what it takes.
fn open(say: &mut dyn FnMut(&str)) -> Option<(Stage<'_>, Vec<Background>)> {
    let curl = Command::new("curl").arg("--version").output();
    if let Err(e) = netns::requirements().and_then(|()| curl.map(drop).context("'curl' is missing"))
    {
        wolfpack_skip::skip(e);
        return None;
    }
    let mut stage = Stage::new(LabOptions::default(), say).unwrap();
    stage.make_empty_cluster().unwrap();
    let running = start_all(&stage.lab).unwrap();
    let said = stage.command("a", &["api", "enable"]).unwrap();
    assert!(said.contains("https://b:3344"), "{said}");
    let certificate = stage.command("b", &["api", "certificate"]).unwrap();
    std::fs::write(stage.lab.dir().join("api.pem"), certificate).unwrap();
    Some((stage, running))
}

/// A new token.
fn token(stage: &mut Stage<'_>, name: &str, right: &str) -> String {
    let made = stage.command("a", &["--json", "access", "create", name, "--right", right]);
    let made: Value = serde_json::from_str(made.unwrap().trim()).unwrap();
    made["token"].as_str().unwrap().to_owned()
}

#[test]
fn one_command_opens_the_api_on_all_nodes_and_a_token_moves_a_group() {
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, _running)) = open(&mut say) else { return };
    let token = token(&mut stage, "ci", "operator");
    stage.command("a", &["group", "create", "web", "--preferred", "a"]).unwrap();
    let create = ["resource", "create", "app", "--group", "web", "--type", "generic-application"];
    let create = [&create[..], &["--set", "command=/bin/sleep 100000"]].concat();
    stage.command("a", &create).unwrap();

    let lab = &stage.lab;
    let seen = |node: &str| match ask(lab, node, &token, &["/v1/overview"]) {
        Ok((200, overview)) => Ok(overview["groups"][0]["name"].clone()),
        other => Err(format!("{other:?}")),
    };
    for node in ["a", "b"] {
        assert_eq!(wait_for("the API to answer", TIMEOUT, || seen(node)).unwrap(), "web");
    }
    let post = |path: &str| ask(lab, "b", &token, &["-X", "POST", path]).unwrap();
    let (status, online) = post("/v1/groups/web/online?wait=60");
    assert_eq!((status, online["state"].as_str()), (200, Some("done")), "{online}");
    let (status, moved) = post("/v1/groups/web/move?wait=60");
    assert_eq!((status, moved["state"].as_str()), (200, Some("done")), "{moved}");
    let groups = lab.status("a").unwrap().groups;
    assert_eq!(groups[0].owner.as_deref(), Some("b"));
    let followed = format!("/v1/operations/{}", moved["id"].as_str().unwrap());
    let (_, elsewhere) = ask(lab, "a", &token, &[&followed]).unwrap();
    assert_eq!(elsewhere["state"], "done", "{elsewhere}");
    let again = ["-d", r#"{"to": "b"}"#, "/v1/groups/web/move?wait=60"];
    assert_eq!(ask(lab, "a", &token, &again).unwrap().1["state"], "done");
    let (status, refused) = post("/v1/nodes/a/evict");
    assert_eq!(status, 403, "{refused}");

    stage.command("b", &["access", "revoke", "ci"]).unwrap();
    let lab = &stage.lab;
    let refused = || match ask(lab, "a", &token, &["/v1/groups"]) {
        Ok((401, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("the token to be refused", TIMEOUT, refused).unwrap();
    let only = stage.command("a", &["api", "enable", "--listen", "private"]).unwrap();
    assert!(only.contains("only on private"), "{only}");
    let lab = &stage.lab;
    let closed = || ask(lab, "b", &token, &["/v1/openapi.json"]).err().ok_or_else(String::new);
    wait_for("the API to leave the public network", TIMEOUT, closed).unwrap();
    stage.command("a", &["api", "enable", "--listen", "public"]).unwrap();
    let lab = &stage.lab;
    let open = || ask(lab, "b", &token, &["/v1/openapi.json"]).map_err(|e| e.to_string());
    wait_for("the API to return", TIMEOUT, open).unwrap();
    stage.command("a", &["api", "disable"]).unwrap();
    let lab = &stage.lab;
    let closed = || match ask(lab, "b", &token, &["/v1/openapi.json"]) {
        Err(_) => Ok(()),
        Ok(other) => Err(format!("{}", other.0)),
    };
    wait_for("the API to be closed", TIMEOUT, closed).unwrap();
}

/// Runs a program at the client, as somebody who has nothing but a home there.
fn at_client(lab: &Lab, program: &str, words: &[&str]) -> Result<String> {
    let path = lab.binaries.cli.with_file_name(program);
    let program = if path.exists() { path.display().to_string() } else { program.to_owned() };
    let mut command = lab.client_ns.command(program)?;
    command.args(words).env("HOME", lab.dir()).env("ANSIBLE_COLLECTIONS_PATH", lab.dir());
    command.env_remove("XDG_CONFIG_HOME").env_remove("WOLFPACK_SOCKET");
    let out = command.output()?;
    let said = String::from_utf8(out.stdout)?;
    ensure!(out.status.success(), "{said}{}", String::from_utf8_lossy(&out.stderr));
    Ok(said)
}

#[test]
fn the_command_line_and_ansible_work_from_afar() {
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, mut running)) = open(&mut say) else { return };
    let token = token(&mut stage, "anna", "administrator");
    let status: Value =
        serde_json::from_str(stage.command("a", &["--json", "api", "status"]).unwrap().trim())
            .unwrap();
    let lab = &stage.lab;
    let secret = lab.dir().join("token").display().to_string();
    std::fs::write(&secret, &token).unwrap();
    let url = format!("https://{}:3344", lab.node("b").address(Wire::Public));
    let fingerprint = status["sha256"].as_str().unwrap();
    let login =
        ["login", &url, "--token-file", &secret, "--name", "far", "--fingerprint", fingerprint];
    let logged_in = || at_client(lab, "wolfpack", &login).map_err(|e| format!("{e:#}"));
    let said = wait_for("the login", TIMEOUT, logged_in).unwrap();
    assert!(said.contains("as anna, administrator"), "{said}");
    let far = |words: &[&str]| at_client(lab, "wolfpack", &[&["--cluster", "far"], words].concat());
    far(&["group", "create", "web"]).unwrap();
    let app = ["--type", "generic-application", "--set", "command=/bin/sleep 100000"];
    far(&[&["resource", "create", "app", "--group", "web"], &app[..]].concat()).unwrap();
    far(&["group", "online", "web", "--wait"]).unwrap();
    assert!(far(&["status"]).unwrap().contains("web"));
    let refused = far(&["node", "token"]).unwrap_err().to_string();
    assert!(refused.contains("on the node itself"), "{refused}");
    let refused = far(&["key", "reload"]).unwrap_err().to_string();
    assert!(refused.contains("as root on a node"), "{refused}");
    // Who it was is in the story, also on another node than the one that was asked.
    let named = || {
        let told = lab.wolfpack("a", &["why", "group", "web"]).unwrap();
        if told.contains("anna") { Ok(()) } else { Err(told) }
    };
    wait_for("her name", TIMEOUT, named).unwrap();
    ansible(lab, &url, &token).unwrap();
    moves(lab, &token, &far).unwrap();
    assert_eq!(ask(lab, "a", &token, &["-XDELETE", "/v1/groups/web"]).unwrap().0, 409);
    // The login was at b, whose programs are the second half.
    running.truncate(running.len() / 2);
    assert!(far(&["status"]).unwrap().contains("web"));
    far(&["logout", "far"]).unwrap();
    far(&["status"]).unwrap_err();
}

/// The API has an address and a name of its own, wherever they are.
fn moves(lab: &Lab, token: &str, far: &dyn Fn(&[&str]) -> Result<String>) -> Result<()> {
    let (address, name) = (cluster_address(), "cluster.example.com");
    let place = format!("{address}/24");
    far(&["cluster", "set", "--address", &place, "--network", "public", "--name", name])?;
    let (known, bearer) =
        (format!("{name}:3344:{address}"), format!("Authorization: Bearer {token}"));
    // Only a node can give the authority a new name. The login goes on with the certificate that it knows.
    ensure!(far(&["status"])?.contains("lack the names cluster.example.com"));
    lab.wolfpack("a", &["api", "enable"])?;
    ensure!(!far(&["status"])?.contains("lack the names"));
    let pem = lab.dir().join("api.pem").display().to_string();
    std::fs::write(&pem, far(&["api", "certificate"])?)?;
    let curl = |method: &str, path: &str| -> Result<Value> {
        let url = format!("https://{name}:3344/v1/{path}");
        let words =
            ["-sSfm5", "-X", method, "-H", &bearer, "--cacert", &pem, "--resolve", &known, &url];
        Ok(serde_json::from_str(&at_client(lab, "curl", &words)?)?)
    };
    let get = |path: &str| curl("GET", path).map_err(|e| format!("{e:#}"));
    for _ in 0..2 {
        wait_for("the API at the cluster's address", TIMEOUT, || get("overview"))?;
        // The request takes away the address that its answer needs.
        let begun = curl("POST", "groups/cluster/move")?;
        let path = format!("operations/{}", begun["id"].as_str().context("an operation")?);
        wait_for("the move, as the other node reports it", TIMEOUT, || {
            get(&path).and_then(|now| {
                (now["state"] == "done").then_some(()).ok_or_else(|| now.to_string())
            })
        })?;
    }
    Ok(())
}

/// The module changes what differs, says so before, and nothing twice.
fn ansible(lab: &Lab, url: &str, token: &str) -> Result<()> {
    if let Err(e) = Command::new("ansible-playbook").arg("--version").output() {
        wolfpack_skip::skip(format!("'ansible-playbook' (Debian's package ansible-core): {e}"));
        return Ok(());
    }
    let collection = lab.dir().join("ansible_collections/wolfpack");
    std::fs::create_dir_all(&collection)?;
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/ansible");
    std::os::unix::fs::symlink(sources.canonicalize()?, collection.join("cluster"))?;
    let book = lab.dir().join("play.yml").display().to_string();
    let module = serde_json::json!({
        "url": url, "token": token, "ca_path": lab.dir().join("api.pem"),
        "text": "[group.web]\npriority = 3000\n[group.db]\n[resource.app]\ngroup = 'web'\n\
                 type = 'generic-application'\ncommand = '/bin/sleep 100000'\nenvironment = 'P=hunter2'\n",
    });
    let play = serde_json::json!([{
        "hosts": "localhost", "gather_facts": false, "connection": "local",
        "tasks": [{ "wolfpack.cluster.config": module }],
    }]);
    std::fs::write(&book, play.to_string())?;
    let groups = || lab.status("a").map(|status| status.groups.len());
    let tried = at_client(lab, "ansible-playbook", &["--check", "--diff", &book])?;
    ensure!(tried.contains("changed=1") && tried.contains("3000") && groups()? == 1, "{tried}");
    ensure!(tried.contains("environment") && !tried.contains("hunter2"), "{tried}");
    let made = at_client(lab, "ansible-playbook", &["-vvv", &book])?;
    ensure!(made.contains("changed=1") && groups()? == 2, "{made}");
    ensure!(!made.contains("hunter2") && !made.contains(token), "{made}");
    let again = at_client(lab, "ansible-playbook", &[&book])?;
    ensure!(again.contains("changed=0"), "{again}");
    Ok(())
}

#[test]
#[ignore = "needs openapi-python-client from PyPI; 'cargo xtask verify api' runs it"]
fn a_generated_client_does_a_days_work() {
    let mut say = |line: &str| eprintln!("{line}");
    let Some((mut stage, _running)) = open(&mut say) else { return };
    let token = token(&mut stage, "robot", "administrator");
    let (lab, tools) = (&stage.lab, std::env::var("WOLFPACK_PYTHON_TOOLS").unwrap());
    let (_, description) = ask(lab, "a", &token, &["/openapi.json"]).unwrap();
    std::fs::write(lab.dir().join("openapi.json"), description.to_string()).unwrap();
    std::fs::write(lab.dir().join("day.py"), include_str!("day.py")).unwrap();
    let script = "cd; PATH=$0:$PATH; \
        openapi-python-client generate --path openapi.json --meta none --output-path generated; \
        python day.py \"$@\"";
    let [a, b] = ["a", "b"].map(|node| lab.node(node).address(Wire::Public).to_string());
    at_client(lab, "sh", &["-ec", script, &tools, &token, &a, &b]).unwrap();
}

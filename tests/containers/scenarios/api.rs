//! The Cluster API of a real cluster against its description, by `schemathesis`: answers fit the description,
//! what fits it is understood, and what does not is refused. Containers keep a generated command off the host.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wolfpack_vmlab::cluster::{DATA_LUN, Path};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};
use xtask::step::root;

/// A stream has no end.
const STREAM: &str = "/v1/events/stream";
/// What the paths in `tests/containers/api/schemathesis.toml` name.
const OBJECTS: &str =
    "wolfpack role create service web --address 10.77.0.60/24 --set unit=app --from a
wolfpack role add web cron --set 'command=true' --set 'schedule=0 3 * * *'
wolfpack notify add file --run /bin/cat
wolfpack notify test file
wolfpack access create ci --right viewer
wolfpack api enable";

fn field(json: &str, pointer: &str) -> Result<String> {
    let json: Value = serde_json::from_str(json).with_context(|| json.to_owned())?;
    let value = json.pointer(pointer).with_context(|| format!("{json} lacks {pointer}"))?;
    Ok(value.as_str().map_or_else(|| value.to_string(), String::from))
}

/// Returns an administrator's token, and the variables that the settings of the tool use.
fn furnish(cluster: &mut Cluster) -> Result<(String, [(&'static str, String); 2])> {
    cluster.make_with_witness()?;
    for node in cluster.nodes() {
        node.write("/etc/systemd/system/app.service", b"[Service]\nExecStart=sleep inf\n")?;
    }
    cluster
        .long("a", &format!("disk add data --disk {}", cluster.place(Path::Userspace, DATA_LUN)))?;
    cluster.shown("a", OBJECTS)?;
    let token = cluster.wolfpack("a", "--json access create robot --right administrator")?;
    let token = field(&token, "/token")?;
    let ask = |rest: &str| {
        let curl = "curl -ksS --fail-with-body --retry 9 --retry-connrefused";
        cluster
            .lab
            .machine("a")
            .sh(&format!("{curl} -H 'Authorization: Bearer {token}' https://a:3344/v1/{rest}"))
    };
    // Without DRBD it remains a plan, which is all that the API sees.
    let copies = ["a", "b"].map(|node| json!({ "node": node, "volume": "/state/twin.img" }));
    ask(&format!(
        "mirrors --json '{}'",
        json!({ "disk": "twin", "bytes": 32 << 20, "on": copies })
    ))?;
    let job = field(&ask("jobs")?, "/jobs/0/number")?;
    let operation = field(&ask("groups/web/move?wait=60 --json {}")?, "/id")?;
    Ok((token, [("JOB", job), ("OPERATION", operation)]))
}

/// The operations of which no request has got past the checks of its form and of its names.
fn never_judged(description: &str, answers: &str) -> Result<BTreeSet<String>> {
    let description: Value = serde_json::from_str(description)?;
    let mut left = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().context("no paths")? {
        let methods = methods.as_object().context("no methods")?.keys();
        left.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    left.remove(&format!("GET {STREAM}"));
    for (status, operation) in answers.lines().filter_map(|line| line.split_once(' ')) {
        let is_judged = match status {
            "409" | "422" => !operation.starts_with("GET "),
            // Without a name in its path, it is about one in its body.
            "404" => operation.starts_with("POST ") && !operation.contains('{'),
            "401" => operation == "POST /v1/login",
            _ => status.starts_with('2'),
        };
        if is_judged {
            left.remove(operation);
        }
    }
    Ok(left)
}

#[test]
#[ignore = "needs schemathesis from PyPI; 'cargo xtask verify api' runs it"]
fn the_api_is_as_described() -> Result<()> {
    let program = std::env::var("WOLFPACK_PYTHON_TOOLS")? + "/schemathesis";
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["cron"];
    with_cluster("api", options, |cluster| {
        let (token, variables) = furnish(cluster)?;
        // It leaves its caches where it runs.
        let place = tempfile::tempdir()?;
        for file in ["hooks.py", "schemathesis.toml"] {
            fs::copy(root().join("tests/containers/api").join(file), place.path().join(file))?;
        }
        fs::write(place.path().join("api.pem"), cluster.wolfpack("a", "api certificate")?)?;
        let description = root().join("crates/api/openapi.json");
        let mut has_passed = true;
        // The questions come first, because tried changes push the known job out of the list.
        for part in ["--include-method=GET", "--exclude-method=GET"] {
            let mut tool = cluster.client_ns.command(&program)?;
            tool.current_dir(place.path()).envs(variables.clone()).arg("run").arg(&description);
            tool.args([part, "--url", "https://10.77.0.1:3344", "--tls-verify", "api.pem"]);
            tool.arg("--header").arg(format!("Authorization: Bearer {token}"));
            // Without a token it would soon have to wait.
            tool.args(["--exclude-path", STREAM, "--exclude-checks", "ignored_auth"]);
            tool.args(["--max-examples", "30", "--seed", "1", "--generation-database", "none"]);
            has_passed &= tool.arg("--no-color").status()?.success();
        }
        let answers = fs::read_to_string(place.path().join("answers"))?;
        let left = never_judged(&fs::read_to_string(description)?, &answers)?;
        ensure!(left.is_empty(), "no request has reached the service: {left:#?}");
        ensure!(has_passed, "the API is not as described: see above");
        cluster.wait_members(&["a", "b"])
    })
}

//! `cargo xtask bench api`: the Cluster API of a real cluster in namespaces, with 10,000 resources and many clients.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::{Value, json};
use wolfpack_lab::api;
use wolfpack_lab::browser::Browser;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::network::Wire;
use wolfpack_lab::scenarios::Stage;

use xtask::setup;
use xtask::step::{Steps, run};

use crate::failover;
use crate::net::lab::median;
use crate::policy::{GROUPS, RESOURCES, fill};

const TIMEOUT: Duration = Duration::from_secs(60);
const LISTENERS: &str = "1000";
/// Requests a second of a client without rights, and for how many seconds.
const FLOOD: (&str, &str) = ("2000", "10");
const CHANGES: usize = 20;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Take the programs from this directory (with the example 'load' in 'examples'), instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

/// Ends with the benchmark.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // One that has ended cannot be ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The API of node a, and what a client needs to know of it.
struct Api {
    running: api::Api,
    url: String,
    token: String,
    load: PathBuf,
}

impl Api {
    fn start(stage: &mut Stage<'_>, programs: &Path) -> Result<Self> {
        let node = stage.lab.node("a");
        let running = api::Api::start(&stage.lab, "a")?;
        let url = format!("{}:3344", node.address(Wire::Public));
        stage.command("a", &["api", "enable"])?;
        let certificate = stage.command("a", &["api", "certificate"])?;
        std::fs::write(stage.lab.dir().join("api.pem"), certificate)?;
        let made =
            stage.command("a", &["--json", "access", "create", "load", "--right", "viewer"])?;
        let made: Value = serde_json::from_str(made.trim())?;
        let token = made["token"].as_str().context("no token")?.to_owned();
        let api = Self { running, url, token, load: programs.join("examples/load") };
        let answers =
            || api.figures(&stage.lab, &["ask", "/v1/login", "1"]).map_err(|e| format!("{e:#}"));
        wait_for("the API to answer", TIMEOUT, answers)?;
        Ok(api)
    }

    /// A client of its own kind.
    fn client(&self, lab: &Lab, token: &str, what: &[&str]) -> Result<Command> {
        let mut command = lab.client_ns.command(&self.load)?;
        command.arg(&self.url).arg(lab.dir().join("api.pem")).arg(token).args(what);
        Ok(command)
    }

    fn figures(&self, lab: &Lab, what: &[&str]) -> Result<Value> {
        let out = self.client(lab, &self.token, what)?.output()?;
        ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        Ok(serde_json::from_slice(&out.stdout)?)
    }

    /// Megabytes in memory.
    fn memory_mb(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.running.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kb = line.and_then(|line| line.split_whitespace().next()).context("no VmRSS")?;
        Ok(kb.parse::<f64>()? / 1024.0)
    }
}

/// Measures, and prints what was measured.
///
/// # Errors
/// The machine cannot run the lab, or something does not answer.
pub(crate) fn run_all(options: &Options) -> Result<()> {
    let mut steps = Steps::new(7);
    steps.announce("set-up");
    setup::run()?;
    setup::api_peers()?;
    wolfpack_lab::netns::requirements()?;
    let programs =
        xtask::programs::to_measure(&mut steps, options.binaries.as_deref(), &["wolfpack-api"])?;
    if options.binaries.is_none() {
        let load = ["build", "--release", "-p", "wolfpack-api", "--example", "load"];
        run("cargo", &load)?;
    }
    let mut say = |line: &str| eprintln!("    {line}");
    let options_of_lab = LabOptions { binaries: Some(programs.clone()), ..LabOptions::default() };
    let mut stage = Stage::new(options_of_lab, &mut say)?;
    stage.make_empty_cluster()?;
    fill(&mut stage)?;
    let api = Api::start(&mut stage, &programs)?;
    steps.announce("the overview, again and again");
    let overview = api.figures(&stage.lab, &["ask", "/v1/overview", "100"])?;
    let metrics = api.figures(&stage.lab, &["ask", "/metrics", "30"])?;
    steps.announce("many listeners");
    let (events, memory_mb) = listeners(&stage.lab, &api)?;
    steps.announce("a client without rights that does not stop");
    let flood = flood(&stage.lab, &api)?;
    steps.announce("the console");
    let console = console(&stage.lab)?;
    drop((api, stage));
    steps.announce("pcsd");
    let pcsd = crate::pcsd::measure(&[1, GROUPS / 10, GROUPS])?;
    let report = json!({
        "machine": failover::machine(), "overview": overview, "metrics": metrics, "events": events,
        "memory_mb": memory_mb, "flood": flood, "console": console, "pcsd": pcsd,
    });
    if options.json {
        println!("{report:#}");
    } else {
        println!("\n{}", table(&report));
    }
    Ok(())
}

fn listeners(lab: &Lab, api: &Api) -> Result<(Value, f64)> {
    let mut command = api.client(lab, &api.token, &["listen", LISTENERS])?;
    let mut client = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    let mut said = BufReader::new(client.0.stdout.take().context("no output")?).lines();
    ensure!(said.next().transpose()?.as_deref() == Some("ready"), "the listeners do not listen");
    for change in 0..CHANGES {
        let maintenance = if change % 2 == 0 { "yes" } else { "no" };
        lab.wolfpack("a", &["group", "set", "g0", "--maintenance", maintenance])?;
        thread::sleep(Duration::from_millis(200));
    }
    let memory_mb = api.memory_mb()?;
    let stdin: Option<ChildStdin> = client.0.stdin.take();
    drop(stdin);
    let told = said.next().context("the listeners tell nothing")??;
    Ok((serde_json::from_str(&told)?, memory_mb))
}

/// How long a person waits for the first screen, and from the end of a command on the other node until it shows: medians.
fn console(lab: &Lab) -> Result<Value> {
    let browser = Browser::at_client(lab).context("there is no browser")?;
    let drawn = "document.querySelector('.groups')";
    browser.go(&api::console_link(lab, "a")?);
    browser.until(drawn);
    let (mut first, mut change) = (Vec::new(), Vec::new());
    for round in 0..5 {
        browser.go("about:blank");
        browser.go("https://a:3344/console");
        browser.until(drawn);
        first.extend(browser.run("performance.now()").as_f64());
        thread::sleep(Duration::from_secs(2));
        let paused = round % 2 == 0;
        lab.wolfpack("b", &["node", if paused { "pause" } else { "resume" }, "b"])?;
        let began = Instant::now();
        browser.until(&format!("document.body.textContent.includes('paused') === {paused}"));
        change.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(json!({ "first_ms": median(first).round(), "change_ms": median(change).round() }))
}

/// What is left of the lease at the worst moment, in milliseconds.
fn least_lease(lab: &Lab, span: Duration) -> Result<u64> {
    let (end, mut least) = (Instant::now() + span, u64::MAX);
    while Instant::now() < end {
        let lease_ms = lab.status("a")?.lease_ms.context("the node has no lease")?;
        least = least.min(lease_ms);
        thread::sleep(Duration::from_millis(20));
    }
    Ok(least)
}

fn flood(lab: &Lab, api: &Api) -> Result<Value> {
    let quiet = least_lease(lab, Duration::from_secs(5))?;
    let mut command = api.client(lab, "", &["flood", FLOOD.0, FLOOD.1])?;
    let client = command.stdout(Stdio::piped()).spawn()?;
    let flooded = least_lease(lab, Duration::from_secs(8))?;
    let out = client.wait_with_output()?;
    if !out.status.success() {
        bail!("the flood ended: {}", out.status);
    }
    let told: Value = serde_json::from_slice(&out.stdout)?;
    Ok(json!({ "least_lease_quiet_ms": quiet, "least_lease_ms": flooded, "client": told }))
}

fn table(r: &Value) -> String {
    let spread = |all: &Value| {
        let one = |at: usize| format!("{:.1}", all[at].as_f64().unwrap_or_default());
        format!("{} / {} / {} ms", one(0), one(1), one(2))
    };
    let (overview, flood) = (&r["overview"], &r["flood"]);
    let answers = flood["client"]["answers"].as_f64().unwrap_or_default();
    let rate = answers / flood["client"]["seconds"].as_f64().unwrap_or(1.0);
    let peer = |row: &Value| match row["failed"].as_str() {
        None => format!("pcsd, {} resources: {} ms\n", row["resources"], row["whole_ms"]),
        Some(why) => format!("pcsd, {} resources: {why}\n", row["resources"]),
    };
    let pcsd: String = r["pcsd"].as_array().into_iter().flatten().map(peer).collect();
    format!(
        "{}; {GROUPS} groups of {RESOURCES} resources on 2 nodes.\n\n\
         | | median / 95 % / max |\n|---|---|\n\
         | `/v1/overview`, first byte | {} |\n| `/v1/overview`, whole ({} kB) | {} |\n\
         | `/metrics` | {} |\n| an event at {LISTENERS} listeners | {} |\n\n\
         Memory with them: {:.0} MB. {rate:.0} requests a second without a token: at least {} ms of the lease \
         were left; {} ms without them.\n\n\
         Console: the first screen after {} ms, a change after {} ms.\n\n{pcsd}",
        r["machine"].as_str().unwrap_or_default(),
        spread(&overview["first_ms"]),
        overview["bytes"].as_u64().unwrap_or_default() / 1000,
        spread(&overview["whole_ms"]),
        spread(&r["metrics"]["whole_ms"]),
        spread(&r["events"]["delay_ms"]),
        r["memory_mb"].as_f64().unwrap_or_default(),
        flood["least_lease_ms"],
        flood["least_lease_quiet_ms"],
        r["console"]["first_ms"],
        r["console"]["change_ms"],
    )
}

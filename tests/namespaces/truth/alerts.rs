//! Prometheus evaluates the shipped rules on what the nodes answer before and during each kind of fault.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wolfpack_lab::api::Api;
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::network::Wire;

use crate::{isolate, on_stage, reconnect, run};

const RULES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/monitoring/wolfpack.rules.yml");
/// In the time of `promtool`, which begins at 0: the first scrape lasts until then, and the second one follows.
const FAULT_S: i64 = 20 * 60;

/// By series.
type Samples = BTreeMap<String, String>;

struct Prometheus {
    token: String,
    before: Samples,
}

impl Prometheus {
    fn scrape(&self, lab: &Lab) -> Result<Samples> {
        let mut samples = Samples::new();
        for node in &lab.nodes {
            let mut curl = lab.client_ns.command("curl")?;
            curl.args([
                "-sfk",
                "--connect-timeout",
                "1",
                "-H",
                &format!("Authorization: Bearer {}", self.token),
            ]);
            let out = curl
                .arg(format!("https://{}:3344/metrics", node.address(Wire::Public)))
                .output()?;
            let page = format!(
                "up {}\n{}",
                u8::from(out.status.success()),
                String::from_utf8(out.stdout)?
            );
            for (series, value) in
                page.lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.rsplit_once(' '))
            {
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                let value = if name.ends_with("timestamp_seconds") {
                    let at: i64 = value.split('.').next().context("a time")?.parse()?;
                    (at - i64::try_from(now_us() / 1_000_000)? + FAULT_S).to_string()
                } else {
                    value.to_owned()
                };
                samples.insert(
                    format!("{name}{{job=\"lab\",instance=\"{}\",{labels}", node.name()),
                    value,
                );
            }
        }
        Ok(samples)
    }

    /// Exactly these alerts fire, if the present state lasts for twelve minutes.
    fn evaluate(&mut self, lab: &Lab, alerts: &str) -> Result<()> {
        let now = self.scrape(lab)?;
        let before = if self.before.is_empty() { &now } else { &self.before };
        let all: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
        let series = all.into_iter().map(|name| {
            let first = before.get(name).map_or_else(|| "_x20".into(), |v| format!("{v}+0x19"));
            let then = now.get(name).map_or_else(|| "stale".into(), |v| format!("{v}+0x12"));
            json!({ "series": name, "values": format!("{first} {then}") })
        });
        let firing = alerts.split_whitespace();
        let firing = firing.map(
            |name| json!({ "labels": format!("{{alertname=\"Wolfpack{name}\"}}"), "value": 1 }),
        );
        let query = json!({
            "expr": "max by (alertname) (max_over_time(ALERTS{alertstate=\"firing\"}[11m]))",
            "eval_time": "32m",
            "exp_samples": firing.collect::<Value>(),
        });
        let test = json!({ "interval": "1m", "input_series": series.collect::<Value>(), "promql_expr_test": [query] });
        let file = lab.dir().join("alerts.yml");
        std::fs::write(&file, json!({ "rule_files": [RULES], "tests": [test] }).to_string())?;
        let out = Command::new("promtool").args(["test", "rules"]).arg(file).output()?;
        ensure!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&[out.stdout, out.stderr].concat())
        );
        self.before = now;
        Ok(())
    }

    fn fires(&mut self, lab: &Lab, alerts: &str) -> Result<()> {
        wait_for(&format!("the alerts [{alerts}]"), TIMEOUT, || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            self.evaluate(lab, alerts).map_err(|e| format!("{e:#}"))
        })
    }
}

#[test]
fn each_kind_of_fault_fires_its_alerts_and_no_others() -> Result<()> {
    on_stage(LabOptions::default(), &["/usr/bin/promtool", "/usr/bin/curl"], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &mut stage.lab;
        let _first = Api::start(lab, "a")?;
        run(lab, "api enable", &[])?;
        let made: Value =
            serde_json::from_str(&run(lab, "--json access create metrics --right viewer", &[])?)?;
        let mut prometheus = Prometheus {
            token: made["token"].as_str().context("a token")?.into(),
            before: Samples::new(),
        };
        prometheus.fires(lab, "NodeNotScraped")?;
        let _second = Api::start(lab, "b")?;
        prometheus.before.clear();
        prometheus.fires(lab, "")?;

        lab.node("a").kill(lab.node("a").find(&["wolfpack-demo-app"])?[0])?;
        prometheus.fires(lab, "ResourceFails")?;
        lab.switch.fail(Wire::Private, true)?;
        prometheus.fires(lab, "PathDown Problems")?;
        lab.switch.fail(Wire::Private, false)?;
        lab.switch.cable("b", Wire::Storage, false)?;
        prometheus.fires(lab, "WitnessUnreachable NextFailureEndsQuorum Problems")?;

        // The node that is cut off still answers, and must hide nothing.
        let alone = "NodeDown PathDown NextFailureEndsQuorum Problems";
        isolate(lab)?;
        prometheus.fires(lab, alone)?;
        run(lab, "resource set site --set check=false", &[])?;
        run(lab, "group offline web --wait", &[])?;
        run(lab, "group online web", &[])?;
        prometheus.fires(lab, &format!("{alone} GroupNotServed"))?;
        run(lab, "group offline web --wait", &[])?;
        run(lab, "resource set site --set check=", &[])?;
        run(lab, "group online web --wait", &[])?;
        reconnect(lab)?;
        prometheus.fires(lab, "")?;

        lab.power_cut("a")?;
        prometheus.fires(lab, &format!("{alone} Failover"))?;
        let failovers = r#"wolfpack_group_failovers_total{job="lab",instance="b",group="web"}"#;
        ensure!(prometheus.before[failovers] == "1", "{:?}", prometheus.before);
        lab.switch.cable("b", Wire::Storage, false)?;
        prometheus.fires(lab, "NoQuorum PathDown Problems")?;
        lab.power_cut("b")?;
        prometheus.fires(lab, "Silent")
    })
}

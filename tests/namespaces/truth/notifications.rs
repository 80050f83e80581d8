//! Notifications reach real servers on the client's machine.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT};
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;

use crate::{WELL, certified, isolate, on_stage, reconnect, run, says, script};

const NEEDS: &[&str] = &["/usr/lib/python3/dist-packages/aiosmtpd", "/usr/bin/openssl"];

struct Receivers {
    _server: Background,
    dir: TempDir,
}

impl Receivers {
    fn start(lab: &Lab) -> Result<Self> {
        let (dir, mut python) = (certified()?, lab.client_ns.command("/usr/bin/python3")?);
        python.args(["-c", include_str!("receivers.py")]).arg(dir.path());
        let receivers =
            Self { _server: Background::start(&mut python, &dir.path().join("log"))?, dir };
        receivers.wait("listening")?;
        Ok(receivers)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a node's notifier, which trusts these servers.
    fn notifier(&self, lab: &Lab, node: &str) -> Result<Background> {
        let mut command =
            lab.node(node).netns()?.command(lab.binaries.directory().join("wolfpack-notify"))?;
        command
            .env_clear()
            .env("SSL_CERT_FILE", self.file("cert.pem"))
            .arg("--state")
            .arg(self.file(&format!("{node}.json")))
            .arg("--socket")
            .arg(lab.node(node).socket());
        Background::start(&mut command, &self.file("notify.log"))
    }

    fn titled(&self, words: &str) -> Vec<Value> {
        let all = fs::read_to_string(self.file("received")).unwrap_or_default();
        let all = all.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        all.filter(|message| message["title"].as_str().unwrap().contains(words)).collect()
    }

    fn wait(&self, words: &str) -> Result<Value> {
        let logs = || {
            ["received", "log", "notify.log"]
                .map(|f| fs::read_to_string(self.file(f)).unwrap_or_default())
        };
        wait_for(words, TIMEOUT, || self.titled(words).pop().ok_or_else(|| logs().concat()))
    }
}

fn add(lab: &Lab, line: &str) -> Result<String> {
    run(
        lab,
        &format!("notify add {}", line.replace("HOST", &Wire::Public.address(200).to_string())),
        &[],
    )
}

#[test]
fn every_channel_is_tested_from_every_node_and_keeps_its_secret() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_empty_cluster()?;
        let (lab, servers) = (&stage.lab, Receivers::start(&stage.lab)?);
        let _notifiers = [servers.notifier(lab, "a")?, servers.notifier(lab, "b")?];
        let text = format!(
            "[ $WOLFPACK_NOTIFY_KIND = test ] && cat >> {}",
            servers.file("received").display()
        );
        let program = format!("--run {}", script(&servers.file("page"), &text)?);
        for (name, channel, field, value) in [
            ("chat", "--webhook https://HOST/MARKER", "to", Value::from("/MARKER")),
            ("small", "--webhook http://HOST/small", "kind", "test".into()),
            ("ntfy", "--webhook http://HOST --topic MARKER", "topic", "MARKER".into()),
            (
                "mail",
                "--mail a@lab.test,b@lab.test --smtp smtp://HOST",
                "to",
                "a@lab.test,b@lab.test".into(),
            ),
            ("login", "--mail a@lab.test --smtp smtp://u:MARKER%2F1@HOST:25", "tls", true.into()),
            ("pager", &program, "cluster", "demo".into()),
        ] {
            add(lab, &format!("{name} {channel}"))?;
            run(lab, "notify test", &[name])?;
            let got = servers.titled(&format!("reaches receiver '{name}'"));
            ensure!(
                got.len() == 2 && got.iter().all(|message| message[field] == value),
                "{name}: {got:?}"
            );
        }
        add(lab, "wrong --mail a@lab.test --smtp smtp://u:MARKER@HOST:25")?;
        let mut shown = says(lab, "b", "notify test wrong", "535")?;
        says(lab, "b", "status", "notifications do not reach 'wrong'")?;
        add(lab, "gone --webhook http://HOST/gone/MARKER")?;
        shown += &says(lab, "b", "notify test gone", "410 Gone: channel_is_archived")?;
        fs::remove_file(servers.file("cert.pem"))?;
        shown += &says(lab, "b", "notify test chat", "certificate")?;
        shown += &says(lab, "b", "notify add chat --run true", "already exists")?;
        for line in ["notify list", "--json status", "--json events --all-nodes"] {
            shown += &run(lab, line, &[])?;
        }
        shown += &fs::read_to_string(servers.file("notify.log"))?;
        ensure!(!shown.contains("MARKER"), "{shown}");
        run(lab, "notify remove chat", &[])?;
        says(lab, "b", "notify test chat", "does not exist").map(drop)
    })
}

#[test]
fn each_message_arrives_once_although_receiver_and_sender_fail() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_cluster_without_disk()?;
        let (servers, lab) = (Receivers::start(&stage.lab)?, &mut stage.lab);
        let _notifiers = [servers.notifier(lab, "a")?, servers.notifier(lab, "b")?];
        says(lab, "a", "status", WELL)?;
        add(lab, "chat --webhook http://HOST/")?;
        fs::write(servers.file("away"), "")?;
        run(lab, "node pause a", &[])?;
        says(lab, "b", "status", "notifications do not reach 'chat': HTTP status 503")?;
        lab.power_cut("a")?;
        fs::remove_file(servers.file("away"))?;
        let mut expected = vec![
            "WARNING: node 'a' is paused",
            "WARNING: failover: group 'web' is online on b",
            "WARNING: node 'a' is down",
        ];
        for words in &expected {
            ensure!(servers.wait(words)?["advice"] != "", "{words} has no advice");
        }
        lab.start("a")?;
        let _returned = servers.notifier(lab, "a")?;
        expected.push("RESOLVED: node 'a' is down");
        servers.wait(expected[3])?;
        ensure!(
            expected.iter().all(|words| servers.titled(words).len() == 1),
            "{:#?}",
            servers.titled("")
        );
        Ok(())
    })
}

#[test]
fn a_node_without_quorum_speaks_for_itself_also_after_a_restart() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_empty_cluster()?;
        let (lab, servers) = (&stage.lab, Receivers::start(&stage.lab)?);
        let notifier = servers.notifier(lab, "b")?;
        add(lab, "chat --webhook http://HOST/")?;
        servers.wait("WARNING: wolfpack-notify does not run on node 'a'")?;
        isolate(lab)?;
        ensure!(servers.wait("ERROR: no quorum")?["node"] == "b");
        wait_for("its file", TIMEOUT, || {
            fs::metadata(servers.file("b.json")).map_err(|e| e.to_string())
        })?;
        drop(notifier);
        reconnect(lab)?;
        let _restarted = servers.notifier(lab, "b")?;
        servers.wait("RESOLVED: no quorum").map(drop)
    })
}

#[test]
fn an_unknown_mailbox_holds_up_no_other_and_is_reported_until_it_is_back() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_empty_cluster()?;
        let (lab, servers) = (&stage.lab, Receivers::start(&stage.lab)?);
        let _notifiers = [servers.notifier(lab, "a")?, servers.notifier(lab, "b")?];
        fs::write(servers.file("away"), "")?;
        add(lab, "team --mail left@lab.test,ops@lab.test --smtp smtp://HOST")?;
        run(lab, "node pause a", &[])?;
        ensure!(servers.wait("all but left@lab.test")?["to"] == "ops@lab.test");
        ensure!(servers.titled("WARNING: node 'a' is paused").len() == 1);
        fs::remove_file(servers.file("away"))?;
        run(lab, "notify test team", &[])?;
        servers.wait("RESOLVED: notifications do not reach 'team'").map(drop)
    })
}

#[test]
fn a_receiver_gets_its_severity_but_nothing_that_is_muted() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_empty_cluster()?;
        let (lab, servers) = (&stage.lab, Receivers::start(&stage.lab)?);
        let _notifiers = [servers.notifier(lab, "a")?, servers.notifier(lab, "b")?];
        add(lab, "chat --webhook http://HOST/chat")?;
        let phone = "phone --webhook http://HOST/phone --min-severity error --header X-Key:MARKER --replace --json";
        ensure!(
            add(lab, phone)?.contains(r#""changed":true"#)
                && add(lab, phone)?.contains(r#""changed":false"#)
        );
        run(lab, "notify mute 1h --only node-paused/a --comment later", &[])?;
        for node in ["a", "b"] {
            run(lab, "node pause", &[node])?;
        }
        ensure!(servers.wait("WARNING: node")?["problem"] == "node-paused/b");
        says(lab, "b", "status", "muted by root until")?;
        run(lab, "problem ack node-paused/b --comment mine", &[])?;
        servers.wait("(acknowledged by root: mine)")?;
        ensure!(servers.titled("'a'").is_empty());
        run(lab, "notify unmute --only node-paused/a", &[])?;
        // As a later release might write it.
        run(lab, "database set Notifications/new Channel", &[r#"{"fax":{}}"#])?;
        servers.wait("WARNING: node 'a' is paused")?;
        let to_phone = |words| {
            wait_for(words, TIMEOUT, || {
                servers
                    .titled(words)
                    .into_iter()
                    .find(|m| m["to"] == "/phone")
                    .ok_or_else(String::new)
            })
        };
        let error = to_phone("ERROR")?;
        ensure!(error["code"] == "record-unreadable" && error["key"] == "MARKER", "{error}");
        run(lab, "notify remove new", &[])?;
        to_phone("RESOLVED")?;
        ensure!(servers.titled("paused").iter().all(|message| message["to"] == "/chat"));
        Ok(())
    })
}

#[test]
fn a_receiver_gets_the_pause_that_it_asks_for() -> Result<()> {
    on_stage(LabOptions::default(), NEEDS, |stage| {
        stage.make_empty_cluster()?;
        let (lab, servers) = (&stage.lab, Receivers::start(&stage.lab)?);
        let _notifiers = [servers.notifier(lab, "a")?, servers.notifier(lab, "b")?];
        add(lab, "chat --webhook http://HOST/limited")?;
        run(lab, "node pause a", &[])?;
        servers.wait("WARNING: node 'a' is paused")?;
        ensure!(servers.titled("too early").len() == 1);
        Ok(())
    })
}

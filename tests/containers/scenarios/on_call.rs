//! What reaches a phone and a mailbox, through Debian's ntfy and Postfix on the witness machine.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use wolfpack_vmlab::cluster::{WITNESS, wait_for};
use wolfpack_vmlab::mirror::{power_on, says};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian};

const SERVERS: &str = "systemd-run ntfy serve --listen-http :8080
useradd ops; newaliases
postconf myhostname=c.lab.test mydestination=lab.test inet_interfaces=all smtpd_peername_lookup=no
systemctl restart postfix";
const RECEIVERS: &str =
    "wolfpack notify add phone --webhook http://10.77.0.3:8080/shop --format ntfy
        wolfpack notify add topic --webhook http://10.77.0.3:8080 --topic other; wolfpack notify test topic
wolfpack notify add team --mail ops@lab.test --smtp smtp://10.77.0.3
wolfpack notify test phone; wolfpack notify test team";
const CRASHING: &str = "echo 'open(\"/etc/shop.ini\")' > /app.py";
/// Longer than any problem needs to be reported.
const QUIET: Duration = Duration::from_secs(40);

fn with_receivers(name: &str, body: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let mut options = ClusterOptions::containers().on(&[Debian::Thirteen]);
    options.lab.packages = vec!["ntfy", "postfix", "postgresql"];
    with_cluster(name, options, |cluster| {
        cluster.make_with_witness()?;
        cluster.shown(WITNESS, SERVERS)?;
        cluster
            .long("a", "role create postgresql-replicated shop --address 10.77.0.60/24 --from a")?;
        cluster.wait_witness()?;
        cluster.shown("a", RECEIVERS)?;
        body(cluster)
    })
}

/// The titles of all but tests, once one has these words and no more come. The mailbox must have as many.
fn heard(cluster: &Cluster, words: &str) -> Result<Vec<String>> {
    let server = cluster.lab.machine(WITNESS);
    let titles = || -> Result<Vec<String>> {
        let all = server.sh("curl -fsS 'http://127.0.0.1:8080/shop/json?poll=1'")?;
        let all =
            all.lines().flat_map(serde_json::from_str::<Value>).map(|m| m["title"].to_string());
        Ok(all.filter(|title| !title.contains("TEST")).collect())
    };
    wait_for(words, || match titles() {
        Ok(all) if all.concat().contains(words) => Ok(()),
        other => Err(format!("{other:#?}")),
    })?;
    sleep(QUIET);
    let (all, mails) = (titles()?, server.sh("grep ^Subject: /var/mail/ops | grep -v TEST")?);
    println!("{}", all.join("\n"));
    ensure!(mails.lines().count() == all.len(), "{mails}");
    Ok(all)
}

#[test]
fn an_update_with_reboots_is_two_messages_and_a_power_cut_or_crash_loop_three() -> Result<()> {
    with_receivers("on-call", |cluster| {
        cluster.shown(
            "a",
            "setsid -f wolfpack node update --command 'sleep 12' --reboot always > /dev/null 2>&1",
        )?;
        ["b", "a"].iter().try_for_each(|node| cluster.lab.machine_mut(node).wait_up())?;
        let update = heard(cluster, "is complete")?;
        ensure!(update.len() == 2 && update.iter().all(|title| title.contains("INFO")));
        cluster.wait_witness()?;
        cluster.lab.machine_mut("a").power_cut()?;
        heard(cluster, "node 'a' is down")?;
        power_on(cluster, &["a"])?;
        cluster.wait_witness()?;
        ensure!(heard(cluster, "RESOLVED: node 'a' is down")?.len() == 2 + 3);
        a_crash_loop_is_one_incident(cluster, 2 + 3)
    })
}

/// The composer's own tests have ten minutes of it, at every pace.
fn a_crash_loop_is_one_incident(cluster: &Cluster, earlier_messages: usize) -> Result<()> {
    cluster.nodes().try_for_each(|node| node.sh(CRASHING).map(drop))?;
    cluster.shown("a", "wolfpack group create app
            wolfpack resource create app --group app --type generic-application --set 'command=python3 /app.py'
            wolfpack group online app")?;
    ensure!(heard(cluster, "ERROR: group 'app'")?.len() <= earlier_messages + 3);
    let incidents = says(cluster, "b", "log --incidents", "still down")?;
    ensure!(incidents.matches("group 'app',").count() == 1, "{incidents}");
    says(cluster, "b", "resource output app", "Traceback").map(drop)
}

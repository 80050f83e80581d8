//! The peer of the Cluster API: `pcsd` on a Pacemaker of two nodes, asked for the status that its own pages show.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::TIMEOUT;

use crate::net::lab::{NetLab, median};
use crate::policy::RESOURCES;
use crate::updates::pacemaker::Cluster;

/// Both of its daemons, with a state of their own that knows one token. They end with the node.
const START: &str = r#"mount -t tmpfs tmpfs /var/lib/pcsd; mkdir -p /var/log/pcsd
echo '[{"username": "hacluster", "token": "bench", "creation_date": ""}]' > /var/lib/pcsd/pcs_users.conf
/usr/share/pcsd/pcsd > /var/log/pcsd/ruby.out 2>&1 &
/usr/sbin/pcsd > /var/log/pcsd/python.out 2>&1 &
crm_attribute --name stop-all-resources --update true
crm_attribute --name enable-startup-probes --update false"#;
const ASK: &str = "curl -sSfk --noproxy '*' --max-time 120 -b token=bench -w '\\n%{time_total}' \
                   'https://127.0.0.1:2224/remote/status?version=2'";
const RUNS: usize = 3;

/// For each number of groups, which are offline: the median time of an answer, or why there is none.
pub(crate) fn measure(sizes: &[usize]) -> Result<Vec<Value>> {
    let lab = NetLab::new(2)?;
    let cluster = Cluster::start(&lab, 2)?;
    cluster.sh(&lab, START)?;
    wait_for("pcsd", TIMEOUT, || cluster.sh(&lab, ASK).map_err(|e| format!("{e:#}")))?;
    let file = lab.dir.join("resources.xml");
    let timed = |groups: usize| -> Result<f64> {
        fs::write(&file, resources(groups))?;
        let replace = format!("cibadmin --replace --scope resources --xml-file {}", file.display());
        cluster.sh(&lab, &replace)?;
        let once = |_| {
            let said = cluster.sh(&lab, ASK)?;
            let (status, seconds) = said.rsplit_once('\n').context("curl tells no time")?;
            ensure!(status.contains(&format!("g{}r0", groups - 1)), "its answer lacks resources");
            Ok(seconds.parse::<f64>()? * 1000.0)
        };
        (0..RUNS).map(once).collect::<Result<_>>().map(median)
    };
    let row = |&groups: &usize| match timed(groups) {
        Ok(ms) => json!({ "resources": groups * RESOURCES, "whole_ms": ms.round() }),
        Err(e) => json!({ "resources": groups * RESOURCES, "failed": format!("{e:#}") }),
    };
    Ok(sizes.iter().map(row).collect())
}

fn resources(groups: usize) -> String {
    let mut text = "<resources>".to_owned();
    for g in 0..groups {
        text += &format!("<group id='g{g}'>");
        for r in 0..RESOURCES {
            text += &format!(
                "<primitive id='g{g}r{r}' class='ocf' provider='heartbeat' type='Dummy'/>"
            );
        }
        text += "</group>";
    }
    text + "</resources>"
}

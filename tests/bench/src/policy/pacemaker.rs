//! The same cluster as a CIB, and Pacemaker's scheduler on it.
//!
//! Its history has the start of each resource on its node and nothing else: no probes of the others
//! (which a real one has too, and which would make it 64 times as large), no fencing to be planned.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::as_from_a_shell;

use super::{GROUPS, LOST, NODES, RESOURCES};

/// What Pacemaker makes of an agent without parameters: else it takes its definition for changed.
const DIGEST: &str = "f2317cad3d54cec5d7d7aa7d0bf35cf8";
const KEY: &str = "1:1:0:00000000-0000-4000-8000-000000000001";

/// Milliseconds of processor time that the scheduler needs, as its own profile tells.
///
/// # Errors
/// `crm_simulate` fails, or plans something else than the failover of the lost node's groups.
pub(super) fn measure() -> Result<f64> {
    let dir = std::env::temp_dir().join(format!("wolfpack-bench-policy-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    let measured = in_directory(&dir);
    std::fs::remove_dir_all(&dir)?;
    measured
}

fn in_directory(dir: &Path) -> Result<f64> {
    let file = dir.join("cib.xml");
    std::fs::write(&file, cib())?;
    let plan = simulate(&["--run", "--xml-file"], &file)?;
    let starts = plan.lines().filter(|l| l.trim_start().starts_with("* Start ")).count();
    ensure!(
        starts == LOST * RESOURCES,
        "Pacemaker starts {starts} resources instead of {}",
        LOST * RESOURCES
    );
    ensure!(!plan.contains("* Restart "), "Pacemaker restarts what runs");
    let profile = simulate(&["--profile"], dir)?;
    // "  * Testing DIR/cib.xml ... 12.34 secs"
    let seconds = profile
        .lines()
        .find_map(|l| l.trim_end().strip_suffix(" secs")?.rsplit(' ').next()?.parse::<f64>().ok());
    Ok(1000.0 * seconds.with_context(|| format!("crm_simulate told no time:\n{profile}"))?)
}

fn simulate(args: &[&str], what: &Path) -> Result<String> {
    let mut command = Command::new("crm_simulate");
    let out = as_from_a_shell(command.args(args).arg(what)).output().context("crm_simulate")?;
    let errors = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "crm_simulate {args:?}: {}: {errors}", out.status);
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

fn cib() -> String {
    // Writing to a String does not fail.
    let mut x = String::from(
        "<cib crm_feature_set=\"3.16.2\" validate-with=\"pacemaker-3.9\" admin_epoch=\"0\" \
         epoch=\"1\" num_updates=\"0\" have-quorum=\"1\" dc-uuid=\"2\">\n<configuration>\n\
         <crm_config><cluster_property_set id=\"options\">\n\
         <nvpair id=\"fencing\" name=\"stonith-enabled\" value=\"false\"/>\n\
         <nvpair id=\"probes\" name=\"enable-startup-probes\" value=\"false\"/>\n\
         </cluster_property_set></crm_config>\n<nodes>\n",
    );
    for n in 1..=NODES {
        let _ = writeln!(x, "<node id=\"{n}\" uname=\"n{n}\"/>");
    }
    x += "</nodes>\n<resources>\n";
    for g in 0..GROUPS {
        let _ = writeln!(x, "<group id=\"g{g}\">");
        for r in 0..RESOURCES {
            let kind = "class=\"ocf\" provider=\"pacemaker\" type=\"Dummy\"";
            let _ = writeln!(x, "<primitive id=\"g{g}r{r}\" {kind}/>");
        }
        x += "</group>\n";
    }
    x += "</resources>\n<constraints>\n";
    for g in 0..GROUPS {
        for (i, score) in [300, 200, 100].into_iter().enumerate() {
            let node = (g + i) % NODES + 1;
            let _ = writeln!(
                x,
                "<rsc_location id=\"l{g}-{i}\" rsc=\"g{g}\" node=\"n{node}\" score=\"{score}\"/>"
            );
        }
    }
    x += "</constraints>\n</configuration>\n<status>\n";
    (1..=NODES).for_each(|n| history(&mut x, n));
    x + "</status>\n</cib>\n"
}

/// A node with what it has started; the first one is lost.
fn history(x: &mut String, n: usize) {
    let state = match n {
        1 => "in_ccm=\"false\" crmd=\"offline\" join=\"down\"",
        _ => "in_ccm=\"true\" crmd=\"online\" join=\"member\"",
    };
    let _ = writeln!(x, "<node_state id=\"{n}\" uname=\"n{n}\" {state} expected=\"member\">");
    let _ = writeln!(x, "<lrm id=\"{n}\"><lrm_resources>");
    for g in (n - 1..GROUPS).step_by(NODES) {
        for r in 0..RESOURCES {
            let id = format!("g{g}r{r}");
            let _ = writeln!(
                x,
                "<lrm_resource id=\"{id}\" class=\"ocf\" provider=\"pacemaker\" type=\"Dummy\">\
                 <lrm_rsc_op id=\"{id}_last_0\" operation_key=\"{id}_start_0\" operation=\"start\" \
                 crm_feature_set=\"3.16.2\" transition-key=\"{KEY}\" \
                 transition-magic=\"0:0;{KEY}\" call-id=\"1\" rc-code=\"0\" op-status=\"0\" \
                 interval=\"0\" op-digest=\"{DIGEST}\"/></lrm_resource>"
            );
        }
    }
    x.push_str("</lrm_resources></lrm></node_state>\n");
}

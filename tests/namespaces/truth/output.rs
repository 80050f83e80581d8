//! What a program has written can be read on any node, and is never taken for a state.

use anyhow::{Result, ensure};
use wolfpack_lab::lab::LabOptions;

use crate::{on_stage, run, says, script};

#[test]
fn the_output_of_a_failed_program_is_read_on_the_other_node_and_only_on_request() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_empty_cluster()?;
        let (lab, dir) = (&stage.lab, tempfile::tempdir()?);
        let text = "echo token $1; until [ -e $0.end ]; do sleep 0.1; done; echo 'died; it is restarted after 5 s'; exit 1";
        let command = format!("command={} MARKER-1", script(&dir.path().join("app"), text)?);
        run(lab, "group create job --preferred a", &[])?;
        run(lab, "resource create app --group job --type generic-application --set", &[&command])?;
        run(lab, "resource set app --restart-action none --retry-period-ms never", &[])?;
        run(lab, "group online job --wait", &[])?;
        says(lab, "b", "resource output app", "token MARKER-1")?;
        for node in ["a", "b"] {
            says(lab, node, "--json group delete job", r#""reason":"state""#)?;
        }
        std::fs::write(dir.path().join("app.end"), "")?;
        let shown = says(lab, "b", "status", "then run 'wolfpack group start job'")?;
        ensure!(!shown.contains("restarts in") && !shown.contains("MARKER"), "{shown}");
        says(lab, "b", "resource output app", "token MARKER-1 died")?;
        says(lab, "a", "resource output app --node b", "keeps no output")?;
        says(lab, "b", "log --incidents", "still down").map(drop)
    })
}

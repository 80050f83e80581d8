//! A cloned agent and a group that needs it, from their creation to their deletion.

use anyhow::{Result, ensure};
use wolfpack_lab::replicated::run;

use crate::{on_stage, run_all, says};

#[test]
fn a_group_runs_on_every_node_and_another_needs_it() -> Result<()> {
    on_stage(2, "/usr/lib/ocf/resource.d/heartbeat/Dummy", |stage| {
        stage.make_empty_cluster()?;
        let lab = &mut stage.lab;
        let dummy = "--type ocf:heartbeat:Dummy";
        run_all(
            lab,
            &[
                "group create web --every a",
                &format!("resource create base --group web {dummy}"),
                &format!("resource create site --group web {dummy} --depends-on base"),
                "group create front --preferred b",
                &format!("resource create door --group front {dummy}"),
                "group set front --needs web",
                "group online front",
            ],
        )?;
        says(lab, "status", "it does not have an online instance of group 'web'")?;
        run(lab, "group online web --wait")?;
        says(lab, "status", "front online a")?;
        says(lab, "what-if node-fails a", "Group 'web' would have NO NODE")?;
        run_all(lab, &["group set web --every all", "resource set site --restart-threshold 7"])?;
        says(lab, "status", "web online a, b")?;
        says(lab, "resource status site@b", "restart_threshold = 7")?;
        says(lab, "what-if node-fails a", "Group 'web' would keep running on b")?;
        for (line, refusal) in [
            ("group move web", "does not move"),
            ("group offline web@a", "is an instance"),
            ("group create x@a", "cannot name a group"),
            ("group create x --every a,z", "node 'z'"),
            ("group rename web www", "cannot change"),
            ("group set front --after web", "'needs' takes"),
            ("group set front --every all", "only 'group create --every'"),
            (
                "resource create ip --group web --type ip-address --set address=10.77.0.9/24",
                "one node only",
            ),
            (
                "resource create db --group front --type replica --set engine=redis --set first=a",
                "not created with",
            ),
        ] {
            says(lab, line, refusal)?;
        }

        run(lab, "resource fail base@a")?;
        says(lab, "status", "front online b")?;
        says(lab, "why group front", "resource-fail resource=base@a")?;
        says(lab, "status", "all is well")?;
        run(lab, "node pause b --drain --wait")?;
        says(lab, "status", "web online a, b (offline)")?;
        let events = lab.node("b").events();
        let last = |text: &str| events.iter().rposition(|e| e.event.text == text);
        ensure!(last("resource 'door' is offline") < last("resource 'site@b' is offline-pending"));
        run(lab, "node resume b")?;
        says(lab, "status", "all is well")?;

        lab.power_cut("a")?;
        says(lab, "status", "front online b")?;
        says(lab, "why group web", "On node a it is offline: its node is down")?;
        let file = lab.dir().join("exported.toml");
        std::fs::write(&file, run(lab, "config export")?)?;
        run_all(
            lab,
            &[
                "group offline web --wait",
                "group offline front",
                "resource delete site",
                "resource delete base",
                "group delete web",
            ],
        )?;
        says(lab, "group status web@a", "does not exist")?;
        run_all(
            lab,
            &[
                &format!("config apply {}", file.display()),
                "group online web",
                "group online front",
            ],
        )?;
        lab.start("a")?;
        says(lab, "status", "web online a, b")?;
        says(lab, "status", "all is well")
    })
}

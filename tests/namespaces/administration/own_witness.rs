//! A witness of one's own type: the example program, in a real cluster.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::netns;
use wolfpack_lab::scenarios::Stage;

#[test]
fn a_program_is_the_third_vote() -> Result<()> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return Ok(());
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say)?;
    stage.make_cluster()?;
    let program = stage.lab.dir().join("sql_witness.py");
    std::fs::write(&program, include_str!("../../../examples/witness/sql_witness.py"))?;
    let place = format!("program:{0} {0}.db", program.display());
    let set = |mode| {
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(mode))?;
        stage.lab.wolfpack("b", &["quorum", "set", "--witness", &place])
    };
    let refused = set(0o777).map_err(|e| format!("{e:#}"));
    ensure!(
        refused.as_ref().is_err_and(|e| e.contains("other users can change it")),
        "{refused:?}"
    );
    set(0o755)?;
    for node in ["a", "b"] {
        stage.lab.wait_status(node, "the new witness", |s| {
            let quorum = &s.quorum;
            let answers = quorum.witness_sealed == Some(true) && !quorum.witness_fails;
            (quorum.witness.as_ref() == Some(&place) && quorum.have == 3 && answers).then_some(())
        })?;
    }
    let at = stage.lab.power_cut("a")?;
    stage.lab.wait_answer("b", at)?;
    stage
        .lab
        .wait_status("b", "a view with the witness", |s| s.view.as_ref()?.witness_in.then_some(()))
}

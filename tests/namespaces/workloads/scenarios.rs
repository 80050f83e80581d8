//! The scenarios with real applications, and with a large configuration.

use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::scenarios::{Stage, test as scenario};

#[test]
fn applications() {
    scenario("applications");
}

#[test]
fn database() {
    scenario("database");
}

#[test]
fn large_text() {
    if let Err(e) = wolfpack_lab::netns::requirements() {
        wolfpack_skip::skip(e);
        return;
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say).unwrap();
    stage.make_cluster().unwrap();
    stage.apply_large_text(2000).unwrap();
    stage.lab.check_watchers().unwrap();
}

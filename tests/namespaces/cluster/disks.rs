//! Disks of the cluster with whole daemons: proven by two nodes, known to both, refused where they
//! are in use or no disks.

use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;
use wolfpack_lab::san::{Lun, San};
use wolfpack_lab::scenarios::Stage;

/// Whether labs can be made here.
fn can_run() -> bool {
    netns::requirements().map_err(wolfpack_skip::skip).is_ok()
}

/// After a power cut the node needs the witness to go on: it has one of two votes.
#[test]
fn the_witness_of_a_cluster_that_begins_with_one_node_is_sealed() {
    if !can_run() {
        return;
    }
    let mut lab = Lab::new(LabOptions { nodes: 1, ..LabOptions::default() }).unwrap();
    lab.start("a").unwrap();
    lab.wolfpack("a", &["cluster", "create", "demo"]).unwrap();
    lab.wait_members(&["a"]).unwrap();
    assert_eq!(lab.status("a").unwrap().quorum.witness_sealed, Some(true));
    lab.power_cut("a").unwrap();
    lab.power_on("a").unwrap();
    lab.wait_members(&["a"]).unwrap();
}

#[test]
fn two_nodes_prove_a_disk_and_both_know_it() {
    if !can_run() {
        return;
    }
    let mut say = |line: &str| eprintln!("{line}");
    let mut stage = Stage::new(LabOptions::default(), &mut say).unwrap();
    stage.make_cluster().unwrap();
    stage.lab.san.replace(Lun::Spare, 32 << 20).unwrap();
    let spare = San::url(Lun::Spare);
    let add = |name: &str, disk: &str| {
        let out = stage.lab.wolfpack_raw("a", &["disk", "add", name, "--disk", disk]).unwrap();
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr)
        );
        (out.status.code(), text)
    };
    let (code, text) = add("spare", &spare);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("exclusion persistent, tested by a and b"), "{text}");
    // The other node has it from the database.
    let listed = stage.lab.wolfpack("b", &["disk", "list", "--json"]).unwrap();
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let disk = &listed["disks"][0];
    assert_eq!(disk["name"], "spare");
    assert_eq!(disk["exclusion"], "persistent");
    assert_eq!(disk["proven_by"], serde_json::json!(["a", "b"]));
    assert_eq!(disk["bytes"], 32 << 20);
    // What cannot be a disk of the cluster.
    for (name, disk, code, words) in [
        ("spare", spare.as_str(), 4, "already exists"),
        ("quorum", &San::url(Lun::Quorum), 1, "reserved by another initiator"),
        ("data", &San::url(Lun::Data), 1, "reserved by another initiator"),
        ("none", "iscsi://10.99.99.1:1/iqn.x:y/1", 1, "cannot reach"),
        ("bad/name", spare.as_str(), 4, "not a valid disk name"),
        ("sda", "/dev/no-such-disk", 1, "cannot open"),
    ] {
        let (found, text) = add(name, disk);
        assert_eq!(found, Some(code), "{name}: {text}");
        assert!(text.contains(words), "{name}: {text}");
    }
    let unknown = stage.lab.wolfpack_raw("b", &["disk", "show", "nodisk"]).unwrap();
    assert_eq!(unknown.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("the disks are spare"));
    // Alone, a disk in userspace is proven by two sessions.
    stage.lab.power_cut("b").unwrap();
    stage.lab.wait_members(&["a"]).unwrap();
    let again = stage.lab.wolfpack("a", &["disk", "prove", "spare", "--exclusion", "reserve"]);
    let again = again.unwrap();
    assert!(again.contains("exclusion reserve, tested by a"), "{again}");
    stage.lab.wolfpack("a", &["disk", "remove", "spare"]).unwrap();
    let listed = stage.lab.wolfpack("a", &["disk", "list"]).unwrap();
    assert!(listed.contains("has no disks"), "{listed}");
}

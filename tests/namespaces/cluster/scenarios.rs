//! Every scenario that needs no real application, as a test.

use wolfpack_lab::scenarios::test as scenario;

#[test]
fn power_cut() {
    scenario("power-cut");
}

#[test]
fn service_kill() {
    scenario("service-kill");
}

#[test]
fn service_stop() {
    scenario("service-stop");
}

#[test]
fn freeze() {
    scenario("freeze");
}

#[test]
fn monitor_kill() {
    scenario("monitor-kill");
}

#[test]
fn service_and_guard_kill() {
    scenario("service-and-guard-kill");
}

#[test]
fn private_network() {
    scenario("private-network");
}

#[test]
fn network_loss() {
    scenario("network-loss");
}

#[test]
fn network_trouble() {
    scenario("network-trouble");
}

#[test]
fn network_interfaces() {
    scenario("network-interfaces");
}

#[test]
fn both_networks() {
    scenario("both-networks");
}

#[test]
fn defended() {
    scenario("defended");
}

#[test]
fn unplugged() {
    scenario("unplugged");
}

#[test]
fn disk_path() {
    scenario("disk-path");
}

#[test]
fn clean_stop() {
    scenario("clean-stop");
}

#[test]
fn power_cycle() {
    scenario("power-cycle");
}

#[test]
fn older_database() {
    scenario("older-database");
}

#[test]
fn majority() {
    scenario("majority");
}

#[test]
fn disk_quorum() {
    scenario("disk-quorum");
}

#[test]
fn share_quorum() {
    scenario("share-quorum");
}

#[test]
fn votes() {
    scenario("votes");
}

#[test]
fn witness_move() {
    scenario("witness-move");
}

#[test]
fn evict() {
    scenario("evict");
}

#[test]
fn force() {
    scenario("force");
}

#[test]
fn pause() {
    scenario("pause");
}

#[test]
fn key_change() {
    scenario("key-change");
}

#[test]
fn fenced() {
    scenario("fenced");
}

#[test]
fn fence_fails() {
    scenario("fence-fails");
}

#[test]
fn witness_moved_away() {
    scenario("witness-moved-away");
}

#[test]
fn far_witness() {
    scenario("far-witness");
}

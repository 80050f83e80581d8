//! A file system of the cluster from a naked disk of the kernel to a database-like application on it, and
//! through faults: no acknowledged line is ever lost, none is torn, and the file system is
//! clean in the end.
//!
//! `WOLFPACK_VM_FAULTS` says how many faults, `WOLFPACK_VM_SEED` which ones; without them it is a power cut.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{Array, DATA_LUN, GROUP, Path, QUORUM_BYTES, TIMEOUT, wait_for};
use wolfpack_vmlab::mirror::{Acknowledged, power_on};
use wolfpack_vmlab::scenario::on_empty_cluster;
use wolfpack_vmlab::stranger::{Stranger, Theft};
use wolfpack_vmlab::{Cluster, ClusterOptions, LabOptions, Lio, Machine, draw, initiator, lio};

const MOUNT: &str = "/srv/data";
const ACKNOWLEDGED: &str = "/run/acknowledged";

#[test]
fn an_xfs_from_disk_add_through_faults() -> Result<()> {
    // The array that can be restarted, with a disk that is large enough for an xfs.
    let lab = LabOptions { luns: vec![QUORUM_BYTES, 320 << 20], ..LabOptions::default() };
    let options =
        ClusterOptions { data: Path::Kernel, array: Array::Tgt, lab, ..ClusterOptions::default() };
    on_empty_cluster("xfs_faults", options, |cluster| {
        cluster.lab.share(&crate::program("wplab-append")?)?;
        set_up(cluster, "xfs")?;
        through_faults(cluster, 0)?;
        clean_in_the_end(cluster, "xfs")
    })
}

/// Array and nodes lose their power and their write caches at once. The witness is on that array too.
#[test]
fn an_ext4_through_a_blackout_of_array_and_nodes() -> Result<()> {
    let (array, data, witness) = (Array::CachingLio, Path::Kernel, Path::Kernel);
    let options = ClusterOptions { array, witness, data, ..ClusterOptions::default() };
    on_empty_cluster("ext4_blackout", options, |cluster| {
        let caches = cluster.lab.machine("a").sh("cat /sys/class/scsi_disk/*/cache_type")?;
        ensure!(caches == "write back\nwrite back", "the array's caches: {caches}");
        let heard = Acknowledged::listen(cluster)?;
        set_up_writer(cluster, "ext4", &heard.writer())?;
        heard.more(None)?;
        cluster.wolfpack("a", "group create last-change")?;
        for name in [lio::NAME, "a", "b"] {
            cluster.lab.machine_mut(name).power_cut()?;
        }
        cluster.power_on_array()?;
        // Alone, b has the newest database only if the witness or its own store has kept it.
        power_on(cluster, &["b"])?;
        heard.more(Some("b"))?;
        cluster.wolfpack("b", "group delete last-change")?;
        heard.check(cluster)
    })
}

/// Witness and data are disks of the kernel, on an array whose controllers change over for 30 s.
#[test]
fn an_ext4_outlasts_an_alua_transition_and_a_standby_that_may_only_read_is_reported() -> Result<()>
{
    let (array, data, witness) = (Array::Lio, Path::Kernel, Path::Kernel);
    let options = ClusterOptions { array, witness, data, ..ClusterOptions::default() };
    on_empty_cluster("ext4_alua", options, |cluster| {
        cluster.lab.share(&crate::program("wplab-append")?)?;
        set_up(cluster, "ext4")?;
        let set = |files: &str, value: u8| {
            let files = format!("/sys/kernel/config/target/{files}");
            cluster.lab.machine(lio::NAME).sh(&format!("echo {value} | tee {files}"))
        };
        let (owner, states) =
            (cluster.wait_online("a", GROUP)?, "core/*/*/alua/*/alua_access_state");
        let process = || cluster.lab.machine(&owner).sh("pgrep -x wplab-append");
        let before = process()?;
        set(states, 15)?;
        std::thread::sleep(Duration::from_secs(30));
        let told = acknowledged(cluster, &owner, 0)?;
        set(states, 0)?;
        written(cluster, &owner, told)?;
        ensure!(process()? == before, "the application was restarted");
        cluster.wait_well("a")?;

        let standby = cluster.other(&owner);
        let protections = format!("iscsi/*/*/acls/{}/*/write_protect", initiator::name(&standby));
        for (is_protected, failures) in [(1, 2), (0, 0)] {
            set(&protections, is_protected)?;
            cluster.lab.machine(&standby).sh("systemctl restart wolfpackd")?;
            cluster.wait_status(&owner, "the trials", |s| {
                (s.failed_trials.len() == failures).then_some(())
            })?;
        }
        ensure!(process()? == before, "the trials have disturbed the owner");
        strike(cluster, Fault::PowerCut, told)?;
        clean_in_the_end(cluster, "ext4")
    })
}

/// Makes the disk of a group refuse its owner, and sees that it is said.
type Refusal<'a> = &'a dyn Fn(&str) -> Result<()>;

/// What a disk may refuse: the file system finds an error, is full, the array write-protects the disk, a
/// stranger clears its registrations, or takes it and keeps it. The group goes on, elsewhere or after an
/// administrator's word, with every line that was acknowledged; its nodes stay members.
#[test]
fn an_ext4_that_cannot_be_written_or_was_stolen_and_through_faults() -> Result<()> {
    let options = ClusterOptions { data: Path::Kernel, ..ClusterOptions::default() };
    on_empty_cluster("ext4_refused", options, |cluster| {
        cluster.lab.share(&crate::program("wplab-append")?)?;
        set_up(cluster, "ext4")?;
        let stranger = Stranger::new(&cluster.lab)?;
        let refusals: [Refusal<'_>; 5] = [
            &|owner| error(cluster, owner),
            &|owner| full(cluster, owner),
            &|_| protected(cluster),
            &|_| cleared(cluster, &stranger),
            &|_| stolen(cluster, &stranger),
        ];
        let mut told = 0;
        for refusal in refusals {
            let owner = cluster.wait_online("a", GROUP)?;
            told = acknowledged(cluster, &owner, told)?;
            refusal(&owner)?;
            cluster.wait_members(&["a", "b"])?;
            let owner = cluster.revive("a", GROUP)?;
            written(cluster, &owner, told)?;
        }
        through_faults(cluster, told)?;
        clean_in_the_end(cluster, "ext4")
    })
}

/// A disk with two paths, joined by multipathd: the second one comes while lines are written, then each is
/// lost in turn. The group stays where it is, until its owner loses its power.
#[test]
fn an_ext4_over_two_paths() -> Result<()> {
    let array = Array::Lio;
    let options = ClusterOptions { data: Path::Kernel, array, ..ClusterOptions::default() };
    on_empty_cluster("ext4_two_paths", options, |cluster| {
        cluster.lab.share(&crate::program("wplab-append")?)?;
        for node in cluster.nodes() {
            node.write("/etc/multipath.conf", MULTIPATH.as_bytes())?;
            node.sh("systemd-run -q --unit=paths -p Type=notify multipathd -d -s")?;
            paths(node, 1)?;
        }
        set_up(cluster, "ext4")?;
        let owner = cluster.wait_online("a", GROUP)?;
        let mut told = acknowledged(cluster, &owner, 0)?;
        cluster.lab.machine(&owner).sh(LOAD)?;
        for node in cluster.nodes() {
            Lio::login_again(&cluster.lab, node)?;
            paths(node, 2)?;
        }
        told = acknowledged(cluster, &owner, told)?;
        cluster.lab.machine(&owner).sh("systemctl stop load")?;
        let events =
            cluster.wolfpack("a", "events --all-nodes --resource data --severity warning")?;
        ensure!(
            !events.contains("data"),
            "the new path was used before it was registered: {events}"
        );
        for wire in [Wire::Private, Wire::Storage] {
            cluster.lab.switch.cable(&owner, wire, false)?;
            paths(cluster.lab.machine(&owner), 1)?;
            told = acknowledged(cluster, &owner, told)?;
            cluster.lab.switch.cable(&owner, wire, true)?;
            paths(cluster.lab.machine(&owner), 2)?;
            told = acknowledged(cluster, &owner, told)?;
            cluster.wait_members(&["a", "b"])?;
            ensure!(cluster.wait_online("a", GROUP)? == owner, "the group has moved");
        }
        cluster.lab.machine_mut(&owner).power_cut()?;
        written(cluster, &cluster.other(&owner), told)
    })
}

/// All disks but the witness, whose reservation would fail its paths, and have whoever looks at it wait.
const MULTIPATH: &str = "defaults {\n find_multipaths no\n}\n\
                         blacklist {\n wwid \"36001405ab0001.*\"\n}\n";

/// Several writers at once, so that multipath uses a path as soon as it has it.
const LOAD: &str = "systemd-run -q --unit=load sh -c 'for n in 1 2 3 4; do \
    while dd if=/dev/zero of=/srv/data/load$n bs=64k count=8 oflag=direct status=none; do :; done & \
    done; wait'";

/// Waits until so many paths to the data disk can be used.
fn paths(node: &Machine, wanted: usize) -> Result<()> {
    wait_for(&format!("{wanted} paths on node {}", node.name()), || {
        let ask = format!("multipath -ll $(readlink -f {})", Lio::path(DATA_LUN));
        let said = node.sh(&ask).map_err(|e| format!("{e:#}"))?;
        let usable = said.matches("active ready").count();
        if usable == wanted { Ok(()) } else { Err(said) }
    })
}

/// Waits until an event of a resource has these words.
fn said(cluster: &Cluster, resource: &str, words: &str) -> Result<()> {
    let said = cluster.wait_event("a", &format!("--resource {resource}"), words)?;
    println!("{said}");
    Ok(())
}

/// An ext4 that finds an error takes no more writes, which its disk notices by itself; mended, it goes on.
fn error(cluster: &Cluster, owner: &str) -> Result<()> {
    cluster.wolfpack("a", "resource offline lines --wait")?;
    let gate = "$(basename $(readlink -f /dev/wolfpack/data))";
    let node = cluster.lab.machine(owner);
    node.sh(&format!("echo broken > /sys/fs/ext4/{gate}/trigger_fs_error"))?;
    said(cluster, "data", "read-only")?;
    cluster.wolfpack("a", &format!("group online {GROUP}")).map(drop)
}

/// No node can help: the application fails, and its resource says why, until there is room again.
fn full(cluster: &Cluster, owner: &str) -> Result<()> {
    let node = cluster.lab.machine(owner);
    node.run(&format!("dd if=/dev/zero of={MOUNT}/filler bs=64k; sync {MOUNT}/filler"))?;
    said(cluster, "lines", "is full")?;
    wait_for("room to be made where the disk is", || {
        let remove = |node| cluster.lab.machine(node).run(&format!("rm {MOUNT}/filler"));
        let removed = ["a", "b"].map(remove).into_iter().flatten().any(|out| out.success());
        if removed { Ok(()) } else { Err("it is nowhere".to_owned()) }
    })
}

fn protected(cluster: &Cluster) -> Result<()> {
    cluster.lab.target.set(DATA_LUN, "readonly=1")?;
    said(cluster, "data", "e2fsck could not repair")?;
    cluster.lab.target.set(DATA_LUN, "readonly=0")
}

/// Nobody else has it, so the owner registers anew and goes on.
fn cleared(cluster: &Cluster, stranger: &Stranger) -> Result<()> {
    stranger.clear(&cluster.place(Path::Userspace, DATA_LUN))
}

/// The stranger defends what it has taken: the cluster gets it back when it lets go.
fn stolen(cluster: &Cluster, stranger: &Stranger) -> Result<()> {
    let disk = cluster.place(Path::Userspace, DATA_LUN);
    let loot = stranger.steal(&disk, Theft::Preempt)?;
    let image = cluster.lab.target.image(DATA_LUN);
    let taken = std::fs::read(&image)?;
    said(cluster, "data", "defends its reservation")?;
    ensure!(std::fs::read(&image)? == taken, "somebody has written to a stranger's disk");
    loot.give_back()
}

/// `told`: the newest number that was acknowledged so far.
fn through_faults(cluster: &mut Cluster, mut told: u64) -> Result<()> {
    // By itself a group of two nodes moves once in six hours because of a failure, and then waits.
    cluster.wolfpack("a", &format!("group set {GROUP} --failover-threshold 1000"))?;
    for (n, fault) in (1..).zip(draw::faults(&FAULTS, &[Fault::PowerCut])?) {
        eprintln!("fault {n}: {fault:?}; {told} lines so far");
        told = strike(cluster, fault, told).with_context(|| format!("{n}: {fault:?}"))?;
    }
    Ok(())
}

/// The file system, and the application on it.
fn set_up(cluster: &Cluster, filesystem: &str) -> Result<()> {
    set_up_writer(cluster, filesystem, &format!("/share/wplab-append run data {ACKNOWLEDGED}"))
}

fn set_up_writer(cluster: &Cluster, filesystem: &str, writer: &str) -> Result<()> {
    cluster.make_file_system(filesystem, MOUNT)?;
    let say = |command: &str| cluster.wolfpack("a", command);
    say(&format!(
        "resource create lines --group {GROUP} --type generic-application --depends-on data \
         --set 'command={writer}'"
    ))?;
    say(&format!("group online {GROUP}"))?;
    cluster.wait_online("a", GROUP)?;
    Ok(())
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    Panic,
    StorageCut,
    ServiceKilled,
    ArrayRestarts,
    Moved,
}

const FAULTS: [Fault; 6] = [
    Fault::PowerCut,
    Fault::Panic,
    Fault::StorageCut,
    Fault::ServiceKilled,
    Fault::ArrayRestarts,
    Fault::Moved,
];

/// One fault at the owner, with lines under way; then all is whole again and every line that was
/// acknowledged before is there. The newest acknowledged number.
fn strike(cluster: &mut Cluster, fault: Fault, told: u64) -> Result<u64> {
    let owner = cluster.wait_online("a", GROUP)?;
    let before = acknowledged(cluster, &owner, told)?;
    match fault {
        Fault::PowerCut => {
            cluster.lab.machine_mut(&owner).power_cut()?;
            let other = cluster.other(&owner);
            written(cluster, &other, before)?;
            let machine = cluster.lab.machine_mut(&owner);
            machine.power_on()?;
            machine.wait_up()?;
        }
        Fault::Panic => {
            cluster.lab.machine(&owner).sysrq('c')?;
            cluster.lab.machine_mut(&owner).wait_up()?;
        }
        Fault::StorageCut => {
            cluster.lab.switch.cable(&owner, Wire::Storage, false)?;
            let other = cluster.other(&owner);
            written(cluster, &other, before)?;
            cluster.lab.switch.cable(&owner, Wire::Storage, true)?;
        }
        Fault::ServiceKilled => {
            cluster.lab.machine(&owner).sh("systemctl kill -s KILL wolfpackd")?;
        }
        Fault::ArrayRestarts => {
            cluster.lab.target.power_off()?;
            cluster.lab.target.power_on()?;
        }
        Fault::Moved => {
            let other = cluster.other(&owner);
            cluster.wolfpack("a", &format!("group move {GROUP} --to {other}"))?;
            written(cluster, &other, before)?;
        }
    }
    cluster.wait_members(&["a", "b"])?;
    let owner = cluster.wait_online("a", GROUP)?;
    written(cluster, &owner, before)?;
    Ok(before)
}

/// The newest number that the application of a node has acknowledged, once it is above one.
fn acknowledged(cluster: &Cluster, node: &str, above: u64) -> Result<u64> {
    wait_for(&format!("node {node} to acknowledge more than {above}"), || {
        let text = cluster.lab.machine(node).read(ACKNOWLEDGED).map_err(|e| format!("{e:#}"))?;
        let number = text.trim().parse().map_err(|e| format!("{text:?}: {e}"))?;
        if number > above { Ok(number) } else { Err(format!("{number} is the newest")) }
    })
}

/// Waits until a node has written beyond a number, and checks every line up to there.
fn written(cluster: &Cluster, node: &str, before: u64) -> Result<()> {
    acknowledged(cluster, node, before)?;
    let machine = cluster.lab.machine(node);
    let check = machine.run_for(&format!("/share/wplab-append check {MOUNT}/lines"), TIMEOUT)?;
    ensure!(check.success(), "on node {node}: {}{}", check.stdout, check.stderr);
    let there: u64 = check.stdout.trim().parse()?;
    ensure!(there > before, "{before} lines were acknowledged, and {there} are there");
    Ok(())
}

fn clean_in_the_end(cluster: &Cluster, filesystem: &str) -> Result<()> {
    cluster.wolfpack("a", &format!("group offline {GROUP} --wait"))?;
    let disk = cluster.place(Path::Kernel, DATA_LUN);
    let look = match filesystem {
        "xfs" => format!("xfs_repair -n {disk}"),
        _ => format!("e2fsck -fn {disk}"),
    };
    cluster.lab.machine("a").sh(&look).map(drop).context("the file system is not clean")
}

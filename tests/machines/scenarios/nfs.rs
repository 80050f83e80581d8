//! An NFS server that moves with its disk, as `docs/resources/file-share.md` says: a client goes on writing to
//! a file that it has locked, through a power cut and a planned move, and nobody else gets the lock.

use anyhow::{Result, ensure};
use wolfpack_vmlab::cluster::{GROUP, Path, wait_for};
use wolfpack_vmlab::scenario::on_empty_cluster;
use wolfpack_vmlab::{Cluster, ClusterOptions, MachineOptions};

const MOUNT: &str = "/srv/data";
const CLIENT: &str = "user";
const CLIENT_HOST: u8 = 3;
/// The newest number that the client has written, synchronously, to the file that it has locked.
const TOLD: &str = "/run/told";

/// What the page tells administrators to write on every node. The times make the scenario short.
const FILES: [(&str, &str); 3] = [
    (
        "/etc/nfs.conf",
        "[nfsd]\nvers3=n\ngrace-time=15\nlease-time=15\n[nfsdcld]\nstoragedir=/srv/data/.nfsdcld\n",
    ),
    (
        "/etc/systemd/system/nfs-server.service.d/cluster.conf",
        "[Unit]\nRequires=nfsdcld.service\n[Service]\nExecStart=\n\
         ExecStart=unshare --uts sh -c 'hostname files && exec rpc.nfsd'\n",
    ),
    ("/etc/systemd/system/nfsdcld.service.d/cluster.conf", "[Unit]\nPartOf=nfs-server.service\n"),
];

/// Writes numbers to a file that it has locked, until that fails.
const HOLDER: &str = "\
exec 9>>/mnt/lines
flock 9 || exit 1
n=0
while n=$((n+1)); echo $n >&9 && sync /mnt/lines; do echo $n >/run/told; sleep 0.2; done
echo failed >/run/told
";

#[test]
fn an_nfs_client_keeps_its_locks() -> Result<()> {
    let files = FILES.map(|(path, text)| (path.to_owned(), text.to_owned())).to_vec();
    let options = ClusterOptions { data: Path::Kernel, files, ..ClusterOptions::default() };
    on_empty_cluster("nfs", options, |cluster| {
        set_up(cluster)?;
        cluster.lab.add(CLIENT, CLIENT_HOST, MachineOptions::default())?;
        cluster.lab.boot()?;
        let client = cluster.lab.machine(CLIENT);
        client.write("/run/holder", HOLDER.as_bytes())?;
        client.sh(&format!("{} /mnt", mount()))?;
        client.sh("setsid sh /run/holder >/run/holder.log 2>&1 </dev/null &")?;
        let before = goes_on(cluster, 0)?;
        ensure!(is_locked(cluster, "b")?, "nobody holds the lock from the beginning");

        cluster.lab.machine_mut("a").power_cut()?;
        let after = goes_on(cluster, before)?;
        let a = cluster.lab.machine_mut("a");
        a.power_on()?;
        a.wait_up()?;
        cluster.wait_members(&["a", "b"])?;
        ensure!(is_locked(cluster, "a")?, "the lock was lost in the power cut");

        cluster.wolfpack("a", &format!("group move {GROUP} --to a"))?;
        goes_on(cluster, after)?;
        ensure!(is_locked(cluster, "b")?, "the lock was lost in the planned move");

        // And it can be had when it is given back.
        cluster.lab.machine(CLIENT).sh("pkill -f /run/holder")?;
        wait_for("the lock to be free", || match is_locked(cluster, "b") {
            Ok(false) => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

fn set_up(cluster: &Cluster) -> Result<()> {
    cluster.make_file_system("ext4", MOUNT)?;
    let address = Cluster::cluster_address();
    for command in [
        format!(
            "resource create server --group {GROUP} --type generic-service --depends-on data \
             --set unit=nfs-server"
        ),
        format!(
            "resource create files --group {GROUP} --type file-share --depends-on server \
             --set protocol=nfs --set path={MOUNT} --set 'clients=*' \
             --set fsid=0 --set options=rw,sync,no_subtree_check,no_root_squash"
        ),
        format!(
            "resource create address --group {GROUP} --type ip-address --depends-on files \
             --set network=public --set address={address}/24"
        ),
        format!("group online {GROUP}"),
    ] {
        cluster.wolfpack("a", &command)?;
    }
    let owner = cluster.wait_online("a", GROUP)?;
    ensure!(owner == "a", "the group is on node {owner}");
    Ok(())
}

/// The export is the server's root (`fsid=0`): the way to it would lead through the machines' own root,
/// an overlay, which the kernel cannot export.
fn mount() -> String {
    format!("mount -t nfs4 {}:/", Cluster::cluster_address())
}

/// Waits until the client has written a higher number.
fn goes_on(cluster: &Cluster, above: u64) -> Result<u64> {
    wait_for(&format!("the client to write more than {above}"), || {
        let text = cluster.lab.machine(CLIENT).read(TOLD).map_err(|e| format!("{e:#}"))?;
        let number = text.trim().parse().map_err(|e| format!("it said {text:?}: {e}"))?;
        if number > above { Ok(number) } else { Err(format!("{number} is the newest")) }
    })
}

/// Whether another client, on this node, is refused the lock.
fn is_locked(cluster: &Cluster, node: &str) -> Result<bool> {
    let machine = cluster.lab.machine(node);
    machine.sh(&format!("mkdir -p /run/look && {} /run/look", mount()))?;
    let tried = machine.run("flock --nonblock --conflict-exit-code 7 /run/look/lines true")?;
    machine.sh("umount /run/look")?;
    ensure!([0, 7].contains(&tried.status), "flock: {tried:?}");
    Ok(tried.status == 7)
}

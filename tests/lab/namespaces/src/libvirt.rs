//! A real libvirt on each node of a lab, and the group `erp` with a guest whose disk is on the network.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use crate::clock::wait_for;
use crate::guest::{self, Writer};
use crate::lab::{Lab, TIMEOUT};
use crate::process::Background;
use crate::replicated::run;
use crate::scenarios::Stage;

/// `$0` is the node's directory.
const MOUNTS: &str = "mount --bind $0/root/run /run
for dir in /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt /var/backups; do
  mkdir -p $dir $0/libvirt$dir; mount --bind $0/libvirt$dir $dir
done";
/// `$1` is the node's number. libvirt waits until an ended QEMU is reaped, which the first process of a container
/// may do only after seconds.
const LIBVIRTD: &str = r#"(cat /etc/passwd; echo libvirt-qemu:x:64055:64055::/:/bin/false) > /run/passwd; mount --bind /run/passwd /etc/passwd
(cat /etc/group; echo libvirt-qemu:x:64055:) > /run/group; mount --bind /run/group /etc/group
printf '%s\n' 'security_driver="none"' 'user="root"' 'group="root"' remember_owner=0 'cgroup_controllers=[]' \
  'namespaces=[]' 'stdio_handler="file"' > /etc/libvirt/qemu.conf
printf '%s\n' 'auth_unix_rw="none"' "host_uuid='00000000-0000-0000-0000-00000000000$1'" > /etc/libvirt/libvirtd.conf
hostname node$1; exec tini -s -- setpriv --pdeathsig KILL libvirtd"#;

#[derive(Debug)]
pub struct Hosts {
    pub writer: Writer,
    /// By node and name.
    programs: BTreeMap<(&'static str, &'static str), Background>,
    _storage: Background,
}

/// What `virsh` connects to from outside.
#[must_use]
pub fn uri(lab: &Lab, node: &str) -> String {
    format!("qemu+unix:///system?socket={}", socket(lab, node).display())
}

fn socket(lab: &Lab, node: &str) -> PathBuf {
    lab.node(node).root_files().join("run/libvirt/libvirt-sock")
}

#[must_use]
pub fn domain(lab: &Lab) -> String {
    let disk = "<disk type='network'><driver cache='none'/><source protocol='nbd'><host name='10.77.0.200'/></source>";
    guest::domain(
        &lab.dir().join("guest").display().to_string(),
        disk,
        "<interface type='bridge'><source bridge='guests'/>",
    )
}

impl Hosts {
    /// Makes the cluster and the group, which is still offline.
    ///
    /// # Errors
    /// A command fails.
    pub fn create(stage: &mut Stage<'_>) -> Result<Self> {
        stage
            .lab
            .nodes
            .iter()
            .try_for_each(|node| fs::create_dir_all(node.root_files().join("run")))?;
        stage.make_empty_cluster()?;
        let (lab, image) = (&stage.lab, stage.lab.dir().join("guest.img"));
        guest::build(&lab.dir().join("guest"))?;
        File::create(&image)?.set_len(1 << 20)?;
        let mut nbd = lab.client_ns.command("qemu-nbd")?;
        let storage = Background::start(
            nbd.args(["--persistent", "--shared=0", "--format=raw"]).arg(image),
            &lab.dir().join("nbd.log"),
        )?;
        let mut hosts = Self {
            writer: Writer::start(&lab.client_ns, Duration::ZERO)?,
            programs: BTreeMap::new(),
            _storage: storage,
        };
        lab.nodes.iter().try_for_each(|node| hosts.boot(lab, node.name()))?;
        run(lab, "group create erp --preferred a")?;
        // A power cut of the lab ends all writes, as a watchdog would.
        let create = "resource create guest --group erp --type virtual-machine --set storage=shared --set runs_outside=false --set";
        lab.wolfpack(
            "a",
            &Vec::from_iter(create.split(' ').chain([&*format!("domain={}", domain(lab))])),
        )?;
        Ok(hosts)
    }

    /// Gives a node that has got power its bridge and its programs.
    ///
    /// # Errors
    /// One does not start.
    pub fn boot(&mut self, lab: &Lab, node: &'static str) -> Result<()> {
        let (switch, port) =
            (lab.switch.netns(), format!("g{}", crate::clock::now_us() % 1_000_000_000));
        lab.node(node).netns()?.ip(&format!(
            "link add guests up type bridge\nlink add uplink master guests up type veth peer {port} netns {}",
            switch.name()
        ))?;
        switch.ip(&format!("link set {port} master public up"))?;
        ["libvirtd", "wolfpack-guests"]
            .into_iter()
            .try_for_each(|program| self.start(lab, node, program))
    }

    /// Starts `libvirtd` or `wolfpack-guests`, after killing the one that runs.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(&mut self, lab: &Lab, name: &'static str, program: &'static str) -> Result<()> {
        self.stop(name, program);
        let is_gone = || program != "libvirtd" || UnixStream::connect(socket(lab, name)).is_err();
        wait_for("the former one to end", TIMEOUT, || {
            is_gone().then_some(()).ok_or_else(String::new)
        })?;
        let (node, script) =
            (lab.node(name), if program == "libvirtd" { LIBVIRTD } else { "exec $2 --config $3" });
        let mut command = node.netns()?.command("unshare")?;
        command.args(["-mu", "sh", "-ec", &format!("{MOUNTS}\n{script}")]).arg(node.dir());
        command
            .arg(node.host().to_string())
            .arg(lab.binaries.directory().join(program))
            .arg(node.config_file());
        self.programs.insert(
            (name, program),
            Background::start(&mut command, &node.dir().join(format!("{program}.log")))?,
        );
        wait_for("libvirt", TIMEOUT, || {
            UnixStream::connect(socket(lab, name)).map(drop).map_err(|e| e.to_string())
        })
    }

    pub fn stop(&mut self, name: &'static str, program: &'static str) {
        self.programs.remove(&(name, program));
    }
}

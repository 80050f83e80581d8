//! Machines with a local disk each, a mirror on them, and a writer whose acknowledgements are heard outside.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use wolfpack_lab::intruder::capture;
use wolfpack_lab::network::Wire;

use crate::cluster::{GROUP, TIMEOUT, wait_for};
use crate::{Cluster, ClusterOptions};

pub const MOUNT: &str = "/srv/data";
/// The device of a mirror's volume in the volume group of [`volume_groups`].
pub const VOLUME: &str = "vg0-wolfpack--data";
const CLIENT_HOST: u8 = 200;

pub fn options(nodes: u8) -> ClusterOptions {
    let mut options = ClusterOptions { nodes, ..ClusterOptions::default() };
    options.lab.machine.local_disk = Some(1 << 30);
    options
}

pub fn volume_groups(cluster: &Cluster) -> Result<()> {
    cluster.nodes().try_for_each(|node| node.sh("vgcreate -q vg0 /dev/vdc").map(drop))
}

/// Makes the mirror `data` by these options, and its group with the writer.
pub fn set_up(cluster: &Cluster, mirror: &str) -> Result<Acknowledged> {
    let heard = Acknowledged::listen(cluster)?;
    println!("{}", cluster.long("a", &format!("disk mirror data {mirror}"))?);
    let writer = heard.writer();
    for command in [
        format!("group create {GROUP} --preferred a,b"),
        // By itself a group of two nodes moves once in six hours because of a failure, and then waits.
        format!("group set {GROUP} --failover-threshold 1000"),
        format!(
            "resource create data --group {GROUP} --type physical-disk --set disk=data \
             --set mount_point={MOUNT}"
        ),
        format!(
            "resource create lines --group {GROUP} --type generic-application --depends-on data \
             --set 'command={writer}'"
        ),
        format!("group online {GROUP}"),
    ] {
        cluster.wolfpack("a", &command)?;
    }
    Ok(heard)
}

/// Waits until the kernels of both nodes and the record agree that the copies are equal.
pub fn whole(cluster: &Cluster, nodes: [&str; 2]) -> Result<()> {
    wait_for("both copies to be good", || {
        for node in nodes {
            let ask = "cat /proc/drbd; wolfpack database get Mirrors/data Standing";
            let said = cluster.lab.machine(node).sh(ask).map_err(|e| format!("{e:#}"))?;
            let all = ["cs:Connected", "ds:UpToDate/UpToDate", "both"];
            if !all.iter().all(|words| said.contains(words)) {
                return Err(format!("node {node} says {said}"));
            }
        }
        Ok(())
    })
}

/// Waits until a command's answer has these words.
pub fn says(cluster: &Cluster, node: &str, command: &str, words: &str) -> Result<String> {
    wait_for(&format!("'{command}' to say '{words}'"), || {
        let out = cluster.lab.machine(node).run(&format!("wolfpack {command}"));
        let said = out.map(|out| out.stdout + &out.stderr).map_err(|e| format!("{e:#}"))?;
        if said.contains(words) { Ok(said) } else { Err(said) }
    })
}

/// Whether a capture of all networks has a text that the owner writes to the mirror meanwhile.
pub fn is_overheard(cluster: &Cluster, owner: &str, mount: &str) -> Result<bool> {
    const PLANTED: &str = "CARD-4711";
    let write =
        format!("yes {PLANTED} | dd of={mount}/planted bs=1k count=16 iflag=fullblock conv=fsync");
    let switch = &cluster.lab.switch;
    std::thread::scope(|scope| {
        let span = Duration::from_secs(10);
        let captures =
            Wire::ALL.map(|wire| scope.spawn(move || capture(switch, wire, owner, span)));
        while !captures[0].is_finished() {
            cluster.lab.machine(owner).sh(&write)?;
        }
        let mut heard = Vec::new();
        for capture in captures {
            heard.extend(capture.join().expect("it does not panic")?.concat());
        }
        ensure!(heard.len() > 16 << 10, "the capture lacks the writes");
        Ok(String::from_utf8_lossy(&heard).contains(PLANTED))
    })
}

/// Both at once: a start under emulation is long.
pub fn power_on(cluster: &mut Cluster, nodes: &[&str]) -> Result<()> {
    nodes.iter().try_for_each(|node| cluster.lab.machine_mut(node).power_on())?;
    nodes.iter().try_for_each(|node| cluster.lab.machine_mut(node).wait_up())
}

#[derive(Debug)]
struct Heard {
    newest: u64,
    from: String,
    at: Instant,
    longest_silence: Duration,
    breach: Option<String>,
}

/// Hears each line that is acknowledged. The next one is the number of lines in the file, plus one: a number that does
/// not rise means that an acknowledged line was lost, or that two nodes write.
#[derive(Debug)]
pub struct Acknowledged {
    heard: Arc<Mutex<Heard>>,
    at: SocketAddr,
}

impl Acknowledged {
    /// Also gives the machines the writer.
    pub fn listen(cluster: &Cluster) -> Result<Self> {
        cluster.lab.share(&cluster.lab.binaries()?.cli.with_file_name("wplab-append"))?;
        let bind = || UdpSocket::bind((Wire::Public.address(CLIENT_HOST), 0));
        let bound = cluster.client_ns.thread("bind", bind)?;
        let Ok(socket) = bound.join() else { bail!("the listener has panicked") };
        let socket = socket??;
        let at = socket.local_addr()?;
        let nodes: Vec<_> =
            cluster.nodes().map(|m| (m.address(Wire::Public), m.name().to_owned())).collect();
        let heard = Arc::new(Mutex::new(Heard {
            newest: 0,
            from: String::new(),
            at: Instant::now(),
            longest_silence: Duration::ZERO,
            breach: None,
        }));
        let own = Arc::clone(&heard);
        // It ends with the test's process.
        std::thread::spawn(move || {
            let mut number = [0; 8];
            while let Ok((8, sender)) = socket.recv_from(&mut number) {
                let (number, mut heard) = (u64::from_be_bytes(number), own.lock().unwrap());
                let from = nodes.iter().find(|(ip, _)| sender.ip() == *ip).map_or("?", |n| &n.1);
                if number <= heard.newest {
                    let (newest, other) = (heard.newest, heard.from.clone());
                    let breach = format!("{from} has acknowledged {number} after {other} {newest}");
                    heard.breach.get_or_insert(breach);
                }
                heard.longest_silence = heard.longest_silence.max(heard.at.elapsed());
                (heard.newest, heard.from, heard.at) = (number, from.into(), Instant::now());
            }
        });
        Ok(Self { heard, at })
    }

    /// The command that writes lines into `$WOLFPACK_DISK_DATA`, and is heard here.
    pub fn writer(&self) -> String {
        format!("/share/wplab-append run data /run/acknowledged {}", self.at)
    }

    /// Waits for some more lines, from `node` if one is named. The node that writes them.
    pub fn more(&self, node: Option<&str>) -> Result<String> {
        let before = self.heard.lock().unwrap().newest;
        let from = wait_for(&format!("more than {before} lines from {node:?}"), || {
            let heard = self.heard.lock().unwrap();
            let wanted = heard.newest > before + 5 && node.is_none_or(|node| node == heard.from);
            let over = wanted || heard.breach.is_some();
            if over { Ok(heard.from.clone()) } else { Err(format!("{heard:?}")) }
        })?;
        match &self.heard.lock().unwrap().breach {
            Some(breach) => bail!("{breach}"),
            None => Ok(from),
        }
    }

    /// The newest line, and the longest silence since this was last asked.
    pub fn figures(&self) -> (u64, Duration) {
        let mut heard = self.heard.lock().unwrap();
        (heard.newest, std::mem::take(&mut heard.longest_silence))
    }

    /// A person has chosen to lose lines.
    pub fn forget(&self) {
        self.heard.lock().unwrap().newest = 0;
    }

    /// Reads all lines back, on the node that writes.
    pub fn check(&self, cluster: &Cluster) -> Result<()> {
        let (node, told) = (self.more(None)?, self.heard.lock().unwrap().newest);
        let check = format!("/share/wplab-append check {MOUNT}/lines");
        let check = cluster.lab.machine(&node).run_for(&check, TIMEOUT)?;
        ensure!(check.success(), "on node {node}: {}{}", check.stdout, check.stderr);
        let there: u64 = check.stdout.trim().parse()?;
        ensure!(there >= told, "{told} lines were acknowledged, and {there} are there");
        Ok(())
    }
}

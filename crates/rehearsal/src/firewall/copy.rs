//! Loads rules into a network namespace, and sends packets to it from a second one. Both end with their thread,
//! and neither is connected to anything else.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsRawFd;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use nix::net::if_::if_nameindex;
use nix::sched::{CloneFlags, setns, unshare};
use socket2::{Domain, Socket, Type};

use super::run;
use super::{Passed, Question, Rules, Target};

/// Without ARP a frame goes to the sender's own hardware address, so both ends of the cable have this one.
const LINK: &str = "address 02:00:00:00:00:01 arp off";
const DELIVERY: Duration = Duration::from_millis(30);
/// New links take a moment until they carry packets.
const WARM_UPS_MAX: usize = 60;

pub(super) fn ask(rules: &Rules, question: &Question) -> Result<Passed> {
    let names = Vec::from_iter(
        if_nameindex()?.iter().map(|interface| interface.name().to_string_lossy().into_owned()),
    );
    // A rule that names an interface by its index cannot be loaded without it.
    let is_needed = |name: &String| {
        rules.lines().any(|line| {
            line.contains(name) && ["iif ", "oif ", "device"].iter().any(|word| line.contains(word))
        })
    };
    let others =
        names.into_iter().filter(is_needed).chain(question.onward.clone().map(|(_, name)| name));
    let others =
        BTreeSet::from_iter(others.filter(|name| name != "lo" && *name != question.interface));
    let work = || Copy::new(question, &others)?.judge(rules);
    thread::scope(|scope| scope.spawn(work).join())
        .map_err(|_| anyhow!("the thread with the copy has panicked"))?
}

struct Copy<'a> {
    question: &'a Question,
    client: File,
    node: File,
}

fn new_namespace() -> Result<File> {
    unshare(CloneFlags::CLONE_NEWNET)?;
    Ok(File::open("/proc/thread-self/ns/net")?)
}

fn configure(interface: &str, addresses: &BTreeSet<IpAddr>) -> Result<()> {
    let mut lines = vec!["link set lo up".into(), format!("link set dev {interface} {LINK} up")];
    lines.extend(addresses.iter().map(|ip| {
        format!("address add {ip} dev {interface} {}", if ip.is_ipv6() { "nodad" } else { "" })
    }));
    lines.push(format!(
        "route add {}/0 dev {interface}\n",
        if addresses.iter().any(IpAddr::is_ipv6) { "::" } else { "0.0.0.0" }
    ));
    run(&["ip", "-batch", "-"], &lines.join("\n")).map(drop)
}

impl<'a> Copy<'a> {
    fn new(question: &'a Question, others: &BTreeSet<String>) -> Result<Self> {
        let client = new_namespace()?;
        let node = new_namespace()?;
        let interface = &question.interface;
        let far = format!("/proc/{}/fd/{}", std::process::id(), client.as_raw_fd());
        // The kernel takes a second for the carrier if both ends have one index.
        let mut links = format!(
            "link add name {interface} index 1000 type veth peer name client netns {far}\n"
        );
        for (number, name) in others.iter().enumerate() {
            links += &format!(
                "link add name {name} type veth peer name end{number}\nlink set dev {name} up\nlink set end{number} up\n"
            );
        }
        run(&["ip", "-batch", "-"], &links)?;
        configure(interface, &question.targets.iter().map(|target| target.address.ip()).collect())?;
        setns(&client, CloneFlags::CLONE_NEWNET)?;
        configure("client", &question.sources)?;
        Ok(Self { question, client, node })
    }

    fn judge(&self, rules: &Rules) -> Result<Passed> {
        let all = self.question.all();
        let works = (0..WARM_UPS_MAX).any(|_| self.send().is_ok_and(|passed| passed == all));
        ensure!(works, "its copy passes no packets even without rules");
        for (command, text) in &rules.0 {
            run(&Vec::from_iter(command.split(' ')), text)?;
        }
        let Some((server, interface)) = &self.question.onward else { return self.send() };
        let (ip, family) = if server.is_ipv4() { ("ip", "ipv4") } else { ("ip6", "ipv6") };
        fs::write(format!("/proc/sys/net/{family}/conf/all/forwarding"), "1")?;
        run(&["ip", "route", "add", &server.ip().to_string(), "dev", interface], "")?;
        let balancer = format!(
            "table {ip} wolfpack {{\nchain arriving {{ type nat hook prerouting priority -101; meta l4proto {{ tcp, udp }} dnat to {server}; }}\n\
             chain leaving {{ type filter hook postrouting priority 500; {ip} daddr {} meta l4proto {{ tcp, udp }} counter drop; }}\n}}\n",
            server.ip()
        );
        run(&["nft", "-f", "-"], &balancer)?;
        self.send()?;
        let is_dropped = run(&["nft", "list", "table", ip, "wolfpack"], "")?.contains("packets 0 ");
        Ok(if is_dropped { Passed::new() } else { all })
    }

    /// Ends in the node's namespace.
    fn send(&self) -> Result<Passed> {
        setns(&self.node, CloneFlags::CLONE_NEWNET)?;
        let (udp, tcp): (Vec<Target>, Vec<_>) =
            self.question.targets.iter().partition(|target| target.is_udp);
        let _listeners = tcp
            .iter()
            .map(|target| TcpListener::bind(target.address))
            .collect::<Result<Vec<_>, _>>()?;
        let receivers = udp
            .iter()
            .map(|target| UdpSocket::bind(target.address))
            .collect::<Result<Vec<_>, _>>()?;
        setns(&self.client, CloneFlags::CLONE_NEWNET)?;
        let mut attempts = Vec::new();
        for (target, source) in self.question.all() {
            let socket = Socket::new(
                Domain::for_address(target.address),
                if target.is_udp { Type::DGRAM } else { Type::STREAM },
                None,
            )?;
            socket.set_nonblocking(true)?;
            socket.bind(&SocketAddr::new(source, 0).into())?;
            // Only the arrival counts.
            let _ = socket.connect(&target.address.into()).and_then(|()| socket.send(&[0]));
            if !target.is_udp {
                attempts.push(((target, source), socket));
            }
        }
        setns(&self.node, CloneFlags::CLONE_NEWNET)?;
        thread::sleep(DELIVERY);
        let mut passed: Passed = attempts
            .iter()
            .filter(|(_, socket)| socket.peer_addr().is_ok())
            .map(|(packet, _)| *packet)
            .collect();
        for (target, receiver) in udp.into_iter().zip(receivers) {
            receiver.set_nonblocking(true)?;
            passed.extend(
                std::iter::from_fn(|| receiver.recv_from(&mut [0]).ok())
                    .map(|(_, from)| (target, from.ip())),
            );
        }
        Ok(passed)
    }
}

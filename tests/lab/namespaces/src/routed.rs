//! A lab whose switch is a router. Node H has only the network `public`, with `10.77.H.1/24` and `fd77:H::1/64`,
//! behind the router's interface `toH`. Client and witness stay where they are.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::Result;

use crate::clock::wait_for;
use crate::lab::{Lab, PORT, TIMEOUT};
use crate::netns::{Netns, output};
use crate::process::Background;
use crate::replicated::run;
use crate::scenarios::Stage;
use crate::servers::sysctl;
use crate::watch::client::{Client, PERIOD};

/// Of the group `web`. They are in no subnet.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 50, 0, 50);
pub const ADDRESS_V6: &str = "fd50::50";
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
/// Sessions begin at once. Their hold time is the default of 240 s, and nobody heeds the carrier.
const TIMES: &str =
    "connect delay time 1; connect retry time 1; error wait time 1,1; check link off;";

pub(crate) fn connect(router: &Netns, port: &str, machine: &Netns, host: u8) -> Result<()> {
    router.ip(&format!("link set {port} master to{host}"))?;
    machine.ip(&format!(
        "link set public up\naddress add 10.77.{host}.1/24 dev public\naddress add fd77:{host}::1/64 dev public nodad
route add default via 10.77.{host}.254\nroute add ::/0 via fd77:{host}::fe"
    ))
}

/// Before the nodes have power.
///
/// # Errors
/// What the kernel says.
pub fn wire(lab: &mut Lab) -> Result<()> {
    lab.switch.is_router = true;
    let router = lab.switch.netns();
    for (name, value) in [
        ("ipv4/ip_forward", "1"),
        ("ipv4/conf/all/rp_filter", "0"),
        ("ipv4/conf/default/rp_filter", "0"),
    ] {
        sysctl(router, name, value)?;
    }
    router.ip(&format!("address add {ROUTER}/24 dev public"))?;
    lab.client_ns.ip(&format!("route add default via {ROUTER}"))?;
    for node in &lab.nodes {
        let (host, text) = (node.host(), fs::read_to_string(node.config_file())?);
        router.ip(&format!(
            "link add to{host} up type bridge\naddress add 10.77.{host}.254/24 dev to{host}\naddress add fd77:{host}::fe/64 dev to{host} nodad"
        ))?;
        let text = Vec::from_iter(text.split("\n\n").filter(|part| !part.contains("internal")))
            .join("\n\n");
        let text = (1..=lab.nodes.len()).fold(text, |text, n| {
            text.replace(
                &format!("private = \"10.88.0.{n}\", public = \"10.77.0.{n}"),
                &format!("public = \"10.77.{n}.1"),
            )
        });
        fs::write(node.config_file(), text)?;
        node.give_own_files()?;
    }
    Ok(())
}

/// Adds a resource to `web`. `rest`: its name, type and options.
///
/// # Errors
/// It is refused.
pub fn add(lab: &Lab, rest: &str) -> Result<()> {
    run(lab, &format!("resource create --group web {}", rest.replacen(' ', " --type ", 1)))
        .map(drop)
}

/// Makes the cluster, and `web` with the application `app`, which the client then asks at `front`.
///
/// # Errors
/// A command fails.
pub fn create(stage: &mut Stage<'_>, front: Ipv4Addr) -> Result<()> {
    wire(&mut stage.lab)?;
    stage.make_empty_cluster()?;
    let lab = &mut stage.lab;
    lab.client = Client::start(&lab.client_ns, SocketAddrV4::new(front, PORT), PERIOD)?;
    run(lab, "group create web --preferred a,b")?;
    let command = format!(
        "--set=command={}/wolfpack-demo-app --port {PORT}",
        lab.binaries.directory().display()
    );
    lab.wolfpack(
        "a",
        &["resource", "create", "app", "--group=web", "--type=generic-application", &command],
    )
    .map(drop)
}

fn bird(machine: &Netns, directory: &Path, configuration: &str) -> Result<Background> {
    fs::write(
        directory.join("bird.conf"),
        format!("log stderr all; protocol device {{}}\n{configuration}"),
    )?;
    Background::start(
        machine.command("bird")?.arg("-fl").current_dir(directory),
        &directory.join("bird.log"),
    )
}

/// Starts a node's BIRD with the manual's configuration, and waits for its session.
///
/// # Errors
/// That does not begin.
pub fn start_speaker(lab: &Lab, node: &str) -> Result<Background> {
    let node = lab.node(node);
    let (host, own) = (node.host(), node.own_files());
    let page = include_str!("../../../../docs/resources/bgp-route.md")
        .split("```")
        .nth(1)
        .unwrap_or_default();
    let text =
        page.replace("protocol device {}", "").replace("10.77.1.", &format!("10.77.{host}."));
    let text = text
        .replace("eth0", "public")
        .replace("/run", &own.to_string_lossy())
        .replace("local as", &format!("{TIMES} local as"));
    let speaker = bird(node.netns()?, &own, &text)?;
    wait_for("a BGP session", TIMEOUT, || {
        match output(
            "birdc",
            &["-s", &own.join("bird.ctl").to_string_lossy(), "show protocols"],
            None,
        ) {
            Ok(said) if said.contains("Established") => Ok(()),
            other => Err(format!("{other:?} {:?}", fs::read_to_string(own.join("bird.log")))),
        }
    })?;
    Ok(speaker)
}

/// Gives `web` its addresses and their `route`. Returns the BIRDs of the router and of nodes a and b.
///
/// # Errors
/// A command fails.
pub fn announce_by_bgp(lab: &Lab) -> Result<[Background; 3]> {
    let session = |host: u8| {
        format!(
            "protocol bgp {{ local as 65000; neighbor 10.77.{host}.1 as 65001; {TIMES} ipv4 {{ import all; export none; }}; ipv6 {{ import all; export none; }}; }}\n"
        )
    };
    let kernel = ["ipv4", "ipv6"]
        .map(|family| format!("protocol kernel {{ {family} {{ export all; }}; }}\n"))
        .concat();
    let router = bird(
        lab.switch.netns(),
        lab.dir(),
        &format!("router id {ROUTER};\n{kernel}{}{}", session(1), session(2)),
    )?;
    let own = lab.node("a").give_own_files()?.display().to_string();
    add(lab, &format!("v4 ip-address --set address={ADDRESS}/32 --set announce=none"))?;
    add(lab, &format!("v6 ip-address --set address={ADDRESS_V6}/128 --set announce=none"))?;
    add(
        lab,
        &format!(
            "route bgp-route --depends-on v4 --depends-on v6 --set socket={own}/bird.ctl --set directory={own}"
        ),
    )?;
    Ok([router, start_speaker(lab, "a")?, start_speaker(lab, "b")?])
}

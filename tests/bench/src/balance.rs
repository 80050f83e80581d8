//! `cargo xtask bench balance`: two balancers before two nginx, and `wrk` as their client. All are in
//! namespaces of one machine, and share its processors.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions, TIMEOUT, cluster_address};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;
use wolfpack_lab::scenarios::Stage;
use wolfpack_lab::{replicated, servers};
use xtask::programs::to_measure;
use xtask::step::Steps;

use crate::spread::spread;

const NGINX: &str = "daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; keepalive_requests 100000000; server { listen 80; return 200 ok; } }";
const HAPROXY: &str = "global\n maxconn 400\nlisten web\n mode tcp\n bind :80\n timeout connect 1s\n timeout client 1m
 timeout server 1m\n server one 10.77.0.11:80 check\n server two 10.77.0.12:80 check\n";
const ATTEMPT: Duration = Duration::from_millis(20);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Measure the programs of this directory, instead of building them
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Runs of each, in turns and in a new lab
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    n: u8,
}

#[derive(Clone, Copy)]
enum Balancer {
    Wolfpack(&'static str),
    Haproxy,
    Ipvs,
}

/// Starts a program whose last argument is its configuration. `DIR` is a directory of the machine.
fn start(
    lab: &Lab,
    machine: &Netns,
    (program, options): (&str, &str),
    configuration: &str,
) -> Result<Background> {
    let dir = lab.dir().join(machine.name());
    fs::create_dir_all(&dir)?;
    fs::write(dir.join(program), configuration)?;
    let mut command = machine.command(program)?;
    command
        .args(options.split(' ').map(|word| word.replace("DIR", &dir.to_string_lossy())))
        .arg(dir.join(program));
    Background::start(&mut command, &dir.join(format!("{program}.log")))
}

fn start_peer(lab: &Lab, balancer: Balancer, name: &str) -> Result<Vec<Background>> {
    let (machine, host, address) = (
        Netns::create(&format!("{}-{name}", lab.prefix()))?,
        lab.node(name).host(),
        cluster_address(),
    );
    Wire::ALL.into_iter().try_for_each(|wire| lab.switch.plug(&machine, name, wire, host))?;
    let priority = 200 - 50 * host;
    let mut configuration = format!(
        "vrrp_instance web {{\ninterface public\nvirtual_router_id 7\npriority {priority}\nvirtual_ipaddress {{\n{address}/24\n}}\n}}\n"
    );
    let mut running = Vec::new();
    match balancer {
        Balancer::Haproxy => running.push(start(lab, &machine, ("haproxy", "-f"), HAPROXY)?),
        _ => {
            configuration += &format!(
                "virtual_server {address} 80 {{\nlb_kind DR\nprotocol TCP\nreal_server 10.77.0.11 {{\n}}\nreal_server 10.77.0.12 {{\n}}\n}}\n"
            )
        }
    }
    running.push(start(
        lab,
        &machine,
        ("keepalived", "-n -l -p DIR/p -r DIR/r -c DIR/c -f"),
        &configuration,
    )?);
    Ok(running)
}

fn await_answer(lab: &Lab) -> Result<()> {
    let ask = || {
        let mut stream = TcpStream::connect_timeout(&(cluster_address(), 80).into(), ATTEMPT)?;
        stream.set_read_timeout(Some(ATTEMPT))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").and_then(|()| stream.read_exact(&mut [0]))
    };
    let client = lab.client_ns.thread("client", move || {
        wait_for("an answer", TIMEOUT, || ask().map_err(|e| e.to_string()))
    })?;
    client.join().expect("the client has panicked")?
}

/// In thousands a second.
fn rate(lab: &Lab, connection: &str) -> Result<f64> {
    let (header, url) =
        (format!("Connection: {connection}"), format!("http://{}/", cluster_address()));
    let said = replicated::client(lab, &["wrk", "-t1", "-c32", "-d3", "-H", &header, &url])?;
    let rate = said
        .split_once("Requests/sec:")
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
    Ok(rate.context(said)? / 1000.0)
}

fn measure(lab: &LabOptions, balancer: Balancer, run: u8) -> Result<[f64; 3]> {
    let mut say = |_: &str| ();
    let (mut stage, mut running) = (Stage::new(lab.clone(), &mut say)?, Vec::new());
    for host in [11, 12] {
        running.push(start(
            &stage.lab,
            &servers::machine(stage.lab.prefix(), &stage.lab.switch, host)?,
            ("nginx", "-e stderr -p DIR -c"),
            NGINX,
        )?);
    }
    if let Balancer::Wolfpack(mode) = balancer {
        servers::create(&mut stage)?;
        ["a", "b"].iter().try_for_each(|node| servers::forward(&stage.lab, node))?;
        replicated::run(
            &stage.lab,
            &servers::balancer(
                "front",
                "v4",
                &format!("servers=10.77.0.11,10.77.0.12 mode={mode}"),
            ),
        )?;
        replicated::run(&stage.lab, "group online web --wait")?;
    } else {
        running.extend(start_peer(&stage.lab, balancer, "a")?);
        running.extend(start_peer(&stage.lab, balancer, "b")?);
    }
    let lab = &mut stage.lab;
    await_answer(lab)?;
    let (kept, closed) = (rate(lab, "keep-alive")?, rate(lab, "close")?);
    // Not always at the same moment between two advertisements.
    std::thread::sleep(Duration::from_millis(u64::from(run) * 370 % 1000));
    let began = Instant::now();
    if lab.node("a").is_on() { lab.power_cut("a").map(drop) } else { lab.switch.unplug_all("a") }?;
    await_answer(lab).map(|()| [kept, closed, began.elapsed().as_secs_f64()])
}

pub(crate) fn run(options: &Options) -> Result<()> {
    xtask::setup::balance_peers()?;
    let binaries = to_measure(&mut Steps::new(1), options.binaries.as_deref(), &[])?;
    let lab = LabOptions { binaries: Some(binaries), ..LabOptions::default() };
    let mut all = vec![
        ("Wolfpack, `direct`", Balancer::Wolfpack("direct"), Vec::new()),
        ("Wolfpack, `nat`", Balancer::Wolfpack("nat"), Vec::new()),
        ("HAProxy behind keepalived", Balancer::Haproxy, Vec::new()),
    ];
    if Path::new("/proc/net/ip_vs").exists() {
        all.push(("IPVS by keepalived, direct", Balancer::Ipvs, Vec::new()));
    } else {
        println!("IPVS is not measured: this kernel has not loaded it (modprobe ip_vs)");
    }
    for run in 0..options.n {
        all.iter_mut().try_for_each(|(_, balancer, runs)| {
            measure(&lab, *balancer, run).map(|figures| runs.push(figures))
        })?;
    }
    println!(
        "| | 1,000 requests a second | the same, each on a new connection | seconds after a power cut |\n|---|---|---|---|"
    );
    for (name, _, runs) in all {
        println!(
            "| {name} | {} |",
            [0, 1, 2]
                .map(|column| spread(runs.iter().map(|run| run[column]).collect()))
                .join(" | ")
        );
    }
    Ok(())
}

//! The three clusters, each with its default times, and a tuned Pacemaker.
//! Pacemaker has no fencing, and no `ping` resource.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;

use anyhow::Result;
use wolfpack_lab::lab::{LabOptions, PORT, cluster_address};
use wolfpack_lab::network::Wire;
use wolfpack_lab::node::{LabQuorum, Node};
use wolfpack_lab::scenarios::Stage;
use wolfpack_lab::watch::client::{Client, PERIOD};

use super::Trouble;
use super::site::{Cost, Machine, Site};
use crate::net::keepalived;
use crate::net::lab::NetLab;
use crate::updates::pacemaker::Cluster;

const NODES: u8 = 3;

pub(super) fn wolfpack(programs: &Path, trouble: Trouble) -> Result<Cost> {
    let binaries = Some(programs.to_owned());
    let options =
        LabOptions { nodes: NODES, quorum: LabQuorum::Majority, binaries, ..LabOptions::default() };
    let mut say = |_: &str| {};
    let mut stage = Stage::new(options, &mut say)?;
    stage.make_cluster_without_disk()?;
    let lab = &stage.lab;
    let machine = |node: &Node| {
        let name = node.name().to_owned();
        let ports = [Wire::Private, Wire::Public].map(|wire| format!("{name}-{}", wire.name()));
        Ok(Machine { name, ns: node.netns()?.clone(), ports })
    };
    let machines = lab.nodes.iter().map(machine).collect::<Result<_>>()?;
    Site { switch: lab.switch.netns(), machines, client: &lab.client }.play(trouble)
}

pub(super) fn pacemaker(programs: &Path, trouble: Trouble) -> Result<Cost> {
    pacemaker_by(Cluster::start, programs, trouble)
}

pub(super) fn tuned_pacemaker(programs: &Path, trouble: Trouble) -> Result<Cost> {
    pacemaker_by(Cluster::tuned, programs, trouble)
}

fn pacemaker_by(
    start: fn(&NetLab, u8) -> Result<Cluster>,
    programs: &Path,
    trouble: Trouble,
) -> Result<Cost> {
    let lab = NetLab::new(NODES + 1)?;
    let cluster = start(&lab, NODES)?;
    let (script, app) = (lab.dir.join("site"), programs.join("wolfpack-demo-app"));
    fs::write(
        &script,
        format!("WOLFPACK_NODE=$(hostname) exec {} --port {PORT}\n", app.display()),
    )?;
    let primitive = |agent: &str, parameters: &[(&str, String)]| {
        let pair = |(name, value): &(&str, String)| {
            format!("<nvpair id='{agent}-{name}' name='{name}' value='{value}'/>")
        };
        format!(
            "<primitive id='{agent}' class='ocf' provider='heartbeat' type='{agent}'>\
             <instance_attributes id='{agent}-set'>{}</instance_attributes><operations>\
             <op id='{agent}-check' name='monitor' interval='10s'/></operations></primitive>",
            parameters.iter().map(pair).collect::<String>()
        )
    };
    let address = primitive("IPaddr2", &[("ip", cluster_address().to_string())]);
    let site = [("binfile", "/bin/sh".into()), ("cmdline_options", script.display().to_string())];
    let group = format!("<group id='web'>{address}{}</group>", primitive("anything", &site));
    // Without stickiness it would move back to a node that returns.
    let sticky = "crm_attribute --type rsc_defaults --name resource-stickiness --update 100";
    cluster.sh(&lab, &format!("{sticky}; cibadmin --create -o resources -X \"{group}\""))?;
    play(&lab, trouble)
}

pub(super) fn keepalived(programs: &Path, trouble: Trouble) -> Result<Cost> {
    let lab = NetLab::new(NODES + 1)?;
    let start = |n: u8| {
        let config = keepalived::config(200 - n, "1", false);
        keepalived::start(&lab, programs, (n, &format!("n{n}")), &config)
    };
    let _running = (1..=NODES).map(start).collect::<Result<Vec<_>>>()?;
    play(&lab, trouble)
}

/// The last machine of the lab is the client.
fn play(lab: &NetLab, trouble: Trouble) -> Result<Cost> {
    let server = SocketAddrV4::new(cluster_address(), PORT);
    let client = Client::start(&lab.nodes[usize::from(NODES)], server, PERIOD)?;
    let machine = |n: u8| Machine {
        name: format!("n{n}"),
        ns: lab.nodes[usize::from(n) - 1].clone(),
        ports: [0, 1].map(|net| format!("n{n}-{net}")),
    };
    Site { switch: &lab.switch, machines: (1..=NODES).map(machine).collect(), client: &client }
        .play(trouble)
}

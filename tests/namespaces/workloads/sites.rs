//! A replicated PostgreSQL in two sites that are 20 ms apart, with an address for each and a name in BIND.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::time::Instant;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_lab::commits::Commits;
use wolfpack_lab::lab::Lab;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{self, POSTGRESQL, POSTGRESQL_REPLICA, client, run, sql, whole};
use wolfpack_lab::routed;

use crate::routed::{accepts, freeze};
use crate::{eventually, on_stage, run_all, says};

const ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 77, 1, 50), Ipv4Addr::new(10, 77, 2, 50)];

fn start_bind(lab: &Lab) -> Result<Background> {
    let dir = lab.dir();
    fs::write(
        dir.join("zone"),
        "$TTL 60\n@ SOA ns root 1 60 60 60 1\n@ NS ns\nns A 10.77.0.254\n",
    )?;
    fs::write(
        dir.join("named.conf"),
        r#"options { pid-file none; session-keyfile none; recursion no; notify no; dnssec-validation no; }; controls { };
zone "example.test" { type primary; file "zone"; allow-update { any; }; };"#,
    )?;
    let mut named = lab.switch.netns().command("named")?;
    Background::start(
        named.args(["-g", "-n1", "-c", "named.conf"]).current_dir(dir),
        &dir.join("named.log"),
    )
}

/// Waits until the name leads to a primary on the node, which must be the only one, and have all commits.
fn is_at(lab: &Lab, commits: &Commits, node: &str) -> Result<()> {
    let address = ADDRESSES[usize::from(lab.node(node).host()) - 1];
    eventually("the name", || {
        let said = client(
            lab,
            &["dig", "+noall", "+answer", "+timeout=1", "@10.77.0.254", "shop.example.test"],
        )?;
        ensure!(
            said.split_whitespace().eq([
                "shop.example.test.",
                "10",
                "IN",
                "A",
                &address.to_string()
            ]),
            "{said}"
        );
        Ok(())
    })?;
    ensure!(!accepts(lab, lab.other(node).name(), "10.77.H.50:5432"), "both sites answer");
    commits.outage(Instant::now())?;
    let acknowledged = commits.numbers();
    let stored: BTreeSet<u64> = eventually("the rows", || sql(lab, address, "TABLE t"))?
        .lines()
        .flat_map(str::parse)
        .collect();
    ensure!(acknowledged.iter().all(|n| stored.contains(n)), "a commit is lost");
    Ok(())
}

#[test]
fn a_database_survives_the_loss_of_the_line_and_of_a_site() -> Result<()> {
    on_stage(2, "/usr/sbin/named", |stage| {
        routed::wire(&mut stage.lab)?;
        replicated::create(stage, POSTGRESQL, POSTGRESQL_REPLICA)?;
        let (router, lab) = (stage.lab.switch.netns().clone(), &mut stage.lab);
        let _line = Background::start(
            router.command("/usr/bin/python3")?.args(["-c", include_str!("delay.py")]),
            &lab.dir().join("line.log"),
        )?;
        whole(lab)?;
        eventually("the line", || {
            router.ip("link set line up\nroute add default dev line table 9")
        })?;
        router.ip(
            "rule add iif to1 to 10.77.2.0/24 table 9\nrule add iif to2 to 10.77.1.0/24 table 9",
        )?;
        run_all(
            lab,
            &[
                "node set a --site east",
                "node set b --site west",
                "group set shop --patience 0",
                "resource offline address --wait",
                "resource set address --set address=10.77.1.50/24",
                "resource create west --group shop --type ip-address --depends-on primary --set address=10.77.2.50/24 --set network=public",
                "resource create name --group shop --type network-name --depends-on address|west --set name=shop.example.test --set dns_server=10.77.0.254",
                "group online shop",
            ],
        )?;
        says(lab, "status", "may lead to another site")?;
        let (_bind, commits) = (start_bind(lab)?, Commits::start(&lab.client_ns, &ADDRESSES)?);
        is_at(lab, &commits, "a")?;
        says(lab, "status", "all is well")?;
        says(lab, "resource status west", "idle")?;
        says(lab, "what-if site-fails east", "Group 'shop' would move from a to b")?;
        says(lab, "what-if site-fails north", "no node has the site 'north'")?;
        run(lab, "group move shop --to b --wait")?;
        is_at(lab, &commits, "b")?;
        whole(lab)?;
        freeze(lab, "b", Signal::SIGSTOP)?;
        is_at(lab, &commits, "a")?;
        freeze(lab, "b", Signal::SIGCONT)?;
        lab.wait_members(&["a", "b"])?;
        whole(lab)?;

        router.ip("route replace blackhole default table 9")?;
        let is_alone = |node: &&str| {
            lab.status(node)
                .is_ok_and(|s| s.quorum.has_quorum && s.view.is_some_and(|v| v.members == [*node]))
        };
        let winner = eventually("one site to go on", || {
            ["a", "b"].into_iter().find(is_alone).ok_or_else(|| anyhow::anyhow!("none does"))
        })?;
        is_at(lab, &commits, winner)?;
        router.ip("route replace default dev line table 9")?;
        lab.wait_members(&["a", "b"])?;
        let owner = whole(lab)?;
        lab.power_cut(owner)?;
        is_at(lab, &commits, lab.other(owner).name())
    })
}

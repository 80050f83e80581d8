//! The ways in which clients find an owner behind a router.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use wolfpack_lab::clock::now_us;
use wolfpack_lab::lab::Lab;
use wolfpack_lab::node::Daemon;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::run;
use wolfpack_lab::routed::{self, ADDRESS, ADDRESS_V6, ROUTER, add};

use crate::{beside, eventually, on_stage, run_all, says};

/// Whether the router gets a connection there, whatever its routes say. `H` stands for the node's number.
pub(crate) fn accepts(lab: &Lab, node: &str, place: &str) -> bool {
    let host = lab.node(node).host().to_string();
    let to =
        format!("TCP:{},connect-timeout=1,so-bindtodevice=to{host}", place.replace('H', &host));
    lab.switch
        .netns()
        .command("socat")
        .unwrap()
        .args(["-u", "/dev/null", &to])
        .output()
        .unwrap()
        .status
        .success()
}

fn serves_alone(lab: &Lab, node: &str, places: &[&str]) -> Result<()> {
    for place in places {
        eventually(place, || {
            ensure!(accepts(lab, node, place), "node {node} does not answer");
            Ok(())
        })?;
        ensure!(!accepts(lab, lab.other(node).name(), place), "both nodes answer at {place}");
    }
    lab.wait_answer(node, now_us())
}

/// Only the kernel is left to silence the application and the monitor.
pub(crate) fn freeze(lab: &Lab, node: &str, signal: Signal) -> Result<()> {
    [Daemon::Guard, Daemon::Service]
        .into_iter()
        .try_for_each(|daemon| lab.node(node).signal(daemon, signal).map(drop))
}

/// From node a to b by a move, back because b is frozen, and to b by a power cut.
fn follows_the_owner(lab: &mut Lab, places: &[&str]) -> Result<()> {
    run(lab, "group set web --patience 0")?;
    serves_alone(lab, "a", places)?;
    run(lab, "group move web --to b --wait")?;
    serves_alone(lab, "b", places)?;
    freeze(lab, "b", Signal::SIGSTOP)?;
    serves_alone(lab, "a", places)?;
    freeze(lab, "b", Signal::SIGCONT)?;
    lab.wait_members(&["a", "b"])?;
    serves_alone(lab, "a", places)?;
    lab.power_cut("a")?;
    serves_alone(lab, "b", places)
}

#[test]
fn haproxy_follows_a_probe_port() -> Result<()> {
    on_stage(2, "/usr/sbin/haproxy", |stage| {
        routed::create(stage, ROUTER)?;
        let (lab, places) = (&mut stage.lab, ["10.77.H.1:9100", "10.77.H.1:8080"]);
        let page =
            include_str!("../../../docs/resources/probe-port.md").split("```").nth(3).unwrap();
        let file = lab.dir().join("haproxy.cfg");
        fs::write(&file, format!("global\n maxconn 1000\n{page}"))?;
        let _proxy = Background::start(
            lab.switch.netns().command("haproxy")?.arg("-f").arg(&file),
            &file.with_extension("log"),
        )?;
        add(lab, "own ip-address --set address=none")?;
        add(lab, "probe probe-port --depends-on app --set port=9100 --set guarded_ports=8080")?;
        ensure!(add(lab, "twin probe-port --set port=9100").is_err());
        run(lab, "group online web --wait")?;
        serves_alone(lab, "a", &places)?;
        let monitor = lab.node("a").monitor()?;
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(monitor), Signal::SIGSTOP)?;
        lab.wait_answer("a", now_us() + 3_000_000)?;
        lab.node("a").kill(monitor)?;
        says(lab, "events", "monitor")?;
        serves_alone(lab, "a", &places)?;
        lab.node("a").netns()?.nft("flush ruleset")?;
        eventually("the rules", || {
            let rules = lab.node("a").netns()?.command("nft")?.arg("list ruleset").output()?.stdout;
            ensure!(String::from_utf8(rules)?.contains("9100"));
            Ok(())
        })?;
        follows_the_owner(lab, &places)
    })
}

#[test]
fn a_router_prefers_the_route_of_the_newer_owner() -> Result<()> {
    on_stage(2, "/usr/sbin/bird", |stage| {
        routed::create(stage, ADDRESS)?;
        let lab = &mut stage.lab;
        let [_router, _a, b] = routed::announce_by_bgp(lab)?;
        run_all(lab, &["group move web --to b --wait", "group online web --wait"])?;
        lab.wait_answer("b", now_us())?;
        drop(b);
        says(lab, "status", "BIRD does not answer")?;
        let sentry = beside(lab, "a", "wolfpack-resmon --sentry")?;
        lab.wait_answer("a", now_us())?;
        says(lab, "why group web", "network 'public' did not work on node b")?;
        drop(sentry);
        let _b = routed::start_speaker(lab, "b")?;

        let file = lab.node("a").own_files().join("bird.conf");
        let text = fs::read_to_string(&file)?;
        fs::write(&file, text.replace("include", "#"))?;
        run(lab, "resource restart route")?;
        says(lab, "status", "no BGP session exports")?;
        fs::write(&file, text)?;
        says(lab, "status", "all is well")?;

        follows_the_owner(lab, &["10.50.0.50:8080"])?;
        eventually("the route of IPv6", || {
            let route = lab
                .switch
                .netns()
                .command("ip")?
                .args(["route", "get", ADDRESS_V6])
                .output()?
                .stdout;
            ensure!(String::from_utf8(route)?.contains("to2"));
            Ok(())
        })
    })
}

/// It is slow, refuses every third call, and applies the others late: those of a node with the file `stuck-ID`
/// only when that is gone.
const PROVIDER: &str = r#"read -r verb id
echo "$verb $id" >> calls
sleep 0.2
if [ -e down ] || [ $(($(grep -c "$id" calls) % 3)) = 0 ]; then echo 503; exit; fi
[ $verb = get ] || setsid -f sh -c "touch got-$id; sleep 0.5; while [ -e stuck-$id ]; do sleep 0.1; done
    ip route replace 10.50.0.50 via 10.77.$id.1" > /dev/null 2>&1 < /dev/null
ip route show 10.50.0.50 | cut -d . -f 6
"#;
const SCRIPT: &str = r#"#!/bin/sh
said=$(echo "$1 $WOLFPACK_TARGET" | socat -t 20 - TCP:10.77.0.254:8000) && echo "$said" && [ "$said" != 503 ]
"#;

#[test]
fn an_unkind_provider_ends_up_at_the_owner() -> Result<()> {
    on_stage(2, "/usr/bin/socat", |stage| {
        routed::create(stage, ADDRESS)?;
        let (dir, lab) = (stage.lab.dir().to_owned(), &mut stage.lab);
        fs::write(dir.join("api"), PROVIDER)?;
        fs::write(dir.join("script"), SCRIPT)?;
        fs::set_permissions(dir.join("script"), PermissionsExt::from_mode(0o755))?;
        let mut api = lab.switch.netns().command("socat")?;
        let _api = Background::start(
            api.args(["-t20", "TCP-LISTEN:8000,fork", "EXEC:sh api"]).current_dir(&dir),
            &dir.join("api.log"),
        )?;
        add(lab, "vip ip-address --set address=10.50.0.50/32 --set announce=none")?;
        add(
            lab,
            &format!(
                "cloud provider-address --set script={}/script --set targets=a=1,b=2 --set interval_ms=500",
                dir.display()
            ),
        )?;

        fs::write(dir.join("stuck-2"), "")?;
        run_all(lab, &["group move web --to b --wait", "group online web"])?;
        eventually("the call of node b", || Ok(dir.join("got-2").metadata()?))?;
        run(lab, "group move web --to a --wait")?;
        says(lab, "status", "all is well")?;
        fs::remove_file(dir.join("stuck-2"))?;
        says(lab, "events", "it is set again")?;
        lab.wait_answer("a", now_us())?;
        says(lab, "status", "all is well")?;

        let application = lab.node("a").find(&["wolfpack-demo-app"])?;
        fs::write(dir.join("down"), "")?;
        says(lab, "status", "fails: 503")?;
        lab.wait_answer("a", now_us())?;
        ensure!(
            !application.is_empty() && lab.node("a").find(&["wolfpack-demo-app"])? == application
        );
        fs::remove_file(dir.join("down"))?;
        follows_the_owner(lab, &["10.50.0.50:8080"])?;

        lab.power_on("a")?;
        lab.wait_members(&["a", "b"])?;
        fs::write(dir.join("down"), "")?;
        let _rehearsals =
            [beside(lab, "a", "wolfpack-rehearsal")?, beside(lab, "b", "wolfpack-rehearsal")?];
        says(lab, "status", "node 'a' lacks access to the provider")?;
        Ok(())
    })
}

#[test]
fn a_routed_address_warns_of_a_strict_filter_on_a_second_uplink() -> Result<()> {
    on_stage(2, "/usr/bin/socat", |stage| {
        routed::create(stage, ADDRESS)?;
        let (lab, node) = (&stage.lab, stage.lab.node("a").netns()?);
        wolfpack_lab::servers::sysctl(node, "ipv4/conf/public/rp_filter", "1")?;
        wolfpack_lab::servers::sysctl(node, "ipv4/conf/all/rp_filter", "0")?;
        node.ip("link add second up type bridge\nroute add 10.77.0.0/16 via 10.77.1.254\nroute replace default dev second")?;
        add(lab, "vip ip-address --set address=10.50.0.50/32 --set announce=none")?;
        run(lab, "group online web --wait")?;
        says(lab, "resource status vip", "answers leave by 'second'")?;
        node.ip(
            "route add default via 10.77.1.254 table 100\nrule add from 10.50.0.50 lookup 100",
        )?;
        eventually("the warning to end", || {
            ensure!(!run(lab, "resource status vip")?.contains("answers leave"));
            Ok(())
        })
    })
}

#[test]
fn a_node_names_its_own_missing_address() -> Result<()> {
    on_stage(2, "/usr/bin/socat", |stage| {
        routed::create(stage, ADDRESS)?;
        stage.lab.node("b").netns()?.ip("address del 10.77.2.1/24 dev public")?;
        stage.lab.node("b").netns()?.ip("link set storage down")?;
        eventually("the reason", || {
            let awaited = stage.lab.status("b")?.waiting_for.unwrap_or_default();
            ensure!(awaited.contains("its own address 10.77.2.1 on 'public'"), "{awaited}");
            Ok(())
        })
    })
}

#[test]
fn an_address_of_another_subnet_leaves_the_routes_alone() -> Result<()> {
    on_stage(2, "/usr/bin/socat", |stage| {
        routed::create(stage, ADDRESS)?;
        let lab = &stage.lab;
        let paths = || {
            ["10.77.2.1", "fd77:2::1"].map(|to| {
                lab.node("a")
                    .netns()
                    .unwrap()
                    .command("ip")
                    .unwrap()
                    .args(["route", "get", to])
                    .output()
                    .unwrap()
            })
        };
        let before = paths();
        add(lab, "v4 ip-address --set network=public --set address=10.77.2.50/24")?;
        add(lab, "v6 ip-address --set network=public --set address=fd77:2::50/64")?;
        run(lab, "group online web --wait")?;
        ensure!(paths() == before && before.iter().all(|path| path.status.success()));
        says(lab, "status", "in no subnet")
    })
}

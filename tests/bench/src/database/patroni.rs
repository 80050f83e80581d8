//! Patroni in synchronous mode, with one etcd on the client's machine. Clients try both nodes, which is
//! quicker than any proxy.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::process::Background;
use wolfpack_lab::replicated::{PATIENCE, bin, client, prepare, sql};

use super::Pair;

const CLIENT_HOST: u8 = 200;

pub(super) struct Patroni {
    running: BTreeMap<&'static str, (Netns, Background)>,
    times: &'static str,
    _etcd: Background,
    lab: Lab,
}

impl Patroni {
    pub(super) fn new(lab: &LabOptions, times: &'static str) -> Result<Self> {
        let lab = Lab::new(lab.clone())?;
        prepare(&lab, "chown postgres .")?;
        let (mut etcd, url) = (
            lab.client_ns.command("etcd")?,
            format!("http://{}:2379", Wire::Public.address(CLIENT_HOST)),
        );
        etcd.args(["--enable-v2", "--listen-client-urls", &url, "--advertise-client-urls", &url])
            .current_dir(lab.dir());
        let etcd = Background::start(&mut etcd, &lab.dir().join("etcd.log"))?;
        let mut pair = Self { running: BTreeMap::new(), times, _etcd: etcd, lab };
        ["a", "b"].into_iter().try_for_each(|node| pair.start(node))?;
        let primary = pair.settle()?;
        sql(&pair.lab, pair.address(primary), "CREATE TABLE t (n bigint)")?;
        Ok(pair)
    }

    fn address(&self, node: &str) -> Ipv4Addr {
        self.lab.node(node).address(Wire::Public)
    }

    fn ask(&self, node: &str, path: &str, more: &[&str]) -> Result<String> {
        let url = format!("http://{}:8008/{path}", self.address(node));
        client(&self.lab, &[&["curl", "-fsS", "--noproxy", "*", &url], more].concat())
    }

    fn leader(&self) -> Result<&'static str> {
        let cluster: Value = serde_json::from_str(&self.ask("a", "cluster", &[])?)?;
        let with = |role: &str| {
            cluster["members"].as_array()?.iter().find(|m| m["role"] == role)?["name"].as_str()
        };
        let leader = with("sync_standby")
            .and_then(|_| with("leader"))
            .with_context(|| cluster.to_string())?;
        ensure!(
            sql(&self.lab, self.address(leader), "SELECT sync_state FROM pg_stat_replication")?
                .lines()
                .any(|state| state == "sync")
        );
        Ok(self.lab.node(leader).name())
    }
}

impl Pair for Patroni {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn addresses(&self) -> Vec<Ipv4Addr> {
        vec![self.address("a"), self.address("b")]
    }

    fn settle(&mut self) -> Result<&'static str> {
        wait_for("Patroni's standby", PATIENCE, || {
            std::thread::sleep(Duration::from_secs(1));
            self.leader()
                .map_err(|e| format!("{e:#}\n{}", self.lab.node("a").log_tail("patroni.log", 10)))
        })
    }

    fn cut(&mut self, node: &'static str) -> Result<()> {
        let (netns, _patroni) = self.running.remove(node).context("it is off")?;
        self.lab.switch.remove(node)?;
        for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
            // A process may have ended meanwhile.
            netns.pids()?.into_iter().for_each(|pid| _ = kill(Pid::from_raw(pid), signal));
        }
        netns.delete()
    }

    fn start(&mut self, name: &'static str) -> Result<()> {
        let (node, netns) =
            (self.lab.node(name), Netns::create(&format!("{}-{name}", self.lab.prefix()))?);
        Wire::ALL
            .into_iter()
            .try_for_each(|wire| self.lab.switch.plug(&netns, name, wire, node.host()))?;
        let (ip, dir, etcd) = (
            self.address(name),
            node.own_files().display().to_string(),
            Wire::Public.address(CLIENT_HOST),
        );
        let bin = bin();
        let configuration = format!(
            "{{scope: db, name: {name}, etcd: {{host: '{etcd}:2379'}}, watchdog: {{mode: 'off'}},
             restapi: {{listen: '{ip}:8008', connect_address: '{ip}:8008'}},
             bootstrap: {{dcs: {{{}, synchronous_mode: true}}, initdb: [locale: C, wal-segsize: '1']}},
             postgresql: {{listen: '{ip}:5432', connect_address: '{ip}:5432', data_dir: {dir}/data, bin_dir: {bin},
               use_pg_rewind: true, pgpass: {dir}/pgpass, pg_hba: ['host all,replication all all trust'],
               parameters: {{unix_socket_directories: {dir}, dynamic_shared_memory_type: mmap}},
               authentication: {{superuser: {{username: postgres}}, replication: {{username: standby}}}}}}}}",
            self.times
        );
        let mut command = netns.command("/usr/sbin/runuser")?;
        command
            .args(["-u", "postgres", "patroni"])
            .env_clear()
            .env("PATH", "/usr/bin")
            .env("PATRONI_CONFIGURATION", configuration);
        let patroni = Background::start(command.current_dir(dir), &node.dir().join("patroni.log"))?;
        self.running.insert(name, (netns, patroni));
        Ok(())
    }

    fn move_from(&mut self, primary: &'static str) -> Result<()> {
        self.ask(primary, "switchover", &["-d", &format!(r#"{{"leader": "{primary}"}}"#)]).map(drop)
    }
}

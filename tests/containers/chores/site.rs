//! The cluster that the administrator looks after, and the story of what was done to it.

use std::fs;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use wolfpack_admin::api::Reply;
use wolfpack_admin::forecast::Forecast;
use wolfpack_lab::network::Wire;
use wolfpack_types::objects::GroupState;
use wolfpack_vmlab::cluster::{WITNESS, wait_for};
use wolfpack_vmlab::mirror::power_on;
use wolfpack_vmlab::{Cluster, ClusterOptions, Debian, Machine, roles};

use crate::catalogue::Fault;
use crate::judges::{Judges, Violation};
use crate::sink;

pub(crate) const NODES: [&str; 2] = ["a", "b"];
pub(crate) const GROUPS: [&str; 3] = ["shop", "proxy", "worker"];
/// A restore replays the log of the whole run.
const CHORE_MAX: Duration = Duration::from_mins(10);
const COPY_HOST: u8 = 9;
const FUNCTIONS: &str = concat!(include_str!("chores.sh"), include_str!("dba.sh"));

pub(crate) fn options(debian: Debian, is_full: bool) -> ClusterOptions {
    let mut options = ClusterOptions::containers().on(&[debian]);
    options.lab.packages = vec!["cron", "haproxy", "logrotate", "postgresql"];
    // Each promotion leaves a segment of WAL, and an hour has about 150 promotions.
    options.lab.container_disk = "6G";
    if is_full {
        options.lab.packages.extend(roles::with_docker(debian).lab.packages);
        roles::add_libvirt(&mut options);
    }
    options
}

pub(crate) fn address(group: &str) -> Ipv4Addr {
    let (host, _) = (60..).zip(GROUPS).find(|(_, name)| *name == group).expect("one of the groups");
    Wire::Public.address(host)
}

pub(crate) struct Site<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) judges: Judges,
    /// With a container, a guest, a sender and copies of machines.
    pub(crate) is_full: bool,
    pub(crate) has_archive: bool,
    /// Of a node, from its last power cut.
    copy: Option<Machine>,
    began: Instant,
    story: Vec<String>,
}

fn call(cluster: &Cluster, node: &str, function: &str) -> Result<()> {
    let script = format!("set -e; shop={}\n{FUNCTIONS}\n{function}", address("shop"));
    cluster
        .lab
        .machine(node)
        .run_for(&script, CHORE_MAX)?
        .ok()
        .map(drop)
        .with_context(|| format!("{function} on {node}"))
}

impl<'a> Site<'a> {
    /// Makes a cluster of servers with these histories, and runs `body`. A failure gets the story.
    /// `proxy`: the options of that role.
    pub(crate) fn with(
        cluster: &'a mut Cluster,
        histories: &[(&str, &str)],
        proxy: &str,
        body: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let outside = cluster.lab.memory().join("outside");
        fs::create_dir(&outside)?;
        cluster.lab.bind(&outside, "/outside");
        cluster.lab.boot()?;
        let is_full = cluster.lab.machine("a").sh("command -v docker").is_ok();
        let mut ledgers = vec![outside.join("ledger")];
        if is_full {
            ledgers.extend(["container", "sent"].map(|name| outside.join(name)));
        }
        let _sink = sink::start(&cluster.client_ns, &outside.join("sent"))?;
        let occasional = vec![outside.join("job"), outside.join("required")];
        ledgers.iter().chain(&occasional).try_for_each(|ledger| fs::write(ledger, ""))?;
        let judges = Judges::start(&cluster.client_ns, ledgers, occasional)?;
        let mut site = Self {
            cluster,
            judges,
            is_full,
            has_archive: false,
            copy: None,
            began: Instant::now(),
            story: Vec::new(),
        };
        let played = site.move_in(histories, proxy).and_then(|()| body(&mut site));
        // A second owner may be the cause of any other failure.
        let judged = site.judges.nothing_ran_twice().and(played);
        judged.with_context(|| format!("the story:\n{}", site.story.join("\n")))
    }

    fn move_in(&mut self, histories: &[(&str, &str)], proxy: &str) -> Result<()> {
        NODES.iter().try_for_each(|node| call(self.cluster, node, "install_applications"))?;
        call(self.cluster, "a", "use_applications")?;
        histories.iter().try_for_each(|(node, history)| self.chore(node, history))?;
        self.tell("the cluster and its roles are created");
        self.cluster.make_with_witness()?;
        let roles = [
            ("postgresql-replicated", "--set instance=main"),
            ("haproxy", proxy),
            ("service", "--set unit=worker"),
        ];
        for (group, (role, options)) in GROUPS.into_iter().zip(roles) {
            let address = address(group);
            let create =
                format!("role create {role} {group} --address {address}/24 --from a {options}");
            self.cluster.long("a", &create)?;
        }
        call(self.cluster, "a", "accept_differences")?;
        if self.is_full {
            NODES.iter().try_for_each(|node| {
                call(self.cluster, node, "install_container; install_sender")
            })?;
            call(self.cluster, "a", "add_sender; add_container; add_guest")?;
        }
        self.settle()
    }

    /// Gives the database an archive, which must have every commit after `body`.
    pub(crate) fn with_archive(
        &mut self,
        body: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.has_archive = true;
        NODES.iter().try_for_each(|node| self.chore(node, "install_archive"))?;
        self.chore(&self.cluster.wait_online("a", "shop")?, "begin_archive")?;
        self.settle()?;
        body(self)?;
        self.chore("a", "copies_are_equal")?;
        self.chore("a", "restore_from_archive")?;
        self.settle()
    }

    fn tell(&mut self, what: &str) {
        let line = format!("{:7.1} s  {what}", self.began.elapsed().as_secs_f32());
        println!("{line}");
        self.story.push(line);
    }

    pub(crate) fn chore(&mut self, node: &str, name: &str) -> Result<()> {
        self.tell(&format!("node {node}: {name}"));
        call(self.cluster, node, name)
    }

    /// Begins a fault, lets the cluster deal with it, runs `meanwhile`, and ends the fault.
    pub(crate) fn during(
        &mut self,
        fault: Fault,
        node: &str,
        meanwhile: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let machine = if fault == Fault::WitnessPowerCut { WITNESS } else { node };
        self.tell(&format!("{fault:?} of {machine} begins"));
        let (other, lab) = (self.cluster.other(node), &mut self.cluster.lab);
        match fault {
            Fault::PowerCut | Fault::WitnessPowerCut => drop(lab.machine_mut(machine).power_cut()?),
            Fault::Reboot => drop(lab.machine(node).start("systemctl reboot")?),
            Fault::Partition => Wire::ALL.into_iter().try_for_each(|wire| {
                [&other, WITNESS].iter().try_for_each(|far| lab.switch.part(node, far, wire))
            })?,
            Fault::AllCablesPulled => lab.switch.unplug_all(node)?,
            Fault::PrivateCablePulled => lab.switch.cable(node, Wire::Private, false)?,
        }
        if !matches!(fault, Fault::PrivateCablePulled | Fault::WitnessPowerCut) {
            self.wait_all_on(&other)?;
        }
        self.answers()?;
        meanwhile(self)?;
        if self.is_full && matches!(fault, Fault::Partition | Fault::AllCablesPulled) {
            self.one_guest_runs(&other)?;
        }
        self.answers()?;
        self.tell(&format!("{fault:?} of {machine} ends"));
        let lab = &mut self.cluster.lab;
        match fault {
            Fault::PowerCut | Fault::WitnessPowerCut => power_on(self.cluster, &[machine]),
            Fault::Reboot => lab.machine_mut(node).wait_up(),
            Fault::Partition => lab.switch.heal(),
            Fault::AllCablesPulled | Fault::PrivateCablePulled => {
                Wire::ALL.into_iter().try_for_each(|wire| lab.switch.cable(node, wire, true))
            }
        }
    }

    /// Switches a restored backup of a node on, beside the original, and off again.
    pub(crate) fn boot_copy(&mut self) -> Result<()> {
        let Some(mut copy) = self.copy.take() else { return Ok(()) };
        self.tell(&format!("machine {} boots", copy.name()));
        copy.power_on()?;
        copy.wait_up()?;
        wait_for("the copy to stay out", || {
            copy.sh("journalctl -b -u wolfpackd | grep 'probably a copy'")
                .map_err(|e| format!("{e:#}"))
        })?;
        copy.run("timeout 5 systemctl start worker sender box")?;
        copy.power_cut().map(drop)
    }

    /// The second judge, for the guest. The owner shows that a running one is seen.
    fn one_guest_runs(&self, owner: &str) -> Result<()> {
        wait_for("the guest to run", || {
            call(self.cluster, owner, "! no_guest_runs").map_err(|e| format!("{e:#}"))
        })?;
        call(self.cluster, &self.cluster.other(owner), "no_guest_runs").context(Violation::RanTwice)
    }

    fn wait_all_on(&self, node: &str) -> Result<()> {
        self.cluster.wait_status(node, "all groups to be online there", |status| {
            let mut groups = status.groups.iter().filter(|g| GROUPS.contains(&g.name.as_str()));
            groups
                .all(|g| g.owner.as_deref() == Some(node) && g.state == GroupState::Online)
                .then_some(())
        })
    }

    fn answers(&self) -> Result<String> {
        wait_for("all applications to answer", || {
            self.judges.answers().map_err(|e| format!("{e:#}"))
        })
    }

    /// Waits until all is well, and hears the first two judges.
    pub(crate) fn settle(&mut self) -> Result<()> {
        self.judges.nothing_ran_twice()?;
        self.cluster.wait_members(&NODES)?;
        // A node that is lost three times in an hour gets no groups until a person trusts it again.
        self.cluster.lab.machine("a").run("wolfpack node resume a; wolfpack node resume b")?;
        let commits = self.judges.nothing_is_lost()?;
        self.answers()?;
        self.cluster.lab.machine("a").run(&format!("{FUNCTIONS}\nforgive_failures"))?;
        self.cluster.wait_witness()?;
        if self.is_full {
            self.one_guest_runs(&self.cluster.wait_online("a", "erp")?)?;
        }
        self.tell(&format!("all is well, with {commits} commits"));
        Ok(())
    }

    /// Waits until all is well. Returns a group's owner, and the forecast for that node's failure.
    pub(crate) fn forecast(&self, group: &str) -> Result<(String, Forecast)> {
        let owner = self.cluster.wait_online("a", group)?;
        self.answers()?;
        self.cluster.wait_well(&owner)?;
        let said = self.cluster.wolfpack(&owner, &format!("what-if node-fails {owner} --json"))?;
        let Reply::Forecast(forecast) = serde_json::from_str(&said)? else {
            bail!("no forecast: {said}")
        };
        Ok((owner, forecast))
    }

    /// Takes "all is well" at its word: every verdict is good, and the group's failover works.
    pub(crate) fn prove_failover(&mut self, group: &str) -> Result<()> {
        let (owner, forecast) = self.forecast(group)?;
        let verdicts = &forecast.verdicts;
        let is_good = verdicts.iter().all(|verdict| verdict.grade.is_good());
        ensure!(is_good && !verdicts.is_empty(), "all is well, but the verdicts are {verdicts:?}");
        self.try_forecast(&owner, &forecast)
    }

    /// Cuts the owner's power, and hears the third judge.
    pub(crate) fn try_forecast(&mut self, owner: &str, forecast: &Forecast) -> Result<()> {
        let answers = self.answers()?;
        let longest = forecast.failover.values().map(|time| time.ms).max();
        let forecast =
            Duration::from_millis(longest.with_context(|| format!("no time in {forecast:?}"))?);
        self.tell(&format!("the power of {owner} is cut; the forecast is {forecast:.1?}"));
        let cut = Instant::now();
        self.cluster.lab.machine_mut(owner).power_cut()?;
        self.judges.answers_return(&answers, cut, forecast)?;
        self.tell(&format!("the same answers after {:.1?}", cut.elapsed()));
        self.judges.nothing_is_lost()?;
        if self.is_full {
            let name = format!("{owner}{}", self.story.len());
            self.copy = Some(self.cluster.lab.copy_of(owner, &name, COPY_HOST)?);
        }
        power_on(self.cluster, &[owner])?;
        self.settle()
    }
}

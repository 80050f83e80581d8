//! Admits and ends real processes, beside a ledger whose resources are only entries.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command};

use wolfpack_supervision::cgroup::{Base, Cgroup};
use wolfpack_supervision::systemd::permits::Permits;
use wolfpack_types::{Guid, Incarnation, NodeId, NodeInc};

use super::*;

const DISK: ResourceId = ResourceId(Guid(1));
const ADDRESS: ResourceId = ResourceId(Guid(2));
const SERVER: ResourceId = ResourceId(Guid(3));
const OF_ANOTHER_GROUP: ResourceId = ResourceId(Guid(4));

struct Node {
    run_dir: tempfile::TempDir,
    ledger: Ledger,
    home: Cgroup,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.home.kill().unwrap();
        self.home.remove();
    }
}

impl Node {
    fn with(resources: &[ResourceId]) -> Option<Self> {
        let run_dir = tempfile::tempdir().unwrap();
        let base = Base::create("jobs", run_dir.path());
        let base =
            base.inspect_err(|why| wolfpack_skip::skip(format!("no cgroup to test with: {why}")));
        let home = base.ok()?.whole();
        let ledger = Ledger::open(run_dir.path()).unwrap();
        Permits::new(run_dir.path())
            .grant(wolfpack_supervision::systemd::permits::OF_JOBS, None)
            .unwrap();
        let instance = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
        for &id in resources.iter().chain([&OF_ANOTHER_GROUP]) {
            let what = match id {
                DISK => Held::Disk { disk: "/dev/none".into() },
                _ => Held::Application { process: None, cgroup: None, client: None },
            };
            let mut entry = Entry::new(instance, id, "resource", what);
            entry.admits_jobs = true;
            ledger.put(&entry).unwrap();
        }
        Some(Self { run_dir, ledger, home })
    }

    /// `meanwhile` happens between the admission's first look and its entry.
    fn start(&self, meanwhile: impl FnOnce()) -> Result<Child, Fault> {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let caller = tree::process(child.id().cast_signed()).unwrap();
        let group = [DISK, ADDRESS, SERVER].map(|id| id.to_string());
        let admitted = admission::admit(&self.ledger, &group, &caller, 0, || {
            meanwhile();
            admission::command(self.run_dir.path(), &caller, &self.home)
        });
        if admitted.is_err() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        admitted.map(|()| child)
    }

    fn stop(&self, resource: ResourceId) {
        end_with(&self.ledger, resource, GRACE).unwrap();
    }

    fn jobs(&self) -> usize {
        self.ledger.jobs().unwrap().len()
    }
}

#[test]
fn a_job_ends_with_the_last_resource_of_its_group_or_with_a_disk() {
    for (resources, last) in [([SERVER, ADDRESS, DISK], DISK), ([SERVER, SERVER, ADDRESS], ADDRESS)]
    {
        let Some(node) = Node::with(&resources) else { return };
        let mut job = node.start(|| ()).unwrap();
        node.stop(OF_ANOTHER_GROUP);
        node.stop(SERVER);
        assert_eq!((node.jobs(), job.try_wait().unwrap()), (1, None));
        node.stop(last);
        assert_eq!(job.try_wait().unwrap().unwrap().signal(), Some(libc::SIGTERM));
        assert_eq!(node.jobs(), 0);
    }
}

#[test]
fn a_stop_or_hold_that_has_missed_a_job_keeps_it_from_starting() {
    let Some(node) = Node::with(&[SERVER]) else { return };
    let permits = Permits::new(node.run_dir.path());
    node.start(|| permits.suspend().unwrap()).unwrap_err();
    permits.resume().unwrap();
    let mut job = node.start(|| ()).unwrap();
    node.start(|| node.stop(SERVER)).unwrap_err();
    assert!(job.try_wait().unwrap().is_some());
    assert_eq!(node.jobs(), 0);
}

#[test]
fn the_next_admission_forgets_only_what_has_ended() {
    let Some(node) = Node::with(&[SERVER]) else { return };
    let [mut ended, mut running] = [(); 2].map(|()| node.start(|| ()).unwrap());
    ended.kill().unwrap();
    ended.wait().unwrap();
    let mut next = node.start(|| ()).unwrap();
    assert_eq!(node.jobs(), 2);
    node.stop(SERVER);
    assert!(running.try_wait().unwrap().is_some() && next.try_wait().unwrap().is_some());
}

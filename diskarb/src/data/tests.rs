//! Tests of the disk thread against a scripted device. Tests with a real target are in
//! `tests/tgt/`.

use wolfpack_types::{ClusterId, Guid, NodeId};

use super::*;
use crate::device::{Identity, Late, ScsiDevice};

/// Its first command is answered too late.
#[derive(Debug, Default)]
struct Slow {
    asked: bool,
    pending: bool,
    looks: u32,
    identity: Identity,
}

impl ScsiDevice for Slow {
    fn execute(&mut self, _: &DiskOp, _: Duration) -> DiskOutcome {
        self.pending |= !std::mem::replace(&mut self.asked, true);
        if self.pending { DiskOutcome::Timeout } else { DiskOutcome::Good(vec![0; 512]) }
    }

    fn late(&mut self, wait: Duration) -> Late {
        self.looks += u32::from(self.pending);
        self.pending &= wait.is_zero() && self.looks < 4;
        if self.pending { Late::Pending } else { Late::Ended }
    }

    fn connected(&self) -> bool {
        true
    }

    fn reconnect(&mut self) -> Result<(), OpenError> {
        Ok(())
    }

    fn capacity(&self) -> Capacity {
        Capacity { blocks: 8, block_size: 512 }
    }

    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn describe(&self) -> &'static str {
        "slow"
    }
}

#[test]
fn a_question_that_is_answered_late_does_not_cost_the_disk() {
    let instance = NodeInc::new(NodeId::new(1).unwrap(), Incarnation(1));
    let (cluster, exclusion) = (ClusterId(Guid(1)), Exclusion::None);
    let times = Times::FAST;
    let claim = Claim { cluster, instance, exclusion, holder: Holder::Former, times };
    let disk = Box::new(Slow::default());
    let valve: Valve = Box::new(|_| Ok(()));
    let host = Host { authority: always(), recovering: Box::new(|| false), valve };
    let mut bench = Bench::new(disk, claim, host, Duration::from_secs(60));
    bench.take().unwrap();
    bench.defend(true).unwrap();
    assert_eq!(
        bench.device.late(Duration::ZERO),
        Late::Pending,
        "it was asked, and has not answered"
    );
    let (_requests, inbox) = bounded(1);
    let (alive, _ended) = bounded(0);
    let held = Arc::new(AtomicBool::new(true));
    let mut keeper = DiskThread { bench, held, inbox, on_event: Box::new(drop), _alive: alive };
    assert_eq!(keeper.read(0, 512).unwrap(), vec![0; 512]);
}

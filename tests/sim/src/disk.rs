//! Between the register machines and the witness disk, and what the oracle learns from it.

use wolfpack_core::Input as CoreInput;
use wolfpack_diskarb::register::{
    Input as RegisterInput, Output as RegisterOutput, Register, RegisterConfig,
};
use wolfpack_types::disk::DiskOp;
use wolfpack_types::membership::{WitnessKind, WitnessSpec};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{ClusterId, Guid, NodeInc, Rule};

use crate::cluster::Cluster;
use crate::device::{Device, DiskNotice, Step, Written};
use crate::event::Event;
use crate::invariants;
use crate::node::{CLUSTER, Part, Queue};
use crate::sight;

/// Above the number of a command stands which of the registers of the instance has sent it.
const OPENED_SHIFT: u32 = 40;

impl Cluster {
    pub(crate) fn drain_register(&mut self, who: NodeInc) {
        let mut outputs = Vec::new();
        let Some(instance) = self.nodes[who.node.index()].instance_of(who) else { return };
        while let Some(output) = instance.register.as_mut().and_then(|r| r.poll_output()) {
            outputs.push(output);
        }
        instance.note_deadline(Part::Register);
        for output in outputs {
            match &output {
                RegisterOutput::Disk { op: DiskOp::Write { lba, data }, .. } => {
                    self.story.mix(*lba);
                    self.story.mix_bytes(data);
                }
                other => self.story.mix_bytes(format!("{other:?}").as_bytes()),
            }
            match output {
                RegisterOutput::Disk { id, op } => self.submit(who, id, op),
                RegisterOutput::Event(event) => {
                    if let Some(instance) = &self.node(who.node).instance {
                        let device = &self.witnesses[instance.witness];
                        let verdict =
                            invariants::authentic::told(&self.oracle, device, who, &event);
                        self.judge(verdict);
                    }
                    self.say(who, || format!("register says {}", crate::tell::register(&event)));
                    self.to_core(who, Queue::RegisterToCore, CoreInput::Register(event));
                }
            }
        }
        self.rewake(who.node);
    }

    fn submit(&mut self, who: NodeInc, id: u64, op: DiskOp) {
        let Some(instance) = &self.node(who.node).instance else { return };
        let (witness, id) = (instance.witness, instance.opened << OPENED_SHIFT | id);
        let device = &mut self.witnesses[witness];
        let verdict = invariants::slot_writer::submitted(device, who, &op);
        let Some(nexus) = self.nodes[who.node.index()].nexus else { return };
        let (command, steps) = device.submit(self.now, &mut self.dice, nexus, who, id, op);
        self.judge(verdict);
        for (at, step) in steps {
            self.agenda.plan(at, Event::Disk { witness, command, step });
        }
    }

    pub(crate) fn disk_step(&mut self, witness: usize, command: u64, step: Step) {
        let device = &mut self.witnesses[witness];
        let progress = device.step(self.now, &mut self.dice, command, step);
        if let Some((at, step)) = progress.then {
            self.agenda.plan(at, Event::Disk { witness, command, step });
        }
        if progress.reset {
            self.tally.resets += 1;
        }
        if let Some(written) = progress.written {
            self.disk_written(witness, &written);
        }
        if let Some((who, id, told)) = progress.told {
            self.soon(Event::DiskNotice { who, id, told });
        }
    }

    pub(crate) fn disk_tells(&mut self, who: NodeInc, id: u64, told: DiskNotice) {
        // Of a witness that it has left nobody listens to the ends of the commands.
        let instance = self.node(who.node).instance.as_ref();
        let instance = instance.filter(|instance| instance.opened == id >> OPENED_SHIFT);
        let Some(witness) = instance.map(|instance| instance.witness) else { return };
        if self.witnesses[witness].needs_session(who) {
            self.soon(Event::FormerInstances(who));
        }
        let id = id & ((1 << OPENED_SHIFT) - 1);
        let input = match told {
            DiskNotice::Done(outcome) => RegisterInput::Done { id, outcome },
            DiskNotice::Dead => RegisterInput::Dead { id },
        };
        self.feed_register(who, input);
    }

    fn disk_written(&mut self, witness: usize, written: &Written) {
        let register = self.witnesses[witness].id;
        let slots = match sight::slots_written(&self.witnesses[witness], written) {
            Ok(slots) => slots,
            Err(why) => return self.judge(invariants::slot_writer::unreadable(written.by, &why)),
        };
        for (before, after) in slots {
            let verdict = invariants::slot_writer::slot(written.by, after.node);
            self.judge(verdict);
            if let Some(before) = before {
                let verdict = invariants::monotone::slot(&before, &after);
                self.judge(verdict);
            }
            self.oracle.witness_accepted.insert((register, after.bal));
            // Its votes count, though no node may have it yet.
            if let Some(view) = &after.view {
                let verdict = invariants::one_view::seen(&mut self.oracle, view);
                self.judge(verdict);
            }
        }
    }
}

impl Cluster {
    /// Some quorum type with a witness was asked for, or the cluster was created with it.
    pub(crate) fn has_witness(&self) -> bool {
        self.params.has_witness() || self.witnesses.len() > 1
    }

    /// Another unit is prepared as a witness, before an administrator asks for it.
    pub(crate) fn prepare_witness(&mut self, id: Guid, exclusion: Exclusion) {
        let mut device = Device::new(&self.params, id, exclusion);
        let first = &self.witnesses[0];
        (device.delays, device.resends) = (first.delays, first.resends);
        (device.slow_commands, device.late_completions) =
            (first.slow_commands, first.late_completions);
        sight::prepare(&mut device);
        if self.params.away && exclusion == Exclusion::None {
            device = device.away(self.rules.holds(Rule::WitnessMemory));
        }
        for nexus in self.nodes.iter().filter_map(|node| node.nexus) {
            device.log_in(nexus);
        }
        self.witnesses.push(device);
    }

    /// A core goes to another witness, or to none.
    pub(crate) fn open_witness(&mut self, who: NodeInc, spec: Option<&WitnessSpec>) {
        let place = |spec: &WitnessSpec| {
            let at = self.witnesses.iter().position(|device| device.id == spec.id)?;
            Some((at, spec.exclusion, spec.kind))
        };
        let found = spec.and_then(place);
        let (times, rules) = (self.params.times, self.rules.clone());
        self.say(who, || match spec {
            Some(spec) => format!("goes to the witness '{}'", spec.place),
            None => "goes to no witness".into(),
        });
        let Some(instance) = self.nodes[who.node.index()].instance_of(who) else { return };
        instance.register = found.map(|(_, exclusion, kind)| {
            Register::new(RegisterConfig {
                me: who,
                cluster: ClusterId(spec.map_or(CLUSTER.0, |spec| spec.id)),
                exclusion,
                views_only: kind == WitnessKind::Share,
                times,
                rules,
                keys: vec![sight::wrapping_key()],
            })
        });
        instance.opened += 1;
        instance.note_deadline(Part::Register);
        if let Some((witness, ..)) = found {
            instance.witness = witness;
            self.witnesses[witness].close_session(who);
            self.drain_register(who);
            self.soon(Event::FormerInstances(who));
        }
    }
}

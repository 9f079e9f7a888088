//! Tests of the step planner: individual cases, and convergence from random states under random failures.

mod cases;
mod devices;
mod replication;
mod sequences;

use std::{path::PathBuf, sync::Arc};

use super::*;
use crate::{
    hypervisor::{self, Boot, Disk, Nic},
    metadata::{keys::Kind, records::SnapshotState},
    plan::examples::{self, PlanFixture},
    reconciler::observed::StepOutput,
};

fn disk(id: Uuid) -> Disk {
    Disk { id, path: PathBuf::new(), format: hypervisor::Format::Qcow2, base: None, is_read_only: false }
}

fn nic(port: Uuid) -> Nic {
    Nic { port, mac: examples::nic(port).mac, device: String::new(), mtu: 1_400 }
}

/// Builds a plan's instance with the given volumes, and snapshots of its disks in the given states.
fn planned_instance(
    record: &InstanceRecord,
    volumes: &[Uuid],
    snapshots: &[(Uuid, SnapshotState)],
) -> Arc<Instance> {
    let mut fixture = PlanFixture::new();
    let id = Uuid::now_v7();
    fixture.put(Kind::Instance, id, record);
    for volume in volumes {
        fixture.put(Kind::Volume, *volume, &examples::volume());
    }
    let disks: Vec<Uuid> = record.disks.iter().map(|disk| disk.volume).collect();
    for (snapshot, state) in snapshots {
        fixture.put(Kind::Snapshot, *snapshot, &examples::snapshot(id, &disks, *state));
    }
    fixture.instance(id)
}

/// Simulates the successful execution of a step.
fn simulate_step(observed: &mut ObservedState, step: Step, instance: Option<&Instance>, now: Instant) {
    let output = match step {
        Step::Disk(id) => StepOutput::Disk(disk(id)),
        Step::Port(id) => StepOutput::Nic(nic(id)),
        Step::Kernel(_) => StepOutput::Kernel(Boot::Disk),
        Step::Seed => StepOutput::Seed(Vec::new()),
        Step::SettleLease => StepOutput::Lease(instance.is_some_and(|instance| instance.record().recovers)),
        Step::TakeSnapshot(_) => StepOutput::Snapshot(Ok(Vec::new())),
        _ => StepOutput::Done,
    };
    if let (Step::Start, Some(instance)) = (step, instance) {
        observed.on_guest_start(Run::new(&observed.guest_spec(instance), false, now));
    }
    observed.apply_step(step, output, instance, now);
}

/// Simulates steps until the planner has none left, and returns them.
fn run_until_settled(
    observed: &mut ObservedState,
    instance: Option<&Instance>,
    now: &mut Instant,
) -> Vec<Step> {
    let mut executed_steps = Vec::new();
    for _ in 0..1_000 {
        match next(instance, observed, *now) {
            Next::Do(steps) => {
                for step in steps {
                    simulate_step(observed, step, instance, *now);
                    executed_steps.push(step);
                }
            }
            Next::Wait(delay) => {
                *now += delay;
                observed.holds_lease = true;
            }
            Next::Settled | Next::Removed => return executed_steps,
        }
    }
    panic!("the planner did not converge: {observed:?}");
}

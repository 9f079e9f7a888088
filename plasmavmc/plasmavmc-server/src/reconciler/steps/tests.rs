//! What comes next, case by case; and that it leads to what is wanted, whatever there is and whatever fails.

mod cases;
mod copies;
mod sequences;

use std::{path::PathBuf, sync::Arc};

use super::*;
use crate::{
    hypervisor::{self, Boot, Disk, Nic},
    metadata::{keys::Kind, records::SnapshotState},
    plan::examples::{self, Cloud},
    reconciler::observed::Made,
};

fn disk(id: Uuid) -> Disk {
    Disk { id, path: PathBuf::new(), format: hypervisor::Format::Qcow2, base: None, is_read_only: false }
}

fn nic(port: Uuid) -> Nic {
    Nic { port, mac: String::new(), device: String::new(), mtu: 1_400 }
}

/// An instance as the plan has it, with all volumes, and snapshots of its disks in these states.
fn planned(record: &InstanceRecord, volumes: &[Uuid], snapshots: &[(Uuid, SnapshotState)]) -> Arc<Instance> {
    let (mut cloud, id) = (Cloud::new(), Uuid::now_v7());
    cloud.put(Kind::Instance, id, record);
    for volume in volumes {
        cloud.put(Kind::Volume, *volume, &examples::volume());
    }
    let disks: Vec<Uuid> = record.disks.iter().map(|disk| disk.volume).collect();
    for (snapshot, state) in snapshots {
        cloud.put(Kind::Snapshot, *snapshot, &examples::snapshot(id, &disks, *state));
    }
    cloud.instance(id)
}

/// Does a step as if everything were there that it needs.
fn play(observed: &mut ObservedState, step: Step, instance: Option<&Instance>, now: Instant) {
    let made = match step {
        Step::Disk(id) => Made::Disk(disk(id)),
        Step::Port(id) => Made::Nic(nic(id)),
        Step::Kernel(_) => Made::Kernel(Boot::Disk),
        Step::Seed => Made::Seed(Vec::new()),
        Step::SettleLease => Made::Lease(instance.is_some_and(|instance| instance.record().recovers)),
        Step::TakeSnapshot(_) => Made::Snapshot(Ok(())),
        _ => Made::Done,
    };
    if let (Step::Start, Some(instance)) = (step, instance) {
        observed.begin(Run::new(&observed.order(instance), false, now));
    }
    observed.after(step, made, instance, now);
}

/// Does everything that comes next until there is nothing, and returns it.
fn play_on(observed: &mut ObservedState, instance: Option<&Instance>, now: &mut Instant) -> Vec<Step> {
    let mut done = Vec::new();
    for _ in 0..1_000 {
        match next(instance, observed, *now) {
            Next::Do(steps) => {
                for step in steps {
                    play(observed, step, instance, *now);
                    done.push(step);
                }
            }
            Next::Wait(pause) => {
                *now += pause;
                observed.holds_lease = true;
            }
            Next::Settled | Next::Over => return done,
        }
    }
    panic!("it never ends: {observed:?}");
}

//! Checks that the planner converges on the desired state from random states and under random failures.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{hypervisor::GuestExit, metadata::records::RestoreRecord};

const SEED_COUNT: u64 = 1_000;
/// More than enough rounds for any combination of changes.
const ROUNDS_MAX: usize = 200;

fn random_subset(rng: &mut StdRng, ids: &[Uuid]) -> Vec<Uuid> {
    ids.iter().copied().filter(|_| rng.random_bool(0.5)).collect()
}

fn random_snapshot_state(rng: &mut StdRng) -> SnapshotState {
    match rng.random_range(0..4) {
        0 => SnapshotState::Wanted,
        1 => SnapshotState::Ready,
        2 => SnapshotState::Failed,
        _ => SnapshotState::Going,
    }
}

/// Returns an instance with a random desired state.
fn random_instance(rng: &mut StdRng, [volumes, ports, snapshots]: [&[Uuid]; 3]) -> Arc<Instance> {
    let mut record = examples::instance(&random_subset(rng, volumes), &random_subset(rng, ports));
    record.power = match rng.random_range(0..3) {
        0 => Power::Running,
        1 => Power::Paused,
        _ => Power::Off,
    };
    record.restarts = rng.random_range(0..2);
    record.epoch = rng.random_range(1..3);
    record.generation = rng.random_range(1..3);
    record.patience_s = rng.random_range(0..9);
    record.is_going = rng.random_ratio(1, 5);
    record.recovers = rng.random_bool(0.5);
    record.is_leased = rng.random_bool(0.5);
    let snapshots: Vec<_> =
        random_subset(rng, snapshots).into_iter().map(|id| (id, random_snapshot_state(rng))).collect();
    let restore_source = snapshots.first().filter(|_| rng.random_bool(0.5));
    record.restore = restore_source.map(|(snapshot, _)| RestoreRecord {
        count: 1,
        snapshot: *snapshot,
        generation: 1,
        progress: Default::default(),
    });
    planned_instance(&record, volumes, &snapshots)
}

/// Returns the state reached by partly reconciling another random instance.
fn random_observed_state(rng: &mut StdRng, ids: [&[Uuid]; 3], now: Instant) -> ObservedState {
    let mut observed = ObservedState::default();
    let previous = random_instance(rng, ids);
    for _ in 0..rng.random_range(0..12) {
        let Next::Do(steps) = next(Some(&previous), &observed, now) else { break };
        for step in steps {
            simulate_step(&mut observed, step, Some(&previous), now);
        }
    }
    observed.is_guest_unknown = observed.run.is_none() && rng.random_bool(0.2);
    observed.completed_steps = BTreeSet::new();
    observed
}

/// Reconciles until the planner is done. Steps may fail, and the guest may crash or ignore the power button.
fn reconcile_with_faults(
    rng: &mut StdRng,
    observed: &mut ObservedState,
    instance: &Instance,
    mut now: Instant,
) -> Next {
    let mut failures = rng.random_range(0..10);
    let ignores_power_button = rng.random_bool(0.5);
    let desired = (instance.record().generation, instance.record().restarts);
    for _ in 0..ROUNDS_MAX {
        let steps = match next(Some(instance), observed, now) {
            Next::Do(steps) => steps,
            Next::Wait(delay) => {
                now += delay;
                observed.holds_lease = rng.random_bool(0.5);
                continue;
            }
            outcome => return outcome,
        };
        assert!(!steps.is_empty());
        for step in steps {
            if failures > 0 && rng.random_bool(0.3) {
                failures -= 1;
                match step {
                    Step::Start => observed.invalidate(),
                    _ if rng.random_bool(0.1) => observed.on_guest_exit(GuestExit::Killed, desired, now),
                    _ => {}
                }
                continue;
            }
            simulate_step(observed, step, Some(instance), now);
            if step == Step::PressPowerButton && !ignores_power_button && rng.random_bool(0.5) {
                observed.on_guest_exit(GuestExit::SwitchedOff, desired, now);
            }
        }
    }
    panic!("the planner did not converge: {instance:?} {observed:?}");
}

/// Returns whether the observed state matches the desired state.
fn has_converged(observed: &ObservedState, instance: &Instance) -> bool {
    let record = instance.record();
    let is_done =
        pending_restore(instance, observed).is_none() && snapshot_steps(instance, observed).is_empty();
    let Some(run) = &observed.run else {
        let stays_off = has_powered_itself_off(record, observed) || is_crash_looping(record, observed);
        return is_done && (record.power == Power::Off || stays_off);
    };
    let disks: BTreeSet<Uuid> = record.disks.iter().map(|disk| disk.volume).collect();
    let nics: BTreeSet<Uuid> = record.nics.iter().map(|nic| nic.port).collect();
    let power = if run.is_paused { Power::Paused } else { Power::Running };
    is_done
        && record.power == power
        && (run.epoch, run.restarts) == (record.epoch, record.restarts)
        && run.disks == disks
        && run.nics == nics
        && observed.nics.keys().copied().collect::<BTreeSet<_>>() == nics
}

#[test]
fn planner_converges_from_any_state() {
    let [volumes, ports, snapshots] =
        [0, 10, 20].map(|first| [1, 2, 3].map(|id| Uuid::from_u128(first + id)));
    let ids = [&volumes[..], &ports[..], &snapshots[..]];
    let now = Instant::now();
    for seed in 0..SEED_COUNT {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut observed = random_observed_state(&mut rng, ids, now);
        let instance = random_instance(&mut rng, ids);
        observed.on_desired_change(&instance);
        match reconcile_with_faults(&mut rng, &mut observed, &instance, now) {
            Next::Removed => {
                assert!(instance.record().is_going && observed.run.is_none(), "{seed}");
                assert!(observed.completed_steps.contains(&Step::ForgetInstance), "{seed}");
            }
            _ => assert!(has_converged(&observed, &instance), "{seed}: {instance:?} {observed:?}"),
        }
    }
}

#[test]
fn no_step_repeats_without_failures() {
    let [volumes, ports, snapshots] =
        [0, 10, 20].map(|first| [1, 2, 3].map(|id| Uuid::from_u128(first + id)));
    let ids = [&volumes[..], &ports[..], &snapshots[..]];
    for seed in 0..SEED_COUNT {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut now = Instant::now();
        let mut observed = random_observed_state(&mut rng, ids, now);
        let instance = random_instance(&mut rng, ids);
        observed.on_desired_change(&instance);
        let mut executed_steps = BTreeSet::new();
        for step in run_until_settled(&mut observed, Some(&instance), &mut now) {
            if matches!(step, Step::Restore(_)) {
                // Restored disks are prepared again.
                executed_steps.retain(|step| !matches!(step, Step::Disk(_)));
            }
            let is_new = executed_steps.insert(step);
            assert!(is_new || step == Step::PressPowerButton, "{seed}: {step:?} was repeated");
        }
    }
}

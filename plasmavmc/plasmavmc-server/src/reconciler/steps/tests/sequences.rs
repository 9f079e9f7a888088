//! From whatever there is, and whatever fails on the way, the steps lead to what is wanted.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{hypervisor::GuestExit, metadata::records::RestoreRecord};

const WAYS: u64 = 1_000;
/// More than enough for everything that can be wanted at once.
const ROUNDS_MAX: usize = 200;

/// Some of these.
fn some(dice: &mut StdRng, ids: &[Uuid]) -> Vec<Uuid> {
    ids.iter().copied().filter(|_| dice.random_bool(0.5)).collect()
}

fn state(dice: &mut StdRng) -> SnapshotState {
    match dice.random_range(0..4) {
        0 => SnapshotState::Wanted,
        1 => SnapshotState::Ready,
        2 => SnapshotState::Failed,
        _ => SnapshotState::Going,
    }
}

/// An instance about which anything may be wanted.
fn wish(dice: &mut StdRng, [volumes, ports, snapshots]: [&[Uuid]; 3]) -> Arc<Instance> {
    let mut record = examples::instance(&some(dice, volumes), &some(dice, ports));
    record.power = match dice.random_range(0..3) {
        0 => Power::Running,
        1 => Power::Paused,
        _ => Power::Off,
    };
    record.restarts = dice.random_range(0..2);
    record.epoch = dice.random_range(1..3);
    record.generation = dice.random_range(1..3);
    record.patience_s = dice.random_range(0..9);
    record.is_going = dice.random_ratio(1, 5);
    (record.recovers, record.is_leased) = (dice.random_bool(0.5), dice.random_bool(0.5));
    let snapshots: Vec<_> = some(dice, snapshots).into_iter().map(|id| (id, state(dice))).collect();
    let back = snapshots.first().filter(|_| dice.random_bool(0.5));
    record.restore = back.map(|(snapshot, _)| RestoreRecord { count: 1, snapshot: *snapshot });
    planned(&record, volumes, &snapshots)
}

/// Anything that may be there: what was made of another wish, to some point.
fn somewhere(dice: &mut StdRng, ids: [&[Uuid]; 3], now: Instant) -> ObservedState {
    let (mut observed, before) = (ObservedState::default(), wish(dice, ids));
    for _ in 0..dice.random_range(0..12) {
        let Next::Do(steps) = next(Some(&before), &observed, now) else { break };
        for step in steps {
            play(&mut observed, step, Some(&before), now);
        }
    }
    observed.is_unsure = observed.run.is_none() && dice.random_bool(0.2);
    observed.done = BTreeSet::new();
    observed
}

/// Goes the way to what is wanted. Some steps fail, guests crash, and some hear nobody.
fn go(dice: &mut StdRng, observed: &mut ObservedState, instance: &Instance, mut now: Instant) -> Next {
    let (mut failures, is_deaf) = (dice.random_range(0..10), dice.random_bool(0.5));
    let wanted = (instance.record().generation, instance.record().restarts);
    for _ in 0..ROUNDS_MAX {
        let steps = match next(Some(instance), observed, now) {
            Next::Do(steps) => steps,
            Next::Wait(pause) => {
                now += pause;
                observed.holds_lease = dice.random_bool(0.5);
                continue;
            }
            end => return end,
        };
        assert!(!steps.is_empty());
        for step in steps {
            if failures > 0 && dice.random_bool(0.3) {
                failures -= 1;
                match step {
                    Step::Start => observed.doubt(),
                    _ if dice.random_bool(0.1) => observed.end(GuestExit::Killed, wanted, now),
                    _ => {}
                }
                continue;
            }
            play(observed, step, Some(instance), now);
            if step == Step::PressPowerButton && !is_deaf && dice.random_bool(0.5) {
                observed.end(GuestExit::SwitchedOff, wanted, now);
            }
        }
    }
    panic!("it never ends: {instance:?} {observed:?}");
}

/// Whether there is what is wanted.
fn is_so(observed: &ObservedState, instance: &Instance) -> bool {
    let record = instance.record();
    let is_done = restore(instance, observed).is_none() && snapshots(instance, observed).is_empty();
    let Some(run) = &observed.run else {
        let rests = is_at_rest(record, observed) || is_hopeless(record, observed);
        return is_done && (record.power == Power::Off || rests);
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
fn every_way_leads_to_what_is_wanted() {
    let [volumes, ports, snapshots] =
        [0, 10, 20].map(|first| [1, 2, 3].map(|id| Uuid::from_u128(first + id)));
    let (ids, now) = ([&volumes[..], &ports[..], &snapshots[..]], Instant::now());
    for seed in 0..WAYS {
        let mut dice = StdRng::seed_from_u64(seed);
        let mut observed = somewhere(&mut dice, ids, now);
        let instance = wish(&mut dice, ids);
        observed.renew(&instance);
        match go(&mut dice, &mut observed, &instance, now) {
            Next::Over => {
                assert!(instance.record().is_going && observed.run.is_none(), "{seed}");
                assert!(observed.done.contains(&Step::ForgetInstance), "{seed}");
            }
            _ => assert!(is_so(&observed, &instance), "{seed}: {instance:?} {observed:?}"),
        }
    }
}

#[test]
fn nothing_is_done_twice_where_nothing_fails() {
    let [volumes, ports, snapshots] =
        [0, 10, 20].map(|first| [1, 2, 3].map(|id| Uuid::from_u128(first + id)));
    let ids = [&volumes[..], &ports[..], &snapshots[..]];
    for seed in 0..WAYS {
        let (mut dice, mut now) = (StdRng::seed_from_u64(seed), Instant::now());
        let mut observed = somewhere(&mut dice, ids, now);
        let instance = wish(&mut dice, ids);
        observed.renew(&instance);
        let mut done = BTreeSet::new();
        for step in play_on(&mut observed, Some(&instance), &mut now) {
            if matches!(step, Step::Restore(_)) {
                // Disks that have gone back are looked at again.
                done.retain(|step| !matches!(step, Step::Disk(_)));
            }
            let is_new = done.insert(step);
            assert!(is_new || step == Step::PressPowerButton, "{seed}: {step:?} again");
        }
    }
}

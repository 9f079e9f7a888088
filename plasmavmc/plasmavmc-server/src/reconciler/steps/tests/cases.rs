//! What comes next, case by case.

use super::*;
use crate::{
    hypervisor::{GuestExit, MirrorState},
    metadata::records::{Format, RestoreRecord},
    reconciler::run::Crash,
};

const DISK: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);
const PORT: Uuid = Uuid::from_u128(3);
const SNAPSHOT: Uuid = Uuid::from_u128(4);
const IMAGE: Uuid = Uuid::from_u128(5);

/// An instance with a disk and a port, changed like this.
fn wanted(change: impl FnOnce(&mut InstanceRecord)) -> Arc<Instance> {
    let mut record = examples::instance(&[DISK], &[PORT]);
    change(&mut record);
    planned(&record, &[DISK, OTHER], &[])
}

/// What there is when it runs as it was wanted first.
fn running(now: Instant) -> ObservedState {
    let (mut observed, mut now) = (ObservedState::default(), now);
    play_on(&mut observed, Some(&wanted(|_| {})), &mut now);
    assert!(observed.run.is_some());
    observed
}

#[test]
fn what_a_guest_needs_is_made_ready_at_the_same_time() {
    let (mut observed, now, instance) = (ObservedState::default(), Instant::now(), wanted(|_| {}));
    let first = vec![Step::Disk(DISK), Step::Port(PORT), Step::Seed];
    assert_eq!(next(Some(&instance), &observed, now), Next::Do(first.clone()));
    first.into_iter().for_each(|step| play(&mut observed, step, Some(&instance), now));
    assert_eq!(next(Some(&instance), &observed, now), one(Step::Start));
    play(&mut observed, Step::Start, Some(&instance), now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
}

#[test]
fn each_change_of_an_instance_that_runs_has_its_steps() {
    type Change = fn(&mut InstanceRecord);
    let now = Instant::now();
    let disk = |volume| examples::instance(&[volume], &[]).disks[0];
    let cases: [(Change, &[Step]); 9] = [
        (|record| record.power = Power::Paused, &[Step::Pause]),
        (|record| (record.power, record.patience_s) = (Power::Off, 0), &[Step::SwitchOff]),
        (|record| (record.restarts, record.patience_s) = (1, 0), &[Step::SwitchOff, Step::Seed, Step::Start]),
        (|record| record.epoch = 2, &[Step::SwitchOff, Step::Seed, Step::Start]),
        (|record| record.nics.clear(), &[Step::RemoveNic(PORT), Step::Unplug(PORT)]),
        (|record| record.disks.clear(), &[Step::RemoveDisk(DISK)]),
        (|record| record.nics.push(examples::nic(OTHER)), &[Step::Port(OTHER), Step::AddNic(OTHER)]),
        (|record| record.cpus = 7, &[]),
        (
            |record| record.is_going = true,
            &[
                Step::SwitchOff,
                Step::LeaveDisk(DISK),
                Step::DeletePorts,
                Step::ForgetGuest,
                Step::ForgetInstance,
            ],
        ),
    ];
    for (change, expected) in cases {
        let (mut observed, mut now) = (running(now), now);
        assert_eq!(play_on(&mut observed, Some(&wanted(change)), &mut now), expected);
    }
    let (mut observed, mut now) = (running(now), now);
    let attached = wanted(|record| record.disks.push(disk(OTHER)));
    let steps = play_on(&mut observed, Some(&attached), &mut now);
    assert_eq!(steps, [Step::Disk(OTHER), Step::AddDisk(OTHER)]);
}

#[test]
fn guest_is_asked_again_and_again_until_its_time_is_over() {
    let mut now = Instant::now();
    let (mut observed, begin) = (running(now), now);
    let stopped = wanted(|record| (record.power, record.patience_s) = (Power::Off, 5));
    let steps = play_on(&mut observed, Some(&stopped), &mut now);
    assert_eq!(steps.len(), 6, "{steps:?}");
    assert!(steps[..5].iter().all(|step| *step == Step::PressPowerButton));
    assert_eq!((steps[5], now - begin), (Step::SwitchOff, Duration::from_secs(5)));
}

#[test]
fn guest_that_switches_itself_off_rests_until_something_else_is_wanted() {
    let mut now = Instant::now();
    let (mut observed, instance) = (running(now), wanted(|_| {}));
    observed.end(GuestExit::SwitchedOff, (1, 0), now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
    let again = wanted(|record| record.generation = 2);
    assert_eq!(play_on(&mut observed, Some(&again), &mut now), [Step::Seed, Step::Start]);
    // It was to restart, and has ended before anybody could ask it to.
    observed.end(GuestExit::SwitchedOff, (3, 1), now);
    let restarted = wanted(|record| (record.generation, record.restarts) = (3, 1));
    assert_eq!(play_on(&mut observed, Some(&restarted), &mut now), [Step::Seed, Step::Start]);
}

#[test]
fn guest_that_crashes_is_started_again_some_times() {
    let mut now = Instant::now();
    let (mut observed, instance) = (running(now), wanted(|_| {}));
    let crash = |observed: &mut ObservedState, now| {
        observed.end(GuestExit::Failed("no memory".to_owned()), (1, 0), now)
    };
    for count in 1..CRASHES_MAX {
        crash(&mut observed, now);
        let before = now;
        assert_eq!(play_on(&mut observed, Some(&instance), &mut now), [Step::Seed, Step::Start], "{count}");
        let pause = if count == 1 { 0 } else { 1 << (count - 2) };
        assert_eq!(now - before, Duration::from_secs(pause));
    }
    crash(&mut observed, now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
    let again = wanted(|record| record.generation = 2);
    assert_eq!(play_on(&mut observed, Some(&again), &mut now), [Step::Seed, Step::Start]);
    // It has run for long, so this is another matter.
    observed.crash = Some(Crash { generation: 2, count: 4, at: now, why: String::new() });
    now += Duration::from_secs(3_600);
    observed.end(GuestExit::Killed, (2, 0), now);
    assert_eq!(observed.crash.unwrap().count, 1);
}

#[test]
fn disks_go_back_while_the_guest_is_off_and_only_once() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[]);
    record.restore = Some(RestoreRecord { count: 1, snapshot: SNAPSHOT });
    // Nobody needs the snapshot afterwards.
    let instance = planned(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Going)]);
    let mut observed = running(now);
    let steps = play_on(&mut observed, Some(&instance), &mut now);
    let expected = [
        Step::CheckRestore(SNAPSHOT),
        Step::SwitchOff,
        Step::Restore(SNAPSHOT),
        Step::Disk(DISK),
        Step::DropSnapshot(SNAPSHOT),
        Step::ForgetSnapshot(SNAPSHOT),
    ];
    assert_eq!(steps[..6], expected);
    assert!(observed.run.is_some() && play_on(&mut observed, Some(&instance), &mut now).is_empty());
}

#[test]
fn snapshot_is_taken_before_anything_else_changes() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[PORT]);
    (record.power, record.patience_s) = (Power::Off, 0);
    let instance = planned(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Wanted)]);
    let expected = [Step::TakeSnapshot(SNAPSHOT), Step::EndSnapshot(SNAPSHOT), Step::SwitchOff];
    assert_eq!(play_on(&mut running(now), Some(&instance), &mut now), expected);
    // One that is off, and has never run.
    let expected = [Step::Disk(DISK), Step::TakeSnapshot(SNAPSHOT), Step::EndSnapshot(SNAPSHOT)];
    assert_eq!(play_on(&mut ObservedState::default(), Some(&instance), &mut now), expected);
}

#[test]
fn volume_that_has_grown_grows_where_it_is_open() {
    let now = Instant::now();
    let mut observed = running(now);
    observed.sizes.insert(DISK, 1 << 20);
    assert_eq!(next(Some(&wanted(|_| {})), &observed, now), one(Step::GrowDisk(DISK)));
    observed.run = None;
    assert_eq!(next(Some(&wanted(|_| {})), &observed, now), Next::Do(vec![Step::Disk(DISK), Step::Seed]));
}

#[test]
fn instance_without_a_disk_boots_a_kernel() {
    let (mut cloud, id, now) = (Cloud::new(), Uuid::now_v7(), Instant::now());
    cloud.put(Kind::Instance, id, &InstanceRecord { image: Some(IMAGE), ..examples::instance(&[], &[]) });
    let expected = Next::Do(vec![Step::Kernel(IMAGE), Step::Seed]);
    // It fails where there is no such image any more.
    assert_eq!(next(Some(&cloud.instance(id)), &ObservedState::default(), now), expected);
    cloud.put(Kind::Image, IMAGE, &examples::image(Format::Kernel));
    assert_eq!(next(Some(&cloud.instance(id)), &ObservedState::default(), now), expected);
    cloud.put(Kind::Image, IMAGE, &examples::image(Format::Raw));
    assert_eq!(kernel(&cloud.instance(id)), None);
}

#[test]
fn guest_of_an_instance_that_is_not_here_goes_without_its_disks() {
    let mut now = Instant::now();
    assert_eq!(play_on(&mut running(now), None, &mut now), [Step::SwitchOff, Step::ForgetGuest]);
    let unsure = ObservedState { is_unsure: true, ..ObservedState::default() };
    assert_eq!(next(None, &unsure, now), one(Step::Find));
    assert_eq!(next(Some(&wanted(|_| {})), &unsure, now), one(Step::Find));
}

#[test]
fn instance_that_recovers_runs_only_while_its_machine_has_the_lease() {
    let (mut observed, mut now) = (ObservedState::default(), Instant::now());
    let recovers = wanted(|record| record.recovers = true);
    let first = play_on(&mut observed, Some(&recovers), &mut now);
    assert_eq!((first.first(), first.last()), (Some(&Step::SettleLease), Some(&Step::Start)));
    assert!(observed.run.as_ref().is_some_and(|run| run.is_leased));

    observed.end(GuestExit::Expired, (1, 0), now);
    observed.holds_lease = false;
    assert!(observed.crash.is_none(), "the guest is not to blame");
    play(&mut observed, Step::Seed, Some(&recovers), now);
    assert_eq!(next(Some(&recovers), &observed, now), Next::Wait(LEASE_EVERY));
    observed.holds_lease = true;
    assert_eq!(next(Some(&recovers), &observed, now), one(Step::Start));
    play(&mut observed, Step::Start, Some(&recovers), now);

    // It runs on without a lease when it is not to recover any more.
    let stays = wanted(|record| record.is_leased = true);
    observed.renew(&stays);
    assert_eq!(next(Some(&stays), &observed, now), one(Step::SettleLease));
    play(&mut observed, Step::SettleLease, Some(&stays), now);
    assert_eq!(next(Some(&stays), &observed, now), Next::Settled);
    assert!(observed.run.is_some_and(|run| !run.is_leased));
}

#[test]
fn instance_leaves_when_all_of_its_data_is_elsewhere_as_well() {
    let (now, there_too) = (Instant::now(), "host-2".to_owned());
    let (mut observed, mut cloud, id) = (running(now), Cloud::new(), Uuid::now_v7());
    let mut record = examples::instance(&[DISK], &[PORT]);
    (record.destination, record.patience_s) = (Some(there_too.clone()), 0);
    cloud.put(Kind::Instance, id, &record);
    let mut volume = examples::volume();
    volume.twin = Some(there_too.clone());
    cloud.put(Kind::Volume, DISK, &volume);
    let moving = cloud.instance(id);
    observed.renew(&moving);
    let copy = |counts, pair| Made::Copy {
        id: DISK,
        is_at: (counts, Some(there_too.clone())),
        pairs: [(DISK, pair)].into(),
    };
    let next = |observed: &ObservedState| next(Some(&moving), observed, now);
    assert_eq!(next(&observed), one(Step::FillCopy(DISK)));
    observed.after(Step::FillCopy(DISK), copy(false, MirrorState::Filling(1)), Some(&moving), now);
    assert!(matches!(next(&observed), Next::Wait(_)));
    observed.copies.pairs = [(DISK, MirrorState::Filled)].into();
    assert_eq!(next(&observed), one(Step::CountCopy(DISK)));
    observed.after(Step::CountCopy(DISK), copy(true, MirrorState::Joined), Some(&moving), now);
    for step in [Step::SwitchOff, Step::Arrive] {
        assert_eq!(next(&observed), one(step));
        play(&mut observed, step, Some(&moving), now);
    }
    assert!(matches!(next(&observed), Next::Wait(_)), "it is another machine's from now on");
}

#[test]
fn restore_of_a_snapshot_that_a_disk_lacks_is_dropped_and_the_guest_keeps_running() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[PORT]);
    record.restore = Some(RestoreRecord { count: 1, snapshot: SNAPSHOT });
    let (instance, mut observed) =
        (planned(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Going)]), running(now));
    observed.after(
        Step::CheckRestore(SNAPSHOT),
        Made::Snapshot(Err("lacking".to_owned())),
        Some(&instance),
        now,
    );
    assert_eq!(
        play_on(&mut observed, Some(&instance), &mut now),
        [Step::DropSnapshot(SNAPSHOT), Step::ForgetSnapshot(SNAPSHOT)]
    );
    assert_eq!(observed.refusal, Some((record.generation, "lacking".to_owned())));
}

//! Tests of the steps planned in specific situations.

use super::*;
use crate::{
    hypervisor::{GuestExit, MirrorState},
    metadata::records::{FirstBootRecord, Format, LiveMove, RebuildRecord, RestoreRecord},
    reconciler::run::Crash,
};

const DISK: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);
const PORT: Uuid = Uuid::from_u128(3);
const SNAPSHOT: Uuid = Uuid::from_u128(4);
const IMAGE: Uuid = Uuid::from_u128(5);

/// Returns an instance with one disk and one port, after applying `change` to its record.
fn desired_instance(change: impl FnOnce(&mut InstanceRecord)) -> Arc<Instance> {
    let mut record = examples::instance(&[DISK], &[PORT]);
    change(&mut record);
    planned_instance(&record, &[DISK, OTHER], &[])
}

/// Returns the observed state after the unmodified instance has started.
fn running(now: Instant) -> ObservedState {
    let mut observed = ObservedState::default();
    let mut now = now;
    run_until_settled(&mut observed, Some(&desired_instance(|_| {})), &mut now);
    assert!(observed.run.is_some());
    observed
}

#[test]
fn resources_are_prepared_concurrently() {
    let mut observed = ObservedState::default();
    let now = Instant::now();
    let instance = desired_instance(|_| {});
    let initial_steps = vec![Step::Disk(DISK), Step::Port(PORT), Step::Seed];
    assert_eq!(next(Some(&instance), &observed, now), Next::Do(initial_steps.clone()));
    initial_steps.into_iter().for_each(|step| simulate_step(&mut observed, step, Some(&instance), now));
    assert_eq!(next(Some(&instance), &observed, now), single(Step::Start));
    simulate_step(&mut observed, Step::Start, Some(&instance), now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
}

#[test]
fn changes_to_running_instance_yield_expected_steps() {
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
        let mut observed = running(now);
        let mut now = now;
        assert_eq!(run_until_settled(&mut observed, Some(&desired_instance(change)), &mut now), expected);
    }
    let mut observed = running(now);
    let mut now = now;
    let attached = desired_instance(|record| record.disks.push(disk(OTHER)));
    let steps = run_until_settled(&mut observed, Some(&attached), &mut now);
    assert_eq!(steps, [Step::Disk(OTHER), Step::AddDisk(OTHER)]);
}

#[test]
fn power_button_is_pressed_until_shutdown_timeout() {
    let mut now = Instant::now();
    let mut observed = running(now);
    let start = now;
    let stopped = desired_instance(|record| (record.power, record.patience_s) = (Power::Off, 5));
    let steps = run_until_settled(&mut observed, Some(&stopped), &mut now);
    assert_eq!(steps.len(), 6, "{steps:?}");
    assert!(steps[..5].iter().all(|step| *step == Step::PressPowerButton));
    assert_eq!((steps[5], now - start), (Step::SwitchOff, Duration::from_secs(5)));
}

#[test]
fn deleted_guest_may_write_the_volumes_that_stay() {
    let now = Instant::now();
    let deleted = desired_instance(|record| {
        record.is_going = true;
        record.disks[0].ends_with_instance = false;
    });

    assert_eq!(next(Some(&deleted), &running(now), now), single(Step::PressPowerButton));
}

#[test]
fn rebuild_fetches_its_image_before_the_guest_shuts_down() {
    let now = Instant::now();
    let mut observed = running(now);
    let rebuilt = desired_instance(|record| {
        record.rebuild = Some(Box::new(RebuildRecord::new(IMAGE, OTHER, FirstBootRecord::default(), None)));
    });

    for step in [Step::FetchForRebuild(OTHER), Step::PressPowerButton] {
        assert_eq!(next(Some(&rebuilt), &observed, now), single(step));
        simulate_step(&mut observed, step, Some(&rebuilt), now);
    }
    observed.on_guest_exit(GuestExit::SwitchedOff, (1, 0), now);

    assert_eq!(next(Some(&rebuilt), &observed, now), single(Step::Rebuild(OTHER)));
}

#[test]
fn guest_that_powered_itself_off_stays_off_until_next_generation() {
    let mut now = Instant::now();
    let mut observed = running(now);
    let instance = desired_instance(|_| {});
    observed.on_guest_exit(GuestExit::SwitchedOff, (1, 0), now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
    let next_generation = desired_instance(|record| record.generation = 2);
    assert_eq!(run_until_settled(&mut observed, Some(&next_generation), &mut now), [Step::Seed, Step::Start]);
    // A restart was requested, and the guest exited before the power button was pressed.
    observed.on_guest_exit(GuestExit::SwitchedOff, (3, 1), now);
    let restarted = desired_instance(|record| (record.generation, record.restarts) = (3, 1));
    assert_eq!(run_until_settled(&mut observed, Some(&restarted), &mut now), [Step::Seed, Step::Start]);
}

#[test]
fn crashed_guest_restarts_with_backoff_up_to_limit() {
    let mut now = Instant::now();
    let mut observed = running(now);
    let instance = desired_instance(|_| {});
    let crash = |observed: &mut ObservedState, now| {
        observed.on_guest_exit(GuestExit::Failed("no memory".to_owned()), (1, 0), now)
    };
    for count in 1..CRASHES_MAX {
        crash(&mut observed, now);
        let crashed_at = now;
        assert_eq!(
            run_until_settled(&mut observed, Some(&instance), &mut now),
            [Step::Seed, Step::Start],
            "{count}"
        );
        let delay_s = if count == 1 { 0 } else { 1 << (count - 2) };
        assert_eq!(now - crashed_at, Duration::from_secs(delay_s));
    }
    crash(&mut observed, now);
    assert_eq!(next(Some(&instance), &observed, now), Next::Settled);
    let next_generation = desired_instance(|record| record.generation = 2);
    assert_eq!(run_until_settled(&mut observed, Some(&next_generation), &mut now), [Step::Seed, Step::Start]);
    // A crash after a long uptime resets the count.
    observed.crash = Some(Crash { generation: 2, count: 4, at: now, reason: String::new() });
    now += Duration::from_secs(3_600);
    observed.on_guest_exit(GuestExit::Killed, (2, 0), now);
    assert_eq!(observed.crash.unwrap().count, 1);
}

#[test]
fn restore_runs_once_with_guest_powered_off() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[]);
    record.restore =
        Some(RestoreRecord { count: 1, snapshot: SNAPSHOT, generation: 1, progress: Default::default() });
    // The snapshot is also being deleted, which must wait for the restore.
    let instance = planned_instance(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Going)]);
    let mut observed = running(now);
    let steps = run_until_settled(&mut observed, Some(&instance), &mut now);
    let expected = [
        Step::CheckRestore(SNAPSHOT),
        Step::SwitchOff,
        Step::Restore(SNAPSHOT),
        Step::Disk(DISK),
        Step::DropSnapshot(SNAPSHOT),
        Step::ForgetSnapshot(SNAPSHOT),
    ];
    assert_eq!(steps[..6], expected);
    assert!(observed.run.is_some() && run_until_settled(&mut observed, Some(&instance), &mut now).is_empty());
}

#[test]
fn snapshot_is_taken_before_anything_else_changes() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[PORT]);
    record.power = Power::Off;
    record.patience_s = 0;
    let instance = planned_instance(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Wanted)]);
    let expected = [Step::TakeSnapshot(SNAPSHOT), Step::EndSnapshot(SNAPSHOT), Step::SwitchOff];
    assert_eq!(run_until_settled(&mut running(now), Some(&instance), &mut now), expected);
    // An instance that has never run needs its disk prepared first.
    let expected = [Step::Disk(DISK), Step::TakeSnapshot(SNAPSHOT), Step::EndSnapshot(SNAPSHOT)];
    assert_eq!(run_until_settled(&mut ObservedState::default(), Some(&instance), &mut now), expected);
}

#[test]
fn resize_goes_through_guest_only_while_running() {
    let now = Instant::now();
    let mut observed = running(now);
    observed.sizes.insert(DISK, 1 << 20);
    assert_eq!(next(Some(&desired_instance(|_| {})), &observed, now), single(Step::GrowDisk(DISK)));
    observed.run = None;
    assert_eq!(
        next(Some(&desired_instance(|_| {})), &observed, now),
        Next::Do(vec![Step::Disk(DISK), Step::Seed])
    );
}

#[test]
fn instance_without_a_disk_boots_a_kernel() {
    let mut fixture = PlanFixture::new();
    let id = Uuid::now_v7();
    let now = Instant::now();
    fixture.put(Kind::Instance, id, &InstanceRecord { image: Some(IMAGE), ..examples::instance(&[], &[]) });
    let expected = Next::Do(vec![Step::Kernel(IMAGE), Step::Seed]);
    // Without an image record the step is still planned, and would fail when executed.
    assert_eq!(next(Some(&fixture.instance(id)), &ObservedState::default(), now), expected);
    fixture.put(Kind::Image, IMAGE, &examples::image(Format::Kernel));
    assert_eq!(next(Some(&fixture.instance(id)), &ObservedState::default(), now), expected);
    fixture.put(Kind::Image, IMAGE, &examples::image(Format::Raw));
    assert_eq!(kernel_image(&fixture.instance(id)), None);
}

#[test]
fn unassigned_guest_is_removed_without_touching_disks() {
    let mut now = Instant::now();
    assert_eq!(run_until_settled(&mut running(now), None, &mut now), [Step::SwitchOff, Step::ForgetGuest]);
    let unknown_state = ObservedState { is_guest_unknown: true, ..ObservedState::default() };
    assert_eq!(next(None, &unknown_state, now), single(Step::Find));
    assert_eq!(next(Some(&desired_instance(|_| {})), &unknown_state, now), single(Step::Find));
}

#[test]
fn recoverable_instance_runs_only_with_valid_lease() {
    let mut observed = ObservedState::default();
    let mut now = Instant::now();
    let recoverable = desired_instance(|record| record.recovers = true);
    let initial_steps = run_until_settled(&mut observed, Some(&recoverable), &mut now);
    assert_eq!((initial_steps.first(), initial_steps.last()), (Some(&Step::SettleLease), Some(&Step::Start)));
    assert!(observed.run.as_ref().is_some_and(|run| run.is_leased));

    observed.on_guest_exit(GuestExit::Expired, (1, 0), now);
    observed.holds_lease = false;
    assert!(observed.crash.is_none(), "lease expiry is not a crash");
    simulate_step(&mut observed, Step::Seed, Some(&recoverable), now);
    assert_eq!(next(Some(&recoverable), &observed, now), Next::Wait(LEASE_POLL_INTERVAL));
    observed.holds_lease = true;
    assert_eq!(next(Some(&recoverable), &observed, now), single(Step::Start));
    simulate_step(&mut observed, Step::Start, Some(&recoverable), now);

    // When recovery is disabled, the guest keeps running without a lease.
    let unrecoverable = desired_instance(|record| record.is_leased = true);
    observed.on_desired_change(&unrecoverable);
    assert_eq!(next(Some(&unrecoverable), &observed, now), single(Step::SettleLease));
    simulate_step(&mut observed, Step::SettleLease, Some(&unrecoverable), now);
    assert_eq!(next(Some(&unrecoverable), &observed, now), Next::Settled);
    assert!(observed.run.is_some_and(|run| !run.is_leased));
}

#[test]
fn instance_moves_once_replicas_are_in_sync() {
    let now = Instant::now();
    let destination = "host-2".to_owned();
    let mut observed = running(now);
    let mut fixture = PlanFixture::new();
    let id = Uuid::now_v7();
    let mut record = examples::instance(&[DISK], &[PORT]);
    record.destination = Some(destination.clone());
    record.patience_s = 0;
    fixture.put(Kind::Instance, id, &record);
    let mut volume = examples::volume();
    volume.twin = Some(destination.clone());
    fixture.put(Kind::Volume, DISK, &volume);
    let moving = fixture.instance(id);
    observed.on_desired_change(&moving);
    let replica_output = |is_in_sync, mirror| StepOutput::Replica {
        id: DISK,
        status: (is_in_sync, Some(destination.clone())),
        mirrors: [(DISK, mirror)].into(),
    };
    let next = |observed: &ObservedState| next(Some(&moving), observed, now);
    assert_eq!(next(&observed), single(Step::FillCopy(DISK)));
    observed.apply_step(
        Step::FillCopy(DISK),
        replica_output(false, MirrorState::Syncing(1)),
        Some(&moving),
        now,
    );
    assert!(matches!(next(&observed), Next::Wait(_)));
    observed.replication.mirrors = [(DISK, MirrorState::Synced)].into();
    assert_eq!(next(&observed), single(Step::CountCopy(DISK)));
    observed.apply_step(Step::CountCopy(DISK), replica_output(true, MirrorState::Active), Some(&moving), now);
    for step in [Step::SwitchOff, Step::Arrive] {
        assert_eq!(next(&observed), single(step));
        simulate_step(&mut observed, step, Some(&moving), now);
    }
    assert!(matches!(next(&observed), Next::Wait(_)), "the instance now belongs to another node");
}

#[test]
fn restore_of_missing_snapshot_is_rejected_without_stopping_guest() {
    let mut now = Instant::now();
    let mut record = examples::instance(&[DISK], &[PORT]);
    record.restore =
        Some(RestoreRecord { count: 1, snapshot: SNAPSHOT, generation: 1, progress: Default::default() });
    let instance = planned_instance(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Going)]);
    let mut observed = running(now);
    observed.apply_step(
        Step::CheckRestore(SNAPSHOT),
        StepOutput::Snapshot(Err("lacking".to_owned())),
        Some(&instance),
        now,
    );
    assert_eq!(
        run_until_settled(&mut observed, Some(&instance), &mut now),
        [Step::DropSnapshot(SNAPSHOT), Step::ForgetSnapshot(SNAPSHOT)]
    );
    assert_eq!(observed.rejection, Some((record.generation, "lacking".to_owned())));
}

#[test]
fn restore_runs_before_a_move_that_was_requested_later() {
    let now = Instant::now();
    for (power, live_move) in
        [(Power::Running, Some(LiveMove::Running)), (Power::Running, None), (Power::Off, None)]
    {
        let mut record = examples::instance(&[DISK], &[PORT]);
        record.restore =
            Some(RestoreRecord { count: 1, snapshot: SNAPSHOT, generation: 1, progress: Default::default() });
        record.destination = Some("host-2".to_owned());
        record.live_move = live_move;
        record.power = power;
        let instance = planned_instance(&record, &[DISK], &[(SNAPSHOT, SnapshotState::Ready)]);
        let (mut observed, second_step) = match power {
            Power::Off => (ObservedState::default(), Step::Disk(DISK)),
            _ => (running(now), Step::SwitchOff),
        };

        for step in [Step::CheckRestore(SNAPSHOT), second_step, Step::Restore(SNAPSHOT)] {
            assert_eq!(next(Some(&instance), &observed, now), single(step), "{power:?}, {live_move:?}");
            simulate_step(&mut observed, step, Some(&instance), now);
        }

        assert_eq!(next(Some(&instance), &observed, now), moves::plan_stopped_move(&instance, &observed));
    }
}

//! Tests of the steps for detached interfaces and limits on disk I/O.

use super::*;
use crate::io_limits::IoLimits;

const DISK: Uuid = Uuid::from_u128(1);
const PORT: Uuid = Uuid::from_u128(2);
const LIMITS: IoLimits = IoLimits { iops: 100, mib_per_s: 0 };

fn settle(observed: &mut ObservedState, record: &InstanceRecord) -> Vec<Step> {
    let instance = planned_instance(record, &[DISK], &[]);
    run_until_settled(observed, Some(&instance), &mut Instant::now())
}

#[test]
fn port_is_released_after_guest_and_node_let_go() {
    let mut observed = ObservedState::default();
    settle(&mut observed, &examples::instance(&[], &[PORT]));
    let record = InstanceRecord { detaching_nics: vec![examples::nic(PORT)], ..examples::instance(&[], &[]) };
    let instance = planned_instance(&record, &[], &[]);
    let now = Instant::now();
    for step in [Step::RemoveNic(PORT), Step::Unplug(PORT), Step::ReleasePort(PORT)] {
        assert_eq!(next(Some(&instance), &observed, now), single(step));
        simulate_step(&mut observed, step, Some(&instance), now);
    }
}

#[test]
fn limits_apply_after_start_and_hot_plug() {
    let mut observed = ObservedState::default();
    let limited = |disks: &[Uuid]| InstanceRecord { io_limits: LIMITS, ..examples::instance(disks, &[]) };
    assert!(settle(&mut observed, &limited(&[])).ends_with(&[Step::Start, Step::LimitIo]));
    assert!(settle(&mut observed, &limited(&[DISK])).ends_with(&[Step::AddDisk(DISK), Step::LimitIo]));
    assert_eq!(settle(&mut observed, &examples::instance(&[DISK], &[])), [Step::LimitIo]);
}

#[test]
fn limits_apply_during_shutdown_without_delaying_it() {
    let mut observed = ObservedState::default();
    let running = examples::instance(&[], &[]);
    settle(&mut observed, &running);
    let graceful = vec![Step::PressPowerButton, Step::LimitIo];
    for (patience_s, expected) in [(60, graceful), (0, vec![Step::SwitchOff])] {
        let record = InstanceRecord { io_limits: LIMITS, power: Power::Off, patience_s, ..running.clone() };
        let instance = planned_instance(&record, &[], &[]);
        assert_eq!(next(Some(&instance), &observed, Instant::now()), Next::Do(expected));
    }
}

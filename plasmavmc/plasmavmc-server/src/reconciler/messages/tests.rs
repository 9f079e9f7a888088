//! Tests of instance status messages.

use std::{sync::Arc, time::Duration};

use uuid::Uuid;

use super::*;
use crate::{
    hypervisor::GuestExit,
    metadata::keys::Kind,
    plan::examples::{self, PlanFixture},
    reconciler::{backoff::Failure, observed::StepOutput, run::Run},
};

fn desired_instance(generation: u64, power: Power) -> Arc<Instance> {
    let mut fixture = PlanFixture::new();
    let id = Uuid::now_v7();
    let record = InstanceRecord { generation, power, ..examples::instance(&[], &[]) };
    fixture.put(Kind::Instance, id, &record);
    fixture.instance(id)
}

/// Returns the observed state of a guest running at generation 1.
fn running(now: Instant) -> ObservedState {
    let mut observed = ObservedState::default();
    observed.on_guest_start(Run::new(&observed.guest_spec(&desired_instance(1, Power::Running)), false, now));
    observed.history.generation = 1;
    observed
}

fn summary(status: &GuestRecord) -> (u64, GuestState, &str) {
    (status.generation, status.state, &status.reason)
}

#[test]
fn stopping_status_shows_remaining_time() {
    let now = Instant::now();
    let stopped = desired_instance(2, Power::Off);
    let mut observed = running(now);
    observed.apply_step(Step::PressPowerButton, StepOutput::Done, Some(&stopped), now);
    let status = busy(&stopped, &observed, &[], now + Duration::from_secs(18));
    let reason = "the guest was asked to switch itself off, and may take 45 s more";
    assert_eq!(summary(&status), (1, GuestState::Stopping, reason));
    observed.apply_step(Step::SwitchOff, StepOutput::Done, Some(&stopped), now);
    assert_eq!(summary(&settled(&stopped, &observed)), (2, GuestState::Off, ""));
}

#[test]
fn status_explains_guest_power_off_and_crashes() {
    let mut now = Instant::now();
    let instance = desired_instance(1, Power::Running);
    let mut observed = running(now);
    assert_eq!(summary(&settled(&instance, &observed)), (1, GuestState::Running, ""));
    observed.on_guest_exit(GuestExit::SwitchedOff, (1, 0), now);
    let powered_off = (1, GuestState::Off, "the guest has switched itself off");
    assert_eq!(summary(&settled(&instance, &observed)), powered_off);
    // The message stays after the record's power state changes to off.
    assert_eq!(summary(&settled(&desired_instance(1, Power::Off), &observed)), powered_off);

    observed = running(now);
    observed.on_guest_exit(GuestExit::Failed("no memory".to_owned()), (1, 0), now);
    observed.on_guest_start(Run::new(&observed.guest_spec(&instance), false, now));
    assert_eq!(settled(&instance, &observed).reason, "it was restarted, because the guest exited: no memory");
    for _ in 1..steps::CRASHES_MAX {
        now += Duration::from_secs(1);
        observed.on_guest_exit(GuestExit::Failed("no memory".to_owned()), (1, 0), now);
        observed.on_guest_start(Run::new(&observed.guest_spec(&instance), false, now));
    }
    observed.run = None;
    let crash_loop = (1, GuestState::Failed, "the guest has crashed 5 times in a row: no memory");
    assert_eq!(summary(&settled(&instance, &observed)), crash_loop);
}

#[test]
fn failure_is_reported_as_retrying_until_timeout_or_permanent() {
    let now = Instant::now();
    let instance = desired_instance(1, Power::Running);
    let observed = ObservedState::default();
    let status = busy(&instance, &observed, &[Step::Seed, Step::Port(Uuid::nil())], now);
    assert_eq!(summary(&status), (0, GuestState::Preparing, "it is being started"));
    let mut backoff = Backoff::default();
    backoff.record_failures(vec![Failure::transient("PrismNET does not answer")], now);
    let status = failed(&instance, &observed, &backoff, now);
    let reason = "PrismNET does not answer; retrying";
    assert_eq!(summary(&status), (0, GuestState::Preparing, reason));
    let timed_out = failed(&instance, &observed, &backoff, now + Duration::from_secs(600));
    assert_eq!(summary(&timed_out), (1, GuestState::Failed, "PrismNET does not answer"));
    backoff.record_failures(vec![Failure::permanent("there is no such port")], now);
    assert_eq!(failed(&instance, &observed, &backoff, now).state, GuestState::Failed);
}

//! What people are told.

use std::{sync::Arc, time::Duration};

use uuid::Uuid;

use super::*;
use crate::{
    hypervisor::GuestExit,
    metadata::keys::Kind,
    plan::examples::{self, Cloud},
    reconciler::{backoff::Failure, observed::Made, run::Run},
};

fn wanted(generation: u64, power: Power) -> Arc<Instance> {
    let (mut cloud, id) = (Cloud::new(), Uuid::now_v7());
    let record = InstanceRecord { generation, power, ..examples::instance(&[], &[]) };
    cloud.put(Kind::Instance, id, &record);
    cloud.instance(id)
}

/// What there is when the first generation runs.
fn running(now: Instant) -> ObservedState {
    let mut observed = ObservedState::default();
    observed.begin(Run::new(&observed.order(&wanted(1, Power::Running)), false, now));
    observed.past.generation = 1;
    observed
}

fn short(told: &GuestRecord) -> (u64, GuestState, &str) {
    (told.generation, told.state, &told.reason)
}

#[test]
fn stop_says_how_long_the_guest_may_still_take() {
    let (now, stopped) = (Instant::now(), wanted(2, Power::Off));
    let mut observed = running(now);
    observed.after(Step::PressPowerButton, Made::Done, Some(&stopped), now);
    let told = busy(&stopped, &observed, &[], now + Duration::from_secs(18));
    let reason = "the guest was asked to switch itself off, and may take 45 s more";
    assert_eq!(short(&told), (1, GuestState::Stopping, reason));
    observed.after(Step::SwitchOff, Made::Done, Some(&stopped), now);
    assert_eq!(short(&settled(&stopped, &observed)), (2, GuestState::Off, ""));
}

#[test]
fn guest_that_has_ended_by_itself_says_how() {
    let (mut now, instance) = (Instant::now(), wanted(1, Power::Running));
    let mut observed = running(now);
    assert_eq!(short(&settled(&instance, &observed)), (1, GuestState::Running, ""));
    observed.end(GuestExit::SwitchedOff, (1, 0), now);
    let rests = (1, GuestState::Off, "the guest has switched itself off");
    assert_eq!(short(&settled(&instance, &observed)), rests);
    // The record says by now that it is off.
    assert_eq!(short(&settled(&wanted(1, Power::Off), &observed)), rests);

    observed = running(now);
    observed.end(GuestExit::Failed("no memory".to_owned()), (1, 0), now);
    observed.begin(Run::new(&observed.order(&instance), false, now));
    assert_eq!(settled(&instance, &observed).reason, "it was restarted, because the guest exited: no memory");
    for _ in 1..steps::CRASHES_MAX {
        now += Duration::from_secs(1);
        observed.end(GuestExit::Failed("no memory".to_owned()), (1, 0), now);
        observed.begin(Run::new(&observed.order(&instance), false, now));
    }
    observed.run = None;
    let hopeless = (1, GuestState::Failed, "the guest has crashed 5 times in a row: no memory");
    assert_eq!(short(&settled(&instance, &observed)), hopeless);
}

#[test]
fn what_does_not_work_is_said_and_ends_an_operation_when_it_is_given_up() {
    let (now, instance, observed) = (Instant::now(), wanted(1, Power::Running), ObservedState::default());
    let told = busy(&instance, &observed, &[Step::Seed, Step::Port(Uuid::nil())], now);
    assert_eq!(short(&told), (0, GuestState::Preparing, "it is being started"));
    let mut backoff = Backoff::default();
    backoff.note(vec![Failure::passing("PrismNET does not answer")], now);
    let told = failed(&instance, &observed, &backoff, now);
    let reason = "PrismNET does not answer; retrying";
    assert_eq!(short(&told), (0, GuestState::Preparing, reason));
    let late = failed(&instance, &observed, &backoff, now + Duration::from_secs(600));
    assert_eq!(short(&late), (1, GuestState::Failed, "PrismNET does not answer"));
    backoff.note(vec![Failure::lasting("there is no such port")], now);
    assert_eq!(failed(&instance, &observed, &backoff, now).state, GuestState::Failed);
}

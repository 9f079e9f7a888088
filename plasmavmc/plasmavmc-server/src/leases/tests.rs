//! Simulates leases under random faults: node crashes and partitions, stopped and killed servers and guards,
//! and store outages. An instance must never run on two nodes at once, and must run on one after the faults
//! end.

mod world;

use metadata_store::Version;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::world::{Fault, NODE_COUNT, World};
use super::*;

const SEED_COUNT: u64 = 300;
/// Faults are injected during this phase. The recovery phase follows it.
const FAULT_PHASE: Duration = Duration::from_secs(120);
const RECOVERY_PHASE: Duration = Duration::from_secs(100);
const MINUTE: Duration = Duration::from_secs(60);
const FAULTS_MAX: usize = 14;

/// Runs one simulation and returns the number of guest starts.
fn simulate(seed: u64) -> usize {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut random_duration = |max: Duration| max.mul_f64(rng.random_range(0.0..1.0));
    let count = usize::try_from(seed).unwrap() % FAULTS_MAX;
    let mut faults: Vec<(Duration, Duration)> = (0..count)
        .map(|_| (random_duration(FAULT_PHASE), random_duration(Duration::from_secs(40))))
        .collect();
    faults.sort_unstable();
    let mut world = World::new(seed, FAULT_PHASE);
    let mut faults = faults.into_iter().peekable();
    while world.now() < FAULT_PHASE + RECOVERY_PHASE {
        while let Some((_, duration)) = faults.next_if(|(at, _)| *at <= world.now()) {
            let fault = Fault::random(&mut rng);
            let node = rng.random_range(0..NODE_COUNT);
            world.inject_fault(fault, node, duration);
        }
        world.tick();
        let running = world.running();
        assert!(running.len() <= 1, "{seed}: the instance runs on nodes {running:?} at {:?}", world.now());
    }
    assert_eq!(world.running().len(), 1, "{seed}: the instance is not running: {world:?}");
    world.starts()
}

#[test]
fn instance_never_runs_twice_and_always_recovers() {
    let starts: usize = (0..SEED_COUNT).map(simulate).sum();
    assert!(starts > usize::try_from(SEED_COUNT).unwrap() * 3 / 2, "the faults caused too few restarts");
}

#[test]
fn takeover_timer_restarts_after_store_outage_or_renewal() {
    let second = Duration::from_secs(1);
    let mut observations = Observations::default();
    observations.observe("a", Version(7), DURATION_MIN, Duration::ZERO);
    assert!(observations.suspect_nodes(4 * second).is_empty());
    assert_eq!(observations.suspect_nodes(5 * second), ["a"]);
    let takeover_times =
        |observations: &mut Observations, version: Option<Version>, seconds: std::ops::Range<u32>| {
            let polled = version.map(|version| (version, DURATION_MIN));
            seconds.filter(|at| observations.confirm("a", polled, *at * second)).collect::<Vec<_>>()
        };
    assert_eq!(takeover_times(&mut observations, Some(Version(7)), 5..12), [10, 11]);
    // A failed poll restarts the takeover timer.
    assert!(takeover_times(&mut observations, None, 12..13).is_empty());
    assert_eq!(takeover_times(&mut observations, Some(Version(7)), 17..23), [22]);
    assert!(
        takeover_times(&mut observations, Some(Version(8)), 23..24).is_empty(),
        "the lease was just renewed"
    );
    observations.forget("a");
    assert!(observations.suspect_nodes(100 * second).is_empty());
}

#[test]
fn observer_obeys_a_duration_that_only_its_poll_has_seen() {
    let mut observations = Observations::default();
    observations.observe("a", Version(7), DURATION_MIN, Duration::ZERO);
    let polled = Some((Version(8), MINUTE));

    let takeover_s = (5..100).find(|at| observations.confirm("a", polled, Duration::from_secs(*at)));

    assert_eq!(takeover_s, Some(5 + 75));
}

#[test]
fn fencing_time_waits_for_the_upgrade_and_survives_a_restart() {
    let mut holder = LeaseHolder::new(MINUTE);
    holder.on_read(Version(1), Some(DURATION_MIN), Duration::ZERO);
    assert_eq!(holder.duration_to_record(Duration::ZERO), DURATION_MIN);
    holder.on_write(Version(2), Duration::ZERO);
    assert_eq!(holder.expires_at(), DURATION_MIN);

    holder.on_cloud_upgraded();
    assert_eq!(holder.duration_to_record(Duration::ZERO), MINUTE);

    let mut successor = LeaseHolder::new(MINUTE);
    successor.on_read(Version(3), Some(MINUTE), Duration::ZERO);
    assert_eq!(successor.fencing_time(), MINUTE);
}

#[test]
fn lowered_fencing_time_still_covers_the_earlier_deadline() {
    let mut holder = LeaseHolder::new(DURATION_MIN);
    holder.on_read(Version(1), Some(MINUTE), Duration::ZERO);
    for (now_ms, expected_s) in [(500, 60), (30_000, 30), (55_000, 8), (90_000, 8)] {
        let now = Duration::from_millis(now_ms);
        assert_eq!(holder.duration_to_record(now).as_secs(), expected_s);
        holder.on_write(Version(now_ms), now);
    }
}

//! A cloud in which everything fails at random: machines die, are cut off and sleep, processes and guards are stopped and killed, and the store
//! goes away. At no moment two guests of one instance run, and when all is well again, one does.

mod world;

use metadata_store::Version;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::world::{Fault, MACHINES, World};
use super::*;

const LIVES: u64 = 300;
/// So long, something may fail. After that, the cloud has time to mend.
const FAULT_PHASE: Duration = Duration::from_secs(120);
const RECOVERY_PHASE: Duration = Duration::from_secs(60);
const FAULTS_MAX: usize = 14;

/// Lives through all faults, and returns how many guests have been started.
fn live(seed: u64) -> usize {
    let mut dice = StdRng::seed_from_u64(seed);
    let mut moment = |within: Duration| within.mul_f64(dice.random_range(0.0..1.0));
    let count = usize::try_from(seed).unwrap() % FAULTS_MAX;
    let mut faults: Vec<(Duration, Duration)> =
        (0..count).map(|_| (moment(FAULT_PHASE), moment(Duration::from_secs(30)))).collect();
    faults.sort_unstable();
    let mut world = World::new(seed, FAULT_PHASE);
    let mut faults = faults.into_iter().peekable();
    while world.now() < FAULT_PHASE + RECOVERY_PHASE {
        while let Some((_, lasts)) = faults.next_if(|(at, _)| *at <= world.now()) {
            let (fault, machine) = (Fault::any(&mut dice), dice.random_range(0..MACHINES));
            world.fail(fault, machine, lasts);
        }
        world.tick();
        let running = world.running();
        assert!(running.len() <= 1, "{seed}: it runs at {running:?} at {:?}", world.now());
    }
    assert_eq!(world.running().len(), 1, "{seed}: it runs nowhere: {world:?}");
    world.starts()
}

#[test]
fn instance_never_runs_twice_and_always_again() {
    let starts: usize = (0..LIVES).map(live).sum();
    assert!(starts > usize::try_from(LIVES).unwrap() * 3 / 2, "hardly anything has happened");
}

#[test]
fn lease_is_taken_only_from_a_machine_that_could_have_written_it() {
    let (second, mut sightings) = (Duration::from_secs(1), Observations::default());
    sightings.see("a", Version(7), Duration::ZERO);
    assert!(sightings.doubtful(4 * second).is_empty());
    assert_eq!(sightings.doubtful(5 * second), ["a"]);
    let ask = |sightings: &mut Observations, found, seconds: std::ops::Range<u32>| {
        seconds.filter(|at| sightings.confirm("a", found, *at * second)).collect::<Vec<_>>()
    };
    assert_eq!(ask(&mut sightings, Some(Version(7)), 5..12), [10, 11]);
    // The store was away: the machine gets its time again.
    assert!(ask(&mut sightings, None, 12..13).is_empty());
    assert_eq!(ask(&mut sightings, Some(Version(7)), 17..23), [22]);
    assert!(ask(&mut sightings, Some(Version(8)), 23..24).is_empty(), "it has just been written");
    sightings.forget("a");
    assert!(sightings.doubtful(100 * second).is_empty());
}

//! Checks under random faults that a guest's flushed writes are on its disk, and on the replica while that is
//! recorded as in sync.

mod world;

use self::world::World;

const SEED_COUNT: u64 = 300;
const EVENTS_PER_SEED: usize = 1_000;

#[test]
fn flushed_writes_are_on_every_in_sync_replica() {
    let mut moves = 0;
    for seed in 0..SEED_COUNT {
        let mut world = World::new(seed);
        for _ in 0..EVENTS_PER_SEED {
            world.apply_random_event();
            assert!(world.has_all_durable_writes(), "{seed}: {world:?}");
        }
        moves += world.moves();
    }
    assert!(moves > SEED_COUNT, "the simulation produced too few moves");
}

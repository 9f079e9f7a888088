//! Whatever fails on the way, what a guest has flushed is on its disk, and in the copy of that as long as it counts.

mod world;

use self::world::World;

const LIVES: u64 = 300;
const EVENTS: usize = 1_000;

#[test]
fn what_a_guest_has_flushed_is_in_every_copy_that_counts() {
    let mut moves = 0;
    for seed in 0..LIVES {
        let mut world = World::new(seed);
        for _ in 0..EVENTS {
            world.happen();
            assert!(world.has_all(), "{seed}: {world:?}");
        }
        moves += world.moves();
    }
    assert!(moves > LIVES, "hardly anything has happened");
}

//! Clients that make things and delete them, all the time. Together they want more than there is of what only one can have.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use crate::faults::{
    history::{Did, Outcome},
    load::{
        Shared,
        strong::{Requests, noted},
    },
};

/// Of these clients.
pub(in super::super) const TENANTS: u32 = 4;
/// One change for each of them in so long.
const PACE: Duration = Duration::from_millis(250);
/// Their numbers begin here.
const FIRST_CLIENT: u32 = 50;
/// Most things of one of them; it has half as many most of the time.
const THINGS_MAX: usize = 16;

/// Asks for things of these kinds until it is told to stop. No key is used for a second thing, since a request without an answer may still make the
/// first one.
pub(in super::super) async fn run(
    shared: Arc<Shared>,
    mut requests: impl Requests,
    kinds: &[&str],
    number: u32,
    seed: u64,
) {
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let number = FIRST_CLIENT + number;
    let mut random = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let (mut keys, mut sequence) = (Vec::<String>::new(), 0_u64);
    while shared.runs() {
        pace.tick().await;
        if random.random_range(0..THINGS_MAX) >= keys.len() {
            sequence += 1;
            let value = format!("{number}-{sequence}");
            let key = format!("{}/{value}", kinds[random.random_range(0..kinds.len())]);
            let create = (number, key.as_str(), Did::Swap(0, value));
            noted(&shared, &mut requests, create, &mut random).await;
            keys.push(key);
            continue;
        }
        let key = keys.swap_remove(random.random_range(0..keys.len()));
        let look = (number, key.as_str(), Did::Get);
        let is_gone = match noted(&shared, &mut requests, look, &mut random).await {
            Outcome::Saw(0, _) => true,
            Outcome::Saw(version, _) => {
                let delete = (number, key.as_str(), Did::Delete(version));
                matches!(noted(&shared, &mut requests, delete, &mut random).await, Outcome::Done(_))
            }
            _ => false,
        };
        // What may still be there is looked at again.
        keys.extend((!is_gone).then_some(key));
    }
}

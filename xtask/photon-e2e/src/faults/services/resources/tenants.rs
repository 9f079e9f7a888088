//! Tenant clients, which continuously create and delete resources. Together they request more exclusive
//! resources than exist.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use crate::faults::{
    history::{Action, Outcome},
    load::{
        Shared,
        strong::{Requests, execute_and_record},
    },
};

/// The number of tenant clients per service.
pub(in super::super) const TENANTS: u32 = 4;
/// The interval between a tenant's changes.
const PACE: Duration = Duration::from_millis(250);
const FIRST_CLIENT_ID: u32 = 50;
/// The maximum number of resources per tenant. The average is half of this.
const RESOURCES_MAX: usize = 16;

/// Creates and deletes resources of the given kinds until the load is stopped. Keys are never reused, because
/// an unanswered create may still take effect.
pub(in super::super) async fn run(
    shared: Arc<Shared>,
    mut requests: impl Requests,
    kinds: &[&str],
    number: u32,
    seed: u64,
) {
    let mut ticker = interval(PACE);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let number = FIRST_CLIENT_ID + number;
    let mut rng = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut keys = Vec::<String>::new();
    let mut sequence = 0_u64;
    while shared.is_running() {
        ticker.tick().await;
        if rng.random_range(0..RESOURCES_MAX) >= keys.len() {
            sequence += 1;
            let value = format!("{number}-{sequence}");
            let key = format!("{}/{value}", kinds[rng.random_range(0..kinds.len())]);
            let create = (number, key.as_str(), Action::Swap(0, value));
            execute_and_record(&shared, &mut requests, create, &mut rng).await;
            keys.push(key);
            continue;
        }
        let key = keys.swap_remove(rng.random_range(0..keys.len()));
        let get = (number, key.as_str(), Action::Get);
        let is_gone = match execute_and_record(&shared, &mut requests, get, &mut rng).await {
            Outcome::Observed(0, _) => true,
            Outcome::Observed(version, _) => {
                let delete = (number, key.as_str(), Action::Delete(version));
                matches!(execute_and_record(&shared, &mut requests, delete, &mut rng).await, Outcome::Done(_))
            }
            _ => false,
        };
        // Keep the key for a later attempt if the resource may still exist.
        keys.extend((!is_gone).then_some(key));
    }
}

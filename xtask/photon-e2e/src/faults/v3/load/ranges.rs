//! A client that reads ranges. Each result must be exactly the keys of a single revision.

use std::{sync::Arc, time::Duration};

use chainfire_client::Client;
use chainfire_proto::etcdserverpb::RangeRequest;
use photon_runtime::errors::chain;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use super::{super::watch_stream::to_u64, prefix_range, requests::revision};
use crate::faults::{
    history::{Action, NEVER, Operation, Outcome},
    load::Shared,
};

const PACE: Duration = Duration::from_millis(60);
const CLIENT_ID: u32 = 70;
/// Small ranges, large ranges, and ranges whose keys are frequently deleted.
const PREFIXES: [&str; 4] = ["pair/1-1", "pair/", "register/", "lease/"];

/// Reads ranges until the load is stopped.
pub(super) async fn run(shared: Arc<Shared>, nodes: Arc<Vec<Client>>, seed: u64) {
    let mut ticker = interval(PACE);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut rng = StdRng::seed_from_u64(seed ^ (u64::from(CLIENT_ID) << 32));
    while shared.is_running() {
        ticker.tick().await;
        let prefix = PREFIXES[rng.random_range(0..PREFIXES.len())];
        let Some(node) = nodes.get(shared.random_slot(&mut rng)) else { continue };
        let at_ms = shared.recorder.now_ms();
        let called = shared.recorder.tick();
        let outcome = list(node, prefix).await;
        let key = prefix.to_owned();
        let client = CLIENT_ID;
        let operation =
            Operation { client, key, action: Action::List, outcome, called, returned: NEVER, at_ms };
        shared.recorder.record(operation);
    }
}

/// Builds a keys-only request for `prefix`.
pub(super) fn prefix_request(prefix: &str) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix).into_request();
    RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() }
}

async fn list(node: &Client, prefix: &str) -> Outcome {
    match node.range(prefix_request(prefix)).await {
        Ok(response) => {
            let keys = response.kvs.iter();
            let keys =
                keys.map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), to_u64(kv.mod_revision)));
            Outcome::Listed(keys.collect(), revision(response.header.as_ref()))
        }
        Err(error) => Outcome::Failed(chain(&error).to_string()),
    }
}

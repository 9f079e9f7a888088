//! A client of the Eventual namespace. It writes private and shared keys, and reads from random nodes within
//! one session.

use std::sync::Arc;

use flaredb_client::{Error, RdbClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use super::{super::EVENTUAL, PACE, Shared, classify_error};
use crate::faults::history::{RawAction, RawOperation, RawOutcome};

const OWN_KEYS: u64 = 8;
const SHARED_KEYS: u64 = 8;
/// Keeps these clients' IDs distinct from those of the Strong clients.
const FIRST_CLIENT_ID: u32 = 50;

/// Sends requests until the load is stopped. Each of `readers` is pinned to one node.
pub(super) async fn run(
    shared: Arc<Shared>,
    router: RdbClient,
    readers: Vec<RdbClient>,
    number: u32,
    seed: u64,
) {
    let number = FIRST_CLIENT_ID + number;
    let mut ticker = interval(PACE);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut rng = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut sequence = 0_u64;
    while shared.is_running() {
        ticker.tick().await;
        sequence += 1;
        let at_ms = shared.recorder.now_ms();
        let key = match rng.random_bool(0.5) {
            true => format!("own-{number}-{}", rng.random_range(0..OWN_KEYS)),
            false => format!("shared-{}", rng.random_range(0..SHARED_KEYS)),
        };
        let action = match rng.random_range(0..100) {
            0..40 => RawAction::Put(format!("{number}-{sequence}")),
            40..50 => RawAction::Delete,
            _ => RawAction::Get(shared.random_slot(&mut rng)),
        };
        let outcome = execute(&router, &readers, &key, &action).await;
        shared.recorder.record_raw(RawOperation { client: number, key, action, outcome, at_ms });
    }
}

async fn execute(router: &RdbClient, readers: &[RdbClient], key: &str, action: &RawAction) -> RawOutcome {
    let result = match action {
        RawAction::Put(value) => router.raw_put(EVENTUAL, key, value.as_str()).await,
        RawAction::Delete => router.raw_delete(EVENTUAL, key).await,
        RawAction::Get(slot) => return read(router, &readers[*slot], key).await,
    };
    match result {
        Ok(stamped) => RawOutcome::Done(stamped.ts),
        Err(error) => error_outcome(&error),
    }
}

/// Reads from one node within the client's session, and merges the result back into the session.
async fn read(router: &RdbClient, reader: &RdbClient, key: &str) -> RawOutcome {
    reader.join_session(EVENTUAL, &router.session(EVENTUAL));
    match reader.raw_get(EVENTUAL, key).await {
        Ok(read) => {
            router.join_session(EVENTUAL, &reader.session(EVENTUAL));
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            RawOutcome::Found(read.record.map(|record| (record.ts, text(&record.value))))
        }
        Err(error) => RawOutcome::Failed(classify_error(&error).1),
    }
}

fn error_outcome(error: &Error) -> RawOutcome {
    match classify_error(error) {
        (true, message) => RawOutcome::Unknown(message),
        (false, message) => RawOutcome::Failed(message),
    }
}

//! A register client, which sends and records gets, swaps, deletes, puts and two-key writes.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use super::Shared;
use crate::{
    faults::history::{Action, NEVER, Operation, Outcome, REGISTER_PREFIX},
    wait::wait_for,
};

/// Register keys in use at the same time.
const KEYS: u64 = 4;
/// The number of requests after which a register key is retired.
const REQUESTS_PER_KEY: u64 = 240;
/// The first client ID of the readers that individual faults add.
const FIRST_EXTRA_READER_ID: u32 = 100;
const FINAL_WRITER_ID: u32 = 99;
/// The key that is written last.
const FINAL_KEY: &str = "pair/end";
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The store-specific transport for register operations.
pub(in crate::faults) trait Requests: Send + 'static {
    /// Sends one request as an ordinary client would. Some reads are pinned to a single node.
    fn execute(
        &mut self,
        shared: &Shared,
        key: &str,
        action: &Action,
        rng: &mut StdRng,
    ) -> impl Future<Output = Outcome> + Send;

    /// Whether the store can write several keys atomically.
    fn writes_pairs(&self) -> bool {
        true
    }
}

/// The key for the request with this sequence number.
fn register_key(ticket: u64) -> String {
    format!("{REGISTER_PREFIX}{}-{}", ticket / (KEYS * REQUESTS_PER_KEY), ticket % KEYS)
}

/// The prefix of the register keys currently in use.
pub(in crate::faults) fn active_prefix(shared: &Shared) -> String {
    format!("{REGISTER_PREFIX}{}-", shared.tickets.load(Ordering::SeqCst) / (KEYS * REQUESTS_PER_KEY))
}

/// Sends requests until the load is stopped.
pub(in crate::faults) async fn run(shared: Arc<Shared>, requests: impl Requests, number: u32, seed: u64) {
    let mut ticker = interval(shared.pace);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let rng = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut client = Client { shared, requests, number, rng, sequence: 0, versions: HashMap::new() };
    while client.shared.is_running() {
        ticker.tick().await;
        client.send_random_request().await;
    }
}

pub(in crate::faults) async fn execute_and_record(
    shared: &Shared,
    requests: &mut impl Requests,
    (client, key, action): (u32, &str, Action),
    rng: &mut StdRng,
) -> Outcome {
    let at_ms = shared.recorder.now_ms();
    let called = shared.recorder.tick();
    let outcome = requests.execute(shared, key, &action, rng).await;
    let key = key.to_owned();
    let result = outcome.clone();
    shared.recorder.record(Operation { client, key, action, outcome, called, returned: NEVER, at_ms });
    result
}

/// Commits a final write that every watch sees, so that each can detect the end of the history. Returns its
/// revision.
pub(in crate::faults) async fn last_write(shared: &Shared, requests: &mut impl Requests) -> Result<u64> {
    let mut last_outcome = None;
    let mut number = 0;
    let mut rng = StdRng::seed_from_u64(0);
    let result = wait_for("the last write", FINAL_WRITE_TIMEOUT, async || {
        number += 1;
        let write = (FINAL_WRITER_ID, FINAL_KEY, Action::Put(format!("end-{number}")));
        let outcome = last_outcome.insert(execute_and_record(shared, requests, write, &mut rng).await);
        if let Outcome::Done(revision) = outcome { Some(*revision) } else { None }
    })
    .await;
    result.with_context(|| format!("the last outcome was {last_outcome:?}"))
}

/// Once `start_signal` is true, calls `read` on one of the active keys and records the operation.
pub(in crate::faults) async fn read_once(
    shared: &Shared,
    mut start_signal: watch::Receiver<bool>,
    number: u32,
    read: impl AsyncFnOnce(&str) -> Outcome,
) {
    if start_signal.wait_for(|has_started| *has_started).await.is_err() {
        return;
    }
    let key = register_key(shared.tickets.load(Ordering::SeqCst) / KEYS * KEYS + u64::from(number) % KEYS);
    let called = shared.recorder.tick();
    let client = FIRST_EXTRA_READER_ID + number;
    let at_ms = shared.recorder.now_ms();
    let outcome = read(&key).await;
    shared.recorder.record(Operation {
        client,
        key,
        action: Action::Get,
        outcome,
        called,
        returned: NEVER,
        at_ms,
    });
}

struct Client<R> {
    shared: Arc<Shared>,
    requests: R,
    number: u32,
    rng: StdRng,
    sequence: u64,
    /// The last version that this client saw of each active key.
    versions: HashMap<String, u64>,
}

impl<R: Requests> Client<R> {
    async fn send_random_request(&mut self) {
        let key = register_key(self.shared.tickets.fetch_add(1, Ordering::SeqCst));
        let expected = self.versions.get(&key).copied().unwrap_or(0);
        self.sequence += 1;
        let value = format!("{}-{}", self.number, self.sequence);
        match self.rng.random_range(0..100) {
            0..45 => self.send(key, Action::Get).await,
            45..75 => self.send(key, Action::Swap(expected, value)).await,
            75..83 if expected > 0 => self.send(key, Action::Delete(expected)).await,
            75..92 => self.send(key, Action::Put(value)).await,
            _ => {
                let name = |half: u8| format!("pair/{}-{}-{half}", self.number, self.sequence % 64);
                let supports_pairs = self.requests.writes_pairs();
                let action = if supports_pairs { Action::Pair(name(1), value) } else { Action::Put(value) };
                self.send(name(0), action).await;
            }
        }
    }

    /// Sends and records a request, and remembers the resulting version.
    async fn send(&mut self, key: String, action: Action) {
        let request = (self.number, key.as_str(), action.clone());
        let outcome = execute_and_record(&self.shared, &mut self.requests, request, &mut self.rng).await;
        self.remember(&key, &action, &outcome);
    }

    fn remember(&mut self, key: &str, action: &Action, outcome: &Outcome) {
        let version = match outcome {
            Outcome::Found(version, ..) | Outcome::Observed(version, _) | Outcome::Conflict(version) => {
                *version
            }
            Outcome::Done(_) if matches!(action, Action::Delete(_)) => 0,
            Outcome::Done(revision) => *revision,
            Outcome::Listed(..) | Outcome::Failed(_) | Outcome::Unknown(_) => return,
        };
        if self.versions.len() > 64 {
            self.versions.clear();
        }
        self.versions.insert(key.to_owned(), version);
    }
}

//! Asks the running FlashDNS processes whether this one's clock is right.
//!
//! The poll goes through the metadata store, so it works on every backend and needs no list of peers. One
//! process writes the poll's key, and each process answers with its time. An idle cloud writes nothing.

use std::{sync::Arc, time::Duration};

use metadata_store::{
    Cache, CacheLimits, Entity, MetadataStore as _, Scan, StoreError, Version, Write, encode,
};
use parking_lot::Mutex;
use photon_records::scan_all;
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    clock,
    editor::new_commit,
    metadata::{ServiceStore, keys, records::Id},
};

/// The largest difference between clocks that agree.
const SKEW_S_MAX: u64 = 300;
/// The start of 2026. An earlier clock was never set, even if all nodes agree with it.
const PLAUSIBLE_UNIX_S_MIN: u64 = 1_767_225_600;
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How long a poll waits for processes that answered the previous one, if the result depends on them.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
const VERDICT_LIFETIME: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    unix_s: u64,
}

impl Entity for Reading {
    const KIND: &'static str = "ClockReading";
    const SCHEMA: u32 = 1;
}

#[derive(Debug, Clone, Copy)]
struct Verdict {
    reached_at: Instant,
    /// The local time that the poll was about.
    unix_s: u64,
    is_confirmed: bool,
}

#[derive(Debug)]
pub(crate) struct ClockPoll {
    store: ServiceStore,
    own_key: String,
    verdict: Mutex<Option<Verdict>>,
}

impl ClockPoll {
    pub(crate) fn new(store: ServiceStore) -> ClockPoll {
        ClockPoll { store, own_key: format!("{}{}", keys::CLOCKS, Id::random()), verdict: Mutex::default() }
    }

    /// Whether most processes agree with `now_s`. `None` if no recent poll was about that time.
    pub(super) fn is_confirmed(&self, now_s: u64) -> Option<bool> {
        if now_s < PLAUSIBLE_UNIX_S_MIN {
            return Some(false);
        }
        let verdict = (*self.verdict.lock())?;
        let is_recent = verdict.reached_at.elapsed() < VERDICT_LIFETIME;
        (is_recent && verdict.unix_s.abs_diff(now_s) <= SKEW_S_MAX).then_some(verdict.is_confirmed)
    }

    pub(super) async fn poll(&self) {
        let unix_s = clock::unix_s();
        let result = self.has_majority(unix_s).await;
        match &result {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("no majority of nodes agrees with this clock; taking no DNSSEC steps")
            }
            Err(error) => tracing::warn!(error = %chain(error), "could not compare clocks; retrying"),
        }
        let is_confirmed = result.unwrap_or(false);
        *self.verdict.lock() = Some(Verdict { reached_at: Instant::now(), unix_s, is_confirmed });
    }

    async fn has_majority(&self, unix_s: u64) -> Result<bool, StoreError> {
        let poll_version = self.write_time(keys::CLOCK_POLL).await?;
        let started_at = Instant::now();
        loop {
            sleep(ANSWER_TIME).await;
            let mut peers =
                scan_all(&self.store, &Scan::under(keys::CLOCKS), |record| Ok(record.clone())).await?;
            peers.retain(|peer| peer.key != keys::CLOCK_POLL && peer.key != self.own_key);
            let (answers, silent): (Vec<_>, Vec<_>) =
                peers.iter().partition(|peer| peer.version > poll_version);
            let readings = answers.iter().filter_map(|answer| answer.decode::<Reading>().ok());
            let votes = 1 + readings.filter(|reading| reading.unix_s.abs_diff(unix_s) <= SKEW_S_MAX).count();
            let is_decided = silent.is_empty() || 2 * votes > 1 + peers.len();
            if !is_decided && started_at.elapsed() < ANSWER_TIME_MAX {
                continue;
            }
            for peer in silent {
                match self.store.compare_and_delete(&peer.key, peer.version).await {
                    Ok(_) | Err(StoreError::Conflict(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            return Ok(2 * votes > 1 + answers.len());
        }
    }

    pub(super) async fn answer_polls(&self) {
        let cache = Cache::start(Arc::new(self.store.clone()), keys::CLOCKS, CacheLimits::default());
        let mut changes = cache.versions();
        let mut answered = None;
        loop {
            let poll = cache.snapshot().get(keys::CLOCK_POLL).map(|record| record.version);
            if poll.is_some() && poll != answered {
                answered = poll;
                if let Err(error) = self.write_time(&self.own_key).await {
                    tracing::warn!(error = %chain(&error), "could not report this node's time");
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn write_time(&self, key: &str) -> Result<Version, StoreError> {
        let value = encode(&Reading { unix_s: clock::unix_s() })?;
        self.store.commit(new_commit(Vec::new(), vec![Write::Put { key: key.to_owned(), value }])).await
    }
}

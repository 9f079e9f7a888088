//! The last use of each token and session.
//!
//! Services may not write the records of tokens, so uses have their own namespace, which a voter creates. A
//! process writes a token's first use at once, and further ones at most every five minutes. The times are only
//! shown: no call waits for them, and nothing is decided by them.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use metadata_store::{
    Commit, Credentials, Entity, MetadataConfig, MetadataStore, Namespace, StoreError, Write, open_shared,
};
use photon_records::unix_ms;
use photon_runtime::{BoxError, errors::chain, next_tick};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// The namespace of the uses, by the SHA-256 of the token or session.
pub const NAMESPACE: Namespace = crate::layout::token_uses::NAMESPACE;

const WRITE_INTERVAL: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const WRITES_PER_COMMIT_MAX: usize = 500;

#[derive(Debug, Serialize, Deserialize)]
struct UseRecord {
    unix_ms: u64,
}

impl Entity for UseRecord {
    const KIND: &'static str = "TokenUse";
    const SCHEMA: u32 = 1;
}

/// The uses that this process has seen. Only valid credentials are noted, which bounds their number.
#[derive(Debug, Default)]
pub(crate) struct Recorder(Mutex<HashMap<String, Entry>>);

#[derive(Debug)]
struct Entry {
    unwritten_unix_ms: Option<u64>,
    next_write: Instant,
}

impl Recorder {
    pub(crate) fn note(&self, sha256_hex: &str) {
        let unwritten_unix_ms = Some(unix_ms());
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(sha256_hex) {
            entry.unwritten_unix_ms = unwritten_unix_ms;
        } else {
            entries.insert(sha256_hex.to_owned(), Entry { unwritten_unix_ms, next_write: Instant::now() });
        }
    }

    /// Writes the uses as they become due. Never returns.
    pub(crate) async fn write_periodically(&self, config: &MetadataConfig, credentials: &Credentials) {
        let mut store = None;
        loop {
            next_tick(POLL_INTERVAL).await;
            let now = Instant::now();
            let due = self.due(now);
            if due.is_empty() {
                continue;
            }
            match Box::pin(write(&mut store, config, credentials, &due)).await {
                Ok(()) => self.mark_written(&due, now),
                Err(error) => {
                    tracing::debug!(error = %chain(&*error), "cannot record the last use of tokens");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Returns the next batch to write, and forgets the credentials that are no longer in use.
    fn due(&self, now: Instant) -> Vec<(String, u64)> {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.unwritten_unix_ms.is_some() || entry.next_write > now);
        let due = entries.iter().filter(|(_, entry)| entry.next_write <= now);
        let due = due.filter_map(|(sha256, entry)| Some((sha256.clone(), entry.unwritten_unix_ms?)));
        due.take(WRITES_PER_COMMIT_MAX).collect()
    }

    fn mark_written(&self, written: &[(String, u64)], now: Instant) {
        let mut entries = self.entries();
        for (sha256, _) in written {
            entries
                .insert(sha256.clone(), Entry { unwritten_unix_ms: None, next_write: now + WRITE_INTERVAL });
        }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn write(
    store: &mut Option<Arc<dyn MetadataStore>>,
    config: &MetadataConfig,
    credentials: &Credentials,
    uses: &[(String, u64)],
) -> Result<(), BoxError> {
    let store = match store {
        Some(store) => store,
        None => store.insert(open_shared(config, NAMESPACE, credentials.clone()).await?),
    };
    let mut commit = Commit::default();
    for (sha256, unix_ms) in uses {
        let value = metadata_store::encode(&UseRecord { unix_ms: *unix_ms })?;
        commit.writes.push(Write::Put { key: key(sha256), value });
    }
    store.commit(commit).await?;
    Ok(())
}

fn key(sha256_hex: &str) -> String {
    format!("{}{sha256_hex}", NAMESPACE.prefix)
}

/// Returns the time of each credential's last use, by its SHA-256.
pub async fn read_all(store: &dyn MetadataStore) -> Result<HashMap<String, u64>, StoreError> {
    let records = store.stream_under(NAMESPACE.prefix).try_collect().await?;
    let entries = records.iter().map(|record| {
        let sha256 = record.key[NAMESPACE.prefix.len()..].to_owned();
        (sha256, record.decode::<UseRecord>().map_or(0, |record| record.unix_ms))
    });
    Ok(entries.collect())
}

/// Deletes the uses of the credentials with these hashes.
pub async fn forget(store: &dyn MetadataStore, hashes: &[String]) -> Result<(), StoreError> {
    for hashes in hashes.chunks(WRITES_PER_COMMIT_MAX) {
        let writes = hashes.iter().map(|sha256| Write::Delete { key: key(sha256) }).collect();
        store.commit(Commit { writes, ..Commit::default() }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_token_is_written_once_per_interval_and_then_forgotten() {
        let recorder = Recorder::default();
        recorder.note("a");
        let start = Instant::now();
        let first = recorder.due(start);
        assert_eq!(first.len(), 1);
        recorder.mark_written(&first, start);

        recorder.note("a");
        assert_eq!(recorder.due(start + WRITE_INTERVAL / 2), []);
        let second = recorder.due(start + WRITE_INTERVAL);
        assert_eq!(second.len(), 1);
        recorder.mark_written(&second, start + WRITE_INTERVAL);

        assert_eq!(recorder.due(start + WRITE_INTERVAL * 2), []);
        assert!(recorder.entries().is_empty());
    }
}

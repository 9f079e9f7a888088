//! Write intents, recorded before any data reaches a disk so that it can always be found.
//!
//! An intent costs one commit in addition to the object's own. When uploads arrive in quick succession, one
//! commit therefore creates spare intents for the next ones. An unused spare expires like the intent of an
//! upload that sent nothing.

use std::{collections::VecDeque, iter, sync::Arc, time::Duration};

use lightningstor_extents::DataId;
use metadata_store::{Compare, Version, Write};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{put_garbage, schedule_deletion};
use crate::{
    clock,
    commits::{Change, CommitError, Commits},
    metadata::{keys, records::GarbageRecord},
};

/// Data that is not claimed within this time is garbage: its upload was abandoned, or its process exited.
pub(crate) const INTENT_TTL_S: u64 = 24 * 3_600;
/// How often a running upload renews its intent.
const RENEW_INTERVAL: Duration = Duration::from_secs(INTENT_TTL_S / 4);
/// How long a spare intent may be used. An upload fails if its intent is gone, for example after a metadata
/// restore.
const SPARE_TTL: Duration = Duration::from_secs(1);
/// This many spares are created after this many uploads within [`SPARE_TTL`], so no more are wasted than
/// used.
const SPARE_BATCH_SIZE: usize = 32;

/// A garbage record that causes new data to be deleted unless a commit claims it.
#[derive(Debug, Clone)]
pub(super) struct WriteIntent {
    pub(super) data: DataId,
    key: String,
    version: Version,
    created_at: Instant,
}

/// Creates write intents. Clones share the spares.
#[derive(Debug, Clone)]
pub(super) struct WriteIntents {
    commits: Commits,
    pool: Arc<Mutex<IntentPool>>,
}

#[derive(Debug, Default)]
struct IntentPool {
    /// Unused intents, oldest first.
    spare: VecDeque<WriteIntent>,
    /// The start times of recent uploads since the last batch of spares.
    upload_starts: VecDeque<Instant>,
}

/// Releases the data of an interrupted upload, which would otherwise take space for a day, outside every
/// quota.
pub(super) struct IntentGuard<'a> {
    pub(super) intent: WriteIntent,
    /// `None`: all data has arrived.
    commits: Option<&'a Commits>,
}

impl IntentGuard<'_> {
    pub(super) fn finish(mut self) -> WriteIntent {
        self.commits = None;
        self.intent.clone()
    }
}

impl Drop for IntentGuard<'_> {
    fn drop(&mut self) {
        if let Some(commits) = self.commits {
            let mut change = Change::default();
            self.intent.claim(&mut change);
            schedule_deletion(&GarbageRecord::new(&[self.intent.data], 0), &mut change);
            commits.commit_in_background(change);
        }
    }
}

impl WriteIntents {
    pub(super) fn new(commits: Commits) -> Self {
        Self { commits, pool: Arc::default() }
    }

    pub(super) fn guard(&self, intent: WriteIntent) -> IntentGuard<'_> {
        IntentGuard { intent, commits: Some(&self.commits) }
    }

    /// Returns a committed intent with a new data ID.
    pub(super) async fn take(&self) -> Result<WriteIntent, CommitError> {
        let spares = match self.pool.lock().take() {
            Ok(intent) => return Ok(intent),
            Err(spares) => spares,
        };
        let new_id = || DataId(Uuid::now_v7().into_bytes());
        let data_id = new_id();
        let spares: Vec<_> = iter::repeat_with(new_id).take(spares).collect();
        let due_s = clock::unix_s() + INTENT_TTL_S;
        let put = |data: &DataId| put_garbage(&keys::garbage(due_s, *data), &pending_record(*data));
        let writes = iter::once(&data_id).chain(&spares).map(put).collect();
        let version = self.commits.commit(Change { writes, ..Change::default() }).await?;
        let intent =
            |data| WriteIntent { data, key: keys::garbage(due_s, data), version, created_at: Instant::now() };
        self.pool.lock().spare.extend(spares.into_iter().map(intent));
        Ok(intent(data_id))
    }

    /// Extends an intent's deadline if it is due for renewal.
    pub(super) async fn renew(&self, intent: &mut WriteIntent) -> Result<(), CommitError> {
        if intent.created_at.elapsed() < RENEW_INTERVAL {
            return Ok(());
        }
        let key = keys::garbage(clock::unix_s() + INTENT_TTL_S, intent.data);
        let mut change = Change::default();
        intent.claim(&mut change);
        // A commit may write a key only once.
        change.writes.retain(|_| key != intent.key);
        change.writes.push(put_garbage(&key, &pending_record(intent.data)));
        let version = self.commits.commit(change).await?;
        *intent = WriteIntent { data: intent.data, key, version, created_at: Instant::now() };
        Ok(())
    }
}

fn pending_record(data: DataId) -> GarbageRecord {
    GarbageRecord { is_pending: true, ..GarbageRecord::new(&[data], 0) }
}

impl IntentPool {
    /// Takes a spare intent for a new upload. Otherwise returns the number of spares that the caller should
    /// create.
    fn take(&mut self) -> Result<WriteIntent, usize> {
        self.spare.retain(|intent| intent.created_at.elapsed() < SPARE_TTL);
        self.upload_starts.retain(|start| start.elapsed() < SPARE_TTL);
        if self.upload_starts.len() == SPARE_BATCH_SIZE {
            self.upload_starts.pop_front();
        }
        self.upload_starts.push_back(Instant::now());
        match self.spare.pop_front() {
            Some(intent) => Ok(intent),
            None if self.upload_starts.len() == SPARE_BATCH_SIZE => Err(self.upload_starts.drain(..).count()),
            None => Err(0),
        }
    }
}

impl WriteIntent {
    /// Makes `change` remove the intent. The commit fails if the data has already been garbage-collected.
    pub(super) fn claim(&self, change: &mut Change) {
        change.compares.push(Compare { key: self.key.clone(), version: self.version });
        change.writes.push(Write::Delete { key: self.key.clone() });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use metadata_store::MetadataStore as _;
    use tokio::time::advance;

    use super::*;
    use crate::{storage::placement::ErasureCode, test_cluster::TestCluster};

    async fn try_claim(intents: &WriteIntents, intent: &WriteIntent) -> bool {
        let mut change = Change::default();
        intent.claim(&mut change);
        intents.commits.try_commit(change).await.unwrap().is_some()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn interrupted_upload_releases_its_data() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let intents = WriteIntents::new(cluster.commits.clone());
        let intent = intents.take().await.unwrap();

        drop(intents.guard(intent.clone()));

        assert!(!try_claim(&intents, &intent).await);
        let garbage = cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records;
        assert_eq!(garbage[0].decode::<GarbageRecord>().unwrap(), GarbageRecord::new(&[intent.data], 0));
    }

    #[tokio::test(start_paused = true)]
    async fn spares_are_created_under_load_and_expire() {
        let mut pool = IntentPool::default();
        for _ in 0..SPARE_BATCH_SIZE * 2 {
            assert_eq!(pool.take().unwrap_err(), 0);
            advance(SPARE_TTL / 8).await;
        }
        advance(SPARE_TTL).await;
        let spares: Vec<_> = (0..SPARE_BATCH_SIZE * 2).map(|_| pool.take().unwrap_err()).collect();
        assert_eq!(
            (spares[SPARE_BATCH_SIZE - 1], spares.iter().sum()),
            (SPARE_BATCH_SIZE, SPARE_BATCH_SIZE * 2)
        );

        let intent = || WriteIntent {
            data: DataId([0; 16]),
            key: String::new(),
            version: Version(1),
            created_at: Instant::now(),
        };
        pool.spare.extend([intent(), intent()]);
        pool.take().unwrap();
        advance(SPARE_TTL).await;
        assert_eq!(pool.take().unwrap_err(), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_upload_gets_a_distinct_stored_intent() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let intents = WriteIntents::new(cluster.commits.clone());
        intents.pool.lock().upload_starts.extend([Instant::now() + RENEW_INTERVAL; SPARE_BATCH_SIZE]);
        let mut issued = Vec::new();
        for _ in 0..SPARE_BATCH_SIZE * 2 {
            issued.push(intents.take().await.unwrap());
        }
        assert_eq!(issued[0].version, issued[1].version, "the intents should share a commit");
        assert_eq!(issued.iter().map(|intent| intent.data).collect::<BTreeSet<_>>().len(), issued.len());
        for intent in &issued {
            assert!(try_claim(&intents, intent).await && !try_claim(&intents, intent).await);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn renewal_replaces_the_intent() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let intents = WriteIntents::new(cluster.commits.clone());
        let mut intent = intents.take().await.unwrap();
        intent.created_at = intent.created_at.checked_sub(RENEW_INTERVAL).unwrap();
        let mut stale = WriteIntent { key: intent.key.clone(), ..intent };
        intents.renew(&mut intent).await.unwrap();
        let records = cluster.store.scan(keys::GARBAGE, 0, None).await.unwrap().records;
        let records: Vec<_> = records.iter().map(|record| (&record.key, record.version)).collect();
        assert_eq!(records, [(&intent.key, intent.version)]);
        // A stale intent cannot be renewed, as when the sweeper has already taken it.
        let result = intents.renew(&mut stale).await;
        assert!(matches!(result, Err(CommitError::Conflict(_))), "{result:?}");
    }
}

//! Compares the clusters' current records after the cutover, while the service writes.

use std::{collections::HashMap, pin::pin};

use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio::time::Instant;

use super::{Comparison, Pair};
use crate::migrate::{
    MigrateError, Migration, copy_state::CopyState, digest::Leaf, forward::unsigned, target::Target,
    throttle::Priority,
};

impl Migration {
    /// `closed_at` is the gate's revision, and `opened_at` is FlareDB's first own revision.
    pub(super) async fn compare_current(
        &self,
        closed_at: i64,
        opened_at: u64,
    ) -> Result<Comparison, MigrateError> {
        let mut comparison = Comparison::default();
        let mut deletions = Deletions::default();
        let mut next = Some(Bytes::new());
        loop {
            // Read before each page to follow the replication, and after the last to notice its end.
            let replicated = self.rollback_position(closed_at).await?.max(opened_at);
            comparison.verified.revision = replicated;
            let Some(start) = next else { break };
            let page_start = Instant::now();
            let (mut pairs, next_start) = self.current_pairs(start, Priority::Low).await?;
            next = next_start;
            let mut extras = Vec::new();
            while let Some((copy, record)) = pairs.try_next().await? {
                match CopyState::of(copy.as_ref(), record.as_ref(), unsigned(closed_at), replicated) {
                    CopyState::Lagging => comparison.lagging += 1,
                    CopyState::Extra => extras.extend(copy),
                    state => comparison.add((copy, record), state),
                }
            }
            if !extras.is_empty() {
                deletions.update(&self.target, replicated).await?;
            }
            for copy in extras {
                if deletions.may_be_pending(&copy.key, replicated) {
                    comparison.lagging += 1;
                } else {
                    comparison.add((Some(copy), None), CopyState::Extra);
                }
            }
            self.monitor.throttle(page_start.elapsed()).await;
        }
        comparison.verified.differences.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(comparison)
    }

    /// Fails if the migration was completed or rolled back since it wrote the gate at `closed_at`.
    async fn rollback_position(&self, closed_at: i64) -> Result<u64, MigrateError> {
        let gate_info = self.source.gate().await?.filter(|gate_info| gate_info.revision == closed_at);
        match gate_info.and_then(|gate_info| gate_info.rollback_position) {
            Some((replicated, _)) => Ok(replicated),
            None => Err(super::not_verifiable(self.phase().await?)),
        }
    }
}

impl Comparison {
    fn add(&mut self, (copy, record): Pair, state: CopyState) {
        if state != CopyState::Current {
            self.verified.add_difference(copy.as_ref(), record.as_ref());
        }
        // The digests omit versions, because each cluster now assigns its own.
        let without_version = |leaf| Leaf { version: 0, ..leaf };
        copy.map(without_version).iter().for_each(|leaf| self.verified.source.add(leaf));
        record.map(without_version).iter().for_each(|leaf| self.verified.target.add(leaf));
    }
}

/// The keys that FlareDB has deleted since the rollback position.
#[derive(Debug, Default)]
struct Deletions {
    /// The revision of each key's last deletion.
    revisions: HashMap<Bytes, u64>,
    /// The last revision that was read or skipped.
    read_to: u64,
    /// The deletions up to this revision are unknown, because FlareDB has compacted them.
    compacted_to: u64,
}

impl Deletions {
    /// Reads FlareDB's history from the rollback position to its latest revision.
    async fn update(&mut self, target: &Target, replicated: u64) -> Result<(), MigrateError> {
        let latest = target.describe().await?.unwrap_or_default().revision;
        self.read_to = self.read_to.max(replicated);
        if self.read_to >= latest {
            return Ok(());
        }
        match self.read(target, latest).await {
            Err(error) if error.is_too_old() => {
                self.read_to = latest;
                self.compacted_to = latest;
                Ok(())
            }
            result => result,
        }
    }

    async fn read(&mut self, target: &Target, latest: u64) -> Result<(), MigrateError> {
        let mut changes = pin!(target.changes(self.read_to + 1).await?);
        while self.read_to < latest {
            let change = match changes.try_next().await {
                Ok(Some(change)) => change,
                // A rollback has closed the namespace, and this is the end of its history.
                Ok(None) | Err(flaredb_client::Error::Moved { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            let deleted = change.events.into_iter().filter(|event| event.value.is_none());
            self.revisions.extend(deleted.map(|event| (event.key, change.revision)));
            self.read_to = self.read_to.max(change.revision);
        }
        Ok(())
    }

    /// Whether replication may still delete the key. If it needs compacted history, it compares all records,
    /// and so deletes every extra one.
    fn may_be_pending(&self, key: &Bytes, replicated: u64) -> bool {
        let deleted_at = self.revisions.get(key).copied().unwrap_or(0);
        deleted_at.max(self.compacted_to) > replicated
    }
}

//! Reverse replication from FlareDB to ChainFire, for as long as a rollback is possible.

use std::{collections::BTreeMap, mem::take, pin::pin, time::Duration};

use bytes::Bytes;
use chainfire_proto::etcdserverpb::RequestOp;
use flaredb_client::{Error, WatchResponse};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::interval;

use super::{
    MigrateError, Migration, Phase, Step,
    copy_state::CopyState,
    forward::unsigned,
    lock::Lock,
    source::{GateInfo, delete, put},
    throttle::Priority,
};

/// Maximum number of revisions per batch.
const REVISIONS_MAX: usize = 64;
/// Limits of one transaction, below etcd's 128 operations and 1.5 MiB. A single record may exceed the byte
/// limit.
const OPS_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;
/// How often to check that a rollback is still possible.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The latest value of each changed key, or `None` if it was deleted.
type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// The last FlareDB revision that was replicated, and the ChainFire revision that recorded it.
#[derive(Debug, Clone, Copy)]
struct RollbackPosition {
    replicated: u64,
    recorded_at: i64,
}

impl Migration {
    /// Keeps ChainFire up to date. Returns the phase after a rollback, or `None` if the caller must reread
    /// the migration's state.
    pub(super) async fn replicate_back(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        opened_at: u64,
    ) -> Result<Option<Phase>, MigrateError> {
        let Some((replicated, recorded_at)) = gate_info.rollback_position else { return Ok(None) };
        let mut position = RollbackPosition { replicated: replicated.max(opened_at), recorded_at };
        let changes = match self.target.changes(position.replicated + 1).await {
            Err(error) if error.is_too_old() => {
                tracing::warn!(
                    from = position.replicated,
                    "the changes to replicate back are unknown; comparing all records"
                );
                return self.resync(lock, gate_info, position).await.map(|_| None);
            }
            changes => changes?,
        };
        let mut changes = pin!(changes.ready_chunks(REVISIONS_MAX));
        let mut poll = interval(POLL_INTERVAL);
        loop {
            let batch = tokio::select! {
                biased;
                batch = changes.next() => match batch {
                    Some(batch) => batch,
                    None => return Ok(None),
                },
                // While the service is idle, only this poll notices that the migration was completed.
                _ = poll.tick() => {
                    self.monitor.record_replicated(position.replicated, true);
                    match self.source.gate().await? {
                        Some(current) if current.rollback_position.is_some() => continue,
                        _ => return Ok(None),
                    }
                }
            };
            self.monitor.mark_lagging();
            let (revisions, watch_error) = split_at_error(batch);
            match self.replicate_revisions(lock, gate_info, position, revisions).await? {
                Some(new_position) => position = new_position,
                None => return Ok(None),
            }
            self.monitor.record_replicated(position.replicated, false);
            match watch_error {
                None => {}
                Some(Error::Moved { .. }) => {
                    return self.finish_rollback(lock, gate_info, position).await;
                }
                Some(Error::TooOld { .. }) => return Ok(None),
                Some(error) => return Err(error.into()),
            }
        }
    }

    /// Mends ChainFire's copy, which other clients may have changed, and reopens it. Nothing records that the
    /// copy was mended, so a resumed rollback compares all records again.
    async fn finish_rollback(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        position: RollbackPosition,
    ) -> Result<Option<Phase>, MigrateError> {
        // Every change was replicated, so no difference is lag.
        let position = RollbackPosition { replicated: u64::MAX, ..position };
        if self.run_step(Step::Compare, self.resync(lock, gate_info, position)).await?.is_none() {
            return Ok(None);
        }
        self.run_step(Step::Reopen, self.source.reopen(lock)).await?;
        Ok(Some(Phase::Untouched))
    }

    async fn replicate_revisions(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        mut position: RollbackPosition,
        revisions: Vec<WatchResponse>,
    ) -> Result<Option<RollbackPosition>, MigrateError> {
        let previous = position.replicated;
        let mut changes = Changes::new();
        for WatchResponse { revision, events, .. } in revisions {
            changes.extend(events.into_iter().map(|event| (event.key, event.value)));
            position.replicated = revision.max(position.replicated);
        }
        // Revisions without changes are recorded too, or their compaction would hide extra records as lag.
        if changes.is_empty() && position.replicated == previous {
            return Ok(Some(position));
        }
        self.write_changes(lock, gate_info, position, changes).await
    }

    /// Writes changes, and records the position in the last transaction. After an interruption they are
    /// written again, which is safe because the gate blocks readers.
    async fn write_changes(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        position: RollbackPosition,
        changes: Changes,
    ) -> Result<Option<RollbackPosition>, MigrateError> {
        let mut parts = transactions(changes).into_iter().peekable();
        let mut written_at = None;
        while let Some(part) = parts.next() {
            let replicated = parts.peek().is_none().then_some(position.replicated);
            let write = self.source.write_back(lock, gate_info, position.recorded_at, part, replicated);
            written_at = self.run_step(Step::BringBack, write).await?;
            if written_at.is_none() {
                break;
            }
        }
        Ok(written_at.map(|recorded_at| RollbackPosition { recorded_at, ..position }))
    }

    /// Recreates the rollback position after `complete` raced with `rollback`. Any record may already have
    /// been deleted from ChainFire.
    pub(super) async fn restore_rollback_position(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        opened_at: u64,
    ) -> Result<(), MigrateError> {
        self.resync(lock, gate_info, RollbackPosition { replicated: opened_at, recorded_at: 0 })
            .await
            .map(drop)
    }

    /// Compares all records, and writes those that differ or are newer than `position`. Only the last
    /// transaction records the position, so an interrupted resync starts over.
    async fn resync(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        position: RollbackPosition,
    ) -> Result<Option<RollbackPosition>, MigrateError> {
        let Some(namespace) = self.target.describe().await? else { return Ok(None) };
        let is_caught_up = position.replicated >= namespace.revision;
        let mut changes = Changes::new();
        let mut damaged = 0;
        let mut next = Some(Bytes::new());
        while let Some(start) = next {
            let (mut pairs, next_start) = self.current_pairs(start, Priority::High).await?;
            next = next_start;
            while let Some((copy, record)) = pairs.try_next().await? {
                let closed_at = unsigned(gate_info.revision);
                let state = CopyState::of(copy.as_ref(), record.as_ref(), closed_at, position.replicated);
                if state == CopyState::Current {
                    continue;
                }
                let key = copy.as_ref().or(record.as_ref()).map(|leaf| leaf.key.clone()).unwrap_or_default();
                if state == CopyState::Different || (state == CopyState::Extra && is_caught_up) {
                    tracing::warn!(key = ?String::from_utf8_lossy(&key), ?state, "mending ChainFire's copy");
                    damaged += 1;
                }
                changes.insert(key, record.map(|leaf| leaf.value));
                if changes.len() == OPS_MAX {
                    if !self.write_without_position(lock, gate_info, position, take(&mut changes)).await? {
                        return Ok(None);
                    }
                    self.monitor.record_mended(take(&mut damaged));
                }
            }
        }
        // The pages may have included later revisions. Replicating those again is harmless.
        let position = RollbackPosition { replicated: namespace.revision, ..position };
        let written = self.write_changes(lock, gate_info, position, changes).await?;
        Ok(written.inspect(|_| self.monitor.record_mended(damaged)))
    }

    /// Returns false if the gate or the position has changed.
    async fn write_without_position(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        position: RollbackPosition,
        changes: Changes,
    ) -> Result<bool, MigrateError> {
        for part in transactions(changes) {
            let write = self.source.write_back(lock, gate_info, position.recorded_at, part, None);
            if self.run_step(Step::BringBack, write).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Splits changes into transactions within the limits. Always returns at least one.
fn transactions(changes: Changes) -> Vec<Vec<RequestOp>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (key, value) in changes {
        let size = key.len() + value.as_ref().map_or(0, Bytes::len);
        if batch.len() == OPS_MAX || (!batch.is_empty() && bytes + size > BYTES_MAX) {
            batches.push(take(&mut batch));
            bytes = 0;
        }
        bytes += size;
        batch.push(match value {
            Some(value) => put(key, value),
            None => delete(key),
        });
    }
    batches.push(batch);
    batches
}

/// Splits a batch into the responses before the first error, and that error.
fn split_at_error(batch: Vec<Result<WatchResponse, Error>>) -> (Vec<WatchResponse>, Option<Error>) {
    let mut revisions = Vec::new();
    for next in batch {
        match next {
            Ok(revision) => revisions.push(revision),
            Err(error) => return (revisions, Some(error)),
        }
    }
    (revisions, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_stay_within_etcd_limits() {
        let sizes = |changes: Changes| transactions(changes).iter().map(Vec::len).collect::<Vec<_>>();
        let key = |number: u32| Bytes::from(format!("/x/{number:03}"));
        let large = Bytes::from(vec![0; BYTES_MAX]);
        assert_eq!(sizes(Changes::new()), [0], "the position needs a transaction");
        assert_eq!(sizes((0..250).map(|number| (key(number), None)).collect()), [100, 100, 50]);
        let large_between = [(key(0), None), (key(1), Some(large)), (key(2), None), (key(3), None)];
        assert_eq!(sizes(large_between.into()), [1, 1, 2]);
    }
}

//! Injected commit bugs.

use std::collections::HashMap;

use async_trait::async_trait;
use bytes::Bytes;
use metadata_store::{Commit, Compare, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Write};
use tokio::sync::Mutex;

use super::{Bug, CallCounter, detection_tests};

detection_tests! {
    detects_lost_update: LostUpdate::default() => no_update_is_lost,
    detects_two_winners: BothWin => exactly_one_racing_writer_wins,
    detects_unguarded_delete: WrongDelete => delete_of_a_wrong_version_changes_nothing,
    detects_conflict_without_record: SilentConflict => conflict_reports_actual_records,
    detects_ignored_prefix_compare: NoPrefixCompare => non_empty_prefix_reports_first_record,
    detects_orphaned_child: NoPrefixCompare => parent_is_not_deleted_while_a_child_is_created,
    detects_partial_batch: PartialBatch => batch_is_all_or_nothing,
    detects_split_batch: SplitBatch => batch_is_read_whole,
    detects_ignored_idempotency_id: IgnoredId => idempotent_commit_applies_once,
    detects_reused_version: PerKeyVersions::default() => versions_never_repeat,
    detects_timeout_reported_as_failure: FalseFailure::default() => failed_commit_is_not_applied,
    detects_ack_without_write: Unwritten::default() => failed_commit_is_not_applied,
    detects_ack_before_sync: Unsynced => acknowledged_commits_survive_a_crash,
    detects_accepted_foreign_key: AnyKey => key_outside_the_prefix_is_refused,
    detects_accepted_invalid_json: AnyBytes => invalid_json_is_rejected,
    detects_mangled_binary_value: AnyBytes => binary_values_round_trip,
    detects_accepted_oversized_value: AnySize => oversized_commit_is_rejected,
}

/// Applies every fifth conflicting commit anyway.
#[derive(Default)]
struct LostUpdate(CallCounter);

#[async_trait]
impl Bug for LostUpdate {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        match store.commit(commit.clone()).await {
            Err(StoreError::Conflict(_)) if self.0.every_nth(5) => {
                store.commit(Commit { compares: Vec::new(), ..commit }).await
            }
            other => other,
        }
    }
}

/// Ignores all compares.
struct BothWin;

#[async_trait]
impl Bug for BothWin {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        store.commit(Commit { compares: Vec::new(), ..commit }).await
    }
}

/// Ignores the compares of a delete.
struct WrongDelete;

#[async_trait]
impl Bug for WrongDelete {
    async fn commit(&self, store: &dyn MetadataStore, mut commit: Commit) -> Result<Version, StoreError> {
        if let [Write::Delete { .. }] = commit.writes[..] {
            commit.compares.clear();
        }
        store.commit(commit).await
    }
}

/// Omits the current records from conflicts.
struct SilentConflict;

#[async_trait]
impl Bug for SilentConflict {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        store.commit(commit).await.map_err(|error| match error {
            StoreError::Conflict(mut conflict) => {
                conflict.found.iter_mut().for_each(|found| found.actual = None);
                StoreError::Conflict(conflict)
            }
            other => other,
        })
    }
}

/// Ignores `nothing_under`.
struct NoPrefixCompare;

#[async_trait]
impl Bug for NoPrefixCompare {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        store.commit(Commit { nothing_under: Vec::new(), ..commit }).await
    }
}

/// Applies the last write of a rejected batch.
struct PartialBatch;

#[async_trait]
impl Bug for PartialBatch {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        let result = store.commit(commit.clone()).await;
        if matches!(result, Err(StoreError::Conflict(_))) {
            let last = commit.writes.last().cloned();
            store.commit(Commit { writes: last.into_iter().collect(), ..Commit::default() }).await?;
        }
        result
    }
}

/// Commits each write of a batch separately.
struct SplitBatch;

#[async_trait]
impl Bug for SplitBatch {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        let mut version = Version::ABSENT;
        for write in commit.writes {
            version = store.commit(Commit { writes: vec![write], ..Commit::default() }).await?;
        }
        Ok(version)
    }
}

/// Drops idempotency ids.
struct IgnoredId;

#[async_trait]
impl Bug for IgnoredId {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        store.commit(Commit { idempotency_id: None, ..commit }).await
    }
}

/// Numbers versions per key, restarting at 1 when a key is recreated.
#[derive(Default)]
struct PerKeyVersions(Mutex<HashMap<String, (u64, Version)>>);

impl PerKeyVersions {
    async fn with_key_version(&self, mut record: Record) -> Record {
        if let Some((count, _)) = self.0.lock().await.get(&record.key) {
            record.version = Version(*count);
        }
        record
    }
}

#[async_trait]
impl Bug for PerKeyVersions {
    async fn get(
        &self,
        store: &dyn MetadataStore,
        key: &str,
        _at_least: Version,
    ) -> Result<Option<Record>, StoreError> {
        match store.get(key, Version::ABSENT).await? {
            Some(record) => Ok(Some(self.with_key_version(record).await)),
            None => Ok(None),
        }
    }

    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        let mut page = store.page(scan, token).await?;
        for record in &mut page.records {
            *record = self.with_key_version(record.clone()).await;
        }
        Ok(page)
    }

    async fn commit(&self, store: &dyn MetadataStore, mut commit: Commit) -> Result<Version, StoreError> {
        let mut versions = self.0.lock().await;
        for Compare { key, version } in &mut commit.compares {
            *version = match versions.get(key) {
                Some((count, revision)) if *count == version.0 => *revision,
                // Use a version that matches no record, but keep 0 (absent) unchanged.
                _ => Version(version.0.min(1) * u64::MAX),
            };
        }
        let revision = store.commit(commit.clone()).await?;
        let mut key_version = revision;
        for write in commit.writes {
            let key = write.key().to_owned();
            let count = versions.get(&key).map_or(0, |(count, _)| *count) + 1;
            key_version = Version(count);
            match write {
                Write::Put { .. } => versions.insert(key, (count, revision)),
                Write::Delete { .. } => versions.remove(&key),
            };
        }
        Ok(key_version)
    }
}

/// Reports every seventh commit as failed after applying it.
#[derive(Default)]
struct FalseFailure(CallCounter);

#[async_trait]
impl Bug for FalseFailure {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        let result = store.commit(commit).await;
        if self.0.every_nth(7) { Err(StoreError::unavailable("deadline has elapsed")) } else { result }
    }
}

/// Acknowledges every ninth commit without writing it.
#[derive(Default)]
struct Unwritten(CallCounter);

#[async_trait]
impl Bug for Unwritten {
    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        if self.0.every_nth(9) {
            return store.commit(Commit { writes: Vec::new(), ..commit }).await;
        }
        store.commit(commit).await
    }
}

/// Acknowledges writes before they are on disk.
struct Unsynced;

impl Bug for Unsynced {
    fn loses_log_tail(&self) -> bool {
        true
    }
}

/// Reports keys outside the prefix as absent instead of rejecting them.
struct AnyKey;

#[async_trait]
impl Bug for AnyKey {
    async fn get(
        &self,
        store: &dyn MetadataStore,
        key: &str,
        at_least: Version,
    ) -> Result<Option<Record>, StoreError> {
        if key.starts_with("/suite/") { store.get(key, at_least).await } else { Ok(None) }
    }
}

/// Replaces values that are not UTF-8 with a placeholder.
struct AnyBytes;

#[async_trait]
impl Bug for AnyBytes {
    async fn commit(&self, store: &dyn MetadataStore, mut commit: Commit) -> Result<Version, StoreError> {
        for write in &mut commit.writes {
            if let Write::Put { value, .. } = write
                && std::str::from_utf8(value).is_err()
            {
                *value = Bytes::from_static(b"\"?\"");
            }
        }
        store.commit(commit).await
    }
}

/// Replaces oversized values with a placeholder instead of rejecting them.
struct AnySize;

#[async_trait]
impl Bug for AnySize {
    async fn commit(&self, store: &dyn MetadataStore, mut commit: Commit) -> Result<Version, StoreError> {
        for write in &mut commit.writes {
            if let Write::Put { value, .. } = write
                && value.len() > 1 << 20
            {
                *value = Bytes::from_static(b"\"cut\"");
            }
        }
        store.commit(commit).await
    }
}

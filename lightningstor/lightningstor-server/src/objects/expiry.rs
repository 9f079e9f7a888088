//! Deletions for lifecycle rules. A rule is evaluated on a listing, so the commit verifies what it relied on.

use metadata_store::{Compare, Scan};

use super::{
    ATTEMPTS_MAX, Cause, Condition, ObjectError, Objects,
    snapshot::{Snapshot, noncurrent_scan},
    versions::VersionRecord,
};
use crate::{
    catalog::Bucket,
    metadata::{head::HeadSummary, keys},
    rules::tags::Tags,
};

/// The most versions that one commit compares. AWS lets a rule keep 100.
const COMPARED_VERSIONS_MAX: usize = 400;

/// The facts that made a rule apply to a version, besides its summary.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    /// The version's tags, if the rule filters by them.
    pub(crate) tags: Option<Tags>,
    /// The number of newer noncurrent versions that must remain.
    pub(crate) kept_versions: u32,
}

impl Evidence {
    fn condition(&self, expected: &HeadSummary) -> Condition {
        let unchanged = Condition::Unchanged(expected.clone());
        match self.tags.clone() {
            Some(tags) => Condition::Tagged { tags, and: Box::new(unchanged) },
            None => unchanged,
        }
    }
}

impl Objects {
    /// Deletes the current object as a client would, unless it or the bucket's rules have changed.
    pub(crate) async fn expire_object(
        &self,
        bucket: &Bucket,
        key: &str,
        expected: &HeadSummary,
        evidence: &Evidence,
    ) -> Result<(), ObjectError> {
        let bucket = bucket.clone().for_cause(Cause::Lifecycle);
        self.delete(bucket, key, &evidence.condition(expected)).await.map(drop)
    }

    /// Permanently deletes a noncurrent version or delete marker. Does nothing if the version has since been
    /// rewritten or become current, or if deleting it would restore a deleted object.
    pub(crate) async fn delete_expired_version(
        &self,
        bucket: &Bucket,
        key: &str,
        expected: &HeadSummary,
        evidence: &Evidence,
    ) -> Result<(), ObjectError> {
        let bucket = &mut bucket.clone().for_cause(Cause::Lifecycle);
        let current_path = keys::object(bucket.record.id, key);
        let condition = evidence.condition(expected);
        for _ in 0..ATTEMPTS_MAX {
            let Some(target) = self.find_version(bucket, key, expected.version()).await? else {
                return Ok(());
            };
            if target.is_current || condition.check(Some(&target.record.1)).is_err() {
                return Ok(());
            }
            let mut change = self.version_deletion(bucket, key, &target, false).await?;
            if change.writes.iter().any(|write| write.key() == current_path) {
                return Ok(());
            }
            if evidence.kept_versions > 0 {
                let kept = self.kept_versions(bucket, key, &target, evidence.kept_versions).await?;
                let Some(kept) = kept else { return Ok(()) };
                change.compares.extend(kept);
            }
            if self.try_change(bucket, key, change, true).await? {
                return Ok(());
            }
        }
        Err(ObjectError::Contended)
    }

    /// Returns compares for the latest version and `count` noncurrent ones, if all are newer than `target`.
    async fn kept_versions(
        &self,
        bucket: &Bucket,
        key: &str,
        target: &VersionRecord,
        count: u32,
    ) -> Result<Option<Vec<Compare>>, ObjectError> {
        let id = bucket.record.id;
        let required = usize::try_from(count).unwrap_or(usize::MAX).min(COMPARED_VERSIONS_MAX) + 1;
        let mut snapshot = Snapshot::new(&self.store);
        let scan = Scan { value_bytes_max: Some(0), ..noncurrent_scan(id, key, required) };
        let noncurrent = snapshot.page(&scan).await?.records;
        let current = snapshot.get(&keys::object(id, key)).await?;
        let newer =
            current.into_iter().chain(noncurrent.into_iter().take_while(|record| record.key < target.path));
        let compares: Vec<_> =
            newer.take(required).map(|record| Compare { key: record.key, version: record.version }).collect();
        Ok((compares.len() == required).then_some(compares))
    }
}

//! Returns the objects of a versioned bucket to their state at an earlier time.
//!
//! A rollback only adds versions and delete markers, so a rollback to the time before it undoes it. Keys that
//! already have their earlier state are skipped, so it can be repeated after an interruption.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Cause, Condition, ObjectError, Objects, VersionQuery};
use crate::{
    catalog::Bucket,
    metadata::head::{Details, Head, HeadSummary, VersionId},
};

const PAGE_SIZE: usize = 1_000;
const CONCURRENCY: usize = 64;

/// Where a rollback continues: after a key, or after a version of a key whose earlier state is not found yet.
pub(crate) type RollbackPosition = (String, Option<VersionId>);

/// The parameters of a rollback.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rollback {
    pub(crate) prefix: String,
    pub(crate) unix_ms: u64,
    /// Keep the objects that did not exist at that time.
    pub(crate) keeps_newer: bool,
    pub(crate) is_dry_run: bool,
    pub(crate) start_after: Option<RollbackPosition>,
}

/// The keys that one step of a rollback has changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RollbackPage {
    pub(crate) restored: Vec<String>,
    pub(crate) deleted: Vec<String>,
    pub(crate) next: Option<RollbackPosition>,
}

/// A key that has changed since the time, and its object at that time.
type EarlierState = (String, Option<HeadSummary>);

impl Objects {
    /// Rolls back the keys in one page of the bucket's versions.
    pub(crate) async fn roll_back(
        &self,
        bucket: Bucket,
        rollback: &Rollback,
    ) -> Result<RollbackPage, ObjectError> {
        let bucket = bucket.for_cause(Cause::Rollback);
        bucket.check_actor()?;
        let (states, next) = self.earlier_states(&bucket, rollback).await?;
        let mut steps = Vec::new();
        for (key, earlier) in &states {
            steps.push(self.roll_back_key(&bucket, key, earlier.as_ref(), rollback));
        }
        let outcomes: Vec<bool> = stream::iter(steps).buffered(CONCURRENCY).try_collect().await?;
        let mut page = RollbackPage { next, ..RollbackPage::default() };
        for ((key, earlier), _) in states.into_iter().zip(outcomes).filter(|(_, is_changed)| *is_changed) {
            let keys = if earlier.is_some() { &mut page.restored } else { &mut page.deleted };
            keys.push(key);
        }
        Ok(page)
    }

    async fn earlier_states(
        &self,
        bucket: &Bucket,
        rollback: &Rollback,
    ) -> Result<(Vec<EarlierState>, Option<RollbackPosition>), ObjectError> {
        let query = VersionQuery {
            prefix: rollback.prefix.clone(),
            start_after: rollback.start_after.clone(),
            limit: PAGE_SIZE,
            delimiter: None,
        };
        let page = self.list_versions(bucket, &query).await?;
        let mut states = Vec::new();
        // The key of the previous entry, and whether all its versions so far are too new.
        let mut previous = query.start_after.map(|(key, version)| (key, version.is_some()));
        for (key, summary, is_latest) in page.versions {
            match previous.take() {
                Some((previous_key, false)) if previous_key == key => {
                    previous = Some((key, false));
                    continue;
                }
                Some((previous_key, true)) if previous_key != key => states.push((previous_key, None)),
                _ => {}
            }
            let is_too_new = summary.modified_unix_ms > rollback.unix_ms;
            if !is_too_new && !is_latest {
                states.push((key.clone(), Some(summary).filter(|summary| !summary.is_marker)));
            }
            previous = Some((key, is_too_new));
        }
        let undecided = previous.filter(|(_, is_too_new)| *is_too_new).map(|(key, _)| key);
        let next = page.last.map(|(key, version)| (key, version.filter(|_| undecided.is_some())));
        if next.is_none() {
            states.extend(undecided.map(|key| (key, None)));
        }
        Ok((states, next))
    }

    /// Returns whether the key needed a change.
    async fn roll_back_key(
        &self,
        bucket: &Bucket,
        key: &str,
        earlier: Option<&HeadSummary>,
        rollback: &Rollback,
    ) -> Result<bool, ObjectError> {
        let current = match self.head(bucket, key).await {
            Err(ObjectError::NoObject) => None,
            result => Some(result?),
        };
        let Some(earlier) = earlier else {
            let is_deleted = current.is_some() && !rollback.keeps_newer;
            if is_deleted && !rollback.is_dry_run {
                Box::pin(self.delete(bucket.clone(), key, &Condition::None)).await?;
            }
            return Ok(is_deleted);
        };
        // If the version has expired since the listing, a repeated rollback finds an older one.
        let source = match self.version(bucket, key, Some(earlier.version())).await {
            Err(ObjectError::NoVersion) => return Err(ObjectError::Contended),
            result => result?,
        };
        if current.is_some_and(|current| is_copy_of(&current, &source)) {
            return Ok(false);
        }
        if !rollback.is_dry_run {
            Box::pin(self.make_latest(bucket, key, &source)).await?;
        }
        Ok(true)
    }

    /// Adds a copy of a noncurrent version, without its lock.
    async fn make_latest(&self, bucket: &Bucket, key: &str, source: &Head) -> Result<(), ObjectError> {
        let Details { headers, acl, .. } = source.details.clone();
        let details = Details { headers, acl, ..Details::default() };
        if self
            .share((bucket, key, &source.summary), bucket, key, &details, &Condition::None)
            .await?
            .is_some()
        {
            return Ok(());
        }
        if !bucket.record.encrypts || source.details.encryption.is_some() {
            return Err(ObjectError::Contended);
        }
        let received = self.rewrite_encrypted(bucket, source).await?;
        self.put(bucket.clone(), key, received, details, &Condition::None).await.map(drop)
    }
}

/// Whether both heads have the same stored data and metadata. Equal ETags are not enough: a client could have
/// encrypted the object with its own key.
fn is_copy_of(copy: &Head, source: &Head) -> bool {
    copy.inline == source.inline
        && copy.details.stored == source.details.stored
        && copy.details.encryption == source.details.encryption
        && copy.details.headers == source.details.headers
        && copy.details.acl == source.details.acl
}

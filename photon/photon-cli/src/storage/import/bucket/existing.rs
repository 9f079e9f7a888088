//! Checks the objects that the destination already has: for lost data, and for deletions at the source.

use std::collections::HashMap;

use futures::{StreamExt as _, TryStreamExt as _, future::ready, stream};
use http::StatusCode;
use lightningstor_client::{Listed, ObjectRef, Pages, S3Error, with_retries};

use super::{BucketImport, KEY_CONCURRENCY, ListCursor, add, object_ref};
use crate::storage::import::{
    keys::{Key, Keys},
    plan,
};

/// Distinguishes LightningSTOR's 503 for missing blocks from an outage.
const UNREADABLE_MESSAGE: &str = "data cannot be read";

impl BucketImport<'_> {
    /// Lists the destination's versions of `keys`, and checks the destination's other keys between them.
    pub(super) async fn list_existing(
        &self,
        keys: &[Key],
        cursor: &mut ListCursor<'_>,
    ) -> Result<HashMap<String, Vec<Listed>>, S3Error> {
        let names = || keys.iter().map(|key| key.name.as_str());
        let mut existing: HashMap<_, _> = names().map(|name| (name.to_owned(), Vec::new())).collect();
        let Some((min_key, max_key)) = names().min().zip(names().max()) else { return Ok(existing) };
        let greatest = cursor.greatest.as_str();
        // If the source lists keys in a different order, start from the beginning. That is slower but misses
        // nothing.
        let mut listing = self.list_after(if greatest < min_key { greatest } else { "" });
        while let Some(page) = listing.next().await? {
            let is_past_last_key = page.last().is_some_and(|key| key.name.as_str() >= max_key);
            let mut unmatched = Vec::new();
            for key in page {
                if let Some(versions) = existing.get_mut(&key.name) {
                    *versions = key.versions;
                } else if greatest < key.name.as_str() && key.name.as_str() < max_key {
                    unmatched.push(key);
                }
            }
            self.check_unmatched(unmatched).await?;
            if is_past_last_key {
                break;
            }
        }
        cursor.greatest = greatest.max(max_key).to_owned();
        Ok(existing)
    }

    /// Checks the destination's keys after the source's last one.
    pub(super) async fn check_remaining(&self, greatest: &str) -> Result<(), S3Error> {
        let mut listing = self.list_after(greatest);
        while let Some(page) = listing.next().await? {
            self.check_unmatched(page).await?;
        }
        Ok(())
    }

    fn list_after(&self, key: &str) -> Keys<'_> {
        Keys::in_order(Pages::new(self.to, self.bucket, "", self.has_versions).start_after(key))
    }

    async fn check_unmatched(&self, keys: Vec<Key>) -> Result<(), S3Error> {
        stream::iter(keys).map(Ok).try_for_each_concurrent(KEY_CONCURRENCY, |key| self.check_key(key)).await
    }

    async fn check_key(&self, key: Key) -> Result<(), S3Error> {
        let Some(current) = key.versions.last().filter(|current| !current.is_marker) else {
            self.report_extra_versions(&[], &key.versions);
            return Ok(());
        };
        // The source may list the key later.
        let source_key = format!("{}{}", self.route.prefix, key.name);
        let is_deleted = match self.from.head(ObjectRef::new(&self.route.source, &source_key)).await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => error.is_missing(),
        };
        if is_deleted && self.options.delete {
            self.to.delete(ObjectRef::new(self.bucket, &key.name)).await?;
            add(&self.deleted, 1);
            self.report(&key.name, "was deleted, as at the source");
        } else if self.is_lost(current).await? {
            add(&self.failed, 1);
            self.report_failure(&key.name, &"its data is lost here, and the source does not have it");
        } else {
            add(&self.extra, 1);
            self.report(&key.name, "is not at the source; --delete deletes it here");
        }
        Ok(())
    }

    pub(super) fn report_extra_versions(&self, source: &[Listed], existing: &[Listed]) {
        for version in plan::extra(source, existing) {
            let id = version.version.as_deref().unwrap_or_default();
            add(&self.extra, 1);
            self.report(&version.key, &format!("keeps version {id}, which is not at the source"));
        }
    }

    /// Returns the versions whose data is lost, and keeps them from counting as copies.
    pub(super) async fn mark_lost(&self, existing: &mut [Listed]) -> Result<Vec<Listed>, S3Error> {
        let mut lost = Vec::new();
        for version in existing {
            if self.is_lost(version).await? {
                lost.push(version.clone());
                version.bytes = plan::LOST_BYTES;
            }
        }
        Ok(lost)
    }

    /// Deletes the lost versions that now have an identical copy.
    pub(super) async fn delete_replaced(&self, lost: &[Listed], source: &[Listed]) {
        // Copies are written while versioning is enabled, so none has the ID of a lost version.
        for version in lost.iter().filter(|version| version.version.is_some()) {
            if source.iter().any(|copy| copy.etag == version.etag && copy.bytes == version.bytes)
                && let Err(error) = self.to.delete(object_ref(self.bucket, version)).await
            {
                self.report(&version.key, &format!("keeps an unreadable version beside its copy: {error}"));
            }
        }
    }

    async fn is_lost(&self, version: &Listed) -> Result<bool, S3Error> {
        if version.bytes == 0 {
            return Ok(false);
        }
        let at = object_ref(self.bucket, version);
        with_retries(|| async {
            let range = (!self.options.verify).then_some(0..1);
            match self.to.open(at, range, None).await {
                Ok(download) => Ok(download.data.try_for_each(|_| ready(Ok(()))).await.is_err()),
                Err(error) if error.to_string().contains(UNREADABLE_MESSAGE) => Ok(true),
                // The object was deleted meanwhile, needs a customer's key, or a policy denies the read.
                Err(error)
                    if !error.is_retryable()
                        && error.status().as_ref().is_some_and(StatusCode::is_client_error) =>
                {
                    Ok(false)
                }
                Err(error) => Err(error),
            }
        })
        .await
    }
}

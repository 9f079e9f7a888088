//! Imports one bucket from the source S3 service.

use std::{cell::Cell, collections::HashMap};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use lightningstor_client::{Listed, ObjectRef, Pages, S3, S3Error, copy};

use super::{
    BucketRow,
    keys::{Key, Keys},
    plan, settings,
};
use crate::storage::progress::Progress;

/// Larger objects are copied with a multipart upload.
const SINGLE_PUT_BYTES_MAX: u64 = 64 << 20;
const KEY_CONCURRENCY: usize = 16;
/// Maximum number of failures to print per bucket. Further ones are only counted.
const PRINTED_FAILURES_MAX: u64 = 20;

/// The state and counters of one bucket's import.
struct BucketImport<'a> {
    bucket: &'a str,
    from: &'a S3,
    to: &'a S3,
    progress: &'a Progress,
    has_versions: bool,
    copied: Cell<u64>,
    unchanged: Cell<u64>,
    failed: Cell<u64>,
    /// Objects that were copied without their tags.
    untagged: Cell<u64>,
    reported_failures: Cell<u64>,
}

/// The position in the source's listing.
struct ListCursor<'a> {
    keys: Keys<'a>,
    /// The last key so far.
    last: String,
}

/// A source key and its existing versions at the destination.
type CopyTask = (Key, Vec<Listed>);

/// Copies a bucket. Failures are printed as they occur, and the returned row shows whether the copy is
/// complete.
pub(super) async fn import(bucket: &str, from: &S3, to: &S3, progress: &Progress) -> BucketRow {
    let bytes_before = progress.bytes();
    let mut state = BucketImport {
        bucket,
        from,
        to,
        progress,
        has_versions: false,
        copied: Cell::new(0),
        unchanged: Cell::new(0),
        failed: Cell::new(0),
        untagged: Cell::new(0),
        reported_failures: Cell::new(0),
    };
    let result = state.run().await;
    if let Err(error) = &result {
        progress.print_line(&format!("{bucket} is not complete: {error}"));
    }
    let BucketImport { copied, unchanged, failed, untagged, .. } = state;
    if untagged.get() > 0 {
        let message = "objects, because the access key may not read them";
        progress.print_line(&format!("{bucket}: could not copy the tags of {} {message}", untagged.get()));
    }
    BucketRow {
        bucket: bucket.to_owned(),
        copied: copied.get(),
        unchanged: unchanged.get(),
        failed: failed.get(),
        copied_bytes: progress.bytes() - bytes_before,
        complete: result.is_ok() && failed.get() == 0,
    }
}

fn add(cell: &Cell<u64>, count: usize) {
    cell.set(cell.get() + count as u64);
}

impl<'a> BucketImport<'a> {
    async fn run(&mut self) -> Result<(), S3Error> {
        let versioning = match self.from.versioning(self.bucket).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => {
                let message =
                    "copying only current versions, because the access key cannot read the versioning status";
                self.progress.print_line(&format!("{}: {message}: {error}", self.bucket));
                None
            }
            versioning => versioning?,
        };
        self.has_versions = versioning.is_some();
        self.to.create_bucket(self.bucket).await?;
        if self.has_versions {
            self.to.set_versioning(self.bucket, "Enabled").await?;
        }
        self.copy_keys().await?;
        // Suspend versioning only after the copy, or each version would overwrite the previous one.
        if let Some(status) = versioning.filter(|status| status != "Enabled") {
            self.to.set_versioning(self.bucket, &status).await?;
        }
        settings::copy(self.bucket, self.from, self.to, self.progress).await
    }

    async fn copy_keys(&self) -> Result<(), S3Error> {
        let keys = Keys::new(Pages::new(self.from, self.bucket, "", self.has_versions));
        let pages =
            stream::try_unfold(ListCursor { keys, last: String::new() }, |cursor| self.next_tasks(cursor));
        let tasks = pages.map_ok(|page| stream::iter(page).map(Ok::<_, S3Error>)).try_flatten();
        tasks.try_for_each_concurrent(KEY_CONCURRENCY, |task| self.copy_key(task)).await
    }

    /// Reads the next page of source keys and pairs each with its versions at the destination.
    async fn next_tasks(
        &self,
        mut cursor: ListCursor<'a>,
    ) -> Result<Option<(Vec<CopyTask>, ListCursor<'a>)>, S3Error> {
        let Some(keys) = cursor.keys.next().await? else { return Ok(None) };
        let mut existing = self.list_existing(&keys, &cursor.last).await?;
        if let Some(key) = keys.last() {
            cursor.last.clone_from(&key.name);
        }
        let to_task = |key: Key| {
            let existing = existing.remove(&key.name).unwrap_or_default();
            (key, existing)
        };
        Ok(Some((keys.into_iter().map(to_task).collect(), cursor)))
    }

    /// Lists the destination's versions of `keys`. `last` is the final key of the previous page.
    async fn list_existing(&self, keys: &[Key], last: &str) -> Result<HashMap<String, Vec<Listed>>, S3Error> {
        let names = || keys.iter().map(|key| key.name.as_str());
        let mut existing = HashMap::new();
        let Some((min_key, max_key)) = names().min().zip(names().max()) else { return Ok(existing) };
        // If the source lists keys in a different order, start from the beginning. That is slower but misses
        // nothing.
        let start_after = if last < min_key { last } else { "" };
        let mut listing =
            Keys::in_order(Pages::new(self.to, self.bucket, "", self.has_versions).start_after(start_after));
        while let Some(page) = listing.next().await? {
            let is_past_last_key = page.last().is_some_and(|key| key.name.as_str() >= max_key);
            existing.extend(page.into_iter().map(|key| (key.name, key.versions)));
            if is_past_last_key {
                break;
            }
        }
        Ok(existing)
    }

    /// Copies the missing versions of a key. A failure specific to this key is reported and skipped. An
    /// unavailable server aborts the bucket's import.
    async fn copy_key(&self, (mut key, existing): CopyTask) -> Result<(), S3Error> {
        for version in &mut key.versions {
            let at =
                ObjectRef { version: version.version.as_deref(), ..ObjectRef::new(self.bucket, &key.name) };
            let is_encrypted = plan::differs_only_by_etag(version, &existing)
                && self.from.head(at).await.is_ok_and(|(headers, _)| copy::md5(&headers).is_none());
            if is_encrypted {
                version.etag.clear();
            }
        }
        let missing = plan::missing(&key.versions, &existing);
        add(&self.unchanged, key.versions.len() - missing.len());
        if let Some(current) = key.versions.last().filter(|current| missing.is_empty() && !current.is_marker)
        {
            self.update_tags(current).await;
        }
        for (copied_count, version) in missing.iter().enumerate() {
            match self.copy_version(version).await {
                Ok(()) => add(&self.copied, 1),
                Err(error) => {
                    if error.is_retryable() {
                        self.check_both_reachable().await?;
                    }
                    self.report_failure(&key.name, &error);
                    // Skip the newer versions too, since copying them would break the version order.
                    add(&self.failed, missing.len() - copied_count);
                    break;
                }
            }
        }
        self.progress.set_message(format!(
            "{} copied, {} unchanged",
            self.copied.get(),
            self.unchanged.get()
        ));
        Ok(())
    }

    /// Copies the tags of an otherwise unchanged object, because tags can change without a new version.
    async fn update_tags(&self, current: &Listed) {
        let at = ObjectRef::new(self.bucket, &current.key);
        match self.to.copy_tags(at, self.from, ObjectRef { version: current.version.as_deref(), ..at }).await
        {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => add(&self.untagged, 1),
            Err(error) if !error.is_unsupported() && !error.is_missing() => {
                self.report_failure(&current.key, &error);
                add(&self.failed, 1);
            }
            _ => {}
        }
    }

    /// Checks that both servers respond, even if with a permanent error. If they do, a transient error was
    /// specific to one key, whose data is unreadable.
    async fn check_both_reachable(&self) -> Result<(), S3Error> {
        for side in [self.from, self.to] {
            match side.versioning(self.bucket).await {
                Err(error) if error.is_retryable() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    async fn copy_version(&self, entry: &Listed) -> Result<(), S3Error> {
        let at = ObjectRef::new(self.bucket, &entry.key);
        if entry.is_marker {
            return self.to.delete(at).await;
        }
        let source = (self.from, ObjectRef { version: entry.version.as_deref(), ..at });
        let mut origin_headers = HeaderMap::new();
        let meter = self.progress.meter();
        for (name, value) in
            [(copy::SOURCE_MODIFIED, Some(&entry.modified)), (copy::SOURCE_VERSION, entry.version.as_ref())]
        {
            if let Some(value) = value.filter(|value| !value.is_empty()).and_then(|value| value.parse().ok())
            {
                origin_headers.insert(name, value);
            }
        }
        if entry.bytes <= SINGLE_PUT_BYTES_MAX && !entry.etag.contains('-') {
            return copy::whole(&source, self.to, at, &origin_headers, &meter).await;
        }
        let has_all_tags = copy::by_parts(&source, self.to, at, &origin_headers, &meter).await?;
        add(&self.untagged, usize::from(!has_all_tags));
        Ok(())
    }

    fn report_failure(&self, key: &str, error: &S3Error) {
        match self.reported_failures.get() {
            0..PRINTED_FAILURES_MAX => {
                self.progress.print_line(&format!("{}/{key:?} was not copied: {error}", self.bucket))
            }
            PRINTED_FAILURES_MAX => {
                self.progress.print_line(&format!("{}: more objects were not copied", self.bucket))
            }
            _ => {}
        }
        add(&self.reported_failures, 1);
    }
}

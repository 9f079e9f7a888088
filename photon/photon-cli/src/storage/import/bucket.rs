//! Imports one bucket from the source S3 service.

mod existing;

use std::{cell::Cell, fmt::Display};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use lightningstor_client::{Listed, ObjectRef, Pages, S3, S3Error, copy};

use super::{
    BucketRow, Import,
    keys::{Key, Keys},
    plan,
    route::Route,
    settings,
};
use crate::storage::progress::Progress;

/// Larger objects are copied with a multipart upload.
const SINGLE_PUT_BYTES_MAX: u64 = 64 << 20;
/// S3's limit for one request, which is the only way to keep most checksums.
const CHECKSUM_PUT_BYTES_MAX: u64 = 5 << 30;
/// Checksum headers, apart from CRC64NVME, which the destination computes by default.
const CHECKSUMS: [&str; 4] =
    ["x-amz-checksum-sha256", "x-amz-checksum-sha1", "x-amz-checksum-crc32c", "x-amz-checksum-crc32"];
const OBJECT_LOCK: &str = "object-lock";
const LOCK_ENABLED: &str = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
const KEY_CONCURRENCY: usize = 16;
/// Maximum number of failures, and of other remarks, to print per bucket. Further ones are only counted.
const PRINTED_FAILURES_MAX: u64 = 20;

/// The state and counters of one bucket's import.
struct BucketImport<'a> {
    /// The destination bucket.
    bucket: &'a str,
    route: &'a Route,
    options: &'a Import,
    from: &'a S3,
    to: &'a S3,
    progress: &'a Progress,
    has_versions: bool,
    has_locks: bool,
    copied: Cell<u64>,
    unchanged: Cell<u64>,
    failed: Cell<u64>,
    /// Objects that were copied without their tags.
    untagged: Cell<u64>,
    dropped_checksums: Cell<u64>,
    extra: Cell<u64>,
    deleted: Cell<u64>,
    remarks: Cell<u64>,
    reported_failures: Cell<u64>,
}

/// The position in the source's listing.
struct ListCursor<'a> {
    keys: Keys<'a>,
    /// The greatest destination key so far.
    greatest: String,
}

/// A destination key with its source versions, and its existing versions.
type CopyTask = (Key, Vec<Listed>);

/// Copies a bucket. Failures are printed as they occur, and the returned row shows whether the copy is
/// complete.
pub(super) async fn import(
    route: &Route,
    options: &Import,
    from: &S3,
    to: &S3,
    progress: &Progress,
) -> BucketRow {
    let bucket = route.destination.as_str();
    let bytes_before = progress.bytes();
    let mut state = BucketImport {
        bucket,
        route,
        options,
        from,
        to,
        progress,
        has_versions: false,
        has_locks: false,
        copied: Cell::new(0),
        unchanged: Cell::new(0),
        failed: Cell::new(0),
        untagged: Cell::new(0),
        dropped_checksums: Cell::new(0),
        extra: Cell::new(0),
        deleted: Cell::new(0),
        remarks: Cell::new(0),
        reported_failures: Cell::new(0),
    };
    let result = state.run().await;
    if let Err(error) = &result {
        progress.print_line(&format!("{bucket} is not complete: {error}"));
    }
    let BucketImport { copied, unchanged, failed, extra, deleted, .. } = &state;
    for (count, description) in [
        (&state.untagged, "objects lack their tags, because the access key may not read them"),
        (&state.dropped_checksums, "objects have another checksum than at the source"),
        (extra, "objects or versions are not at the source, and were kept"),
        (deleted, "objects were deleted"),
    ] {
        if count.get() > 0 {
            progress.print_line(&format!("{bucket}: {} {description}", count.get()));
        }
    }
    BucketRow {
        bucket: bucket.to_owned(),
        copied: copied.get(),
        unchanged: unchanged.get(),
        failed: failed.get(),
        copied_bytes: progress.bytes() - bytes_before,
        extra: extra.get(),
        deleted: deleted.get(),
        complete: result.is_ok() && failed.get() == 0,
    }
}

fn add(cell: &Cell<u64>, count: usize) {
    cell.set(cell.get() + count as u64);
}

fn object_ref<'a>(bucket: &'a str, entry: &'a Listed) -> ObjectRef<'a> {
    ObjectRef { bucket, key: &entry.key, version: entry.version.as_deref() }
}

impl<'a> BucketImport<'a> {
    async fn run(&mut self) -> Result<(), S3Error> {
        let versioning = match self.from.versioning(&self.route.source).await {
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
        let lock_configuration = self.enable_locks().await?;
        self.has_locks = lock_configuration.is_some();
        Box::pin(self.copy_keys()).await?;
        // Suspend versioning only after the copy, or each version would overwrite the previous one.
        if let Some(status) = versioning.filter(|status| status != "Enabled") {
            self.to.set_versioning(self.bucket, &status).await?;
        }
        // The source's settings do not describe a bucket that is stored under a prefix.
        if !self.route.prefix.is_empty() {
            return Ok(());
        }
        if let Some(document) = lock_configuration.filter(|_| self.failed.get() == 0) {
            self.to.set(self.bucket, OBJECT_LOCK, &document).await?;
        }
        settings::copy(self.route, self.from, self.to, self.progress).await
    }

    /// Enables Object Lock if the source has it, and returns the source's configuration. Its default
    /// retention must wait until all versions are copied, or it would lock those that have no retention.
    async fn enable_locks(&self) -> Result<Option<String>, S3Error> {
        let skip = |reason: &dyn Display| {
            self.progress.print_line(&format!("{}: object locks are not copied: {reason}", self.bucket));
            Ok(None)
        };
        let document = match self.from.setting(&self.route.source, OBJECT_LOCK).await {
            Ok(Some(document)) if document.contains(LOCK_ENABLED) => document,
            Ok(_) => return Ok(None),
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => return skip(&error),
        };
        if self.options.without_locks {
            return skip(&"--without-locks is set");
        }
        if self.to.setting(self.bucket, OBJECT_LOCK).await?.is_none() {
            let enabled = format!("<ObjectLockConfiguration>{LOCK_ENABLED}</ObjectLockConfiguration>");
            self.to.set_versioning(self.bucket, "Enabled").await?;
            self.to.set(self.bucket, OBJECT_LOCK, &enabled).await?;
        }
        Ok(Some(document))
    }

    async fn copy_keys(&self) -> Result<(), S3Error> {
        let keys =
            Keys::new(Pages::new(self.from, &self.route.source, &self.route.prefix, self.has_versions));
        let pages = stream::try_unfold(ListCursor { keys, greatest: String::new() }, |cursor| {
            self.next_tasks(cursor)
        });
        let tasks = pages.map_ok(|page| stream::iter(page).map(Ok::<_, S3Error>)).try_flatten();
        tasks.try_for_each_concurrent(KEY_CONCURRENCY, |task| self.copy_key(task)).await
    }

    /// Reads the next page of source keys and pairs each with its versions at the destination.
    async fn next_tasks(
        &self,
        mut cursor: ListCursor<'a>,
    ) -> Result<Option<(Vec<CopyTask>, ListCursor<'a>)>, S3Error> {
        let Some(keys) = cursor.keys.next().await? else {
            self.check_remaining(&cursor.greatest).await?;
            return Ok(None);
        };
        let rename = |key: Key| Some(Key { name: self.route.destination_key(&key.name)?.to_owned(), ..key });
        let keys: Vec<_> = keys.into_iter().filter_map(rename).collect();
        let mut existing = self.list_existing(&keys, &mut cursor).await?;
        let to_task = |key: Key| {
            let existing = existing.remove(&key.name).unwrap_or_default();
            (key, existing)
        };
        Ok(Some((keys.into_iter().map(to_task).collect(), cursor)))
    }

    /// Copies the missing versions of a key. A failure specific to this key is reported and skipped. An
    /// unavailable server aborts the bucket's import.
    async fn copy_key(&self, (mut key, mut existing): CopyTask) -> Result<(), S3Error> {
        for version in &mut key.versions {
            let at = object_ref(&self.route.source, version);
            let is_encrypted = plan::differs_only_by_etag(version, &existing)
                && self.from.head(at).await.is_ok_and(|(headers, _)| copy::md5(&headers).is_none());
            if is_encrypted {
                version.etag.clear();
            }
        }
        self.report_extra_versions(&key.versions, &existing);
        let lost = self.mark_lost(&mut existing).await?;
        if self.has_locks
            && let Err(error) = self.update_locks(&key.versions, &existing).await
        {
            self.check_both_reachable().await?;
            self.report_failure(&key.name, &format!("its lock cannot be updated: {error}"));
            add(&self.failed, 1);
        }
        let missing = plan::missing(&key.versions, &existing);
        add(&self.unchanged, key.versions.len() - missing.len());
        if let Some(current) = key.versions.last().filter(|current| missing.is_empty() && !current.is_marker)
        {
            self.update_tags(&key.name, current).await;
        }
        for (copied_count, version) in missing.iter().enumerate() {
            match self.copy_version(&key.name, version).await {
                Ok(()) => add(&self.copied, 1),
                Err(error) => {
                    if error.is_retryable() {
                        self.check_both_reachable().await?;
                    }
                    self.report_failure(&key.name, &error);
                    // Skip the newer versions too, since copying them would break the version order.
                    add(&self.failed, missing.len() - copied_count);
                    return Ok(());
                }
            }
        }
        self.delete_replaced(&lost, &key.versions).await;
        self.progress.set_message(format!(
            "{} copied, {} unchanged",
            self.copied.get(),
            self.unchanged.get()
        ));
        Ok(())
    }

    /// Copies the locks that were set or extended after their versions were copied.
    async fn update_locks(&self, source: &[Listed], existing: &[Listed]) -> Result<(), S3Error> {
        for (version, copy) in plan::copies(source, existing).filter(|(version, _)| !version.is_marker) {
            let lock = self.from.lock(object_ref(&self.route.source, version)).await?;
            self.to.extend_lock(object_ref(self.bucket, copy), lock).await?;
        }
        Ok(())
    }

    /// Copies the tags of an otherwise unchanged object, because tags can change without a new version.
    async fn update_tags(&self, key: &str, current: &Listed) {
        let at = ObjectRef::new(self.bucket, key);
        match self.to.copy_tags(at, self.from, object_ref(&self.route.source, current)).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => add(&self.untagged, 1),
            Err(error) if !error.is_unsupported() && !error.is_missing() => {
                self.report_failure(key, &error);
                add(&self.failed, 1);
            }
            _ => {}
        }
    }

    /// Checks that both servers respond, even if with a permanent error. If they do, a transient error was
    /// specific to one key, whose data is unreadable.
    async fn check_both_reachable(&self) -> Result<(), S3Error> {
        for (side, bucket) in [(self.from, self.route.source.as_str()), (self.to, self.bucket)] {
            match side.versioning(bucket).await {
                Err(error) if error.is_retryable() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    async fn copy_version(&self, key: &str, entry: &Listed) -> Result<(), S3Error> {
        let at = ObjectRef::new(self.bucket, key);
        if entry.is_marker {
            return self.to.delete(at).await;
        }
        let source = (self.from, object_ref(&self.route.source, entry));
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
        if self.has_locks {
            origin_headers.extend(self.from.lock(source.1).await?.headers());
        }
        let (head, _) = self.from.head(source.1).await?;
        let checksum = CHECKSUMS.into_iter().find_map(|name| Some((name, head.get(name)?)));
        let bytes_max = if checksum.is_some() { CHECKSUM_PUT_BYTES_MAX } else { SINGLE_PUT_BYTES_MAX };
        let is_single_put = entry.bytes <= bytes_max && !entry.etag.contains('-');
        if let Some((name, value)) = checksum {
            // A composite checksum ends in its part count.
            if is_single_put && !value.as_bytes().contains(&b'-') {
                origin_headers.insert(name, value.clone());
            } else {
                add(&self.dropped_checksums, 1);
                self.report(key, &format!("is a multipart object, and gets CRC64NVME in place of {name}"));
            }
        }
        if is_single_put {
            return copy::whole(&source, self.to, at, &origin_headers, &meter).await;
        }
        let has_all_tags = copy::by_parts(&source, self.to, at, &origin_headers, &meter).await?;
        add(&self.untagged, usize::from(!has_all_tags));
        Ok(())
    }

    fn report(&self, key: &str, message: &str) {
        if self.remarks.get() < PRINTED_FAILURES_MAX {
            self.progress.print_line(&format!("{}/{key:?} {message}", self.bucket));
        }
        add(&self.remarks, 1);
    }

    fn report_failure(&self, key: &str, error: &dyn Display) {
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

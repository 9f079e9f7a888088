//! One bucket on its way from one S3 to the other.

use std::{cell::Cell, collections::HashMap};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use lightningstor_client::{At, Listed, Pages, S3, S3Error, copy};

use super::{
    BucketRow,
    keys::{Key, Keys},
    plan, settings,
};
use crate::storage::progress::Progress;

/// Larger objects are copied with a multipart upload.
const WHOLE_BYTES_MAX: u64 = 64 << 20;
const KEYS_AT_ONCE: usize = 16;
/// So many failures are told, and the others counted.
const TOLD_MAX: u64 = 20;

/// A bucket that is being copied.
struct Copying<'a> {
    bucket: &'a str,
    from: &'a S3,
    to: &'a S3,
    progress: &'a Progress,
    has_versions: bool,
    copied: Cell<u64>,
    unchanged: Cell<u64>,
    failed: Cell<u64>,
    /// Objects that are there without their tags.
    untagged: Cell<u64>,
    told: Cell<u64>,
}

/// How far the source's list was read.
struct Reading<'a> {
    keys: Keys<'a>,
    /// The last key so far.
    last: String,
}

/// A key, and what is there of it already.
type Work = (Key, Vec<Listed>);

/// Copies a bucket. What goes wrong is told, and the row says whether everything is there.
pub(super) async fn import(bucket: &str, from: &S3, to: &S3, progress: &Progress) -> BucketRow {
    let bytes = progress.bytes();
    let mut copying = Copying {
        bucket,
        from,
        to,
        progress,
        has_versions: false,
        copied: Cell::new(0),
        unchanged: Cell::new(0),
        failed: Cell::new(0),
        untagged: Cell::new(0),
        told: Cell::new(0),
    };
    let done = copying.run().await;
    if let Err(error) = &done {
        progress.tell(&format!("{bucket} is not complete: {error}"));
    }
    let Copying { copied, unchanged, failed, untagged, .. } = copying;
    if untagged.get() > 0 {
        let words = "objects, because the access key may not read them";
        progress.tell(&format!("{bucket}: could not copy the tags of {} {words}", untagged.get()));
    }
    BucketRow {
        bucket: bucket.to_owned(),
        copied: copied.get(),
        unchanged: unchanged.get(),
        failed: failed.get(),
        copied_bytes: progress.bytes() - bytes,
        complete: done.is_ok() && failed.get() == 0,
    }
}

fn add(cell: &Cell<u64>, count: usize) {
    cell.set(cell.get() + count as u64);
}

impl<'a> Copying<'a> {
    async fn run(&mut self) -> Result<(), S3Error> {
        let versioning = match self.from.versioning(self.bucket).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => {
                let words =
                    "copying only current versions, because the access key cannot read the versioning status";
                self.progress.tell(&format!("{}: {words}: {error}", self.bucket));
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
        // Only now: without versions, one would have replaced the other.
        if let Some(status) = versioning.filter(|status| status != "Enabled") {
            self.to.set_versioning(self.bucket, &status).await?;
        }
        settings::copy(self.bucket, self.from, self.to, self.progress).await
    }

    async fn copy_keys(&self) -> Result<(), S3Error> {
        let keys = Keys::new(Pages::new(self.from, self.bucket, "", self.has_versions));
        let pages = stream::try_unfold(Reading { keys, last: String::new() }, |reading| self.read(reading));
        let work = pages.map_ok(|page| stream::iter(page).map(Ok::<_, S3Error>)).try_flatten();
        work.try_for_each_concurrent(KEYS_AT_ONCE, |work| self.copy_key(work)).await
    }

    /// The next keys of the source, with what is there of them.
    async fn read(&self, mut reading: Reading<'a>) -> Result<Option<(Vec<Work>, Reading<'a>)>, S3Error> {
        let Some(keys) = reading.keys.next().await? else { return Ok(None) };
        let mut there = self.find(&keys, &reading.last).await?;
        if let Some(key) = keys.last() {
            reading.last.clone_from(&key.name);
        }
        let work = |key: Key| {
            let there = there.remove(&key.name).unwrap_or_default();
            (key, there)
        };
        Ok(Some((keys.into_iter().map(work).collect(), reading)))
    }

    /// What the own cloud has of some keys, all of which are behind `last`.
    async fn find(&self, keys: &[Key], last: &str) -> Result<HashMap<String, Vec<Listed>>, S3Error> {
        let names = || keys.iter().map(|key| key.name.as_str());
        let mut there = HashMap::new();
        let Some((from, to)) = names().min().zip(names().max()) else { return Ok(there) };
        // A source that lists its keys in another order costs time, but nothing is missed.
        let behind = if last < from { last } else { "" };
        let mut listed =
            Keys::in_order(Pages::new(self.to, self.bucket, "", self.has_versions).behind(behind));
        while let Some(page) = listed.next().await? {
            let is_enough = page.last().is_some_and(|key| key.name.as_str() >= to);
            there.extend(page.into_iter().map(|key| (key.name, key.versions)));
            if is_enough {
                break;
            }
        }
        Ok(there)
    }

    /// Copies what is missing of a key. A failure that is the key's own is told and passed over. One of a server ends the whole.
    async fn copy_key(&self, (mut key, there): Work) -> Result<(), S3Error> {
        for version in &mut key.versions {
            let at = At { version: version.version.as_deref(), ..At::new(self.bucket, &key.name) };
            let is_sealed = plan::is_doubtful(version, &there)
                && self.from.head(at).await.is_ok_and(|(headers, _)| copy::md5(&headers).is_none());
            if is_sealed {
                version.etag.clear();
            }
        }
        let missing = plan::missing(&key.versions, &there);
        add(&self.unchanged, key.versions.len() - missing.len());
        if let Some(current) = key.versions.last().filter(|current| missing.is_empty() && !current.is_marker)
        {
            self.update_tags(current).await;
        }
        for (done, version) in missing.iter().enumerate() {
            match self.copy_version(version).await {
                Ok(()) => add(&self.copied, 1),
                Err(error) => {
                    if error.is_passing() {
                        self.are_there().await?;
                    }
                    self.tell(&key.name, &error);
                    // The versions behind it would take its place.
                    add(&self.failed, missing.len() - done);
                    break;
                }
            }
        }
        self.progress.note(format!("{} copied, {} unchanged", self.copied.get(), self.unchanged.get()));
        Ok(())
    }

    /// Tags change without a new version.
    async fn update_tags(&self, current: &Listed) {
        let at = At::new(self.bucket, &current.key);
        match self.to.copy_tags(at, self.from, At { version: current.version.as_deref(), ..at }).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => add(&self.untagged, 1),
            Err(error) if !error.is_unknown() && !error.is_missing() => {
                self.tell(&current.key, &error);
                add(&self.failed, 1);
            }
            _ => {}
        }
    }

    /// Whether both sides answer, whatever they say. Then what does not pass is about one key: its data cannot be read.
    async fn are_there(&self) -> Result<(), S3Error> {
        for side in [self.from, self.to] {
            match side.versioning(self.bucket).await {
                Err(error) if error.is_passing() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    async fn copy_version(&self, listed: &Listed) -> Result<(), S3Error> {
        let at = At::new(self.bucket, &listed.key);
        if listed.is_marker {
            return self.to.delete(at).await;
        }
        let source = (self.from, At { version: listed.version.as_deref(), ..at });
        let (mut origin, meter) = (HeaderMap::new(), self.progress.meter());
        for (name, value) in
            [(copy::SOURCE_MODIFIED, Some(&listed.modified)), (copy::SOURCE_VERSION, listed.version.as_ref())]
        {
            if let Some(value) = value.filter(|value| !value.is_empty()).and_then(|value| value.parse().ok())
            {
                origin.insert(name, value);
            }
        }
        if listed.bytes <= WHOLE_BYTES_MAX && !listed.etag.contains('-') {
            return copy::whole(&source, self.to, at, &origin, &meter).await;
        }
        let has_all_tags = copy::by_parts(&source, self.to, at, &origin, &meter).await?;
        add(&self.untagged, usize::from(!has_all_tags));
        Ok(())
    }

    fn tell(&self, key: &str, error: &S3Error) {
        match self.told.get() {
            0..TOLD_MAX => self.progress.tell(&format!("{}/{key:?} was not copied: {error}", self.bucket)),
            TOLD_MAX => self.progress.tell(&format!("{}: more objects were not copied", self.bucket)),
            _ => {}
        }
        add(&self.told, 1);
    }
}

//! Separates images and backups from a bucket that predates the system project.

use std::sync::Arc;

use futures::future::try_join_all;
use lightningstor_policy::{Context, Decision, Principal, Request};
use metadata_store::{MetadataStore as _, Scan, StoreError};
use uuid::Uuid;

use super::layout::{image_created_unix_ms, is_system_object};
use crate::{
    background::replication,
    catalog::Bucket,
    metadata::{
        ServiceStore,
        head::Details,
        keys,
        records::{BucketRecord, Owner},
    },
    objects::{Condition, ObjectError, Objects},
    rules::acl,
};

const CONCURRENT_MOVES: usize = 64;

/// Whether the bucket of another project lets PlasmaVMC's key store images.
pub(super) fn accepts_uploads(bucket: &Bucket, owner: &Owner, access_key: &str) -> bool {
    let request = Request {
        principal: Principal::AccessKey { account: &owner.account.0, name: access_key },
        action: "s3:PutObject",
        bucket: &bucket.name,
        key: Some(&format!("{}/disk", Uuid::now_v7())),
        context: &Context::default(),
    };
    bucket.policy.as_ref().is_some_and(|policy| policy.decide(&request) == Decision::Allow)
        || bucket.record.acl.as_ref().is_some_and(|acl| acl.allows(Some(owner.grantees()), acl::WRITE, false))
}

/// Whether a bucket shows no trace of a user, and was created during an image import.
pub(super) async fn was_created_by_plasmavmc(
    objects: &Objects,
    bucket: &BucketRecord,
) -> Result<bool, StoreError> {
    let unconfigured = BucketRecord {
        id: bucket.id,
        project: bucket.project.clone(),
        account: bucket.account.clone(),
        created_unix_ms: bucket.created_unix_ms,
        has_request_limit: bucket.has_request_limit,
        // Operators set these to protect the images.
        encrypts: bucket.encrypts,
        replication: bucket.replication,
        ..BucketRecord::default()
    };
    if *bucket != unconfigured {
        return Ok(false);
    }
    let mut has_older_image = false;
    for (prefix, has_ids) in [(keys::objects(bucket.id), false), (keys::uploads(bucket.id), true)] {
        let mut pages = KeyPages::new(prefix);
        while let Some(page) = pages.next(&objects.store).await? {
            for path in page {
                let key = if has_ids { keys::key_of_version(&path) } else { path };
                if !is_system_object(&key) {
                    return Ok(false);
                }
                has_older_image |= image_created_unix_ms(&key)
                    .is_some_and(|created_ms| created_ms <= bucket.created_unix_ms);
            }
        }
    }
    Ok(has_older_image)
}

/// Moves images and backups from the tenant's bucket `name` to `target`, then lets `target` serve requests.
///
/// The source rejects new system objects, so one pass finds them all. It is safe to repeat, even
/// concurrently.
pub(super) async fn move_objects(objects: &Objects, name: &str, target: &Bucket) -> Result<(), ObjectError> {
    let source = objects.catalog.fetch_bucket(name).await?;
    let mut encrypts = false;
    if let Some(mut source) = source.filter(|source| Some(source.record.id) == target.record.moving_from) {
        encrypts = source.record.encrypts;
        // A replica keeps the moved objects, and the target continues their replication.
        let replication = Arc::make_mut(&mut source.record).replication.take();
        let mut pages = KeyPages::new(keys::objects(source.record.id));
        while let Some(mut page) = pages.next(&objects.store).await? {
            page.retain(|key| is_system_object(key));
            for batch in page.chunks(CONCURRENT_MOVES) {
                try_join_all(batch.iter().map(|key| move_object(objects, &source, target, key))).await?;
            }
        }
        objects.abort_if(&source, |upload| is_system_object(&upload.key)).await?;
        if let Some(id) = replication
            && let Some((_, record)) = replication::load(&objects.store, id).await?
        {
            replication::start(objects, &objects.reload_bucket(target).await?, record.target).await?;
        }
    }
    let finish = |record: &mut BucketRecord| {
        record.moving_from = None;
        record.encrypts |= encrypts;
    };
    objects.configure(target, finish).await
}

/// Shares the object's data with a new head, and only then deletes the old head.
async fn move_object(
    objects: &Objects,
    source: &Bucket,
    target: &Bucket,
    key: &str,
) -> Result<(), ObjectError> {
    let head = match objects.head(source, key).await {
        Err(ObjectError::NoObject) => return Ok(()),
        result => result?,
    };
    let version = head.summary.version();
    let details = Details { headers: head.details.headers, ..Details::default() };
    match objects.share((source, key, &head.summary), target, key, &details, &Condition::Absent).await {
        Ok(Some(_)) | Err(ObjectError::PreconditionFailed) => {}
        // Another process has moved it.
        Ok(None) => return Ok(()),
        Err(error) => return Err(error),
    }
    match objects.delete_version(source, key, version, false, &Condition::None).await {
        Err(ObjectError::Locked) => {
            tracing::warn!(
                bucket = source.name,
                key,
                "a locked copy of a system object stays in this bucket"
            );
            Ok(())
        }
        result => result.map(drop),
    }
}

/// Lists the keys under a prefix. It holds no revision, which could expire during a long move.
struct KeyPages(Scan);

impl KeyPages {
    fn new(prefix: String) -> Self {
        Self(Scan { value_bytes_max: Some(0), ..Scan::under(prefix) })
    }

    async fn next(&mut self, store: &ServiceStore) -> Result<Option<Vec<String>>, StoreError> {
        let mut page = store.page(&self.0, None).await?;
        while page.records.is_empty() && page.next.is_some() {
            page = store.page(&self.0, page.next.as_ref()).await?;
        }
        let Some(last) = page.records.last() else { return Ok(None) };
        self.0.from = format!("{}\0", last.key).into();
        Ok(Some(page.records.iter().map(|record| record.key[self.0.prefix.len()..].to_owned()).collect()))
    }
}

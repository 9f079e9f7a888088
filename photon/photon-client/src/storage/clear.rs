//! Bulk deletion of all objects under a prefix, or all versions in a bucket.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{ObjectRef, Pages, S3, S3Error};

const DELETE_CONCURRENCY: usize = 32;

/// The versions that are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versions {
    /// The newest version of each object.
    Current,
    /// All versions and delete markers.
    All,
    /// All versions, including those under a legal hold or governance-mode retention.
    AllBypassingLocks,
}

/// Deletes the selected versions of all objects under `prefix`, and returns their count. On failure, some may
/// already be deleted.
pub async fn clear(s3: &S3, bucket: &str, prefix: &str, versions: Versions) -> Result<usize, S3Error> {
    let mut pages = Pages::new(s3, bucket, prefix, versions != Versions::Current);
    let mut count = 0;
    while let Some(page) = pages.next().await? {
        count += page.len();
        let targets = page.iter().map(|entry| ObjectRef {
            version: entry.version.as_deref(),
            ..ObjectRef::new(bucket, &entry.key)
        });
        // Delete individually, because not every key can be represented in a batch request.
        let deletes = stream::iter(targets.map(|target| async move {
            match versions {
                Versions::AllBypassingLocks => s3.delete_bypassing_locks(target).await,
                Versions::Current | Versions::All => s3.delete(target).await,
            }
        }));
        deletes.buffer_unordered(DELETE_CONCURRENCY).try_collect::<()>().await?;
    }
    Ok(count)
}

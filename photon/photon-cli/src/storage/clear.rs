//! Deletes much: all objects below a name, or all versions of a bucket.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{At, Pages, S3, S3Error};

const DELETES_AT_ONCE: usize = 32;

/// The versions that are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Versions {
    Current,
    All,
    /// Also those under a legal hold or a retention in governance mode.
    AllBypassingLocks,
}

/// Deletes what has a key that begins with `prefix`; with the versions, so that nothing is left of it. Tells how many there were.
///
/// # Errors
/// Any; some may be deleted then.
pub(super) async fn clear(s3: &S3, bucket: &str, prefix: &str, versions: Versions) -> Result<usize, S3Error> {
    let (mut pages, mut count) = (Pages::new(s3, bucket, prefix, versions != Versions::Current), 0);
    while let Some(page) = pages.next().await? {
        count += page.len();
        let at = page
            .iter()
            .map(|listed| At { version: listed.version.as_deref(), ..At::new(bucket, &listed.key) });
        // One by one, because the list of a single request could not have every key.
        let deletes = stream::iter(at.map(|at| async move {
            match versions {
                Versions::AllBypassingLocks => s3.delete_bypassing_locks(at).await,
                Versions::Current | Versions::All => s3.delete(at).await,
            }
        }));
        deletes.buffer_unordered(DELETES_AT_ONCE).try_collect::<()>().await?;
    }
    Ok(count)
}

//! Deletes unreferenced chunks. Locks prevent pruning during a backup, even one written by another cloud.
//!
//! Each side stores its lock first and then lists the other's, so at least one of them sees the other.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::time::{sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use super::{Repository, chunks::short_digest, repository::CONCURRENCY};

const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// A lock is assumed to have been left by a crash if its time differs by this much from that of a new lock.
/// Both times are the target's, so the clocks of nodes do not matter.
const EXPIRY: Duration = Duration::from_secs(600);

/// The kind of a lock. Locks of the same kind do not exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    Backup,
    Prune,
}

impl Repository {
    /// Runs `work` under a lock on an instance's chunks. Returns `None` if a lock of the other kind is held.
    pub(crate) async fn with_lock<T>(
        &self,
        instance: Uuid,
        lock: Lock,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<Option<T>, Status> {
        let (own_kind, other_kind) =
            if lock == Lock::Backup { ("backup", "prune") } else { ("prune", "backup") };
        let new_key = || format!("locks/{instance}/{own_kind}/{}", Uuid::now_v7());
        let other_prefix = format!("locks/{instance}/{other_kind}/");
        let first_key = new_key();
        let mut key = first_key.clone();
        self.put(&key, Bytes::new()).await?;
        let exclusive = async {
            let prefix = format!("locks/{instance}/");
            let parse = |name: &str, modified: &str| {
                Some((format!("{prefix}{name}"), OffsetDateTime::parse(modified, &Rfc3339).ok()))
            };
            let locks = self.list_with_times(&prefix, parse).await?;
            let now = locks.iter().find(|(key, _)| *key == first_key).and_then(|(_, time)| *time);
            for (key, written_at) in locks {
                if !key.starts_with(&other_prefix) {
                    continue;
                }
                if now.zip(written_at).is_none_or(|(now, time)| (now - time).unsigned_abs() < EXPIRY) {
                    return Ok(None);
                }
                self.delete(&key).await?;
            }
            work.await.map(Some)
        };
        let renewal = async {
            loop {
                sleep(RENEW_INTERVAL).await;
                let next = new_key();
                let renew = async {
                    self.put(&next, Bytes::new()).await?;
                    self.delete(&key).await
                };
                timeout(RENEW_INTERVAL, renew)
                    .await
                    .map_err(|_elapsed| Status::unavailable("the backup target does not answer"))??;
                key = next;
            }
        };
        let result = tokio::select! {
            result = exclusive => result,
            failure = renewal => failure,
        };
        // If this fails, the lock expires.
        drop(self.delete(&key).await);
        result
    }

    /// Deletes an instance's unused chunks. Skipped during a backup, which prunes when it finishes. If any
    /// manifest or index page cannot be read, nothing is deleted.
    pub(crate) async fn prune(&self, project: &str, instance: Uuid) -> Result<(), Status> {
        let sweep = async {
            let mut pages = BTreeSet::new();
            let mut used = BTreeSet::new();
            for manifest in self.manifests(&format!("{project}/{instance}/")).await? {
                for disk in manifest.disks {
                    used.extend(disk.tpm_state.as_deref().and_then(short_digest));
                    pages.extend(disk.pages);
                }
            }
            for page in pages {
                let chunks = self.page(instance, &page).await?;
                used.extend(chunks.iter().filter_map(|(_, digest)| short_digest(digest)));
                used.extend(short_digest(&page));
            }
            let prefix = format!("chunks/{instance}/");
            let unused = self
                .list(&prefix, |name| {
                    (!used.contains(&short_digest(name)?)).then(|| format!("{prefix}{name}"))
                })
                .await?;
            stream::iter(unused)
                .map(|key| async move { self.delete(&key).await })
                .buffer_unordered(CONCURRENCY)
                .try_collect::<()>()
                .await?;
            self.record_usage(project, instance, used.len()).await
        };
        self.with_lock(instance, Lock::Prune, Box::pin(sweep)).await.map(drop)
    }
}

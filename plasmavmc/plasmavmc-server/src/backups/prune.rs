//! Deletes chunks that no backup names, and keeps that apart from backups that are being written, also by other clouds.
//!
//! Each side stores its lock first and then lists the other's, so at least one of them sees the other.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_records::unix_ms;
use tokio::time::{sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use super::{Repository, chunks::short, repository::CONCURRENCY};
use crate::metadata::keys;

const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// A lock that is so old was left by a crash.
const EXPIRY_S: u64 = 600;

/// What a lock is for. Any number of one kind can be held at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    Backup,
    Prune,
}

impl Repository {
    /// Does work under a lock on an instance's chunks; `None`: one of the other kind is held.
    pub(crate) async fn locked<T>(
        &self,
        instance: Uuid,
        lock: Lock,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<Option<T>, Status> {
        let (own, other) = if lock == Lock::Backup { ("backup", "prune") } else { ("prune", "backup") };
        let (new_key, others) =
            (|| format!("locks/{instance}/{own}/{}", Uuid::now_v7()), format!("locks/{instance}/{other}/"));
        let mut key = new_key();
        self.put(&key, Bytes::new()).await?;
        let exclusive = async {
            for id in self.list(&others, keys::id_of).await? {
                if id.get_timestamp().is_some_and(|made| made.to_unix().0 + EXPIRY_S > unix_ms() / 1_000) {
                    return Ok(None);
                }
                self.delete(&format!("{others}{id}")).await?;
            }
            work.await.map(Some)
        };
        let renewal = async {
            loop {
                sleep(RENEW_INTERVAL).await;
                let next = new_key();
                let renewed = async {
                    self.put(&next, Bytes::new()).await?;
                    self.delete(&key).await
                };
                timeout(RENEW_INTERVAL, renewed)
                    .await
                    .map_err(|_elapsed| Status::unavailable("the backup target does not answer"))??;
                key = next;
            }
        };
        let done = tokio::select! {
            done = exclusive => done,
            failed = renewal => failed,
        };
        // Otherwise it expires.
        drop(self.delete(&key).await);
        done
    }

    /// Deletes the unused chunks of an instance. While a backup is being written, that is left to its end. If any manifest or index cannot be read,
    /// nothing is deleted.
    pub(crate) async fn prune(&self, project: &str, instance: Uuid) -> Result<(), Status> {
        let sweep = async {
            let (mut pages, mut used) = (BTreeSet::new(), BTreeSet::new());
            for manifest in self.manifests(&format!("{project}/{instance}/")).await? {
                for disk in manifest.disks {
                    used.extend(disk.tpm_state.as_deref().and_then(short));
                    pages.extend(disk.pages);
                }
            }
            for page in pages {
                used.extend(
                    self.page(instance, &page)
                        .await?
                        .iter()
                        .filter_map(|(_, digest)| short(digest))
                        .chain(short(&page)),
                );
            }
            let folder = format!("chunks/{instance}/");
            let unused = self
                .list(&folder, |name| (!used.contains(&short(name)?)).then(|| format!("{folder}{name}")))
                .await?;
            stream::iter(unused)
                .map(|key| async move { self.delete(&key).await })
                .buffer_unordered(CONCURRENCY)
                .try_collect::<()>()
                .await?;
            self.record_usage(project, instance, used.len()).await
        };
        self.locked(instance, Lock::Prune, Box::pin(sweep)).await.map(drop)
    }
}

//! The objects of one backup target, and its manifests.

use std::io;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{ObjectRef, Pages, S3, S3Error, with_retries};
use photon_runtime::errors::chain;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{FORMAT, Manifest};
use crate::{metadata::keys, spec::quoted};

/// Far more than a chunk needs, and enough for the manifest of 16 disks of 64 TiB each.
const OBJECT_BYTES_MAX: u64 = 80 << 20;
/// The maximum number of S3 requests in flight.
pub(super) const CONCURRENCY: usize = 8;

#[derive(Debug)]
pub(crate) struct Repository {
    pub(super) s3: S3,
    pub(super) bucket: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
}

fn to_status(error: S3Error) -> Status {
    let code = if error.status().is_none() || error.is_retryable() {
        Code::Unavailable
    } else {
        Code::FailedPrecondition
    };
    Status::new(
        if error.is_missing() { Code::NotFound } else { code },
        format!("the backup target has failed: {}", chain(&error)),
    )
}

impl Repository {
    pub(super) async fn put(&self, key: &str, data: Bytes) -> Result<(), Status> {
        let key = format!("{}{key}", self.prefix);
        let put = || {
            let body = stream::iter((!data.is_empty()).then(|| Ok(data.clone()))).boxed();
            self.s3.put(ObjectRef::new(&self.bucket, &key), Default::default(), data.len() as u64, body)
        };
        with_retries(put).await.map_err(to_status)
    }

    pub(super) async fn get(&self, key: &str) -> Result<Vec<u8>, Status> {
        let key = format!("{}{key}", self.prefix);
        let get = || async {
            let object = self.s3.open(ObjectRef::new(&self.bucket, &key), None, None).await?;
            if object.bytes > OBJECT_BYTES_MAX {
                return Err(S3Error::Strange(format!("{key} is too large")));
            }
            Ok(object.data.try_collect::<Vec<_>>().await.map_err(S3Error::Broken)?.concat())
        };
        with_retries(get).await.map_err(to_status)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Status> {
        self.s3
            .delete(ObjectRef::new(&self.bucket, &format!("{}{key}", self.prefix)))
            .await
            .map_err(to_status)
    }

    /// Lists the keys under `dir` and filter-maps them with `parse`, which receives each key relative to
    /// `dir`.
    pub(super) async fn list<T>(
        &self,
        dir: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, Status> {
        self.list_with_times(dir, move |key, _modified| parse(key)).await
    }

    /// Like [`Self::list`], but `parse` also receives the modification time, by the target's clock.
    pub(super) async fn list_with_times<T>(
        &self,
        dir: &str,
        parse: impl Fn(&str, &str) -> Option<T>,
    ) -> Result<Vec<T>, Status> {
        let dir = format!("{}{dir}", self.prefix);
        let mut items = Vec::new();
        let mut pages = Pages::new(&self.s3, &self.bucket, &dir, false);
        while let Some(page) = pages.next().await.map_err(to_status)? {
            items.extend(
                page.iter().filter_map(|object| parse(object.key.strip_prefix(&dir)?, &object.modified)),
            );
        }
        Ok(items)
    }

    /// The keys of all manifests, or of those below `<project>/` or `<project>/<instance>/`.
    pub(crate) async fn manifest_keys(&self, scope: &str) -> Result<Vec<String>, Status> {
        let dir = format!("manifests/{scope}");
        self.list(&dir, |rest| keys::id_of(rest).map(|_id| format!("{dir}{rest}"))).await
    }

    pub(crate) async fn manifest(&self, key: &str) -> Result<Manifest, Status> {
        let manifest = serde_json::from_slice::<Manifest>(&self.get(key).await?).ok();
        manifest.filter(|manifest| manifest.format == FORMAT && manifest.key() == key).ok_or_else(|| {
            Status::data_loss(format!("{key} at the backup target is damaged, or of a newer release"))
        })
    }

    /// The manifests in a scope, oldest first.
    pub(crate) async fn manifests(&self, scope: &str) -> Result<Vec<Manifest>, Status> {
        let mut reads = stream::iter(self.manifest_keys(scope).await?)
            .map(|key| async move { self.manifest(&key).await })
            .buffer_unordered(CONCURRENCY);
        let mut manifests = Vec::new();
        while let Some(manifest) = reads.next().await {
            match manifest {
                Err(status) if status.code() == Code::NotFound => {}
                manifest => manifests.push(manifest?),
            }
        }
        manifests.sort_by_key(|manifest| manifest.id);
        Ok(manifests)
    }

    /// Returns the sequence number and ID of the latest backup in an instance's scope. Skips damaged
    /// manifests, which must not prevent a new backup.
    pub(crate) async fn latest(&self, scope: &str) -> Result<(u64, Uuid), Status> {
        let mut reads = stream::iter(self.manifest_keys(scope).await?)
            .map(|key| async move { self.manifest(&key).await })
            .buffer_unordered(CONCURRENCY);
        let mut latest = (0, Uuid::nil());
        while let Some(manifest) = reads.next().await {
            match manifest {
                Ok(manifest) => latest = latest.max((manifest.sequence, manifest.id)),
                Err(status) if matches!(status.code(), Code::NotFound | Code::DataLoss) => {}
                Err(status) => return Err(status),
            }
        }
        Ok(latest)
    }

    /// The manifest with this id in a scope.
    pub(crate) async fn find(&self, scope: &str, id: &str) -> Result<Manifest, Status> {
        let all_keys = self.manifest_keys(scope).await?;
        let key = all_keys.into_iter().find(|key| keys::id_of(key) == id.parse().ok());
        let not_found = || Status::not_found(format!("there is no backup {} at this target", quoted(id)));
        let key = key.ok_or_else(not_found)?;
        self.manifest(&key).await
    }

    /// Completes a backup whose chunks are stored.
    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> Result<(), Status> {
        self.put(&manifest.key(), serde_json::to_vec(manifest).map_err(io::Error::from)?.into()).await
    }

    pub(super) async fn create_bucket(&self) -> Result<(), Status> {
        self.s3.create_bucket(&self.bucket).await.map_err(to_status)
    }
}

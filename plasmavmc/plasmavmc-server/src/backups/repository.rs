//! The objects of one backup target, and its manifests.

use std::io;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{At, Pages, S3, S3Error, patiently};
use photon_runtime::errors::chain;
use tonic::{Code, Status};

use super::{FORMAT, Manifest};
use crate::{metadata::keys, spec::quoted};

/// No chunk is nearly as large, and no manifest of 16 disks with 64 TiB each is larger.
const OBJECT_BYTES_MAX: u64 = 80 << 20;
/// Requests that are under way at once.
pub(super) const CONCURRENCY: usize = 8;

#[derive(Debug)]
pub(crate) struct Repository {
    pub(super) s3: S3,
    pub(super) bucket: String,
    /// Empty, or with a slash at its end.
    pub(super) prefix: String,
}

fn failure(error: S3Error) -> Status {
    let code = if error.status().is_none() || error.is_passing() {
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
            let pieces = stream::iter((!data.is_empty()).then(|| Ok(data.clone()))).boxed();
            self.s3.put(At::new(&self.bucket, &key), Default::default(), data.len() as u64, pieces)
        };
        patiently(put).await.map_err(failure)
    }

    pub(super) async fn get(&self, key: &str) -> Result<Vec<u8>, Status> {
        let key = format!("{}{key}", self.prefix);
        let get = || async {
            let found = self.s3.open(At::new(&self.bucket, &key), None, None).await?;
            if found.bytes > OBJECT_BYTES_MAX {
                return Err(S3Error::Strange(format!("{key} is too large")));
            }
            Ok(found.data.try_collect::<Vec<_>>().await.map_err(S3Error::Broken)?.concat())
        };
        patiently(get).await.map_err(failure)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Status> {
        self.s3.delete(At::new(&self.bucket, &format!("{}{key}", self.prefix))).await.map_err(failure)
    }

    /// What `keep` makes of each key in a folder. It gets the part behind the folder.
    pub(super) async fn list<T>(
        &self,
        folder: &str,
        keep: impl Fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, Status> {
        let (folder, mut kept) = (format!("{}{folder}", self.prefix), Vec::new());
        let mut pages = Pages::new(&self.s3, &self.bucket, &folder, false);
        while let Some(page) = pages.next().await.map_err(failure)? {
            kept.extend(page.iter().filter_map(|listed| keep(listed.key.strip_prefix(&folder)?)));
        }
        Ok(kept)
    }

    /// The keys of all manifests, or of those below `<project>/` or `<project>/<instance>/`.
    pub(crate) async fn manifest_keys(&self, scope: &str) -> Result<Vec<String>, Status> {
        let folder = format!("manifests/{scope}");
        self.list(&folder, |rest| keys::id_of(rest).map(|_id| format!("{folder}{rest}"))).await
    }

    pub(crate) async fn manifest(&self, key: &str) -> Result<Manifest, Status> {
        let manifest = serde_json::from_slice::<Manifest>(&self.get(key).await?).ok();
        manifest.filter(|manifest| manifest.format == FORMAT && manifest.key() == key).ok_or_else(|| {
            Status::data_loss(format!("{key} at the backup target is damaged, or of a newer release"))
        })
    }

    /// The manifests in a scope, oldest first.
    pub(crate) async fn manifests(&self, scope: &str) -> Result<Vec<Manifest>, Status> {
        let mut read = stream::iter(self.manifest_keys(scope).await?)
            .map(|key| async move { self.manifest(&key).await })
            .buffer_unordered(CONCURRENCY);
        let mut all = Vec::new();
        while let Some(manifest) = read.next().await {
            match manifest {
                Err(deleted) if deleted.code() == Code::NotFound => {}
                manifest => all.push(manifest?),
            }
        }
        all.sort_by_key(|manifest| manifest.id);
        Ok(all)
    }

    /// The manifest with this id in a scope.
    pub(crate) async fn find(&self, scope: &str, id: &str) -> Result<Manifest, Status> {
        let key =
            self.manifest_keys(scope).await?.into_iter().find(|key| keys::id_of(key) == id.parse().ok());
        self.manifest(
            &key.ok_or_else(|| {
                Status::not_found(format!("there is no backup {} at this target", quoted(id)))
            })?,
        )
        .await
    }

    /// Completes a backup whose chunks are stored.
    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> Result<(), Status> {
        self.put(&manifest.key(), serde_json::to_vec(manifest).map_err(io::Error::from)?.into()).await
    }

    pub(super) async fn create_bucket(&self) -> Result<(), Status> {
        self.s3.create_bucket(&self.bucket).await.map_err(failure)
    }
}

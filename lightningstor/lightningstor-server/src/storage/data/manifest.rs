//! Manifests: an object's name and head, stored beside its data, so that it can be recovered when the
//! metadata is older than the disks.
//!
//! A manifest is an extra block under the object's newest data ID, so it is repaired, moved and deleted with
//! that data.
//!
//! Before a restore removes the record of a version, that version gets a *detached* manifest, under a data ID
//! of its own. This covers what ordinary manifests lack: small objects, copies, and locks that were set
//! later. No record refers to the ID, so it is an orphan.

use bytes::Bytes;
use lightningstor_extents::DataId;
use photon_runtime::errors::chain;
use prost::Message;
use ring::digest::{SHA256, digest};
use uuid::Builder;

use super::DataStore;
use crate::{
    catalog::Bucket,
    metadata::head::Head,
    storage::{
        blocks::{Block, BlockError},
        disks::DiskError,
        placement::ErasureCode,
        shards::MANIFEST_BLOCK_NUMBER,
    },
};

/// An object as it was first written.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Manifest {
    #[prost(string, tag = "1")]
    pub(crate) project: String,
    #[prost(string, tag = "2")]
    pub(crate) bucket: String,
    #[prost(string, tag = "3")]
    pub(crate) key: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) head: Bytes,
    /// The multipart upload that created the object, if any.
    #[prost(string, tag = "5")]
    pub(crate) upload: String,
}

impl DataStore {
    /// Writes the manifest of an object that has data on disks. A failure is only logged.
    pub(crate) async fn write_manifest(&self, bucket: &Bucket, key: &str, head: &Head, upload: &str) {
        let Some(data) = head.stored().map(|(data, _)| data).max() else { return };
        let manifest = Manifest {
            project: bucket.record.project.clone(),
            bucket: bucket.name.clone(),
            key: key.to_owned(),
            head: head.encode(),
            upload: upload.to_owned(),
        };
        if let Err(error) =
            Box::pin(self.blocks.write(manifest_block(data), &manifest.encode_to_vec().into())).await
        {
            tracing::warn!(error = %chain(&error), %data, "an object has no manifest, and cannot be recovered from the disks alone");
        }
    }

    /// Writes a detached manifest. Repeating the call adds nothing.
    pub(crate) async fn write_detached_manifest(
        &self,
        mut manifest: Manifest,
        head: &Head,
    ) -> Result<(), BlockError> {
        let id = detached_id(&manifest, head);
        if let Some(data) = head.stored().map(|(data, _)| data).max()
            && let Some(original) = self.read_manifest(data).await
        {
            manifest.upload = original.upload;
        }
        self.blocks.write(manifest_block(id), &manifest.encode_to_vec().into()).await
    }

    /// Deletes a version's detached manifest, if it has one.
    pub(crate) async fn delete_detached_manifest(
        &self,
        manifest: &Manifest,
        head: &Head,
    ) -> Result<(), DiskError> {
        let id = detached_id(manifest, head);
        let block = manifest_block(id).shard(0).on_disk();
        let disks = self.blocks.disks();
        let readable: Vec<_> = disks.cluster().view().readable_disks().collect();
        for disk in readable {
            if !disks.is_unresponsive(disk) && disks.find(disk, &[block]).await? == [true] {
                disks.delete(&[disk], &[id]).await?;
            }
        }
        Ok(())
    }

    /// Reads the manifest stored under a data ID.
    pub(crate) async fn read_manifest(&self, data: DataId) -> Option<Manifest> {
        let encoded = self.blocks.read_whole_block(manifest_block(data).shard(0)).await.ok()?;
        Manifest::decode(encoded).ok()
    }
}

/// Derives a UUIDv7 from the version. It sorts after the version's data, so orphan recovery finds it first.
fn detached_id(manifest: &Manifest, head: &Head) -> DataId {
    let data_times =
        head.stored().filter_map(|(data, _)| u64::try_from(u128::from_be_bytes(data.0) >> 80).ok());
    let unix_ms = data_times.fold(head.summary.modified_unix_ms, u64::max).saturating_add(1);
    let hash = digest(&SHA256, &manifest.encode_to_vec());
    let suffix = hash.as_ref().first_chunk().unwrap_or(&[0; 10]);
    DataId(Builder::from_unix_timestamp_millis(unix_ms, suffix).into_uuid().into_bytes())
}

fn manifest_block(data: DataId) -> Block {
    Block { data, number: MANIFEST_BLOCK_NUMBER, code: ErasureCode::Copies, bytes: 0 }
}

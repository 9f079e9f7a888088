//! Manifests: an object's name and head, stored beside its data, so that it can be recovered when the
//! metadata is older than the disks.
//!
//! A manifest is an extra block under the object's newest data ID, so it is repaired, moved and deleted with
//! that data.

use bytes::Bytes;
use lightningstor_extents::DataId;
use photon_runtime::errors::chain;
use prost::Message;

use super::DataStore;
use crate::{
    catalog::Bucket,
    metadata::head::Head,
    storage::{blocks::Block, placement::ErasureCode},
};

/// The highest block number, which object data never reaches.
const MANIFEST_BLOCK_NUMBER: u32 = (1 << 24) - 1;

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

    /// Reads the manifest stored under a data ID.
    pub(crate) async fn read_manifest(&self, data: DataId) -> Option<Manifest> {
        let encoded = self.blocks.read_whole_shard(manifest_block(data).shard(0), None).await.ok()?;
        Manifest::decode(encoded).ok()
    }
}

fn manifest_block(data: DataId) -> Block {
    Block { data, number: MANIFEST_BLOCK_NUMBER, code: ErasureCode::Copies, bytes: 0 }
}

//! Manifests: an object's name and head, stored beside its data, so that it can be recovered when the metadata is older than the disks.
//!
//! A manifest is one more block of the object's newest piece of data. So it is repaired, moved and deleted with that.

use bytes::Bytes;
use lightningstor_extents::DataId;
use photon_runtime::errors::chain;
use prost::Message;

use super::Data;
use crate::{blocks::Block, catalog::Bucket, metadata::head::Head, placement::ErasureCode};

/// The last number that a block can have. Data ends far below it.
const NUMBER: u32 = (1 << 24) - 1;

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
    /// The multipart upload that it came from, if any.
    #[prost(string, tag = "5")]
    pub(crate) upload: String,
}

impl Data {
    /// Writes the manifest of an object that has data on disks. The object does not depend on it.
    pub(crate) async fn write_manifest(&self, bucket: &Bucket, key: &str, head: &Head, upload: &str) {
        let Some(data) = head.stored().map(|(data, _)| data).max() else { return };
        let manifest = Manifest {
            project: bucket.record.project.clone(),
            bucket: bucket.name.clone(),
            key: key.to_owned(),
            head: head.encode(),
            upload: upload.to_owned(),
        };
        if let Err(error) = Box::pin(self.blocks.write(block(data), &manifest.encode_to_vec().into())).await {
            tracing::warn!(error = %chain(&error), %data, "an object has no manifest, and cannot be recovered from the disks alone");
        }
    }

    /// The manifest that is stored with a piece of data.
    pub(crate) async fn read_manifest(&self, data: DataId) -> Option<Manifest> {
        Manifest::decode(self.blocks.whole_shard(block(data).shard(0), None).await.ok()?).ok()
    }
}

fn block(data: DataId) -> Block {
    Block { data, number: NUMBER, code: ErasureCode::Copies, bytes: 0 }
}

//! Reads LightningSTOR's buckets and object versions from a metadata store or a backup of it.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use lightningstor_proto::v1::{DataBlock, SavedVersion};
pub(crate) use lightningstor_records::{head::Head, keys::PREFIX};
use lightningstor_records::{keys, records::BucketRecord};
use metadata_store::{MetadataStore, Record, Version};
use prost::Message;
use uuid::Uuid;

pub(crate) use super::pages::Pages;
use super::pages::RecordSource;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) id: Uuid,
    pub(crate) project: String,
}

/// An object version, a delete marker, or a part of an unfinished upload.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Item {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    /// For a part, its upload ID and number.
    #[prost(string, optional, tag = "2")]
    pub(crate) part: Option<String>,
    #[prost(bool, tag = "3")]
    pub(crate) is_current: bool,
    /// The encoded head.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) record: Bytes,
}

pub(crate) fn decode_head(record: &Bytes) -> Result<Head> {
    Head::decode(record)
        .ok()
        .context("an object's record has an unknown format; use the release that wrote it")
}

/// The blocks on disks, in order, as LightningSTOR's API names them.
pub(crate) fn blocks(head: &Head) -> impl Iterator<Item = DataBlock> + Send + use<> {
    head.blocks().map(|block| DataBlock {
        data_id: Bytes::copy_from_slice(&block.data.0),
        number: block.number,
        code: block.code,
        bytes: u32::try_from(block.bytes).unwrap_or(u32::MAX),
    })
}

/// The size of a version's data as stored.
pub(crate) fn stored_bytes(head: &Head) -> u64 {
    head.blocks().map(|block| block.bytes as u64).sum::<u64>() + head.inline.len() as u64
}

impl Item {
    pub(crate) fn head(&self) -> Result<Head> {
        decode_head(&self.record)
    }

    pub(crate) fn to_proto(&self, bucket: &Bucket) -> SavedVersion {
        SavedVersion {
            project: bucket.project.clone(),
            bucket: bucket.name.clone(),
            key: self.key.clone(),
            head: self.record.clone(),
        }
    }
}

pub(crate) async fn get(store: &dyn MetadataStore, key: &str) -> Result<Option<Bytes>> {
    Ok(store.get(key, Version::ABSENT).await?.map(|record| record.value))
}

pub(crate) async fn buckets(source: impl Into<RecordSource<'_>>) -> Result<Vec<Bucket>> {
    let mut buckets = Vec::new();
    let mut pages = Pages::new(source, keys::BUCKETS);
    while let Some(page) = pages.next().await? {
        for record in page {
            let BucketRecord { id, project, .. } = record.decode()?;
            buckets.push(Bucket { name: record.key, id, project });
        }
    }
    Ok(buckets)
}

impl Bucket {
    /// The prefix of the current objects, or of the other versions.
    pub(crate) fn prefix(&self, is_current: bool) -> String {
        if is_current { keys::objects(self.id) } else { keys::versions(self.id) }
    }

    /// The key of a version's record.
    pub(crate) fn record_key(&self, key: &str, head: &Head, is_current: bool) -> String {
        if is_current {
            keys::object(self.id, key)
        } else {
            keys::version(self.id, key, head.summary.sequence)
        }
    }

    /// Converts a record from below [`Self::prefix`].
    pub(crate) fn item(record: Record, is_current: bool) -> Item {
        let key = if is_current { record.key } else { keys::key_of_version(&record.key) };
        Item { key, part: None, is_current, record: record.value }
    }

    /// Passes all items to `visit`, a page at a time.
    pub(crate) async fn scan(
        &self,
        source: impl Into<RecordSource<'_>>,
        mut visit: impl AsyncFnMut(Vec<Item>) -> Result<()>,
    ) -> Result<()> {
        let source = source.into();
        for is_current in [true, false] {
            let mut pages = Pages::new(source, &self.prefix(is_current));
            while let Some(page) = pages.next().await? {
                visit(page.into_iter().map(|record| Self::item(record, is_current)).collect()).await?;
            }
        }
        let mut uploads = Pages::new(source, &keys::uploads(self.id));
        while let Some(page) = uploads.next().await? {
            for upload in page {
                let key = keys::key_of_version(&upload.key);
                let id = keys::upload_id(&upload.key).context("an upload's key is invalid")?;
                let item = |part: Record| Item {
                    key: key.clone(),
                    part: Some(format!("{}-{}", id.simple(), part.key)),
                    is_current: false,
                    record: part.value,
                };
                let mut parts = Pages::new(source, &keys::parts(id));
                while let Some(page) = parts.next().await? {
                    visit(page.into_iter().map(item).collect()).await?;
                }
            }
        }
        Ok(())
    }
}

//! Reads LightningSTOR's buckets and object versions from a metadata store.
//!
//! The key layout and the encoding of heads are released formats, defined in the server's `metadata` module.
//! Only the fields that name a version and locate its data are decoded here.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use lightningstor_proto::v1::{DataBlock, SavedVersion};
use metadata_store::{MetadataStore, Record, Scan, Version};
use prost::Message;

pub(crate) const PREFIX: &str = "/lightningstor/";
/// Encryption adds a tag to each piece of plaintext.
const PIECE_BYTES: u32 = (64 << 10) - TAG_BYTES;
const TAG_BYTES: u32 = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) id: String,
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

#[derive(Debug, Clone)]
pub(crate) struct Head {
    pub(crate) summary: Summary,
    pub(crate) details: Details,
    /// The data that follows the blocks.
    pub(crate) inline: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Summary {
    #[prost(uint64, tag = "1")]
    modified_unix_ms: u64,
    #[prost(bytes = "bytes", tag = "3")]
    md5: Bytes,
    #[prost(uint64, tag = "7")]
    sequence: u64,
    #[prost(fixed64, tag = "8")]
    nonce: u64,
    #[prost(bool, tag = "9")]
    pub(crate) is_marker: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Details {
    #[prost(message, repeated, tag = "3")]
    pub(crate) stored: Vec<StoredData>,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) lock: Bytes,
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub(crate) encryption: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoredData {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data_id: Bytes,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(uint32, tag = "3")]
    block_bytes: u32,
    #[prost(int32, tag = "4")]
    code: i32,
}

impl Head {
    pub(crate) fn decode(record: &Bytes) -> Result<Self> {
        let parse = || {
            let [1, summary_bytes, rest @ ..] = &record[..] else { return None };
            let (summary, rest) = rest.split_at_checked(usize::from(*summary_bytes))?;
            let (details_bytes, rest) = rest.split_first_chunk()?;
            let (details, inline) = rest.split_at_checked(u32::from_be_bytes(*details_bytes) as usize)?;
            Some(Self {
                summary: Summary::decode(summary).ok()?,
                details: Details::decode(details).ok()?,
                inline: record.slice_ref(inline),
            })
        };
        parse().context("an object's record has an unknown format; use the release that wrote it")
    }

    /// The S3 version ID.
    pub(crate) fn version(&self) -> String {
        match self.summary.nonce {
            0 => "null".to_owned(),
            nonce => format!("{:016x}{nonce:016x}", self.summary.sequence),
        }
    }

    /// The blocks on disks, in order.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = DataBlock> + Send + use<> {
        let tag_bytes = if self.details.encryption.is_some() { TAG_BYTES } else { 0 };
        self.details.stored.clone().into_iter().flat_map(move |stored| {
            let starts = (0..stored.bytes).step_by(stored.block_bytes.max(1) as usize);
            (0..).zip(starts).map(move |(number, start)| {
                let plain_bytes =
                    u32::try_from(stored.bytes - start).unwrap_or(u32::MAX).min(stored.block_bytes);
                let bytes = plain_bytes.saturating_add(plain_bytes.div_ceil(PIECE_BYTES) * tag_bytes);
                DataBlock { data_id: stored.data_id.clone(), number, code: stored.code, bytes }
            })
        })
    }

    /// The size of the data as stored.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.blocks().map(|block| u64::from(block.bytes)).sum::<u64>() + self.inline.len() as u64
    }
}

impl Item {
    pub(crate) fn head(&self) -> Result<Head> {
        Head::decode(&self.record)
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

/// The pages of a scan. Each is read at the latest revision, so a slow reader does not expire.
pub(crate) struct Pages<'a> {
    store: &'a dyn MetadataStore,
    scan: Option<Scan>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(store: &'a dyn MetadataStore, prefix: &str) -> Self {
        Self { store, scan: Some(Scan::under(format!("{PREFIX}{prefix}"))) }
    }

    /// Returns the next records, with the prefix removed from their keys.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Record>>> {
        let Some(scan) = self.scan.take() else { return Ok(None) };
        let mut page = self.store.page(&scan, None).await?;
        page.records.iter_mut().for_each(|record| record.key.replace_range(..scan.prefix.len(), ""));
        self.scan = page.next.map(|token| Scan { from: Bytes::copy_from_slice(token.start()), ..scan });
        Ok(Some(page.records))
    }
}

/// Reads the value at a key below LightningSTOR's prefix.
pub(crate) async fn get(store: &dyn MetadataStore, key: &str) -> Result<Option<Bytes>> {
    Ok(store.get(&format!("{PREFIX}{key}"), Version::ABSENT).await?.map(|record| record.value))
}

pub(crate) async fn buckets(store: &dyn MetadataStore) -> Result<Vec<Bucket>> {
    let mut buckets = Vec::new();
    let mut pages = Pages::new(store, "buckets/");
    while let Some(page) = pages.next().await? {
        for record in page {
            let value: serde_json::Value = serde_json::from_slice(&record.value)?;
            let field = |name: &str| value["record"][name].as_str().context("a bucket's record is invalid");
            buckets.push(Bucket {
                name: record.key,
                id: field("id")?.to_owned(),
                project: field("project")?.to_owned(),
            });
        }
    }
    Ok(buckets)
}

/// Splits the record key of a version or upload into the object key and the sequence number or upload ID.
fn split_key(path: &str) -> (String, &str) {
    let (key, suffix) = path.rsplit_once("\0\0").unwrap_or((path, ""));
    (key.replace("\0\u{1}", "\0"), suffix)
}

impl Bucket {
    /// The prefix of the current objects, or of the other versions.
    pub(crate) fn prefix(&self, is_current: bool) -> String {
        format!("{}/{}/", if is_current { "objects" } else { "versions" }, self.id)
    }

    /// The key that a version's record has below [`Self::prefix`].
    pub(crate) fn record_key(key: &str, head: &Head, is_current: bool) -> String {
        match is_current {
            true => key.to_owned(),
            false => format!("{}\0\0{:016x}", key.replace('\0', "\0\u{1}"), !head.summary.sequence),
        }
    }

    /// Converts a record from below [`Self::prefix`].
    pub(crate) fn item(record: Record, is_current: bool) -> Item {
        let key = if is_current { record.key } else { split_key(&record.key).0 };
        Item { key, part: None, is_current, record: record.value }
    }

    /// Passes all items to `visit`, a page at a time.
    pub(crate) async fn scan(
        &self,
        store: &dyn MetadataStore,
        mut visit: impl AsyncFnMut(Vec<Item>) -> Result<()>,
    ) -> Result<()> {
        for is_current in [true, false] {
            let mut pages = Pages::new(store, &self.prefix(is_current));
            while let Some(page) = pages.next().await? {
                visit(page.into_iter().map(|record| Self::item(record, is_current)).collect()).await?;
            }
        }
        let mut uploads = Pages::new(store, &format!("uploads/{}/", self.id));
        while let Some(page) = uploads.next().await? {
            for upload in page {
                let (key, id) = split_key(&upload.key);
                let item = |part: Record| Item {
                    key: key.clone(),
                    part: Some(format!("{id}-{}", part.key)),
                    is_current: false,
                    record: part.value,
                };
                let mut parts = Pages::new(store, &format!("parts/{id}/"));
                while let Some(page) = parts.next().await? {
                    visit(page.into_iter().map(item).collect()).await?;
                }
            }
        }
        Ok(())
    }
}

//! Scans all records and extracts the data IDs that each references.

use bytes::Bytes;
use lightningstor_extents::DataId;
use metadata_store::{MetadataStore as _, Record, Scan, StoreError, Token, Version};
use uuid::Uuid;

use crate::metadata::{ServiceStore, head::Head, keys, records::GarbageRecord};

/// Most heads list their data IDs within this prefix.
const VALUE_PREFIX_BYTES: usize = 1 << 10;

/// A record, decoded as far as the integrity check needs.
#[derive(Debug)]
pub(crate) enum ScannedRecord {
    /// A current or noncurrent object version.
    Object(Box<Head>),
    /// A part of a multipart upload.
    Part(Uuid, Box<Head>),
    /// Garbage, or a write intent.
    Garbage(Vec<DataId>),
    /// A multipart upload in progress.
    Upload(Uuid),
    /// An upload was completed or aborted, and its parts are deleted soon.
    EndedUpload(Uuid),
    Other,
}

/// Scans all records in key order, at one revision unless that revision is compacted during the scan.
#[derive(Debug)]
pub(crate) struct RecordScanner<'a> {
    store: &'a ServiceStore,
    scan: Scan,
    token: Option<Token>,
    has_ended: bool,
    pub(super) is_consistent: bool,
}

impl<'a> RecordScanner<'a> {
    pub(super) fn new(store: &'a ServiceStore) -> Self {
        Self::under(store, keys::PREFIX)
    }

    /// Scans only the records with this prefix.
    pub(crate) fn under(store: &'a ServiceStore, prefix: &str) -> Self {
        let scan = Scan { value_bytes_max: Some(VALUE_PREFIX_BYTES), ..Scan::under(prefix) };
        Self { store, scan, token: None, has_ended: false, is_consistent: true }
    }

    /// Returns the next page, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Record>>, StoreError> {
        if self.has_ended {
            return Ok(None);
        }
        let mut page = self.store.page(&self.scan, self.token.as_ref()).await;
        if let Err(StoreError::TooOld { .. }) = page
            && let Some(token) = self.token.take()
        {
            self.is_consistent = false;
            self.scan.from = Bytes::copy_from_slice(token.start());
            page = self.store.page(&self.scan, None).await;
        }
        let page = page?;
        self.has_ended = page.next.is_none();
        self.token = page.next;
        Ok(Some(page.records))
    }

    /// Decodes a scanned record, fetching its whole value if the prefix is not enough.
    pub(crate) async fn decode(&mut self, record: &Record) -> Result<ScannedRecord, StoreError> {
        if let Some(decoded) = ScannedRecord::parse(&record.key, &record.value) {
            return Ok(decoded);
        }
        let full_record = self.store.get(&record.key, Version::ABSENT).await?;
        self.is_consistent &=
            full_record.as_ref().is_some_and(|full_record| full_record.version == record.version);
        let Some(full_record) = full_record else { return Ok(ScannedRecord::Other) };
        let decoded = ScannedRecord::parse(&full_record.key, &full_record.value);
        decoded.ok_or_else(|| StoreError::corrupt(full_record.key, "it has no data ID"))
    }
}

impl ScannedRecord {
    /// Returns `None` if the value is truncated or invalid.
    fn parse(key: &str, value: &Bytes) -> Option<Self> {
        let head = || Head::decode(value).ok().map(Box::new);
        // The prefixes are listed in `metadata::keys`.
        let (kind, rest) = key.strip_prefix(keys::PREFIX)?.split_once('/').unwrap_or_default();
        Some(match kind {
            "objects" | "versions" => Self::Object(head()?),
            "parts" => Self::Part(rest.split('/').next()?.parse().ok()?, head()?),
            "dead" | "released" | "retained" | "missed" => {
                let garbage: GarbageRecord = metadata_store::decode(key, value).ok()?;
                Self::Garbage(garbage.ids())
            }
            "uploads" => Self::Upload(keys::upload_id(rest)?),
            "ended-uploads" => Self::EndedUpload(rest.parse().ok()?),
            _ => Self::Other,
        })
    }

    pub(super) fn data_ids(&self) -> Vec<DataId> {
        match self {
            Self::Object(head) | Self::Part(_, head) => head.stored().map(|(data, _)| data).collect(),
            Self::Garbage(data) => data.clone(),
            Self::Upload(_) | Self::EndedUpload(_) | Self::Other => Vec::new(),
        }
    }
}

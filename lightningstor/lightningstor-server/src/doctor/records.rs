//! All records, page by page, and the data on disks that each of them names.

use bytes::Bytes;
use lightningstor_extents::DataId;
use metadata_store::{MetadataStore as _, Record, Scan, StoreError, Token, Version};
use uuid::Uuid;

use crate::metadata::{ServiceStore, head::Head, keys, records::DeadRecord};

/// Enough of most heads to know their data.
const BEGINNING_BYTES: usize = 1 << 10;

/// The data that a record names.
#[derive(Debug)]
pub(super) enum Said {
    /// An object has it, or a former version of one.
    Object(Box<Head>),
    /// A part of an upload has it.
    Part(Uuid, Box<Head>),
    /// Nothing needs it, or nothing yet.
    Dead(Vec<DataId>),
    /// An upload in parts was begun.
    Upload(Uuid),
    /// An upload was completed or aborted, and its parts are deleted soon.
    EndedUpload(Uuid),
    Nothing,
}

/// All records, in order. They are read as they were at one moment, unless that takes longer than the store remembers it.
#[derive(Debug)]
pub(super) struct Records<'a> {
    store: &'a ServiceStore,
    scan: Scan,
    token: Option<Token>,
    has_ended: bool,
    pub(super) is_of_one_moment: bool,
}

impl<'a> Records<'a> {
    pub(super) fn new(store: &'a ServiceStore) -> Self {
        let scan = Scan { value_bytes_max: Some(BEGINNING_BYTES), ..Scan::under(keys::PREFIX) };
        Self { store, scan, token: None, has_ended: false, is_of_one_moment: true }
    }

    /// The next ones; `None`: there are no more.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Record>>, StoreError> {
        if self.has_ended {
            return Ok(None);
        }
        let mut page = self.store.page(&self.scan, self.token.as_ref()).await;
        if let Err(StoreError::TooOld { .. }) = page
            && let Some(token) = self.token.take()
        {
            self.is_of_one_moment = false;
            self.scan.from = Bytes::copy_from_slice(token.start());
            page = self.store.page(&self.scan, None).await;
        }
        let page = page?;
        self.has_ended = page.next.is_none();
        self.token = page.next;
        Ok(Some(page.records))
    }

    /// What a record names. The whole record is read if its beginning is not enough.
    pub(super) async fn said(&mut self, record: &Record) -> Result<Said, StoreError> {
        if let Some(said) = Said::of(&record.key, &record.value) {
            return Ok(said);
        }
        let whole = self.store.get(&record.key, Version::ABSENT).await?;
        self.is_of_one_moment &= whole.as_ref().is_some_and(|whole| whole.version == record.version);
        let Some(whole) = whole else { return Ok(Said::Nothing) };
        let said = Said::of(&whole.key, &whole.value);
        said.ok_or_else(|| StoreError::corrupt(whole.key, "it has no data ID"))
    }
}

impl Said {
    /// What a record names, if its beginning is enough to tell.
    fn of(key: &str, value: &Bytes) -> Option<Self> {
        let head = || Head::decode(value).ok().map(Box::new);
        // As the table in `metadata::keys` has them.
        let (folder, rest) = key.strip_prefix(keys::PREFIX)?.split_once('/').unwrap_or_default();
        Some(match folder {
            "objects" | "versions" => Self::Object(head()?),
            "parts" => Self::Part(rest.split('/').next()?.parse().ok()?, head()?),
            "dead" | "released" | "retained" | "missed" => {
                let dead: DeadRecord = metadata_store::decode(key, value).ok()?;
                Self::Dead(dead.ids())
            }
            "uploads" => Self::Upload(keys::upload_id(rest)?),
            "ended-uploads" => Self::EndedUpload(rest.parse().ok()?),
            _ => Self::Nothing,
        })
    }

    /// The data that it names.
    pub(super) fn data(&self) -> Vec<DataId> {
        match self {
            Self::Object(head) | Self::Part(_, head) => head.stored().map(|(data, _)| data).collect(),
            Self::Dead(data) => data.clone(),
            Self::Upload(_) | Self::EndedUpload(_) | Self::Nothing => Vec::new(),
        }
    }
}

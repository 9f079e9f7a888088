//! A point-in-time view of a region, read in chunks with a cursor.
//!
//! A chunk is a sequence of rows, each `family u8 | key length u32 | key | value length u32 | value`.
//! `flaredb_client::snapshot_file` also decodes the rows of namespaces and of `cas`.

mod reads;
mod renewal;

use std::{sync::Arc, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use rocksdb::DB;
use sha2::{Digest as _, Sha256};

pub use self::renewal::Renewal;
use crate::{
    Applied, Engine, EngineError, NamespaceInfo, RegionId,
    codec::{take, take_u8, take_u32},
    engine::{FAMILIES, META},
    region::{applied_key, counters_key, format_key, is_state, parse_applied},
};

const HASH_CHUNK_BYTES: usize = 1 << 20;
/// Each chunk has an iterator of its own, whose automatic readahead would start small again.
const READAHEAD_BYTES: usize = 256 << 10;

type View<'a> = rocksdb::Snapshot<'a>;

self_cell::self_cell!(
    struct OwnedView {
        owner: Arc<DB>,

        #[not_covariant]
        dependent: View,
    }
);

/// A point-in-time view of a region.
pub struct Snapshot {
    view: OwnedView,
    engine: Engine,
    region: RegionId,
    applied: Applied,
    /// The region's namespaces in this view, sorted by id.
    namespaces: Vec<NamespaceInfo>,
}

/// One chunk of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The encoded rows.
    pub data: Bytes,
    /// The cursor of the next chunk, or `None` for the last chunk.
    pub next: Option<Vec<u8>>,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("region", &self.region).field("applied", &self.applied).finish()
    }
}

impl Snapshot {
    pub(crate) fn take(engine: &Engine, region: RegionId) -> Result<Self, EngineError> {
        let view = OwnedView::new(Arc::clone(&engine.db), |db| db.snapshot());
        let mut snapshot = Self {
            view,
            engine: engine.clone(),
            region,
            applied: Applied::default(),
            namespaces: Vec::new(),
        };
        let row = snapshot.view.with_dependent(|_, view| {
            Ok::<_, EngineError>(view.get_cf(engine.family(META)?, applied_key(region))?)
        })?;
        snapshot.applied = row.map_or(Ok(Applied::default()), |row| parse_applied(&row))?;
        snapshot.namespaces = snapshot.read_namespaces()?;
        Ok(snapshot)
    }

    /// The applied log position of this view.
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// The namespaces in the view.
    pub(crate) fn namespaces(&self) -> &[NamespaceInfo] {
        &self.namespaces
    }

    fn read_namespaces(&self) -> Result<Vec<NamespaceInfo>, EngineError> {
        let mut namespaces = Vec::new();
        let data = self.read_family(0, &[], usize::MAX)?.0;
        for row in rows(&data) {
            let row = row?;
            if row.key != counters_key(self.region) && row.key != format_key(self.region) {
                namespaces.push(NamespaceInfo::decode(row.value)?);
            }
        }
        // Staged namespaces are stored after the live ones, so the list is not in id order yet.
        namespaces.sort_by_key(|info| info.id);
        Ok(namespaces)
    }

    /// Reads about `bytes_max` bytes at `cursor`. An empty cursor reads the first chunk.
    ///
    /// # Errors
    /// If the state cannot be read or the cursor is invalid.
    pub fn read(&self, cursor: &[u8], bytes_max: usize) -> Result<Chunk, EngineError> {
        let (mut family, start) = if cursor.is_empty() { (0, &[][..]) } else { take_u8(cursor, "cursor")? };
        let mut start = start.to_vec();
        let mut data = BytesMut::new();
        while usize::from(family) < FAMILIES.len() {
            let (rows, next) = self.read_family(family, &start, bytes_max.saturating_sub(data.len()))?;
            data.extend_from_slice(&rows);
            if let Some(key) = next {
                return Ok(Chunk { data: data.freeze(), next: Some([&[family], &key[..]].concat()) });
            }
            family += 1;
            start.clear();
        }
        Ok(Chunk { data: data.freeze(), next: None })
    }

    /// Reads one column family's rows from `start`. Also returns the key to resume from if they did not all
    /// fit.
    fn read_family(
        &self,
        family: u8,
        start: &[u8],
        bytes_max: usize,
    ) -> Result<(Bytes, Option<Vec<u8>>), EngineError> {
        let name = family_name(family)?;
        let mut data = BytesMut::new();
        self.view.with_dependent(|_, view| {
            let mut options = Engine::total_order();
            // A one-off full scan would evict hot blocks.
            options.fill_cache(false);
            options.set_readahead_size(READAHEAD_BYTES);
            let mut rows = view.raw_iterator_cf_opt(self.engine.family(name)?, options);
            rows.seek(start);
            while let Some((key, value)) = rows.item() {
                if self.is_state_row(name, key) {
                    if data.len() + key.len() + value.len() > bytes_max && !(data.is_empty() && start == key)
                    {
                        return Ok((data.freeze(), Some(key.to_vec())));
                    }
                    put_row(&mut data, family, key, value)?;
                }
                rows.next();
            }
            rows.status().map_err(EngineError::from).inspect_err(|error| self.engine.report(error))?;
            Ok((data.freeze(), None))
        })
    }

    /// Whether a row belongs to the region's state.
    fn is_state_row(&self, family: &str, key: &[u8]) -> bool {
        if family == META {
            return is_state(self.region, key);
        }
        let id = key.first_chunk().map(|id| u32::from_be_bytes(*id));
        id.is_some_and(|id| self.namespaces.binary_search_by_key(&id, |info| info.id.0).is_ok())
    }

    /// Returns the SHA-256 of all rows.
    pub fn hash(&self) -> Result<[u8; 32], EngineError> {
        Ok(self.hash_part(&[], u64::MAX, Duration::ZERO)?.0)
    }

    /// Hashes about `bytes_max` bytes of rows from `cursor`, or from the start if it is empty. Returns the
    /// SHA-256 and the next cursor. Sleeps for `pause` after each MiB to leave disk bandwidth for other work.
    ///
    /// # Errors
    /// If the state cannot be read or the cursor is invalid.
    pub fn hash_part(
        &self,
        cursor: &[u8],
        bytes_max: u64,
        pause: Duration,
    ) -> Result<([u8; 32], Option<Vec<u8>>), EngineError> {
        let mut hash = Sha256::new();
        let mut next = Some(cursor.to_vec());
        let mut bytes = 0_u64;
        while let Some(position) = next.as_ref().filter(|_| bytes < bytes_max) {
            let chunk = self.read(position, HASH_CHUNK_BYTES)?;
            hash.update(&chunk.data);
            bytes = bytes.saturating_add(u64::try_from(chunk.data.len()).unwrap_or(u64::MAX));
            next = chunk.next;
            if !pause.is_zero() {
                std::thread::sleep(pause);
            }
        }
        Ok((hash.finalize().into(), next))
    }
}

fn put_row(data: &mut BytesMut, family: u8, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
    let length =
        |bytes: &[u8]| u32::try_from(bytes.len()).map_err(|_overflow| EngineError::Corrupt { what: "row" });
    data.put_u8(family);
    data.put_u32(length(key)?);
    data.put_slice(key);
    data.put_u32(length(value)?);
    data.put_slice(value);
    Ok(())
}

fn family_name(family: u8) -> Result<&'static str, EngineError> {
    FAMILIES.get(usize::from(family)).copied().ok_or(EngineError::Corrupt { what: "snapshot row" })
}

/// A row of a chunk.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    pub(crate) family: &'static str,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// Decodes a chunk's rows, stopping after the first error.
pub(crate) fn rows(mut data: &[u8]) -> impl Iterator<Item = Result<Row<'_>, EngineError>> {
    std::iter::from_fn(move || {
        if data.is_empty() {
            return None;
        }
        let row = decode_row(data);
        let row_len = row.as_ref().map_or(data.len(), |row| 9 + row.key.len() + row.value.len());
        data.advance(row_len);
        Some(row)
    })
}

fn decode_row(data: &[u8]) -> Result<Row<'_>, EngineError> {
    const ROW_KIND: &str = "snapshot row";
    let bytes =
        |length: u32| usize::try_from(length).map_err(|_overflow| EngineError::Corrupt { what: ROW_KIND });
    let (family, rest) = take_u8(data, ROW_KIND)?;
    let (length, rest) = take_u32(rest, ROW_KIND)?;
    let (key, rest) = take(rest, bytes(length)?, ROW_KIND)?;
    let (length, rest) = take_u32(rest, ROW_KIND)?;
    let (value, _) = take(rest, bytes(length)?, ROW_KIND)?;
    Ok(Row { family: family_name(family)?, key, value })
}

//! An extent: one file of records.
//!
//! The first 4 KiB page holds the extent number and the nonce that every record repeats. Unreadable sectors
//! are skipped like damaged records.

mod handle;

use std::{
    collections::HashMap,
    fs::{File, OpenOptions},
    io::{self, IoSliceMut},
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Instant,
};

use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use rustix::io::{ReadWriteFlags, preadv2};

pub(crate) use self::handle::ExtentHandle;
use crate::{
    BlockId, OpenError, ReadError,
    buffers::BUFFER_POOL,
    error::is_bad_sector,
    file_cache::{CachedFile, open_file},
    output::Output,
    record::{
        ALIGN, CHUNK_BYTES, HEAD_BYTES_MAX, HEADER_BYTES, Hash, Header, PAGE_BYTES, RecordPosition, hash,
        head_bytes, record_pages,
    },
};

const MAGIC: [u8; 4] = *b"LSEX";
/// The on-disk format version.
const FORMAT: u32 = 2;
const FILE_HEADER_BYTES: usize = 24;
/// The smallest unit that a disk writes.
const SECTOR_BYTES: usize = 512;
/// The read size when scanning for the next record after a damaged one.
const WINDOW_BYTES: usize = 1 << 20;

/// An open extent. Its file stays open until all clones are dropped.
#[derive(Debug, Clone)]
pub(crate) struct Extent {
    pub(crate) number: u32,
    pub(crate) nonce: u64,
    file: Arc<File>,
    cached_file: Arc<CachedFile>,
    /// When a possible record header was first found to be unreadable.
    unreadable_since: Arc<OnceLock<Instant>>,
    /// If false, reads fail on a page cache miss.
    is_blocking: bool,
}

/// Returns the path of an extent's file.
pub(crate) fn path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:08x}.extent"))
}

/// Whether a file contains only zeros from `page` onwards. Unreadable sectors count as non-zero.
pub(crate) fn is_zeroed_from(path: &Path, page: u32) -> io::Result<bool> {
    let file = open_file(path, File::options().read(true))?;
    let mut offset = u64::from(page) * ALIGN;
    let mut window = vec![0; WINDOW_BYTES];
    let zeros = vec![0; WINDOW_BYTES];
    loop {
        match file.read_at(&mut window, offset) {
            Ok(0) => return Ok(true),
            Ok(read) if window[..read] == zeros[..read] => offset += read as u64,
            Err(error) if !is_bad_sector(&error) => return Err(error),
            _ => return Ok(false),
        }
    }
}

pub(crate) fn number_from_path(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?.strip_suffix(".extent")?;
    u32::from_str_radix(name, 16).ok().filter(|_| name.len() == 8)
}

impl Extent {
    fn new(dir: &Path, number: u32, nonce: u64, options: &mut OpenOptions) -> io::Result<Self> {
        let cached_file = CachedFile::new(path(dir, number));
        let file = cached_file.open(options.read(true).write(true))?;
        Ok(Self { number, nonce, file, cached_file, unreadable_since: Arc::default(), is_blocking: true })
    }

    /// Creates an extent file, which is durable once the directory is synced.
    pub(crate) fn create(dir: &Path, number: u32) -> io::Result<Self> {
        let extent = Self::new(dir, number, rand::random(), File::options().create_new(true).mode(0o600))?;
        if let Err(error) = extent.file.write_all_at(&encode_file_header(number, extent.nonce), 0) {
            // Otherwise every write to a full file system would leave an empty file until the next start.
            drop(std::fs::remove_file(path(dir, number)));
            return Err(error);
        }
        Ok(extent)
    }

    /// Opens an extent. If the file header is damaged, the nonce is recovered from the records. Returns
    /// `None` if no record is intact either.
    pub(crate) fn open(dir: &Path, number: u32) -> Result<Option<Self>, OpenError> {
        let path = path(dir, number);
        let io_error = |source| OpenError::Io { path: path.clone(), source };
        let mut extent = Self::new(dir, number, 0, &mut File::options()).map_err(io_error)?;
        let mut file_header = [0; FILE_HEADER_BYTES];
        match extent.read_full(&mut file_header, 0) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) if is_bad_sector(&error) => file_header = [0; FILE_HEADER_BYTES],
            Err(error) => return Err(io_error(error)),
        }
        let u32_at = |offset: usize| {
            u32::from_be_bytes([
                file_header[offset],
                file_header[offset + 1],
                file_header[offset + 2],
                file_header[offset + 3],
            ])
        };
        let mut nonce = [0; 8];
        nonce.copy_from_slice(&file_header[12..20]);
        extent.nonce = u64::from_be_bytes(nonce);
        if file_header == encode_file_header(number, extent.nonce) {
            return Ok(Some(extent));
        }
        let is_intact = u32_at(20) == crc32fast::hash(&file_header[..20]);
        if !is_intact && let Some(extent) = extent.recover_nonce().map_err(io_error)? {
            tracing::warn!(extent = number, "an extent's header is damaged, but its records are intact");
            return Ok(Some(extent));
        }
        if is_intact && file_header.starts_with(&MAGIC) && u32_at(4) != FORMAT {
            return Err(OpenError::Format { path, found: u32_at(4), known: FORMAT });
        }
        Ok(None)
    }

    /// Recovers the nonce from the records. User data may look like records, but it is nested in real ones,
    /// so choose the nonce whose intact records cover the most pages.
    fn recover_nonce(&self) -> io::Result<Option<Self>> {
        let mut pages_by_nonce = HashMap::<u64, u32>::new();
        let mut page = 1;
        let page_count = self.pages()?;
        while page < page_count {
            let mut head = [0; HEADER_BYTES];
            self.read_full_if_readable(&mut head, u64::from(page) * ALIGN)?;
            let candidate = Self { nonce: Header::nonce(&head), ..self.clone() };
            let pages = match candidate.header(page)? {
                // The first record cannot be nested in user data.
                Some(_) if page == 1 => return Ok(Some(candidate)),
                Some(header) if candidate.read(header.id, page, 0..header.bytes).is_ok() => {
                    record_pages(header.bytes)
                }
                _ => 0,
            };
            if pages > 0 {
                *pages_by_nonce.entry(candidate.nonce).or_default() += pages;
            }
            page = page.saturating_add(pages.max(1));
        }
        let best = pages_by_nonce.into_iter().max_by_key(|(_, pages)| *pages);
        Ok(best.map(|(nonce, _)| Self { nonce, ..self.clone() }))
    }

    /// Calls `visitor` with each record's page and header, in order, skipping damage. Returns the end of the
    /// last record and the number of gaps.
    pub(crate) fn visit(
        &self,
        mut visitor: impl FnMut(u32, &Header) -> io::Result<()>,
    ) -> io::Result<(u32, usize)> {
        let page_count = self.pages()?;
        let mut page = 1;
        let mut end = 1;
        let mut gaps = 0;
        while page < page_count {
            match self.header(page)? {
                Some(header) => {
                    gaps += usize::from(page != end);
                    visitor(page, &header)?;
                    page = page.saturating_add(record_pages(header.bytes));
                    end = page;
                }
                None => page = self.next_record(page + 1, page_count)?,
            }
        }
        Ok((end, gaps))
    }

    /// Returns the first page at or after `page` that may start a record.
    fn next_record(&self, page: u32, page_count: u32) -> io::Result<u32> {
        let mut window = vec![0; WINDOW_BYTES];
        let mut start = page;
        while start < page_count {
            let read = self.read_window(&mut window, u64::from(start) * ALIGN)?;
            for (candidate, bytes) in (start..).zip(window[..read].chunks(PAGE_BYTES)) {
                let head = bytes.first_chunk::<HEADER_BYTES>();
                if head.is_some_and(|head| Header::peek_body_bytes(head, self.position(candidate)).is_some())
                {
                    return Ok(candidate);
                }
            }
            let pages_read = u32::try_from(read.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX);
            start = start.saturating_add(pages_read.max(1));
        }
        Ok(page_count)
    }

    /// Reads as much as possible into `window`. Unreadable pages are filled with zeros.
    fn read_window(&self, window: &mut [u8], offset: u64) -> io::Result<usize> {
        match self.read_some(window, offset) {
            Err(error) if is_bad_sector(&error) => {}
            read => return read,
        }
        for (number, page_data) in (0..).zip(window.chunks_mut(PAGE_BYTES)) {
            if !self.read_full_if_readable(page_data, offset + number * ALIGN)? {
                page_data.fill(0);
            }
        }
        Ok(window.len())
    }

    fn position(&self, page: u32) -> RecordPosition {
        RecordPosition { nonce: self.nonce, page }
    }

    /// Reads the record header at `page`. Returns `None` if it is absent or damaged.
    pub(crate) fn header(&self, page: u32) -> io::Result<Option<Header>> {
        // The number of checksums is not known yet, so read the maximum. That fits, because the file ends on
        // a page boundary.
        let mut head = [0; HEAD_BYTES_MAX];
        let was_read = self.read_full_if_readable(&mut head, u64::from(page) * ALIGN)?;
        Ok(Header::decode(&head, self.position(page)).filter(|_| was_read))
    }

    /// Fills `buf`. Returns false if the file ends first.
    fn read_full(&self, buf: &mut [u8], offset: u64) -> io::Result<bool> {
        #[cfg(test)]
        tests::inject_bad_sector(offset, buf.len())?;
        let read = if self.is_blocking {
            self.file.read_exact_at(buf, offset)
        } else {
            self.read_cached(buf, offset)
        };
        match read {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| true),
        }
    }

    /// Like `read_full`, for a possible record header. A bad sector is recorded and returns false.
    fn read_full_if_readable(&self, buf: &mut [u8], offset: u64) -> io::Result<bool> {
        match self.read_full(buf, offset) {
            Err(error) if is_bad_sector(&error) => {
                self.unreadable_since.get_or_init(Instant::now);
                Ok(false)
            }
            result => result,
        }
    }

    /// Fills `buf` from the page cache. File systems without `RWF_NOWAIT` always report a miss.
    fn read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = buf.len();
        let read = preadv2(&*self.file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT);
        // The blocking read that follows reports any real error.
        if read == Ok(bytes) { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    /// Reads at least one byte, except at the end of the file.
    fn read_some(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        #[cfg(test)]
        tests::inject_bad_sector(offset, buf.len())?;
        self.file.read_at(buf, offset)
    }

    /// Reads a range of the body of the record at `page`, and verifies its checksums.
    pub(crate) fn read(&self, id: BlockId, page: u32, range: Range<usize>) -> Result<Bytes, ReadError> {
        let io_error = |source| ReadError::from_io(id, source);
        let header = self.header(page).map_err(io_error)?;
        let header = header.filter(|header| header.id == id).ok_or(ReadError::Damaged { id, at: 0 })?;
        let range = range.start.min(header.bytes)..range.end.min(header.bytes);
        let first = range.start / CHUNK_BYTES;
        let start = first * CHUNK_BYTES;
        let end = range.end.next_multiple_of(CHUNK_BYTES).min(header.bytes);
        let mut chunks = BUFFER_POOL.take(end.saturating_sub(start));
        let body = u64::from(page) * ALIGN + head_bytes(header.bytes) as u64;
        if !self.read_full(chunks.as_mut(), body + start as u64).map_err(io_error)? {
            return Err(ReadError::Damaged { id, at: start });
        }
        match header.first_damaged(first, chunks.as_ref()) {
            Some(chunk) => Err(ReadError::Damaged { id, at: chunk * CHUNK_BYTES }),
            None => Ok(chunks.freeze().slice(range.start - start..range.end - start)),
        }
    }

    /// Whether a record was only partly written: a chunk fails its checksum and has a page of zeros, which
    /// distinguishes it from bit rot.
    pub(crate) fn is_torn(&self, page: u32, header: &Header) -> bool {
        let start = head_bytes(header.bytes);
        let mut record = vec![0; start + header.bytes];
        if let Err(error) = self.file.read_exact_at(&mut record, u64::from(page) * ALIGN) {
            return error.kind() == io::ErrorKind::UnexpectedEof;
        }
        // The last bytes of a block may be zeros.
        let is_zeroed =
            |page_data: &[u8]| page_data.len() >= SECTOR_BYTES && page_data.iter().all(|byte| *byte == 0);
        let is_torn_chunk = |(number, expected): (usize, &Hash)| {
            let chunk_start = start + number * CHUNK_BYTES;
            let chunk_end = record.len().min(chunk_start + CHUNK_BYTES);
            hash(&record[chunk_start..chunk_end]) != *expected
                && record[chunk_start / PAGE_BYTES * PAGE_BYTES..chunk_end].chunks(PAGE_BYTES).any(is_zeroed)
        };
        header.hashes.iter().enumerate().any(is_torn_chunk)
    }

    /// Encodes the header of a record at `page`.
    pub(crate) fn encode(&self, page: u32, header: &Header) -> Vec<u8> {
        header.encode(self.position(page))
    }

    /// Opens the extent for writing.
    pub(crate) fn output(&self, dir: &Path) -> Output {
        Output::new(&path(dir, self.number), Arc::clone(&self.file))
    }

    /// Preallocates a range of pages. Returns false if the file system does not support that.
    pub(crate) fn reserve(&self, start_page: u32, end_page: u32) -> io::Result<bool> {
        let offset = |page: u32| i64::try_from(u64::from(page) * ALIGN).unwrap_or(i64::MAX);
        let result = fallocate(
            &*self.file,
            FallocateFlags::empty(),
            offset(start_page),
            offset(end_page) - offset(start_page),
        );
        match result {
            // Without `fallocate`, a full disk is detected only on write.
            Err(nix::errno::Errno::EOPNOTSUPP) => Ok(false),
            result => Ok(result.map(|()| true)?),
        }
    }

    /// Deallocates a dead record, except for its first page. Returns false if the file system cannot punch
    /// holes.
    pub(crate) fn punch(&self, page: u32, record_pages: u32) -> io::Result<bool> {
        let bytes = |pages: u32| i64::try_from(u64::from(pages) * ALIGN).unwrap_or(i64::MAX);
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let pages = record_pages - 1;
        if pages == 0 {
            return Ok(true);
        }
        match fallocate(&*self.file, mode, bytes(page + 1), bytes(pages)) {
            Err(nix::errno::Errno::EOPNOTSUPP) => Ok(false),
            result => Ok(result.map(|()| true)?),
        }
    }

    /// Length of the file, in whole pages.
    pub(crate) fn pages(&self) -> io::Result<u32> {
        Ok(u32::try_from(self.file.metadata()?.len().div_ceil(ALIGN)).unwrap_or(u32::MAX))
    }

    /// The number of pages of the file that take no space.
    pub(crate) fn unallocated_pages(&self) -> io::Result<u32> {
        let metadata = self.file.metadata()?;
        let bytes = metadata.len().saturating_sub(metadata.blocks() * SECTOR_BYTES as u64);
        Ok(u32::try_from(bytes / ALIGN).unwrap_or(u32::MAX))
    }

    /// Truncates the file at `page`.
    pub(crate) fn truncate(&self, page: u32) -> io::Result<()> {
        self.file.set_len(u64::from(page) * ALIGN)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

fn encode_file_header(number: u32, nonce: u64) -> [u8; FILE_HEADER_BYTES] {
    let mut head = [0; FILE_HEADER_BYTES];
    head[..4].copy_from_slice(&MAGIC);
    head[4..8].copy_from_slice(&FORMAT.to_be_bytes());
    head[8..12].copy_from_slice(&number.to_be_bytes());
    head[12..20].copy_from_slice(&nonce.to_be_bytes());
    let crc = crc32fast::hash(&head[..20]);
    head[20..].copy_from_slice(&crc.to_be_bytes());
    head
}

#[cfg(test)]
mod tests;

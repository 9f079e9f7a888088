//! One file of records.
//!
//! Its first 4 KiB say which extent it is, and have the nonce that each of its records repeats. Places that the disk cannot read are
//! passed over like damaged ones.

use std::{
    collections::HashMap,
    fs::{File, OpenOptions},
    io::{self, IoSliceMut},
    ops::Range,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use nix::fcntl::{FallocateFlags, FcntlArg, OFlag, fallocate, fcntl};
use rustix::io::{ReadWriteFlags, preadv2};

use crate::{
    BlockId, OpenError, ReadError,
    buffers::BUFFERS,
    error::is_bad_place,
    output::Output,
    record::{
        ALIGN, CHUNK_BYTES, HEAD_BYTES_MAX, HEADER_BYTES, Hash, Header, PAGE_BYTES, Spot, hash, head_bytes,
        room,
    },
};

const MAGIC: [u8; 4] = *b"LSEX";
/// The form of what is in an extent.
const FORMAT: u32 = 2;
const HEAD_BYTES: usize = 24;
/// A disk writes no less at a time.
const SECTOR_BYTES: usize = 512;
/// What is looked through at a time for the next record behind a damaged one.
const WINDOW_BYTES: usize = 1 << 20;
/// So long an extent stays after a record in it could not be read. By then there is another copy of what it had, if that is possible;
/// and some places can be read again after a restart.
const KEPT: Duration = Duration::from_secs(24 * 3_600);

/// An extent. Clones are of the same file.
#[derive(Debug, Clone)]
pub(crate) struct Extent {
    pub(crate) number: u32,
    pub(crate) nonce: u64,
    file: Arc<File>,
    /// Since when it is known that there may be a record which the disk cannot read.
    hidden: Arc<OnceLock<Instant>>,
    /// Whether records are read from the disk if the page cache does not have them.
    waits: bool,
}

/// Where an extent's file is.
pub(crate) fn path(folder: &Path, number: u32) -> PathBuf {
    folder.join(format!("{number:08x}.extent"))
}

/// Whether a file has nothing but zeros from a place on, in units of 4 KiB. What cannot be read may be anything.
pub(crate) fn is_blank_from(path: &Path, at: u32) -> io::Result<bool> {
    let (file, mut from) = (File::open(path)?, u64::from(at) * ALIGN);
    let (mut window, zeros) = (vec![0; WINDOW_BYTES], vec![0; WINDOW_BYTES]);
    loop {
        match file.read_at(&mut window, from) {
            Ok(0) => return Ok(true),
            Ok(read) if window[..read] == zeros[..read] => from += read as u64,
            Err(error) if !is_bad_place(&error) => return Err(error),
            _ => return Ok(false),
        }
    }
}

/// Which extent a file is, by its name.
pub(crate) fn number_of(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?.strip_suffix(".extent")?;
    u32::from_str_radix(name, 16).ok().filter(|_| name.len() == 8)
}

impl Extent {
    fn new(number: u32, nonce: u64, file: File) -> Self {
        // Otherwise the file system notes when a file was read first after each write, and a read may wait for its journal.
        if let Err(error) = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_NOATIME)) {
            tracing::debug!(%error, extent = number, "could not disable access times for the extent");
        }
        Self { number, nonce, file: Arc::new(file), hidden: Arc::default(), waits: true }
    }

    /// Begins an extent. It is there for good once the folder is synced.
    pub(crate) fn create(folder: &Path, number: u32) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path(folder, number))?;
        let nonce = rand::random();
        file.write_all_at(&head(number, nonce), 0)?;
        Ok(Self::new(number, nonce, file))
    }

    /// Opens an extent. Where its beginning is damaged, its records tell what is needed of it. `None`: none of them is whole.
    pub(crate) fn open(folder: &Path, number: u32) -> Result<Option<Self>, OpenError> {
        let path = path(folder, number);
        let failed = |source| OpenError::Io { path: path.clone(), source };
        let file = OpenOptions::new().read(true).write(true).open(&path).map_err(failed)?;
        let mut extent = Self::new(number, 0, file);
        let mut found = [0; HEAD_BYTES];
        match extent.fill(&mut found, 0) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) if is_bad_place(&error) => found = [0; HEAD_BYTES],
            Err(error) => return Err(failed(error)),
        }
        let number_at =
            |at: usize| u32::from_be_bytes([found[at], found[at + 1], found[at + 2], found[at + 3]]);
        let mut nonce = [0; 8];
        nonce.copy_from_slice(&found[12..20]);
        extent.nonce = u64::from_be_bytes(nonce);
        if found == head(number, extent.nonce) {
            return Ok(Some(extent));
        }
        let is_sound = number_at(20) == crc32fast::hash(&found[..20]);
        if !is_sound && let Some(extent) = extent.by_records().map_err(failed)? {
            tracing::warn!(extent = number, "the beginning of an extent is damaged; its records are not");
            return Ok(Some(extent));
        }
        if is_sound && found.starts_with(&MAGIC) && number_at(4) != FORMAT {
            return Err(OpenError::Format { path, found: number_at(4), known: FORMAT });
        }
        Ok(None)
    }

    /// The same extent for those who cannot wait: a record is read only if the page cache has all that is needed of it.
    pub(crate) fn without_waiting(self) -> Self {
        Self { waits: false, ..self }
    }

    /// The same extent with the nonce of its records. Stored data may look like records too, but these lie inside the real ones, so the
    /// nonce wins whose intact records cover most of the file.
    fn by_records(&self) -> io::Result<Option<Self>> {
        let (mut covered, mut at, last) = (HashMap::<u64, u32>::new(), 1, self.pages()?);
        while at < last {
            let mut head = [0; HEADER_BYTES];
            self.fill_if_good(&mut head, u64::from(at) * ALIGN)?;
            let candidate = Self { nonce: Header::nonce(&head), ..self.clone() };
            let pages = match candidate.header(at)? {
                // No data lies in front of the first record.
                Some(_) if at == 1 => return Ok(Some(candidate)),
                Some(header) if candidate.read(header.id, at, 0..header.bytes).is_ok() => room(header.bytes),
                _ => 0,
            };
            if pages > 0 {
                *covered.entry(candidate.nonce).or_default() += pages;
            }
            at = at.saturating_add(pages.max(1));
        }
        Ok(covered
            .into_iter()
            .max_by_key(|(_, pages)| *pages)
            .map(|(nonce, _)| Self { nonce, ..self.clone() }))
    }

    /// Shows each record and where it stands, in order. What is damaged is passed over; returns where the last one ends,
    /// and how many gaps there were.
    pub(crate) fn visit(
        &self,
        mut look: impl FnMut(u32, &Header) -> io::Result<()>,
    ) -> io::Result<(u32, usize)> {
        let last = self.pages()?;
        let (mut at, mut end, mut gaps) = (1, 1, 0);
        while at < last {
            match self.header(at)? {
                Some(header) => {
                    gaps += usize::from(at != end);
                    look(at, &header)?;
                    at = at.saturating_add(room(header.bytes));
                    end = at;
                }
                None => at = self.next_record(at + 1, last)?,
            }
        }
        Ok((end, gaps))
    }

    /// The next place from `at` on where a record may be.
    fn next_record(&self, at: u32, last: u32) -> io::Result<u32> {
        let mut window = vec![0; WINDOW_BYTES];
        let mut start = at;
        while start < last {
            let read = self.read_window(&mut window, u64::from(start) * ALIGN)?;
            for (place, bytes) in (start..).zip(window[..read].chunks(PAGE_BYTES)) {
                let head = bytes.first_chunk::<HEADER_BYTES>();
                if head.is_some_and(|head| Header::promises(head, self.spot(place)).is_some()) {
                    return Ok(place);
                }
            }
            let passed = u32::try_from(read.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX);
            start = start.saturating_add(passed.max(1));
        }
        Ok(last)
    }

    /// Reads what there is from a place on. What the disk cannot read is blank.
    fn read_window(&self, window: &mut [u8], from: u64) -> io::Result<usize> {
        match self.read_some(window, from) {
            Err(error) if is_bad_place(&error) => {}
            read => return read,
        }
        for (number, page) in (0..).zip(window.chunks_mut(PAGE_BYTES)) {
            if !self.fill_if_good(page, from + number * ALIGN)? {
                page.fill(0);
            }
        }
        Ok(window.len())
    }

    /// Whether the extent has to stay for now, because of records that could not be read.
    pub(crate) fn is_kept(&self) -> bool {
        self.hidden.get().is_some_and(|since| since.elapsed() < KEPT)
    }

    fn spot(&self, at: u32) -> Spot {
        Spot { nonce: self.nonce, at }
    }

    /// The record at a place, without its body; `None`: there is none, or it is damaged.
    pub(crate) fn header(&self, at: u32) -> io::Result<Option<Header>> {
        // How many hashes there are is not known before. The file has room for all: it ends with a whole page.
        let mut head = [0; HEAD_BYTES_MAX];
        let is_there = self.fill_if_good(&mut head, u64::from(at) * ALIGN)?;
        Ok(Header::decode(&head, self.spot(at)).filter(|_| is_there))
    }

    /// Reads as many bytes; whether there were so many.
    fn fill(&self, into: &mut [u8], from: u64) -> io::Result<bool> {
        #[cfg(test)]
        tests::pass_sectors(from, into.len())?;
        let read =
            if self.waits { self.file.read_exact_at(into, from) } else { self.read_cached(into, from) };
        match read {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| true),
        }
    }

    /// The same for bytes that may be a record's head: if the disk cannot read them, they are not there.
    fn fill_if_good(&self, into: &mut [u8], from: u64) -> io::Result<bool> {
        match self.fill(into, from) {
            Err(error) if is_bad_place(&error) => {
                self.hidden.get_or_init(Instant::now);
                Ok(false)
            }
            filled => filled,
        }
    }

    /// Reads as many bytes, if the page cache has them all. Some file systems do not tell, as if it had none.
    fn read_cached(&self, into: &mut [u8], from: u64) -> io::Result<()> {
        let bytes = into.len();
        let read = preadv2(&*self.file, &mut [IoSliceMut::new(into)], from, ReadWriteFlags::NOWAIT);
        // Whatever else is wrong, those who wait for the disk find out.
        if read == Ok(bytes) { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    /// Reads as many bytes as there are, and at least one, unless the file ends there.
    fn read_some(&self, into: &mut [u8], from: u64) -> io::Result<usize> {
        #[cfg(test)]
        tests::pass_sectors(from, into.len())?;
        self.file.read_at(into, from)
    }

    /// Reads a part of the body of the record at a place, and checks all that it reads.
    pub(crate) fn read(&self, id: BlockId, at: u32, range: Range<usize>) -> Result<Bytes, ReadError> {
        let failed = |source| ReadError::of(id, source);
        let header = self.header(at).map_err(failed)?;
        let header = header.filter(|header| header.id == id).ok_or(ReadError::Damaged { id, at: 0 })?;
        let range = range.start.min(header.bytes)..range.end.min(header.bytes);
        let first = range.start / CHUNK_BYTES;
        let start = first * CHUNK_BYTES;
        let end = range.end.next_multiple_of(CHUNK_BYTES).min(header.bytes);
        let mut chunks = BUFFERS.take(end.saturating_sub(start));
        let body = u64::from(at) * ALIGN + head_bytes(header.bytes) as u64;
        if !self.fill(chunks.as_mut(), body + start as u64).map_err(failed)? {
            return Err(ReadError::Damaged { id, at: start });
        }
        match header.first_damaged(first, chunks.as_ref()) {
            Some(chunk) => Err(ReadError::Damaged { id, at: chunk * CHUNK_BYTES }),
            None => Ok(chunks.freeze().slice(range.start - start..range.end - start)),
        }
    }

    /// Whether the writing of a record was cut off: a part of it is not as it should be, and there a page is still blank. What has
    /// rotted is not.
    pub(crate) fn is_unfinished(&self, at: u32, header: &Header) -> bool {
        let start = head_bytes(header.bytes);
        let mut record = vec![0; start + header.bytes];
        if let Err(error) = self.file.read_exact_at(&mut record, u64::from(at) * ALIGN) {
            return error.kind() == io::ErrorKind::UnexpectedEof;
        }
        // The last bytes of a block may be zeros.
        let is_blank = |page: &[u8]| page.len() >= SECTOR_BYTES && page.iter().all(|byte| *byte == 0);
        let is_cut_off = |(number, wanted): (usize, &Hash)| {
            let from = start + number * CHUNK_BYTES;
            let to = record.len().min(from + CHUNK_BYTES);
            hash(&record[from..to]) != *wanted
                && record[from / PAGE_BYTES * PAGE_BYTES..to].chunks(PAGE_BYTES).any(is_blank)
        };
        header.hashes.iter().enumerate().any(is_cut_off)
    }

    /// What a record at a place begins with.
    pub(crate) fn encode(&self, at: u32, header: &Header) -> Vec<u8> {
        header.encode(self.spot(at))
    }

    /// The way to write records to the extent, whose file is in this folder.
    pub(crate) fn output(&self, folder: &Path) -> Output {
        Output::new(&path(folder, self.number), Arc::clone(&self.file))
    }

    /// Has the file system set room aside up to a place; whether it can.
    pub(crate) fn reserve(&self, from: u32, to: u32) -> io::Result<bool> {
        let offset = |at: u32| i64::try_from(u64::from(at) * ALIGN).unwrap_or(i64::MAX);
        let reserved =
            fallocate(&*self.file, FallocateFlags::empty(), offset(from), offset(to) - offset(from));
        match reserved {
            // Some file systems have no such thing, and find out when they write.
            Err(nix::errno::Errno::EOPNOTSUPP) => Ok(false),
            reserved => Ok(reserved.map(|()| true)?),
        }
    }

    /// Frees the space of a dead record, but for its first page; whether the file system can do that.
    pub(crate) fn punch(&self, at: u32, header: &Header) -> io::Result<bool> {
        let bytes = |pages: u32| i64::try_from(u64::from(pages) * ALIGN).unwrap_or(i64::MAX);
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let pages = room(header.bytes) - 1;
        if pages == 0 {
            return Ok(true);
        }
        match fallocate(&*self.file, mode, bytes(at + 1), bytes(pages)) {
            Err(nix::errno::Errno::EOPNOTSUPP) => Ok(false),
            punched => Ok(punched.map(|()| true)?),
        }
    }

    /// Length of the file, in whole pages.
    pub(crate) fn pages(&self) -> io::Result<u32> {
        Ok(u32::try_from(self.file.metadata()?.len().div_ceil(ALIGN)).unwrap_or(u32::MAX))
    }

    /// Gives back what is behind a place.
    pub(crate) fn cut(&self, at: u32) -> io::Result<()> {
        self.file.set_len(u64::from(at) * ALIGN)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

fn head(number: u32, nonce: u64) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..4].copy_from_slice(&MAGIC);
    head[4..8].copy_from_slice(&FORMAT.to_be_bytes());
    head[8..12].copy_from_slice(&number.to_be_bytes());
    head[12..20].copy_from_slice(&nonce.to_be_bytes());
    let sum = crc32fast::hash(&head[..20]);
    head[20..].copy_from_slice(&sum.to_be_bytes());
    head
}

#[cfg(test)]
mod tests;

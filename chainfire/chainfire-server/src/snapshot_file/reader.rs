//! Reads an untrusted bbolt database one page at a time.
//!
//! Reading terminates on any corrupt input: a bucket traversal visits at most as many pages as the file has,
//! and keys must be strictly increasing.

use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;

use super::{
    FileError,
    page::{
        BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, LEAF, META_BYTES, Meta, u32_at,
        u64_at,
    },
};

/// Maximum total size of the pages on the path from the root to a row.
const PATH_BYTES_MAX: u64 = 256 << 20;
/// Accepted page sizes. The bound stops a file from forcing large allocations.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 1_024..=65_536;

/// A bbolt database reader.
#[derive(Debug)]
pub(crate) struct Reader<F> {
    file: F,
    meta: Meta,
}

/// A row of a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The row is a bucket itself.
    is_bucket: bool,
}

impl<F: Read + Seek> Reader<F> {
    /// Opens the database in the first `bytes` bytes of `file`.
    pub(crate) fn open(mut file: F, bytes: u64) -> Result<Self, FileError> {
        let first = meta_at(&mut file, 0, bytes)?.ok_or(FileError::Foreign)?;
        if !PAGE_SIZES.contains(&first.page_bytes) {
            return Err(FileError::Foreign);
        }
        let second = meta_at(&mut file, first.page_bytes.into(), bytes)?;
        let second = second.filter(|second| second.page_bytes == first.page_bytes);
        let meta = second.into_iter().chain([first]).max_by_key(|meta| meta.transaction).unwrap_or(first);
        // Pages beyond the end of the file are either free, or are reported as corrupt when read.
        let pages = meta.pages.min(bytes / u64::from(meta.page_bytes));
        Ok(Self { file, meta: Meta { pages, ..meta } })
    }

    /// Iterates over a bucket's rows in key order. Returns `None` if the bucket does not exist.
    pub(crate) fn rows(&mut self, bucket: &str) -> Result<Option<Rows<'_, F>>, FileError> {
        let root = self.meta.root;
        let bucket_row =
            self.walk(root)?.find(|row| row.as_ref().map_or(true, |row| row.key == bucket.as_bytes()));
        let Some(Row { value, is_bucket, .. }) = bucket_row.transpose()? else { return Ok(None) };
        let damaged = FileError::Page { page: root, what: "an invalid bucket" };
        match u64_at(&value, 0).filter(|_| is_bucket && value.len() >= BUCKET_BYTES) {
            Some(0) => {
                let inline = Page::decode(value.slice(BUCKET_BYTES..), root)?;
                Ok(Some(Rows { reader: self, path: vec![inline], pages_visited: 0, last_key: None }))
            }
            Some(root) => self.walk(root).map(Some),
            None => Err(damaged),
        }
    }

    fn walk(&mut self, root: u64) -> Result<Rows<'_, F>, FileError> {
        let mut rows = Rows { reader: self, path: Vec::new(), pages_visited: 0, last_key: None };
        rows.descend(root)?;
        Ok(rows)
    }

    /// Reads a page and its overflow pages.
    fn read_page(&mut self, number: u64, bytes_max: u64) -> Result<Page, FileError> {
        let damaged = |what| FileError::Page { page: number, what };
        if number >= self.meta.pages {
            return Err(damaged("it is not in the file"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        self.file.seek(SeekFrom::Start(number * page_bytes))?;
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact(&mut header)?;
        let header = Header::decode(&header).filter(|header| header.number == number);
        let page_count = u64::from(header.ok_or_else(|| damaged("its page id does not match"))?.overflow) + 1;
        if page_count > self.meta.pages - number || page_count * page_bytes > bytes_max {
            return Err(damaged("it is too large"));
        }
        self.file.seek(SeekFrom::Start(number * page_bytes))?;
        let mut bytes = vec![0; usize::try_from(page_count * page_bytes).unwrap_or(usize::MAX)];
        self.file.read_exact(&mut bytes)?;
        Page::decode(bytes.into(), number)
    }
}

/// Reads the meta page at `offset`. Returns `None` if it is missing or invalid.
fn meta_at(file: &mut (impl Read + Seek), offset: u64, bytes: u64) -> Result<Option<Meta>, FileError> {
    let mut page = [0; HEADER_BYTES + META_BYTES];
    if offset + page.len() as u64 > bytes {
        return Ok(None);
    }
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut page)?;
    Ok(Meta::decode(&page[HEADER_BYTES..]))
}

/// A leaf or branch page, with a cursor over its elements.
#[derive(Debug)]
struct Page {
    number: u64,
    bytes: Bytes,
    is_leaf: bool,
    elements: usize,
    next: usize,
}

impl Page {
    fn decode(bytes: Bytes, number: u64) -> Result<Self, FileError> {
        let damaged = |what| FileError::Page { page: number, what };
        let header = Header::decode(&bytes).ok_or_else(|| damaged("it is too short"))?;
        if ![LEAF, BRANCH].contains(&header.kind) {
            return Err(damaged("it is neither leaf nor branch"));
        }
        let elements = usize::from(header.elements);
        Ok(Self { number, bytes, is_leaf: header.kind == LEAF, elements, next: 0 })
    }

    /// Advances the cursor and returns the element's offset.
    fn next_element(&mut self) -> Option<usize> {
        let number = (self.next < self.elements).then_some(self.next)?;
        self.next += 1;
        Some(HEADER_BYTES + number * ELEMENT_BYTES)
    }

    /// Decodes a leaf element. Returns `None` if it points outside the page.
    fn row(&self, element_offset: usize) -> Option<Row> {
        let field = |offset| {
            Some(usize::try_from(u32_at(&self.bytes, element_offset + offset)?).unwrap_or(usize::MAX))
        };
        let key = element_offset.checked_add(field(4)?)?;
        let value = key.checked_add(field(8)?)?;
        let end = value.checked_add(field(12)?).filter(|end| *end <= self.bytes.len())?;
        let is_bucket = u32_at(&self.bytes, element_offset)? & IS_BUCKET != 0;
        Some(Row { key: self.bytes.slice(key..value), value: self.bytes.slice(value..end), is_bucket })
    }
}

/// An iterator over a bucket's rows. It ends after the first error.
#[derive(Debug)]
pub(crate) struct Rows<'a, F> {
    reader: &'a mut Reader<F>,
    /// The pages from the root to the next row.
    path: Vec<Page>,
    pages_visited: u64,
    last_key: Option<Bytes>,
}

impl<F: Read + Seek> Rows<'_, F> {
    fn descend(&mut self, number: u64) -> Result<(), FileError> {
        self.pages_visited += 1;
        if self.pages_visited > self.reader.meta.pages {
            return Err(FileError::Page { page: number, what: "it is in the tree more than once" });
        }
        let path_bytes: u64 = self.path.iter().map(|page| page.bytes.len() as u64).sum();
        let page = self.reader.read_page(number, PATH_BYTES_MAX.saturating_sub(path_bytes))?;
        self.path.push(page);
        Ok(())
    }

    fn step(&mut self) -> Result<Option<Row>, FileError> {
        while let Some(page) = self.path.last_mut() {
            let number = page.number;
            let damaged = |what| FileError::Page { page: number, what };
            let Some(element_offset) = page.next_element() else {
                self.path.pop();
                continue;
            };
            if !page.is_leaf {
                let child =
                    u64_at(&page.bytes, element_offset + 8).ok_or_else(|| damaged("it is too short"))?;
                self.descend(child)?;
                continue;
            }
            let row = page.row(element_offset).ok_or_else(|| damaged("a row is out of bounds"))?;
            if self.last_key.as_ref().is_some_and(|last| *last >= row.key) {
                return Err(damaged("its keys are not in order"));
            }
            self.last_key = Some(row.key.clone());
            return Ok(Some(row));
        }
        Ok(None)
    }
}

impl<F: Read + Seek> Iterator for Rows<'_, F> {
    type Item = Result<Row, FileError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.step();
        if row.is_err() {
            self.path.clear();
        }
        row.transpose()
    }
}

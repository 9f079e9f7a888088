//! Reads a database that anybody may have written, a page at a time.
//!
//! However it is damaged, reading it ends: no walk through a bucket looks at more pages than there are, and keys must
//! rise.

use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;

use super::{
    FileError,
    page::{
        BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, LEAF, META_BYTES, Meta, u32_at,
        u64_at,
    },
};

/// Bytes of the pages between the root and a row, at most.
const WAY_BYTES_MAX: u64 = 256 << 20;
/// What pages may have bytes, so that no file makes the reader take more.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 1_024..=65_536;

/// A database.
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
    /// The database in the first `bytes` of a file.
    pub(crate) fn open(mut file: F, bytes: u64) -> Result<Self, FileError> {
        let first = meta_at(&mut file, 0, bytes)?.ok_or(FileError::Foreign)?;
        if !PAGE_SIZES.contains(&first.page_bytes) {
            return Err(FileError::Foreign);
        }
        let second = meta_at(&mut file, first.page_bytes.into(), bytes)?;
        let second = second.filter(|second| second.page_bytes == first.page_bytes);
        let meta = second.into_iter().chain([first]).max_by_key(|meta| meta.transaction).unwrap_or(first);
        // Pages that are not in the file are free ones, or it is damaged, which is found out when they are read.
        let pages = meta.pages.min(bytes / u64::from(meta.page_bytes));
        Ok(Self { file, meta: Meta { pages, ..meta } })
    }

    /// The rows of a bucket, in order; `None`: there is no such bucket.
    pub(crate) fn rows(&mut self, bucket: &str) -> Result<Option<Rows<'_, F>>, FileError> {
        let root = self.meta.root;
        let found =
            self.walk(root)?.find(|row| row.as_ref().map_or(true, |row| row.key == bucket.as_bytes()));
        let Some(Row { value, is_bucket, .. }) = found.transpose()? else { return Ok(None) };
        let damaged = FileError::Page { page: root, what: "an invalid bucket" };
        match u64_at(&value, 0).filter(|_| is_bucket && value.len() >= BUCKET_BYTES) {
            Some(0) => {
                let inline = Page::decode(value.slice(BUCKET_BYTES..), root)?;
                Ok(Some(Rows { reader: self, way: vec![inline], seen: 0, last: None }))
            }
            Some(root) => self.walk(root).map(Some),
            None => Err(damaged),
        }
    }

    fn walk(&mut self, root: u64) -> Result<Rows<'_, F>, FileError> {
        let mut rows = Rows { reader: self, way: Vec::new(), seen: 0, last: None };
        rows.descend(root)?;
        Ok(rows)
    }

    /// A page with those that belong to it.
    fn page(&mut self, number: u64, bytes_max: u64) -> Result<Page, FileError> {
        let damaged = |what| FileError::Page { page: number, what };
        if number >= self.meta.pages {
            return Err(damaged("it is not in the file"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        self.file.seek(SeekFrom::Start(number * page_bytes))?;
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact(&mut header)?;
        let header = Header::decode(&header).filter(|header| header.number == number);
        let taken = u64::from(header.ok_or_else(|| damaged("its page id does not match"))?.overflow) + 1;
        if taken > self.meta.pages - number || taken * page_bytes > bytes_max {
            return Err(damaged("it is too large"));
        }
        self.file.seek(SeekFrom::Start(number * page_bytes))?;
        let mut bytes = vec![0; usize::try_from(taken * page_bytes).unwrap_or(usize::MAX)];
        self.file.read_exact(&mut bytes)?;
        Page::decode(bytes.into(), number)
    }
}

/// The meta on the page that begins there; `None`: there is none, or it is damaged.
fn meta_at(file: &mut (impl Read + Seek), at: u64, bytes: u64) -> Result<Option<Meta>, FileError> {
    let mut page = [0; HEADER_BYTES + META_BYTES];
    if at + page.len() as u64 > bytes {
        return Ok(None);
    }
    file.seek(SeekFrom::Start(at))?;
    file.read_exact(&mut page)?;
    Ok(Meta::decode(&page[HEADER_BYTES..]))
}

/// A leaf or a branch, and which of its elements comes next.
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

    /// The next element's beginning.
    fn element(&mut self) -> Option<usize> {
        let number = (self.next < self.elements).then_some(self.next)?;
        self.next += 1;
        Some(HEADER_BYTES + number * ELEMENT_BYTES)
    }

    /// The row of an element of a leaf; `None`: it is not within the page.
    fn row(&self, at: usize) -> Option<Row> {
        let field = |offset| Some(usize::try_from(u32_at(&self.bytes, at + offset)?).unwrap_or(usize::MAX));
        let key = at.checked_add(field(4)?)?;
        let value = key.checked_add(field(8)?)?;
        let end = value.checked_add(field(12)?).filter(|end| *end <= self.bytes.len())?;
        let is_bucket = u32_at(&self.bytes, at)? & IS_BUCKET != 0;
        Some(Row { key: self.bytes.slice(key..value), value: self.bytes.slice(value..end), is_bucket })
    }
}

/// The rows of a bucket. After an error, there are no more.
#[derive(Debug)]
pub(crate) struct Rows<'a, F> {
    reader: &'a mut Reader<F>,
    /// The pages from the root to the next row.
    way: Vec<Page>,
    /// Pages that were looked at.
    seen: u64,
    last: Option<Bytes>,
}

impl<F: Read + Seek> Rows<'_, F> {
    fn descend(&mut self, number: u64) -> Result<(), FileError> {
        self.seen += 1;
        if self.seen > self.reader.meta.pages {
            return Err(FileError::Page { page: number, what: "it is in the tree more than once" });
        }
        let taken: u64 = self.way.iter().map(|page| page.bytes.len() as u64).sum();
        let page = self.reader.page(number, WAY_BYTES_MAX.saturating_sub(taken))?;
        self.way.push(page);
        Ok(())
    }

    fn step(&mut self) -> Result<Option<Row>, FileError> {
        while let Some(page) = self.way.last_mut() {
            let number = page.number;
            let damaged = |what| FileError::Page { page: number, what };
            let Some(at) = page.element() else {
                self.way.pop();
                continue;
            };
            if !page.is_leaf {
                let below = u64_at(&page.bytes, at + 8).ok_or_else(|| damaged("it is too short"))?;
                self.descend(below)?;
                continue;
            }
            let row = page.row(at).ok_or_else(|| damaged("a row is not within it"))?;
            if self.last.as_ref().is_some_and(|last| *last >= row.key) {
                return Err(damaged("its keys are not in order"));
            }
            self.last = Some(row.key.clone());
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
            self.way.clear();
        }
        row.transpose()
    }
}

//! Writes a bbolt database from sorted rows, one page at a time.
//!
//! The meta pages at the start hold the root page and page count, which are known only at the end. The writer
//! therefore makes two passes and discards the output of the first.

use std::io::{self, Write};

use super::page::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, LEAF, META, Meta, PAGE_BYTES};

/// Target size of a tree node. It is larger than etcd's, which means fewer branches. A single row may exceed
/// it.
const NODE_BYTES: usize = 64 << 10;
/// Pages 0 and 1 are the meta pages.
const FIRST_PAGE: u64 = 2;

/// Writes a database. `fill` is called twice and must add the same rows both times. `open` receives the total
/// size and returns the output.
pub(crate) fn write<W: Write, E: From<io::Error>>(
    open: impl FnOnce(u64) -> W,
    mut fill: impl FnMut(&mut Buckets<'_>) -> Result<(), E>,
) -> Result<W, E> {
    let mut sink = io::sink();
    let mut dry_run = Buckets::new(&mut sink);
    fill(&mut dry_run)?;
    let (root, pages) = dry_run.finish()?;
    let mut out = open(pages * PAGE_BYTES as u64);
    for number in 0..FIRST_PAGE {
        let meta = Meta { page_bytes: to_field(PAGE_BYTES)?, root, pages, transaction: number };
        let header = Header { number, kind: META, elements: 0, overflow: 0 };
        let mut page = [&header.encode()[..], &meta.encode()].concat();
        page.resize(PAGE_BYTES, 0);
        out.write_all(&page)?;
    }
    let mut buckets = Buckets::new(&mut out);
    fill(&mut buckets)?;
    if buckets.finish()? == (root, pages) {
        return Ok(out);
    }
    Err(io::Error::other("the snapshot's contents changed between passes").into())
}

/// Converts a number to its field's integer type.
fn to_field<T: TryFrom<usize>>(number: usize) -> io::Result<T> {
    T::try_from(number).map_err(|_large| io::Error::other("a row is too large for a snapshot"))
}

/// The output and the next free page number.
struct Pages<'a> {
    out: &'a mut dyn Write,
    next: u64,
}

/// Builds the buckets of a database.
pub(crate) struct Buckets<'a> {
    pages: Pages<'a>,
    root: Tree,
}

impl<'a> Buckets<'a> {
    fn new(out: &'a mut dyn Write) -> Self {
        Self { pages: Pages { out, next: FIRST_PAGE }, root: Tree::new() }
    }

    /// Adds a bucket. Buckets must be added in name order, and `fill` must pass rows to its callback in key
    /// order.
    pub(crate) fn bucket<E: From<io::Error>>(
        &mut self,
        name: &str,
        fill: impl FnOnce(&mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut tree = Tree::new();
        fill(&mut |key, value| tree.add(&mut self.pages, 0, key, value))?;
        let root = tree.finish(&mut self.pages)?;
        let bucket = [root.to_le_bytes(), [0; 8]].concat();
        Ok(self.root.add(&mut self.pages, IS_BUCKET, name.as_bytes(), &bucket)?)
    }

    /// Returns the root page number and the total page count.
    fn finish(mut self) -> io::Result<(u64, u64)> {
        Ok((self.root.finish(&mut self.pages)?, self.pages.next))
    }
}

/// A B+tree under construction, with one open node per level. Level 0 holds the leaves.
struct Tree(Vec<Node>);

impl Tree {
    fn new() -> Self {
        Self(vec![Node::new(LEAF)])
    }

    fn add(&mut self, pages: &mut Pages<'_>, kind: u32, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.flush_if_full(pages, 0, key.len() + value.len())?;
        self.0[0].elements.push(Element { kind, page: 0, key_len: key.len(), value_len: value.len() });
        self.0[0].content.extend_from_slice(key);
        self.0[0].content.extend_from_slice(value);
        Ok(())
    }

    /// Writes a level's open node and links it into its parent if `content` more bytes would not fit.
    fn flush_if_full(&mut self, pages: &mut Pages<'_>, level: usize, content: usize) -> io::Result<()> {
        if self.0[level].fits(content) {
            return Ok(());
        }
        self.write(pages, level)
    }

    fn write(&mut self, pages: &mut Pages<'_>, level: usize) -> io::Result<()> {
        let first = self.0[level].first_key().to_vec();
        let page = self.0[level].write(pages)?;
        if self.0.len() == level + 1 {
            self.0.push(Node::new(BRANCH));
        }
        self.flush_if_full(pages, level + 1, first.len())?;
        let parent = &mut self.0[level + 1];
        parent.elements.push(Element { kind: 0, page, key_len: first.len(), value_len: 0 });
        parent.content.extend_from_slice(&first);
        Ok(())
    }

    /// Flushes all levels and returns the root page number.
    fn finish(mut self, pages: &mut Pages<'_>) -> io::Result<u64> {
        let mut level = 0;
        while level + 1 < self.0.len() {
            self.write(pages, level)?;
            level += 1;
        }
        match &self.0[level].elements[..] {
            [only] if level > 0 => Ok(only.page),
            _ => self.0[level].write(pages),
        }
    }
}

struct Element {
    /// The element's flags. Leaves only.
    kind: u32,
    /// The child page. Branches only.
    page: u64,
    key_len: usize,
    value_len: usize,
}

/// A tree node under construction.
struct Node {
    kind: u16,
    elements: Vec<Element>,
    /// The concatenated keys and values.
    content: Vec<u8>,
}

impl Node {
    fn new(kind: u16) -> Self {
        Self { kind, elements: Vec::new(), content: Vec::new() }
    }

    fn first_key(&self) -> &[u8] {
        &self.content[..self.elements.first().map_or(0, |first| first.key_len)]
    }

    fn fits(&self, content: usize) -> bool {
        let elements = (self.elements.len() + 1) * ELEMENT_BYTES;
        self.elements.is_empty() || HEADER_BYTES + elements + self.content.len() + content <= NODE_BYTES
    }

    /// Writes and clears the node. Returns its page number.
    fn write(&mut self, pages: &mut Pages<'_>) -> io::Result<u64> {
        let bytes = HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.content.len();
        let page_count = bytes.div_ceil(PAGE_BYTES);
        let number = pages.next;
        let kind = self.kind;
        let overflow = to_field(page_count - 1)?;
        let header = Header { number, kind, elements: to_field(self.elements.len())?, overflow };
        let mut page = Vec::with_capacity(page_count * PAGE_BYTES);
        page.extend(header.encode());
        let mut key_offset = self.elements.len() * ELEMENT_BYTES;
        for element in self.elements.drain(..) {
            page.extend(element.encode(kind, key_offset)?);
            key_offset = key_offset + element.key_len + element.value_len - ELEMENT_BYTES;
        }
        page.append(&mut self.content);
        page.resize(page_count * PAGE_BYTES, 0);
        pages.out.write_all(&page)?;
        pages.next += u64::from(overflow) + 1;
        Ok(number)
    }
}

impl Element {
    /// Encodes the element for a page of `kind`. `key_offset` is relative to the element's start.
    fn encode(&self, kind: u16, key_offset: usize) -> io::Result<[u8; ELEMENT_BYTES]> {
        let key_offset: u32 = to_field(key_offset)?;
        let key: u32 = to_field(self.key_len)?;
        let mut bytes = [0; ELEMENT_BYTES];
        if kind == BRANCH {
            bytes[..4].copy_from_slice(&key_offset.to_le_bytes());
            bytes[4..8].copy_from_slice(&key.to_le_bytes());
            bytes[8..].copy_from_slice(&self.page.to_le_bytes());
        } else {
            bytes[..4].copy_from_slice(&self.kind.to_le_bytes());
            bytes[4..8].copy_from_slice(&key_offset.to_le_bytes());
            bytes[8..12].copy_from_slice(&key.to_le_bytes());
            bytes[12..].copy_from_slice(&to_field::<u32>(self.value_len)?.to_le_bytes());
        }
        Ok(bytes)
    }
}

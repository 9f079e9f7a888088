//! The index of one disk of a backup, while it is being built.

use std::collections::BTreeMap;

use crate::volumes::CHUNK_BYTES;

pub(super) const CHUNKS_PER_PAGE: usize = 1_024;
pub(super) const DIGEST_BYTES: usize = 32;
pub(super) const ZERO_DIGEST: [u8; DIGEST_BYTES] = [0; DIGEST_BYTES];
const PAGE_BYTES: usize = CHUNKS_PER_PAGE * DIGEST_BYTES;

/// Index pages by number. Missing pages and entries stand for zeros. Takes 32 MiB per TiB of data.
#[derive(Debug, Default)]
pub(crate) struct DiskIndex(BTreeMap<usize, Vec<u8>>);

impl DiskIndex {
    pub(super) fn set_page(&mut self, number: usize, page: Vec<u8>) {
        self.0.insert(number, page);
    }

    /// Sets the digest of the chunk at `offset`.
    pub(super) fn set(&mut self, offset: u64, digest: [u8; DIGEST_BYTES]) {
        let chunk = chunk_count(offset);
        let number = chunk / CHUNKS_PER_PAGE;
        if digest == ZERO_DIGEST && !self.0.contains_key(&number) {
            return;
        }
        let page = self.0.entry(number).or_default();
        page.resize(PAGE_BYTES, 0);
        let start = chunk % CHUNKS_PER_PAGE * DIGEST_BYTES;
        page[start..start + DIGEST_BYTES].copy_from_slice(&digest);
    }

    /// Returns all pages of a disk of `size_bytes`.
    pub(super) fn into_pages(mut self, size_bytes: u64) -> impl Iterator<Item = Vec<u8>> {
        let index_bytes = chunk_count(size_bytes) * DIGEST_BYTES;
        (0..index_bytes.div_ceil(PAGE_BYTES)).map(move |number| {
            let mut page = self.0.remove(&number).unwrap_or_default();
            page.resize(PAGE_BYTES.min(index_bytes - number * PAGE_BYTES), 0);
            page
        })
    }
}

fn chunk_count(bytes: u64) -> usize {
    usize::try_from(bytes.div_ceil(CHUNK_BYTES as u64)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_apply_to_the_base_of_a_grown_disk() {
        let mut index = DiskIndex::default();
        index.set_page(0, [[1; DIGEST_BYTES], [2; DIGEST_BYTES]].concat());
        index.set(2 << 30, [3; DIGEST_BYTES]);
        index.set(1 << 20, ZERO_DIGEST);

        let pages: Vec<_> = index.into_pages((2 << 30) + 512).collect();

        let mut first = vec![1; DIGEST_BYTES];
        first.resize(PAGE_BYTES, 0);
        assert_eq!(pages, [first, vec![0; PAGE_BYTES], vec![3; DIGEST_BYTES]]);
    }
}

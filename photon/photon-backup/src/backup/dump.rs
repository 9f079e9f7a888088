//! A dump: one service's records in a file, independent of any backend.
//!
//! Records are in key order. Each key and each value follows its length, a big-endian `u32`.

use std::{
    collections::VecDeque,
    fs::File,
    io::{BufRead as _, BufReader, BufWriter, Read as _, Seek as _, SeekFrom, Write as _},
    mem,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use flaredb_proto::limits::BATCH_BYTES_MAX as FIELD_BYTES_MAX;
use metadata_store::{Commit, MetadataStore, Namespace, Record, Version, Write, maintenance::RestoreTarget};

/// The limits of a commit, unless one record is larger. ChainFire accepts 128 operations and 1.5 MiB.
const WRITES_MAX: usize = 100;
const COMMIT_BYTES_MAX: usize = 1 << 20;

/// The size at which a page of an [`Index`] ends.
const PAGE_BYTES: usize = 256 << 10;

pub(crate) fn file_name(service: Namespace) -> String {
    format!("{}.records", service.name)
}

/// Dumps a service's records at one revision.
pub(crate) async fn save(store: &dyn MetadataStore, service: Namespace, file: &Path) -> Result<()> {
    let mut output = BufWriter::new(File::create(file)?);
    let mut records = store.stream_under(service.prefix);
    while let Some(record) = records.try_next().await? {
        for field in [record.key.as_bytes(), &record.value[..]] {
            output.write_all(&u32::try_from(field.len())?.to_be_bytes())?;
            output.write_all(field)?;
        }
    }
    Ok(output.flush()?)
}

/// Loads a dump into an empty store that no service uses.
pub(crate) async fn load(file: &Path, store: &dyn MetadataStore) -> Result<()> {
    let mut reader = Reader::open(file)?;
    let mut batch = Batch::default();
    while let Some((key, value)) = reader.read_record()? {
        if let Some(writes) = batch.push(Write::Put { key, value }) {
            store.commit(Commit { writes, ..Commit::default() }).await?;
        }
    }
    if let Some(writes) = batch.take() {
        store.commit(Commit { writes, ..Commit::default() }).await?;
    }
    Ok(())
}

/// Makes a fenced store equal to a dump. It writes only the differences, which keeps the outage short.
pub(crate) async fn apply(file: &Path, target: &dyn RestoreTarget) -> Result<()> {
    let mut reader = Reader::open(file)?;
    let mut desired = reader.read_record()?;
    let mut page = VecDeque::from(target.read(Bytes::new()).await?);
    let mut batch = Batch::default();
    while desired.is_some() || !page.is_empty() {
        // Take the smaller key, or both if they are equal.
        let old = page.pop_front_if(|old| desired.as_ref().is_none_or(|(key, _)| old.key <= *key));
        let new = desired.take_if(|(key, _)| old.as_ref().is_none_or(|old| old.key == *key));
        if let Some(old) = old.as_ref().filter(|_| page.is_empty()) {
            page = target.read(format!("{}\0", old.key).into()).await?.into();
        }
        if new.is_some() {
            desired = reader.read_record()?;
        }
        let write = match (old, new) {
            (Some(old), Some((_, value))) if old.value == value => None,
            (_, Some((key, value))) => Some(Write::Put { key, value }),
            (old, None) => old.map(|old| Write::Delete { key: old.key }),
        };
        if let Some(writes) = write.and_then(|write| batch.push(write)) {
            target.write(writes).await?;
        }
    }
    if let Some(writes) = batch.take() {
        target.write(writes).await?;
    }
    Ok(())
}

/// Finds a dump's records by prefix.
pub(crate) struct Index {
    file: PathBuf,
    pages: Vec<PageStart>,
}

pub(crate) struct PageStart {
    first_key: String,
    offset: u64,
}

impl Index {
    /// Reads the whole dump.
    pub(crate) fn build(file: &Path) -> Result<Self> {
        let mut reader = Reader::open(file)?;
        let mut pages = Vec::new();
        let mut offset = 0;
        while let Some(first) = reader.read_page()?.into_iter().next() {
            pages.push(PageStart { first_key: first.key, offset });
            offset = reader.0.stream_position()?;
        }
        Ok(Self { file: file.to_owned(), pages })
    }

    /// The pages that can hold keys with the prefix.
    pub(crate) fn pages(&self, prefix: &str) -> &[PageStart] {
        let before = self.pages.partition_point(|page| page.first_key.as_str() < prefix);
        let inside = self.pages[before..].partition_point(|page| page.first_key.starts_with(prefix));
        &self.pages[before.saturating_sub(1)..before + inside]
    }

    /// Reads a page's records with the prefix. A dump has no versions.
    pub(crate) fn read(&self, page: &PageStart, prefix: &str) -> Result<Vec<Record>> {
        let mut reader = Reader::open(&self.file)?;
        reader.0.seek(SeekFrom::Start(page.offset))?;
        let mut records = reader.read_page()?;
        records.retain(|record| record.key.starts_with(prefix));
        Ok(records)
    }
}

struct Reader(BufReader<File>);

impl Reader {
    fn open(file: &Path) -> Result<Self> {
        Ok(Self(BufReader::new(File::open(file)?)))
    }

    fn read_page(&mut self) -> Result<Vec<Record>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((key, value)) = self.read_record()?
        {
            bytes += key.len() + value.len();
            records.push(Record { key, value, version: Version::ABSENT });
        }
        Ok(records)
    }

    fn read_record(&mut self) -> Result<Option<(String, Bytes)>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let key = String::from_utf8(self.read_field()?)?;
        Ok(Some((key, self.read_field()?.into())))
    }

    fn read_field(&mut self) -> Result<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length))?;
        ensure!(length <= FIELD_BYTES_MAX, "a record has {length} bytes; the limit is {FIELD_BYTES_MAX}");
        let mut field = vec![0; length];
        self.0.read_exact(&mut field)?;
        Ok(field)
    }
}

#[derive(Default)]
struct Batch {
    writes: Vec<Write>,
    bytes: usize,
}

impl Batch {
    /// Adds a write. Returns the earlier ones if it does not fit into their commit.
    fn push(&mut self, write: Write) -> Option<Vec<Write>> {
        let bytes = match &write {
            Write::Put { key, value } => key.len() + value.len(),
            Write::Delete { key } => key.len(),
        };
        let is_full = self.writes.len() == WRITES_MAX || self.bytes + bytes > COMMIT_BYTES_MAX;
        let earlier = if is_full { self.take() } else { None };
        self.writes.push(write);
        self.bytes += bytes;
        earlier
    }

    fn take(&mut self) -> Option<Vec<Write>> {
        Some(mem::take(self).writes).filter(|writes| !writes.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs, sync::Mutex};

    use metadata_store::StoreError;

    use super::*;

    /// A target with short pages. It rejects writes that change nothing.
    struct MemoryTarget(Mutex<BTreeMap<String, Bytes>>);

    #[tonic::async_trait]
    impl RestoreTarget for MemoryTarget {
        async fn fence(&self) -> Result<(), StoreError> {
            Ok(())
        }

        async fn read(&self, from: Bytes) -> Result<Vec<Record>, StoreError> {
            let records = self.0.lock().unwrap().clone();
            let page = records.into_iter().filter(|(key, _)| key.as_bytes() >= &from[..]).take(7);
            Ok(page.map(|(key, value)| Record { key, value, version: Version(1) }).collect())
        }

        async fn write(&self, writes: Vec<Write>) -> Result<(), StoreError> {
            assert!((1..=WRITES_MAX).contains(&writes.len()));
            let mut records = self.0.lock().unwrap();
            for write in writes {
                match write {
                    Write::Put { key, value } => assert_ne!(records.insert(key, value.clone()), Some(value)),
                    Write::Delete { key } => assert!(records.remove(&key).is_some()),
                }
            }
            Ok(())
        }

        async fn release(&self) -> Result<(), StoreError> {
            Ok(())
        }
    }

    #[test]
    fn index_finds_prefixes_across_pages() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let keys: Vec<_> = (0..30).map(|number| format!("{number:02}")).collect();
        for key in &keys {
            write!(file, "\0\0\0\x02{key}\0\x01\0\0{}", "v".repeat(1 << 16)).unwrap();
        }

        let index = Index::build(file.path()).unwrap();

        for prefix in ["", "!", "0", "1", "12", "13", "2", "3"] {
            let records = index.pages(prefix).iter().flat_map(|page| index.read(page, prefix).unwrap());
            let expected = keys.iter().filter(|key| key.starts_with(prefix)).cloned();
            assert!(records.map(|record| record.key).eq(expected), "{prefix}");
        }
        assert_eq!(index.pages("13").len(), 1);
    }

    #[tokio::test]
    async fn apply_writes_only_the_differences() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let target = MemoryTarget(Mutex::default());
        // Consecutive dumps share some keys, and some of their values.
        for (count, step) in [(250, 3), (250, 2), (250, 3), (0, 1)] {
            let mut expected = BTreeMap::new();
            let mut dump = Vec::new();
            for index in 0..count {
                let key = format!("/test/{:03}", index * step);
                let value = (index % 5).to_string();
                write!(dump, "\0\0\0\x09{key}\0\0\0\x01{value}").unwrap();
                expected.insert(key, Bytes::from(value));
            }
            fs::write(&file, dump).unwrap();

            apply(file.path(), &target).await.unwrap();

            assert_eq!(*target.0.lock().unwrap(), expected);
        }
    }
}

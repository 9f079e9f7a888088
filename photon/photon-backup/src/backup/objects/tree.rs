//! The paths of objects in a backup, and an external sort by them.
//!
//! ```text
//! objects/<bucket>/<shard>/<key>@<version ID>[+encrypted]
//! ```
//! The shard is a hash prefix, which bounds the size of directories and keeps paths stable between backups.
//! The hash includes the bucket's ID, so tenants cannot choose keys that fill one shard.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

use anyhow::Result;
use prost::Message as _;
use ring::digest::{SHA256, digest};

use super::records::{Bucket, Item};
use crate::backup::repository::{Reader, escape, unescape};

/// The hex digits in a shard's name, for small and large buckets.
const NARROW: usize = 1;
const WIDE: usize = 3;
const NARROW_ITEMS_MAX: u64 = 50_000;
const ENCRYPTED: &str = "+encrypted";
const PART: &str = "part-";

/// Returns the width of a bucket's shard names, or `None` if the backup has no data of the bucket.
pub(crate) async fn shard_width(reader: Option<&Reader>, bucket: &Bucket) -> Result<Option<usize>> {
    let Some(reader) = reader else { return Ok(None) };
    let shards = reader.list(&format!("objects/{}", escape(&bucket.name))).await?;
    Ok(shards.first().map(|shard| shard.name.len().clamp(NARROW, WIDE)))
}

/// Returns the bucket, key and version that a path in a backup holds, or `None` outside `objects/`.
pub(crate) fn describe(path: &str) -> Option<String> {
    let mut components = path.trim_start_matches('/').strip_prefix("objects/")?.split('/');
    let bucket = unescape(components.next()?);
    let Some((key, version)) = components.nth(1).and_then(|name| name.rsplit_once('@')) else {
        return Some(format!("objects of bucket {bucket}"));
    };
    let object = format!("{bucket}/{}", unescape(key).escape_debug());
    Some(match version.trim_end_matches(ENCRYPTED) {
        "null" => object,
        part if part.starts_with(PART) => format!("{object}, part of an unfinished upload"),
        version => format!("{object}, version {version}"),
    })
}

/// Returns an item's 12-bit hash and its file name.
fn locate(bucket: &Bucket, item: &Item) -> Result<(u16, String)> {
    let head = item.head()?;
    let version =
        item.part.as_ref().map_or_else(|| head.summary.version().to_string(), |part| format!("{PART}{part}"));
    let suffix = if head.details.encryption.is_some() { ENCRYPTED } else { "" };
    let name = format!("{}@{version}{suffix}", escape(&item.key));
    let hash = digest(&SHA256, format!("{}/{name}", bucket.id.simple()).as_bytes());
    Ok((hash.as_ref().first_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes)) >> 4, name))
}

/// Collects a bucket's items in unlinked temporary files, one for each first digit of the hash.
pub(crate) struct Sorter {
    bucket: Bucket,
    temporary_path: PathBuf,
    files: BTreeMap<u16, File>,
    pub(crate) count: u64,
}

/// Yields items with their paths, in path order. It holds the offsets of one file and the names of one shard.
pub(crate) struct Sorted {
    sorter: Sorter,
    width: usize,
    file: Option<File>,
    shards: BTreeMap<u16, Vec<u64>>,
    paths: BTreeMap<String, u64>,
}

impl Sorter {
    pub(crate) fn new(bucket: &Bucket, temporary_path: PathBuf) -> Self {
        Self { bucket: bucket.clone(), temporary_path, files: BTreeMap::new(), count: 0 }
    }

    pub(crate) fn push(&mut self, item: &Item) -> Result<()> {
        let (hash, _) = locate(&self.bucket, item)?;
        let mut file = match self.files.remove(&(hash >> 8)) {
            Some(file) => file,
            None => {
                let file = File::create_new(&self.temporary_path)?;
                fs::remove_file(&self.temporary_path)?;
                file
            }
        };
        let length = u32::try_from(item.encoded_len())?;
        file.write_all(&[&hash.to_be_bytes()[..], &length.to_be_bytes(), &item.encode_to_vec()].concat())?;
        self.files.insert(hash >> 8, file);
        self.count += 1;
        Ok(())
    }

    /// The shard width for a new backup. It never shrinks, because changed paths are read again.
    pub(super) fn width_after(&self, previous: Option<usize>) -> Option<usize> {
        if self.count > NARROW_ITEMS_MAX { Some(WIDE) } else { previous }
    }

    pub(crate) fn sorted(self, width: Option<usize>) -> Sorted {
        let width = width.unwrap_or(NARROW);
        Sorted { sorter: self, width, file: None, shards: BTreeMap::new(), paths: BTreeMap::new() }
    }
}

const HEADER_BYTES: u64 = 6;

/// Reads an entry's hash and length.
fn read_header(file: &File, offset: u64) -> Result<(u16, u32)> {
    let mut header = [0; 6];
    file.read_exact_at(&mut header, offset)?;
    let [high, low, length @ ..] = header;
    Ok((u16::from_be_bytes([high, low]), u32::from_be_bytes(length)))
}

fn read_item(file: &File, offset: u64) -> Result<Item> {
    let (_, length) = read_header(file, offset)?;
    let mut encoded = vec![0; length as usize];
    file.read_exact_at(&mut encoded, offset + HEADER_BYTES)?;
    Ok(Item::decode(&encoded[..])?)
}

impl Sorted {
    fn advance(&mut self) -> Result<Option<(String, Item)>> {
        let bucket = &self.sorter.bucket;
        let width = self.width;
        loop {
            if let Some(file) = &self.file {
                if let Some((path, offset)) = self.paths.pop_first() {
                    return Ok(Some((path, read_item(file, offset)?)));
                }
                if let Some((shard, offsets)) = self.shards.pop_first() {
                    for offset in offsets {
                        let (_, name) = locate(bucket, &read_item(file, offset)?)?;
                        let path = format!("objects/{}/{shard:0width$x}/{name}", escape(&bucket.name));
                        self.paths.insert(path, offset);
                    }
                    continue;
                }
            }
            let Some((_, file)) = self.sorter.files.pop_first() else { return Ok(None) };
            let end = file.metadata()?.len();
            let mut offset = 0;
            while offset < end {
                let (hash, length) = read_header(&file, offset)?;
                self.shards.entry(hash >> (4 * (WIDE - width))).or_default().push(offset);
                offset += HEADER_BYTES + u64::from(length);
            }
            self.file = Some(file);
        }
    }
}

impl Iterator for Sorted {
    type Item = Result<(String, Item)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn sort(keys: &[String], width: usize) -> Vec<(String, Item)> {
        let dir = tempfile::tempdir().unwrap();
        let bucket = Bucket { name: "photos".to_owned(), id: uuid::Uuid::from_u128(1), ..Bucket::default() };
        let mut sorter = Sorter::new(&bucket, dir.path().join("items"));
        for key in keys {
            let record = Bytes::from_static(&[1, 0, 0, 0, 0, 0]);
            sorter.push(&Item { key: key.clone(), record, ..Item::default() }).unwrap();
        }
        sorter.sorted(Some(width)).collect::<Result<_>>().unwrap()
    }

    #[test]
    fn paths_ascend_and_name_their_keys() {
        let pieces = ["a", "/", "..", "@null", "%", "\0", "ä", "\n", ENCRYPTED, " "];
        let key =
            |number: usize| [number / 100, number / 10 % 10, number % 10].map(|digit| pieces[digit]).concat();
        let keys: Vec<_> = (0..1_000).map(key).collect();
        for width in [NARROW, WIDE] {
            let sorted = sort(&keys, width);

            assert_eq!(sorted.len(), keys.len());
            assert!(sorted.is_sorted_by(|(one, _), (next, _)| one.split('/').lt(next.split('/'))));
            for (path, item) in &sorted {
                assert_eq!(describe(path).unwrap(), format!("photos/{}", item.key.escape_debug()));
            }
        }
    }

    #[test]
    fn path_format_is_stable() {
        let keys = ["2026/a.jpg".to_owned()];
        assert_eq!(sort(&keys, WIDE)[0].0, "objects/photos/f50/2026%2Fa.jpg@null");
        assert_eq!(describe("objects/b/0/k@01ff+encrypted").unwrap(), "b/k, version 01ff");
        assert_eq!(describe("objects/b/0").unwrap(), "objects of bucket b");
        assert_eq!(describe("cloud/manifest.json"), None);
    }
}

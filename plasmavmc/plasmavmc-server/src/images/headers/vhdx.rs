//! Detects differencing VHDX disks. The flag is found through the region table and the metadata table
//! (MS-VHDX §2.2).

use std::{fs::File, io};

use super::{InvalidImage, read_array, read_u32_le};
use crate::images::files::read_range;

/// The offset of the first of the two identical region tables.
const REGION_TABLE_OFFSET: u64 = 192 << 10;
/// The size of each table, which consists of a header and fixed-size entries.
const TABLE_BYTES: usize = 64 << 10;
const ENTRY_BYTES: usize = 32;
/// The on-disk GUIDs of the metadata region and of its file parameters item.
const METADATA: [u8; 16] = *b"\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e";
const PARAMETERS: [u8; 16] = *b"\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b";
const HAS_PARENT: u32 = 1 << 1;

/// Rejects a disk that depends on a parent.
pub(in crate::images) fn check(file: &File) -> io::Result<Result<(), InvalidImage>> {
    let damaged = || Err(InvalidImage::Damaged("its VHDX file parameters are missing".to_owned()));
    let regions = read_range(file, REGION_TABLE_OFFSET, TABLE_BYTES)?;
    let Some(region) = entry(&regions, 16, METADATA) else { return Ok(damaged()) };
    let region_offset = u64::from_le_bytes(read_array(region, 16));
    let items = read_range(file, region_offset, TABLE_BYTES)?;
    let Some(item) = entry(&items, 32, PARAMETERS) else { return Ok(damaged()) };
    let item_offset = region_offset.saturating_add(read_u32_le(item, 16).into());
    let parameters = read_range(file, item_offset, 8)?;
    let has_parent = read_u32_le(&parameters, 4) & HAS_PARENT != 0;
    Ok(if has_parent { Err(InvalidImage::BackingFile(String::new())) } else { Ok(()) })
}

/// Finds the entry with the given GUID, skipping the table's header.
fn entry(table: &[u8], header_bytes: usize, id: [u8; 16]) -> Option<&[u8]> {
    let (entries, _) = table.get(header_bytes..)?.as_chunks::<ENTRY_BYTES>();
    Some(entries.iter().find(|entry| entry.starts_with(&id))?)
}

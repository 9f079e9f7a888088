//! The layout of a pack: encrypted chunks, an encrypted header that lists them, and the header's length.

use std::ops::Range;

use anyhow::Result;
use bytes::{Buf as _, Bytes};
use rustic_core::{
    Id,
    repofile::{BlobType, IndexBlob, IndexPack},
};
use serde_json::json;

use super::{cipher::Cipher, has_id, id_of};

const LENGTH_BYTES: u64 = 4;
/// The bits of a header entry's type.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

/// Returns the position of a chunk in its pack.
pub(super) fn range_of(blob: &IndexBlob) -> Range<u64> {
    let start = u64::from(blob.location.offset);
    start..start + u64::from(blob.location.length)
}

/// Returns a part of a pack, or nothing if the pack ends too early.
pub(super) fn slice(pack: &Bytes, range: Range<u64>) -> Bytes {
    match (usize::try_from(range.start), usize::try_from(range.end)) {
        (Ok(start), Ok(end)) if end <= pack.len() => pack.slice(start..end),
        _ => Bytes::new(),
    }
}

/// Returns a chunk's content, or `None` if it is damaged.
pub(super) fn decode(cipher: &Cipher, blob: &IndexBlob, ciphertext: &[u8]) -> Option<Bytes> {
    let mut data = cipher.decrypt(ciphertext).ok()?;
    if blob.location.uncompressed_length.is_some() {
        data = zstd::decode_all(data.as_slice()).ok()?;
    }
    has_id(&data, &blob.id).then(|| data.into())
}

pub(super) fn has_intact_chunk(cipher: &Cipher, pack: &Bytes, blob: &IndexBlob) -> bool {
    decode(cipher, blob, &slice(pack, range_of(blob))).is_some()
}

/// Lists the chunks of a pack of `size` bytes, or returns `None` if its header is damaged.
pub(super) fn read_header(
    cipher: &Cipher,
    size: u64,
    read: impl Fn(Range<u64>) -> Result<Bytes>,
) -> Result<Option<Vec<IndexBlob>>> {
    let Some(end) = size.checked_sub(LENGTH_BYTES) else { return Ok(None) };
    let length = read(end..size)?.try_get_u32_le()?;
    let Some(start) = end.checked_sub(length.into()).filter(|_| length > 0) else { return Ok(None) };
    let header = cipher.decrypt(&read(start..end)?).ok();
    Ok(header.and_then(|header| parse_header(&header)))
}

fn parse_header(mut header: &[u8]) -> Option<Vec<IndexBlob>> {
    let mut blobs = Vec::new();
    let mut offset = 0_u32;
    while !header.is_empty() {
        let flags = header.try_get_u8().ok().filter(|flags| *flags <= TREE | COMPRESSED)?;
        let length = header.try_get_u32_le().ok()?;
        let uncompressed_length = (flags & COMPRESSED != 0).then(|| header.try_get_u32_le());
        let mut id = [0; 32];
        header.try_copy_to_slice(&mut id).ok()?;
        // The type of a blob's location is not exported.
        let blob = json!({
            "id": Id::new(id),
            "type": if flags & TREE == 0 { BlobType::Data } else { BlobType::Tree },
            "offset": offset,
            "length": length,
            "uncompressed_length": uncompressed_length.transpose().ok()?,
        });
        blobs.push(serde_json::from_value(blob).ok()?);
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

/// Builds a pack from some chunks of another, and returns it with its index entry.
pub(super) fn extract(
    cipher: &Cipher,
    source: &Bytes,
    mut blobs: Vec<IndexBlob>,
) -> Result<(Bytes, IndexPack)> {
    let mut data = Vec::new();
    let mut header = Vec::new();
    for blob in &mut blobs {
        let ciphertext = slice(source, range_of(blob));
        blob.location.offset = data.len().try_into()?;
        data.extend_from_slice(&ciphertext);
        let kind = if blob.tpe == BlobType::Tree { TREE } else { 0 };
        header.push(kind | blob.location.uncompressed_length.map_or(0, |_| COMPRESSED));
        header.extend(blob.location.length.to_le_bytes());
        if let Some(length) = blob.location.uncompressed_length {
            header.extend(length.get().to_le_bytes());
        }
        // An ID does not expose its bytes.
        for digits in blob.id.to_hex().as_bytes().chunks(2) {
            header.push(u8::from_str_radix(str::from_utf8(digits)?, 16)?);
        }
    }
    let header = cipher.encrypt(&header)?;
    data.extend_from_slice(&header);
    data.extend(u32::try_from(header.len())?.to_le_bytes());
    let entry = index_entry(id_of(&data), blobs);
    Ok((data.into(), entry))
}

/// Returns the entry of a pack in an index file.
pub(super) fn index_entry(id: Id, blobs: Vec<IndexBlob>) -> IndexPack {
    let mut entry = IndexPack::default();
    entry.id = id.into();
    entry.blobs = blobs;
    entry
}

//! Removes tables from a closed RocksDB database by appending to its manifest. RocksDB has no call for that.
//!
//! ```text
//! fragment = masked CRC-32C (u32), length (u16), kind (u8), bytes     little-endian, within a 32 KiB block
//! edit     = DELETED_FILE, level, file number, COLUMN_FAMILY, id      varints
//! ```

use prost::encoding::encode_varint;

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
const DELETED_FILE: u64 = 6;
const COLUMN_FAMILY: u64 = 200;

/// Appends the edit that removes one table.
pub(super) fn remove_table(manifest: &mut Vec<u8>, family_id: u64, level: u64, number: u64) {
    let mut edit = Vec::new();
    for field in [DELETED_FILE, level, number, COLUMN_FAMILY, family_id] {
        encode_varint(field, &mut edit);
    }
    append_record(manifest, &edit);
}

fn append_record(manifest: &mut Vec<u8>, mut record: &[u8]) {
    let mut is_first = true;
    while !record.is_empty() {
        let free_bytes = BLOCK_BYTES - manifest.len() % BLOCK_BYTES;
        if free_bytes < HEADER_BYTES {
            manifest.resize(manifest.len() + free_bytes, 0);
            continue;
        }
        let (fragment, rest) = record.split_at(record.len().min(free_bytes - HEADER_BYTES));
        let kind: u8 = match (is_first, rest.is_empty()) {
            (true, true) => 1,
            (true, false) => 2,
            (false, false) => 3,
            (false, true) => 4,
        };
        let body = [&[kind], fragment].concat();
        manifest.extend(masked_crc32c(&body).to_le_bytes());
        manifest.extend(&fragment.len().to_le_bytes()[..2]);
        manifest.extend(body);
        record = rest;
        is_first = false;
    }
}

fn masked_crc32c(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _bit in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        }
    }
    (!crc).rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_split_at_a_block_boundary() {
        let mut manifest = vec![0; BLOCK_BYTES - HEADER_BYTES - 1];
        append_record(&mut manifest, b"abc");
        assert_eq!(manifest[BLOCK_BYTES - 4..BLOCK_BYTES], [1, 0, 2, b'a']);
        assert_eq!(manifest[BLOCK_BYTES + 4..], [2, 0, 4, b'b', b'c']);

        let mut manifest = vec![0; BLOCK_BYTES - 3];
        append_record(&mut manifest, b"abc");
        assert_eq!(manifest[BLOCK_BYTES + 4..], [3, 0, 1, b'a', b'b', b'c']);
    }
}

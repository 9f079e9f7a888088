//! Parses qcow2 headers, as specified in QEMU's `docs/interop/qcow2.rst`.

use super::{DISK_BYTES_MAX, InvalidImage, read_array, read_u32_be};

// Bits of the `incompatible_features` field.
const CORRUPT: u64 = 1 << 1;
const EXTERNAL_DATA_FILE: u64 = 1 << 2;
/// The dirty bit, the compression type (zstd) and extended L2 entries (subclusters).
const SUPPORTED_FEATURES: u64 = 1 | 1 << 3 | 1 << 4;

// QEMU's own limits.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 9..=21;
const L1_TABLE_BYTES_MAX: u64 = 32 << 20;
const REFCOUNT_TABLE_BYTES_MAX: u64 = 8 << 20;
const SNAPSHOTS_MAX: u32 = 65_536;

/// A validated qcow2 header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Qcow2 {
    /// The virtual disk size.
    pub(crate) disk_bytes: u64,
    /// The name of the backing file.
    pub(crate) backing: Option<String>,
}

impl Qcow2 {
    /// Parses the header of a file of `file_bytes` bytes. Fails if the file is not qcow2 or is unsafe to
    /// open.
    pub(crate) fn read(head: &[u8], file_bytes: u64) -> Result<Self, InvalidImage> {
        let version = read_u32_be(head, 4);
        if !head.starts_with(b"QFI\xfb") || !(2..=3).contains(&version) {
            return Err(InvalidImage::Damaged("it is not qcow2 version 2 or 3".to_owned()));
        }
        let features = if version == 2 { 0 } else { read_u64_be(head, 72) };
        if features & EXTERNAL_DATA_FILE != 0 {
            return Err(InvalidImage::ExternalData);
        }
        if features & CORRUPT != 0 {
            return Err(InvalidImage::Damaged("its header marks it as corrupt".to_owned()));
        }
        if features & !SUPPORTED_FEATURES != 0 {
            return Err(InvalidImage::Features(features & !SUPPORTED_FEATURES));
        }
        if read_u32_be(head, 32) != 0 {
            return Err(InvalidImage::Encrypted);
        }
        check_tables(head, file_bytes)?;
        let disk_bytes = read_u64_be(head, 24);
        if disk_bytes > DISK_BYTES_MAX {
            return Err(InvalidImage::TooLarge(disk_bytes));
        }
        Ok(Self { disk_bytes, backing: backing(head) })
    }

    /// Rejects an image that has a backing file.
    pub(super) fn ensure_no_backing_file(self) -> Result<(), InvalidImage> {
        self.backing.map_or(Ok(()), |name| Err(InvalidImage::BackingFile(name)))
    }
}

/// Returns the backing file's name, which is empty if it lies outside `head`.
fn backing(head: &[u8]) -> Option<String> {
    let offset = read_u64_be(head, 8);
    let bytes = read_u32_be(head, 16);
    let name = usize::try_from(offset).ok().zip(usize::try_from(bytes).ok());
    let name =
        name.and_then(|(offset, bytes)| head.get(offset..offset.checked_add(bytes)?)).unwrap_or_default();
    (offset != 0).then(|| String::from_utf8_lossy(name).into_owned())
}

/// Checks the tables' sizes and positions, because QEMU loads them into memory.
fn check_tables(head: &[u8], file_bytes: u64) -> Result<(), InvalidImage> {
    let cluster_bits = read_u32_be(head, 20);
    let snapshots = read_u32_be(head, 60);
    let damaged = |reason: &str| Err(InvalidImage::Damaged(reason.to_owned()));
    if !CLUSTER_BITS.contains(&cluster_bits) {
        return damaged("its clusters have an invalid size");
    }
    if snapshots > SNAPSHOTS_MAX {
        return damaged("it has too many snapshots");
    }
    let l1_bytes = u64::from(read_u32_be(head, 36)) * 8;
    let refcount_bytes = u64::from(read_u32_be(head, 56)) << cluster_bits;
    if l1_bytes > L1_TABLE_BYTES_MAX || refcount_bytes > REFCOUNT_TABLE_BYTES_MAX {
        return damaged("its tables have an invalid size");
    }
    let is_inside = |offset: u64, bytes: u64| offset.checked_add(bytes).is_some_and(|end| end <= file_bytes);
    let snapshots_offset = if snapshots == 0 { 0 } else { read_u64_be(head, 64) };
    if is_inside(read_u64_be(head, 40), l1_bytes)
        && is_inside(read_u64_be(head, 48), refcount_bytes)
        && is_inside(snapshots_offset, 0)
    {
        return Ok(());
    }
    damaged("its tables lie beyond its end")
}

fn read_u64_be(head: &[u8], offset: usize) -> u64 {
    u64::from_be_bytes(read_array(head, offset))
}

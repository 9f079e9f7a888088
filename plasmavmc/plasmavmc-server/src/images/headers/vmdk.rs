//! Checks VMDK disks, which often consist of a descriptor file and separate extent files.

use super::{InvalidImage, read_array};

/// The byte range in which QEMU looks for an embedded descriptor.
const DESCRIPTOR: std::ops::Range<usize> = 512..512 + 20 * 512;
/// The descriptor key that names a parent disk.
const PARENT: &[u8] = b"parentFileNameHint";

/// Rejects a disk that has external extents or a parent.
pub(super) fn check(head: &[u8]) -> Result<(), InvalidImage> {
    let has_data = match head.first_chunk::<4>() {
        // With a capacity of zero, QEMU follows the embedded descriptor to other files.
        Some(b"KDMV") => u64::from_le_bytes(read_array(head, 12)) != 0,
        Some(b"COWD") => true,
        _ => false,
    };
    if !has_data {
        return Err(InvalidImage::ExternalData);
    }
    let end = head.len().min(DESCRIPTOR.end);
    let descriptor = head.get(DESCRIPTOR.start..end).unwrap_or_default();
    let parent = descriptor.windows(PARENT.len()).position(|window| window == PARENT);
    parent.map_or(Ok(()), |offset| {
        Err(InvalidImage::BackingFile(quoted_value(descriptor.get(offset..).unwrap_or_default())))
    })
}

/// Returns the first double-quoted string in `line`.
fn quoted_value(line: &[u8]) -> String {
    let quoted = line.split(|byte| *byte == b'"').nth(1).unwrap_or_default();
    String::from_utf8_lossy(quoted).into_owned()
}

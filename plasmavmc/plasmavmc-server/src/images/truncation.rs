//! Detects truncated downloads and error pages saved as images. QEMU would silently read missing data as
//! zeros.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Seek as _},
};

use serde::Deserialize;

use super::{
    ImageError, InvalidImage,
    conversion::tool_timeout,
    files::{available_bytes, read_range, run_blocking},
    headers::{HEAD_BYTES, Kind, read_u32_le},
    tools::{QEMU_IMG, Tool, ToolError, stdin_as},
    writer::WrittenFile,
};

/// The offset of the block count in an ISO 9660 image.
const ISO_BLOCK_COUNT_OFFSET: usize = 32_848;
const GPT_PROTECTIVE: u8 = 0xee;

/// A line of `qemu-img map`.
#[derive(Deserialize)]
struct Extent {
    offset: u64,
    length: u64,
}

/// Checks that an image is as long as its tables require. For qcow2, `qemu-img check` does this.
pub(super) async fn check(image: &WrittenFile, kind: Kind, scratch: File) -> Result<(), ImageError> {
    let head = read_range(&image.file, 0, HEAD_BYTES)?;
    let needed = match kind {
        Kind::Raw if is_text(&head) => return Err(InvalidImage::Text.into()),
        Kind::Raw => end_of_partitions(&head).unwrap_or(0),
        Kind::Iso => u64::from(read_u32_le(&head, ISO_BLOCK_COUNT_OFFSET)) * 2_048,
        Kind::Qcow2 | Kind::Kernel => 0,
        Kind::Vmdk | Kind::Vhd | Kind::Vhdx | Kind::Vdi => end_of_extents(image, kind, scratch).await?,
    };
    if needed > image.bytes {
        Err(InvalidImage::Truncated { found: image.bytes, needed }.into())
    } else {
        Ok(())
    }
}

fn is_text(head: &[u8]) -> bool {
    let is_printable = head.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    is_printable && head.iter().any(|byte| b" <{\n".contains(byte))
}

/// Returns the end offset of the partitions according to the MBR or GPT, or `None` if there is neither.
fn end_of_partitions(head: &[u8]) -> Option<u64> {
    let entries = head.get(446..512)?.strip_suffix(b"\x55\xaa")?.chunks(16);
    let end = |entry: &[u8]| match (entry[0], entry[4]) {
        (0 | 0x80, 0) => Some(0),
        // The last sector that partitions may use.
        (0 | 0x80, GPT_PROTECTIVE) => {
            head.get(512..)?.starts_with(b"EFI PART").then(|| read_u32_le(head, 512 + 48).into())
        }
        (0 | 0x80, _) => Some(u64::from(read_u32_le(entry, 8)) + u64::from(read_u32_le(entry, 12))),
        _ => None,
    };
    entries.map(end).try_fold(0, |max: u64, sectors| Some(max.max(sectors? * 512)))
}

async fn end_of_extents(image: &WrittenFile, kind: Kind, mut scratch: File) -> Result<u64, ImageError> {
    let arguments: &[&str] = &["map", "--output=json", &stdin_as(kind.driver())];
    let input = Some(&image.file);
    let output = Some(&scratch);
    let output_bytes_max = available_bytes(&scratch)?;
    let time_limit = tool_timeout(image.bytes);
    let tool = Tool { program: QEMU_IMG, arguments, input, output, output_bytes_max, time_limit };
    match tool.run().await {
        Err(ToolError::Failed { message, .. }) => return Err(InvalidImage::Damaged(message).into()),
        result => result?,
    }
    let end = |line: String| {
        serde_json::from_str::<Extent>(line.trim_matches(['[', ']', ',']))
            .map_or(0, |extent| extent.offset.saturating_add(extent.length))
    };
    scratch.rewind()?;
    Ok(run_blocking(move || BufReader::new(scratch).lines().try_fold(0, |max, line| Ok(end(line?).max(max))))
        .await?)
}

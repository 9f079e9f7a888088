//! Recognizes downloads that broke off or fetched an error page. QEMU would read what is missing as zeros.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Seek as _},
};

use serde::Deserialize;

use super::{
    ImageError, Refusal,
    conversion::patience,
    files::{apart, part, room},
    headers::{HEAD_BYTES, Kind, little},
    tools::{QEMU_IMG, Tool, ToolError, stdin_as},
    writer::Written,
};

/// Where ISO 9660 has the number of its blocks.
const ISO_BLOCKS_AT: usize = 32_848;
const GPT_PROTECTIVE: u8 = 0xee;

/// A line of `qemu-img map`.
#[derive(Deserialize)]
struct Extent {
    offset: u64,
    length: u64,
}

/// Compares the length of an image with what its tables name. `qemu-img check` does that for qcow2.
pub(super) async fn check(image: &Written, kind: Kind, scratch: File) -> Result<(), ImageError> {
    let head = part(&image.file, 0, HEAD_BYTES)?;
    let needed = match kind {
        Kind::Raw if is_text(&head) => return Err(Refusal::Text.into()),
        Kind::Raw => end_of_partitions(&head).unwrap_or(0),
        Kind::Iso => u64::from(little(&head, ISO_BLOCKS_AT)) * 2_048,
        Kind::Qcow2 | Kind::Kernel => 0,
        Kind::Vmdk | Kind::Vhd | Kind::Vhdx | Kind::Vdi => end_of_extents(image, kind, scratch).await?,
    };
    if needed > image.bytes { Err(Refusal::Truncated { found: image.bytes, needed }.into()) } else { Ok(()) }
}

fn is_text(head: &[u8]) -> bool {
    let is_printable = head.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    is_printable && head.iter().any(|byte| b" <{\n".contains(byte))
}

/// By the MBR, or the GPT behind it; `None`: it has neither.
fn end_of_partitions(head: &[u8]) -> Option<u64> {
    let entries = head.get(446..512)?.strip_suffix(b"\x55\xaa")?.chunks(16);
    let end = |entry: &[u8]| match (entry[0], entry[4]) {
        (0 | 0x80, 0) => Some(0),
        // The last sector that partitions may use.
        (0 | 0x80, GPT_PROTECTIVE) => {
            head.get(512..)?.starts_with(b"EFI PART").then(|| little(head, 512 + 48).into())
        }
        (0 | 0x80, _) => Some(u64::from(little(entry, 8)) + u64::from(little(entry, 12))),
        _ => None,
    };
    entries.map(end).try_fold(0, |most: u64, sectors| Some(most.max(sectors? * 512)))
}

async fn end_of_extents(image: &Written, kind: Kind, mut scratch: File) -> Result<u64, ImageError> {
    let arguments: &[&str] = &["map", "--output=json", &stdin_as(kind.driver())];
    let (input, output, output_bytes_max) = (Some(&image.file), Some(&scratch), room(&scratch)?);
    match (Tool {
        program: QEMU_IMG,
        arguments,
        input,
        output,
        output_bytes_max,
        patience: patience(image.bytes),
    })
    .run()
    .await
    {
        Err(ToolError::Failed { words, .. }) => return Err(Refusal::Damaged(words).into()),
        mapped => mapped?,
    }
    let end = |line: String| {
        serde_json::from_str::<Extent>(line.trim_matches(['[', ']', ',']))
            .map_or(0, |extent| extent.offset.saturating_add(extent.length))
    };
    scratch.rewind()?;
    Ok(apart(move || BufReader::new(scratch).lines().try_fold(0, |most, line| Ok(end(line?).max(most))))
        .await?)
}

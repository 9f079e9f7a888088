//! Unpacks, inspects, verifies and converts an uploaded image.

use std::{path::Path, time::Duration};

use tokio::time::sleep;

use super::{
    ImageError, archive,
    files::{apart, nameless, part, room},
    headers::{Found, HEAD_BYTES, Kind, Qcow2, TAIL_BYTES, TAR, check, check_vhdx, find, settle},
    refusal::Refusal,
    tools::{QEMU_IMG, STDOUT, Tool, ToolError, stdin_as},
    truncation,
    upload::Uploaded,
    writer::Written,
};
use crate::metadata::records::Format;

/// Disks have sectors.
const SECTOR_BYTES: u64 = 512;
/// Tools are given so long, and as long as a slow disk needs for the data.
const TIMEOUT: Duration = Duration::from_secs(60);
const BYTES_PER_S_MIN: u64 = 4 << 20;
/// What `qemu-img check` ends with when nothing is wrong but that some room is wasted.
const LEAKED: i32 = 3;
const FREE_SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// An image as it is kept.
#[derive(Debug)]
pub(super) struct ConvertedImage {
    pub(super) format: Format,
    /// 0: no disk is made of it.
    pub(super) disk_bytes: u64,
    /// By their names below the image's id.
    pub(super) parts: Vec<(&'static str, Written)>,
}

/// Makes of what was sent what is kept. Files on their way are in `folder`, without names.
///
/// # Errors
/// When the image is refused, and when there is no room for it.
pub(super) async fn keep(
    sent: Uploaded,
    named: Option<Kind>,
    member: &str,
    folder: &Path,
    bytes_max: u64,
) -> Result<ConvertedImage, ImageError> {
    let Uploaded { image, initrd } = sent;
    let mut image = unpacked(image, folder, bytes_max).await?;
    if find(&part(&image.file, 0, HEAD_BYTES)?, &[]) == Found::Archive(TAR) && named != Some(Kind::Raw) {
        let disk = archive::extract_disk(image, member.to_owned(), nameless(folder)?, bytes_max).await?;
        image = unpacked(disk, folder, bytes_max).await?;
    }
    let (image, kind) = recognised(image, named).await?;
    if named != Some(Kind::Raw) {
        truncation::check(&image, kind, nameless(folder)?).await?;
    }
    if kind == Kind::Kernel {
        let initrd = initrd.map(|initrd| ("initrd", initrd));
        let parts = [("kernel", image)].into_iter().chain(initrd).collect();
        return Ok(ConvertedImage { format: Format::Kernel, disk_bytes: 0, parts });
    }
    if initrd.is_some() {
        return Err(Refusal::Initrd(kind).into());
    }
    let (format, disk) = match kind {
        Kind::Raw => (Format::Raw, padded(image).await?),
        Kind::Iso => (Format::Iso, padded(image).await?),
        Kind::Qcow2 => (Format::Qcow2, checked(image).await?),
        _ => (Format::Qcow2, converted(image, kind, folder, bytes_max).await?),
    };
    let disk_bytes = if format == Format::Qcow2 { size(&disk)? } else { disk.bytes };
    Ok(ConvertedImage { format, disk_bytes, parts: vec![("disk", disk)] })
}

/// What a compressed file has in it; another file as it is.
async fn unpacked(sent: Written, folder: &Path, bytes_max: u64) -> Result<Written, ImageError> {
    let Found::Packed(program) = find(&part(&sent.file, 0, HEAD_BYTES)?, &[]) else { return Ok(sent) };
    let arguments: &[&str] = if program == "zstd" { &["-dcq", "--sparse"] } else { &["-dc"] };
    // How much is in it, it does not say.
    let patience = patience(sent.bytes.saturating_mul(16));
    let input = Some(&sent.file);
    let tool = Tool { program, arguments, input, output: None, output_bytes_max: bytes_max, patience };
    match run_into_file(tool, folder).await {
        Err(ImageError::Tool(ToolError::Missing(_))) => Err(ImageError::Packed(program)),
        result => result,
    }
}

/// Runs a tool whose output limit is the project's remaining quota, and returns its output.
async fn run_into_file(tool: Tool<'_>, dir: &Path) -> Result<Written, ImageError> {
    let output = nameless(dir)?;
    let free_bytes = room(&output)?;
    let quota_bytes = tool.output_bytes_max;
    let tool = Tool { output: Some(&output), output_bytes_max: quota_bytes.min(free_bytes), ..tool };
    // Concurrent imports all start with the same free space, and together would take the guests' reserve.
    let disk_full = async {
        loop {
            sleep(FREE_SPACE_INTERVAL).await;
            if let Err(error) = room(&output) {
                return error;
            }
        }
    };
    let result = tokio::select! {
        result = tool.run() => result,
        error = disk_full => return Err(error.into()),
    };
    match result {
        Ok(()) => Ok(Written::read(output).await?),
        Err(ToolError::NoRoom(_)) if quota_bytes < free_bytes => Err(ImageError::OverQuota),
        Err(ToolError::Failed { words, .. }) => Err(Refusal::Damaged(words).into()),
        Err(error) => Err(error.into()),
    }
}

/// What an image is, if it may be opened as that.
async fn recognised(image: Written, named: Option<Kind>) -> Result<(Written, Kind), ImageError> {
    let looked = apart(move || {
        let head = part(&image.file, 0, HEAD_BYTES)?;
        let tail = part(&image.file, image.bytes.saturating_sub(TAIL_BYTES as u64), TAIL_BYTES)?;
        let kind = settle(find(&head, &tail), named)
            .and_then(|kind| check(kind, &head, &tail, image.bytes).map(|()| kind));
        let kind = match kind {
            Ok(Kind::Vhdx) => check_vhdx(&image.file)?.map(|()| Kind::Vhdx),
            kind => kind,
        };
        Ok((image, kind))
    });
    let (image, kind) = looked.await?;
    Ok((image, kind?))
}

/// A disk that ends with a whole sector.
async fn padded(disk: Written) -> Result<Written, ImageError> {
    let bytes = disk.bytes.next_multiple_of(SECTOR_BYTES);
    if bytes == disk.bytes {
        return Ok(disk);
    }
    disk.file.set_len(bytes)?;
    Ok(Written::read(disk.file).await?)
}

/// A disk of which QEMU says that its tables are in order.
async fn checked(disk: Written) -> Result<Written, ImageError> {
    let image = stdin_as("qcow2");
    let (arguments, patience): (&[&str], _) = (&["check", "-q", &image], patience(disk.bytes));
    let input = Some(&disk.file);
    let tool = Tool { program: QEMU_IMG, arguments, input, output: None, output_bytes_max: 0, patience };
    match tool.run().await {
        Ok(()) | Err(ToolError::Failed { code: Some(LEAKED), .. }) => Ok(disk),
        Err(ToolError::Failed { words, .. }) => Err(Refusal::Damaged(words).into()),
        Err(error) => Err(error.into()),
    }
}

/// A disk in QEMU's own format, made of one in another.
async fn converted(image: Written, kind: Kind, folder: &Path, bytes_max: u64) -> Result<Written, ImageError> {
    let source = stdin_as(kind.driver());
    let patience = patience(image.bytes.saturating_mul(4));
    let arguments: &[&str] = &["convert", "-q", "-O", "qcow2", &source, STDOUT];
    let input = Some(&image.file);
    let tool =
        Tool { program: QEMU_IMG, arguments, input, output: None, output_bytes_max: bytes_max, patience };
    run_into_file(tool, folder).await
}

/// How large a disk is.
fn size(disk: &Written) -> Result<u64, ImageError> {
    let header = Qcow2::read(&part(&disk.file, 0, HEAD_BYTES)?, disk.bytes)?;
    Ok(header.disk_bytes.next_multiple_of(SECTOR_BYTES))
}

pub(super) fn patience(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN)
}

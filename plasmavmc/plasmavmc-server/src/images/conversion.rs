//! Unpacks, inspects, verifies and converts an uploaded image.

use std::{fs::File, path::Path, time::Duration};

use tokio::time::sleep;

use super::{
    ImageError, archive,
    files::{available_bytes, read_range, run_blocking, temp_file},
    headers::{Detected, HEAD_BYTES, Kind, Qcow2, TAIL_BYTES, TAR, check, check_vhdx, detect, resolve_kind},
    invalid::InvalidImage,
    tools::{QEMU_IMG, STDOUT, Tool, ToolError, stdin_as},
    truncation,
    upload::Uploaded,
    writer::WrittenFile,
};
use crate::metadata::records::Format;

const SECTOR_BYTES: u64 = 512;
/// A tool's timeout is this plus the time that a slow disk needs for the data.
const BASE_TIMEOUT: Duration = Duration::from_secs(60);
const BYTES_PER_S_MIN: u64 = 4 << 20;
/// The exit code of `qemu-img check` for an image whose only problem is leaked clusters.
const LEAKED_CLUSTERS_EXIT_CODE: i32 = 3;
const FREE_SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// An image in its storage format.
#[derive(Debug)]
pub(super) struct ConvertedImage {
    pub(super) format: Format,
    /// The virtual disk size, or 0 for a kernel image.
    pub(super) disk_bytes: u64,
    /// The files, with their object names relative to the image's ID.
    pub(super) parts: Vec<(&'static str, WrittenFile)>,
}

/// Validates an upload and converts it to its storage format, using unnamed temporary files in `dir`.
pub(super) async fn convert_upload(
    upload: Uploaded,
    declared: Option<Kind>,
    member: &str,
    dir: &Path,
    bytes_max: u64,
) -> Result<ConvertedImage, ImageError> {
    let Uploaded { image, initrd } = upload;
    let mut image = decompress(image, dir, bytes_max).await?;
    if detect(&read_range(&image.file, 0, HEAD_BYTES)?, &[]) == Detected::Archive(TAR)
        && declared != Some(Kind::Raw)
    {
        let disk = archive::extract_disk(image, member.to_owned(), temp_file(dir)?, bytes_max).await?;
        image = decompress(disk, dir, bytes_max).await?;
    }
    let (image, kind) = identify_format(image, declared).await?;
    if declared != Some(Kind::Raw) {
        truncation::check(&image, kind, temp_file(dir)?).await?;
    }
    if kind == Kind::Kernel {
        let initrd = initrd.map(|initrd| ("initrd", initrd));
        let parts = [("kernel", image)].into_iter().chain(initrd).collect();
        return Ok(ConvertedImage { format: Format::Kernel, disk_bytes: 0, parts });
    }
    if initrd.is_some() {
        return Err(InvalidImage::UnexpectedInitrd(kind).into());
    }
    let (format, disk) = match kind {
        Kind::Raw => (Format::Raw, pad_to_sector(image).await?),
        Kind::Iso => (Format::Iso, pad_to_sector(image).await?),
        Kind::Qcow2 => (Format::Qcow2, verify_qcow2(image).await?),
        _ => (Format::Qcow2, convert_to_qcow2(image, kind, dir, bytes_max).await?),
    };
    let disk_bytes = if format == Format::Qcow2 { virtual_size(&disk.file)? } else { disk.bytes };
    Ok(ConvertedImage { format, disk_bytes, parts: vec![("disk", disk)] })
}

/// Validates a disk image, writes it to `output` as qcow2, and returns its virtual size. Even qcow2 is
/// converted, so that a volume never has foreign snapshots, bitmaps or tables.
pub(super) async fn convert_to_volume(
    upload: WrittenFile,
    declared: Option<Kind>,
    dir: &Path,
    output: &File,
    bytes_max: u64,
) -> Result<u64, ImageError> {
    let (mut image, kind) = identify_format(decompress(upload, dir, bytes_max).await?, declared).await?;
    match kind {
        Kind::Kernel => return Err(InvalidImage::NotADisk(kind).into()),
        Kind::Qcow2 => image = verify_qcow2(image).await?,
        _ if declared == Some(Kind::Raw) => {}
        _ => truncation::check(&image, kind, temp_file(dir)?).await?,
    }
    write_qcow2(&image, kind, output, bytes_max).await?;
    virtual_size(output)
}

/// Decompresses a file, or returns it unchanged if it is not compressed.
async fn decompress(upload: WrittenFile, dir: &Path, bytes_max: u64) -> Result<WrittenFile, ImageError> {
    let Detected::Compressed(program) = detect(&read_range(&upload.file, 0, HEAD_BYTES)?, &[]) else {
        return Ok(upload);
    };
    let arguments: &[&str] = if program == "zstd" { &["-dcq", "--sparse"] } else { &["-dc"] };
    // The decompressed size is unknown, so estimate it.
    let time_limit = tool_timeout(upload.bytes.saturating_mul(16));
    let input = Some(&upload.file);
    let tool = Tool { program, arguments, input, output: None, output_bytes_max: bytes_max, time_limit };
    let output = temp_file(dir)?;
    match run_into_file(tool, &output).await {
        Err(ImageError::Tool(ToolError::Missing(_))) => Err(ImageError::NoDecompressor(program)),
        Err(error) => Err(error),
        Ok(()) => Ok(WrittenFile::from_file(output).await?),
    }
}

/// Runs a tool whose output limit is the project's remaining quota.
async fn run_into_file(tool: Tool<'_>, output: &File) -> Result<(), ImageError> {
    let free_bytes = available_bytes(output)?;
    let quota_bytes = tool.output_bytes_max;
    let tool = Tool { output: Some(output), output_bytes_max: quota_bytes.min(free_bytes), ..tool };
    // Concurrent imports all start with the same free space, and together would take the guests' reserve.
    let disk_full = async {
        loop {
            sleep(FREE_SPACE_INTERVAL).await;
            if let Err(error) = available_bytes(output) {
                return error;
            }
        }
    };
    let result = tokio::select! {
        result = tool.run() => result,
        error = disk_full => return Err(error.into()),
    };
    match result {
        Ok(()) => Ok(()),
        Err(ToolError::NoSpace(_)) if quota_bytes < free_bytes => Err(ImageError::OverQuota),
        Err(ToolError::Failed { message, .. }) => Err(InvalidImage::Damaged(message).into()),
        Err(error) => Err(error.into()),
    }
}

/// Detects an image's format and checks that it is safe to open.
async fn identify_format(
    image: WrittenFile,
    declared: Option<Kind>,
) -> Result<(WrittenFile, Kind), ImageError> {
    let inspection = run_blocking(move || {
        let head = read_range(&image.file, 0, HEAD_BYTES)?;
        let tail = read_range(&image.file, image.bytes.saturating_sub(TAIL_BYTES as u64), TAIL_BYTES)?;
        let kind = resolve_kind(detect(&head, &tail), declared)
            .and_then(|kind| check(kind, &head, &tail, image.bytes).map(|()| kind));
        let kind = match kind {
            Ok(Kind::Vhdx) => check_vhdx(&image.file)?.map(|()| Kind::Vhdx),
            kind => kind,
        };
        Ok((image, kind))
    });
    let (image, kind) = inspection.await?;
    Ok((image, kind?))
}

/// Pads a disk to a whole number of sectors.
async fn pad_to_sector(disk: WrittenFile) -> Result<WrittenFile, ImageError> {
    let bytes = disk.bytes.next_multiple_of(SECTOR_BYTES);
    if bytes == disk.bytes {
        return Ok(disk);
    }
    disk.file.set_len(bytes)?;
    Ok(WrittenFile::from_file(disk.file).await?)
}

/// Verifies a qcow2 file with `qemu-img check`.
async fn verify_qcow2(disk: WrittenFile) -> Result<WrittenFile, ImageError> {
    let image = stdin_as("qcow2");
    let arguments: &[&str] = &["check", "-q", &image];
    let time_limit = tool_timeout(disk.bytes);
    let input = Some(&disk.file);
    let tool = Tool { program: QEMU_IMG, arguments, input, output: None, output_bytes_max: 0, time_limit };
    match tool.run().await {
        Ok(()) | Err(ToolError::Failed { code: Some(LEAKED_CLUSTERS_EXIT_CODE), .. }) => Ok(disk),
        Err(ToolError::Failed { message, .. }) => Err(InvalidImage::Damaged(message).into()),
        Err(error) => Err(error.into()),
    }
}

async fn convert_to_qcow2(
    image: WrittenFile,
    kind: Kind,
    dir: &Path,
    bytes_max: u64,
) -> Result<WrittenFile, ImageError> {
    let output = temp_file(dir)?;
    write_qcow2(&image, kind, &output, bytes_max).await?;
    Ok(WrittenFile::from_file(output).await?)
}

async fn write_qcow2(
    image: &WrittenFile,
    kind: Kind,
    output: &File,
    bytes_max: u64,
) -> Result<(), ImageError> {
    let source = stdin_as(kind.driver());
    let time_limit = tool_timeout(image.bytes.saturating_mul(4));
    let arguments: &[&str] = &["convert", "-q", "-O", "qcow2", &source, STDOUT];
    let input = Some(&image.file);
    let tool =
        Tool { program: QEMU_IMG, arguments, input, output: None, output_bytes_max: bytes_max, time_limit };
    run_into_file(tool, output).await
}

/// Returns a qcow2 file's virtual size, rounded up to whole sectors.
fn virtual_size(disk: &File) -> Result<u64, ImageError> {
    let header = Qcow2::read(&read_range(disk, 0, HEAD_BYTES)?, disk.metadata()?.len())?;
    Ok(header.disk_bytes.next_multiple_of(SECTOR_BYTES))
}

pub(super) fn tool_timeout(bytes: u64) -> Duration {
    BASE_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN)
}

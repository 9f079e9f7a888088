//! Extracts a disk from an OVA or other tar archive. Member names are only compared, and never used as paths.

use std::{
    fs::File,
    io::{self, Read, Seek as _},
};

use super::{
    ImageError, InvalidImage,
    files::{available_bytes, run_blocking},
    writer::WrittenFile,
};

const DISK_SUFFIXES: [&str; 8] = [".vmdk", ".qcow2", ".raw", ".img", ".vhd", ".vhdx", ".vdi", ".vmdk.gz"];
const ENTRIES_MAX: usize = 1_000;
/// The size limit for long-name and attribute headers, which the tar reader holds in memory.
const ATTRIBUTES_BYTES_MAX: u64 = 1 << 20;
const COPY_STEP_BYTES: u64 = 16 << 20;

/// Copies the named member to `output`. An empty name selects the archive's only disk.
pub(super) async fn extract_disk(
    archive: WrittenFile,
    member: String,
    output: File,
    bytes_max: u64,
) -> Result<WrittenFile, ImageError> {
    let extracted =
        run_blocking(move || Ok(extract(&archive.file, &member, &output, bytes_max)?.map(|()| output))).await;
    let output = extracted.map_err(|error| match error.kind() {
        io::ErrorKind::Other => InvalidImage::Damaged(error.to_string()).into(),
        io::ErrorKind::FileTooLarge => ImageError::OverQuota,
        _ => ImageError::Disk(error),
    })??;
    Ok(WrittenFile::from_file(output).await?)
}

fn extract(
    mut file: &File,
    member: &str,
    mut output: &File,
    bytes_max: u64,
) -> io::Result<Result<(), InvalidImage>> {
    file.rewind()?;
    // A sparse member ends this raw walk early, with an error.
    let mut headers = tar::Archive::new(file);
    let is_oversized = |entry: tar::Entry<'_, _>| {
        !matches!(entry.header().entry_type().as_byte(), b'0' | b'S') && entry.size() > ATTRIBUTES_BYTES_MAX
    };
    if headers.entries_with_seek()?.raw(true).map_while(Result::ok).any(is_oversized) {
        return Err(io::Error::other("a header of the archive is too large"));
    }
    file.rewind()?;
    let mut disks = Vec::new();
    let mut is_found = false;
    for entry in tar::Archive::new(file).entries_with_seek()?.take(ENTRIES_MAX) {
        let mut entry = entry?;
        let name: String = String::from_utf8_lossy(&entry.path_bytes()).chars().take(255).collect();
        let is_disk = DISK_SUFFIXES.iter().any(|suffix| name.to_ascii_lowercase().ends_with(suffix));
        if !is_found && (name == member || (member.is_empty() && is_disk)) {
            let needed = entry.size();
            if needed > bytes_max {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            if needed > available_bytes(output)? {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let found = copy_member(&mut entry, output)?;
            if found < needed {
                return Ok(Err(InvalidImage::Truncated { found, needed }));
            }
            is_found = found > 0;
        }
        disks.extend(is_disk.then_some(name));
        if entry.header().entry_type().is_gnu_sparse() {
            // The raw walk did not check the headers after a sparse member.
            break;
        }
    }
    output.rewind()?;
    Ok(if is_found && (disks.len() == 1 || !member.is_empty()) {
        Ok(())
    } else {
        Err(InvalidImage::Members(disks))
    })
}

/// Checks the free space between steps, because other imports write to the same disk.
fn copy_member(member: &mut impl Read, mut output: &File) -> io::Result<u64> {
    let mut total = 0;
    loop {
        available_bytes(output)?;
        match io::copy(&mut member.by_ref().take(COPY_STEP_BYTES), &mut output)? {
            0 => return Ok(total),
            copied => total += copied,
        }
    }
}

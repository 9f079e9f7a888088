//! Extracts a disk from an OVA or other tar archive. Member names are only compared, and never used as paths.

use std::{
    cell::Cell,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::FileExt as _,
};

use super::{
    ImageError, InvalidImage,
    files::{available_bytes, run_blocking},
    writer::WrittenFile,
};

const DISK_SUFFIXES: [&str; 8] = [".vmdk", ".qcow2", ".raw", ".img", ".vhd", ".vhdx", ".vdi", ".vmdk.gz"];
const ENTRIES_MAX: usize = 1_000;
/// The size limit for a member's long name, attributes and sparse map, which the tar reader holds in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
const COPY_STEP_BYTES: u64 = 16 << 20;

/// Reads an archive until an allowance is used up. It tracks the position itself, because the file system
/// would reject the offsets that a damaged header can claim.
struct LimitedReader<'a> {
    file: &'a File,
    file_bytes: u64,
    position: u64,
    allowance: &'a Cell<u64>,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position.min(self.file_bytes))?;
        self.position += count as u64;
        let rest = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(rest.ok_or_else(|| io::Error::other("a header of the archive is too large"))?);
        Ok(count)
    }
}

impl Seek for LimitedReader<'_> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        self.position = match target {
            SeekFrom::Start(position) => position,
            SeekFrom::Current(offset) => self.position.saturating_add_signed(offset),
            SeekFrom::End(offset) => self.file_bytes.saturating_add_signed(offset),
        };
        Ok(self.position)
    }
}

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
    file: &File,
    member: &str,
    mut output: &File,
    bytes_max: u64,
) -> io::Result<Result<(), InvalidImage>> {
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let reader =
        LimitedReader { file, file_bytes: file.metadata()?.len(), position: 0, allowance: &allowance };
    let mut disks = Vec::new();
    let mut is_found = false;
    for entry in tar::Archive::new(reader).entries_with_seek()?.take(ENTRIES_MAX) {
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
            allowance.set(u64::MAX);
            let found = copy_member(&mut entry, output)?;
            if found < needed {
                return Ok(Err(InvalidImage::Truncated { found, needed }));
            }
            is_found = found > 0;
        }
        disks.extend(is_disk.then_some(name));
        allowance.set(HEADER_BYTES_MAX);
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

#[cfg(test)]
mod tests {
    use tar::{EntryType, Header};

    use super::*;

    fn header(name: &str, kind: EntryType, size: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_path(name).unwrap();
        header.set_entry_type(kind);
        header.set_size(size);
        header.as_gnu_mut().unwrap().set_real_size(0);
        header
    }

    /// Encodes a header and its data, whatever size the header claims.
    fn member(mut header: Header, data: &[u8]) -> Vec<u8> {
        header.set_cksum();
        let mut bytes = [header.as_bytes(), data].concat();
        bytes.resize(bytes.len().next_multiple_of(512), 0);
        bytes
    }

    /// Returns the only disk of an archive.
    fn disk(archive: &[u8]) -> io::Result<Result<Vec<u8>, InvalidImage>> {
        let input = tempfile::tempfile().unwrap();
        input.write_all_at(archive, 0).unwrap();
        let mut output = tempfile::tempfile().unwrap();
        let result = extract(&input, "", &output, u64::MAX)?;
        let mut data = Vec::new();
        output.read_to_end(&mut data).unwrap();
        Ok(result.map(|()| data))
    }

    #[test]
    fn oversized_headers_are_rejected_after_any_member() {
        let resized = [
            member(header("pax", EntryType::XHeader, 12), b"12 size=512\n"),
            member(header("a.ovf", EntryType::Regular, 0), b"text"),
        ];
        let sparse = member(header("a.iso", EntryType::GNUSparse, 0), b"");
        let filler = vec![b'a'; 2 << 20];
        let mut oversized = [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader]
            .map(|kind| member(header("long", kind, 2 << 20), &filler))
            .to_vec();
        // Each block of this sparse map announces another one.
        let mut extended = header("a.raw", EntryType::GNUSparse, 0);
        extended.as_gnu_mut().unwrap().set_is_extended(true);
        let mut block = [0; 512];
        block[504] = 1;
        oversized.push(member(extended, &block.repeat(4_096)));
        for first in [Vec::new(), resized.concat(), sparse] {
            for second in &oversized {
                let error = disk(&[&first[..], second].concat()).unwrap_err();
                assert_eq!(error.to_string(), "a header of the archive is too large");
            }
        }
    }

    #[test]
    fn disk_may_exceed_header_limit_and_follow_sparse_member() {
        let data = vec![7; 2 << 20];
        let archive = [
            member(header("a.iso", EntryType::GNUSparse, 0), b""),
            member(header("a.raw", EntryType::Regular, 2 << 20), &data),
        ];
        assert!(disk(&archive.concat()).unwrap() == Ok(data));
    }

    #[test]
    fn huge_member_size_is_not_a_disk_error() {
        for size in [1 << 50, (1 << 63) - 1_024, (1 << 63) - 512] {
            let archive = member(header("a.ovf", EntryType::Regular, size), b"");
            assert_eq!(disk(&archive).unwrap(), Err(InvalidImage::Members(Vec::new())));
        }
    }
}

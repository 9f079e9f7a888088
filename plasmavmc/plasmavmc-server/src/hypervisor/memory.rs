//! Memory shared between guests: a memfd that is sealed against writes once it is filled.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use rustix::{
    fs::{MemfdFlags, SealFlags, SeekFrom, fcntl_add_seals, memfd_create, seek},
    io::Errno,
};

const CHUNK_BYTES: usize = 64 << 10;

/// A file for the memory of a guest.
#[derive(Debug)]
pub(super) struct Memory {
    pub(super) file: File,
    /// True if the guest's writes go to the file, to build a template. A clone maps the file copy-on-write
    /// instead.
    pub(super) is_template: bool,
}

/// Creates a zero-filled memfd of the given size.
pub(super) fn create_memfd(bytes: u64) -> io::Result<File> {
    let memory = File::from(memfd_create("guest", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    memory.set_len(bytes)?;
    Ok(memory)
}

/// Makes the memfd immutable, even through descriptors that are already open.
pub(super) fn seal(memory: &File) -> io::Result<()> {
    let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
    Ok(fcntl_add_seals(memory, seals)?)
}

/// Copies a file, leaving holes for runs of zeros.
pub(super) fn copy_sparse(from: &File, to: &File) -> io::Result<()> {
    to.set_len(from.metadata()?.len())?;
    let mut offset = 0;
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Some(next) = next_data_offset(from, offset)? {
        let bytes = from.read_at(&mut buffer, next)?;
        let contents = buffer.get(..bytes).unwrap_or_default();
        if contents.iter().any(|byte| *byte != 0) {
            to.write_all_at(contents, next)?;
        }
        offset = next + bytes as u64;
    }
    Ok(())
}

/// Returns the offset of the next data, or `None` if only holes remain.
fn next_data_offset(file: &File, offset: u64) -> io::Result<Option<u64>> {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(next) => Ok(Some(next)),
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn sparse_copy_round_trips_and_seal_blocks_writes() {
        let bytes = 8 << 20;
        let memory = create_memfd(8 << 20).unwrap();
        memory.write_all_at(&[0; CHUNK_BYTES], 1 << 20).unwrap();
        memory.write_all_at(b"first", 3 << 20).unwrap();
        memory.write_all_at(b"last", bytes - 4).unwrap();
        let on_disk = tempfile::tempfile().unwrap();
        copy_sparse(&memory, &on_disk).unwrap();
        let metadata = on_disk.metadata().unwrap();
        assert!(metadata.len() == bytes && metadata.blocks() * 512 < 1 << 20, "{} blocks", metadata.blocks());
        let reloaded = create_memfd(bytes).unwrap();
        copy_sparse(&on_disk, &reloaded).unwrap();
        seal(&reloaded).unwrap();
        let mut contents = vec![0; 8 << 20];
        reloaded.read_exact_at(&mut contents, 0).unwrap();
        assert!(contents[3 << 20..].starts_with(b"first") && contents.ends_with(b"last"));
        assert_eq!(contents.iter().filter(|byte| **byte != 0).count(), 9);
        reloaded.write_all_at(b"changed", 0).unwrap_err();
    }
}

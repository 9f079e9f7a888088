//! The readers of OVA archives and Proxmox backups (VMA). An input is a [packed](crate::input::pack) archive,
//! or only the settings that one contains.

mod archive;
#[path = "../../../../photon/photon-cli/src/vm/import/guest.rs"]
mod guest;
#[path = "../../../../photon/photon-cli/src/vm/import/ova.rs"]
mod ova;
#[path = "../../../../photon/photon-cli/src/vm/import/ovf.rs"]
mod ovf;
#[path = "../../../../photon/photon-cli/src/vm/import/proxmox.rs"]
mod proxmox;
pub(crate) mod seeds;
#[path = "../../../../photon/photon-cli/src/vm/import/vma.rs"]
mod vma;
#[path = "../../../../photon/photon-client/src/syntax/xml.rs"]
#[expect(unreachable_pub, reason = "its own crate exports it")]
mod xml;

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read},
};

use anyhow::Result;
use md5::{Digest as _, Md5};

use self::archive::Sink;
use crate::input::{fix_tar_checksums, packet_bytes, unpack};

const VMA_BLOCK_BYTES: usize = 512;

pub(crate) fn check_ova(input: &[u8]) -> bool {
    if input.starts_with(b"<") {
        let Ok((guest, files)) = ovf::parse(&String::from_utf8_lossy(input)) else { return false };
        assert!(files.values().all(|index| guest.disks[*index as usize].is_image));
        return Sink::default().describe(guest).is_ok();
    }
    let mut file = unpack(input);
    fix_tar_checksums(&mut file);
    check_archive(&file, |input, sink| ova::read(input, sink))
}

pub(crate) fn check_vma(input: &[u8]) -> bool {
    if !input.starts_with(vma::MAGIC) {
        let drives = BTreeMap::from(["efidisk0", "scsi0", "virtio1"].map(|name| (name.to_owned(), 4 << 20)));
        let Ok(guest) = proxmox::parse(&String::from_utf8_lossy(input), &drives) else { return false };
        assert_eq!(guest.disks.iter().filter(|disk| !disk.is_uefi_variables).count(), 2, "no disk is lost");
        return Sink::default().describe(guest).is_ok();
    }
    let mut file = unpack(input);
    fix_vma_checksums(&mut file);
    check_archive(&file, vma::read)
}

/// Reads an archive at once and in short reads, as from a pipe. [`Sink`] checks what the reader yields.
fn check_archive(file: &[u8], read: fn(&mut dyn BufRead, &mut Sink) -> Result<()>) -> bool {
    let import = |read_bytes| {
        let mut sink = Sink::default();
        let mut input = BufReader::new(ShortReader { data: file, read_bytes });
        read(&mut input, &mut sink).ok().map(|()| sink)
    };
    let whole = import(usize::MAX);
    assert!(whole == import(37 * packet_bytes(file)), "read boundaries have no effect");
    whole.is_some()
}

struct ShortReader<'a> {
    data: &'a [u8],
    read_bytes: usize,
}

impl Read for ShortReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.read_bytes);
        self.data.read(&mut buffer[..length])
    }
}

/// Corrects the digests of the header and the extents, which would otherwise reject almost every mutation.
fn fix_vma_checksums(file: &mut [u8]) {
    let fix = |header: &mut [u8], offset: usize| {
        header[offset..offset + 16].fill(0);
        let digest = Md5::digest(&*header);
        header[offset..offset + 16].copy_from_slice(&digest);
    };
    let Some(length) = file.get(56..).and_then(<[u8]>::first_chunk) else { return };
    let header_bytes = (u32::from_be_bytes(*length) as usize).max(60);
    let Some((header, extents)) = file.split_at_mut_checked(header_bytes) else { return };
    fix(header, 32);
    for block in
        extents.as_chunks_mut::<VMA_BLOCK_BYTES>().0.iter_mut().filter(|block| block.starts_with(b"VMAE"))
    {
        fix(block, 24);
    }
}

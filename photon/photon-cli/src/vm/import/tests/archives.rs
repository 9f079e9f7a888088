//! Tests of complete, truncated and damaged archives.

use md5::{Digest as _, Md5};
use tokio::sync::mpsc;

use super::{VIRTUALBOX, VMWARE};
use crate::vm::import::archive::{self, Event};

const CLUSTER_BYTES: usize = 64 << 10;
/// Two clusters and one sector.
const DISK_BYTES: usize = 2 * CLUSTER_BYTES + 512;
/// The number and block mask of each cluster, out of order as in the backup of a running guest.
const CLUSTERS: [(u8, u16); 3] = [(2, 0b1), (0, 0b110), (1, 0)];

/// Returns the data of each disk, or the error message.
fn read(file: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let (chunk_sender, chunks) = mpsc::channel(1_000);
    let (event_sender, mut events) = mpsc::channel(1_000);
    file.chunks(5_000).for_each(|chunk| chunk_sender.try_send(chunk.to_vec()).unwrap());
    drop(chunk_sender);
    archive::read(chunks, event_sender);
    let mut disks = Vec::new();
    loop {
        match events.try_recv().unwrap() {
            Event::Guest(guest) => disks = vec![Vec::new(); guest.disks.len()],
            Event::Message(message) if message.is_last => return Ok(disks),
            Event::Message(message) => {
                put(&mut disks[message.disk as usize], message.offset.try_into().unwrap(), &message.data);
            }
            Event::Failed(error) => return Err(format!("{error:#}")),
        }
    }
}

#[track_caller]
fn assert_rejected(file: &[u8], expected: &str) {
    let message = read(file).map(drop).unwrap_err();
    assert!(message.contains(expected), "{} bytes: {message}", file.len());
}

fn put(buffer: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    buffer.resize(buffer.len().max(end), 0);
    buffer[offset..end].copy_from_slice(data);
}

/// Builds a backup of one disk, with an extent for each cluster. Stored blocks are filled with 7.
fn vma(clusters: &[(u8, u16)]) -> Vec<u8> {
    let mut file = vec![0; 12_800];
    put(&mut file, 0, b"VMA\0\0\0\0\x01");
    put(&mut file, 48, [12_288, 512, 12_800].map(u32::to_be_bytes).as_flattened());
    let mut position = 1_u32;
    for (pointer, blob) in [(2_044, "qemu-server.conf\0"), (3_068, "name: web\n"), (4_128, "drive-sata0\0")] {
        let length = u16::try_from(blob.len()).unwrap();
        put(&mut file, pointer, &position.to_be_bytes());
        put(&mut file, 12_288 + position as usize, &length.to_le_bytes());
        put(&mut file, 12_290 + position as usize, blob.as_bytes());
        position += 2 + u32::from(length);
    }
    put(&mut file, 4_136, &(DISK_BYTES as u64).to_be_bytes());
    let digest = Md5::digest(&file);
    put(&mut file, 32, &digest);
    for (number, mask) in clusters {
        let mut extent = vec![0; 512];
        put(&mut extent, 0, b"VMAE");
        put(&mut extent, 4, &mask.count_ones().to_be_bytes());
        put(&mut extent, 40, &mask.to_be_bytes());
        put(&mut extent, 43, &[1, 0, 0, 0, *number]);
        let digest = Md5::digest(&extent);
        put(&mut extent, 24, &digest);
        file.extend(extent);
        file.extend(vec![7; 4_096 * mask.count_ones() as usize]);
    }
    file
}

fn ova(members: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, data) in members {
        let mut header = tar::Header::new_gnu();
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, name, data.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn vma_restores_sparse_and_unordered_clusters() {
    let mut expected = vec![0; DISK_BYTES];
    expected[4_096..12_288].fill(7);
    expected[2 * CLUSTER_BYTES..].fill(7);
    let file = vma(&CLUSTERS);
    let compressed = zstd::encode_all(file.as_slice(), 1).unwrap();

    assert!(read(&file).unwrap()[0] == expected);
    assert!(read(&compressed).unwrap()[0] == expected);
    assert_rejected(&compressed[..compressed.len() - 1], "truncated");
}

#[test]
fn vma_cut_anywhere_is_rejected() {
    let file = vma(&CLUSTERS);
    for length in (256..file.len()).step_by(256) {
        assert_rejected(&file[..length], "truncated");
    }
}

#[test]
fn damaged_vma_is_rejected() {
    assert_rejected(&vma(&[(0, 0), (2, 0), (2, 0)]), "occurs twice");
    assert_rejected(&vma(&[(0, 0), (1, 0), (2, 0), (1, 0)]), "occurs twice");
    assert_rejected(&vma(&[(0, 0), (1, 0), (3, 0)]), "beyond the end");
    for (offset, expected) in [
        (0, "neither an OVA"),
        (7, "version"),
        (56, "header claims"),
        (12_300, "checksum"),
        (12_810, "does not belong"),
        (12_841, "checksum"),
    ] {
        let mut file = vma(&CLUSTERS);
        file[offset] ^= 0x80;
        assert_rejected(&file, expected);
    }
}

#[test]
fn ova_is_checked_against_its_descriptor_and_manifest() {
    let descriptor = ("wiki.ovf", VIRTUALBOX);
    let first = ("wiki-disk001.vmdk", "abc");
    let second = ("wiki-disk002.vmdk", "def");
    let altered = (first.0, "abd");
    for line in [
        "SHA1 (wiki-disk001.vmdk) = a9993e364706816aba3e25717850c26c9cd0d89d\r\n",
        "SHA256(wiki-disk001.vmdk)= ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\n",
    ] {
        let manifest = ("wiki.mf", line);
        assert_eq!(read(&ova(&[descriptor, manifest, first, second])).unwrap(), [b"abc", b"def"]);
        assert_eq!(read(&ova(&[descriptor, second, first, manifest])).unwrap(), [b"abc", b"def"]);
        assert_rejected(&ova(&[descriptor, manifest, altered, second]), "checksum");
        assert_rejected(&ova(&[descriptor, altered, second, manifest]), "checksum");
    }
    let file = ova(&[descriptor, first, second]);
    let end_of_data = file.len() - 3 * 512 + 3;
    for length in (512..end_of_data).step_by(128) {
        assert_rejected(&file[..length], "truncated");
    }
    assert_rejected(&ova(&[first, descriptor, second]), "wrong order");
    assert_rejected(&ova(&[("etc/vzdump/pct.conf", "")]), "containers");
    assert_rejected(&ova(&[(&"x".repeat(1 << 20), "")]), "too large");
}

#[test]
fn ova_may_have_escaped_names_blank_disks_and_other_files() {
    let file = ova(&[("mail.ovf", VMWARE), ("setup.iso", "cd"), ("Mail server-1.vmdk.gz", "abc")]);
    assert_eq!(read(&file).unwrap(), [b"abc".to_vec(), Vec::new()]);
}

#[test]
fn ova_skips_unused_sparse_members_without_expanding_them() {
    let stored = vec![7; 1_100 << 10];
    let stored_bytes = stored.len() as u64;
    let hole_bytes = 1 << 60;
    let mut header = tar::Header::new_gnu();
    header.set_path("setup.iso").unwrap();
    header.set_entry_type(tar::EntryType::GNUSparse);
    header.set_size(stored_bytes);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.set_real_size(hole_bytes + stored_bytes);
    gnu.sparse[0].set_offset(hole_bytes);
    gnu.sparse[0].set_length(stored_bytes);
    header.set_cksum();
    let mut file = ova(&[("mail.ovf", VMWARE)]);
    // Remove the end-of-archive marker.
    file.truncate(file.len() - 1_024);
    file.extend(header.as_bytes());
    file.extend(stored);
    assert_rejected(&file[..file.len() - 1], "truncated");
    file.extend(ova(&[("Mail server-1.vmdk.gz", "abc")]));
    assert_eq!(read(&file).unwrap(), [b"abc".to_vec(), Vec::new()]);
}

//! Reads VMA, the backup format of Proxmox, as specified by `vma_spec.txt` of pve-qemu.
//!
//! A header with the configuration is followed by extents, which mix the clusters of all drives in any order.
//! No marker ends the file. It is complete if each cluster has occurred once, including the empty ones.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    io::{BufRead, Read},
    ops::Range,
};

use anyhow::{Context as _, Result, ensure};
use md5::{Digest as _, Md5};

use super::{archive::Sink, guest::single_line, proxmox};

pub(super) const MAGIC: &[u8] = b"VMA\0";
const UUID: Range<usize> = 8..24;
const CONFIG_NAMES_OFFSET: usize = 2_044;
const CONFIG_DATA_OFFSET: usize = 3_068;
const DEVICES_OFFSET: usize = 4_096;
const FIXED_HEADER_BYTES: usize = 12_288;
const HEADER_BYTES_MAX: usize = 16 << 20;
const EXTENT_HEADER_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4 << 10;
const CLUSTER_BYTES: usize = 64 << 10;
/// The device with the guest's memory. Its declared size is only an estimate.
const MEMORY: &str = "vmstate";

/// A drive in the backup.
#[derive(Debug, Default)]
struct Device {
    name: String,
    size_bytes: u64,
    /// The index and size of the disk that it becomes, if any.
    target: Option<(u32, u64)>,
    clusters: Coverage,
}

/// Checks in constant memory that a sequence is a permutation of `0..count`, by summing keyed hashes of both.
#[derive(Debug, Default)]
struct Coverage {
    hasher: RandomState,
    count: u64,
    difference: u64,
}

impl Coverage {
    fn add(&mut self, number: u64) {
        if number != self.count {
            self.difference = self.difference.wrapping_add(self.hasher.hash_one(number));
            self.difference = self.difference.wrapping_sub(self.hasher.hash_one(self.count));
        }
        self.count += 1;
    }
}

pub(super) fn read(input: &mut dyn BufRead, sink: &mut Sink) -> Result<()> {
    let header = read_header(input)?;
    let mut devices = devices(&header)?;
    let mut configs = configs(&header)?;
    let config = configs.remove("qemu-server.conf").context("the backup has no qemu-server.conf")?;
    let mut drives: BTreeMap<_, _> =
        devices.values().map(|device| (device.name.clone(), device.size_bytes)).collect();
    ensure!(drives.len() == devices.len(), "the backup is damaged: two drives have the same name");
    let has_memory = drives.remove(MEMORY).is_some();
    let mut guest = proxmox::parse(&String::from_utf8_lossy(config), &drives)?;
    if has_memory {
        guest.omit("the saved memory: the guest boots");
    }
    for name in configs.keys() {
        guest.omit(if name == "qemu-server.fw" { "firewall rules; use security groups" } else { name });
    }
    for device in devices.values_mut() {
        let disk = (0..).zip(&guest.disks).find(|(_, disk)| disk.description == device.name);
        device.target = disk.map(|(index, disk)| (index, disk.size_bytes));
    }
    sink.describe(guest)?;
    while !input.fill_buf()?.is_empty() {
        read_extent(input, &header[UUID], &mut devices, sink)?;
    }
    for Device { name, size_bytes, clusters, .. } in devices.values().filter(|device| device.name != MEMORY) {
        let expected = size_bytes.div_ceil(CLUSTER_BYTES as u64);
        let found = clusters.count;
        ensure!(found >= expected, "the file is truncated: {name} has {found} of its {expected} clusters");
        ensure!(clusters.difference == 0, "the backup is damaged: a cluster of {name} occurs twice");
    }
    Ok(())
}

fn read_header(input: &mut dyn Read) -> Result<Vec<u8>> {
    let mut header = vec![0; FIXED_HEADER_BYTES];
    input.read_exact(&mut header)?;
    let version = read_u32(&header, 4);
    ensure!(version == 1, "the backup has VMA version {version}, but only version 1 is supported");
    let header_bytes = read_u32(&header, 56) as usize;
    ensure!(
        (FIXED_HEADER_BYTES..=HEADER_BYTES_MAX).contains(&header_bytes),
        "the backup is damaged: its header claims {header_bytes} bytes"
    );
    header.resize(header_bytes, 0);
    input.read_exact(&mut header[FIXED_HEADER_BYTES..])?;
    verify_checksum(&mut header, 32)?;
    Ok(header)
}

/// Returns the devices by their ID. ID 0 is never used.
fn devices(header: &[u8]) -> Result<BTreeMap<u8, Device>> {
    let mut devices = BTreeMap::new();
    for id in 1..=u8::MAX {
        let offset = DEVICES_OFFSET + 32 * usize::from(id);
        let size_bytes = u64::from_be_bytes(read_array(header, offset + 8));
        if size_bytes > 0 {
            let name = single_line(blob_text(header, offset)?.trim_start_matches("drive-"));
            devices.insert(id, Device { name, size_bytes, ..Device::default() });
        }
    }
    Ok(devices)
}

/// Returns the configuration files by their name.
fn configs(header: &[u8]) -> Result<BTreeMap<String, &[u8]>> {
    let mut configs = BTreeMap::new();
    for index in 0..256 {
        let name_offset = CONFIG_NAMES_OFFSET + 4 * index;
        let data_offset = CONFIG_DATA_OFFSET + 4 * index;
        if read_u32(header, name_offset) != 0 && read_u32(header, data_offset) != 0 {
            configs.insert(blob_text(header, name_offset)?, blob(header, data_offset)?);
        }
    }
    Ok(configs)
}

/// Follows the pointer at `offset` into the blob buffer.
fn blob(header: &[u8], offset: usize) -> Result<&[u8]> {
    let start = read_u32(header, 48) as usize + read_u32(header, offset) as usize;
    // Contrary to the specification, Proxmox writes this one number in little-endian order.
    let length = usize::from(u16::from_le_bytes(read_array(header, start)));
    header.get(start + 2..start + 2 + length).context("the backup is damaged: a blob is outside its header")
}

fn blob_text(header: &[u8], offset: usize) -> Result<String> {
    Ok(single_line(&String::from_utf8_lossy(blob(header, offset)?)))
}

fn read_extent(
    input: &mut dyn Read,
    uuid: &[u8],
    devices: &mut BTreeMap<u8, Device>,
    sink: &mut Sink,
) -> Result<()> {
    let mut header = [0; EXTENT_HEADER_BYTES];
    input.read_exact(&mut header)?;
    let is_extent = header.starts_with(b"VMAE") && header[UUID] == *uuid;
    ensure!(is_extent, "the backup is damaged: an extent does not belong to it");
    verify_checksum(&mut header, 24)?;
    let mut block_count = 0;
    for info in header[40..].chunks(8).filter(|info| info[3] != 0) {
        let mask = u16::from_be_bytes(read_array(info, 0));
        let device = devices.get_mut(&info[3]).context("the backup is damaged: a cluster has no drive")?;
        let number = u64::from(read_u32(info, 4));
        let offset = number * CLUSTER_BYTES as u64;
        let is_inside = offset < device.size_bytes || device.name == MEMORY;
        ensure!(is_inside, "the backup is damaged: a cluster is beyond the end of {}", device.name);
        device.clusters.add(number);
        if mask == 0 {
            continue;
        }
        let mut cluster = vec![0; CLUSTER_BYTES];
        for (bit, block) in cluster.chunks_mut(BLOCK_BYTES).enumerate() {
            if mask & (1 << bit) != 0 {
                input.read_exact(block)?;
                block_count += 1;
            }
        }
        if let Some((disk, size_bytes)) = device.target.filter(|(_, size_bytes)| offset < *size_bytes) {
            cluster.truncate(usize::try_from(size_bytes - offset).unwrap_or(CLUSTER_BYTES));
            sink.write(disk, offset, &cluster)?;
        }
    }
    let declared_count = u16::from_be_bytes(read_array(&header, 6));
    ensure!(block_count == declared_count, "the backup is damaged: an extent has a wrong block count");
    Ok(())
}

/// Checks the MD5 digest at `offset`, which was computed with zeros in its place.
fn verify_checksum(header: &mut [u8], offset: usize) -> Result<()> {
    let declared: [u8; 16] = read_array(header, offset);
    header[offset..offset + 16].fill(0);
    ensure!(Md5::digest(header)[..] == declared, "the backup is damaged: a header has a wrong checksum");
    Ok(())
}

/// Reads `N` bytes at `offset`, or returns zeros if they are out of bounds.
fn read_array<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes.get(offset..).and_then(|rest| rest.first_chunk::<N>()).copied().unwrap_or([0; N])
}

fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_be_bytes(read_array(bytes, offset))
}

//! A stand-in for the importers' upload. It checks what they yield.

use anyhow::{Result, ensure};
use plasmavmc_proto::v1::{CreateInstanceRequest, ImportDisk};

use super::guest::Guest;

/// Like a project's quota, this stops an archive that expands to too much data.
const QUOTA_BYTES: usize = 1 << 20;

#[derive(Default, PartialEq)]
pub(super) struct Sink {
    disks: Option<Vec<ImportDisk>>,
    /// The disk, offset and data of each write. Adjacent writes are merged.
    writes: Vec<(u32, u64, Vec<u8>)>,
    total_bytes: usize,
}

impl Sink {
    pub(super) fn describe(&mut self, mut guest: Guest) -> Result<()> {
        assert!(!guest.disks.is_empty(), "a guest has a disk");
        assert!(self.disks.replace(guest.disks.clone()).is_none(), "an archive has one guest");
        let mut request = CreateInstanceRequest::default();
        guest.complete(&mut request)?;
        let descriptions = guest.disks.iter().map(|disk| &disk.description);
        for line in descriptions.chain(&guest.not_kept).chain([&request.description]) {
            assert!(line.len() <= 255 && !line.contains(char::is_control), "{line:?} is unsafe to print");
        }
        Ok(())
    }

    pub(super) fn write(&mut self, disk: u32, offset: u64, data: &[u8]) -> Result<()> {
        let target = &self.disks.as_ref().expect("the guest precedes its data")[disk as usize];
        assert!(
            target.is_image || offset + data.len() as u64 <= target.size_bytes,
            "a write beyond the disk"
        );
        self.total_bytes += data.len();
        ensure!(self.total_bytes <= QUOTA_BYTES, "over quota");
        match self.writes.last_mut() {
            Some((last, start, pending)) if *last == disk && *start + pending.len() as u64 == offset => {
                pending.extend(data);
            }
            _ => self.writes.push((disk, offset, data.to_vec())),
        }
        Ok(())
    }
}

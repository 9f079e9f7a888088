//! The header of a qcow2 file, as QEMU's `docs/interop/qcow2.rst` has it.

use super::{DISK_BYTES_MAX, Refusal, array, big};

/// Incompatible features. Those that are known: it was not closed, its clusters are compressed by zstd, its tables have subclusters.
const CORRUPT: u64 = 1 << 1;
const DATA_ELSEWHERE: u64 = 1 << 2;
const KNOWN: u64 = 1 | 1 << 3 | 1 << 4;
/// What QEMU takes at most.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 9..=21;
const ENTRIES_BYTES_MAX: u64 = 32 << 20;
const COUNTS_BYTES_MAX: u64 = 8 << 20;
const SNAPSHOTS_MAX: u32 = 65_536;

/// What a header says, if it can be believed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Qcow2 {
    /// How large the disk is.
    pub(crate) disk_bytes: u64,
    /// Which file it goes on from.
    pub(crate) backing: Option<String>,
}

impl Qcow2 {
    /// Reads the header of a file of this length.
    ///
    /// # Errors
    /// It may not be opened, or it is none.
    pub(crate) fn read(head: &[u8], file_bytes: u64) -> Result<Self, Refusal> {
        let version = big(head, 4);
        if !head.starts_with(b"QFI\xfb") || !(2..=3).contains(&version) {
            return Err(Refusal::Damaged("it is not qcow2 version 2 or 3".to_owned()));
        }
        let features = if version == 2 { 0 } else { long(head, 72) };
        if features & DATA_ELSEWHERE != 0 {
            return Err(Refusal::Elsewhere);
        }
        if features & CORRUPT != 0 {
            return Err(Refusal::Damaged("its header says so".to_owned()));
        }
        if features & !KNOWN != 0 {
            return Err(Refusal::Features(features & !KNOWN));
        }
        if big(head, 32) != 0 {
            return Err(Refusal::Encrypted);
        }
        check_tables(head, file_bytes)?;
        let disk_bytes = long(head, 24);
        if disk_bytes > DISK_BYTES_MAX {
            return Err(Refusal::Size(disk_bytes));
        }
        Ok(Self { disk_bytes, backing: backing(head) })
    }

    /// Makes sure that it does not go on from another file.
    pub(super) fn ensure_is_whole(self) -> Result<(), Refusal> {
        self.backing.map_or(Ok(()), |name| Err(Refusal::Backed(name)))
    }
}

/// The name of the file that it goes on from; empty where it is not in the header.
fn backing(head: &[u8]) -> Option<String> {
    let (at, bytes) = (long(head, 8), big(head, 16));
    let name = usize::try_from(at).ok().zip(usize::try_from(bytes).ok());
    let name = name.and_then(|(at, bytes)| head.get(at..at.checked_add(bytes)?)).unwrap_or_default();
    (at != 0).then(|| String::from_utf8_lossy(name).into_owned())
}

/// Tables are held in memory by whoever opens the file, so their sizes must make sense.
fn check_tables(head: &[u8], file_bytes: u64) -> Result<(), Refusal> {
    let (cluster_bits, snapshots) = (big(head, 20), big(head, 60));
    let damaged = |what: &str| Err(Refusal::Damaged(what.to_owned()));
    if !CLUSTER_BITS.contains(&cluster_bits) {
        return damaged("its clusters have an invalid size");
    }
    if snapshots > SNAPSHOTS_MAX {
        return damaged("it has more snapshots than there can be");
    }
    let entries = u64::from(big(head, 36)) * 8;
    let counts = u64::from(big(head, 56)) << cluster_bits;
    if entries > ENTRIES_BYTES_MAX || counts > COUNTS_BYTES_MAX {
        return damaged("its tables have an invalid size");
    }
    let is_inside = |at: u64, bytes: u64| at.checked_add(bytes).is_some_and(|end| end <= file_bytes);
    let snapshots_at = if snapshots == 0 { 0 } else { long(head, 64) };
    if is_inside(long(head, 40), entries) && is_inside(long(head, 48), counts) && is_inside(snapshots_at, 0) {
        return Ok(());
    }
    damaged("its tables lie beyond its end")
}

fn long(head: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(array(head, at))
}

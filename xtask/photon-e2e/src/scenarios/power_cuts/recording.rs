//! Parses the log of QEMU's `blklogwrites` block driver, which records every disk write in order.
//!
//! The format is that of Linux's dm-log-writes (`drivers/md/dm-log-writes.c`): a superblock, then a header
//! sector and the data of each write. A flush has no data. It is logged after the disk completes it and
//! before the guest is notified.

use std::io::{Read, Seek, SeekFrom};

use anyhow::{Context as _, Result, bail, ensure};

const MAGIC: u64 = 0x006a_7366_7773_6872;
const VERSION: u64 = 1;
const FLUSH: u64 = 1;
/// Forced unit access.
const FUA: u64 = 2;

/// A recorded write or flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    /// The byte offset on the disk.
    pub(super) disk_offset: u64,
    /// The byte offset of the data in the recording.
    pub(super) log_offset: u64,
    /// The length of the data.
    pub(super) bytes: u64,
    /// Whether all earlier writes became durable before this one.
    pub(super) flushes: bool,
    /// Whether this write was durable on completion (FUA).
    pub(super) is_forced: bool,
}

impl Write {
    /// Returns the offset in the recording just after this write.
    pub(super) fn end(&self) -> u64 {
        self.log_offset + self.bytes
    }
}

/// Parses all writes. A truncated final write never completed, and is ignored.
pub(super) fn read(recording: &mut (impl Read + Seek)) -> Result<Vec<Write>> {
    let end = recording.seek(SeekFrom::End(0))?;
    // The sector size is a 32-bit field followed by zeros, so it can be read as 64 bits.
    let [magic, version, entry_count, sector_bytes] = read_header(recording, 0)?;
    // QEMU writes this sector with the first flush.
    ensure!((magic, version) == (MAGIC, VERSION), "not a recording, or nothing was ever flushed");
    ensure!(sector_bytes.is_power_of_two() && sector_bytes >= 512, "a sector has {sector_bytes} bytes");
    let mut writes = Vec::new();
    let mut offset = sector_bytes;
    while offset.saturating_add(sector_bytes) <= end {
        let [sector, sectors, flags, _] = read_header(recording, offset)?;
        if flags & !(FLUSH | FUA) != 0 || (sectors, flags) == (0, 0) {
            bail!("invalid entry at {offset}: {sectors} sectors with flags {flags:#x}");
        }
        let extent = sector.checked_mul(sector_bytes).zip(sectors.checked_mul(sector_bytes));
        let (disk_offset, bytes) = extent.context("a write is larger than any disk")?;
        let log_offset = offset + sector_bytes;
        offset = log_offset.saturating_add(bytes);
        if offset <= end {
            writes.push(Write {
                disk_offset,
                log_offset,
                bytes,
                flushes: flags & FLUSH != 0,
                is_forced: flags & FUA != 0,
            });
        }
    }
    ensure!(writes.len() as u64 >= entry_count, "expected {entry_count} writes, found {}", writes.len());
    Ok(writes)
}

/// Reads the four little-endian `u64` fields at the start of a sector.
fn read_header(recording: &mut (impl Read + Seek), offset: u64) -> Result<[u64; 4]> {
    let mut bytes = [0; 32];
    recording.seek(SeekFrom::Start(offset))?;
    recording.read_exact(&mut bytes).context("the recording ends too soon")?;
    let mut fields = [0; 4];
    for (field, bytes) in fields.iter_mut().zip(bytes.as_chunks::<8>().0) {
        *field = u64::from_le_bytes(*bytes);
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    const SECTOR: usize = 512;

    fn sector(fields: [u64; 4]) -> Vec<u8> {
        let mut sector: Vec<_> = fields.into_iter().flat_map(u64::to_le_bytes).collect();
        sector.resize(SECTOR, 0);
        sector
    }

    /// Builds a recording from `(sector, data, flags)` entries. The data must fill whole sectors.
    fn recording(writes: &[(u64, &[u8], u64)]) -> Cursor<Vec<u8>> {
        let mut bytes = sector([MAGIC, VERSION, writes.len() as u64, SECTOR as u64]);
        for (first_sector, data, flags) in writes {
            bytes.extend(sector([*first_sector, (data.len() / SECTOR) as u64, *flags, 0]));
            bytes.extend(*data);
        }
        Cursor::new(bytes)
    }

    #[test]
    fn reads_writes_in_order() {
        let one = [1; SECTOR];
        let two = [2; 2 * SECTOR];
        let writes = read(&mut recording(&[(7, &two, 0), (0, &[], FLUSH), (3, &one, FUA)])).unwrap();
        let write = |disk_offset, log_offset, bytes, flushes, is_forced| Write {
            disk_offset,
            log_offset,
            bytes,
            flushes,
            is_forced,
        };
        let expected = [
            write(3584, 1024, 1024, false, false),
            write(0, 2560, 0, true, false),
            write(1536, 3072, 512, false, true),
        ];
        assert_eq!(writes, expected);
    }

    #[test]
    fn ignores_truncated_final_write() {
        let data = [1; 2 * SECTOR];
        let whole = recording(&[(0, &[], FLUSH)]).into_inner();
        let last_write = [sector([5, 2, 0, 0]), data.to_vec()].concat();
        for (length, expected) in
            [(0, 1), (100, 1), (SECTOR, 1), (last_write.len() - 1, 1), (last_write.len(), 2)]
        {
            let bytes = [&whole[..], &last_write[..length]].concat();
            assert_eq!(read(&mut Cursor::new(bytes)).unwrap().len(), expected, "{length} bytes");
        }
    }

    #[test]
    fn rejects_invalid_recordings() {
        let assert_rejected = |bytes: Vec<u8>, message: &str| {
            let error = read(&mut Cursor::new(bytes)).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        };
        assert_rejected(Vec::new(), "ends too soon");
        assert_rejected(vec![0; SECTOR], "not a recording");
        assert_rejected(recording(&[(0, &[], 4)]).into_inner(), "flags 0x4");
        // A hole: a zeroed sector in place of an entry header.
        assert_rejected([recording(&[]).into_inner(), vec![0; SECTOR]].concat(), "invalid entry");
        assert_rejected(sector([MAGIC, VERSION, 1, SECTOR as u64]), "expected 1 writes, found 0");
        assert_rejected(sector([MAGIC, VERSION, 0, 7]), "7 bytes");
        assert_rejected([recording(&[]).into_inner(), sector([0, u64::MAX, 0, 0])].concat(), "any disk");
    }
}

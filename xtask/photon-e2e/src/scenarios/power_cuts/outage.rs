//! Models a disk after a power cut: it has every write before the last completed flush, and an arbitrary
//! subset of the later ones.
//!
//! The cut is placed at a random point of the recording, not when QEMU is killed. Flushes are so frequent
//! that most real cuts would lose nothing. This also lets some cuts interrupt the recovery from the previous
//! one.

use std::io::{self, Read, Seek, SeekFrom, Write as IoWrite};

use anyhow::{Result, ensure};
use rand::{Rng, RngExt as _};

use super::recording::Write;

/// A power cut.
#[derive(Debug)]
pub(super) struct Outage {
    /// The time of the cut, as an offset into the recording.
    pub(super) offset: u64,
    surviving_writes: Vec<Write>,
    /// The number of lost writes.
    pub(super) lost: usize,
}

impl Outage {
    /// Chooses a cut at offset `since` or later. Each unflushed write either survives entirely or is lost,
    /// independently of the others.
    pub(super) fn choose(writes: &[Write], since: u64, rng: &mut impl Rng) -> Self {
        let before = writes.iter().take_while(|write| write.end() <= since).count();
        let end = rng.random_range(before..=writes.len());
        // Cut just before a flush completes, when the most writes are at risk.
        let ends_with_flush = end > before && writes[end - 1].flushes;
        let completed_writes = &writes[..end - usize::from(ends_with_flush)];
        let last_flush = completed_writes.iter().rposition(|write| write.flushes).unwrap_or(0);
        // Vary the survival rate, so that some cuts lose almost nothing and others almost everything.
        let survival_rate = rng.random::<f64>();
        let mut survives = |index: usize, write: &Write| {
            index < last_flush || write.is_forced || write.bytes == 0 || rng.random_bool(survival_rate)
        };
        let numbered = completed_writes.iter().enumerate();
        let surviving_writes: Vec<_> =
            numbered.filter(|(index, write)| survives(*index, write)).map(|(_, write)| *write).collect();
        let offset = completed_writes.last().map_or(0, Write::end);
        Self { offset, lost: completed_writes.len() - surviving_writes.len(), surviving_writes }
    }

    /// Replays the surviving writes onto a disk that is in its initial state.
    pub(super) fn replay(
        &self,
        recording: &mut (impl Read + Seek),
        disk: &mut (impl IoWrite + Seek),
    ) -> Result<()> {
        for write in &self.surviving_writes {
            recording.seek(SeekFrom::Start(write.log_offset))?;
            disk.seek(SeekFrom::Start(write.disk_offset))?;
            let copied = io::copy(&mut recording.by_ref().take(write.bytes), disk)?;
            ensure!(copied == write.bytes, "the recording has only {copied} bytes of {write:?}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, io::Cursor};

    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    /// Each write's data is its own number.
    const RECORDING: [u8; 5] = [0, 1, 2, 3, 4];

    fn write(number: u64, to: u64) -> Write {
        Write { disk_offset: to, log_offset: number, bytes: 1, flushes: false, is_forced: false }
    }

    fn flush(number: u64) -> Write {
        Write { disk_offset: 0, log_offset: number + 1, bytes: 0, flushes: true, is_forced: false }
    }

    /// Returns the cut offsets and three-byte disk states that a thousand seeds produce.
    fn cuts(writes: &[Write], since: u64) -> BTreeSet<(u64, [u8; 3])> {
        let cut = |seed| {
            let outage = Outage::choose(writes, since, &mut StdRng::seed_from_u64(seed));
            let mut disk = [0; 3];
            outage.replay(&mut Cursor::new(RECORDING), &mut Cursor::new(&mut disk[..])).unwrap();
            (outage.offset, disk)
        };
        (0..1_000).map(cut).collect()
    }

    #[test]
    fn only_unflushed_writes_can_be_lost() {
        let writes = [write(1, 0), write(2, 1), flush(3), write(4, 1)];
        let after_one = [(2, [0, 0, 0]), (2, [1, 0, 0])];
        let after_two = [(3, [0, 0, 0]), (3, [0, 2, 0]), (3, [1, 0, 0]), (3, [1, 2, 0])];
        let after_the_flush = [(5, [1, 2, 0]), (5, [1, 4, 0])];
        let expected = [&[(0, [0, 0, 0])][..], &after_one, &after_two, &after_the_flush].concat();
        assert_eq!(cuts(&writes, 0), BTreeSet::from_iter(expected));
        // Writes before a completed flush always survive.
        let expected = [&[(4, [1, 2, 0])][..], &after_the_flush].concat();
        assert_eq!(cuts(&writes, 4), BTreeSet::from_iter(expected));
    }

    #[test]
    fn fua_write_survives_without_earlier_writes() {
        let writes = [write(1, 0), Write { is_forced: true, ..write(2, 1) }];
        assert_eq!(cuts(&writes, 3), BTreeSet::from([(3, [0, 2, 0]), (3, [1, 2, 0])]));
    }
}

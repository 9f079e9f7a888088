//! The memory budget for data in transit. While there is plenty, each transfer gets as much as makes it fast; beside many others, it gets by
//! with less.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// So much is plenty, for uploads as for downloads.
const PLENTY_BYTES: usize = 64 << 20;

/// The room that transfers share. Clones are of the same one.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryBudget {
    taken: Arc<AtomicUsize>,
}

/// What one transfer has of it, until it is dropped.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) bytes: usize,
    room: MemoryBudget,
}

impl MemoryBudget {
    /// Takes the usual number of bytes, or the least if many have taken theirs.
    pub(super) fn take(&self, usual: usize, least: usize) -> Share {
        let taken = self.taken.fetch_add(usual, Ordering::Relaxed);
        let mut share = Share { bytes: usual, room: self.clone() };
        if taken + usual > PLENTY_BYTES {
            share.give_back(usual.saturating_sub(least));
        }
        share
    }
}

impl Share {
    fn give_back(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.room.taken.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.give_back(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_get_by_with_less_until_others_have_ended() {
        let room = MemoryBudget::default();
        let (usual, least) = (PLENTY_BYTES / 8, 10);
        let mut shares: Vec<_> = (0..20).map(|_| room.take(usual, least)).collect();
        let bytes = |shares: &[Share]| shares.iter().map(|share| share.bytes).collect::<Vec<_>>();
        assert_eq!(bytes(&shares), [vec![usual; 8], vec![least; 12]].concat());
        shares.drain(..2);
        assert_eq!(room.take(usual, least).bytes, usual);
        drop(shares);
        assert_eq!(room.taken.load(Ordering::Relaxed), 0);
    }
}

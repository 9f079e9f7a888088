//! The memory budget for transfers. Below a soft limit, each transfer gets its preferred buffer size; above
//! it, only the minimum.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// Applies to uploads and to downloads separately.
const SOFT_LIMIT_BYTES: usize = 64 << 20;

/// The memory that transfers share. Clones refer to the same budget.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryBudget {
    reserved_bytes: Arc<AtomicUsize>,
}

/// One transfer's memory, released on drop.
#[derive(Debug)]
pub(super) struct MemoryReservation {
    pub(super) bytes: usize,
    budget: MemoryBudget,
}

impl MemoryBudget {
    /// Reserves `preferred` bytes, or `minimum` if that would exceed the soft limit.
    pub(super) fn reserve(&self, preferred: usize, minimum: usize) -> MemoryReservation {
        let reserved_bytes = self.reserved_bytes.fetch_add(preferred, Ordering::Relaxed);
        let mut reservation = MemoryReservation { bytes: preferred, budget: self.clone() };
        if reserved_bytes + preferred > SOFT_LIMIT_BYTES {
            reservation.release(preferred.saturating_sub(minimum));
        }
        reservation
    }
}

impl MemoryReservation {
    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_shrink_above_soft_limit() {
        let budget = MemoryBudget::default();
        let preferred = SOFT_LIMIT_BYTES / 8;
        let minimum = 10;
        let mut reservations: Vec<_> = (0..20).map(|_| budget.reserve(preferred, minimum)).collect();
        let bytes = |reservations: &[MemoryReservation]| {
            reservations.iter().map(|reservation| reservation.bytes).collect::<Vec<_>>()
        };
        assert_eq!(bytes(&reservations), [vec![preferred; 8], vec![minimum; 12]].concat());
        reservations.drain(..2);
        assert_eq!(budget.reserve(preferred, minimum).bytes, preferred);
        drop(reservations);
        assert_eq!(budget.reserved_bytes.load(Ordering::Relaxed), 0);
    }
}

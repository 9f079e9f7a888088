//! Concurrency limits, so that no guest can starve the others.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Room for something that takes time.
#[derive(Debug)]
pub(super) struct ConcurrencyLimit {
    /// How many one guest may have, and how many all of them.
    of_each: usize,
    of_all: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    /// By the interfaces of guests.
    by_guest: HashMap<u32, usize>,
    all: usize,
}

/// One that is taken, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    places: Arc<ConcurrencyLimit>,
    guest: u32,
}

impl ConcurrencyLimit {
    pub(super) fn new(of_each: usize, of_all: usize) -> Arc<Self> {
        Arc::new(Self { of_each, of_all, taken: Mutex::default() })
    }

    /// `None`: there is no room.
    pub(super) fn take(self: &Arc<Self>, guest: u32) -> Option<Permit> {
        let mut taken = self.taken();
        let own = taken.by_guest.get(&guest).copied().unwrap_or_default();
        if own >= self.of_each || taken.all >= self.of_all {
            return None;
        }
        taken.by_guest.insert(guest, own + 1);
        taken.all += 1;
        Some(Permit { places: Arc::clone(self), guest })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.places.taken();
        taken.all -= 1;
        if let Some(own) = taken.by_guest.get_mut(&self.guest) {
            *own -= 1;
            if *own == 0 {
                taken.by_guest.remove(&self.guest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_guest_leaves_room_for_others() {
        let places = ConcurrencyLimit::new(2, 3);
        let first = [places.take(1), places.take(1)];
        assert!(first.iter().all(Option::is_some) && places.take(1).is_none());
        let second = places.take(2);
        assert!(second.is_some() && places.take(3).is_none());
        drop(first);
        assert!(places.take(3).is_some());
        drop(second);
        let taken = places.taken();
        assert!(taken.by_guest.is_empty() && taken.all == 0);
    }
}

//! The retry budget.
//!
//! When members fail, each request that is repeated is one more for those that are left. So only a share of all requests is: enough for a
//! member that dies with its hands full, and too little to bring down the others.

use std::cell::Cell;

/// Of so many requests one may be repeated.
const REQUESTS_EACH: u32 = 5;
/// What a worker may repeat at its start, and after a quiet time.
const AT_FIRST: u32 = 100;
/// What it saves up at most while all goes well.
const SAVED_MAX: u32 = 1_000;

/// What one worker may repeat for a project, counted in requests that went before.
#[derive(Debug)]
pub(crate) struct Retries(Cell<u32>);

impl Default for Retries {
    fn default() -> Self {
        Self(Cell::new(AT_FIRST * REQUESTS_EACH))
    }
}

impl Retries {
    /// A request has come.
    pub(crate) fn earn(&self) {
        self.0.set((self.0.get() + 1).min(SAVED_MAX * REQUESTS_EACH));
    }

    /// Whether one more request may be repeated, which then counts as done.
    pub(crate) fn spend(&self) -> bool {
        let saved = self.0.get();
        let left = saved.checked_sub(REQUESTS_EACH);
        self.0.set(left.unwrap_or(saved));
        left.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifth_of_all_requests_may_be_repeated() {
        let retries = Retries::default();
        while retries.spend() {}
        let repeated = (0..10_000).filter(|_| {
            retries.earn();
            retries.spend()
        });
        assert_eq!(repeated.count(), 2_000);
        (0..1_000_000).for_each(|_| retries.earn());
        assert_eq!((0..10_000).filter(|_| retries.spend()).count(), 1_000);
    }
}

//! The retry budget.
//!
//! When members fail, every retry adds load to the remaining ones. Retries are therefore limited to a
//! fraction of all requests: enough to cover a member that crashes with requests in flight, but too few to
//! overload the others.

use std::cell::Cell;

/// The number of requests that earn one retry.
const REQUESTS_PER_RETRY: u32 = 5;
/// The number of retries in a new budget.
const INITIAL_RETRIES: u32 = 100;
/// The maximum number of retries that can accumulate.
const RETRIES_MAX: u32 = 1_000;

/// One worker's retry budget for a project. The balance is counted in requests.
#[derive(Debug)]
pub(crate) struct RetryBudget(Cell<u32>);

impl Default for RetryBudget {
    fn default() -> Self {
        Self(Cell::new(INITIAL_RETRIES * REQUESTS_PER_RETRY))
    }
}

impl RetryBudget {
    /// Credits the budget for one request.
    pub(crate) fn deposit(&self) {
        self.0.set((self.0.get() + 1).min(RETRIES_MAX * REQUESTS_PER_RETRY));
    }

    /// Withdraws one retry. Returns false if the budget is exhausted.
    pub(crate) fn try_withdraw(&self) -> bool {
        let balance = self.0.get();
        let remaining = balance.checked_sub(REQUESTS_PER_RETRY);
        self.0.set(remaining.unwrap_or(balance));
        remaining.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_allows_one_retry_per_five_requests() {
        let retries = RetryBudget::default();
        while retries.try_withdraw() {}
        let retried = (0..10_000).filter(|_| {
            retries.deposit();
            retries.try_withdraw()
        });
        assert_eq!(retried.count(), 2_000);
        (0..1_000_000).for_each(|_| retries.deposit());
        assert_eq!((0..10_000).filter(|_| retries.try_withdraw()).count(), 1_000);
    }
}

//! Tracks token use on this node. Each use renews a token's lifetime, as with etcd's simple tokens.
//!
//! No I/O: monotonic time is passed in. An untracked token is judged by its age alone, so after an eviction
//! or restart the client at worst has to authenticate again.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

/// Maximum number of tracked tokens. The least recently used are evicted.
const TOKENS_MAX: usize = 65_536;

/// A token's unique ID.
pub(super) type Nonce = [u8; 16];

/// Recently used tokens and their expiry times.
#[derive(Debug, Default)]
pub(super) struct Uses {
    expiries: HashMap<Nonce, Duration>,
    /// Ordered by expiry.
    queue: BTreeSet<(Duration, Nonce)>,
}

impl Uses {
    /// Returns whether the token is still valid, and if so restarts its lifetime.
    pub(super) fn extend(&mut self, nonce: Nonce, age: Duration, lifetime: Duration, now: Duration) -> bool {
        self.evict_while(|expiry, _| expiry <= now);
        if age >= lifetime && !self.expiries.contains_key(&nonce) {
            return false;
        }
        let expiry = now + lifetime;
        if let Some(old_expiry) = self.expiries.insert(nonce, expiry) {
            self.queue.remove(&(old_expiry, nonce));
        }
        self.queue.insert((expiry, nonce));
        self.evict_while(|_, tokens| tokens > TOKENS_MAX);
        true
    }

    /// Evicts tokens in expiry order while `should_evict(expiry, count)` holds.
    fn evict_while(&mut self, should_evict: impl Fn(Duration, usize) -> bool) {
        while let Some(&(expiry, nonce)) = self.queue.first()
            && should_evict(expiry, self.queue.len())
        {
            self.queue.pop_first();
            self.expiries.remove(&nonce);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn nonce(number: u128) -> Nonce {
        number.to_be_bytes()
    }

    #[test]
    fn each_use_extends_lifetime() {
        let mut uses = Uses::default();
        assert!(uses.extend(nonce(1), at(9), LIFETIME, at(100)));
        assert!(uses.extend(nonce(1), at(18), LIFETIME, at(109)));
        assert!(uses.extend(nonce(1), at(27), LIFETIME, at(118)));
        assert!(!uses.extend(nonce(1), at(37), LIFETIME, at(128)));
        assert!(
            !uses.extend(nonce(1), at(37), LIFETIME, at(128)),
            "a rejected use must not extend the lifetime"
        );
    }

    #[test]
    fn untracked_token_is_judged_by_age() {
        let mut uses = Uses::default();
        assert!(!uses.extend(nonce(1), LIFETIME, LIFETIME, at(1)));
        assert!(uses.extend(nonce(2), LIFETIME - Duration::from_millis(1), LIFETIME, at(1)));
    }

    #[test]
    fn tracked_tokens_are_bounded() {
        let mut uses = Uses::default();
        let tokens = TOKENS_MAX as u128 + 5;
        (0..tokens).for_each(|number| assert!(uses.extend(nonce(number), at(0), LIFETIME, at(1))));
        assert_eq!((uses.expiries.len(), uses.queue.len()), (TOKENS_MAX, TOKENS_MAX));
        assert!(
            !uses.extend(nonce(0), LIFETIME, LIFETIME, at(2)),
            "the least recently used token is evicted"
        );
        assert!(uses.extend(nonce(tokens - 1), LIFETIME, LIFETIME, at(2)));
    }
}

//! Response rate limiting (RRL), which makes the server useless as an amplifier for spoofed UDP queries.
//!
//! Equivalent responses to one /24 or /56 share a counter that restarts each second. The table has a fixed
//! size and no locks. A collision restarts a counter, so it never limits an innocent client.

use std::{
    hash::BuildHasher as _,
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use foldhash::quality::RandomState;

const SLOTS: usize = 1 << 16;
/// The low bits of a slot hold the count; the high bits identify the flow and the second.
const COUNT_MASK: u64 = (1 << 24) - 1;

/// Counters that all workers share.
#[derive(Debug)]
pub struct RateLimiter {
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
    per_second: u64,
    slip: u64,
}

pub(crate) enum Verdict {
    Send,
    /// Send a minimal response, so that a real client retries over TCP or with a cookie.
    Slip,
    Drop,
}

impl RateLimiter {
    /// Allows `per_second` responses. Of the excess, every `slip`th is truncated and the rest is dropped; 0
    /// drops all.
    pub fn new(per_second: u32, slip: u32) -> RateLimiter {
        let slots = (0..SLOTS).map(|_| AtomicU64::new(0)).collect();
        RateLimiter {
            slots,
            hasher: RandomState::default(),
            per_second: per_second.into(),
            slip: slip.into(),
        }
    }

    pub(crate) fn check(&self, address: IpAddr, response: (u32, u16), now_s: u32) -> Verdict {
        let network = match address {
            IpAddr::V4(address) => u128::from(address.to_bits() >> 8),
            IpAddr::V6(address) => address.to_bits() | ((1 << 72) - 1),
        };
        let hash = self.hasher.hash_one((network, response, now_s));
        let [low, high, ..] = hash.to_le_bytes();
        let slot = &self.slots[usize::from(u16::from_le_bytes([low, high]))];
        let tag = hash & !COUNT_MASK;
        // A lost update between workers lets one more response through, which is cheaper than a locked
        // instruction.
        let previous = slot.load(Relaxed);
        let count =
            if previous & !COUNT_MASK == tag { ((previous & COUNT_MASK) + 1).min(COUNT_MASK) } else { 1 };
        slot.store(tag | count, Relaxed);
        if count <= self.per_second {
            Verdict::Send
        } else if count.is_multiple_of(self.slip) {
            Verdict::Slip
        } else {
            Verdict::Drop
        }
    }
}

//! Rate-limits frames that cause work but carry no content: PING, SETTINGS, empty DATA and stream resets.
//!
//! Each is legal and cheap, but a flood of them is an attack (CVE-2019-9512, -9515 and -9518, CVE-2023-44487,
//! and CVE-2025-8671, in which the peer provokes the server's resets). Both directions are therefore counted.
//! Such frames drain a budget, and outgoing content refills it, because legitimate peers respond to content
//! with PING and `WINDOW_UPDATE`. The budget also refills slowly over time.
//!
//! Browsers cancel many requests when a page is left. The first time that a client's resets exhaust the budget, it
//! is refilled, and the connection only stops accepting streams.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use super::frames::{DATA, END_STREAM, Frame, HEADERS, RST_STREAM};

/// The maximum balance. It is restored after [`REFILL_INTERVAL`].
const BUDGET: u32 = 2_000;
const REFILL_INTERVAL: Duration = Duration::from_secs(10);
/// The credit for each outgoing frame with headers or data.
const CREDIT_PER_FRAME: u32 = 10;
/// A reset costs more, because its request has already caused work at a member.
const RESET_COST: u32 = 4;

fn has_content(frame: Frame) -> bool {
    frame.kind == HEADERS || (frame.kind == DATA && frame.length > 0)
}

/// A connection's remaining allowance of frames without content.
#[derive(Debug)]
pub(in crate::proxy) struct Budget {
    /// The cost of a reset that the proxy sends.
    own_reset_cost: u32,
    remaining: Cell<u32>,
    refilled_at: Cell<Instant>,
    is_exhausted: Cell<bool>,
    /// Whether a client's resets may exhaust the budget once more.
    has_grace: Cell<bool>,
    is_strained: Cell<bool>,
    messages: Cell<u64>,
    received_bytes: Cell<u64>,
}

impl Budget {
    pub(in crate::proxy) fn for_client() -> Self {
        Self { has_grace: Cell::new(true), ..Self::new(RESET_COST) }
    }

    /// Resets sent to a member are free: clients cause them, and must not be able to close a shared
    /// connection.
    pub(super) fn for_member() -> Self {
        Self::new(0)
    }

    fn new(own_reset_cost: u32) -> Self {
        Self {
            own_reset_cost,
            remaining: Cell::new(BUDGET),
            refilled_at: Cell::new(Instant::now()),
            is_exhausted: Cell::default(),
            has_grace: Cell::default(),
            is_strained: Cell::default(),
            messages: Cell::default(),
            received_bytes: Cell::default(),
        }
    }

    /// Whether the connection must be closed.
    pub(in crate::proxy) fn is_exhausted(&self) -> bool {
        self.is_exhausted.get()
    }

    /// Whether the connection must accept no further streams.
    pub(in crate::proxy) fn is_strained(&self) -> bool {
        self.is_strained.get()
    }

    /// The size of the DATA frames received so far.
    pub(super) fn received_bytes(&self) -> u64 {
        self.received_bytes.get()
    }

    /// Frames with content so far, in both directions.
    pub(in crate::proxy) fn messages(&self) -> u64 {
        self.messages.get()
    }

    pub(super) fn record_received(&self, frame: Frame) {
        if frame.kind == DATA {
            self.received_bytes.set(self.received_bytes.get() + frame.length as u64);
        }
        match frame.kind {
            _ if has_content(frame) => self.messages.set(self.messages.get() + 1),
            DATA if frame.flags & END_STREAM != 0 => {}
            RST_STREAM => self.record_cancellation(),
            _ => self.spend(1),
        }
    }

    pub(super) fn record_sent(&self, frame: Frame) {
        if has_content(frame) {
            self.messages.set(self.messages.get() + 1);
            self.remaining.set(BUDGET.min(self.remaining.get() + CREDIT_PER_FRAME));
        } else if frame.kind == RST_STREAM {
            self.spend(self.own_reset_cost);
        }
    }

    fn record_cancellation(&self) {
        let was_exhausted = self.is_exhausted();
        self.spend(RESET_COST);
        if !was_exhausted && self.is_exhausted() && self.has_grace.take() {
            self.is_exhausted.set(false);
            self.is_strained.set(true);
            self.remaining.set(BUDGET);
        }
    }

    fn spend(&self, cost: u32) {
        // Read the clock only when the budget is exhausted.
        if self.remaining.get() < cost && self.refilled_at.get().elapsed() >= REFILL_INTERVAL {
            self.refilled_at.set(Instant::now());
            self.remaining.set(BUDGET);
        }
        match self.remaining.get().checked_sub(cost) {
            Some(remaining) => self.remaining.set(remaining),
            None => self.is_exhausted.set(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PING: Frame = Frame { length: 8, kind: 6, flags: 0, stream: 0 };
    const RESPONSE: Frame = Frame { length: 8, kind: HEADERS, flags: 0, stream: 1 };

    #[tokio::test(start_paused = true)]
    async fn only_ping_flood_exhausts_budget() {
        let budget = Budget::for_client();
        for _ in 0..BUDGET * 3 {
            budget.record_received(PING);
            budget.record_sent(RESPONSE);
        }
        assert!(!budget.is_exhausted());
        for _ in 0..3 {
            (0..BUDGET).for_each(|_| budget.record_received(PING));
            assert!(!budget.is_exhausted());
            advance(REFILL_INTERVAL).await;
        }
        (0..=BUDGET).for_each(|_| budget.record_received(PING));
        assert!(budget.is_exhausted());
    }

    #[tokio::test(start_paused = true)]
    async fn first_burst_of_cancellations_only_ends_new_streams() {
        let budget = Budget::for_client();
        let cancel_burst = || {
            for _ in 0..=BUDGET / RESET_COST {
                budget.record_received(Frame { length: 4, kind: RST_STREAM, flags: 0, stream: 1 });
            }
        };

        cancel_burst();
        assert!(budget.is_strained() && !budget.is_exhausted());
        cancel_burst();
        assert!(budget.is_exhausted());
    }

    #[test]
    fn sent_resets_exhaust_client_budget_but_not_member_budget() {
        for (budget, expected) in [(Budget::for_client(), true), (Budget::for_member(), false)] {
            (0..BUDGET)
                .for_each(|_| budget.record_sent(Frame { length: 4, kind: RST_STREAM, flags: 0, stream: 1 }));
            assert_eq!(budget.is_exhausted(), expected);
        }
    }
}

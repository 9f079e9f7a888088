//! Frames that cost us something and carry nothing: PING, SETTINGS, empty DATA, and requests that are taken back.
//!
//! Each is legal, and each costs next to nothing. Who sends nothing else is no client, though (CVE-2019-9512, -9515 and -9518, CVE-2023-44487,
//! and CVE-2025-8671, where we are brought to take the requests back). So both sides of a connection are counted: such frames use up a
//! budget, and messages that go out fill it again, because honest peers answer those with PING and `WINDOW_UPDATE`. Time fills it as well, but
//! slowly.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use super::frames::{DATA, END_STREAM, Frame, HEADERS, RST_STREAM};

/// What may be used up at once. It is there again after [`PERIOD`].
const BUDGET: u32 = 2_000;
const PERIOD: Duration = Duration::from_secs(10);
/// For each frame that goes out with a head or data.
const EARNED: u32 = 10;
/// A request that is taken back has cost a member something.
const RESET_COST: u32 = 4;

fn has_content(frame: Frame) -> bool {
    frame.kind == HEADERS || (frame.kind == DATA && frame.bytes > 0)
}

/// What a connection may still use up.
#[derive(Debug)]
pub(in crate::proxy) struct Budget {
    /// What it costs when we take a request back, or refuse it.
    own_reset_cost: u32,
    left: Cell<u32>,
    since: Cell<Instant>,
    is_spent: Cell<bool>,
    messages: Cell<u64>,
}

impl Budget {
    pub(in crate::proxy) fn of_client() -> Self {
        Self::new(RESET_COST)
    }

    /// Requests are taken back there because clients do so. That must not end a connection which others use as well.
    pub(super) fn of_member() -> Self {
        Self::new(0)
    }

    fn new(own_reset_cost: u32) -> Self {
        Self {
            own_reset_cost,
            left: Cell::new(BUDGET),
            since: Cell::new(Instant::now()),
            is_spent: Cell::default(),
            messages: Cell::default(),
        }
    }

    /// Whether the connection has to end.
    pub(in crate::proxy) fn is_spent(&self) -> bool {
        self.is_spent.get()
    }

    /// Frames with content so far, in both directions.
    pub(in crate::proxy) fn messages(&self) -> u64 {
        self.messages.get()
    }

    pub(super) fn received(&self, frame: Frame) {
        match frame.kind {
            _ if has_content(frame) => self.messages.set(self.messages.get() + 1),
            DATA if frame.flags & END_STREAM != 0 => {}
            RST_STREAM => self.spend(RESET_COST),
            _ => self.spend(1),
        }
    }

    pub(super) fn sent(&self, frame: Frame) {
        if has_content(frame) {
            self.messages.set(self.messages.get() + 1);
            self.left.set(BUDGET.min(self.left.get() + EARNED));
        } else if frame.kind == RST_STREAM {
            self.spend(self.own_reset_cost);
        }
    }

    fn spend(&self, cost: u32) {
        // Only who has used it up has us look at the clock.
        if self.left.get() < cost && self.since.get().elapsed() >= PERIOD {
            self.since.set(Instant::now());
            self.left.set(BUDGET);
        }
        match self.left.get().checked_sub(cost) {
            Some(left) => self.left.set(left),
            None => self.is_spent.set(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PING: Frame = Frame { bytes: 8, kind: 6, flags: 0, stream: 0 };
    const ANSWER: Frame = Frame { bytes: 8, kind: HEADERS, flags: 0, stream: 1 };

    #[tokio::test(start_paused = true)]
    async fn only_who_sends_nothing_else_spends_it_all() {
        let budget = Budget::of_client();
        for _ in 0..BUDGET * 3 {
            budget.received(PING);
            budget.sent(ANSWER);
        }
        assert!(!budget.is_spent());
        for _ in 0..3 {
            (0..BUDGET).for_each(|_| budget.received(PING));
            assert!(!budget.is_spent());
            advance(PERIOD).await;
        }
        (0..=BUDGET).for_each(|_| budget.received(PING));
        assert!(budget.is_spent());
    }

    #[test]
    fn clients_that_lose_interest_do_not_end_the_connection_to_a_member() {
        for (budget, expected) in [(Budget::of_client(), true), (Budget::of_member(), false)] {
            (0..BUDGET).for_each(|_| budget.sent(Frame { bytes: 4, kind: RST_STREAM, flags: 0, stream: 1 }));
            assert_eq!(budget.is_spent(), expected);
        }
    }
}

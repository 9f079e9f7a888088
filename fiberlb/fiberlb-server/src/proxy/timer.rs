//! One timer for all timeouts of a connection.
//!
//! Each step of a request has a deadline, and almost none expire. Resetting the timer for each would cost
//! more than the step itself, so it is extended lazily: if it fires early, it is reset to the current
//! deadline.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Debug)]
pub(crate) struct Timer(Pin<Box<Sleep>>);

impl Timer {
    /// Creates a timer set to `first`. Earlier deadlines work too, but cost a reset.
    pub(crate) fn new(first: Instant) -> Self {
        Self(Box::pin(sleep_until(first)))
    }

    /// Ready once `deadline` has passed. Each call may pass a different deadline.
    pub(crate) fn poll(&mut self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        if deadline < self.0.deadline() {
            self.0.as_mut().reset(deadline);
        }
        while self.0.as_mut().poll(cx).is_ready() {
            if Instant::now() >= deadline {
                return Poll::Ready(());
            }
            self.0.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_fires_at_most_recent_deadline() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut timer = Timer::new(start + second * 50);
        for (initial_s, final_s) in [(50, 70), (90, 80), (81, 95)] {
            let poll = poll_fn(|cx| Poll::Ready(timer.poll(start + second * initial_s, cx))).await;
            assert!(poll.is_pending());
            poll_fn(|cx| timer.poll(start + second * final_s, cx)).await;
            assert_eq!(start.elapsed().as_secs(), u64::from(final_s));
        }
    }
}

//! One timer for all the time-outs of a connection.
//!
//! Each step of a request has a deadline, and nearly all are met. To set a timer for each would cost more than the step, so the timer runs
//! on: when it rings too early, it is set to the deadline that counts by then.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Debug)]
pub(crate) struct Timer(Pin<Box<Sleep>>);

impl Timer {
    /// An alarm for deadlines that are mostly not before `first`.
    pub(crate) fn new(first: Instant) -> Self {
        Self(Box::pin(sleep_until(first)))
    }

    /// Ready once the deadline has passed. The next call may have another one.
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
    async fn alarm_rings_at_the_deadline_that_counts_last() {
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        let mut alarm = Timer::new(began + second * 50);
        for (at_first, at_last) in [(50, 70), (90, 80), (81, 95)] {
            let polled = poll_fn(|cx| Poll::Ready(alarm.poll(began + second * at_first, cx))).await;
            assert!(polled.is_pending());
            poll_fn(|cx| alarm.poll(began + second * at_last, cx)).await;
            assert_eq!(began.elapsed().as_secs(), u64::from(at_last));
        }
    }
}

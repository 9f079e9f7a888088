//! Lets the responses of a busy HTTP/2 connection share a write.
//!
//! Tokio runs a woken task next, so each finished call would make its connection send one TLS record with one
//! system call. With several calls in flight, the connection first lets the other runnable tasks run. There
//! is no timer, and a connection with few calls never yields.

use std::{future::poll_fn, pin::Pin, sync::Arc, task::Poll};

const BUSY_CALLS: usize = 2;

/// Counts a connection's calls. Each holds a clone until its response starts.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<()>);

impl Calls {
    /// Runs `connection`, and yields before each poll while it is busy.
    pub(super) async fn drive<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        let mut has_yielded = false;
        poll_fn(|context| {
            has_yielded = !has_yielded && Arc::strong_count(&self.0) > BUSY_CALLS;
            if has_yielded {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            connection.as_mut().poll(context)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;

    #[test]
    fn only_a_busy_connection_yields_and_only_once() {
        for (in_flight, yields) in [(0, 0), (1, 0), (2, 1), (100, 1)] {
            let calls = Calls::default();
            let _calls: Vec<_> = (0..in_flight).map(|_| calls.clone()).collect();
            let connection = pin!(async {});
            let mut driven = pin!(calls.drive(connection));
            let mut context = Context::from_waker(Waker::noop());

            let ready_at = (0..10).find(|_| driven.as_mut().poll(&mut context).is_ready());

            assert_eq!(ready_at, Some(yields));
        }
    }
}

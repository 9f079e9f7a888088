//! Requests that are lent to the HTTP/2 stack, and taken back when nobody waits for their answers any more.
//!
//! hyper sends the body of a request on after its answer was dropped, for as long as the peer listens. openraft makes the
//! requests of one stream and of the next from the same state (`replication/stream_state.rs`): a stream that lives on would
//! take the first request of the next one, and send it where nobody hears the answer.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use futures::{Stream, StreamExt as _, stream::BoxStream};

/// Ends the stream that it has lent, with all that the stream holds, when it is dropped.
#[derive(Debug)]
pub(crate) struct Revoker<T>(Arc<Mutex<Slot<T>>>);

/// A stream that can be taken back.
#[derive(Debug)]
pub(crate) struct Revocable<T>(Arc<Mutex<Slot<T>>>);

struct Slot<T> {
    stream: Option<BoxStream<'static, T>>,
    /// Who waits for the next item.
    reader: Option<Waker>,
}

impl<T> std::fmt::Debug for Slot<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slot").field("lent", &self.stream.is_some()).finish_non_exhaustive()
    }
}

/// Lends a stream until the lender is dropped.
pub(crate) fn lend<T>(stream: impl Stream<Item = T> + Send + 'static) -> (Revoker<T>, Revocable<T>) {
    let slot = Arc::new(Mutex::new(Slot { stream: Some(stream.boxed()), reader: None }));
    (Revoker(Arc::clone(&slot)), Revocable(slot))
}

fn open<T>(slot: &Mutex<Slot<T>>) -> MutexGuard<'_, Slot<T>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Stream for Revocable<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut slot = open(&self.0);
        let Some(stream) = &mut slot.stream else { return Poll::Ready(None) };
        let next = stream.poll_next_unpin(context);
        if next.is_pending() {
            slot.reader = Some(context.waker().clone());
        }
        next
    }
}

impl<T> Drop for Revoker<T> {
    fn drop(&mut self) {
        let (stream, reader) = {
            let mut slot = open(&self.0);
            (slot.stream.take(), slot.reader.take())
        };
        drop(stream);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn stream_ends_with_all_it_holds_when_its_lender_does() {
        let held = Arc::new(());
        let holder = Arc::clone(&held);
        let items = stream::iter(1..=2).chain(stream::pending()).inspect(move |_| drop(Arc::clone(&holder)));
        let (lender, mut lent) = lend(items);
        assert_eq!((lent.next().await, lent.next().await), (Some(1), Some(2)));
        let mut reader = JoinSet::new();
        reader.spawn(async move { (lent.next().await, lent) });
        while open(&lender.0).reader.is_none() {
            tokio::task::yield_now().await;
        }
        drop(lender);
        assert_eq!(Arc::strong_count(&held), 1, "it is gone at once");
        let (next, mut lent) = reader.join_next().await.unwrap().unwrap();
        assert_eq!(next, None, "whoever waits is told");
        assert_eq!(lent.next().now_or_never(), Some(None));
    }
}

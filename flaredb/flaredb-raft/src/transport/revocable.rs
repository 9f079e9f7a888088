//! A request stream that can be revoked from the HTTP/2 stack when its responses are no longer read.
//!
//! hyper keeps sending a request body after the response is dropped, for as long as the peer reads it.
//! openraft generates the requests of successive streams from shared state (`replication/stream_state.rs`),
//! so a lingering stream would steal the next stream's first request, and the response to it would be lost.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use futures::{Stream, StreamExt as _, stream::BoxStream};

/// On drop, ends the paired [`Revocable`] and drops its inner stream.
#[derive(Debug)]
pub(crate) struct Revoker<T>(Arc<Mutex<Slot<T>>>);

/// A stream that ends when its [`Revoker`] is dropped.
#[derive(Debug)]
pub(crate) struct Revocable<T>(Arc<Mutex<Slot<T>>>);

struct Slot<T> {
    stream: Option<BoxStream<'static, T>>,
    /// The task that is waiting for the next item.
    reader: Option<Waker>,
}

impl<T> std::fmt::Debug for Slot<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slot").field("has_stream", &self.stream.is_some()).finish_non_exhaustive()
    }
}

/// Wraps a stream so that it ends when the returned [`Revoker`] is dropped.
pub(crate) fn make_revocable<T>(
    stream: impl Stream<Item = T> + Send + 'static,
) -> (Revoker<T>, Revocable<T>) {
    let slot = Arc::new(Mutex::new(Slot { stream: Some(stream.boxed()), reader: None }));
    (Revoker(Arc::clone(&slot)), Revocable(slot))
}

fn lock<T>(slot: &Mutex<Slot<T>>) -> MutexGuard<'_, Slot<T>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Stream for Revocable<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut slot = lock(&self.0);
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
            let mut slot = lock(&self.0);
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
    async fn dropping_revoker_ends_and_frees_stream() {
        let resource = Arc::new(());
        let captured_resource = Arc::clone(&resource);
        let items = stream::iter(1..=2)
            .chain(stream::pending())
            .inspect(move |_| drop(Arc::clone(&captured_resource)));
        let (revoker, mut revocable) = make_revocable(items);
        assert_eq!((revocable.next().await, revocable.next().await), (Some(1), Some(2)));
        let mut reader = JoinSet::new();
        reader.spawn(async move { (revocable.next().await, revocable) });
        while lock(&revoker.0).reader.is_none() {
            tokio::task::yield_now().await;
        }
        drop(revoker);
        assert_eq!(Arc::strong_count(&resource), 1, "the inner stream is dropped immediately");
        let (next, mut revocable) = reader.join_next().await.unwrap().unwrap();
        assert_eq!(next, None, "the waiting reader sees the end of the stream");
        assert_eq!(revocable.next().now_or_never(), Some(None));
    }
}

//! Write coalescing, so that a small call is sent in one packet.
//!
//! hyper sends a call's headers immediately, but its message only after HTTP/2 has opened the stream, and h2
//! writes the end of a message larger than 256 bytes separately. Each write wakes the server, which costs
//! both sides more than the call itself. Small flushes are therefore deferred until the runnable tasks have
//! been polled once. No timer is involved.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Large enough for a whole HTTP/2 frame or TLS record, including framing overhead.
pub(crate) const BUFFER_BYTES: usize = 32 << 10;
/// A buffer that holds more than this is flushed immediately.
const DEFERRED_BYTES_MAX: usize = 1 << 10;

/// A stream that coalesces a small write with those that immediately follow it.
///
/// Vectored writes are not supported, so that h2 writes a message of up to 1 KiB together with its end.
#[derive(Debug)]
pub(crate) struct CoalescingStream<S> {
    stream: BufWriter<S>,
    /// True if the pending flush has already been deferred once.
    flush_deferred: bool,
}

impl<S: AsyncWrite> CoalescingStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream: BufWriter::with_capacity(BUFFER_BYTES, stream), flush_deferred: false }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.flush_deferred && (1..=DEFERRED_BYTES_MAX).contains(&self.stream.buffer().len()) {
            self.flush_deferred = true;
            // `yield_now` would also poll the kernel for I/O events, which costs as much as a write.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let result = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.flush_deferred = false;
        Poll::Ready(result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Writes `data` and polls the flush once. Returns all bytes sent so far.
    async fn write_and_poll_flush(stream: &mut CoalescingStream<Vec<u8>>, data: &[u8]) -> Vec<u8> {
        stream.write_all(data).await.unwrap();
        drop(poll_fn(|context| Poll::Ready(Pin::new(&mut *stream).poll_flush(context))).await);
        stream.stream.get_ref().clone()
    }

    #[tokio::test]
    async fn small_write_is_coalesced_with_next() {
        let mut stream = CoalescingStream::new(Vec::new());
        assert_eq!(write_and_poll_flush(&mut stream, b"head ").await, b"");
        assert_eq!(write_and_poll_flush(&mut stream, b"message").await, b"head message");
        assert_eq!(write_and_poll_flush(&mut stream, b" next").await, b"head message");
    }

    #[tokio::test(start_paused = true)]
    async fn lone_small_write_is_flushed_without_delay() {
        let mut stream = CoalescingStream::new(Vec::new());
        let start = tokio::time::Instant::now();
        stream.write_all(b"ping").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.get_ref(), b"ping");
        assert!(start.elapsed().is_zero());
    }

    #[tokio::test]
    async fn large_write_is_not_deferred() {
        for bytes in [DEFERRED_BYTES_MAX + 1, 3 * BUFFER_BYTES] {
            assert_eq!(
                write_and_poll_flush(&mut CoalescingStream::new(Vec::new()), &vec![7; bytes]).await.len(),
                bytes
            );
        }
    }

    #[tokio::test]
    async fn shutdown_flushes_deferred_bytes() {
        let mut stream = CoalescingStream::new(Vec::new());
        assert_eq!(write_and_poll_flush(&mut stream, b"last").await, b"");
        stream.shutdown().await.unwrap();
        assert_eq!(stream.stream.get_ref(), b"last");
    }
}

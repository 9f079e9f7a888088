//! Write coalescing, so that a small call is sent in one packet.
//!
//! hyper sends a call's head at once, and its message only when HTTP/2 has opened the stream; h2 writes the end of a
//! message of more than 256 bytes separately. Each write wakes the server, which costs both sides more than the call's
//! own work. So a few bytes wait until the tasks that are ready have had one turn. No timer is involved.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Room for a whole frame of HTTP/2, or record of TLS, and what stands around it.
pub(crate) const BUFFER_BYTES: usize = 32 << 10;
/// More than this is worth a packet of its own.
const WAITING_BYTES_MAX: usize = 1 << 10;

/// A stream whose small writes wait for those that follow at once.
///
/// It has no vectored writes, so that h2 keeps a message of up to 1 KiB together with its end.
#[derive(Debug)]
pub(crate) struct CoalescingStream<S> {
    stream: BufWriter<S>,
    /// What is in the buffer has waited already.
    has_waited: bool,
}

impl<S: AsyncWrite> CoalescingStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream: BufWriter::with_capacity(BUFFER_BYTES, stream), has_waited: false }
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
        if !self.has_waited && (1..=WAITING_BYTES_MAX).contains(&self.stream.buffer().len()) {
            self.has_waited = true;
            // `yield_now` would wait for the kernel's news as well, which costs as much as a write.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.has_waited = false;
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Writes, and asks once for it to be sent. Returns all that has left.
    async fn offer(stream: &mut CoalescingStream<Vec<u8>>, data: &[u8]) -> Vec<u8> {
        stream.write_all(data).await.unwrap();
        drop(poll_fn(|context| Poll::Ready(Pin::new(&mut *stream).poll_flush(context))).await);
        stream.stream.get_ref().clone()
    }

    #[tokio::test]
    async fn few_bytes_wait_once_and_leave_with_what_follows() {
        let mut stream = CoalescingStream::new(Vec::new());
        assert_eq!(offer(&mut stream, b"head ").await, b"");
        assert_eq!(offer(&mut stream, b"message").await, b"head message");
        assert_eq!(offer(&mut stream, b" next").await, b"head message");
    }

    #[tokio::test(start_paused = true)]
    async fn few_bytes_leave_although_nothing_follows() {
        let mut stream = CoalescingStream::new(Vec::new());
        let began = tokio::time::Instant::now();
        stream.write_all(b"ping").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.get_ref(), b"ping");
        assert!(began.elapsed().is_zero());
    }

    #[tokio::test]
    async fn many_bytes_do_not_wait() {
        for bytes in [WAITING_BYTES_MAX + 1, 3 * BUFFER_BYTES] {
            assert_eq!(offer(&mut CoalescingStream::new(Vec::new()), &vec![7; bytes]).await.len(), bytes);
        }
    }

    #[tokio::test]
    async fn what_waits_is_sent_before_the_end() {
        let mut stream = CoalescingStream::new(Vec::new());
        assert_eq!(offer(&mut stream, b"last").await, b"");
        stream.shutdown().await.unwrap();
        assert_eq!(stream.stream.get_ref(), b"last");
    }
}

//! A connection's byte stream: TCP, TLS or one HTTP/2 stream.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use smallvec::SmallVec;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{http2::StreamAdapter, tls_stream::TlsStream};

/// Writes up to this size are copied into one buffer, because the kernel handles that faster than a vectored
/// write.
const COALESCE_BYTES_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
    Http2(Box<dyn StreamAdapter>),
}

impl Stream {
    /// Writes as much as possible without waiting.
    pub(super) fn try_write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => try_write(stream, slices),
            Self::Tls(stream) => stream.try_write_vectored(slices),
            Self::Http2(stream) => stream.write(slices),
        }
    }

    /// Whether no written data is still buffered.
    pub(super) fn is_flushed(&self) -> bool {
        match self {
            Self::Plain(_) | Self::Http2(_) => true,
            Self::Tls(stream) => stream.is_flushed(),
        }
    }

    /// Whether the connection is open and has no unread data.
    pub(super) fn is_idle(&self) -> bool {
        match self {
            Self::Plain(stream) => {
                stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            Self::Tls(stream) => stream.is_idle(),
            Self::Http2(_) => false,
        }
    }

    /// Makes the connection end with a reset when it is dropped.
    pub(super) fn abort(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.set_zero_linger(),
            Self::Tls(stream) => stream.abort(),
            Self::Http2(stream) => {
                stream.abort();
                Ok(())
            }
        }
    }

    /// Whether a TLS `close_notify` is still required for a clean close.
    pub(super) fn needs_close_notify(&self) -> bool {
        match self {
            Self::Plain(_) | Self::Http2(_) => false,
            Self::Tls(stream) => stream.needs_close_notify(),
        }
    }
}

fn try_write(stream: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    if slices.iter().map(|slice| slice.len()).sum::<usize>() > COALESCE_BYTES_MAX {
        return stream.try_write_vectored(slices);
    }
    let mut coalesced = SmallVec::<u8, COALESCE_BYTES_MAX>::new();
    slices.iter().for_each(|slice| coalesced.extend_from_slice_copy(slice));
    stream.try_write(&coalesced)
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => stream.poll_read(cx, buf),
            Self::Http2(stream) => stream.poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, data),
            Self::Tls(stream) => stream.poll_write(cx, data),
            Self::Http2(stream) => stream.poll_write(cx, data),
        }
    }

    /// Unlike [`poll_write`](Self::poll_write), this may return while data is still buffered. The caller must
    /// flush.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Tls(stream) => {
                ready!(stream.poll_flush(cx))?;
                Poll::Ready(stream.try_write_vectored(slices))
            }
            Self::Http2(stream) => Poll::Ready(stream.write(slices)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => stream.poll_flush(cx),
            Self::Http2(stream) => stream.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => stream.poll_shutdown(cx),
            Self::Http2(stream) => stream.poll_shutdown(),
        }
    }
}

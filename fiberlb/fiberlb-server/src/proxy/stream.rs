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

use super::{http2::Translated, secure::Secure};

/// What is shorter is put together before it is written: the kernel takes one piece faster than several.
const TOGETHER_BYTES: usize = 4_096;

#[derive(Debug)]
pub(super) enum Stream {
    Plain(TcpStream),
    Secure(Box<Secure>),
    Translated(Box<dyn Translated>),
}

impl Stream {
    /// Writes as much as fits at once.
    pub(super) fn try_write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => try_write(stream, pieces),
            Self::Secure(stream) => stream.try_write_vectored(pieces),
            Self::Translated(stream) => stream.write(pieces),
        }
    }

    /// Whether all that was written has gone.
    pub(super) fn is_flushed(&self) -> bool {
        match self {
            Self::Plain(_) | Self::Translated(_) => true,
            Self::Secure(stream) => stream.is_flushed(),
        }
    }

    /// Whether nothing has come, and nothing will.
    pub(super) fn is_silent(&self) -> bool {
        match self {
            Self::Plain(stream) => {
                stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            Self::Secure(stream) => stream.is_silent(),
            Self::Translated(_) => false,
        }
    }

    /// Has the connection end in an error on the other side.
    pub(super) fn break_off(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.set_zero_linger(),
            Self::Secure(stream) => stream.break_off(),
            Self::Translated(stream) => {
                stream.break_off();
                Ok(())
            }
        }
    }

    /// Whether the other side waits for a last word, without which it takes the end for an error.
    pub(super) fn owes_last_word(&self) -> bool {
        match self {
            Self::Plain(_) | Self::Translated(_) => false,
            Self::Secure(stream) => stream.owes_last_word(),
        }
    }
}

fn try_write(stream: &TcpStream, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
    if pieces.iter().map(|piece| piece.len()).sum::<usize>() > TOGETHER_BYTES {
        return stream.try_write_vectored(pieces);
    }
    let mut whole = SmallVec::<[u8; TOGETHER_BYTES]>::new();
    pieces.iter().for_each(|piece| whole.extend_from_slice(piece));
    stream.try_write(&whole)
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, room),
            Self::Secure(stream) => stream.poll_read(cx, room),
            Self::Translated(stream) => stream.poll_read(cx, room),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, data),
            Self::Secure(stream) => stream.poll_write(cx, data),
            Self::Translated(stream) => stream.poll_write(cx, data),
        }
    }

    /// Unlike [`poll_write`](Self::poll_write), it takes data that may still be on its way when this returns. Who uses it has to flush.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, pieces),
            Self::Secure(stream) => {
                ready!(stream.poll_flush(cx))?;
                Poll::Ready(stream.try_write_vectored(pieces))
            }
            Self::Translated(stream) => Poll::Ready(stream.write(pieces)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Secure(stream) => stream.poll_flush(cx),
            Self::Translated(stream) => stream.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Secure(stream) => stream.poll_shutdown(cx),
            Self::Translated(stream) => stream.poll_shutdown(),
        }
    }
}

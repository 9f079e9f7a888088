//! Detects a connection's HTTP version from its first bytes.
//!
//! TLS could say it as well, but not every client asks there (RFC 7301), and plaintext has nothing of the kind. HTTP/2
//! begins with bytes that no request of HTTP/1.1 begins with.

mod authority;
mod huffman;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use self::authority::{Looked, Mender, PREFACE};

/// Room for what a client of HTTP/2 sends at once, with its first request.
const READ_BYTES: usize = 4 << 10;

/// Which HTTP a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    One,
    Two,
}

/// A connection whose first bytes were read, and are read again.
#[derive(Debug)]
pub(super) struct Opened<I> {
    io: I,
    held: BytesMut,
    /// How many of the bytes that are held may be passed on.
    passes: usize,
    /// Until the first request is there, and longer for those who need it.
    mender: Option<Mender>,
}

/// Waits for the first bytes.
///
/// # Errors
/// When the connection ends before.
pub(super) async fn open<I: AsyncRead + Unpin>(mut io: I) -> io::Result<(Version, Opened<I>)> {
    let mut held = BytesMut::with_capacity(READ_BYTES);
    while held.len() < PREFACE.len() && PREFACE.starts_with(&held) {
        if io.read_buf(&mut held).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let version = if held.starts_with(PREFACE) { Version::Two } else { Version::One };
    let mender = (version == Version::Two).then(Mender::new);
    let mut opened = Opened { io, held, passes: 0, mender };
    opened.look();
    Ok((version, opened))
}

impl<I> Opened<I> {
    fn look(&mut self) {
        let looked = self.mender.as_mut().map_or(Looked::Over, |mender| mender.look(&mut self.held));
        match looked {
            Looked::Until(place) => self.passes = place,
            Looked::Over => (self.passes, self.mender) = (self.held.len(), None),
        }
    }
}

impl<I: AsyncRead + Unpin> Opened<I> {
    /// Reads on until there is something to pass on, or the client has ended.
    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.passes == 0 {
            let mut read = [0; READ_BYTES];
            let mut buffer = ReadBuf::new(&mut read);
            ready!(Pin::new(&mut self.io).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                (self.passes, self.mender) = (self.held.len(), None);
                break;
            }
            self.held.extend_from_slice(buffer.filled());
            self.look();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Opened<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.mender.is_none() && this.held.is_empty() {
            return Pin::new(&mut this.io).poll_read(context, buffer);
        }
        ready!(this.poll_more(context))?;
        let passed = this.passes.min(buffer.remaining());
        buffer.put_slice(&this.held[..passed]);
        this.held.advance(passed);
        this.passes -= passed;
        if this.held.is_empty() && this.mender.is_none() {
            this.held = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Opened<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    async fn opened(pieces: &[&[u8]]) -> io::Result<(Version, Vec<u8>)> {
        let (mut client, server) = tokio::io::duplex(5);
        let sending = async move {
            for piece in pieces {
                client.write_all(piece).await.unwrap();
            }
            drop(client);
        };
        let reading = async {
            let (version, mut opened) = open(server).await?;
            let mut read = Vec::new();
            opened.read_to_end(&mut read).await?;
            Ok((version, read))
        };
        tokio::join!(sending, reading).1
    }

    #[tokio::test]
    async fn version_is_known_by_the_first_bytes_and_none_is_lost() {
        let request: &[u8] = b"PROPFIND / HTTP/1.1\r\n\r\n";
        assert_eq!(opened(&[request]).await.unwrap(), (Version::One, request.to_vec()));
        // A frame that is cut off is passed on as it is.
        let rest: &[u8] = b"\0\0\x09\x01\0\0\0\0\x01cut";
        assert_eq!(opened(&[PREFACE, rest]).await.unwrap(), (Version::Two, [PREFACE, rest].concat()));
        assert!(opened(&[&PREFACE[..9]]).await.is_err());
    }
}

//! Detects a connection's HTTP version from its first bytes.
//!
//! ALPN (RFC 7301) is not enough: some TLS clients omit it, and plaintext has no equivalent. No HTTP/1.1
//! request starts with the HTTP/2 preface.

mod authority;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use self::authority::{AuthorityRewriter, PREFACE, ScanProgress};

/// Large enough for an HTTP/2 client's initial frames and first request.
const READ_BYTES: usize = 4 << 10;

/// A connection's HTTP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Http1,
    Http2,
}

/// A connection that replays the bytes consumed by version detection.
#[derive(Debug)]
pub(super) struct ReplayStream<I> {
    io: I,
    buffered: BytesMut,
    /// The number of buffered bytes that may be returned to the reader.
    ready_len: usize,
    /// Present until the first HTTP/2 request, and afterwards only if the client's requests need rewriting.
    rewriter: Option<AuthorityRewriter>,
}

/// Reads enough bytes to detect the HTTP version. Fails if the connection closes first.
pub(super) async fn detect_version<I: AsyncRead + Unpin>(
    mut io: I,
) -> io::Result<(Version, ReplayStream<I>)> {
    let mut buffered = BytesMut::with_capacity(READ_BYTES);
    while buffered.len() < PREFACE.len() && PREFACE.starts_with(&buffered) {
        if io.read_buf(&mut buffered).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let version = if buffered.starts_with(PREFACE) { Version::Http2 } else { Version::Http1 };
    let rewriter = (version == Version::Http2).then(AuthorityRewriter::new);
    let mut stream = ReplayStream { io, buffered, ready_len: 0, rewriter };
    stream.scan_buffered();
    Ok((version, stream))
}

impl<I> ReplayStream<I> {
    fn scan_buffered(&mut self) {
        let progress =
            self.rewriter.as_mut().map_or(ScanProgress::Done, |rewriter| rewriter.scan(&mut self.buffered));
        match progress {
            ScanProgress::Until(len) => self.ready_len = len,
            ScanProgress::Done => {
                self.ready_len = self.buffered.len();
                self.rewriter = None;
            }
        }
    }
}

impl<I: AsyncRead + Unpin> ReplayStream<I> {
    /// Reads until some bytes are ready for the reader, or until EOF.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.ready_len == 0 {
            let mut bytes = [0; READ_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.io).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                self.ready_len = self.buffered.len();
                self.rewriter = None;
                break;
            }
            self.buffered.extend_from_slice(buffer.filled());
            self.scan_buffered();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for ReplayStream<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.rewriter.is_none() && this.buffered.is_empty() {
            return Pin::new(&mut this.io).poll_read(context, buffer);
        }
        ready!(this.poll_fill(context))?;
        let len = this.ready_len.min(buffer.remaining());
        buffer.put_slice(&this.buffered[..len]);
        this.buffered.advance(len);
        this.ready_len -= len;
        if this.buffered.is_empty() && this.rewriter.is_none() {
            this.buffered = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for ReplayStream<I> {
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

    async fn detect_and_read(chunks: &[&[u8]]) -> io::Result<(Version, Vec<u8>)> {
        let (mut client, server) = tokio::io::duplex(5);
        let send = async move {
            for chunk in chunks {
                client.write_all(chunk).await.unwrap();
            }
            drop(client);
        };
        let receive = async {
            let (version, mut stream) = detect_version(server).await?;
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await?;
            Ok((version, bytes))
        };
        tokio::join!(send, receive).1
    }

    #[tokio::test]
    async fn detects_version_without_losing_bytes() {
        let request: &[u8] = b"PROPFIND / HTTP/1.1\r\n\r\n";
        assert_eq!(detect_and_read(&[request]).await.unwrap(), (Version::Http1, request.to_vec()));
        // A truncated frame is forwarded unchanged.
        let rest: &[u8] = b"\0\0\x09\x01\0\0\0\0\x01cut";
        assert_eq!(
            detect_and_read(&[PREFACE, rest]).await.unwrap(),
            (Version::Http2, [PREFACE, rest].concat())
        );
        assert!(detect_and_read(&[&PREFACE[..9]]).await.is_err());
    }
}

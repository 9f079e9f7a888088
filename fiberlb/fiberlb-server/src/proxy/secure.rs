//! A connection with TLS over it: a client's, or one to a member.
//!
//! To the rest of the proxy it behaves as TCP does: what was taken has gone, and a connection that is idle has no buffer but the few KiB that
//! the TLS library keeps. The pieces of a head and the data behind it are encrypted as one, into as few records as they fit, and sent by one
//! system call.
//!
//! # Invariants
//! - Nobody waits for the socket while something is there: what is decrypted is read first, then what has arrived, and only then the socket.
//! - Nobody waits for the other side before it has got all that was encrypted, or the socket takes no more.

use std::{
    cell::Cell,
    io::{self, IoSlice, Read as _, Write},
    mem,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{ClientConnection, Connection, ProtocolVersion, ServerConfig, ServerConnection};
use tokio::{
    io::{AsyncWrite as _, ReadBuf},
    net::TcpStream,
};

use super::buffer::{Buffer, BufferPool};

/// Data that is encrypted before some of it has gone: two records. A client that takes less in the time that it has counts as gone.
const AHEAD_BYTES: usize = 32 << 10;

#[derive(Debug)]
pub(super) struct Secure {
    socket: TcpStream,
    session: Connection,
    /// What has arrived and was not decrypted yet.
    sealed: Buffer,
    /// Bytes of the data that [`poll_write`](Self::poll_write) was called with last that are encrypted, and on their way.
    ahead: usize,
    is_broken: Cell<bool>,
    has_ended: bool,
}

/// Writes to a socket what it takes at once.
struct AtOnce<'a>(&'a TcpStream);

impl Write for AtOnce<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.try_write(data)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Secure {
    /// A client's connection whose handshake has not begun.
    pub(super) fn new(
        socket: TcpStream,
        config: &Arc<ServerConfig>,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<Self> {
        let session = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        Ok(Self::over(socket, session.into(), buffers))
    }

    /// The same to a member.
    pub(super) fn to_member(socket: TcpStream, session: ClientConnection, buffers: &Rc<BufferPool>) -> Self {
        Self::over(socket, session.into(), buffers)
    }

    fn over(socket: TcpStream, session: Connection, buffers: &Rc<BufferPool>) -> Self {
        let sealed = Buffer::new(buffers);
        Self { socket, session, sealed, ahead: 0, is_broken: Cell::default(), has_ended: false }
    }

    /// Ready when the other side has proved that it speaks TLS.
    pub(super) fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.is_handshaking() {
            if !ready!(self.poll_more(cx))? {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        // The tickets of TLS 1.3 go with the first answer. Clients of TLS 1.2 wait for the last words of the handshake.
        if self.session.protocol_version() == Some(ProtocolVersion::TLSv1_2) {
            ready!(self.poll_flush(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Waits for more from the other side, and takes it in; false if nothing comes any more, or nothing that counts.
    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.sealed.is_empty() {
            match self.sealed.poll_fill(&mut self.socket, cx) {
                // At the end, the session has to see that nothing is there.
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    // The other side may wait for something as well.
                    if let Poll::Ready(Err(error)) = self.poll_flush(cx) {
                        return Poll::Ready(Err(error));
                    }
                    return Poll::Pending;
                }
            }
        }
        let taken = self.session.read_tls(&mut self.sealed.bytes())?;
        self.sealed.consume(taken);
        // A long download needs no memory for what its client might say.
        self.sealed.rest();
        if let Err(error) = self.session.process_new_packets() {
            // So the other side learns what is wrong, if it is still there.
            drop(self.send());
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
        }
        Poll::Ready(Ok(taken > 0))
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.session.reader().read(room.initialize_unfilled()) {
                Ok(bytes) => {
                    room.advance(bytes);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
            // At the end, the session says whether it was a proper one.
            ready!(self.poll_more(cx))?;
        }
    }

    /// Sends what is encrypted, as much as fits at once.
    fn send(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut AtOnce(&self.socket))?;
        }
        Ok(())
    }

    pub(super) fn try_write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let taken = self.session.writer().write_vectored(pieces)?;
        match self.send() {
            // What is encrypted cannot be taken back.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    /// Takes data once all of it that was encrypted has gone. Until then it has to be called with the same data again.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if self.ahead == 0 {
            ready!(self.poll_flush(cx))?;
            self.ahead = self.session.writer().write(&data[..data.len().min(AHEAD_BYTES)])?;
        }
        ready!(self.poll_flush(cx))?;
        Poll::Ready(Ok(mem::take(&mut self.ahead).min(data.len())))
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.send() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.socket.poll_write_ready(cx))?;
                }
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Says that nothing more comes.
    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !mem::replace(&mut self.has_ended, true) {
            self.session.send_close_notify();
        }
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }

    /// Whether the handshake has chosen HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        self.session.alpn_protocol() == Some(b"h2")
    }

    /// The certificate that the other side has proved to be its own.
    pub(super) fn certificate(&self) -> Option<&[u8]> {
        self.session.peer_certificates()?.first().map(|certificate| &certificate[..])
    }

    /// Whether a member has said nothing since its last answer. With a client there is always something to come: it answers our last word.
    pub(super) fn is_silent(&self) -> bool {
        matches!(self.session, Connection::Client(_))
            && self.sealed.is_empty()
            && self.session.wants_read()
            && self.socket.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub(super) fn is_flushed(&self) -> bool {
        !self.session.wants_write()
    }

    pub(super) fn break_off(&self) -> io::Result<()> {
        self.is_broken.set(true);
        self.socket.set_zero_linger()
    }

    pub(super) fn owes_last_word(&self) -> bool {
        !self.has_ended && !self.is_broken.get() && !self.session.is_handshaking()
    }
}

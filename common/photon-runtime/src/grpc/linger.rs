//! Lingering close, so that the peer receives the last responses.
//!
//! A socket that is closed while its client still sends is reset, and a reset takes with it what the client has not
//! read yet: answers that were given, and the word to go elsewhere. So our side ends first, and what still comes is
//! dropped until the client has ended its side too (RFC 9112 §9.6 asks the same of HTTP/1.1).

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// A client that has not ended its side by then does not listen.
const PARTING_TIMEOUT: Duration = Duration::from_secs(1);
const DROPPED_BYTES: usize = 16 << 10;

/// A connection whose shutdown waits for the client's.
#[derive(Debug)]
pub(crate) struct LingeringClose<I> {
    io: I,
    /// From when on our side has ended.
    patience: Option<Pin<Box<Sleep>>>,
}

impl<I> LingeringClose<I> {
    pub(crate) fn new(io: I) -> Self {
        Self { io, patience: None }
    }
}

impl<I: AsyncRead + Unpin> LingeringClose<I> {
    /// Ready when the client has ended its side, whichever way.
    fn poll_last(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut dropped = [0; DROPPED_BYTES];
        loop {
            let mut buffer = ReadBuf::new(&mut dropped);
            let read = ready!(Pin::new(&mut self.io).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringClose<I> {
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
        if self.patience.is_none() {
            ready!(Pin::new(&mut self.io).poll_shutdown(context))?;
        }
        let patience = self.patience.get_or_insert_with(|| Box::pin(sleep(PARTING_TIMEOUT)));
        if patience.as_mut().poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        self.poll_last(context).map(Ok)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for LingeringClose<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[tokio::test]
    async fn last_answer_reaches_a_client_that_still_sends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _address) = listener.accept().await.unwrap();
        client.write_all(b"never read").await.unwrap();
        let mut server = LingeringClose::new(server);
        server.write_all(b"answer").await.unwrap();
        let parting = async move {
            server.shutdown().await.unwrap();
            drop(server);
        };
        let reading = async {
            client.write_all(&[0; 1 << 20]).await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            drop(client);
            answer
        };
        assert_eq!(tokio::join!(parting, reading).1, "answer");
    }
}

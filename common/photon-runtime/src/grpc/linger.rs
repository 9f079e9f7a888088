//! Lingering close, so that the peer receives the last responses.
//!
//! Closing a socket while the client is still sending causes a TCP reset, which discards data that the client
//! has not read yet, including responses and GOAWAY. The server therefore half-closes the connection and
//! discards incoming data until the client closes its side too (RFC 9112 §9.6 describes this for HTTP/1.1).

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

/// How long to wait for the client to close its side.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// A connection whose shutdown waits for the client to close its side.
#[derive(Debug)]
pub(crate) struct LingeringClose<I> {
    io: I,
    /// The linger timer. It starts when the write side is shut down.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<I> LingeringClose<I> {
    pub(crate) fn new(io: I) -> Self {
        Self { io, timer: None }
    }
}

impl<I: AsyncRead + Unpin> LingeringClose<I> {
    /// Discards incoming data until EOF or an error.
    fn poll_discard(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut scratch = [0; DISCARD_BUFFER_BYTES];
        loop {
            let mut buffer = ReadBuf::new(&mut scratch);
            let result = ready!(Pin::new(&mut self.io).poll_read(context, &mut buffer));
            if result.is_err() || buffer.filled().is_empty() {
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
        if self.timer.is_none() {
            ready!(Pin::new(&mut self.io).poll_shutdown(context))?;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(LINGER_TIMEOUT)));
        if timer.as_mut().poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        self.poll_discard(context).map(Ok)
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
    async fn last_response_reaches_client_that_is_still_sending() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _address) = listener.accept().await.unwrap();
        client.write_all(b"never read").await.unwrap();
        let mut server = LingeringClose::new(server);
        server.write_all(b"answer").await.unwrap();
        let close = async move {
            server.shutdown().await.unwrap();
            drop(server);
        };
        let receive = async {
            client.write_all(&[0; 1 << 20]).await.unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            drop(client);
            response
        };
        assert_eq!(tokio::join!(close, receive).1, "answer");
    }
}

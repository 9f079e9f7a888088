//! A keep-alive connection with just enough HTTP/1.1 for S3 responses. `HEAD` is not supported.
//!
//! An HTTP library would take more CPU from the servers under test, and could not send malformed requests.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Buf;
use lightningstor_sigv4::Digest;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};

use super::{Key, S3Request, write_id::element};

/// Longer than the server's one-minute idle timeout, so that its error response arrives first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const IDLE_MESSAGE: &str = "timed out waiting for the server";
const BUFFER_BYTES: usize = 64 << 10;

/// One client's connection.
#[derive(Debug)]
pub(crate) struct Connection(BufReader<TcpStream>);

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(super) head: String,
    pub(crate) data: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("{address} cannot be reached"))?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::with_capacity(BUFFER_BYTES, stream)))
    }

    /// Signs and sends a request, and reads the response.
    pub(crate) async fn request(&mut self, key: &Key, request: &S3Request<'_>) -> Result<HttpResponse> {
        let head = key.sign(request, request.data.len(), &Digest::of(request.data).to_string())?;
        // Ignore send errors: a server that rejects a request before reading its body still sends a response.
        self.send(Buf::chain(head.as_bytes(), request.data)).await.ok();
        self.read_response().await
    }

    /// Sends a raw request that must return 200, and streams the body to `on_chunk`. Returns the body's
    /// length.
    pub(crate) async fn request_streaming(
        &mut self,
        request: impl Buf,
        on_chunk: impl FnMut(&[u8]),
    ) -> Result<usize> {
        self.send(request).await?;
        let response = self.read_head().await?;
        if response.status != 200 {
            bail!("answered with {}", self.read_body(response).await?.describe());
        }
        let bytes = response.content_length()?;
        self.stream_body(bytes, on_chunk).await?;
        Ok(bytes)
    }

    /// Sends raw bytes. The server may have responded even if this fails.
    pub(crate) async fn send(&mut self, mut bytes: impl Buf) -> Result<()> {
        // A vectored write sends all parts in as few packets as possible.
        Ok(timeout(IDLE_TIMEOUT, self.0.write_all_buf(&mut bytes)).await.context(IDLE_MESSAGE)??)
    }

    /// Shuts down the sending side.
    pub(crate) async fn shutdown_write(&mut self) -> Result<()> {
        Ok(self.0.shutdown().await?)
    }

    /// Reads a complete response.
    pub(crate) async fn read_response(&mut self) -> Result<HttpResponse> {
        let response = self.read_head().await?;
        self.read_body(response).await
    }

    async fn read_head(&mut self) -> Result<HttpResponse> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = timeout(IDLE_TIMEOUT, self.0.read_line(&mut head)).await.context(IDLE_MESSAGE)??;
            ensure!(read > 0, "the connection was closed");
        }
        let status: u16 = head.split(' ').nth(1).context("the response has no status")?.parse()?;
        Ok(HttpResponse { status, head, data: Vec::new() })
    }

    async fn read_body(&mut self, mut response: HttpResponse) -> Result<HttpResponse> {
        let bytes = response.content_length()?;
        self.stream_body(bytes, |chunk| response.data.extend_from_slice(chunk)).await?;
        Ok(response)
    }

    async fn stream_body(&mut self, mut bytes: usize, mut on_chunk: impl FnMut(&[u8])) -> Result<()> {
        while bytes > 0 {
            let buffered = timeout(IDLE_TIMEOUT, self.0.fill_buf()).await.context(IDLE_MESSAGE)??;
            ensure!(!buffered.is_empty(), "the response was cut off {bytes} bytes before its end");
            let chunk = &buffered[..buffered.len().min(bytes)];
            on_chunk(chunk);
            let read = chunk.len();
            self.0.consume(read);
            bytes -= read;
        }
        Ok(())
    }
}

impl HttpResponse {
    /// Returns the response if it has this status, and otherwise an error that includes its body.
    pub(crate) fn expect_status(self, status: u16) -> Result<Self> {
        ensure!(self.status == status, "answered with {}", self.describe());
        Ok(self)
    }

    /// The value of a header.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| {
            let (header_name, value) = line.split_once(':')?;
            header_name.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }

    /// The text of the body's first XML element with this name.
    pub(crate) fn element(&self, name: &str) -> Option<String> {
        element(std::str::from_utf8(&self.data).ok()?, name)
    }

    /// The status and body, for error messages.
    pub(crate) fn describe(&self) -> String {
        format!("{}: {}", self.status, String::from_utf8_lossy(&self.data))
    }

    fn content_length(&self) -> Result<usize> {
        match self.header("content-length") {
            Some(length) => Ok(length.parse()?),
            // A 204 response has no Content-Length (RFC 9110 §8.6).
            None if self.status == 204 => Ok(0),
            None => bail!("the response has no Content-Length: {}", self.head),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn receive(raw: &[u8]) -> Result<HttpResponse> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = Connection::open(&listener.local_addr()?.to_string()).await?;
        listener.accept().await?.0.write_all(raw).await?;
        client.read_response().await
    }

    #[tokio::test]
    async fn truncated_response_is_an_error() {
        let complete = b"HTTP/1.1 200 OK\r\nETag: \"a\"\r\ncontent-length: 2\r\n\r\nok";
        let response = receive(complete).await.unwrap();
        assert_eq!(
            (response.status, response.header("etag"), &response.data[..]),
            (200, Some("\"a\""), &b"ok"[..])
        );
        for truncated in [&b""[..], b"HTTP/1.1 200 OK\r\n", b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\no"]
        {
            receive(truncated).await.unwrap_err();
        }
    }
}

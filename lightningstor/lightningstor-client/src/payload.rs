//! Streaming request and response bodies, with a timeout for stalled transfers.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest as Crc64};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use lightningstor_sigv4::Digest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{S3Error, STALL_TIMEOUT, checksum};

/// Size limit of a buffered response. A listing of 1,000 keys is far smaller.
const TEXT_BYTES_MAX: usize = 64 << 20;

/// A stream of object data.
pub type Data = BoxStream<'static, io::Result<Bytes>>;

/// A request body and the payload hash to sign.
pub(crate) struct Payload {
    pub(crate) hash: String,
    pub(crate) body: RequestBody,
}

pub(crate) struct RequestBody {
    data: Data,
    bytes: u64,
    pub(crate) watchdog: Watchdog,
}

/// Detects a stalled upload by tracking the time of the last progress.
#[derive(Clone)]
pub(crate) struct Watchdog(Arc<Mutex<Instant>>);

impl Watchdog {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    fn reset(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Completes when the transfer has stalled.
    pub(crate) async fn expired(&self) {
        loop {
            let deadline = *self.0.lock() + STALL_TIMEOUT;
            if deadline <= Instant::now() {
                return;
            }
            sleep(deadline - Instant::now()).await;
        }
    }
}

impl Payload {
    /// The length of the body, including framing.
    pub(crate) fn bytes(&self) -> u64 {
        self.body.bytes
    }

    /// A small or empty in-memory body.
    pub(crate) fn text(text: &str) -> Self {
        let hash = Digest::of(text.as_bytes()).to_string();
        let bytes = text.len() as u64;
        let data = stream::iter([Ok(Bytes::copy_from_slice(text.as_bytes()))]).boxed();
        Self { hash, body: RequestBody { data, bytes, watchdog: Watchdog::new() } }
    }

    /// Data that a signed `Content-MD5` header protects.
    pub(crate) fn plain(data: Data, bytes: u64) -> Self {
        Self {
            hash: "UNSIGNED-PAYLOAD".to_owned(),
            body: RequestBody { data, bytes, watchdog: Watchdog::new() },
        }
    }

    /// Encodes data as `aws-chunked` with a trailing checksum, which the server verifies.
    ///
    /// The data is sent as a single chunk, so nothing is buffered and the body length is known in advance.
    pub(crate) fn framed(data: Data, bytes: u64) -> Self {
        let head = if bytes == 0 { String::new() } else { format!("{bytes:x}\r\n") };
        let length = head.len() as u64 + bytes + trailer(bytes, 0).len() as u64;
        let framing =
            Framing { data, bytes, bytes_read: 0, crc: Crc64::new(CrcAlgorithm::Crc64Nvme), ended: false };
        let head = stream::iter((bytes > 0).then(|| Ok(Bytes::from(head))));
        let data = head.chain(stream::try_unfold(framing, Framing::next)).boxed();
        let hash = "STREAMING-UNSIGNED-PAYLOAD-TRAILER".to_owned();
        Self { hash, body: RequestBody { data, bytes: length, watchdog: Watchdog::new() } }
    }
}

/// Checksums the data as it is streamed, checks its length and appends the trailer.
struct Framing {
    data: Data,
    bytes: u64,
    bytes_read: u64,
    crc: Crc64,
    ended: bool,
}

impl Framing {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        if self.ended {
            return Ok(None);
        }
        let chunk = self.data.try_next().await?;
        self.bytes_read += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if self.bytes_read > self.bytes || (chunk.is_none() && self.bytes_read < self.bytes) {
            let message = format!("expected {} bytes, got {}", self.bytes, self.bytes_read);
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
        }
        if let Some(chunk) = chunk {
            self.crc.update(&chunk);
            return Ok(Some((chunk, self)));
        }
        self.ended = true;
        Ok(Some((Bytes::from(trailer(self.bytes, self.crc.finalize())), self)))
    }
}

/// Formats the final empty chunk and the checksum trailer.
fn trailer(bytes: u64, crc: u64) -> String {
    let end = if bytes == 0 { "" } else { "\r\n" };
    format!("{end}0\r\n{}:{}\r\n\r\n", checksum::CRC64, checksum::encode(crc))
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let chunk = ready!(this.data.poll_next_unpin(context));
        this.watchdog.reset();
        Poll::Ready(chunk.map(|chunk| chunk.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes)
    }
}

/// Converts a response body to a data stream.
pub(crate) fn into_stream(body: Incoming) -> Data {
    stream::try_unfold(body, next_chunk).boxed()
}

async fn next_chunk(mut body: Incoming) -> io::Result<Option<(Bytes, Incoming)>> {
    loop {
        let frame = timeout(STALL_TIMEOUT, poll_fn(|context| Pin::new(&mut body).poll_frame(context))).await;
        match frame.map_err(|_elapsed| io::ErrorKind::TimedOut)? {
            None => return Ok(None),
            // Trailer frames are ignored.
            Some(frame) => {
                if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                    return Ok(Some((data, body)));
                }
            }
        }
    }
}

/// Reads a response body, other than object data, into a string.
pub(crate) async fn read(body: Incoming) -> Result<String, S3Error> {
    let mut data = into_stream(body);
    let mut text = Vec::new();
    while let Some(chunk) = data.try_next().await.map_err(S3Error::Broken)? {
        text.extend_from_slice(&chunk);
        if text.len() > TEXT_BYTES_MAX {
            return Err(S3Error::Strange(format!("it is longer than {TEXT_BYTES_MAX} bytes")));
        }
    }
    String::from_utf8(text).map_err(|_bytes| S3Error::Strange("it is not UTF-8".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the encoded body and its declared length.
    async fn encode(chunks: &[&'static str], bytes: u64) -> io::Result<(String, u64)> {
        let chunks: Vec<_> = chunks.iter().map(|chunk| Ok(Bytes::from_static(chunk.as_bytes()))).collect();
        let RequestBody { data, bytes, .. } = Payload::framed(stream::iter(chunks).boxed(), bytes).body;
        let frames: Vec<Bytes> = data.try_collect().await?;
        Ok((String::from_utf8(frames.concat()).unwrap(), bytes))
    }

    /// The check value of the CRC catalogue.
    #[tokio::test]
    async fn checksum_trailer_follows_data() {
        let (body, bytes) = encode(&["1234", "56789"], 9).await.unwrap();
        assert_eq!(body, "9\r\n123456789\r\n0\r\nx-amz-checksum-crc64nvme:rosUhgp5mIg=\r\n\r\n");
        assert_eq!(bytes, body.len() as u64);
        let (body, bytes) = encode(&[], 0).await.unwrap();
        assert_eq!(body, "0\r\nx-amz-checksum-crc64nvme:AAAAAAAAAAA=\r\n\r\n");
        assert_eq!(bytes, body.len() as u64);
    }

    #[tokio::test]
    async fn length_mismatch_fails_the_body() {
        encode(&["1234"], 9).await.unwrap_err();
        encode(&["1234567890"], 9).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn watchdog_expires_after_last_reset() {
        let start = Instant::now();
        let watchdog = Watchdog::new();
        let progress = async {
            sleep(STALL_TIMEOUT / 2).await;
            watchdog.reset();
        };
        tokio::join!(progress, watchdog.expired());
        assert!(start.elapsed() >= STALL_TIMEOUT * 3 / 2, "{:?}", start.elapsed());
    }
}

//! Data on its way to S3 and back: in pieces, never whole, and never waited for without end.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{Arc, Mutex},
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
use tokio::time::{Instant, sleep, timeout};

use crate::{S3Error, SILENCE, checksum, lock};

/// What the answer to a list of a thousand keys stays far below.
const TEXT_BYTES_MAX: usize = 64 << 20;

/// Data that comes in pieces.
pub type Data = BoxStream<'static, io::Result<Bytes>>;

/// What goes with a request, and what its signature says of it.
pub(crate) struct Payload {
    pub(crate) hash: String,
    pub(crate) sent: Sent,
}

/// A request's body.
pub(crate) struct Sent {
    data: Data,
    bytes: u64,
    pub(crate) pulse: Pulse,
}

/// When something has moved last.
#[derive(Clone)]
pub(crate) struct Pulse(Arc<Mutex<Instant>>);

impl Pulse {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    fn beat(&self) {
        *lock(&self.0) = Instant::now();
    }

    /// Waits until nothing has moved for too long.
    pub(crate) async fn stops(&self) {
        loop {
            let end = *lock(&self.0) + SILENCE;
            if end <= Instant::now() {
                return;
            }
            sleep(end - Instant::now()).await;
        }
    }
}

impl Payload {
    /// The length of the body, frames and all.
    pub(crate) fn bytes(&self) -> u64 {
        self.sent.bytes
    }

    /// Something small, or nothing.
    pub(crate) fn text(text: &str) -> Self {
        let (hash, bytes) = (Digest::of(text.as_bytes()).to_string(), text.len() as u64);
        let data = stream::iter([Ok(Bytes::copy_from_slice(text.as_bytes()))]).boxed();
        Self { hash, sent: Sent { data, bytes, pulse: Pulse::new() } }
    }

    /// Data that a signed `Content-MD5` header protects.
    pub(crate) fn plain(data: Data, bytes: u64) -> Self {
        Self { hash: "UNSIGNED-PAYLOAD".to_owned(), sent: Sent { data, bytes, pulse: Pulse::new() } }
    }

    /// Data with its checksum behind it (`aws-chunked`): nothing is stored that is not what was sent.
    ///
    /// All of it is one chunk, so that none has to be held, and the length of the body is known beforehand.
    pub(crate) fn framed(data: Data, bytes: u64) -> Self {
        let head = if bytes == 0 { String::new() } else { format!("{bytes:x}\r\n") };
        let length = head.len() as u64 + bytes + tail(bytes, 0).len() as u64;
        let framing =
            Framing { data, bytes, passed: 0, crc: Crc64::new(CrcAlgorithm::Crc64Nvme), ended: false };
        let head = stream::iter((bytes > 0).then(|| Ok(Bytes::from(head))));
        let data = head.chain(stream::try_unfold(framing, Framing::next)).boxed();
        let hash = "STREAMING-UNSIGNED-PAYLOAD-TRAILER".to_owned();
        Self { hash, sent: Sent { data, bytes: length, pulse: Pulse::new() } }
    }
}

/// Data that is checked while it passes, and what stands behind it.
struct Framing {
    data: Data,
    bytes: u64,
    passed: u64,
    crc: Crc64,
    ended: bool,
}

impl Framing {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        if self.ended {
            return Ok(None);
        }
        let piece = self.data.try_next().await?;
        self.passed += piece.as_ref().map_or(0, |piece| piece.len() as u64);
        if self.passed > self.bytes || (piece.is_none() && self.passed < self.bytes) {
            let words = format!("expected {} bytes, got {}", self.bytes, self.passed);
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, words));
        }
        if let Some(piece) = piece {
            self.crc.update(&piece);
            return Ok(Some((piece, self)));
        }
        self.ended = true;
        Ok(Some((Bytes::from(tail(self.bytes, self.crc.finalize())), self)))
    }
}

/// The last chunk, which has no data, and the checksum.
fn tail(bytes: u64, crc: u64) -> String {
    let end = if bytes == 0 { "" } else { "\r\n" };
    format!("{end}0\r\n{}:{}\r\n\r\n", checksum::CRC64, checksum::print(crc))
}

impl Body for Sent {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let own = self.get_mut();
        let piece = ready!(own.data.poll_next_unpin(context));
        own.pulse.beat();
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes)
    }
}

/// The data of an answer.
pub(crate) fn received(body: Incoming) -> Data {
    stream::try_unfold(body, next).boxed()
}

async fn next(mut body: Incoming) -> io::Result<Option<(Bytes, Incoming)>> {
    loop {
        let frame = timeout(SILENCE, poll_fn(|context| Pin::new(&mut body).poll_frame(context))).await;
        match frame.map_err(|_elapsed| io::ErrorKind::TimedOut)? {
            None => return Ok(None),
            // Frames without data have headers that nobody reads.
            Some(frame) => {
                if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                    return Ok(Some((data, body)));
                }
            }
        }
    }
}

/// The text of an answer that is no object.
pub(crate) async fn read(body: Incoming) -> Result<String, S3Error> {
    let (mut data, mut text) = (received(body), Vec::new());
    while let Some(piece) = data.try_next().await.map_err(S3Error::Broken)? {
        text.extend_from_slice(&piece);
        if text.len() > TEXT_BYTES_MAX {
            return Err(S3Error::Strange(format!("it is longer than {TEXT_BYTES_MAX} bytes")));
        }
    }
    String::from_utf8(text).map_err(|_bytes| S3Error::Strange("it is not UTF-8".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a server gets, and what was announced to it.
    async fn sent(pieces: &[&'static str], bytes: u64) -> io::Result<(String, u64)> {
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok(Bytes::from_static(piece.as_bytes()))).collect();
        let Sent { data, bytes, .. } = Payload::framed(stream::iter(pieces).boxed(), bytes).sent;
        let sent: Vec<Bytes> = data.try_collect().await?;
        Ok((String::from_utf8(sent.concat()).unwrap(), bytes))
    }

    /// The check value of the CRC catalogue.
    #[tokio::test]
    async fn checksum_stands_behind_the_data() {
        let (body, bytes) = sent(&["1234", "56789"], 9).await.unwrap();
        assert_eq!(body, "9\r\n123456789\r\n0\r\nx-amz-checksum-crc64nvme:rosUhgp5mIg=\r\n\r\n");
        assert_eq!(bytes, body.len() as u64);
        let (body, bytes) = sent(&[], 0).await.unwrap();
        assert_eq!(body, "0\r\nx-amz-checksum-crc64nvme:AAAAAAAAAAA=\r\n\r\n");
        assert_eq!(bytes, body.len() as u64);
    }

    #[tokio::test]
    async fn data_of_another_length_is_never_sent_whole() {
        sent(&["1234"], 9).await.unwrap_err();
        sent(&["1234567890"], 9).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn pulse_stops_after_the_last_beat() {
        let (begun, pulse) = (Instant::now(), Pulse::new());
        let beats = async {
            sleep(SILENCE / 2).await;
            pulse.beat();
        };
        tokio::join!(beats, pulse.stops());
        assert!(begun.elapsed() >= SILENCE * 3 / 2, "{:?}", begun.elapsed());
    }
}

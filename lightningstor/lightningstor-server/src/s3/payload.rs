//! The payload of a request on its way to whoever stores it: without the frames of its transport, and checked as it was signed.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use lightningstor_sigv4::{Algorithm, Body as Decoder, BodyError, Payload as Declared, Received};
use s3s::S3Error;
use tokio::time::{Instant, Sleep, sleep};
use tonic::{Status, body::Body};

use super::failure;

/// A client that sends nothing for so long is taken for dead.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A payload as its request announces it.
pub(super) struct Payload {
    declared: Declared,
    decoder: Decoder,
}

/// What is known of a payload once all of it has passed. Clones are of the same payload.
#[derive(Debug, Clone, Default)]
pub(super) struct Outcome(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    trailers: Vec<Algorithm>,
    ended: OnceLock<Result<Received, Broken>>,
}

/// Why a payload broke off.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Broken {
    #[error(transparent)]
    Payload(Arc<BodyError>),
    #[error("the client disconnected")]
    Connection(Arc<Status>),
    #[error("no data received for {} s", IDLE_MAX.as_secs())]
    Idle,
}

/// A payload that is checked while it is read.
struct Checked {
    sent: Body,
    decoder: Option<Decoder>,
    /// What has arrived and was not decoded yet.
    rest: Bytes,
    /// Bytes that are left.
    left: Option<u64>,
    outcome: Outcome,
    /// Ends when nothing has come for too long.
    idle: Pin<Box<Sleep>>,
}

impl Payload {
    pub(super) fn new(declared: Declared, decoder: Decoder) -> Self {
        Self { declared, decoder }
    }

    /// How long it is without frames, if it has some.
    pub(super) fn bytes(&self) -> Option<u64> {
        match self.declared {
            Declared::Chunked { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    /// The payload that comes in a request's body.
    pub(super) fn of(self, sent: Body) -> Result<(s3s::Body, Outcome), BodyError> {
        let bytes = self.bytes().or_else(|| sent.size_hint().exact());
        let trailers = match self.declared {
            Declared::Chunked { trailers, .. } => trailers,
            _ => Vec::new(),
        };
        let outcome = Outcome(Arc::new(Inner { trailers, ended: OnceLock::new() }));
        if sent.is_end_stream() {
            // Nobody may read it, but it has to be what was signed all the same.
            outcome.end(Ok(self.decoder.finish()?));
            return Ok((s3s::Body::empty(), outcome));
        }
        let decoder = Some(self.decoder);
        let idle = Box::pin(sleep(IDLE_MAX));
        let checked =
            Checked { sent, decoder, rest: Bytes::new(), left: bytes, outcome: outcome.clone(), idle };
        Ok((s3s::Body::http_body_unsync(checked), outcome))
    }
}

impl Outcome {
    /// The checksum that will stand behind the payload.
    pub(super) fn trailer(&self) -> Option<Algorithm> {
        self.0.trailers.first().copied()
    }

    /// What was said about the payload behind it, once all of it was read.
    pub(super) fn received(&self) -> Option<&Received> {
        self.0.ended.get()?.as_ref().ok()
    }

    /// What was wrong with the payload.
    pub(super) fn failure(&self) -> Option<S3Error> {
        match self.0.ended.get()? {
            Ok(_) => None,
            Err(broken) => Some(failure::of_payload(broken)),
        }
    }

    fn end(&self, outcome: Result<Received, Broken>) {
        // The first end counts; a payload that has broken off is not read again.
        drop(self.0.ended.set(outcome));
    }
}

impl Checked {
    fn broken(&mut self, broken: Broken) -> Broken {
        self.decoder = None;
        self.outcome.end(Err(broken.clone()));
        broken
    }

    /// The next piece in what has arrived.
    fn decode(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some(decoder) = &mut self.decoder else { return Ok(None) };
        let mut input = &self.rest[..];
        let data = decoder.decode(&mut input)?;
        let data = data.map(|data| shared(&self.rest, data));
        self.rest = self.rest.slice_ref(input);
        Ok(data)
    }
}

/// A piece as a part of what has arrived, if it lies there; otherwise it is copied.
fn shared(arrived: &Bytes, data: &[u8]) -> Bytes {
    let (all, part) = (arrived.as_ptr_range(), data.as_ptr_range());
    let lies_there = all.start <= part.start && part.end <= all.end;
    if lies_there { arrived.slice_ref(data) } else { Bytes::copy_from_slice(data) }
}

impl HttpBody for Checked {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        let this = &mut *self;
        loop {
            match this.decode() {
                Ok(Some(data)) => {
                    this.left = this.left.map(|left| left.saturating_sub(data.len() as u64));
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Ok(None) => {}
                Err(error) => {
                    let broken = this.broken(Broken::Payload(Arc::new(error)));
                    return Poll::Ready(Some(Err(broken)));
                }
            }
            let Poll::Ready(frame) = Pin::new(&mut this.sent).poll_frame(context) else {
                ready!(this.idle.as_mut().poll(context));
                return Poll::Ready(Some(Err(this.broken(Broken::Idle))));
            };
            this.idle.as_mut().reset(Instant::now() + IDLE_MAX);
            match frame {
                Some(Ok(frame)) => this.rest = frame.into_data().unwrap_or_default(),
                Some(Err(status)) => {
                    let broken = this.broken(Broken::Connection(Arc::new(status)));
                    return Poll::Ready(Some(Err(broken)));
                }
                None => {
                    let Some(decoder) = this.decoder.take() else { return Poll::Ready(None) };
                    return Poll::Ready(match decoder.finish() {
                        Ok(received) => {
                            this.outcome.end(Ok(received));
                            None
                        }
                        Err(error) => Some(Err(this.broken(Broken::Payload(Arc::new(error))))),
                    });
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        // Only at its end is it known whether it was all.
        self.decoder.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

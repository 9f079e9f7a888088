//! Streams a request's payload, removing the `aws-chunked` framing and verifying it against the signature.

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

/// A client that sends no data for this long is considered dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A payload's declared format and the decoder for it.
pub(super) struct Payload {
    declared: Declared,
    decoder: Decoder,
}

/// The result of verifying a payload, available once it has been read. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Outcome(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    trailers: Vec<Algorithm>,
    result: OnceLock<Result<Received, PayloadError>>,
}

/// The reason why reading a payload failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum PayloadError {
    #[error(transparent)]
    Payload(Arc<BodyError>),
    #[error("the client disconnected")]
    Connection(Arc<Status>),
    #[error("no data received for {} s", IDLE_TIMEOUT.as_secs())]
    Idle,
}

/// A request body that is decoded and verified while it is read.
struct VerifyingBody {
    body: Body,
    decoder: Option<Decoder>,
    /// Input that has not been decoded yet.
    buffer: Bytes,
    /// The number of decoded bytes still expected, if known.
    remaining_bytes: Option<u64>,
    outcome: Outcome,
    /// Fires after [`IDLE_TIMEOUT`] without data. Created when the body first has to wait.
    idle: Option<Pin<Box<Sleep>>>,
}

impl Payload {
    pub(super) fn new(declared: Declared, decoder: Decoder) -> Self {
        Self { declared, decoder }
    }

    /// The decoded length of an `aws-chunked` payload.
    pub(super) fn bytes(&self) -> Option<u64> {
        match self.declared {
            Declared::Chunked { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    /// Wraps a request body in the decoder. Also returns a handle to the verification result.
    pub(super) fn wrap_body(self, body: Body) -> Result<(s3s::Body, Outcome), BodyError> {
        let bytes = self.bytes().or_else(|| body.size_hint().exact());
        let trailers = match self.declared {
            Declared::Chunked { trailers, .. } => trailers,
            _ => Vec::new(),
        };
        let outcome = Outcome(Arc::new(Inner { trailers, result: OnceLock::new() }));
        if body.is_end_stream() {
            // An empty body may never be polled, but it must still match the signature.
            outcome.set_result(Ok(self.decoder.finish()?));
            return Ok((s3s::Body::empty(), outcome));
        }
        let decoder = Some(self.decoder);
        let verifying = VerifyingBody {
            body,
            decoder,
            buffer: Bytes::new(),
            remaining_bytes: bytes,
            outcome: outcome.clone(),
            idle: None,
        };
        Ok((s3s::Body::http_body_unsync(verifying), outcome))
    }
}

impl Outcome {
    /// The algorithm of the declared trailing checksum.
    pub(super) fn trailer(&self) -> Option<Algorithm> {
        self.0.trailers.first().copied()
    }

    /// The payload's trailers, once it has been read successfully.
    pub(super) fn received(&self) -> Option<&Received> {
        self.0.result.get()?.as_ref().ok()
    }

    /// The error, if reading or verifying the payload failed.
    pub(super) fn failure(&self) -> Option<S3Error> {
        match self.0.result.get()? {
            Ok(_) => None,
            Err(payload_error) => Some(failure::from_payload_error(payload_error)),
        }
    }

    fn set_result(&self, outcome: Result<Received, PayloadError>) {
        // The first result wins. A failed payload is not read again.
        drop(self.0.result.set(outcome));
    }
}

impl VerifyingBody {
    fn fail(&mut self, payload_error: PayloadError) -> PayloadError {
        self.decoder = None;
        self.outcome.set_result(Err(payload_error.clone()));
        payload_error
    }

    /// Decodes the next chunk from the buffer.
    fn decode(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some(decoder) = &mut self.decoder else { return Ok(None) };
        let mut input = &self.buffer[..];
        let data = decoder.decode(&mut input)?;
        let data = data.map(|data| slice_or_copy(&self.buffer, data));
        self.buffer = self.buffer.slice_ref(input);
        Ok(data)
    }
}

/// Returns `data` as a zero-copy slice of `buffer` if it lies within it, and as a copy otherwise.
fn slice_or_copy(buffer: &Bytes, data: &[u8]) -> Bytes {
    let buffer_range = buffer.as_ptr_range();
    let data_range = data.as_ptr_range();
    let is_subslice = buffer_range.start <= data_range.start && data_range.end <= buffer_range.end;
    if is_subslice { buffer.slice_ref(data) } else { Bytes::copy_from_slice(data) }
}

impl HttpBody for VerifyingBody {
    type Data = Bytes;
    type Error = PayloadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, PayloadError>>> {
        let this = &mut *self;
        loop {
            match this.decode() {
                Ok(Some(data)) => {
                    this.remaining_bytes =
                        this.remaining_bytes.map(|remaining| remaining.saturating_sub(data.len() as u64));
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Ok(None) => {}
                Err(error) => {
                    let payload_error = this.fail(PayloadError::Payload(Arc::new(error)));
                    return Poll::Ready(Some(Err(payload_error)));
                }
            }
            let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
                let idle = this.idle.get_or_insert_with(|| Box::pin(sleep(IDLE_TIMEOUT)));
                ready!(idle.as_mut().poll(context));
                return Poll::Ready(Some(Err(this.fail(PayloadError::Idle))));
            };
            if let Some(idle) = &mut this.idle {
                idle.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
            }
            match frame {
                Some(Ok(frame)) => this.buffer = frame.into_data().unwrap_or_default(),
                Some(Err(status)) => {
                    let payload_error = this.fail(PayloadError::Connection(Arc::new(status)));
                    return Poll::Ready(Some(Err(payload_error)));
                }
                None => {
                    let Some(decoder) = this.decoder.take() else { return Poll::Ready(None) };
                    return Poll::Ready(match decoder.finish() {
                        Ok(received) => {
                            this.outcome.set_result(Ok(received));
                            None
                        }
                        Err(error) => Some(Err(this.fail(PayloadError::Payload(Arc::new(error))))),
                    });
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        // The payload is only known to be complete once the decoder has finished.
        self.decoder.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining_bytes.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

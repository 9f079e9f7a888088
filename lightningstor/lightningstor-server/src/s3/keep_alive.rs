//! Decides whether an HTTP/1 connection can be reused.
//!
//! The server closes a connection whose request body was not fully read, so a small remainder is drained.
//! Otherwise the response announces the close, or the client would send its next request on the closing
//! connection.

use std::{
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, StatusCode, Version, header::EXPECT};
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::{sync::oneshot, time::timeout};
use tonic::{Status, body::Body};

const DRAIN_BYTES_MAX: u64 = 256 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The request state that determines whether the connection can be reused.
#[derive(Debug, Default)]
pub(super) struct KeepAlive {
    expects_continue: bool,
    /// Receives the unread remainder of the body. `None` if the request has no body.
    remainder: Option<oneshot::Receiver<Body>>,
}

impl KeepAlive {
    pub(super) fn track(request: &mut Request<Body>) -> Self {
        if request.version() > Version::HTTP_11 {
            return Self::default();
        }
        let remainder = (!request.body().is_end_stream()).then(|| {
            let (owner, remainder) = oneshot::channel();
            let body = mem::take(request.body_mut());
            *request.body_mut() = Body::new(TrackedBody { body, owner: Some(owner) });
            remainder
        });
        Self { expects_continue: request.headers().contains_key(EXPECT), remainder }
    }

    pub(super) async fn must_close(self, status: StatusCode) -> bool {
        // If botocore expects `100 Continue` and gets a final status, it reuses that status for the
        // connection's next response.
        if self.expects_continue && (self.remainder.is_none() || !status.is_success()) {
            return true;
        }
        let Some(mut remainder) = self.remainder else { return false };
        let Ok(body) = remainder.try_recv() else { return true };
        !body.is_end_stream() && !Box::pin(timeout(DRAIN_TIMEOUT, drain(body))).await.unwrap_or(false)
    }
}

/// Discards a body. Returns whether it ended within the limit.
async fn drain(mut body: Body) -> bool {
    let mut bytes = 0_u64;
    while bytes.saturating_add(body.size_hint().lower()) <= DRAIN_BYTES_MAX {
        match poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            Some(Ok(frame)) => bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
            Some(Err(_)) => return false,
            None => return true,
        }
    }
    false
}

/// A body that sends its unread remainder to `owner` when dropped, unless reading it failed.
struct TrackedBody {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take() {
            // The request may have been cancelled.
            drop(owner.send(mem::take(&mut self.body)));
        }
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        match frame {
            Poll::Ready(None) => self.body = Body::empty(),
            Poll::Ready(Some(Err(_))) => self.owner = None,
            _ => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

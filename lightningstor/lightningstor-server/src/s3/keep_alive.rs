//! Decides whether an HTTP/1 connection can be reused.
//!
//! The server closes a connection whose request body was not read to its end. The response must announce that, or the client
//! sends its next request into the closing connection.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Request, StatusCode, Version, header::EXPECT};
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::{Status, body::Body};

/// The state of a request that decides about its connection.
#[derive(Debug, Default)]
pub(super) struct KeepAlive {
    expects_continue: bool,
    /// `None` without a body.
    is_read: Option<Arc<AtomicBool>>,
}

impl KeepAlive {
    pub(super) fn track(request: &mut Request<Body>) -> Self {
        if request.version() > Version::HTTP_11 {
            return Self::default();
        }
        let is_read = (!request.body().is_end_stream()).then(Arc::<AtomicBool>::default);
        if let Some(is_read) = is_read.clone() {
            let body = std::mem::take(request.body_mut());
            *request.body_mut() = Body::new(TrackedBody { body, is_read });
        }
        Self { expects_continue: request.headers().contains_key(EXPECT), is_read }
    }

    pub(super) fn must_close(&self, status: StatusCode) -> bool {
        // If botocore expects `100 Continue` and gets a final status, it reuses that status for the connection's next response.
        self.expects_continue && (self.is_read.is_none() || !status.is_success())
            || self.is_read.as_ref().is_some_and(|is_read| !is_read.load(Ordering::Relaxed))
    }
}

struct TrackedBody {
    body: Body,
    is_read: Arc<AtomicBool>,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() || self.body.is_end_stream() {
            self.is_read.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

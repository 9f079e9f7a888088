//! A response body that holds the call's concurrency permit until it is sent, and is cut off by a deadline or
//! a drain.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::time::Sleep;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::{Status, body::Body};

use super::{concurrency::Permit, protocol::Protocol};

pub(super) struct CallBody {
    inner: Body,
    protocol: Protocol,
    cutoff: Cutoff,
    /// Completes when the caller loses its rights.
    revocation: Option<BoxFuture<'static, Status>>,
    _permit: Option<Permit>,
}

/// The event that terminates a response early.
pub(super) enum Cutoff {
    /// The response always runs to completion.
    Never,
    /// The call's deadline.
    Deadline(Pin<Box<Sleep>>),
    /// The process drains.
    Draining(Pin<Box<WaitForCancellationFutureOwned>>),
    /// The response has already been cut off.
    Reached,
}

impl CallBody {
    pub(super) fn new(inner: Body, protocol: Protocol, cutoff: Cutoff, permit: Option<Permit>) -> Self {
        Self { inner, protocol, cutoff, revocation: None, _permit: permit }
    }

    /// Ends the response with the status of `revocation` when that completes.
    pub(super) fn until(mut self, revocation: Option<BoxFuture<'static, Status>>) -> Self {
        self.revocation = revocation;
        self
    }

    /// Checks the revocation first, so that a busy stream cannot outlast it.
    fn poll_revocation(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        match self.revocation.as_mut()?.as_mut().poll(cx) {
            Poll::Ready(status) => Some(status),
            Poll::Pending => None,
        }
    }
}

impl Cutoff {
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        match self {
            Self::Never | Self::Reached => Poll::Pending,
            Self::Deadline(sleep) => sleep.as_mut().poll(cx).map(|()| super::call::deadline_exceeded()),
            Self::Draining(drain) => drain
                .as_mut()
                .poll(cx)
                .map(|()| Status::unavailable("the server is shutting down; try another server")),
        }
    }
}

impl HttpBody for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if matches!(this.cutoff, Cutoff::Reached) {
            return Poll::Ready(None);
        }
        let revoked = this.poll_revocation(cx);
        if revoked.is_none()
            && let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(cx)
        {
            return Poll::Ready(frame);
        }
        let status = match revoked {
            Some(status) => status,
            None => ready!(this.cutoff.poll_end(cx)),
        };
        this.cutoff = Cutoff::Reached;
        this.inner = Body::empty();
        Poll::Ready(Some(this.protocol.last_frame(status)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.cutoff, Cutoff::Reached) || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

//! Limits the memory that each project's requests take on one port.
//!
//! A call is charged for its largest message: in gRPC by the announced length, and in JSON by the bytes
//! received.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use tonic::{Status, body::Body};

use crate::{Budget, BudgetPermit};

/// Smaller messages are limited only by the number of calls.
const UNIT_BYTES: usize = 64 << 10;
/// Shared by all projects.
const CAPACITY_BYTES: usize = 512 << 20;
/// Above every service's default message limit, so that an oversized message gets the decoder's error.
const CHARGE_BYTES_MAX: usize = 128 << 20;

/// The charge of one call. It lasts until the call has its response and the request body is dropped.
pub(super) struct Charge {
    budget: Budget,
    project: String,
    permits: Mutex<Vec<BudgetPermit>>,
}

impl Charge {
    pub(super) fn new(budget: &Budget, project: &str) -> Arc<Self> {
        Arc::new(Self { budget: budget.clone(), project: project.to_owned(), permits: Mutex::default() })
    }

    /// Wraps a request body, which then fails when the project is over its share.
    pub(super) fn meter(self: &Arc<Self>, inner: Body, is_grpc: bool) -> Body {
        let sizes = MessageSizes { is_grpc, ..MessageSizes::default() };
        Body::new(MeteredBody { inner, charge: Arc::clone(self), sizes })
    }

    fn raise_to(&self, bytes: usize) -> Result<(), Status> {
        let mut permits = self.permits.lock();
        while permits.len() < bytes.min(CHARGE_BYTES_MAX) / UNIT_BYTES {
            let permit = self.budget.try_acquire_share(self.project.clone(), CAPACITY_BYTES / UNIT_BYTES);
            let message =
                "the project has reached its share of request memory; send fewer large requests at once";
            permits.push(permit.ok_or_else(|| Status::resource_exhausted(message))?);
        }
        Ok(())
    }
}

#[derive(Default)]
struct MessageSizes {
    is_grpc: bool,
    largest: usize,
    /// The incomplete prefix of the next gRPC message: a flag and the length.
    prefix: Vec<u8>,
    remaining: usize,
}

impl MessageSizes {
    fn observe(&mut self, mut data: &[u8]) {
        if !self.is_grpc {
            self.largest = self.largest.saturating_add(data.len());
            return;
        }
        loop {
            let skipped = self.remaining.min(data.len());
            self.remaining -= skipped;
            let Some((byte, rest)) = data[skipped..].split_first() else { return };
            data = rest;
            self.prefix.push(*byte);
            if let Ok(length) = self.prefix[1..].try_into() {
                self.remaining = u32::from_be_bytes(length) as usize;
                self.largest = self.largest.max(self.remaining);
                self.prefix.clear();
            }
        }
    }
}

struct MeteredBody {
    inner: Body,
    charge: Arc<Charge>,
    sizes: MessageSizes,
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context)?);
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.sizes.observe(data);
            self.charge.raise_to(self.sizes.largest)?;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn finds_the_largest_message_at_any_chunk_size() {
        let stream = b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x03cde\0\0\0\0\x01f";
        for chunk_bytes in 1..=stream.len() {
            for (is_grpc, expected) in [(true, 3), (false, stream.len())] {
                let mut sizes = MessageSizes { is_grpc, ..MessageSizes::default() };
                stream.chunks(chunk_bytes).for_each(|chunk| sizes.observe(chunk));
                assert_eq!(sizes.largest, expected);
            }
        }
    }

    async fn announce_16_mib(budget: &Budget, project: &str) -> Result<Body, Status> {
        let mut body = Charge::new(budget, project).meter(Body::new("\0\x01\0\0\0".to_owned()), true);
        poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.unwrap()?;
        Ok(body)
    }

    #[tokio::test]
    async fn project_gets_half_of_the_memory() {
        let budget = Budget::default();
        let mut bodies = Vec::new();
        for _ in 0..16 {
            bodies.push(announce_16_mib(&budget, "b").await.unwrap());
        }
        assert_eq!(announce_16_mib(&budget, "b").await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(announce_16_mib(&budget, "a").await.is_ok());
        bodies.pop();
        assert!(announce_16_mib(&budget, "b").await.is_ok());
    }
}

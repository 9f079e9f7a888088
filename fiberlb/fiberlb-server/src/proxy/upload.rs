//! The state of a request being forwarded from a client to a member.
//!
//! Forwarded data stays in the client's buffer until the buffer is full or a response starts, so that the
//! request can be replayed to another member.

use std::io;

use fiberlb_http::{Body, Fault, Forwarded, Framing, Request, Slices};

use super::{buffer::Buffer, transport::Transport};
use crate::handling::HeadEdits;

#[derive(Debug)]
pub(super) struct Upload {
    body: Body,
    /// The body's length is not known in advance.
    is_stream: bool,
    /// The number of bytes in the client's buffer that belong to this request.
    received_bytes: usize,
    /// How many of `received_bytes` have been forwarded.
    forwarded_bytes: usize,
    /// The buffer still holds the request from its first byte.
    is_replayable: bool,
    /// The member has stopped reading the request.
    is_declined: bool,
}

impl Upload {
    /// Starts tracking the request at the start of `buffer`. Fails if its body is malformed.
    pub(super) fn new(request: &Request<'_>, buffer: &[u8]) -> Result<Self, Fault> {
        let mut body = Body::new(request.framing);
        let received_bytes = request.head_bytes + body.take(&buffer[request.head_bytes..])?;
        let is_stream = request.framing == Framing::Chunked;
        Ok(Self {
            body,
            is_stream,
            received_bytes,
            forwarded_bytes: 0,
            is_replayable: true,
            is_declined: false,
        })
    }

    /// Writes the head and the body data received so far. An error means that nothing was written.
    pub(super) fn send_head(
        &mut self,
        request: &Request<'_>,
        buffer: &[u8],
        forwarded: &Forwarded,
        edits: &HeadEdits<'_>,
        member: &mut Transport,
    ) -> io::Result<()> {
        let rewritten;
        let mut slices = request.for_member(forwarded);
        if let Some(head) = edits.apply(request, &slices) {
            rewritten = head;
            slices = Slices::default();
            slices.push(&rewritten);
        }
        slices.push(&buffer[request.head_bytes..self.received_bytes]);
        member.write(&mut slices)?;
        self.forwarded_bytes = self.received_bytes;
        Ok(())
    }

    /// The buffered request data that has not been forwarded yet.
    pub(super) fn pending<'a>(&self, buffer: &'a Buffer) -> &'a [u8] {
        &buffer.bytes()[self.forwarded_bytes..self.received_bytes]
    }

    pub(super) fn advance(&mut self, bytes: usize) {
        self.forwarded_bytes += bytes;
    }

    /// Parses newly received body data. Fails if it is malformed.
    pub(super) fn parse_body(&mut self, buffer: &Buffer) -> Result<(), Fault> {
        self.received_bytes += self.body.take(&buffer.bytes()[self.received_bytes..])?;
        Ok(())
    }

    /// Removes the forwarded data from the buffer. The request can no longer be replayed.
    pub(super) fn discard_forwarded(&mut self, buffer: &mut Buffer) {
        buffer.consume(self.forwarded_bytes);
        self.received_bytes -= self.forwarded_bytes;
        self.forwarded_bytes = 0;
        self.is_replayable = false;
    }

    /// Removes the whole request from the buffer, which then starts with the next request.
    pub(super) fn finish(mut self, buffer: &mut Buffer) {
        self.forwarded_bytes = self.received_bytes;
        self.discard_forwarded(buffer);
    }

    /// Records that the member has stopped reading. It may already have responded.
    pub(super) fn decline(&mut self) {
        self.is_declined = true;
    }

    pub(super) fn is_declined(&self) -> bool {
        self.is_declined
    }

    /// Whether the whole request has been received from the client.
    pub(super) fn is_received(&self) -> bool {
        self.body.is_complete()
    }

    /// Whether the whole request has been written to the member's transport.
    pub(super) fn is_forwarded(&self) -> bool {
        self.is_received() && self.forwarded_bytes == self.received_bytes && !self.is_declined
    }

    /// Whether the body's length is unknown.
    pub(super) fn is_stream(&self) -> bool {
        self.is_stream
    }

    pub(super) fn is_replayable(&self) -> bool {
        self.is_replayable
    }
}

//! The state of a request being forwarded from a client to a member.
//!
//! Forwarded data stays in the client's buffer until the buffer is full or a response starts, so that the
//! request can be replayed to another member.

use std::{io, sync::Arc};

use fiberlb_http::{Body, Fault, Forwarded, Framing, Part, Request, Slices};

use super::{Failure, buffer::Buffer, transport::Transport};
use crate::handling::{AccessRules, Handling, HeadEdits};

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
    filter: Option<Box<ChunkFilter>>,
}

/// The restrictions on a body whose size and trailers are not known in advance.
#[derive(Debug)]
struct ChunkFilter {
    remaining_bytes: u64,
    rules: Option<Arc<AccessRules>>,
}

impl ChunkFilter {
    /// Like [`Body::take`], but fails at the size limit and at a trailer that could forge an identity.
    fn take(&mut self, body: &mut Body, input: &[u8]) -> Result<usize, Failure> {
        let mut consumed = 0;
        while let Some((part, bytes)) = body.take_part(&input[consumed..]).map_err(Failure::bad_request)? {
            if part == Part::Data {
                let remaining_bytes = self.remaining_bytes.checked_sub(bytes as u64);
                self.remaining_bytes = remaining_bytes.ok_or(Failure::BodyTooLarge)?;
            } else if let Some(rules) = self.rules.as_ref().filter(|_| part == Part::Trailers) {
                let mut trailers = Body::trailers(&input[consumed..consumed + bytes]);
                if trailers.any(|(name, _)| rules.is_reserved(name.as_bytes())) {
                    return Err(Failure::bad_request(Fault::Trailers));
                }
            }
            consumed += bytes;
        }
        Ok(consumed)
    }
}

impl Upload {
    /// Starts tracking the request at the start of `buffer`. Fails if its body is malformed or too large.
    pub(super) fn new(request: &Request<'_>, buffer: &[u8], handling: &Handling) -> Result<Self, Failure> {
        let has_limit = handling.body_bytes_max > 0;
        if has_limit && matches!(request.framing, Framing::Length(bytes) if bytes > handling.body_bytes_max) {
            return Err(Failure::BodyTooLarge);
        }
        let is_stream = request.framing == Framing::Chunked;
        let filter = (is_stream && (has_limit || handling.access_rules.is_some())).then(|| {
            let remaining_bytes = if has_limit { handling.body_bytes_max } else { u64::MAX };
            Box::new(ChunkFilter { remaining_bytes, rules: handling.access_rules.clone() })
        });
        let mut upload = Self {
            body: Body::new(request.framing),
            is_stream,
            received_bytes: request.head_bytes,
            forwarded_bytes: 0,
            is_replayable: true,
            is_declined: false,
            filter,
        };
        upload.take(buffer)?;
        Ok(upload)
    }

    fn take(&mut self, buffer: &[u8]) -> Result<(), Failure> {
        let input = &buffer[self.received_bytes..];
        self.received_bytes += match &mut self.filter {
            None => self.body.take(input).map_err(Failure::bad_request)?,
            Some(filter) => filter.take(&mut self.body, input)?,
        };
        Ok(())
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

    /// Parses newly received body data. Fails if it is malformed or too large.
    pub(super) fn parse_body(&mut self, buffer: &Buffer) -> Result<(), Failure> {
        self.take(buffer.bytes())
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

//! A request while it passes from a client to a member.
//!
//! What was passed on stays in the client's buffer for as long as there is room and no answer. So it can be sent again, to another member.

use std::io;

use fiberlb_http::{Body, Fault, Forwarded, Framing, Request, Slices};

use super::{buffer::Buffer, transport::Transport};
use crate::handling::HeadEdits;

#[derive(Debug)]
pub(super) struct Upload {
    body: Body,
    /// The client does not say how much there is.
    is_stream: bool,
    /// How much of the client's buffer belongs to the request.
    arrived: usize,
    /// How much of that was passed on.
    passed: usize,
    /// The buffer still begins with the request.
    is_kept: bool,
    /// The member takes no more of it.
    is_declined: bool,
}

impl Upload {
    /// A request that stands at the beginning of `buffer`.
    ///
    /// # Errors
    /// If its data is malformed.
    pub(super) fn new(request: &Request<'_>, buffer: &[u8]) -> Result<Self, Fault> {
        let mut body = Body::new(request.framing);
        let arrived = request.head_bytes + body.take(&buffer[request.head_bytes..])?;
        let is_stream = request.framing == Framing::Chunked;
        Ok(Self { body, is_stream, arrived, passed: 0, is_kept: true, is_declined: false })
    }

    /// Writes the head, and the data that is there already.
    ///
    /// # Errors
    /// Nothing of it was written.
    pub(super) fn begin(
        &mut self,
        request: &Request<'_>,
        buffer: &[u8],
        forwarded: &Forwarded,
        edits: &HeadEdits<'_>,
        member: &mut Transport,
    ) -> io::Result<()> {
        let rewritten;
        let mut pieces = request.for_member(forwarded);
        if let Some(head) = edits.apply(request, &pieces) {
            (rewritten, pieces) = (head, Slices::default());
            pieces.push(&rewritten);
        }
        pieces.push(&buffer[request.head_bytes..self.arrived]);
        member.write(&mut pieces)?;
        self.passed = self.arrived;
        Ok(())
    }

    /// What of the client's buffer is to be passed on.
    pub(super) fn waiting<'a>(&self, buffer: &'a Buffer) -> &'a [u8] {
        &buffer.bytes()[self.passed..self.arrived]
    }

    pub(super) fn pass(&mut self, bytes: usize) {
        self.passed += bytes;
    }

    /// Takes what has come behind the rest.
    ///
    /// # Errors
    /// If it is malformed.
    pub(super) fn take(&mut self, buffer: &Buffer) -> Result<(), Fault> {
        self.arrived += self.body.take(&buffer.bytes()[self.arrived..])?;
        Ok(())
    }

    /// Takes what was passed on out of the buffer. After that the request cannot be sent again.
    pub(super) fn let_go(&mut self, buffer: &mut Buffer) {
        buffer.consume(self.passed);
        self.arrived -= self.passed;
        self.passed = 0;
        self.is_kept = false;
    }

    /// Takes all of the request out of the buffer, so that the next one is at its beginning.
    pub(super) fn finish(mut self, buffer: &mut Buffer) {
        self.passed = self.arrived;
        self.let_go(buffer);
    }

    /// The member has stopped to read. It may have answered before.
    pub(super) fn decline(&mut self) {
        self.is_declined = true;
    }

    pub(super) fn is_declined(&self) -> bool {
        self.is_declined
    }

    /// Whether the client has sent all of it.
    pub(super) fn has_arrived(&self) -> bool {
        self.body.is_complete()
    }

    /// Whether the member has got all of it, but for what is on its way.
    pub(super) fn has_passed(&self) -> bool {
        self.has_arrived() && self.passed == self.arrived && !self.is_declined
    }

    /// Whether nobody knows when its data ends.
    pub(super) fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// Whether it could be sent again.
    pub(super) fn is_kept(&self) -> bool {
        self.is_kept
    }
}

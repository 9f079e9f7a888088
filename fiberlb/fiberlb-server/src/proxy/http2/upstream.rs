//! A request to a member over HTTP/2: the rest of the proxy writes it as HTTP/1.1, and reads its answer like that.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fiberlb_http::{Framing, Request, Version};
use h2::client::{ResponseFuture, SendRequest};
use tokio::io::ReadBuf;

use super::{
    Translated, broken,
    incoming::Incoming,
    invalid,
    outgoing::Outgoing,
    queue::Queue,
    requests,
    responses::{self, RequestInfo},
};

#[derive(Debug)]
pub(in crate::proxy) struct Sent {
    requests: SendRequest<Bytes>,
    queue: Queue,
    stage: Stage,
    /// There once the head has gone.
    outgoing: Option<Outgoing>,
    /// The connection has TLS under it.
    is_secure: bool,
    /// Its place in the connection.
    _place: Rc<()>,
}

#[derive(Debug)]
enum Stage {
    /// Nothing was asked yet.
    Idle,
    Waiting(ResponseFuture, RequestInfo),
    Data(Incoming),
}

impl Sent {
    pub(super) fn new(requests: SendRequest<Bytes>, is_secure: bool, place: Rc<()>) -> Self {
        let queue = Queue::default();
        Self { requests, queue, stage: Stage::Idle, outgoing: None, is_secure, _place: place }
    }

    /// Sends the head at the beginning of what was written, and returns its length.
    fn begin(&mut self, written: &[u8]) -> io::Result<usize> {
        let request = Request::read(written, 0).map_err(unfit)?;
        let request = request.ok_or_else(|| invalid("incomplete request headers"))?;
        let head = requests::to_http2(&request, self.is_secure).map_err(unfit)?;
        let has_ended = request.framing == Framing::Length(0);
        let (response, stream) = self.requests.send_request(head, has_ended).map_err(broken)?;
        self.outgoing = Some(Outgoing::new(stream, request.framing));
        let asked = RequestInfo {
            is_head: request.method == "HEAD",
            takes_chunks: request.version == Version::Http11,
        };
        self.stage = Stage::Waiting(response, asked);
        Ok(request.head_bytes)
    }
}

/// A request that cannot be sent over HTTP/2, such as one that had just as many headers as there may be. That is not the member's fault.
fn unfit(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

impl Translated for Sent {
    fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.stage {
                Stage::Idle => return Poll::Pending,
                Stage::Data(incoming) => return incoming.poll_read(cx, &mut self.queue, room),
                Stage::Waiting(..) if !self.queue.is_empty() => {
                    self.queue.read(room);
                    return Poll::Ready(Ok(()));
                }
                Stage::Waiting(response, asked) => {
                    let asked = *asked;
                    if let Poll::Ready(Some(interim)) = response.poll_informational(cx) {
                        let (head, ()) = interim.map_err(broken)?.into_parts();
                        self.queue.push(responses::to_http1(&head, asked, false).0);
                        continue;
                    }
                    let (head, stream) = ready!(Pin::new(response).poll(cx)).map_err(broken)?.into_parts();
                    let (text, framing) = responses::to_http1(&head, asked, !stream.is_end_stream());
                    self.queue.push(text);
                    self.stage = Stage::Data(Incoming::new(stream, framing, None));
                }
            }
        }
    }

    fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut written = Vec::with_capacity(pieces.iter().map(|piece| piece.len()).sum());
        pieces.iter().for_each(|piece| written.extend_from_slice(piece));
        let begun = if self.outgoing.is_none() { self.begin(&written)? } else { 0 };
        let data = &written[begun..];
        Ok(begun + self.outgoing.as_mut().map_or(Ok(0), |outgoing| outgoing.take(data))?)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.outgoing {
            Some(outgoing) => outgoing.poll_take(cx, data),
            None => Poll::Ready(self.write(&[IoSlice::new(data)])),
        }
    }

    fn poll_flush(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If the member wants no more, its answer says so.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>> {
        Poll::Ready(self.outgoing.as_mut().map_or(Ok(()), Outgoing::end))
    }

    /// A stream that is dropped before its end is taken back, which is what an error is here.
    fn break_off(&self) {}
}

//! Adapts an HTTP/2 stream to a member, so that the proxy writes the request and reads the response as
//! HTTP/1.1.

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
    StreamAdapter,
    incoming::Incoming,
    invalid_data,
    outgoing::Outgoing,
    queue::Queue,
    requests,
    responses::{self, RequestInfo},
    to_io_error,
};

#[derive(Debug)]
pub(in crate::proxy) struct MemberStream {
    sender: SendRequest<Bytes>,
    queue: Queue,
    stage: Stage,
    /// Set once the request head has been sent.
    outgoing: Option<Outgoing>,
    is_tls: bool,
    /// Counts this stream against the connection's limit.
    _stream_token: Rc<()>,
}

#[derive(Debug)]
enum Stage {
    /// The request has not been sent yet.
    Idle,
    Waiting(ResponseFuture, RequestInfo),
    Data(Incoming),
}

impl MemberStream {
    pub(super) fn new(sender: SendRequest<Bytes>, is_tls: bool, stream_token: Rc<()>) -> Self {
        let queue = Queue::default();
        Self { sender, queue, stage: Stage::Idle, outgoing: None, is_tls, _stream_token: stream_token }
    }

    /// Sends the request head at the start of `bytes`, and returns its length.
    fn send_head(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let request = Request::read(bytes, 0).map_err(invalid_input)?;
        let request = request.ok_or_else(|| invalid_data("incomplete request headers"))?;
        let head = requests::to_http2(&request, self.is_tls).map_err(invalid_input)?;
        let is_end_stream = request.framing == Framing::Length(0);
        let (response, stream) = self.sender.send_request(head, is_end_stream).map_err(to_io_error)?;
        self.outgoing = Some(Outgoing::new(stream, request.framing));
        let request_info = RequestInfo {
            is_head: request.method == "HEAD",
            accepts_chunked: request.version == Version::Http11,
        };
        self.stage = Stage::Waiting(response, request_info);
        Ok(request.head_bytes)
    }
}

/// The error for a request that cannot be sent over HTTP/2, such as one that was already at the header limit.
/// It does not count against the member.
fn invalid_input(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

impl StreamAdapter for MemberStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.stage {
                Stage::Idle => return Poll::Pending,
                Stage::Data(incoming) => return incoming.poll_read(cx, &mut self.queue, buf),
                Stage::Waiting(..) if !self.queue.is_empty() => {
                    self.queue.read(buf);
                    return Poll::Ready(Ok(()));
                }
                Stage::Waiting(response, request_info) => {
                    let request_info = *request_info;
                    if let Poll::Ready(Some(interim)) = response.poll_informational(cx) {
                        let (head, ()) = interim.map_err(to_io_error)?.into_parts();
                        self.queue.push(responses::to_http1(&head, request_info, false).0);
                        continue;
                    }
                    let (head, stream) =
                        ready!(Pin::new(response).poll(cx)).map_err(to_io_error)?.into_parts();
                    let (text, framing) = responses::to_http1(&head, request_info, !stream.is_end_stream());
                    self.queue.push(text);
                    self.stage = Stage::Data(Incoming::new(stream, framing, None));
                }
            }
        }
    }

    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut bytes = Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum());
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
        let head_bytes = if self.outgoing.is_none() { self.send_head(&bytes)? } else { 0 };
        let data = &bytes[head_bytes..];
        Ok(head_bytes + self.outgoing.as_mut().map_or(Ok(0), |outgoing| outgoing.write(data))?)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.outgoing {
            Some(outgoing) => outgoing.poll_write(cx, data),
            None => Poll::Ready(self.write(&[IoSlice::new(data)])),
        }
    }

    fn poll_flush(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A reset by the member is reported when the response is read.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>> {
        Poll::Ready(self.outgoing.as_mut().map_or(Ok(()), Outgoing::end))
    }

    /// Does nothing, because dropping an unfinished stream resets it.
    fn abort(&self) {}
}

//! Adapts a client's HTTP/2 stream, so that the proxy reads the request and writes the response as HTTP/1.1.

use std::{
    cell::Cell,
    io::{self, IoSlice},
    rc::Rc,
    task::{Context, Poll},
};

use bytes::Bytes;
use fiberlb_http::{Fault, Framing, RequestSummary, ResponseHead};
use h2::{Reason, RecvStream, server::SendResponse};
use http::Request;
use tokio::io::ReadBuf;

use super::{
    StreamAdapter, TrailerCounts, incoming::Incoming, invalid_data, outgoing::Outgoing, queue::Queue,
    requests, responses, to_io_error,
};

#[derive(Debug)]
pub(in crate::proxy) struct ClientStream {
    queue: Queue,
    incoming: Incoming,
    response: Stage,
    summary: RequestSummary,
    is_grpc: bool,
    /// A WebSocket request ends with its head. Later data belongs to the tunnel, if the upgrade succeeds.
    is_websocket: bool,
    /// A gRPC call is complete, so its stream is reset at once. Other clients may finish their upload after
    /// the response, because some, such as curl 7, report a reset instead of the response.
    has_call_ended: bool,
    is_aborted: Cell<bool>,
}

#[derive(Debug)]
enum Stage {
    /// The final response head has not been sent yet.
    Head(SendResponse<Bytes>),
    Data(Outgoing),
    /// Like `Data`, for a WebSocket.
    Tunnel(Outgoing),
}

impl ClientStream {
    /// Wraps an accepted stream. Also returns the fault if the request cannot be translated.
    pub(in crate::proxy) fn new(
        request: Request<RecvStream>,
        respond: SendResponse<Bytes>,
        trailers: &Rc<TrailerCounts>,
    ) -> (Self, Option<Fault>) {
        let (head, stream) = request.into_parts();
        let is_websocket = requests::is_websocket(&head);
        let summary = RequestSummary::for_method(head.method.as_str());
        let mut queue = Queue::default();
        let (framing, fault) = match requests::to_http1(&head, !stream.is_end_stream()) {
            Ok((text, framing)) => {
                queue.push(text);
                (framing, None)
            }
            Err(fault) => (Framing::Length(0), Some(fault)),
        };
        let adapter = Self {
            queue,
            incoming: Incoming::new(stream, framing, Some(Rc::clone(trailers))),
            response: Stage::Head(respond),
            summary: if is_websocket { summary.upgrading() } else { summary },
            is_grpc: requests::is_grpc(&head.headers),
            is_websocket,
            has_call_ended: false,
            is_aborted: Cell::new(false),
        };
        (adapter, fault)
    }

    /// Sends the response head at the start of `bytes`, and returns its length.
    fn send_head(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Stage::Head(respond) = &mut self.response else { return Ok(0) };
        let response = ResponseHead::read(bytes, 0, self.summary).map_err(invalid_data)?;
        let response = response.ok_or_else(|| invalid_data("incomplete response headers"))?;
        let head = responses::to_http2(&response, self.is_websocket).map_err(invalid_data)?;
        if response.is_interim() {
            respond.send_informational(head).map_err(to_io_error)?;
            return Ok(response.head_bytes);
        }
        let is_end_stream = response.framing == Framing::Length(0);
        let stream = respond.send_response(head, is_end_stream).map_err(to_io_error)?;
        let outgoing = Outgoing::new(stream, response.framing);
        let is_tunnel = response.framing == Framing::Tunnel;
        self.response = if is_tunnel { Stage::Tunnel(outgoing) } else { Stage::Data(outgoing) };
        Ok(response.head_bytes)
    }
}

impl StreamAdapter for ClientStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_tunnel = matches!(self.response, Stage::Tunnel(_));
        if !is_tunnel && (self.has_call_ended || self.is_websocket) {
            self.queue.read(buf);
            return Poll::Ready(Ok(()));
        }
        let read = self.incoming.poll_read(cx, &mut self.queue, buf);
        if self.incoming.is_malformed() {
            match &mut self.response {
                Stage::Head(respond) => respond.send_reset(Reason::PROTOCOL_ERROR),
                Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.reset(Reason::PROTOCOL_ERROR),
            }
        }
        read
    }

    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut bytes = Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum());
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
        let mut consumed = 0;
        while consumed < bytes.len() && matches!(self.response, Stage::Head(_)) {
            consumed += self.send_head(&bytes[consumed..])?;
        }
        match &mut self.response {
            Stage::Head(_) => Ok(consumed),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => {
                Ok(consumed + outgoing.write(&bytes[consumed..])?)
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.response {
            Stage::Head(_) => Poll::Ready(self.write(&[IoSlice::new(data)])),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.poll_write(cx, data),
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match &mut self.response {
            Stage::Head(respond) => match respond.poll_reset(cx) {
                Poll::Pending => Ok(()),
                Poll::Ready(reset) => Err(to_io_error(reset.map_or_else(|error| error, h2::Error::from))),
            },
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.check_reset(cx),
        })
    }

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>> {
        self.has_call_ended = self.is_grpc;
        Poll::Ready(match &mut self.response {
            Stage::Head(respond) => {
                // The request was not processed, so the client may retry it on another connection.
                respond.send_reset(Reason::REFUSED_STREAM);
                Ok(())
            }
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.end(),
        })
    }

    fn abort(&self) {
        self.is_aborted.set(true);
    }

    fn try_send_error(&mut self, status: u16, text: &str) -> io::Result<bool> {
        if let Stage::Head(respond) = &mut self.response
            && self.is_grpc
        {
            let stream =
                respond.send_response(responses::grpc_error(status, text), true).map_err(to_io_error)?;
            self.response = Stage::Data(Outgoing::new(stream, Framing::Length(0)));
            return Ok(true);
        }
        Ok(false)
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if !self.is_aborted.get() {
            return;
        }
        match &mut self.response {
            Stage::Head(respond) => respond.send_reset(Reason::INTERNAL_ERROR),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => {
                outgoing.abort(self.is_grpc.then(responses::grpc_truncated_trailers));
            }
        }
    }
}

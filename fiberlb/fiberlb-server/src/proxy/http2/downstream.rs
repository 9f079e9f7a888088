//! A client's request that came over HTTP/2: the rest of the proxy reads it as HTTP/1.1, and writes its answer like that.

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
    Trailers, Translated, broken, incoming::Incoming, invalid, outgoing::Outgoing, queue::Queue, requests,
    responses,
};

#[derive(Debug)]
pub(in crate::proxy) struct Served {
    queue: Queue,
    incoming: Incoming,
    answer: Stage,
    asked: RequestSummary,
    is_grpc: bool,
    /// For a WebSocket, the request is over with its head, and what follows belongs to the tunnel, if there will be one.
    is_websocket: bool,
    /// Nothing more is written. What the client still sends is for nobody.
    is_over: bool,
    is_broken: Cell<bool>,
}

#[derive(Debug)]
enum Stage {
    /// The head that counts was not written yet.
    Head(SendResponse<Bytes>),
    Data(Outgoing),
    /// The same, and it is a WebSocket's.
    Tunnel(Outgoing),
}

impl Served {
    /// A request as it has arrived, and what is wrong with it.
    pub(in crate::proxy) fn new(
        request: Request<RecvStream>,
        respond: SendResponse<Bytes>,
        trailers: &Rc<Trailers>,
    ) -> (Self, Option<Fault>) {
        let (head, stream) = request.into_parts();
        let is_websocket = requests::is_websocket(&head);
        let asked = RequestSummary::by(head.method.as_str());
        let mut queue = Queue::default();
        let (framing, fault) = match requests::to_http1(&head, !stream.is_end_stream()) {
            Ok((text, framing)) => {
                queue.push(text);
                (framing, None)
            }
            Err(fault) => (Framing::Length(0), Some(fault)),
        };
        let served = Self {
            queue,
            incoming: Incoming::new(stream, framing, Some(Rc::clone(trailers))),
            answer: Stage::Head(respond),
            asked: if is_websocket { asked.upgrading() } else { asked },
            is_grpc: requests::is_grpc(&head.headers),
            is_websocket,
            is_over: false,
            is_broken: Cell::new(false),
        };
        (served, fault)
    }

    /// Sends the head at the beginning of what was written, and returns its length.
    fn pass_head(&mut self, written: &[u8]) -> io::Result<usize> {
        let Stage::Head(respond) = &mut self.answer else { return Ok(0) };
        let answer = ResponseHead::read(written, 0, self.asked).map_err(invalid)?;
        let answer = answer.ok_or_else(|| invalid("incomplete response headers"))?;
        let head = responses::to_http2(&answer, self.is_websocket).map_err(invalid)?;
        if answer.is_interim() {
            respond.send_informational(head).map_err(broken)?;
            return Ok(answer.head_bytes);
        }
        let has_ended = answer.framing == Framing::Length(0);
        let stream = respond.send_response(head, has_ended).map_err(broken)?;
        let outgoing = Outgoing::new(stream, answer.framing);
        let is_tunnel = answer.framing == Framing::Tunnel;
        self.answer = if is_tunnel { Stage::Tunnel(outgoing) } else { Stage::Data(outgoing) };
        Ok(answer.head_bytes)
    }
}

impl Translated for Served {
    fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_tunnel = matches!(self.answer, Stage::Tunnel(_));
        if !is_tunnel && (self.is_over || self.is_websocket) {
            self.queue.read(room);
            return Poll::Ready(Ok(()));
        }
        let read = self.incoming.poll_read(cx, &mut self.queue, room);
        if self.incoming.is_malformed() {
            match &mut self.answer {
                Stage::Head(respond) => respond.send_reset(Reason::PROTOCOL_ERROR),
                Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.reset(Reason::PROTOCOL_ERROR),
            }
        }
        read
    }

    fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut written = Vec::with_capacity(pieces.iter().map(|piece| piece.len()).sum());
        pieces.iter().for_each(|piece| written.extend_from_slice(piece));
        let mut taken = 0;
        while taken < written.len() && matches!(self.answer, Stage::Head(_)) {
            taken += self.pass_head(&written[taken..])?;
        }
        match &mut self.answer {
            Stage::Head(_) => Ok(taken),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => Ok(taken + outgoing.take(&written[taken..])?),
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.answer {
            Stage::Head(_) => Poll::Ready(self.write(&[IoSlice::new(data)])),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.poll_take(cx, data),
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match &mut self.answer {
            Stage::Head(respond) => match respond.poll_reset(cx) {
                Poll::Pending => Ok(()),
                Poll::Ready(reset) => Err(broken(reset.map_or_else(|error| error, h2::Error::from))),
            },
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.check(cx),
        })
    }

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>> {
        self.is_over = true;
        Poll::Ready(match &mut self.answer {
            Stage::Head(respond) => {
                // Nobody has looked at it, and it may come again by another connection.
                respond.send_reset(Reason::REFUSED_STREAM);
                Ok(())
            }
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => outgoing.end(),
        })
    }

    fn break_off(&self) {
        self.is_broken.set(true);
    }

    fn fail(&mut self, status: u16, text: &str) -> io::Result<bool> {
        if let Stage::Head(respond) = &mut self.answer
            && self.is_grpc
        {
            let stream = respond.send_response(responses::failure(status, text), true).map_err(broken)?;
            self.answer = Stage::Data(Outgoing::new(stream, Framing::Length(0)));
            return Ok(true);
        }
        Ok(false)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        if !self.is_broken.get() {
            return;
        }
        match &mut self.answer {
            Stage::Head(respond) => respond.send_reset(Reason::INTERNAL_ERROR),
            Stage::Data(outgoing) | Stage::Tunnel(outgoing) => {
                outgoing.break_off(self.is_grpc.then(responses::lost));
            }
        }
    }
}

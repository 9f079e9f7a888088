//! Forwards one request to one member and relays the response, concurrently if necessary.
//!
//! Each side is read only after the other has accepted the previous data, so a slow peer applies backpressure
//! and nothing accumulates here. This is one state machine instead of two tasks because almost every request
//! completes in two polls.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    task::{Context, Poll, ready},
    time::Duration,
};

use fiberlb_balance::Member;
use fiberlb_http::{Body, Fault, Framing, RequestSummary, ResponseHead, repair_response_head};
use tokio::time::Instant;

use super::{
    compression::{Acceptance, Compressor},
    failure::Failure,
    frontend::{Frontend, Route},
    minimum_rate::MinimumRate,
    timer::Timer,
    transport::Transport,
    upload::Upload,
};
use crate::{
    access_log::Recorder, metadata::handling::RewriteRecord, persistence::Session, plan::Target, tls::HSTS,
};

/// The number of bytes after which an exchange yields to the worker's other tasks.
const YIELD_BYTES: u64 = 512 << 10;
/// How long to wait for the member's `100 Continue` before the proxy sends its own. Some servers never send
/// one (RFC 9110 §10.1.1), and most clients stop waiting after about this long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// An in-flight request, with its connections and configuration.
pub(super) struct Exchange<'a> {
    pub(super) client: &'a mut Transport,
    pub(super) member: &'a mut Transport,
    pub(super) upload: &'a mut Upload,
    pub(super) download: &'a mut Download,
    pub(super) frontend: &'a Frontend,
    pub(super) route: &'a Route,
    pub(super) rewrite: Option<&'a RewriteRecord>,
    /// Header lines from auth servers for the response.
    pub(super) set_cookies: &'a str,
    pub(super) log: &'a Recorder,
    pub(super) session: Session,
    /// The pool member at the other end of `member`.
    pub(super) pool_member: &'a Member<Target>,
    pub(super) summary: RequestSummary,
    /// `None` if the listener does not compress.
    pub(super) acceptance: Option<Acceptance>,
    /// The client waits for `100 Continue` before it sends the body.
    pub(super) expects_continue: &'a mut bool,
    /// The member's inactivity timeout until its response starts.
    pub(super) response_timeout: Duration,
    pub(super) waits: &'a mut WaitState,
}

/// Which side each direction is blocked on, and the state for computing timeouts.
#[derive(Debug, Default)]
pub(super) struct WaitState {
    upload: Option<Side>,
    download: Option<Side>,
    /// When data was last transferred.
    last_progress_at: Option<Instant>,
    /// When the member got the request.
    sent_at: Option<Instant>,
    /// The client has closed its side, or at least stopped sending.
    is_client_closed: bool,
    minimum_rate: MinimumRate,
    /// The request may move to another member if this one is marked down before it responds.
    may_fail_over: bool,
}

impl WaitState {
    /// The state of a request that has just been sent.
    pub(super) fn new(may_fail_over: bool) -> Self {
        Self { may_fail_over, sent_at: Some(Instant::now()), ..Self::default() }
    }

    pub(super) fn disable_failover(&mut self) {
        self.may_fail_over = false;
    }
}

/// The result of an exchange that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The whole response was forwarded.
    Completed,
    /// The member was marked down before it responded. It may still respond.
    MemberDown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Member,
}

/// The state of a response being forwarded from a member to a client.
#[derive(Debug, Default)]
pub(super) struct Download {
    /// Bytes of the member's buffer already scanned without finding a complete head.
    scanned_bytes: usize,
    /// Bytes of the member's buffer that belong to the body and await forwarding.
    pending_bytes: usize,
    /// The body's framing state. `None` until the final response head has been forwarded.
    body: Option<Body>,
    /// At least one byte has been received from the member.
    pub(super) has_started: bool,
    /// The connection has switched protocols.
    pub(super) is_tunnel: bool,
    /// The client may send another request.
    pub(super) keeps_client: bool,
    /// The member's connection can be used again.
    pub(super) keeps_member: bool,
    /// A head had to be repaired.
    is_repaired: bool,
    /// The client does not support chunked encoding.
    dechunks: bool,
    /// Server-sent events, whose clients leave by closing the connection.
    is_event_stream: bool,
    closes_on_down: bool,
    compressor: Option<Box<Compressor>>,
}

impl Download {
    /// Parses a head, from a copy in `repaired` if it is sloppy but unambiguous.
    fn read_head<'a>(
        &mut self,
        received: &'a [u8],
        summary: RequestSummary,
        repaired: &'a mut Option<Vec<u8>>,
    ) -> Result<Option<ResponseHead<'a>>, Failure> {
        let fault = match ResponseHead::read(received, self.scanned_bytes, summary) {
            Ok(head) => return Ok(head),
            Err(error) => error.fault,
        };
        let invalid_response = || Failure::InvalidResponse(fault);
        if !matches!(fault, Fault::LineBreak | Fault::ContentLength | Fault::TwoFramings) {
            return Err(invalid_response());
        }
        let (head, original_bytes) = repair_response_head(received).ok_or_else(invalid_response)?;
        let mut head = ResponseHead::read(repaired.insert(head), 0, summary)
            .ok()
            .flatten()
            .ok_or_else(invalid_response)?;
        head.head_bytes = original_bytes;
        self.is_repaired = true;
        Ok(Some(head))
    }

    /// Parses received body data. Returns the number of bytes consumed, and the bytes to forward if they had
    /// to be transcoded.
    fn parse_body(&mut self, body: &mut Body, received: &[u8]) -> Result<(usize, Option<Vec<u8>>), Failure> {
        let mut checkpoint = body.clone();
        if let Some(compressor) = &mut self.compressor {
            self.keeps_member &= checkpoint.take(received).is_ok();
            let mut data = Vec::with_capacity(received.len());
            let bytes = body.transcode(received, false, &mut data).map_err(Failure::InvalidResponse)?;
            let output = compressor.encode(&data, body.is_complete()).map_err(Failure::ResourceExhausted)?;
            return Ok((bytes, Some(output)));
        }
        if !self.dechunks
            && let Ok(bytes) = body.take(received)
        {
            return Ok((bytes, None));
        }
        *body = checkpoint;
        self.keeps_member = false;
        let mut output = Vec::with_capacity(received.len());
        let bytes =
            body.transcode(received, !self.dechunks, &mut output).map_err(Failure::InvalidResponse)?;
        Ok((bytes, Some(output)))
    }

    /// Whether the final response head has been sent to the client.
    pub(super) fn is_head_forwarded(&self) -> bool {
        self.body.is_some()
    }
}

impl Exchange<'_> {
    /// Runs until the response has been forwarded, even if the upload is incomplete, or until the request
    /// should fail over.
    pub(super) async fn run(mut self, timer: &mut Timer) -> Result<Outcome, Failure> {
        poll_fn(|cx| {
            loop {
                let result = self.poll(cx);
                let has_progressed = self.record_traffic();
                if let Poll::Ready(result) = result {
                    return Poll::Ready(result.map(|()| Outcome::Completed));
                }
                if self.should_fail_over() {
                    return Poll::Ready(Ok(Outcome::MemberDown));
                }
                let last_progress_at = match self.waits.last_progress_at {
                    Some(at) if !has_progressed => at,
                    _ => self.record_progress(),
                };
                if !self.awaits_continue() {
                    let (side, deadline) = self.next_deadline(last_progress_at);
                    ready!(timer.poll(deadline, cx));
                    let is_client_timeout = side == Side::Client;
                    let failure =
                        if is_client_timeout { Failure::ClientTimeout } else { Failure::MemberTimeout };
                    return Poll::Ready(Err(failure));
                }
                ready!(timer.poll(last_progress_at + self.response_timeout.min(CONTINUE_TIMEOUT), cx));
                self.send_continue()?;
            }
        })
        .await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if let Poll::Ready(Err(failure)) = self.poll_upload(cx) {
            return Poll::Ready(Err(failure));
        }
        if self.download.closes_on_down && self.pool_member.is_down() {
            return Poll::Ready(Err(Failure::marked_down()));
        }
        let download = self.poll_download(cx);
        if download.is_pending() && self.upload.is_forwarded() && self.waits.download == Some(Side::Member) {
            self.watch_client(cx)?;
        }
        download
    }

    /// Detects an HTTP/1 client that disconnects while waiting for the member. EOF may be a half-close, so it
    /// aborts the request only for event streams or with `abort_on_close`.
    fn watch_client(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        while !self.waits.is_client_closed && !self.client.is_multiplexed() && !self.client.input.is_full() {
            match self.client.poll_fill(cx) {
                Poll::Pending => break,
                // A pipelined request.
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
                    return Err(Failure::from_client_error(error));
                }
                Poll::Ready(_) => self.waits.is_client_closed = true,
            }
        }
        match self.waits.is_client_closed
            && (self.download.is_event_stream || self.route.listener.handling.abort_on_close)
        {
            true => Err(Failure::ClientGone(io::ErrorKind::UnexpectedEof.into())),
            false => Ok(()),
        }
    }

    /// Forwards the rest of the request.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        while !self.upload.is_declined() {
            self.waits.upload = Some(Side::Member);
            match ready!(self.member.poll_write(self.upload.pending(&self.client.input), cx)) {
                Ok(0) if self.upload.is_received() => break,
                Ok(0) => {
                    self.waits.upload = Some(Side::Client);
                    ready!(self.poll_request(cx))?;
                }
                Ok(bytes) => self.upload.advance(bytes),
                // The member's response may still be readable.
                Err(_) => self.upload.decline(),
            }
        }
        self.waits.upload = None;
        Poll::Ready(Ok(()))
    }

    /// Waits for more of the request.
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if self.download.has_started || !self.upload.is_replayable() || self.client.input.is_full() {
            self.upload.discard_forwarded(&mut self.client.input);
        }
        if self.should_yield(cx) {
            return Poll::Pending;
        }
        if ready!(self.client.poll_fill(cx)).map_err(Failure::from_client_error)? == 0 {
            return Poll::Ready(Err(Failure::ClientGone(io::ErrorKind::UnexpectedEof.into())));
        }
        *self.expects_continue = false;
        Poll::Ready(self.upload.parse_body(&self.client.input))
    }

    /// Forwards the response.
    fn poll_download(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        loop {
            self.waits.download = Some(Side::Client);
            let pending = &self.member.input.bytes()[..self.download.pending_bytes];
            let bytes = ready!(self.client.poll_write(pending, cx)).map_err(Failure::from_client_error)?;
            self.member.input.consume(bytes);
            self.download.pending_bytes -= bytes;
            if self.download.pending_bytes > 0 {
                continue;
            }
            if self.download.is_tunnel || self.download.body.as_ref().is_some_and(Body::is_complete) {
                return Poll::Ready(Ok(()));
            }
            self.waits.download = Some(Side::Member);
            if self.should_yield(cx) {
                return Poll::Pending;
            }
            if ready!(self.member.poll_fill(cx)).map_err(Failure::from_member_error)? == 0 {
                self.handle_member_eof()?;
                if self.end_compressed_body()? {
                    continue;
                }
                return Poll::Ready(Ok(()));
            }
            self.download.has_started = true;
            self.process_response()?;
        }
    }

    /// Handles EOF from the member, which is valid only if the body may end here.
    fn handle_member_eof(&self) -> Result<(), Failure> {
        let is_complete = self.download.body.as_ref().is_some_and(Body::may_end_here);
        if is_complete { Ok(()) } else { Err(Failure::MemberGone(io::ErrorKind::UnexpectedEof.into())) }
    }

    /// Completes a compressed body whose original has ended with its connection. Returns false for other bodies.
    fn end_compressed_body(&mut self) -> Result<bool, Failure> {
        let Some(mut compressor) = self.download.compressor.take() else { return Ok(false) };
        let output = compressor.encode(&[], true).map_err(Failure::ResourceExhausted)?;
        self.download.body = Some(Body::new(Framing::Length(0)));
        self.client.write(&mut [IoSlice::new(&output)]).map_err(Failure::from_client_error)?;
        Ok(true)
    }

    /// Processes the data received from the member.
    fn process_response(&mut self) -> Result<(), Failure> {
        if let Some(mut body) = self.download.body.clone() {
            let (bytes, transcoded) = self.download.parse_body(&mut body, self.member.input.bytes())?;
            self.download.body = Some(body);
            let Some(output) = transcoded else {
                self.download.pending_bytes = bytes;
                return Ok(());
            };
            self.member.input.consume(bytes);
            return self.client.write(&mut [IoSlice::new(&output)]).map_err(Failure::from_client_error);
        }
        while self.download.body.is_none() && self.forward_head()? {}
        Ok(())
    }

    /// Forwards a response head and any body data received with it. Returns false if the head is incomplete.
    fn forward_head(&mut self) -> Result<bool, Failure> {
        let received = self.member.input.bytes();
        let mut repaired = None;
        let Some(mut response) = self.download.read_head(received, self.summary, &mut repaired)? else {
            self.download.scanned_bytes = received.len();
            return Ok(false);
        };
        let mut body = Body::new(response.framing);
        let after_head = &received[response.head_bytes..];
        self.download.dechunks = response.needs_dechunking();
        self.download.keeps_member = response.keeps_member && !self.download.is_repaired;
        let mut encoding_headers = String::new();
        if let Some(acceptance) = self.acceptance.filter(|_| !response.is_interim()) {
            self.download.compressor =
                acceptance.negotiate(&mut response, self.rewrite, &mut encoding_headers);
        }
        let (body_bytes, transcoded) = self.download.parse_body(&mut body, after_head)?;
        response.keeps_client &= self.upload.is_received() && !self.frontend.is_closed();

        let is_interim = response.is_interim();
        let consumed = response.head_bytes + body_bytes;
        if !is_interim || response.status == 100 {
            *self.expects_continue = false;
        }
        if !self.route.hsts().is_empty() {
            response.leave_out(HSTS);
        }
        let mut extra_headers = match is_interim {
            true => String::new(),
            false => {
                self.route.response_headers(self.session, self.pool_member.id, &response) + self.set_cookies
            }
        };
        extra_headers.push_str(&encoding_headers);
        if let Some(rewrite) = self.rewrite {
            rewrite.response_head(&mut response, &mut extra_headers);
        }
        let mut slices = response.for_client_with(&extra_headers);
        slices.push(transcoded.as_deref().unwrap_or_else(|| &after_head[..body_bytes]));
        let written = self.client.write(&mut slices);
        drop(slices);
        if !is_interim {
            self.record_response(response.status);
            self.download.is_tunnel = response.framing == Framing::Tunnel;
            self.download.keeps_client = response.keeps_client;
            if !body.is_complete() {
                self.download.is_event_stream = is_event_stream(&response);
                self.download.closes_on_down = self.route.closes_on_down(self.pool_member);
            }
            self.download.body = Some(body);
            self.upload.discard_forwarded(&mut self.client.input);
            self.client.input.release_if_empty();
        }
        self.download.scanned_bytes = 0;
        self.member.input.consume(consumed);
        if !self.client.is_flushed() {
            self.member.input.release_if_empty();
        }
        written.map(|()| true).map_err(Failure::from_client_error)
    }

    fn record_response(&self, status: u16) {
        self.route.counters.record_response(status);
        self.log.set_status(status);
        let latency = self.waits.sent_at.map(|at| at.elapsed()).unwrap_or_default();
        self.pool_member.stats.record_latency(latency);
        if status >= 500 {
            self.pool_member.stats.record_error();
        }
    }

    /// Whether the task should yield to others. If so, this also reschedules it.
    fn should_yield(&self, cx: &Context<'_>) -> bool {
        let should_yield = self.client.traffic().received + self.member.traffic().received > YIELD_BYTES;
        if should_yield {
            cx.waker().wake_by_ref();
        }
        should_yield
    }

    /// Records the traffic since the last call, and returns whether there was any.
    fn record_traffic(&mut self) -> bool {
        let client = self.client.take_traffic();
        let member = self.member.take_traffic();
        self.route.counters.record_traffic(client);
        self.waits.minimum_rate.record_received(client.received);
        client.is_nonzero() || member.is_nonzero()
    }

    /// Restarts the inactivity timeouts and returns the current time.
    fn record_progress(&mut self) -> Instant {
        // The first poll directly follows the write of the head, so it needs no new reading of the clock.
        let just_sent_at = self.waits.sent_at.filter(|_| self.waits.last_progress_at.is_none());
        let now = just_sent_at.unwrap_or_else(Instant::now);
        let is_client_awaited = self.waits.upload == Some(Side::Client)
            && !self.awaits_continue()
            && !self.download.is_head_forwarded()
            && !self.upload.is_stream();
        if is_client_awaited || self.waits.minimum_rate.is_client_awaited() {
            self.waits.minimum_rate.set_waiting(now, is_client_awaited);
        }
        *self.waits.last_progress_at.insert(now)
    }

    /// Whether the member has been marked down and the request can be sent to another. Marking a member down
    /// wakes this task.
    fn should_fail_over(&self) -> bool {
        self.waits.may_fail_over
            && self.pool_member.is_down()
            && !self.download.has_started
            && self.upload.is_replayable()
    }

    /// Whether the client is waiting for `100 Continue`.
    fn awaits_continue(&self) -> bool {
        *self.expects_continue && self.waits.upload == Some(Side::Client)
    }

    /// Sends `100 Continue` on the member's behalf. The client's timeout applies from then on.
    fn send_continue(&mut self) -> Result<(), Failure> {
        *self.expects_continue = false;
        self.client.write(&mut [IoSlice::new(CONTINUE)]).map_err(Failure::from_client_error)
    }

    /// Returns the side that times out first without further progress, and its deadline.
    fn next_deadline(&self, last_progress_at: Instant) -> (Side, Instant) {
        let listener = &self.route.listener;
        let is_uploading = self.waits.upload == Some(Side::Client) && !self.upload.is_stream();
        let client_timeout = match self.download.is_head_forwarded() && !is_uploading {
            true => listener.client_pause_timeout,
            false => listener.client_data_timeout,
        };
        let client_deadline = last_progress_at + client_timeout;
        let rate_deadline = self.waits.minimum_rate.deadline(listener.client_data_timeout);
        let client = (
            Side::Client,
            rate_deadline.map_or(client_deadline, |rate_deadline| rate_deadline.min(client_deadline)),
        );
        let member_timeout = match self.download.has_started {
            true if self.download.is_event_stream => listener.tunnel_timeout,
            true => listener.member_data_timeout,
            false => self.response_timeout,
        };
        let member = (Side::Member, last_progress_at + member_timeout);
        // The member need not respond before it has the whole request.
        let waits_for_body = self.waits.upload == Some(Side::Client);
        let waits_for_client = waits_for_body || self.waits.download == Some(Side::Client);
        let waits_for_member = self.waits.upload == Some(Side::Member)
            || (self.waits.download == Some(Side::Member) && !waits_for_body);
        match (waits_for_client, waits_for_member) {
            (true, true) if member.1 < client.1 => member,
            (true, _) => client,
            (false, _) => member,
        }
    }
}

fn is_event_stream(response: &ResponseHead<'_>) -> bool {
    let is_type = |value: &[u8]| {
        value
            .split(|byte| *byte == b';')
            .any(|part| part.trim_ascii().eq_ignore_ascii_case(b"text/event-stream"))
    };
    response.headers().any(|(name, value)| name.eq_ignore_ascii_case("content-type") && is_type(value))
}

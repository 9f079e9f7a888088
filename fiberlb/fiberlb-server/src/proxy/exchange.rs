//! One request at one member: the request goes there and the answer comes back, at the same time if need be.
//!
//! Each side is read only when the other one has taken what came before. So nobody's data piles up here, and whoever is slow slows down who
//! talks to him. It is one state machine instead of two tasks, as nearly every request is over after it was polled twice.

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

/// Bytes after which other connections of the worker have their turn.
const TURN_BYTES: u64 = 512 << 10;
/// How long a client that waits for `100 Continue` waits for the member's. Some servers never send it, so nobody is to wait for ever (RFC 9110
/// §10.1.1). Most clients go on by themselves after about as long.
const WORD_WITHIN: Duration = Duration::from_secs(1);
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// What there is to know of a request and its surroundings while it is under way.
pub(super) struct Exchange<'a> {
    pub(super) client: &'a mut Transport,
    pub(super) member: &'a mut Transport,
    pub(super) upload: &'a mut Upload,
    pub(super) download: &'a mut Download,
    pub(super) door: &'a Frontend,
    pub(super) route: &'a Route,
    pub(super) rewrite: Option<&'a RewriteRecord>,
    pub(super) log: &'a Recorder,
    pub(super) session: Session,
    /// Who answers.
    pub(super) answers: &'a Member<Target>,
    pub(super) asked: RequestSummary,
    /// The client sends no data before it is told to.
    pub(super) expects_continue: &'a mut bool,
    /// How long the member may say nothing before it has begun to answer.
    pub(super) silence: Duration,
    pub(super) waits: &'a mut Waits,
}

/// Whom the request and the answer wait for.
#[derive(Debug, Default)]
pub(super) struct Waits {
    upload: Option<Side>,
    download: Option<Side>,
    /// When something has moved last.
    moved_at: Option<Instant>,
    /// When the member got the request.
    sent_at: Option<Instant>,
    /// The client has closed its side, or at least stopped sending.
    is_client_closed: bool,
    pace: MinimumRate,
    /// Another member may get the request if this one is found down before it has said anything.
    may_leave: bool,
}

impl Waits {
    /// Of a request that was just given to a member.
    pub(super) fn new(may_leave: bool) -> Self {
        Self { may_leave, sent_at: Some(Instant::now()), ..Self::default() }
    }

    /// Nobody else can have the request.
    pub(super) fn stay(&mut self) {
        self.may_leave = false;
    }
}

/// How an exchange ends, if nobody has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The answer has passed.
    Passed,
    /// The member was found down, and has said nothing. It may still do so.
    Stranded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Member,
}

/// An answer while it passes from a member to a client.
#[derive(Debug, Default)]
pub(super) struct Download {
    /// How much of the member's buffer was looked at without finding a whole head.
    seen: usize,
    /// How much of it belongs to the answer's data.
    arrived: usize,
    /// What is left of the data; `None`: the client has got no head yet that counts.
    body: Option<Body>,
    /// The member has said something.
    pub(super) has_begun: bool,
    /// From here on it is another protocol.
    pub(super) is_tunnel: bool,
    /// The client may send another request.
    pub(super) keeps_client: bool,
    /// The member's connection can be used again.
    pub(super) keeps_member: bool,
    /// A head had to be repaired.
    is_repaired: bool,
    /// The client cannot read chunks.
    dechunks: bool,
    /// Server-sent events, whose clients leave by closing the connection.
    is_event_stream: bool,
    closes_on_down: bool,
}

impl Download {
    /// Parses a head, from a copy in `repaired` if it is sloppy but unambiguous.
    fn read_head<'a>(
        &mut self,
        arrived: &'a [u8],
        asked: RequestSummary,
        repaired: &'a mut Option<Vec<u8>>,
    ) -> Result<Option<ResponseHead<'a>>, Failure> {
        let fault = match ResponseHead::read(arrived, self.seen, asked) {
            Ok(head) => return Ok(head),
            Err(refusal) => refusal.fault,
        };
        let refused = || Failure::AnswerRefused(fault);
        if !matches!(fault, Fault::LineBreak | Fault::ContentLength | Fault::TwoFramings) {
            return Err(refused());
        }
        let (head, original_bytes) = repair_response_head(arrived).ok_or_else(refused)?;
        let mut head =
            ResponseHead::read(repaired.insert(head), 0, asked).ok().flatten().ok_or_else(refused)?;
        (head.head_bytes, self.is_repaired) = (original_bytes, true);
        Ok(Some(head))
    }

    /// Takes what has arrived of the body. Returns its length, and what the client gets if that differs.
    fn take(&mut self, body: &mut Body, arrived: &[u8]) -> Result<(usize, Option<Vec<u8>>), Failure> {
        let before = body.clone();
        if !self.dechunks
            && let Ok(bytes) = body.take(arrived)
        {
            return Ok((bytes, None));
        }
        (*body, self.keeps_member) = (before, false);
        let mut output = Vec::with_capacity(arrived.len());
        let bytes = body.transcode(arrived, !self.dechunks, &mut output).map_err(Failure::AnswerRefused)?;
        Ok((bytes, Some(output)))
    }

    /// Whether the client has got a part of it.
    pub(super) fn has_passed(&self) -> bool {
        self.body.is_some()
    }
}

impl Exchange<'_> {
    /// Returns when the answer has passed, whatever is left of the request, or when another member should get it.
    pub(super) async fn run(mut self, alarm: &mut Timer) -> Result<Outcome, Failure> {
        poll_fn(|cx| {
            loop {
                let ended = self.poll(cx);
                let has_moved = self.count();
                if let Poll::Ready(ended) = ended {
                    return Poll::Ready(ended.map(|()| Outcome::Passed));
                }
                if self.is_stranded() {
                    return Poll::Ready(Ok(Outcome::Stranded));
                }
                let moved_at = match self.waits.moved_at {
                    Some(at) if !has_moved => at,
                    _ => self.note_move(),
                };
                if !self.waits_for_word() {
                    let (side, until) = self.patience(moved_at);
                    ready!(alarm.poll(until, cx));
                    let is_clients = side == Side::Client;
                    let failure = if is_clients { Failure::ClientSlow } else { Failure::MemberSlow };
                    return Poll::Ready(Err(failure));
                }
                ready!(alarm.poll(moved_at + self.silence.min(WORD_WITHIN), cx));
                self.give_word()?;
            }
        })
        .await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if let Poll::Ready(Err(failure)) = self.poll_upload(cx) {
            return Poll::Ready(Err(failure));
        }
        if self.download.closes_on_down && self.answers.is_down() {
            return Poll::Ready(Err(Failure::marked_down()));
        }
        let download = self.poll_download(cx);
        if download.is_pending() && self.upload.has_passed() && self.waits.download == Some(Side::Member) {
            self.watch_client(cx)?;
        }
        download
    }

    /// Notices an HTTP/1 client that leaves while the member is silent. An orderly close may be a half-close, so it counts only on request.
    fn watch_client(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        while !self.waits.is_client_closed && !self.client.is_shared() && !self.client.input.is_full() {
            match self.client.poll_fill(cx) {
                Poll::Pending => break,
                // A pipelined request.
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
                    return Err(Failure::of_client(error));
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

    /// Passes on what is left of the request.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        while !self.upload.is_declined() {
            self.waits.upload = Some(Side::Member);
            match ready!(self.member.poll_write(self.upload.waiting(&self.client.input), cx)) {
                Ok(0) if self.upload.has_arrived() => break,
                Ok(0) => {
                    self.waits.upload = Some(Side::Client);
                    ready!(self.poll_request(cx))?;
                }
                Ok(bytes) => self.upload.pass(bytes),
                // What it has answered can still be read.
                Err(_) => self.upload.decline(),
            }
        }
        self.waits.upload = None;
        Poll::Ready(Ok(()))
    }

    /// Waits for more of the request.
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if self.download.has_begun || !self.upload.is_kept() || self.client.input.is_full() {
            self.upload.let_go(&mut self.client.input);
        }
        if self.is_over_turn(cx) {
            return Poll::Pending;
        }
        if ready!(self.client.poll_fill(cx)).map_err(Failure::of_client)? == 0 {
            return Poll::Ready(Err(Failure::ClientGone(io::ErrorKind::UnexpectedEof.into())));
        }
        *self.expects_continue = false;
        Poll::Ready(self.upload.take(&self.client.input).map_err(Failure::of_request))
    }

    /// Passes on the answer.
    fn poll_download(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        loop {
            self.waits.download = Some(Side::Client);
            let waiting = &self.member.input.bytes()[..self.download.arrived];
            let bytes = ready!(self.client.poll_write(waiting, cx)).map_err(Failure::of_client)?;
            self.member.input.consume(bytes);
            self.download.arrived -= bytes;
            if self.download.arrived > 0 {
                continue;
            }
            if self.download.is_tunnel || self.download.body.as_ref().is_some_and(Body::is_complete) {
                return Poll::Ready(Ok(()));
            }
            self.waits.download = Some(Side::Member);
            if self.is_over_turn(cx) {
                return Poll::Pending;
            }
            if ready!(self.member.poll_fill(cx)).map_err(Failure::of_member)? == 0 {
                return Poll::Ready(self.member_ended());
            }
            self.download.has_begun = true;
            self.take_answer()?;
        }
    }

    /// The member sends nothing more, which may be how it ends its answer.
    fn member_ended(&self) -> Result<(), Failure> {
        let is_whole = self.download.body.as_ref().is_some_and(Body::may_end_here);
        if is_whole { Ok(()) } else { Err(Failure::MemberGone(io::ErrorKind::UnexpectedEof.into())) }
    }

    /// Takes what has arrived from the member.
    fn take_answer(&mut self) -> Result<(), Failure> {
        if let Some(mut body) = self.download.body.clone() {
            let (bytes, transcoded) = self.download.take(&mut body, self.member.input.bytes())?;
            self.download.body = Some(body);
            let Some(output) = transcoded else {
                self.download.arrived = bytes;
                return Ok(());
            };
            self.member.input.consume(bytes);
            return self.client.write(&mut [IoSlice::new(&output)]).map_err(Failure::of_client);
        }
        while self.download.body.is_none() && self.pass_head()? {}
        Ok(())
    }

    /// Writes the head of an answer, and what is there of its data; false if it is not there whole.
    fn pass_head(&mut self) -> Result<bool, Failure> {
        let arrived = self.member.input.bytes();
        let mut repaired = None;
        let Some(mut answer) = self.download.read_head(arrived, self.asked, &mut repaired)? else {
            self.download.seen = arrived.len();
            return Ok(false);
        };
        let mut body = Body::new(answer.framing);
        let behind = &arrived[answer.head_bytes..];
        self.download.dechunks = answer.needs_dechunking();
        self.download.keeps_member = answer.keeps_member && !self.download.is_repaired;
        let (data_bytes, transcoded) = self.download.take(&mut body, behind)?;
        answer.keeps_client &= self.upload.has_arrived() && !self.door.is_closed();

        let (is_interim, taken) = (answer.is_interim(), answer.head_bytes + data_bytes);
        if !is_interim || answer.status == 100 {
            *self.expects_continue = false;
        }
        if !self.route.hsts().is_empty() {
            answer.leave_out(HSTS);
        }
        let mut added = match is_interim {
            true => String::new(),
            false => self.route.headers(self.session, self.answers.id, &answer),
        };
        if let Some(rewrite) = self.rewrite {
            rewrite.response_head(&mut answer, &mut added);
        }
        let mut pieces = answer.for_client_with(&added);
        pieces.push(transcoded.as_deref().unwrap_or_else(|| &behind[..data_bytes]));
        let written = self.client.write(&mut pieces);
        drop(pieces);
        if !is_interim {
            self.record_response(answer.status);
            self.download.is_tunnel = answer.framing == Framing::Tunnel;
            self.download.keeps_client = answer.keeps_client;
            if !body.is_complete() {
                self.download.is_event_stream = is_event_stream(&answer);
                self.download.closes_on_down = self.route.closes_on_down(self.answers);
            }
            self.download.body = Some(body);
            self.upload.let_go(&mut self.client.input);
            self.client.input.rest();
        }
        self.download.seen = 0;
        self.member.input.consume(taken);
        if !self.client.is_sent() {
            self.member.input.rest();
        }
        written.map(|()| true).map_err(Failure::of_client)
    }

    fn record_response(&self, status: u16) {
        self.route.counters.answered(status);
        self.log.status(status);
        self.answers.stats.record_latency(self.waits.sent_at.map(|at| at.elapsed()).unwrap_or_default());
        if status >= 500 {
            self.answers.stats.record_error();
        }
    }

    /// Whether it is the turn of others. Then this goes on behind them.
    fn is_over_turn(&self, cx: &Context<'_>) -> bool {
        let is_over = self.client.traffic().received + self.member.traffic().received > TURN_BYTES;
        if is_over {
            cx.waker().wake_by_ref();
        }
        is_over
    }

    /// Counts what has passed since the last time; whether that was anything.
    fn count(&mut self) -> bool {
        let (client, member) = (self.client.take_traffic(), self.member.take_traffic());
        self.route.counters.passed(client);
        self.waits.pace.receive(client.received);
        client.is_any() || member.is_any()
    }

    /// Something has moved just now.
    fn note_move(&mut self) -> Instant {
        let now = Instant::now();
        let is_client_awaited = self.waits.upload == Some(Side::Client)
            && !self.waits_for_word()
            && !self.download.has_passed()
            && !self.upload.is_stream();
        if is_client_awaited || self.waits.pace.is_client_awaited() {
            self.waits.pace.wait(now, is_client_awaited);
        }
        *self.waits.moved_at.insert(now)
    }

    /// Whether the member has been found down since it got the request, and another one can have it. Whoever finds that out wakes this task.
    fn is_stranded(&self) -> bool {
        self.waits.may_leave && self.answers.is_down() && !self.download.has_begun && self.upload.is_kept()
    }

    /// Whether the client waits until it is told to send the data.
    fn waits_for_word(&self) -> bool {
        *self.expects_continue && self.waits.upload == Some(Side::Client)
    }

    /// Has the client send its data, as the member does not say so. From then on it is the client's turn.
    fn give_word(&mut self) -> Result<(), Failure> {
        *self.expects_continue = false;
        self.client.write(&mut [IoSlice::new(CONTINUE)]).map_err(Failure::of_client)
    }

    /// Who has to do something until when, if nothing has moved since `moved_at`.
    fn patience(&self, moved_at: Instant) -> (Side, Instant) {
        let listener = &self.route.listener;
        let client_until = moved_at + listener.client_data_timeout;
        let at_last = self.waits.pace.until(listener.client_data_timeout);
        let client = (Side::Client, at_last.map_or(client_until, |at_last| at_last.min(client_until)));
        let silence = if self.download.has_begun { listener.member_data_timeout } else { self.silence };
        let member = (Side::Member, moved_at + silence);
        // A member need not answer before it was asked.
        let waits_for_data = self.waits.upload == Some(Side::Client);
        let waits_for_client = waits_for_data || self.waits.download == Some(Side::Client);
        let waits_for_member = self.waits.upload == Some(Side::Member)
            || (self.waits.download == Some(Side::Member) && !waits_for_data);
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

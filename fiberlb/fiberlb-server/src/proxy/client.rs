//! One connection of a client: its requests, one after the other, and who answers each.

mod close;
mod hosts;
mod login;
mod routing;
mod streams;
mod tls;

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use fiberlb_balance::{Member, Work};
use fiberlb_http::{Forwarded, Request, RequestSummary, Scheme};
use tokio::{
    net::TcpStream,
    task::spawn_local,
    time::{Instant, timeout},
};
use uuid::Uuid;

use self::login::Login;
use self::routing::LocalReply;
use super::{
    WorkerContext,
    connection_limit::ConnectionPermit,
    exchange::{Download, Exchange, Outcome, Waits},
    failure::Failure,
    frontend::{ConnectionGuard, Route},
    pipes,
    timer::Timer,
    transport::Transport,
    upload::Upload,
};
use crate::{
    access_log::Recorder,
    handling::{Guest, HeadEdits, Identity, LocalResponse},
    metadata::{
        handling::{Passed, RewriteRecord},
        tls::CertificateHeader,
    },
    persistence::Session,
    plan::Target,
    proxy_protocol::Ends,
};

/// From the first byte of a head to its last, however patient the listener is.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);
/// Members that a request is sent to before the client is told that it failed.
const TRIES_MAX: usize = 4;
/// How long a client may go on to send after it was told that nobody listens.
const LINGER_TIME: Duration = Duration::from_secs(2);

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Client {
    line: Transport,
    alarm: Timer,
    address: SocketAddr,
    /// Where the client has connected to.
    server: SocketAddr,
    /// The peer that named the client in a PROXY header.
    proxy: Option<IpAddr>,
    forwarded: Forwarded,
    /// What is not in it, as the client says that itself.
    passed: Passed,
    /// What is in it of the client's certificate.
    told: Vec<CertificateHeader>,
    /// `None`: the client was not asked for a certificate.
    identity: Option<Rc<Identity>>,
    guest: Guest,
    worker: Rc<WorkerContext>,
    inside: ConnectionGuard,
    /// For whom the client has proved what it has to prove: [`Tls::audience`](crate::tls::Tls::audience).
    secured_for: Option<Uuid>,
    login: Login,
    log: Recorder,
    /// At the listener, and in the process. A request of HTTP/2 is in the place of its connection.
    _places: Option<[ConnectionPermit; 3]>,
}

/// What becomes of a client's connection.
enum Next {
    Request,
    /// It ends, and the client may still be sending.
    Linger,
    Close,
}

/// A request until it is answered.
struct Trial {
    route: Rc<Route>,
    rewrite: Option<Arc<RewriteRecord>>,
    /// No member gets it.
    told: Option<Box<LocalReply>>,
    session: Session,
    asked: RequestSummary,
    is_head: bool,
    is_idempotent: bool,
    /// Another member may get it while the first one may still work on it. What changes something could come into force there much later, and
    /// undo what the client has changed since.
    is_safe: bool,
    expects_continue: bool,
    /// It was sent already.
    errand: Option<Errand>,
    /// Who gets it next, if that is decided.
    next: Option<Work<Target>>,
    /// Who has failed it.
    tried: Vec<u128>,
    /// A member had it, and has not answered.
    lost: Option<Lost>,
}

/// The first member that has left a request unanswered. It may be the request that is too much for members, so one more gets it, but not a third.
struct Lost {
    member: u128,
    /// How long the other one may be silent before it answers. After a time-out there is little left of the client's patience.
    silence: Duration,
}

/// A request that was given to a member.
struct Errand {
    member: Work<Target>,
    line: Transport,
    upload: Upload,
    download: Download,
    waits: Waits,
    /// The connection had served another request before.
    is_reused: bool,
}

impl Client {
    /// A client that has come in at a door.
    pub(crate) fn new(
        stream: TcpStream,
        Ends { client: address, server }: Ends,
        inside: ConnectionGuard,
        guest: Guest,
        places: [ConnectionPermit; 3],
        worker: Rc<WorkerContext>,
    ) -> Self {
        let route = inside.door().route();
        route.counters.connections.add(1);
        Self {
            line: Transport::new(stream, &worker.buffers),
            alarm: Timer::new(Instant::now() + route.listener.client_data_timeout),
            address,
            server,
            proxy: None,
            forwarded: Forwarded::new(address.ip(), Scheme::Http, inside.door().port),
            passed: Passed::default(),
            told: Vec::new(),
            identity: None,
            guest,
            worker,
            inside,
            secured_for: None,
            login: Login::default(),
            log: Recorder::default(),
            _places: Some(places),
        }
    }

    /// Serves the client until its connection ends.
    pub(crate) async fn run(mut self, proxy: Option<IpAddr>) {
        self.proxy = proxy;
        self.inside.attend().await;
        let Some(mut client) = self.greet().await else { return };
        match client.is_http2().await {
            // For as long as the connection lasts, this task would keep what requests of HTTP/1.1 need.
            Ok(true) => drop(spawn_local(client.serve_streams())),
            Ok(false) => client.serve_all().await,
            Err(next) => client.leave(next).await,
        }
    }

    async fn serve_all(&mut self) {
        loop {
            let next = match self.receive().await {
                Ok(trial) => self.serve(trial).await,
                Err(next) => next,
            };
            if !matches!(next, Next::Request) {
                return self.leave(next).await;
            }
            self.log.finish(self.line.total_traffic());
        }
    }

    /// Ends the connection.
    async fn leave(&mut self, next: Next) {
        self.log.finish(self.line.total_traffic());
        match next {
            Next::Linger => self.linger().await,
            Next::Close if self.line.owes_last_word() => self.part().await,
            Next::Request | Next::Close => {}
        }
    }

    /// Waits for the next request, and sends it to a member if a connection to one is at hand.
    async fn receive(&mut self) -> Result<Trial, Next> {
        let patience = self.inside.door().route().listener.client_data_timeout;
        if self.line.input.is_empty() {
            self.wait(Instant::now(), patience).await?;
        }
        let (mut seen, mut since) = (0, None);
        loop {
            if Self::is_astray(&self.inside, self.secured_for) {
                return Err(Next::Linger);
            }
            self.heed_headers();
            let begun = match Request::read(self.line.input.bytes(), seen) {
                Ok(Some(request)) if self.inside.door().serves(request.host) => self.begin(&request),
                Ok(Some(request)) => match self.frontend_for(request.host) {
                    Some(frontend) => {
                        self.move_to(&frontend).map_err(|failure| self.give_up(None, &failure))?;
                        self.inside.attend().await;
                        continue;
                    }
                    None => self.misdirected(&request),
                },
                Ok(None) => {
                    seen = self.line.input.bytes().len();
                    let since = *since.get_or_insert_with(Instant::now);
                    self.wait(since, patience.min(HEAD_TIME_MAX)).await?;
                    continue;
                }
                Err(refusal) => Err(Failure::Refused(refusal)),
            };
            return begun.map_err(|failure| self.give_up(None, &failure));
        }
    }

    /// Waits for something to arrive, from `since` on for as long as `patience` says.
    async fn wait(&mut self, since: Instant, patience: Duration) -> Result<(), Next> {
        let (line, alarm, door) = (&mut self.line, &mut self.alarm, self.inside.door());
        let is_idle = line.input.is_empty();
        let arrived = poll_fn(|cx| {
            if let Poll::Ready(arrived) = line.poll_fill(cx) {
                return Poll::Ready(arrived.map_err(Failure::of_client));
            }
            let until = since + patience;
            let idle_until = door.idle_until(since).filter(|_| is_idle);
            alarm
                .poll(idle_until.map_or(until, |idle_until| idle_until.min(until)), cx)
                .map(|()| Err(Failure::ClientSlow))
        });
        match arrived.await {
            Ok(0) | Err(_) if is_idle => Err(Next::Close),
            Ok(0) => Err(self.give_up(None, &Failure::ClientGone(io::ErrorKind::UnexpectedEof.into()))),
            Ok(_) => Ok(()),
            Err(failure) => Err(self.give_up(None, &failure)),
        }
    }

    /// Responds with 421. The request may be for another project, so it stays out of the access log.
    fn misdirected(&self, request: &Request<'_>) -> Result<Trial, Failure> {
        let upload = Upload::new(request, self.line.input.bytes()).map_err(Failure::of_request)?;
        let reply = LocalReply::new(LocalResponse::misdirected(), upload, request);
        Ok(Trial { told: Some(Box::new(reply)), ..Trial::new(self.inside.door().route(), request) })
    }

    /// Decides who gets a request, and sends it if a connection is at hand.
    fn begin(&self, request: &Request<'_>) -> Result<Trial, Failure> {
        let buffer = self.line.input.bytes();
        let mut upload = Upload::new(request, buffer).map_err(Failure::of_request)?;
        let route = self.inside.door().route();
        route.counters.requests.add(1);
        let client = route.listener.handling.client(self.address, request);
        self.log.begin(&route, client, Some(request));
        let (route, rewrite) = match self.way(request, client.ip(), &route) {
            Ok(way) => way,
            Err(notice) => {
                let told = Some(Box::new(LocalReply::new(notice, upload, request)));
                return Ok(Trial { told, ..Trial::new(route, request) });
            }
        };
        route.retries.earn();
        let session = route.session(self.address, request.headers());
        self.login.observe(request);
        let mut pinned = session;
        pinned.member = self.login.member().or(session.member);
        let chosen = route.choose(self.address, pinned, &[]);
        let mut trial = Trial { session, rewrite, ..Trial::new(route, request) };
        let Some(member) = chosen else { return Ok(trial) };
        self.log.member(member.target.address);
        let shared = || self.worker.at_hand(&member, self.address, trial.is_idempotent);
        if let Some(mut line) = self.login.take(&member).or_else(shared)
            && upload.begin(request, buffer, &self.forwarded, &self.head_edits(&trial), &mut line).is_ok()
        {
            trial.errand = Some(trial.given_to(member, line, upload, true));
        } else {
            trial.next = Some(member);
        }
        Ok(trial)
    }

    /// Has a request answered, by one member or another.
    async fn serve(&mut self, mut trial: Trial) -> Next {
        if let Some(told) = trial.told.take() {
            return self.tell(&trial, *told);
        }
        loop {
            let mut errand = match self.send(&mut trial).await {
                Ok(errand) => errand,
                Err(failure) => return self.give_up(Some(&trial), &failure),
            };
            let silence = trial.route.listener.member_data_timeout;
            let exchange = Exchange {
                client: &mut self.line,
                member: &mut errand.line,
                upload: &mut errand.upload,
                download: &mut errand.download,
                door: self.inside.door(),
                route: &trial.route,
                rewrite: trial.rewrite.as_deref(),
                log: &self.log,
                session: trial.session,
                answers: &errand.member,
                asked: trial.asked,
                expects_continue: &mut trial.expects_continue,
                silence: trial.lost.as_ref().map_or(silence, |lost| lost.silence),
                waits: &mut errand.waits,
            };
            let failure = match exchange.run(&mut self.alarm).await {
                Ok(Outcome::Passed) => return self.finish(&trial.route, errand).await,
                Ok(Outcome::Stranded) => {
                    self.rescue(&mut trial, errand);
                    continue;
                }
                Err(failure) => failure,
            };
            if errand.download.has_passed() {
                self.blame(&trial.route, &errand.member, &failure);
                return self.cut_off(&trial.route, &failure);
            }
            if let Err(failure) = self.try_again(&mut trial, errand, failure) {
                return self.give_up(Some(&trial), &failure);
            }
        }
    }

    /// Gives a request to a member, and to others if that one cannot be reached.
    async fn send(&mut self, trial: &mut Trial) -> Result<Errand, Failure> {
        if let Some(errand) = trial.errand.take() {
            return Ok(errand);
        }
        loop {
            let member = trial.next.take().ok_or(Failure::NoMember)?;
            self.log.member(member.target.address);
            match self.reach(trial, &member).await {
                Ok((line, upload)) => return Ok(trial.given_to(member, line, upload, false)),
                Err(failure) => {
                    self.blame(&trial.route, &member, &failure);
                    self.next_member(trial, &member, failure)?;
                }
            }
        }
    }

    /// Connects to a member and sends it the request, which is still in the buffer. If the client takes it back before, the member gets none.
    async fn reach(
        &mut self,
        trial: &Trial,
        member: &Member<Target>,
    ) -> Result<(Transport, Upload), Failure> {
        let (client, patience) = (&mut self.line, trial.route.listener.member_connect_timeout);
        let ends = Ends { client: self.address, server: self.server };
        let mut connecting = pin!(timeout(patience, self.worker.connect(member, ends)));
        let connected = poll_fn(|cx| {
            if let Poll::Ready(Err(error)) = client.poll_write(&[], cx) {
                return Poll::Ready(Err(Failure::of_client(error)));
            }
            connecting.as_mut().poll(cx).map(|connected| match connected {
                Ok(connected) => connected.map_err(Failure::of_connecting),
                Err(_elapsed) => Err(Failure::ConnectionSlow),
            })
        });
        let mut line = connected.await?;
        let buffer = self.line.input.bytes();
        // It was read before, so it is there whole.
        let request = Request::read(buffer, 0).map_err(Failure::Refused)?.ok_or(Failure::ClientSlow)?;
        let mut upload = Upload::new(&request, buffer).map_err(Failure::of_request)?;
        upload
            .begin(&request, buffer, &self.forwarded, &self.head_edits(trial), &mut line)
            .map_err(Failure::of_connecting)?;
        Ok((line, upload))
    }

    /// A member was found down while it had a request, and has said nothing. Another one gets it that is well; without one, it stays where it is.
    fn rescue(&self, trial: &mut Trial, mut errand: Errand) {
        trial.tried.push(errand.member.id);
        let other = trial.route.choose(self.address, trial.session, &trial.tried);
        match other.filter(|other| !other.is_down() && trial.route.retries.spend()) {
            Some(other) => {
                trial.route.counters.retries.add(1);
                trial.lose(errand.member.id, false);
                trial.next = Some(other);
            }
            None => {
                trial.tried.pop();
                errand.waits.stay();
                trial.errand = Some(errand);
            }
        }
    }

    /// A request has failed of which the client has heard nothing. Fails as well if it may not be sent again.
    fn try_again(&self, trial: &mut Trial, errand: Errand, failure: Failure) -> Result<(), Failure> {
        let is_unheard = !errand.download.has_begun;
        let has_timed_out = matches!(failure, Failure::MemberSlow);
        let may_have_another = trial.may_have_another(errand.member.id) && (trial.is_safe || !has_timed_out);
        let is_harmless = failure.is_undone() || may_have_another;
        let may_repeat = is_unheard && errand.upload.is_kept() && is_harmless;
        if !failure.is_undone() {
            trial.lose(errand.member.id, has_timed_out);
        }
        if errand.is_reused && is_unheard && matches!(failure, Failure::MemberGone(_)) {
            // The member has ended an idle connection just when it was used, which says nothing about the member.
            trial.next = Some(errand.member).filter(|_| may_repeat);
            return if may_repeat { Ok(()) } else { Err(failure) };
        }
        self.blame(&trial.route, &errand.member, &failure);
        if may_repeat { self.next_member(trial, &errand.member, failure) } else { Err(failure) }
    }

    /// Has the request go to another member than this one. Fails if it may not, or if there is none: then nothing is
    /// used up that others may repeat.
    fn next_member(
        &self,
        trial: &mut Trial,
        member: &Member<Target>,
        failure: Failure,
    ) -> Result<(), Failure> {
        trial.tried.push(member.id);
        if !failure.is_members() || trial.tried.len() >= TRIES_MAX {
            return Err(failure);
        }
        let other = trial.route.choose(self.address, trial.session, &trial.tried);
        trial.next = other.filter(|_member| trial.route.retries.spend());
        if trial.next.is_none() {
            return Err(failure);
        }
        trial.route.counters.retries.add(1);
        Ok(())
    }

    fn head_edits<'a>(&self, trial: &'a Trial) -> HeadEdits<'a> {
        HeadEdits {
            handling: &trial.route.listener.handling,
            rewrite: trial.rewrite.as_deref(),
            peer: self.address,
            is_tls: self.secured_for.is_some(),
            port: self.inside.door().port,
        }
    }

    fn blame(&self, route: &Route, member: &Member<Target>, failure: &Failure) {
        if failure.is_members() {
            self.worker.blame(route, member, failure);
        }
    }

    /// The answer has passed: decides what both connections are good for.
    async fn finish(&mut self, route: &Route, errand: Errand) -> Next {
        let Errand { member, line: mut other, mut upload, download, .. } = errand;
        if let Some(pool) = &route.listener.pool {
            pool.members.answered(&member);
        }
        if download.is_tunnel {
            // What has arrived and was not passed on yet goes first.
            upload.let_go(&mut self.line.input);
            pipes::run(&mut self.line, &mut other, &member, route, &mut self.alarm).await;
            return Next::Close;
        }
        let (has_arrived, has_passed) = (upload.has_arrived(), upload.has_passed());
        upload.finish(&mut self.line.input);
        if download.keeps_member && has_passed && other.is_sent() && other.input.is_empty() {
            match self.login.has_begun() && !member.target.is_http2 {
                true => self.login.keep(&member, other),
                false => self.worker.keep(&member, self.address, other),
            }
        } else if other.is_silent() {
            // Who ends a connection first has its port blocked for a minute, and there are only so many.
            other.break_off();
        }
        match (has_arrived, download.keeps_client) {
            (true, true) => Next::Request,
            // With something unread the kernel would break the connection off, and the client could lose the end of the answer.
            (true, false) if self.line.is_silent() => Next::Close,
            _ => Next::Linger,
        }
    }
}

impl Trial {
    fn new(route: Rc<Route>, request: &Request<'_>) -> Self {
        Self {
            route,
            told: None,
            rewrite: None,
            session: Session::default(),
            asked: request.asked(),
            is_head: request.method == "HEAD",
            is_idempotent: request.is_idempotent(),
            is_safe: request.is_safe(),
            expects_continue: request.expects_continue,
            errand: None,
            next: None,
            tried: Vec::new(),
            lost: None,
        }
    }

    /// The request at a member to which it was written.
    fn given_to(&self, member: Work<Target>, line: Transport, upload: Upload, is_reused: bool) -> Errand {
        // Where hardly anybody is up, members get requests that are known to be down.
        let waits = Waits::new(self.is_safe && self.may_have_another(member.id) && !member.is_down());
        Errand { member, line, upload, download: Download::default(), waits, is_reused }
    }

    /// Whether one more member may get the request if this one has had it and does not answer.
    fn may_have_another(&self, member: u128) -> bool {
        self.is_idempotent && self.lost.as_ref().is_none_or(|lost| lost.member == member)
    }

    /// A member leaves the request unanswered, maybe for as long as it may.
    fn lose(&mut self, member: u128, has_timed_out: bool) {
        let listener = &self.route.listener;
        let usual = listener.member_data_timeout;
        let silence = if has_timed_out { usual.min(listener.member_connect_timeout) } else { usual };
        let lost = self.lost.get_or_insert(Lost { member, silence });
        lost.silence = lost.silence.min(silence);
    }
}

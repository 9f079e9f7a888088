//! A router, and the session with it: connects, says which addresses the machine has, and tries again when the session is over.
//!
//! It is always the machine that connects. Nobody listens for routers here, so that there are never two connections between the same two.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream as StdStream},
    os::fd::AsFd as _,
    sync::Arc,
    time::Duration,
};

use fiberlb_bgp::{Handover, Session, SessionEnd, Speaker};
use photon_runtime::Secret;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    io::Interest,
    net::{TcpSocket, TcpStream},
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    connections::{Connections, shut},
    hops::{link_local, next_hops},
    md5,
    status::SessionStatus,
};

/// How long a router may take until there is a connection.
const CONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// Pauses after sessions that have failed in a row. The last one stays.
const PAUSES_S: [u64; 5] = [1, 2, 4, 8, 15];
/// A session that is over sooner has failed as well. Some routers accept each one and then end it, and move all clients every time.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// So a router that takes nothing from further away takes this machine's packets (RFC 5082), and one that is far away gets them.
const HOPS_MAX: u32 = 255;
const READ_BYTES: usize = 32 << 10;
/// What the operators of a router read.
const FAREWELL: &str = "FiberLB is shutting down";

/// The addresses of which routers are to know.
pub(super) type Addresses = BTreeSet<IpAddr>;

/// Who speaks with whom.
#[derive(Debug, Clone)]
pub(super) struct Pair {
    /// The machine's autonomous system.
    pub(super) own_asn: u32,
    /// `None`: its IPv4 address in the router's network.
    pub(super) own_id: Option<Ipv4Addr>,
    pub(super) hold_time_s: u16,
    pub(super) router: SocketAddr,
    pub(super) router_asn: u32,
    pub(super) password: Option<Secret>,
}

#[derive(Debug)]
pub(super) struct Neighbor {
    pair: Pair,
    lines: Connections,
    standing: SessionStatus,
    talk: Option<Talk>,
    /// Sessions in a row that have failed.
    failures: usize,
}

/// A session with its connection.
#[derive(Debug)]
struct Talk {
    stream: Arc<TcpStream>,
    session: Session,
    /// From when on the session counts.
    began: Instant,
    buffer: Box<[u8]>,
}

/// Why there is no session.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// One side has ended it, and said why.
    Ended(SessionEnd),
    /// The router has closed the connection without a word.
    Closed,
    /// There is no connection, for this reason.
    Broken(String),
}

impl Neighbor {
    pub(super) fn new(pair: Pair, lines: Connections, standing: SessionStatus) -> Self {
        Self { pair, lines, standing, talk: None, failures: 0 }
    }

    pub(super) fn address(&self) -> IpAddr {
        self.pair.router.ip()
    }

    /// Goes on with the session of the old process, in which the router was told these addresses. False: it cannot, and the session is over.
    pub(super) fn resume(&mut self, stream: StdStream, left: Handover, told: &Addresses) -> bool {
        let resumed = || {
            let speaker = self.pair.speaker(stream.local_addr()?.ip())?;
            let session = Session::resume(speaker, self.pair.router_asn, left, told.clone(), Duration::ZERO);
            let Some(session) = session else { return Ok(None) };
            Ok::<_, io::Error>(Some(Talk::new(TcpStream::from_std(stream.try_clone()?)?, session)))
        };
        self.talk = resumed().ok().flatten();
        match &self.talk {
            Some(talk) => self.lines.keep(self.pair.router.ip(), &talk.stream),
            None => shut(self.pair.router.ip(), &stream),
        }
        self.talk.is_some()
    }

    /// Has the router know the addresses. When this is dropped, the session stays as it is.
    pub(super) async fn run(&mut self, mut addresses: watch::Receiver<Addresses>) -> Infallible {
        loop {
            let failure = self.speak(&mut addresses).await;
            if self.talk.as_ref().is_some_and(|talk| talk.began.elapsed() >= STEADY_AFTER) {
                self.failures = 0;
            }
            self.hang_up();
            self.standing.fail(failure);
            let pause = PAUSES_S[self.failures.min(PAUSES_S.len() - 1)];
            self.failures += 1;
            sleep(Duration::from_secs(pause)).await;
        }
    }

    /// Until the session is over; returns why.
    async fn speak(&mut self, addresses: &mut watch::Receiver<Addresses>) -> Failure {
        let talk = match &mut self.talk {
            Some(talk) => talk,
            none => match self.pair.connect().await {
                Ok(talk) => none.insert(talk),
                Err(error) => return explain(&error),
            },
        };
        self.lines.keep(self.pair.router.ip(), &talk.stream);
        talk.session.announce(&addresses.borrow_and_update());
        loop {
            if let Err(error) = talk.step(addresses).await {
                return explain(&error);
            }
            if let Some(end) = talk.session.end() {
                return Failure::Ended(end.clone());
            }
            if talk.session.is_established() {
                self.standing.succeed(talk.session.gap());
            }
        }
    }

    /// Ends the session in order, if there is one. The router sends no more clients.
    pub(super) fn end(&mut self) {
        if let Some(talk) = &mut self.talk {
            talk.session.close(FAREWELL);
        }
        self.hang_up();
    }

    /// Leaves the session to the next process, which takes it that the router was told these addresses. `None`: there is none that anybody could
    /// go on with.
    pub(super) fn hand_over(&mut self, known: &Addresses) -> Option<(IpAddr, Handover)> {
        // The router may have ended the session of which that process knows, and this one has begun another since. If it did not end, nobody would
        // speak there, and the router would wait for the hold time.
        let is_known = self.lines.is_given(self.pair.router.ip());
        let left = self.talk.as_mut().filter(|_| is_known).and_then(|talk| {
            // They may have changed since the router was last spoken to.
            talk.session.announce(known);
            talk.write().ok()?;
            talk.session.hand_over()
        });
        match left {
            Some(left) => Some((self.address(), left)),
            None => {
                self.end();
                None
            }
        }
    }

    fn hang_up(&mut self) {
        if let Some(mut talk) = self.talk.take() {
            // Why it is over. A router that does not read will find out by itself.
            drop(talk.write());
            self.lines.end(self.pair.router.ip(), &talk.stream);
        }
    }
}

impl Pair {
    async fn connect(&self) -> io::Result<Talk> {
        let socket = Socket::new(Domain::for_address(self.router), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_nonblocking(true)?;
        match self.router {
            SocketAddr::V4(_) => socket.set_ttl_v4(HOPS_MAX)?,
            SocketAddr::V6(_) => socket.set_unicast_hops_v6(HOPS_MAX)?,
        }
        // A router that lives and reads nothing would never learn that an address is gone.
        let unread = Duration::from_secs(self.hold_time_s.into()) * 3;
        socket.set_tcp_user_timeout(Some(unread))?;
        if let Some(password) = &self.password {
            let shared = md5::share_password(socket.as_fd(), self.router.ip(), password);
            shared
                .map_err(|error| io::Error::other(format!("could not set the TCP MD5 password: {error}")))?;
        }
        let connecting = TcpSocket::from_std_stream(socket.into()).connect(self.router);
        let stream = timeout(CONNECTED_WITHIN, connecting).await??;
        let speaker = self.speaker(stream.local_addr()?.ip())?;
        Ok(Talk::new(stream, Session::new(speaker, self.router_asn, Duration::ZERO)))
    }

    /// Who the machine is to the router, if this is its end of their connection.
    fn speaker(&self, local: IpAddr) -> io::Result<Speaker> {
        let (next_hop_v4, next_hop_v6) = next_hops(local)?;
        let without = || io::Error::other("this node has no IPv4 address on that network; set bgp.router_id");
        let id = self.own_id.or(next_hop_v4).ok_or_else(without)?;
        Ok(Speaker { asn: self.own_asn, id, hold_time_s: self.hold_time_s, next_hop_v4, next_hop_v6 })
    }
}

impl Talk {
    fn new(stream: TcpStream, session: Session) -> Self {
        let session =
            session.with_link_local(stream.peer_addr().ok().and_then(|router| link_local(router.ip())));
        let buffer = vec![0; READ_BYTES].into();
        Self { stream: Arc::new(stream), session, began: Instant::now(), buffer }
    }

    /// Sends what is to be sent, waits for something to happen, and takes it.
    async fn step(&mut self, addresses: &mut watch::Receiver<Addresses>) -> io::Result<()> {
        if let Err(error) = self.write() {
            // The router may have said why.
            self.read()?;
            return if self.session.end().is_some() { Ok(()) } else { Err(error) };
        }
        let is_all_sent = self.session.output().is_empty();
        let interest = if is_all_sent { Interest::READABLE } else { Interest::READABLE | Interest::WRITABLE };
        let due = self.began + self.session.due();
        tokio::select! {
            ready = self.stream.ready(interest) => {
                ready?;
            }
            // Without anybody who tells of more, the process is ending.
            Ok(()) = addresses.changed() => self.session.announce(&addresses.borrow_and_update()),
            () = sleep_until(due) => {}
        }
        // Also after a pause of the process: what has arrived meanwhile shows that the router lives.
        self.read()?;
        self.session.tick(self.began.elapsed());
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        match self.stream.try_read(&mut self.buffer) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                self.session.receive(&self.buffer[..bytes], self.began.elapsed());
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.session.output().is_empty() {
            match self.stream.try_write(self.session.output()) {
                Ok(bytes) => self.session.sent(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// What a connection that failed means, and what to look at.
fn explain(error: &io::Error) -> Failure {
    use io::ErrorKind as Kind;
    Failure::Broken(match error.kind() {
        Kind::UnexpectedEof | Kind::ConnectionReset | Kind::BrokenPipe => return Failure::Closed,
        Kind::ConnectionRefused => "connection refused; is BGP enabled on the router?".to_owned(),
        Kind::TimedOut => "connection timed out; check the address and the password".to_owned(),
        Kind::HostUnreachable | Kind::NetworkUnreachable => format!("the peer is unreachable ({error})"),
        _ => error.to_string(),
    })
}

#[cfg(test)]
mod tests;

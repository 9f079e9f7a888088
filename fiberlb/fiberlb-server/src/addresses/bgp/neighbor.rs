//! The session with one router: connects, advertises the node's addresses, and reconnects when the session
//! ends.
//!
//! The node always initiates the connection and never listens, so there are no connection collisions.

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
    connections::{Connections, shut_down},
    hops::{link_local, next_hops},
    md5,
    status::SessionStatus,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The reconnect delays after consecutive failures. The last one repeats.
const BACKOFF_S: [u64; 5] = [1, 2, 4, 8, 15];
/// A session that ends sooner than this counts as a failure. Some routers accept each session and then close
/// it, rerouting all clients every time.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// The TTL of outgoing packets. It satisfies routers that enforce GTSM (RFC 5082), and reaches multihop
/// peers.
const HOPS_MAX: u32 = 255;
const READ_BYTES: usize = 32 << 10;
/// The shutdown communication for the router's operators.
const SHUTDOWN_MESSAGE: &str = "FiberLB is shutting down";

/// The addresses to advertise.
pub(super) type Addresses = BTreeSet<IpAddr>;

/// The settings for both ends of a session.
#[derive(Debug, Clone)]
pub(super) struct Peering {
    /// The node's AS number.
    pub(super) own_asn: u32,
    /// The BGP identifier. Defaults to the node's IPv4 address on the router's network.
    pub(super) own_id: Option<Ipv4Addr>,
    pub(super) hold_time_s: u16,
    pub(super) router: SocketAddr,
    pub(super) router_asn: u32,
    pub(super) password: Option<Secret>,
}

#[derive(Debug)]
pub(super) struct Neighbor {
    peering: Peering,
    connections: Connections,
    status: SessionStatus,
    active: Option<ActiveSession>,
    /// The number of consecutive failed sessions.
    failures: usize,
}

/// A session with its connection.
#[derive(Debug)]
struct ActiveSession {
    stream: Arc<TcpStream>,
    session: Session,
    /// The epoch for the session's times.
    started_at: Instant,
    buffer: Box<[u8]>,
}

/// The reason why a session is down.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// One side ended the session with a NOTIFICATION.
    Ended(SessionEnd),
    /// The router closed the connection without a NOTIFICATION.
    Closed,
    /// The connection failed for this reason.
    Broken(String),
}

impl Neighbor {
    pub(super) fn new(peering: Peering, connections: Connections, status: SessionStatus) -> Self {
        Self { peering, connections, status, active: None, failures: 0 }
    }

    pub(super) fn address(&self) -> IpAddr {
        self.peering.router.ip()
    }

    /// Resumes the old process's session, which has announced `advertised`. If that is not possible, shuts
    /// the connection down and returns false.
    pub(super) fn resume(&mut self, stream: StdStream, handover: Handover, advertised: &Addresses) -> bool {
        let try_resume = || {
            let speaker = self.peering.speaker(stream.local_addr()?.ip())?;
            let session = Session::resume(
                speaker,
                self.peering.router_asn,
                handover,
                advertised.clone(),
                Duration::ZERO,
            );
            let Some(session) = session else { return Ok(None) };
            Ok::<_, io::Error>(Some(ActiveSession::new(TcpStream::from_std(stream.try_clone()?)?, session)))
        };
        self.active = try_resume().ok().flatten();
        match &self.active {
            Some(active) => self.connections.register(self.peering.router.ip(), &active.stream),
            None => shut_down(self.peering.router.ip(), &stream),
        }
        self.active.is_some()
    }

    /// Keeps the router up to date with `addresses`. Dropping the future leaves the session intact.
    pub(super) async fn run(&mut self, mut addresses: watch::Receiver<Addresses>) -> Infallible {
        loop {
            let failure = self.run_session(&mut addresses).await;
            if self.active.as_ref().is_some_and(|active| active.started_at.elapsed() >= STEADY_AFTER) {
                self.failures = 0;
            }
            self.disconnect();
            self.status.fail(failure);
            let backoff_s = BACKOFF_S[self.failures.min(BACKOFF_S.len() - 1)];
            self.failures += 1;
            sleep(Duration::from_secs(backoff_s)).await;
        }
    }

    /// Runs one session, connecting first if necessary. Returns the reason why it ended.
    async fn run_session(&mut self, addresses: &mut watch::Receiver<Addresses>) -> Failure {
        let active = match &mut self.active {
            Some(active) => active,
            none => match self.peering.connect().await {
                Ok(active) => none.insert(active),
                Err(error) => return explain(&error),
            },
        };
        self.connections.register(self.peering.router.ip(), &active.stream);
        active.session.announce(&addresses.borrow_and_update());
        loop {
            if let Err(error) = active.step(addresses).await {
                return explain(&error);
            }
            if let Some(end) = active.session.end() {
                return Failure::Ended(end.clone());
            }
            if active.session.is_established() {
                self.status.succeed(active.session.missing_capability());
            }
        }
    }

    /// Closes the session gracefully, if there is one. The router then stops sending traffic.
    pub(super) fn end(&mut self) {
        if let Some(active) = &mut self.active {
            active.session.close(SHUTDOWN_MESSAGE);
        }
        self.disconnect();
    }

    /// Returns the state for the successor process, which assumes that `advertised` has been announced. If
    /// the session cannot be resumed, closes it and returns `None`.
    pub(super) fn hand_over(&mut self, advertised: &Addresses) -> Option<(IpAddr, Handover)> {
        // This process may have reconnected since the successor received the sockets. The new session must
        // then be closed: no process would serve it, and the router would wait for its hold timer.
        let is_handed_over = self.connections.is_handed_over(self.peering.router.ip());
        let handover = self.active.as_mut().filter(|_| is_handed_over).and_then(|active| {
            // The addresses may have changed since the last UPDATE.
            active.session.announce(advertised);
            active.write().ok()?;
            active.session.hand_over()
        });
        match handover {
            Some(handover) => Some((self.address(), handover)),
            None => {
                self.end();
                None
            }
        }
    }

    fn disconnect(&mut self) {
        if let Some(mut active) = self.active.take() {
            // Try to send the pending NOTIFICATION. A router that is not reading will notice the close
            // anyway.
            drop(active.write());
            self.connections.end(self.peering.router.ip(), &active.stream);
        }
    }
}

impl Peering {
    async fn connect(&self) -> io::Result<ActiveSession> {
        let socket = Socket::new(Domain::for_address(self.router), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_nonblocking(true)?;
        match self.router {
            SocketAddr::V4(_) => socket.set_ttl_v4(HOPS_MAX)?,
            SocketAddr::V6(_) => socket.set_unicast_hops_v6(HOPS_MAX)?,
        }
        // Without this timeout, a router that is alive but not reading would never see a withdrawal.
        let user_timeout = Duration::from_secs(self.hold_time_s.into()) * 3;
        socket.set_tcp_user_timeout(Some(user_timeout))?;
        if let Some(password) = &self.password {
            let result = md5::set_password(socket.as_fd(), self.router.ip(), password);
            result
                .map_err(|error| io::Error::other(format!("could not set the TCP MD5 password: {error}")))?;
        }
        let connecting = TcpSocket::from_std_stream(socket.into()).connect(self.router);
        let stream = timeout(CONNECT_TIMEOUT, connecting).await??;
        let speaker = self.speaker(stream.local_addr()?.ip())?;
        Ok(ActiveSession::new(stream, Session::new(speaker, self.router_asn, Duration::ZERO)))
    }

    /// The speaker configuration for a connection with the local address `local`.
    fn speaker(&self, local: IpAddr) -> io::Result<Speaker> {
        let (next_hop_v4, next_hop_v6) = next_hops(local)?;
        let no_router_id =
            || io::Error::other("this node has no IPv4 address on that network; set bgp.router_id");
        let id = self.own_id.or(next_hop_v4).ok_or_else(no_router_id)?;
        Ok(Speaker { asn: self.own_asn, id, hold_time_s: self.hold_time_s, next_hop_v4, next_hop_v6 })
    }
}

impl ActiveSession {
    fn new(stream: TcpStream, session: Session) -> Self {
        let session =
            session.with_link_local(stream.peer_addr().ok().and_then(|router| link_local(router.ip())));
        let buffer = vec![0; READ_BYTES].into();
        Self { stream: Arc::new(stream), session, started_at: Instant::now(), buffer }
    }

    /// Sends pending output, then waits for and handles the next event.
    async fn step(&mut self, addresses: &mut watch::Receiver<Addresses>) -> io::Result<()> {
        if let Err(error) = self.write() {
            // The router may have sent a NOTIFICATION before closing.
            self.read()?;
            return if self.session.end().is_some() { Ok(()) } else { Err(error) };
        }
        let is_all_sent = self.session.output().is_empty();
        let interest = if is_all_sent { Interest::READABLE } else { Interest::READABLE | Interest::WRITABLE };
        let deadline = self.started_at + self.session.due();
        tokio::select! {
            ready = self.stream.ready(interest) => {
                ready?;
            }
            // A closed channel is ignored: the process is shutting down.
            Ok(()) = addresses.changed() => self.session.announce(&addresses.borrow_and_update()),
            () = sleep_until(deadline) => {}
        }
        // Read before running the timers. If the process was paused, queued input shows that the router is
        // alive.
        self.read()?;
        self.session.tick(self.started_at.elapsed());
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        match self.stream.try_read(&mut self.buffer) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                self.session.receive(&self.buffer[..bytes], self.started_at.elapsed());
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

/// Converts an I/O error into a failure with a troubleshooting hint.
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

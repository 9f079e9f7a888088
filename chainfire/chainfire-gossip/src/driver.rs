//! Runs the gossip core in one task, with a UDP socket and a TCP listener on the same port.
//!
//! All queues are bounded. A datagram is dropped if sending it would block, since the protocol tolerates
//! loss.

mod handle;
mod stream;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

pub use self::handle::{Handle, KeyError, Members, Stopped};
use self::{
    handle::{Command, KeyChange},
    stream::{Delivery, dial, serve_stream},
};
use crate::{
    config::ConfigError,
    event::Event,
    frame::PACKET_BYTES_MAX,
    gossip::{Gossip, Start},
    identity::Identity,
    keyring::{KeyId, KeyringError},
    metrics::Metrics,
    outbox::{Outbox, Packet, Path},
};

/// Maximum number of datagrams read before checking timers again.
const BURST: usize = 64;
/// Maximum number of TCP streams in each direction, inbound and outbound.
const STREAMS_MAX: usize = 64;
/// Capacity of the queue of packets received over TCP.
const DELIVERIES_MAX: usize = 64;
/// Capacity of the command queue.
const COMMANDS_MAX: usize = 16;
/// Capacity of the event queue.
const EVENTS_MAX: usize = 1024;
/// Number of gossip periods for which a leaving node keeps announcing its departure.
const LEAVE_PERIODS: u32 = 5;
/// Attempts to bind an ephemeral port, which may be free for TCP but taken for UDP.
const BIND_ATTEMPTS: usize = 16;

/// A node's sockets. They are bound before the node's identity is known.
#[derive(Debug)]
pub struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Sockets {
    /// Binds UDP and TCP to the same port. Port 0 picks one that is free for both.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind(listen: SocketAddr) -> io::Result<Self> {
        let mut result = Self::bind_both(listen).await;
        for _ in 1..BIND_ATTEMPTS {
            if result.is_ok() || listen.port() != 0 {
                break;
            }
            result = Self::bind_both(listen).await;
        }
        result
    }

    async fn bind_both(listen: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(listen).await?;
        let udp = UdpSocket::bind(tcp.local_addr()?).await?;
        Ok(Self { udp, tcp })
    }

    /// Returns the local address.
    pub fn addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }
}

/// A gossip node on real sockets. Start it with [`run`](Node::run).
#[derive(Debug)]
pub struct Node {
    core: Gossip,
    sockets: Sockets,
    started_at: Instant,
    out: Outbox,
    commands: mpsc::Receiver<Command>,
    deliveries: mpsc::Receiver<Delivery>,
    /// Cloned into each TCP stream task.
    delivery_tx: mpsc::Sender<Delivery>,
    accepted: JoinSet<()>,
    dialed: JoinSet<()>,
    /// Set after an accept error, to pause accepting until the next timer fires.
    accept_failed: bool,
    events: mpsc::Sender<Event>,
    members: watch::Sender<Members>,
    identity: watch::Sender<Identity>,
    gossip_period: Duration,
    metrics: Metrics,
}

impl Node {
    /// Creates a node on `sockets`. Also returns its control handle and a receiver of membership events.
    ///
    /// Events are dropped if the receiver lags by more than 1,024. [`Handle::members`] is always current.
    ///
    /// # Errors
    /// If the timings are invalid or the identity's address cannot be advertised.
    pub fn new(
        sockets: Sockets,
        start: Start,
        metrics: Metrics,
    ) -> Result<(Self, Handle, mpsc::Receiver<Event>), ConfigError> {
        let gossip_period = start.config.gossip_period;
        let core = Gossip::new(start, metrics.clone())?;
        let (command_tx, commands) = mpsc::channel(COMMANDS_MAX);
        let (delivery_tx, deliveries) = mpsc::channel(DELIVERIES_MAX);
        let (events, event_rx) = mpsc::channel(EVENTS_MAX);
        let (members, members_rx) = watch::channel(Members::default());
        let (identity, identity_rx) = watch::channel(*core.identity());
        let node = Self {
            core,
            sockets,
            started_at: Instant::now(),
            out: Outbox::default(),
            commands,
            deliveries,
            delivery_tx,
            accepted: JoinSet::new(),
            dialed: JoinSet::new(),
            accept_failed: false,
            events,
            members,
            identity,
            gossip_period,
            metrics,
        };
        Ok((node, Handle::new(command_tx, members_rx, identity_rx), event_rx))
    }

    /// Runs until `stopping` is cancelled, then leaves the cluster gracefully.
    ///
    /// # Errors
    /// If the UDP socket fails.
    pub async fn run(mut self, stopping: CancellationToken) -> io::Result<()> {
        self.core.begin(self.now(), &mut self.out);
        self.flush();
        while !stopping.is_cancelled() {
            tokio::select! {
                () = stopping.cancelled() => break,
                result = self.handle_next() => result?,
            }
        }
        self.leave().await
    }

    async fn leave(&mut self) -> io::Result<()> {
        let now = self.now();
        self.core.leave(now, &mut self.out);
        self.flush();
        let deadline = Instant::now() + self.gossip_period * LEAVE_PERIODS;
        while Instant::now() < deadline {
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => break,
                result = self.handle_next() => result?,
            }
        }
        Ok(())
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Waits for one packet, command or timer and handles it. Cancel-safe.
    async fn handle_next(&mut self) -> io::Result<()> {
        let wake_at = self.core.wake_at().map_or_else(Instant::now, |at| self.started_at + at);
        let may_accept = self.accepted.len() < STREAMS_MAX && !self.accept_failed;
        tokio::select! {
            readable = self.sockets.udp.readable() => {
                readable?;
                self.read_datagrams()?;
            }
            Some(delivery) = self.deliveries.recv() => self.handle_delivery(delivery),
            Some(command) = self.commands.recv() => self.handle_command(command),
            accepted = self.sockets.tcp.accept(), if may_accept => self.accept(accepted),
            Some(_ended) = self.accepted.join_next() => {}
            Some(_ended) = self.dialed.join_next() => {}
            () = tokio::time::sleep_until(wake_at) => {
                // Read queued datagrams first, so that an ack that has already arrived is not treated as
                // late.
                self.read_datagrams()?;
                self.accept_failed = false;
                self.core.wake(self.now(), &mut self.out);
            }
        }
        self.flush();
        Ok(())
    }

    fn read_datagrams(&mut self) -> io::Result<()> {
        let mut packet = [0; PACKET_BYTES_MAX + 1];
        for _ in 0..BURST {
            match self.sockets.udp.try_recv_from(&mut packet) {
                Ok((length, _)) => {
                    let packet = packet.get(..length).unwrap_or_default();
                    self.core.receive(self.now(), packet, Path::Datagram, &mut self.out);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn handle_delivery(&mut self, delivery: Delivery) {
        self.core.receive(self.now(), &delivery.packet, Path::Stream, &mut self.out);
        // If the stream has timed out, the replies are dropped like lost datagrams.
        let _timed_out = delivery.replies.send(std::mem::take(&mut self.out.replies));
    }

    fn accept(&mut self, accepted: io::Result<(TcpStream, SocketAddr)>) {
        match accepted {
            Ok((stream, _)) => {
                self.accepted.spawn(serve_stream(stream, None, self.delivery_tx.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "a gossip stream cannot be accepted");
                self.metrics.dropped.inc();
                self.accept_failed = true;
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::SetMetadata(metadata, reply_tx) => {
                self.core.set_metadata(metadata);
                reply(reply_tx, ());
            }
            Command::SetSeeds(seeds, reply_tx) => {
                self.core.set_seeds(self.now(), seeds, &mut self.out);
                reply(reply_tx, ());
            }
            Command::ChangeKeys(change, reply_tx) => {
                let result = self.change_keys(change);
                reply(reply_tx, result);
            }
        }
    }

    fn change_keys(&mut self, change: KeyChange) -> Result<Vec<KeyId>, KeyringError> {
        let keyring = self.core.keyring();
        match change {
            KeyChange::List => {}
            KeyChange::Add(key) => keyring.add(key)?,
            KeyChange::Use(id) => keyring.use_key(id)?,
            KeyChange::Remove(id) => keyring.remove(id)?,
        }
        Ok(keyring.ids())
    }

    /// Sends the packets and publishes the events in the outbox.
    fn flush(&mut self) {
        for packet in std::mem::take(&mut self.out.packets) {
            self.send(&packet);
        }
        for packet in std::mem::take(&mut self.out.dials) {
            self.dial(packet);
        }
        let events = std::mem::take(&mut self.out.events);
        if !events.is_empty() {
            self.members.send_replace(Arc::new(self.core.members().cloned().collect()));
        }
        events.into_iter().for_each(|event| self.emit_event(event));
        self.identity.send_if_modified(|published| {
            let current = *self.core.identity();
            std::mem::replace(published, current) != current
        });
    }

    fn send(&self, packet: &Packet) {
        if let Err(error) = self.sockets.udp.try_send_to(&packet.bytes, packet.to) {
            self.metrics.dropped.inc();
            tracing::debug!(to = %packet.to, %error, "a gossip packet was not sent");
        }
    }

    fn dial(&mut self, packet: Packet) {
        if self.dialed.len() < STREAMS_MAX {
            self.dialed.spawn(dial(packet, self.delivery_tx.clone()));
        } else {
            self.metrics.dropped.inc();
        }
    }

    fn emit_event(&self, event: Event) {
        if let Err(mpsc::error::TrySendError::Full(event)) = self.events.try_send(event) {
            self.metrics.dropped.inc();
            tracing::warn!(?event, "gossip events are not consumed fast enough");
        }
    }
}

/// Ignores a closed channel: the caller may have stopped waiting.
fn reply<T>(reply_tx: oneshot::Sender<T>, value: T) {
    let _gone = reply_tx.send(value);
}

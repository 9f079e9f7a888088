//! Serves DNS over TCP (RFC 7766): pipelined queries, answered in order, on a bounded number of connections.
//!
//! A connection is closed if it is idle, a message arrives too slowly, the client does not read its replies,
//! or it sends something other than a query. The idle timeout is shortened when three quarters of the
//! connection slots are in use. Each connection needs memory for at most one query and two replies of maximum
//! size, and touches only the part that it uses.

mod clients;

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use bytes::{Buf as _, BytesMut};
use flashdns_core::{Outcome, Transport};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use self::clients::Clients;
use crate::{
    counters::{Counters, Tally},
    primary::Primary,
};

/// Length prefix of a message (RFC 1035 §4.2.2).
const PREFIX_BYTES: usize = 2;

/// Largest message with its prefix.
const FRAME_BYTES_MAX: usize = PREFIX_BYTES + 65_535;

/// Buffer space reserved for each read.
const READ_BYTES: usize = 4096;

/// The idle timeout when few connection slots are free.
const BUSY_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A server's connection limits and timeouts.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// Maximum number of concurrent connections. Further ones wait in the kernel's backlog.
    pub(crate) connections_max: usize,
    /// Maximum number of connections per client. Further ones are closed immediately.
    pub(crate) per_client_max: usize,
    /// Timeout for waiting for a query, and for writing replies.
    pub(crate) idle_timeout: Duration,
    /// How long a message may take from its first byte to its last.
    pub(crate) message_timeout: Duration,
}

/// The state shared by all listeners and connections.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    primary: Primary,
    clients: Clients,
    pub(crate) limits: Limits,
    pub(crate) slots: Arc<Semaphore>,
    pub(crate) counters: Arc<Counters>,
}

impl Server {
    /// A server whose listeners share `limits`.
    pub(crate) fn new(primary: Primary, limits: Limits, counters: Arc<Counters>) -> Server {
        let slots = Arc::new(Semaphore::new(limits.connections_max));
        Server { primary, clients: Clients::default(), limits, slots, counters }
    }

    /// Accepts connections until `shutdown`, then waits for them to finish their current message.
    pub(crate) async fn run(self, listener: TcpListener, shutdown: CancellationToken) {
        let mut connections = JoinSet::new();
        while let Some(accepted) = shutdown.run_until_cancelled(self.accept(&listener)).await {
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok((stream, slot)) => {
                    connections.spawn(self.clone().serve_connection(stream, slot, shutdown.clone()));
                }
                Err(error) => {
                    // Accept errors are transient: descriptors ran out, or a connection was reset in the
                    // backlog.
                    tracing::warn!(%error, "TCP accept failed");
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
        while connections.join_next().await.is_some() {}
    }

    /// Accepts a connection and then waits for a slot. Acquiring the slot first would let idle listeners hold
    /// all slots. At most one accepted connection per listener waits here.
    async fn accept(&self, listener: &TcpListener) -> io::Result<(TcpStream, OwnedSemaphorePermit)> {
        let (stream, _) = listener.accept().await?;
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(io::Error::other)?;
        Ok((stream, slot))
    }

    async fn serve_connection(
        self,
        stream: TcpStream,
        slot: OwnedSemaphorePermit,
        shutdown: CancellationToken,
    ) {
        let Ok(client) = stream.peer_addr().map(|address| address.ip()) else { return };
        let limit =
            if self.primary.responder.is_exempt(client) { usize::MAX } else { self.limits.per_client_max };
        let Some(_client_guard) = self.clients.admit(client, limit) else { return };
        // Replies are written whole, so Nagle's algorithm would only add latency.
        let result = match stream.set_nodelay(true) {
            Ok(()) => Connection::new(stream, client, &self).run(&shutdown).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "TCP connection ended early");
        }
        drop(slot);
    }

    fn idle_timeout(&self) -> Duration {
        let is_busy = self.slots.available_permits() <= self.limits.connections_max / 4;
        if is_busy { self.limits.idle_timeout.min(BUSY_IDLE_TIMEOUT) } else { self.limits.idle_timeout }
    }
}

/// One connection's buffers.
struct Connection<'a> {
    stream: TcpStream,
    client: IpAddr,
    server: &'a Server,
    input: BytesMut,
    output: Box<[u8]>,
    used: usize,
}

/// Whether to keep reading from a connection.
#[derive(PartialEq, Eq)]
enum Next {
    Read,
    Close,
}

impl<'a> Connection<'a> {
    fn new(stream: TcpStream, client: IpAddr, server: &'a Server) -> Connection<'a> {
        let output = vec![0; 2 * FRAME_BYTES_MAX].into_boxed_slice();
        Connection { stream, client, server, input: BytesMut::new(), output, used: 0 }
    }

    async fn run(mut self, shutdown: &CancellationToken) -> io::Result<()> {
        loop {
            let Some(has_message) = shutdown.run_until_cancelled(self.read_message()).await else {
                return Ok(());
            };
            if !has_message? || self.answer_all().await? == Next::Close {
                return Ok(());
            }
        }
    }

    /// Reads until a complete message is buffered. Returns false on EOF or timeout.
    async fn read_message(&mut self) -> io::Result<bool> {
        let mut deadline = Instant::now()
            + if self.input.is_empty() { self.server.idle_timeout() } else { self.message_timeout() };
        while complete_message_length(&self.input).is_none() {
            let starts_message = self.input.is_empty();
            self.input.reserve(READ_BYTES);
            match timeout_at(deadline, self.stream.read_buf(&mut self.input)).await {
                Ok(Ok(0)) | Err(_) => return Ok(false),
                Ok(Ok(_)) if starts_message => deadline = Instant::now() + self.message_timeout(),
                Ok(Ok(_)) => (),
                Ok(Err(error)) => return Err(error),
            }
        }
        Ok(true)
    }

    fn message_timeout(&self) -> Duration {
        self.server.limits.message_timeout
    }

    /// Answers all complete messages in the input buffer.
    async fn answer_all(&mut self) -> io::Result<Next> {
        let mut next = Next::Read;
        while next == Next::Read
            && let Some(length) = complete_message_length(&self.input)
        {
            next = self.answer_one(length).await?;
            if self.output.len() - self.used < FRAME_BYTES_MAX {
                self.flush().await?;
            }
        }
        self.flush().await?;
        Ok(next)
    }

    /// Answers one message. A message that is not a query closes the connection, since its sender is not a
    /// resolver.
    async fn answer_one(&mut self, length: usize) -> io::Result<Next> {
        let mut tally = Tally::default();
        let query = &self.input[PREFIX_BYTES..PREFIX_BYTES + length];
        let reply = &mut self.output[self.used + PREFIX_BYTES..self.used + FRAME_BYTES_MAX];
        let outcome = self.server.primary.responder.answer(query, self.client, Transport::Tcp, reply);
        if outcome == Outcome::Deferred {
            let responses = self.server.primary.respond(query, self.client, Transport::Tcp).await;
            for response in responses {
                tally.record_reply(&response);
                self.push_frame(response.len())?.copy_from_slice(&response);
                self.flush().await?;
            }
        } else if let Some(bytes) = tally.record_outcome(outcome, reply) {
            self.push_frame(bytes)?;
        }
        self.input.advance(PREFIX_BYTES + length);
        tally.record_received(1, usize::from(outcome == Outcome::Ignored), 0);
        self.server.counters.add(&tally);
        Ok(if outcome == Outcome::Ignored { Next::Close } else { Next::Read })
    }

    /// Writes a length prefix to the output, and returns the message that follows it.
    fn push_frame(&mut self, bytes: usize) -> io::Result<&mut [u8]> {
        let length = u16::try_from(bytes).map_err(io::Error::other)?;
        let (prefix, message) = self.output[self.used..].split_at_mut(PREFIX_BYTES);
        prefix.copy_from_slice(&length.to_be_bytes());
        self.used += PREFIX_BYTES + bytes;
        Ok(&mut message[..bytes])
    }

    async fn flush(&mut self) -> io::Result<()> {
        let result =
            timeout(self.server.limits.idle_timeout, self.stream.write_all(&self.output[..self.used])).await;
        self.used = 0;
        result.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

/// Returns the length of the first message, if it is completely buffered.
fn complete_message_length(input: &[u8]) -> Option<usize> {
    let (&prefix, rest) = input.split_first_chunk::<PREFIX_BYTES>()?;
    let length = usize::from(u16::from_be_bytes(prefix));
    (rest.len() >= length).then_some(length)
}

//! The pool of multiplexed HTTP/2 connections to members.
//!
//! A member may send GOAWAY at any time. Streams that it has accepted continue, and new requests use another
//! connection. TCP keepalive detects dead hosts. PING is not used, because gRPC servers treat it as abuse.

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use fiberlb_balance::Member;
use h2::{
    Reason,
    client::{Connection, SendRequest},
};
use photon_runtime::errors::chain;
use socket2::{SockRef, TcpKeepalive};
use tokio::{sync::Mutex, task::spawn_local};

use super::{Budget, Http2Transport, STREAMS_MAX, client_builder, to_io_error, upstream::MemberStream};
use crate::{
    plan::Target,
    proxy::{
        buffer::BufferPool,
        connect::{dial, establish_transport, exclusive_client},
    },
    proxy_protocol::AddressPair,
};

/// The number of sweeps, one per second, that an idle connection survives.
const IDLE_SWEEPS_MAX: u32 = 60;
/// The limit for connections reserved for one client. It is lower because there can be one per client.
const EXCLUSIVE_IDLE_SWEEPS_MAX: u32 = 4;
/// The idle time before the first TCP keepalive probe.
const KEEPALIVE_TIME: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 5;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

type Key = (u128, Option<SocketAddr>);

/// One worker's HTTP/2 connections to members.
#[derive(Debug, Default)]
pub(in crate::proxy) struct Http2Pool {
    /// Keyed by member ID and by the client that the connections are reserved for, if any.
    by_member: RefCell<HashMap<Key, MemberConnections>>,
}

#[derive(Debug, Default)]
struct MemberConnections {
    connections: Vec<PooledConnection>,
    /// Held while connecting, so that concurrent requests share the new connection.
    connecting: Rc<Mutex<()>>,
}

#[derive(Debug)]
struct PooledConnection {
    sender: SendRequest<Bytes>,
    target: Target,
    /// Each open stream holds a clone.
    stream_token: Rc<()>,
    idle_sweeps: u32,
}

impl PooledConnection {
    /// Whether the connection accepts new streams.
    fn is_open(&mut self) -> bool {
        let ready = self.sender.poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    fn stream_count(&self) -> usize {
        Rc::strong_count(&self.stream_token) - 1
    }

    fn open_stream(&mut self) -> MemberStream {
        self.idle_sweeps = 0;
        MemberStream::new(self.sender.clone(), self.target.tls.is_some(), Rc::clone(&self.stream_token))
    }
}

impl Http2Pool {
    /// Opens a stream on an existing connection with spare capacity.
    pub(in crate::proxy) fn open_stream(
        &self,
        member: &Member<Target>,
        exclusive_client: Option<SocketAddr>,
    ) -> Option<MemberStream> {
        let mut by_member = self.by_member.borrow_mut();
        let connections = &mut by_member.get_mut(&(member.id, exclusive_client))?.connections;
        connections.retain_mut(PooledConnection::is_open);
        let has_capacity = |pooled: &&mut PooledConnection| {
            let streams_max = pooled.sender.current_max_send_streams().min(STREAMS_MAX as usize);
            pooled.target == member.target && pooled.stream_count() < streams_max
        };
        connections.iter_mut().find(has_capacity).map(PooledConnection::open_stream)
    }

    /// Opens a stream on a new connection, or on one that a concurrent request has just established.
    pub(in crate::proxy) async fn connect(
        &self,
        member: &Member<Target>,
        addresses: AddressPair,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<MemberStream> {
        let key = (member.id, exclusive_client(&member.target, addresses.client));
        let connecting = Rc::clone(&self.by_member.borrow_mut().entry(key).or_default().connecting);
        let _guard = connecting.lock().await;
        if let Some(member_stream) = self.open_stream(member, key.1) {
            return Ok(member_stream);
        }
        let stream = dial(&member.target, addresses).await?;
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_TIME)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_PROBES);
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&keepalive)?;
        socket.set_tcp_user_timeout(Some(KEEPALIVE_TIME + KEEPALIVE_INTERVAL * KEEPALIVE_PROBES))?;

        let budget = Rc::new(Budget::for_member());
        let transport = establish_transport(stream, &member.target, buffers).await?;
        let wire = Http2Transport::for_member(transport, &budget);
        let (sender, connection) = client_builder().handshake(wire).await.map_err(to_io_error)?;
        drop(spawn_local(drive(connection, budget)));
        let mut pooled = PooledConnection {
            sender,
            target: member.target.clone(),
            stream_token: Rc::default(),
            idle_sweeps: 0,
        };
        let member_stream = pooled.open_stream();
        self.by_member.borrow_mut().entry(key).or_default().connections.push(pooled);
        Ok(member_stream)
    }

    /// Drops expired and closed connections. Call once per second.
    pub(in crate::proxy) fn sweep(&self) {
        self.retain(|pooled| {
            let is_exclusive = pooled.target.proxy.is_some();
            let idle_sweeps_max = if is_exclusive { EXCLUSIVE_IDLE_SWEEPS_MAX } else { IDLE_SWEEPS_MAX };
            pooled.idle_sweeps = if pooled.stream_count() > 0 { 0 } else { pooled.idle_sweeps + 1 };
            pooled.idle_sweeps <= idle_sweeps_max && pooled.is_open()
        });
    }

    pub(in crate::proxy) fn is_empty(&self) -> bool {
        self.by_member.borrow().is_empty()
    }

    /// Closes all idle connections, to free file descriptors.
    pub(in crate::proxy) fn clear(&self) {
        self.retain(|pooled| pooled.stream_count() > 0);
    }

    /// Removes the connections that fail the predicate. Their open streams run to completion.
    fn retain(&self, mut should_retain: impl FnMut(&mut PooledConnection) -> bool) {
        self.by_member.borrow_mut().retain(|_, entry| {
            entry.connections.retain_mut(&mut should_retain);
            !entry.connections.is_empty() || Rc::strong_count(&entry.connecting) > 1
        });
    }
}

/// Drives a connection until it closes or exhausts its frame budget.
async fn drive(connection: Connection<Http2Transport>, budget: Rc<Budget>) {
    let mut connection = pin!(connection);
    let result = poll_fn(|cx| match connection.as_mut().poll(cx) {
        Poll::Pending if budget.is_exhausted() => Poll::Ready(Err(Reason::ENHANCE_YOUR_CALM.into())),
        result => result,
    });
    if let Err(error) = result.await {
        tracing::debug!(error = %chain(&error), "HTTP/2 connection to a member failed");
    }
}

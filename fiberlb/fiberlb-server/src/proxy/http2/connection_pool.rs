//! The pool of multiplexed HTTP/2 connections to members.
//!
//! A member may end one at any time, and says up to which request it has worked (GOAWAY). Those that it has answered go on, and new ones get
//! another connection. A machine that has gone without a word is noticed by the kernel, which asks it from time to time. We do not ask by
//! PING, because servers of gRPC take that for an attack.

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

use super::{Budget, STREAMS_MAX, Wire, broken, for_members, upstream::Sent};
use crate::{
    plan::Target,
    proxy::{
        buffer::BufferPool,
        connect::{dial, meet, sole_user},
    },
    proxy_protocol::Ends,
};

/// Sweeps that a connection outlives without a request. There is one each second.
const IDLE_SWEEPS_MAX: u32 = 60;
/// The same for one that only one client may use: there may be as many of them as clients.
const SOLE_IDLE_SWEEPS_MAX: u32 = 4;
/// After such a silence the kernel asks whether the other machine is there, and then each second.
const SILENCE: Duration = Duration::from_secs(10);
const QUESTIONS: u32 = 5;
const SECOND: Duration = Duration::from_secs(1);

type Key = (u128, Option<SocketAddr>);

/// The connections of one worker.
#[derive(Debug, Default)]
pub(in crate::proxy) struct Trunks {
    /// By the members' ids and the only client that may use them, if there is one.
    by_member: RefCell<HashMap<Key, Seats>>,
}

#[derive(Debug, Default)]
struct Seats {
    trunks: Vec<Trunk>,
    /// Whoever makes a connection has this, so that others can join it instead of making their own.
    connecting: Rc<Mutex<()>>,
}

#[derive(Debug)]
struct Trunk {
    requests: SendRequest<Bytes>,
    member: Target,
    /// Each request has one more of it.
    place: Rc<()>,
    idle_sweeps: u32,
}

impl Trunk {
    /// Whether the member takes new requests there.
    fn is_open(&mut self) -> bool {
        let ready = self.requests.poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    /// Requests under way.
    fn load(&self) -> usize {
        Rc::strong_count(&self.place) - 1
    }

    fn join(&mut self) -> Sent {
        self.idle_sweeps = 0;
        Sent::new(self.requests.clone(), self.member.tls.is_some(), Rc::clone(&self.place))
    }
}

impl Trunks {
    /// Room for one more request in a connection that is there.
    pub(in crate::proxy) fn join(
        &self,
        member: &Member<Target>,
        sole_user: Option<SocketAddr>,
    ) -> Option<Sent> {
        let mut by_member = self.by_member.borrow_mut();
        let trunks = &mut by_member.get_mut(&(member.id, sole_user))?.trunks;
        trunks.retain_mut(Trunk::is_open);
        let has_room = |trunk: &&mut Trunk| {
            let load_max = trunk.requests.current_max_send_streams().min(STREAMS_MAX as usize);
            trunk.member == member.target && trunk.load() < load_max
        };
        trunks.iter_mut().find(has_room).map(Trunk::join)
    }

    /// Makes a connection, or joins one that somebody else has made in the meantime.
    pub(in crate::proxy) async fn connect(
        &self,
        member: &Member<Target>,
        ends: Ends,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<Sent> {
        let key = (member.id, sole_user(&member.target, ends.client));
        let connecting = Rc::clone(&self.by_member.borrow_mut().entry(key).or_default().connecting);
        let _turn = connecting.lock().await;
        if let Some(joined) = self.join(member, key.1) {
            return Ok(joined);
        }
        let stream = dial(&member.target, ends).await?;
        let questions = TcpKeepalive::new().with_time(SILENCE).with_interval(SECOND).with_retries(QUESTIONS);
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&questions)?;
        socket.set_tcp_user_timeout(Some(SILENCE + SECOND * QUESTIONS))?;

        let budget = Rc::new(Budget::of_member());
        let wire = Wire::to_member(meet(stream, &member.target, buffers).await?, &budget);
        let (requests, connection) = for_members().handshake(wire).await.map_err(broken)?;
        drop(spawn_local(drive(connection, budget)));
        let mut trunk =
            Trunk { requests, member: member.target.clone(), place: Rc::default(), idle_sweeps: 0 };
        let joined = trunk.join();
        self.by_member.borrow_mut().entry(key).or_default().trunks.push(trunk);
        Ok(joined)
    }

    /// Ends those that nobody has needed for a while. To be called each second.
    pub(in crate::proxy) fn sweep(&self) {
        self.keep(|trunk| {
            let is_sole = trunk.member.proxy.is_some();
            let idle_sweeps_max = if is_sole { SOLE_IDLE_SWEEPS_MAX } else { IDLE_SWEEPS_MAX };
            trunk.idle_sweeps = if trunk.load() > 0 { 0 } else { trunk.idle_sweeps + 1 };
            trunk.idle_sweeps <= idle_sweeps_max && trunk.is_open()
        });
    }

    /// Ends those that nobody needs now, because the process has too much open.
    pub(in crate::proxy) fn clear(&self) {
        self.keep(|trunk| trunk.load() > 0);
    }

    /// Forgets all others. Their requests go on to their end.
    fn keep(&self, mut is_kept: impl FnMut(&mut Trunk) -> bool) {
        self.by_member.borrow_mut().retain(|_, seats| {
            seats.trunks.retain_mut(&mut is_kept);
            !seats.trunks.is_empty() || Rc::strong_count(&seats.connecting) > 1
        });
    }
}

/// Carries the requests of a connection until it ends.
async fn drive(connection: Connection<Wire>, budget: Rc<Budget>) {
    let mut connection = pin!(connection);
    let ended = poll_fn(|cx| match connection.as_mut().poll(cx) {
        Poll::Pending if budget.is_spent() => Poll::Ready(Err(Reason::ENHANCE_YOUR_CALM.into())),
        ended => ended,
    });
    if let Err(error) = ended.await {
        tracing::debug!(error = %chain(&error), "a connection to a member has ended");
    }
}

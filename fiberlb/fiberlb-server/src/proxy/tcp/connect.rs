//! Connects a TCP client to a member.

use std::{future::poll_fn, io, iter, mem::MaybeUninit, pin::pin, task::Poll};

use fiberlb_balance::Work;
use socket2::SockRef;
use tokio::{net::TcpStream, time::Instant};

use crate::{
    access_log::Recorder,
    plan::Target,
    proxy::{Failure, WorkerContext, connect::meet, frontend::Route, timer::Timer, transport::Transport},
    proxy_protocol::{self, Ends},
};

/// Members that are tried before the client is given up.
const TRIES_MAX: usize = 4;

/// A connection to a member.
#[derive(Debug)]
pub(super) enum Connected {
    Plain(TcpStream),
    /// With TLS over it.
    Secure(Transport),
}

/// Connects to a member. Nothing of what the client has said is taken before, so that another member can have it whole.
pub(super) async fn reach(
    client: &TcpStream,
    ends: Ends,
    log: &Recorder,
    route: &Route,
    worker: &WorkerContext,
    alarm: &mut Timer,
) -> Result<(Connected, Work<Target>), Failure> {
    route.retries.earn();
    let session = route.session(ends.client, iter::empty());
    let mut tried = Vec::new();
    let mut member = route.choose(ends.client, session, &tried).ok_or(Failure::NoMember)?;
    loop {
        let began = Instant::now();
        log.member(member.target.address);
        let failure = match connect(client, ends, &member.target, route, worker, alarm).await {
            Ok(reached) => {
                member.stats.record_latency(began.elapsed());
                if let Some(pool) = &route.listener.pool {
                    pool.members.answered(&member);
                }
                return Ok((reached, member));
            }
            Err(failure) => failure,
        };
        if !failure.is_members() {
            return Err(failure);
        }
        worker.blame(route, &member, &failure);
        tried.push(member.id);
        if tried.len() == TRIES_MAX {
            return Err(failure);
        }
        // Where there is nobody else, nothing is used up that others may repeat.
        let other = route.choose(ends.client, session, &tried).filter(|_member| route.retries.spend());
        let Some(other) = other else { return Err(failure) };
        route.counters.retries.add(1);
        member = other;
    }
}

async fn connect(
    client: &TcpStream,
    ends: Ends,
    target: &Target,
    route: &Route,
    worker: &WorkerContext,
    alarm: &mut Timer,
) -> Result<Connected, Failure> {
    let header = target.proxy.map(|version| proxy_protocol::header(version, ends));
    let sends_at_once = header.is_some() || target.tls.is_some() || has_said_something(client);
    let until = Instant::now() + route.listener.member_connect_timeout;
    let stream = in_time(dial(target, sends_at_once), until, alarm).await?;
    if let Some(header) = header {
        // A new connection has room for much more.
        let written = stream.try_write(&header).map_err(Failure::of_connecting)?;
        if written < header.len() {
            return Err(Failure::of_connecting(io::ErrorKind::WriteZero.into()));
        }
    }
    match &target.tls {
        None => Ok(Connected::Plain(stream)),
        Some(_) => in_time(meet(stream, target, &worker.buffers), until, alarm).await.map(Connected::Secure),
    }
}

/// What comes of a step towards a member, if it ends by then.
async fn in_time<T>(
    step: impl Future<Output = io::Result<T>>,
    until: Instant,
    alarm: &mut Timer,
) -> Result<T, Failure> {
    let mut step = pin!(step);
    poll_fn(|cx| match step.as_mut().poll(cx) {
        Poll::Ready(ended) => Poll::Ready(ended.map_err(Failure::of_connecting)),
        Poll::Pending => alarm.poll(until, cx).map(|()| Err(Failure::ConnectionSlow)),
    })
    .await
}

fn has_said_something(client: &TcpStream) -> bool {
    SockRef::from(client).peek(&mut [MaybeUninit::uninit()]).is_ok_and(|bytes| bytes > 0)
}

async fn dial(target: &Target, sends_at_once: bool) -> io::Result<TcpStream> {
    let socket = crate::dial::tcp(target.address, target.interface)?;
    socket.set_nodelay(true)?;
    if sends_at_once {
        // The last packet of the handshake goes along with the data.
        SockRef::from(&socket).set_tcp_quickack(false)?;
    }
    socket.connect(target.address).await
}

//! Connects a TCP client to a member.

use std::{future::poll_fn, io, iter, mem::MaybeUninit, pin::pin, task::Poll};

use fiberlb_balance::LoadGuard;
use socket2::SockRef;
use tokio::{net::TcpStream, time::Instant};

use crate::{
    access_log::Recorder,
    plan::Target,
    proxy::{
        Failure, WorkerContext, connect::establish_transport, frontend::Route, timer::Timer,
        transport::Transport,
    },
    proxy_protocol::{self, AddressPair},
};

/// The maximum number of members tried for one connection.
const ATTEMPTS_MAX: usize = 4;

#[derive(Debug)]
pub(super) enum MemberConnection {
    Plain(TcpStream),
    Tls(Transport),
}

/// Connects to a member, failing over to others. No client data is consumed until then, so a retry loses
/// nothing.
pub(super) async fn connect_with_retries(
    client: &TcpStream,
    addresses: AddressPair,
    log: &Recorder,
    route: &Route,
    worker: &WorkerContext,
    timer: &mut Timer,
) -> Result<(MemberConnection, LoadGuard<Target>), Failure> {
    route.retries.deposit();
    let session = route.session(addresses.client, iter::empty());
    let mut tried = Vec::new();
    let mut member = route.select_member(addresses.client, session, &tried).ok_or(Failure::NoMember)?;
    loop {
        let started_at = Instant::now();
        log.set_member(member.target.address);
        let failure = match connect(client, addresses, &member.target, route, worker, timer).await {
            Ok(connection) => {
                member.stats.record_latency(started_at.elapsed());
                if let Some(pool) = &route.listener.pool {
                    pool.members.answered(&member);
                }
                return Ok((connection, member));
            }
            Err(failure) => failure,
        };
        if !failure.is_member_fault() {
            return Err(failure);
        }
        worker.record_member_failure(route, &member, &failure);
        tried.push(member.id);
        if tried.len() == ATTEMPTS_MAX {
            return Err(failure);
        }
        // Spend retry budget only if another member is available.
        let replacement = route
            .select_member(addresses.client, session, &tried)
            .filter(|_member| route.retries.try_withdraw());
        let Some(replacement) = replacement else { return Err(failure) };
        route.counters.retries.add(1);
        member = replacement;
    }
}

async fn connect(
    client: &TcpStream,
    addresses: AddressPair,
    target: &Target,
    route: &Route,
    worker: &WorkerContext,
    timer: &mut Timer,
) -> Result<MemberConnection, Failure> {
    let header = target.proxy.map(|version| proxy_protocol::header(version, addresses));
    let sends_immediately = header.is_some() || target.tls.is_some() || has_pending_data(client);
    let deadline = Instant::now() + route.listener.member_connect_timeout;
    let stream = with_deadline(dial(target, sends_immediately), deadline, timer).await?;
    if let Some(header) = header {
        // The header fits easily in a new socket's send buffer.
        let written = stream.try_write(&header).map_err(Failure::from_connect_error)?;
        if written < header.len() {
            return Err(Failure::from_connect_error(io::ErrorKind::WriteZero.into()));
        }
    }
    match &target.tls {
        None => Ok(MemberConnection::Plain(stream)),
        Some(_) => with_deadline(establish_transport(stream, target, &worker.buffers), deadline, timer)
            .await
            .map(MemberConnection::Tls),
    }
}

/// Runs one step of connecting to a member, failing if `deadline` passes.
async fn with_deadline<T>(
    step: impl Future<Output = io::Result<T>>,
    deadline: Instant,
    timer: &mut Timer,
) -> Result<T, Failure> {
    let mut step = pin!(step);
    poll_fn(|cx| match step.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(result.map_err(Failure::from_connect_error)),
        Poll::Pending => timer.poll(deadline, cx).map(|()| Err(Failure::ConnectTimeout)),
    })
    .await
}

fn has_pending_data(client: &TcpStream) -> bool {
    SockRef::from(client).peek(&mut [MaybeUninit::uninit()]).is_ok_and(|bytes| bytes > 0)
}

async fn dial(target: &Target, sends_immediately: bool) -> io::Result<TcpStream> {
    let socket = crate::dial::tcp(target.address, target.interface)?;
    socket.set_nodelay(true)?;
    if sends_immediately {
        // Piggyback the handshake's final ACK on the first data.
        SockRef::from(&socket).set_tcp_quickack(false)?;
    }
    socket.connect(target.address).await
}

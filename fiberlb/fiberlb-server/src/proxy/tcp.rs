//! Proxies TCP connections, relaying bytes unchanged in both directions.
//!
//! A half-close is propagated, and the other direction stays open. An error on one side resets the other.
//! Members are tried until one accepts the connection, which then stays with that member across configuration
//! changes. Connections to TLS members use the same relay as HTTP upgrades.

mod connect;
mod pipes;
mod relay;

use std::{future::poll_fn, task::Poll};

use fiberlb_balance::Member;
use photon_runtime::errors::chain;
use tokio::{net::TcpStream, time::Instant};

pub(super) use self::pipes::PipePool;
use self::{
    connect::{MemberConnection, connect_with_retries},
    relay::Relay,
};
use super::{
    Failure, WorkerContext,
    frontend::Route,
    timer::Timer,
    transport::{Traffic, Transport},
};
use crate::{access_log::Recorder, plan::Target, proxy_protocol::AddressPair};

/// Serves a client until both directions are closed or the idle timeout expires.
pub(super) async fn serve(
    mut client: TcpStream,
    addresses: AddressPair,
    route: &Route,
    worker: &WorkerContext,
) {
    route.counters.connections.add(1);
    let mut timer = Timer::new(Instant::now() + route.listener.member_connect_timeout);
    let log = Recorder::default();
    let mut total = Traffic::default();
    log.begin(route, addresses.client, None);
    let result = match connect_with_retries(&client, addresses, &log, route, worker, &mut timer).await {
        Ok((MemberConnection::Tls(mut member), pool_member)) => {
            let mut client = Transport::new(client, &worker.buffers);
            super::tunnel::run(&mut client, &mut member, &pool_member, route, &mut timer).await;
            return log.finish(client.total_traffic());
        }
        Ok((MemberConnection::Plain(mut member), pool_member)) => {
            let result = relay_both_ways(
                &mut client,
                (&mut member, &pool_member),
                &mut total,
                route,
                worker,
                &mut timer,
            )
            .await;
            result.inspect_err(|_failure| abort(&member))
        }
        Err(failure) => Err(failure),
    };
    if let Err(failure) = result {
        route.counters.record_failure(&failure);
        log.set_failure(&failure);
        tracing::debug!(listener = %route.listener.id, error = %chain(&failure), "TCP connection aborted");
        if matches!(failure, Failure::ResourceExhausted(_)) {
            worker.release_idle_resources();
        }
        abort(&client);
    }
    log.finish(total);
}

/// Makes the connection end with a reset when it is dropped.
fn abort(stream: &TcpStream) {
    if let Err(error) = stream.set_zero_linger() {
        tracing::debug!(%error, "could not set SO_LINGER; the connection will close without a reset");
    }
}

async fn relay_both_ways(
    client: &mut TcpStream,
    (member, pool_member): (&mut TcpStream, &Member<Target>),
    total: &mut Traffic,
    route: &Route,
    worker: &WorkerContext,
    timer: &mut Timer,
) -> Result<(), Failure> {
    let client_timeout = route.listener.client_data_timeout;
    let member_timeout = route.listener.member_data_timeout;
    let idle_timeout = client_timeout.min(member_timeout);
    let mut upload = Relay::new(worker, Failure::from_client_error, Failure::from_member_error);
    let mut download = Relay::new(worker, Failure::from_member_error, Failure::from_client_error);
    let mut deadline = Instant::now() + idle_timeout;
    let closes_on_down = route.closes_on_down(pool_member);
    poll_fn(|cx| {
        if closes_on_down && pool_member.is_down() {
            return Poll::Ready(Err(Failure::marked_down()));
        }
        let upload_poll = upload.poll(client, member, download.is_done(), cx);
        let download_poll = download.poll(member, client, upload.is_done(), cx);
        let (received_bytes, has_uploaded) = upload.take_progress();
        let (sent_bytes, has_downloaded) = download.take_progress();
        route.counters.received_bytes.add(received_bytes);
        route.counters.sent_bytes.add(sent_bytes);
        total.received += received_bytes;
        total.sent += sent_bytes;
        match (upload_poll, download_poll) {
            (Poll::Ready(Err(failure)), _) | (_, Poll::Ready(Err(failure))) => {
                return Poll::Ready(Err(failure));
            }
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(Ok(())),
            _ => {}
        }
        if has_uploaded || has_downloaded {
            deadline = Instant::now() + idle_timeout;
        }
        let timeout_failure =
            || if client_timeout <= member_timeout { Failure::ClientTimeout } else { Failure::MemberTimeout };
        timer.poll(deadline, cx).map(|()| Err(timeout_failure()))
    })
    .await
}

//! Relays bytes between a client and a member for protocols other than HTTP, such as WebSocket.
//!
//! A half-close is propagated, and the other direction stays open. An error on one side resets the other.

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll, ready},
};

use fiberlb_balance::Member;
use tokio::time::Instant;

use super::{frontend::Route, timer::Timer, transport::Transport};
use crate::plan::Target;

/// Relays data until both directions are closed or the idle timeout expires.
pub(super) async fn run(
    client: &mut Transport,
    member: &mut Transport,
    pool_member: &Member<Target>,
    route: &Route,
    timer: &mut Timer,
) {
    let idle_timeout = route.listener.tunnel_timeout;
    let mut is_upload_done = false;
    let mut is_download_done = false;
    let mut deadline = Instant::now() + idle_timeout;
    let closes_on_down = route.closes_on_down(pool_member);
    let relay = poll_fn(|cx| {
        if closes_on_down && pool_member.is_down() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let upload = poll_direction(client, member, &mut is_upload_done, cx);
        let download = poll_direction(member, client, &mut is_download_done, cx);
        let traffic = client.take_traffic();
        route.counters.record_traffic(traffic);
        match (upload, download) {
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(Ok(())),
            (Poll::Ready(Err(error)), _) | (_, Poll::Ready(Err(error))) => return Poll::Ready(Err(error)),
            _ => {}
        }
        if traffic.is_nonzero() {
            deadline = Instant::now() + idle_timeout;
        }
        timer.poll(deadline, cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    });
    if let Err(error) = relay.await {
        tracing::debug!(%error, "tunnel aborted");
        client.abort();
        member.abort();
    }
}

/// Copies one direction, and propagates its EOF.
fn poll_direction(
    from: &mut Transport,
    to: &mut Transport,
    is_done: &mut bool,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !*is_done {
        if !from.input.is_empty() || !to.is_flushed() {
            let bytes = ready!(to.poll_write(from.input.bytes(), cx))?;
            from.input.consume(bytes);
        } else if ready!(from.poll_fill(cx))? == 0 {
            ready!(to.poll_shutdown(cx))?;
            *is_done = true;
        }
    }
    Poll::Ready(Ok(()))
}

//! Another protocol than HTTP between a client and a member, such as WebSocket: all that comes from one side goes to the other.
//!
//! Each direction ends by itself, as it would without us: when one side says that it sends no more, the other one hears just that, and may
//! go on. An error on one side is an error on the other.

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll, ready},
};

use fiberlb_balance::Member;
use tokio::time::Instant;

use super::{frontend::Route, timer::Timer, transport::Transport};
use crate::plan::Target;

/// Passes everything until both sides have ended, or nothing has passed for too long.
pub(super) async fn run(
    client: &mut Transport,
    member: &mut Transport,
    chosen: &Member<Target>,
    route: &Route,
    alarm: &mut Timer,
) {
    let patience = route.listener.client_data_timeout.min(route.listener.member_data_timeout);
    let (mut is_up_over, mut is_down_over) = (false, false);
    let mut until = Instant::now() + patience;
    let closes_on_down = route.closes_on_down(chosen);
    let ended = poll_fn(|cx| {
        if closes_on_down && chosen.is_down() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let up = poll_direction(client, member, &mut is_up_over, cx);
        let down = poll_direction(member, client, &mut is_down_over, cx);
        let traffic = client.take_traffic();
        route.counters.passed(traffic);
        match (up, down) {
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(Ok(())),
            (Poll::Ready(Err(error)), _) | (_, Poll::Ready(Err(error))) => return Poll::Ready(Err(error)),
            _ => {}
        }
        if traffic.is_any() {
            until = Instant::now() + patience;
        }
        alarm.poll(until, cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    });
    if let Err(error) = ended.await {
        tracing::debug!(%error, "a connection of another protocol than HTTP is broken off");
        client.break_off();
        member.break_off();
    }
}

/// Passes on what comes from one side, and in the end that nothing more does.
fn poll_direction(
    from: &mut Transport,
    to: &mut Transport,
    is_over: &mut bool,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !*is_over {
        if !from.input.is_empty() || !to.is_sent() {
            let bytes = ready!(to.poll_write(from.input.bytes(), cx))?;
            from.input.consume(bytes);
        } else if ready!(from.poll_fill(cx))? == 0 {
            ready!(to.poll_end(cx))?;
            *is_over = true;
        }
    }
    Poll::Ready(Ok(()))
}

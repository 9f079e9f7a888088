//! Connections of any protocol: whatever comes from one side goes to the other one as it is.
//!
//! Each direction ends by itself, as it would without us: when one side says that it sends no more, the other one hears just that, and may go
//! on. An error on one side is an error on the other. A connection goes to its end with the member that it began with, whatever becomes of the
//! rules; until a member has accepted it, others are tried. Members that speak TLS get it as if it were another protocol within HTTP.

mod connect;
mod pipes;
mod relay;

use std::{future::poll_fn, task::Poll};

use fiberlb_balance::Member;
use photon_runtime::errors::chain;
use tokio::{net::TcpStream, time::Instant};

pub(super) use self::pipes::Pipes;
use self::{
    connect::{Connected, reach},
    relay::Relay,
};
use super::{
    Failure, WorkerContext,
    frontend::Route,
    timer::Timer,
    transport::{Traffic, Transport},
};
use crate::{access_log::Recorder, plan::Target, proxy_protocol::Ends};

/// Serves a client until both sides have ended, or nothing has passed for too long.
pub(super) async fn serve(mut client: TcpStream, ends: Ends, route: &Route, worker: &WorkerContext) {
    route.counters.connections.add(1);
    let mut alarm = Timer::new(Instant::now() + route.listener.member_connect_timeout);
    let (log, mut total) = (Recorder::default(), Traffic::default());
    log.begin(route, ends.client, None);
    let served = match reach(&client, ends, &log, route, worker, &mut alarm).await {
        Ok((Connected::Secure(mut member), chosen)) => {
            let mut client = Transport::new(client, &worker.buffers);
            super::pipes::run(&mut client, &mut member, &chosen, route, &mut alarm).await;
            return log.finish(client.total_traffic());
        }
        Ok((Connected::Plain(mut member), chosen)) => {
            let passed =
                pass(&mut client, (&mut member, &chosen), &mut total, route, worker, &mut alarm).await;
            passed.inspect_err(|_failure| break_off(&member))
        }
        Err(failure) => Err(failure),
    };
    if let Err(failure) = served {
        route.counters.failed(&failure);
        log.failure(&failure);
        tracing::debug!(listener = %route.listener.id, error = %chain(&failure), "a connection is broken off");
        if matches!(failure, Failure::NoRoom(_)) {
            worker.make_room();
        }
        break_off(&client);
    }
    log.finish(total);
}

/// Has a connection end in an error on the other side.
fn break_off(stream: &TcpStream) {
    if let Err(error) = stream.set_zero_linger() {
        tracing::debug!(%error, "a connection ends as if all were well");
    }
}

async fn pass(
    client: &mut TcpStream,
    (member, chosen): (&mut TcpStream, &Member<Target>),
    total: &mut Traffic,
    route: &Route,
    worker: &WorkerContext,
    alarm: &mut Timer,
) -> Result<(), Failure> {
    let (of_client, of_member) = (route.listener.client_data_timeout, route.listener.member_data_timeout);
    let patience = of_client.min(of_member);
    let mut up = Relay::new(worker, Failure::of_client, Failure::of_member);
    let mut down = Relay::new(worker, Failure::of_member, Failure::of_client);
    let mut until = Instant::now() + patience;
    let closes_on_down = route.closes_on_down(chosen);
    poll_fn(|cx| {
        if closes_on_down && chosen.is_down() {
            return Poll::Ready(Err(Failure::marked_down()));
        }
        let sent = up.poll(client, member, down.is_over(), cx);
        let answered = down.poll(member, client, up.is_over(), cx);
        let ((received, has_risen), (sent_back, has_sunk)) = (up.take_count(), down.take_count());
        route.counters.received_bytes.add(received);
        route.counters.sent_bytes.add(sent_back);
        total.received += received;
        total.sent += sent_back;
        match (sent, answered) {
            (Poll::Ready(Err(failure)), _) | (_, Poll::Ready(Err(failure))) => {
                return Poll::Ready(Err(failure));
            }
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(Ok(())),
            _ => {}
        }
        if has_risen || has_sunk {
            until = Instant::now() + patience;
        }
        let slow = || if of_client <= of_member { Failure::ClientSlow } else { Failure::MemberSlow };
        alarm.poll(until, cx).map(|()| Err(slow()))
    })
    .await
}

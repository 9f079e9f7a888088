//! Lets clients in at a door.

use std::{future::poll_fn, io, net::SocketAddr, rc::Rc, task::Poll, time::Duration};

use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::{coop::has_budget_remaining, spawn_local, yield_now},
    time::{Instant, sleep},
};

use crate::proxy::{ConnectionGuard, Frontend, WorkerContext, receive, route_connection, screen};

/// Clients that are let in before those that are inside have their turn.
const BURST: u32 = 32;
/// After a failure, which is mostly that too many files are open; each time twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a closed door lets in who waits. New clients may come faster than the queue gets empty, and they would keep it open for ever.
const LAST_CALL: Duration = Duration::from_millis(250);

/// Lets clients in until the door has closed, and then those who wait already. `inside` is of the same door.
pub(super) async fn admit(
    socket: TcpListener,
    door: Rc<Frontend>,
    inside: ConnectionGuard,
    worker: Rc<WorkerContext>,
) {
    inside.attend().await;
    let (mut admitted, mut pause, mut last_call) = (0_u32, PAUSE_MIN, None);
    while !is_over(&door, &mut last_call)
        && let Some(accepted) = next(&socket, &door).await
    {
        match accepted {
            Ok((stream, address)) => {
                hand_over(stream, address, &door, &worker).await;
                pause = PAUSE_MIN;
                admitted = admitted.wrapping_add(1);
                if admitted.is_multiple_of(BURST) {
                    yield_now().await;
                }
            }
            // It has ended while it was waiting.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(port = door.port, %error, pause_ms = pause.as_millis(), "could not accept a connection");
                worker.make_room();
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }
}

/// Whether the door has been closed for so long that nobody is let in any more.
fn is_over(door: &Frontend, last_call: &mut Option<Instant>) -> bool {
    door.is_closed() && Instant::now() >= *last_call.get_or_insert_with(|| Instant::now() + LAST_CALL)
}

/// Starts the task of an accepted connection. On a shared port, no listener's limit may delay the accept loop.
async fn hand_over(stream: TcpStream, address: SocketAddr, door: &Rc<Frontend>, worker: &Rc<WorkerContext>) {
    let mut admission = None;
    if !door.is_shared() {
        let route = door.route();
        let Some(guest) = screen(&route.listener, &stream, address) else { return };
        let permit = route.room.enter(|| if door.is_shared() { 0 } else { door.places() }).await;
        admission = Some((guest, permit));
    }
    let process_permit = worker.house.enter(door).await;
    // The port may have become shared during the wait.
    let Some((guest, listener_permit)) = admission.filter(|_| !door.is_shared()) else {
        drop(spawn_local(route_connection(stream, address, door.enter(), process_permit, Rc::clone(worker))));
        return;
    };
    let Some(project_permit) = worker.house.charge_project(&door.route()) else { return };
    let permits = [listener_permit, project_permit, process_permit];
    drop(spawn_local(receive(stream, address, door.enter(), guest, permits, Rc::clone(worker))));
}

/// The next client; `None` if the door has closed and nobody waits.
async fn next(socket: &TcpListener, door: &Frontend) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    poll_fn(|cx| match socket.poll_accept(cx) {
        Poll::Ready(accepted) => Poll::Ready(Some(accepted)),
        Poll::Pending if door.is_closed() && has_budget_remaining() => Poll::Ready(last(socket)),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Asks the kernel itself, which may have taken a connection of which the runtime has not heard yet. It would be broken off with the socket.
fn last(socket: &TcpListener) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    let accepted = SockRef::from(socket).accept().and_then(|(stream, address)| {
        stream.set_nonblocking(true)?;
        let address = address.as_socket().ok_or(io::ErrorKind::Unsupported)?;
        Ok((TcpStream::from_std(stream.into())?, address))
    });
    let is_last = accepted.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    (!is_last).then_some(accepted)
}

//! The accept loop of a frontend.

use std::{future::poll_fn, io, net::SocketAddr, rc::Rc, task::Poll, time::Duration};

use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::{coop::has_budget_remaining, spawn_local, yield_now},
    time::{Instant, sleep},
};

use crate::proxy::{
    ConnectionGuard, Frontend, WorkerContext, check_access, route_connection, serve_connection,
};

/// The number of connections accepted before yielding to established ones.
const BURST: u32 = 32;
/// The exponential backoff after an accept error, which usually means too many open files.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long a closed frontend keeps accepting from its backlog. Without a limit, a steady stream of new
/// clients could keep it open indefinitely.
const BACKLOG_DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// Accepts connections until the frontend is closed and its backlog is drained. `guard` must belong to
/// `frontend`.
pub(super) async fn accept_loop(
    socket: TcpListener,
    frontend: Rc<Frontend>,
    guard: ConnectionGuard,
    worker: Rc<WorkerContext>,
) {
    guard.register_waker().await;
    let mut accepted_count = 0_u32;
    let mut backoff = BACKOFF_MIN;
    let mut drain_deadline = None;
    while !is_drain_expired(&frontend, &mut drain_deadline)
        && let Some(accepted) = accept_next(&socket, &frontend).await
    {
        match accepted {
            Ok((stream, address)) => {
                spawn_connection(stream, address, &frontend, &worker).await;
                worker.activity.notify_one();
                backoff = BACKOFF_MIN;
                accepted_count = accepted_count.wrapping_add(1);
                if accepted_count.is_multiple_of(BURST) {
                    yield_now().await;
                }
            }
            // The client disconnected while in the backlog.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(port = frontend.port, %error, pause_ms = backoff.as_millis(), "could not accept a connection");
                worker.release_idle_resources();
                sleep(backoff).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
}

/// Whether the frontend is closed and the time for draining its backlog has passed.
fn is_drain_expired(frontend: &Frontend, drain_deadline: &mut Option<Instant>) -> bool {
    frontend.is_closed()
        && Instant::now() >= *drain_deadline.get_or_insert_with(|| Instant::now() + BACKLOG_DRAIN_TIMEOUT)
}

/// Starts the task of an accepted connection. On a shared port, no listener's limit may delay the accept
/// loop.
async fn spawn_connection(
    stream: TcpStream,
    address: SocketAddr,
    frontend: &Rc<Frontend>,
    worker: &Rc<WorkerContext>,
) {
    let mut admission = None;
    if !frontend.is_shared() {
        let route = frontend.route();
        let Some(guest) = check_access(&route.listener, &stream, address) else { return };
        let permit = route
            .connection_limit
            .acquire(|| if frontend.is_shared() { 0 } else { frontend.connections_max() })
            .await;
        admission = Some((guest, permit));
    }
    let process_permit = worker.process_limit.acquire(frontend).await;
    // The port may have become shared during the wait.
    let Some((guest, listener_permit)) = admission.filter(|_| !frontend.is_shared()) else {
        drop(spawn_local(route_connection(
            stream,
            address,
            frontend.register_connection(),
            process_permit,
            Rc::clone(worker),
        )));
        return;
    };
    let Some(project_permit) = worker.process_limit.charge_project(&frontend.route()) else { return };
    let permits = [listener_permit, project_permit, process_permit];
    drop(spawn_local(serve_connection(
        stream,
        address,
        frontend.register_connection(),
        guest,
        permits,
        Rc::clone(worker),
    )));
}

/// Accepts the next connection. Returns `None` once the frontend is closed and its backlog is empty.
async fn accept_next(
    socket: &TcpListener,
    frontend: &Frontend,
) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    poll_fn(|cx| match socket.poll_accept(cx) {
        Poll::Ready(accepted) => Poll::Ready(Some(accepted)),
        Poll::Pending if frontend.is_closed() && has_budget_remaining() => Poll::Ready(accept_now(socket)),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Calls `accept` directly, because the kernel may hold a connection that Tokio has not seen yet. Closing the
/// socket would reset it.
fn accept_now(socket: &TcpListener) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    let accepted = SockRef::from(socket).accept().and_then(|(stream, address)| {
        stream.set_nonblocking(true)?;
        let address = address.as_socket().ok_or(io::ErrorKind::Unsupported)?;
        Ok((TcpStream::from_std(stream.into())?, address))
    });
    let is_backlog_empty = accepted.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    (!is_backlog_empty).then_some(accepted)
}

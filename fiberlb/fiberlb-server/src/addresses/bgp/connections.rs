//! The TCP connections to routers, which a successor process inherits.
//!
//! When a connection closes, the router drops all of the node's routes and reroutes its clients, which breaks
//! their connections. A BGP connection must therefore survive the replacement of the process.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Shutdown, TcpStream as StdStream},
    os::fd::AsFd,
    sync::Arc,
};

use parking_lot::Mutex;
use photon_runtime::Takeover;
use socket2::SockRef;
use tokio::net::TcpStream;

/// The name under which the sockets are handed over.
const NAME: &str = "routers";

/// The open router connections. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct Connections {
    takeover: Takeover,
    /// Keyed by router address.
    open: Arc<Mutex<BTreeMap<IpAddr, RouterConnection>>>,
}

#[derive(Debug)]
struct RouterConnection {
    stream: Arc<TcpStream>,
    /// The successor process has a copy of the socket.
    is_handed_over: bool,
}

impl Connections {
    pub(super) fn new(takeover: Takeover) -> Self {
        Self { takeover, open: Arc::default() }
    }

    /// Takes the old process's open connections, keyed by router address. They can only be taken once, before
    /// that process exits.
    pub(super) fn inherited(&self) -> BTreeMap<IpAddr, StdStream> {
        let streams = self.takeover.take(NAME).into_iter().map(StdStream::from);
        streams.filter_map(|stream| Some((stream.peer_addr().ok()?.ip(), stream))).collect()
    }

    /// Registers a connection, so that a successor process inherits it if it is still open.
    pub(super) fn register(&self, router: IpAddr, stream: &Arc<TcpStream>) {
        self.change(|open| {
            if open.get(&router).is_none_or(|connection| !Arc::ptr_eq(&connection.stream, stream)) {
                open.insert(router, RouterConnection { stream: Arc::clone(stream), is_handed_over: false });
            }
        });
    }

    /// Records that a starting successor process receives the currently open connections.
    pub(super) fn mark_handed_over(&self) {
        self.change(|open| open.values_mut().for_each(|connection| connection.is_handed_over = true));
    }

    /// Whether the successor has the current connection to `router`. It does not have one that was opened
    /// after it started.
    pub(super) fn is_handed_over(&self, router: IpAddr) -> bool {
        self.open.lock().get(&router).is_some_and(|connection| connection.is_handed_over)
    }

    /// Unregisters a connection and shuts it down, even if another process shares it.
    pub(super) fn end(&self, router: IpAddr, stream: &TcpStream) {
        self.change(|open| drop(open.remove(&router)));
        shut_down(router, stream);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<IpAddr, RouterConnection>)) {
        let mut open = self.open.lock();
        change(&mut open);
        self.takeover.keep(NAME, &open.values().map(|connection| &*connection.stream).collect::<Vec<_>>());
    }
}

/// Shuts down a connection to a router, even if another process has the socket open.
///
/// Otherwise the connection would stay open while that process drains. The router would wait for its hold
/// timer, and reject new connections from this node until then.
pub(super) fn shut_down<S: AsFd>(router: IpAddr, stream: &S) {
    if let Err(error) = SockRef::from(stream).shutdown(Shutdown::Both)
        && error.kind() != io::ErrorKind::NotConnected
    {
        tracing::debug!(%router, %error, "could not shut down a router connection");
    }
}

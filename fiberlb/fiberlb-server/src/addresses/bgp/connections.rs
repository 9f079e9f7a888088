//! The connections to routers, which the next process of the machine gets as they are.
//!
//! A router forgets all addresses of a machine when their connection ends, and sends its clients elsewhere, who lose theirs. So it must not
//! end because a program is replaced.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Shutdown, TcpStream as StdStream},
    os::fd::AsFd,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use photon_runtime::Takeover;
use socket2::SockRef;
use tokio::net::TcpStream;

/// What the connections are called from one process to the next.
const NAME: &str = "routers";

/// Clones know the same connections.
#[derive(Debug, Clone)]
pub(super) struct Connections {
    takeover: Takeover,
    /// By the addresses of the routers.
    open: Arc<Mutex<BTreeMap<IpAddr, Line>>>,
}

/// A connection to a router.
#[derive(Debug)]
struct Line {
    stream: Arc<TcpStream>,
    /// The next process has got it.
    is_given: bool,
}

impl Connections {
    pub(super) fn new(takeover: Takeover) -> Self {
        Self { takeover, open: Arc::default() }
    }

    /// Those of the old process that are still open, by the addresses of their routers. They are there once, and only until that process goes.
    pub(super) fn inherited(&self) -> BTreeMap<IpAddr, StdStream> {
        let streams = self.takeover.take(NAME).into_iter().map(StdStream::from);
        streams.filter_map(|stream| Some((stream.peer_addr().ok()?.ip(), stream))).collect()
    }

    /// The next process gets this connection, if it comes while that is open.
    pub(super) fn keep(&self, router: IpAddr, stream: &Arc<TcpStream>) {
        self.change(|open| {
            if open.get(&router).is_none_or(|line| !Arc::ptr_eq(&line.stream, stream)) {
                open.insert(router, Line { stream: Arc::clone(stream), is_given: false });
            }
        });
    }

    /// Another process is about to take over, and gets the connections that are open now.
    pub(super) fn give(&self) {
        self.change(|open| open.values_mut().for_each(|line| line.is_given = true));
    }

    /// Whether the next process has the connection to a router that is open now. It knows nothing of one that was made after it came.
    pub(super) fn is_given(&self, router: IpAddr) -> bool {
        self.open().get(&router).is_some_and(|line| line.is_given)
    }

    /// Ends a connection, whoever else knows it.
    pub(super) fn end(&self, router: IpAddr, stream: &TcpStream) {
        self.change(|open| drop(open.remove(&router)));
        shut(router, stream);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<IpAddr, Line>)) {
        let mut open = self.open();
        change(&mut open);
        self.takeover.keep(NAME, &open.values().map(|line| &*line.stream).collect::<Vec<_>>());
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Line>> {
        // The map is whole whatever panics.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends a connection to a router, also if another process has it open.
///
/// While that process works to its end, the router would else wait for the hold time, and take no other connection of the machine until then.
pub(super) fn shut<S: AsFd>(router: IpAddr, stream: &S) {
    if let Err(error) = SockRef::from(stream).shutdown(Shutdown::Both)
        && error.kind() != io::ErrorKind::NotConnected
    {
        tracing::debug!(%router, %error, "the connection to a router ends by itself");
    }
}

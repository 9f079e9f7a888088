//! The sockets at which clients connect: for each address one of each worker (`SO_REUSEPORT`), so that the kernel spreads the clients and
//! the workers share nothing.
//!
//! They are bound here and not by the workers, so that one place knows what cannot be had, says so, and tries again. Those of an old process
//! are taken over with the clients that wait in them.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
};

use metadata_store::Version;
use nix::libc::EAFNOSUPPORT;
use photon_runtime::Takeover;
use socket2::{Domain, Protocol, Socket, Type};
use uuid::Uuid;

use super::errors::ListenerErrors;
use super::port_probe::PortProbe;
use crate::{plan::Plan, reports::Reports};

/// Connections that wait in the kernel for each worker. It takes no more than `net.core.somaxconn` says.
const BACKLOG: i32 = 4_096;

/// The addresses of a plan, as far as they can be had.
#[derive(Debug)]
pub(super) struct Sockets {
    workers: usize,
    pub(super) bound: BTreeSet<SocketAddr>,
    missing: BTreeSet<SocketAddr>,
    probe: PortProbe,
    errors: ListenerErrors,
    /// Where the sockets of the old process come from, and those for the next one go.
    takeover: Takeover,
}

/// A socket of one worker, and the address by which the plan knows it.
pub(super) type Bound = (SocketAddr, TcpListener);

impl Sockets {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            workers,
            bound: BTreeSet::new(),
            missing: BTreeSet::new(),
            probe: PortProbe::default(),
            errors: ListenerErrors::default(),
            takeover: Takeover::default(),
        }
    }

    /// Has sockets pass from one process to the next.
    pub(super) fn pass_on(&mut self, takeover: Takeover) {
        self.takeover = takeover;
    }

    /// Waits until the old process knows that it may go, and clients may be let in. The empty plan at the beginning is not enough for that, if
    /// there are sockets to be taken over.
    pub(super) async fn succeed(&self, plan: &Plan) {
        if plan.version > Version::ABSENT || !self.takeover.has_more() {
            self.takeover.succeed().await;
        }
    }

    /// Binds what a plan has and was not bound before, and returns it for each worker. What it has no more, the workers close.
    pub(super) fn follow(&mut self, plan: &Plan, reports: &Reports) -> Vec<Vec<Bound>> {
        let gone = self.bound.extract_if(.., |address| !plan.listeners.contains_key(address));
        for address in gone {
            self.takeover.forget(&name(address));
            self.probe.release(address);
        }
        self.missing.retain(|address| plan.listeners.contains_key(address));
        let mut new: Vec<Vec<Bound>> = (0..self.workers).map(|_| Vec::new()).collect();
        for address in plan.listeners.keys() {
            let listeners = plan.listeners_at(*address);
            if self.bound.contains(address) {
                listeners.for_each(|listener| self.errors.tell(listener, plan, reports));
                continue;
            }
            match self.open(*address, plan.addresses.contains_key(&address.ip())) {
                Ok(sockets) => {
                    for (number, socket) in sockets.into_iter().enumerate() {
                        new[number % self.workers].push((*address, socket));
                    }
                    self.bound.insert(*address);
                    self.missing.remove(address);
                    for listener in listeners {
                        reports.listener(listener.id, None);
                        self.errors.tell(listener, plan, reports);
                    }
                }
                Err(error) => {
                    if self.missing.insert(*address) {
                        tracing::warn!(%address, %error, "could not bind a listener");
                    }
                    for listener in listeners {
                        tell_unbound(listener.id, *address, &error, reports);
                    }
                }
            }
        }
        new
    }

    /// The sockets of an address, at least one for each worker. Those that the old process had are used, all of them: clients wait in each.
    /// One that floats may be another machine's at the moment.
    fn open(&self, address: SocketAddr, floats: bool) -> io::Result<Vec<TcpListener>> {
        let taken = self.takeover.take(&name(address)).into_iter().map(TcpListener::from);
        let mut sockets: Vec<TcpListener> = taken.collect();
        if sockets.is_empty() {
            self.probe.ensure_free(address, Type::STREAM, &self.bound, &self.takeover)?;
            sockets = if floats { bind_ahead(address, self.workers)? } else { bind(address, self.workers)? };
        }
        self.takeover.keep(&name(address), &sockets);
        // If there are more workers than before, some share one. A new socket would get clients at once, who are lost if this process dies
        // before it has taken over.
        let count = sockets.len();
        for number in count..self.workers {
            match sockets[number % count].try_clone() {
                Ok(socket) => sockets.push(socket),
                Err(error) => tracing::warn!(%address, %error, "a worker does not listen; the others do"),
            }
        }
        Ok(sockets)
    }

    /// Whether it is worth to try again.
    pub(super) fn are_missing(&self) -> bool {
        !self.missing.is_empty()
    }
}

/// What the sockets of an address are called from one process to the next.
fn name(address: SocketAddr) -> String {
    format!("listener {address}")
}

/// Binds as many sockets to one address.
fn bind(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    let all = |address: SocketAddr| (0..count).map(|_| listen(address)).collect::<io::Result<Vec<_>>>();
    match all(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && is_without_ipv6(&error) => {
            all(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        bound => bound,
    }
}

/// The same, whether or not the machine has the address. So it serves at once when it gets it.
fn bind_ahead(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    let ahead = |_number| {
        let socket = prepare(address)?;
        if address.is_ipv4() {
            socket.set_freebind_v4(true)?
        } else {
            socket.set_freebind_v6(true)?
        }
        finish(socket, address)
    };
    (0..count).map(ahead).collect()
}

pub(super) fn is_without_ipv6(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EAFNOSUPPORT) || error.kind() == io::ErrorKind::AddrNotAvailable
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    finish(prepare(address)?, address)
}

fn prepare(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // `[::]` is for clients of IPv4 as well.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    // A restart must not wait for connections of the last process to time out.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    // Connections take it over.
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Ties the socket of a load balancer in a subnet to its interface, which PrismNET may not have made yet.
pub(super) fn confine(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if let Some(interface) = prismnet_proto::hosts::alias_interface(address.ip()) {
        socket.set_freebind_v4(true)?;
        socket.bind_device_by_index_v4(std::num::NonZeroU32::new(interface))?;
    }
    Ok(())
}

fn finish(socket: Socket, address: SocketAddr) -> io::Result<TcpListener> {
    confine(&socket, address)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Tells whoever wanted a listener why nobody can listen at its address.
pub(super) fn tell_unbound(listener: Uuid, address: SocketAddr, error: &io::Error, reports: &Reports) {
    match bar(address, error) {
        Some(why) => reports.barred(listener, why),
        None => reports.listener(listener, Some(format!("cannot listen on {address}: {error}"))),
    }
}

/// What keeps the machine from an address, if that does not pass by itself as a lack of files does.
fn bar(address: SocketAddr, error: &io::Error) -> Option<String> {
    let (ip, port) = (address.ip(), address.port());
    match error.kind() {
        io::ErrorKind::AddrInUse => Some(format!("port {port} is taken by another program")),
        io::ErrorKind::AddrNotAvailable => Some(format!("{ip} is not an address of this node")),
        io::ErrorKind::PermissionDenied => Some(format!(
            "the process may not listen on port {port}; below 1024 it needs CAP_NET_BIND_SERVICE"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn any() -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
    }

    #[test]
    fn all_workers_listen_at_the_same_address_and_other_programs_do_not() {
        let first = listen(any()).unwrap();
        let address = first.local_addr().unwrap();
        let others = bind(address, 3).unwrap();
        assert!(others.iter().all(|socket| socket.local_addr().unwrap() == address));

        let theirs = TcpListener::bind(any()).unwrap();
        let error = bind(theirs.local_addr().unwrap(), 1).unwrap_err();
        let why = bar(address, &error).unwrap();
        assert!(why.ends_with("is taken by another program"), "{why}");
    }

    #[test]
    fn connections_are_told_to_send_at_once() {
        let socket = listen(any()).unwrap();
        socket.set_nonblocking(false).unwrap();
        let _client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        assert!(socket.accept().unwrap().0.nodelay().unwrap());
    }
}

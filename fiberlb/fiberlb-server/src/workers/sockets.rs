//! The sockets of TCP listeners. Each address has one per worker (`SO_REUSEPORT`), so that the kernel
//! distributes connections and the workers share nothing.
//!
//! They are bound here instead of in the workers, so that bind failures are reported and retried in one
//! place. A previous process's sockets are inherited together with their backlogs.

use std::{
    collections::BTreeSet,
    io, mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::Arc,
};

use metadata_store::Version;
use nix::libc::EAFNOSUPPORT;
use photon_runtime::Takeover;
use socket2::{Domain, Protocol, Socket, Type};
use uuid::Uuid;

use super::errors::ListenerErrors;
use super::port_probe::PortProbe;
use crate::{maps::changed_keys, plan::Plan, reports::Reports};

/// The listen backlog per worker. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 4_096;

/// Binds the TCP addresses of the plan, and tracks those that failed.
#[derive(Debug)]
pub(super) struct TcpSockets {
    workers: usize,
    pub(super) bound: BTreeSet<SocketAddr>,
    unbound: BTreeSet<SocketAddr>,
    probe: PortProbe,
    errors: ListenerErrors,
    applied: Arc<Plan>,
    /// Provides the previous process's sockets, and passes these on to the next.
    takeover: Takeover,
}

/// A listener address from the plan, with one worker's socket for it.
pub(super) type BoundTcp = (SocketAddr, TcpListener);

impl TcpSockets {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            workers,
            bound: BTreeSet::new(),
            unbound: BTreeSet::new(),
            probe: PortProbe::default(),
            errors: ListenerErrors::default(),
            applied: Arc::default(),
            takeover: Takeover::default(),
        }
    }

    /// Enables passing sockets between processes.
    pub(super) fn set_takeover(&mut self, takeover: Takeover) {
        self.takeover = takeover;
    }

    /// Waits until the old process has acknowledged the takeover, so that connections may be accepted. The
    /// initial empty plan does not trigger this while inherited sockets are unclaimed.
    pub(super) async fn complete_takeover(&self, plan: &Plan) {
        if plan.version > Version::ABSENT || !self.takeover.has_more() {
            self.takeover.succeed().await;
        }
    }

    /// Binds the plan's new addresses, and returns the new sockets per worker. The workers close the sockets
    /// of removed addresses.
    pub(super) fn reconcile(&mut self, plan: &Arc<Plan>, reports: &Reports) -> Vec<Vec<BoundTcp>> {
        let removed = self.bound.extract_if(.., |address| !plan.listeners.contains_key(address));
        for address in removed {
            self.takeover.forget(&takeover_name(address));
            self.probe.release(address);
        }
        self.unbound.retain(|address| plan.listeners.contains_key(address));
        let mut new_sockets: Vec<Vec<BoundTcp>> = (0..self.workers).map(|_| Vec::new()).collect();
        self.report_bound_listeners(plan, reports);
        for address in plan.listeners.keys() {
            if self.bound.contains(address) {
                continue;
            }
            let listeners =
                plan.listeners_at(*address).filter(|listener| !listener.previous_addresses.contains(address));
            match self.open(*address, plan.addresses.contains_key(&address.ip())) {
                Ok(sockets) => {
                    for (index, socket) in sockets.into_iter().enumerate() {
                        new_sockets[index % self.workers].push((*address, socket));
                    }
                    self.bound.insert(*address);
                    self.unbound.remove(address);
                    for listener in listeners {
                        reports.set_listener_failure(listener.id, None);
                        self.errors.report(listener, plan, reports);
                    }
                }
                Err(error) => {
                    if self.unbound.insert(*address) {
                        tracing::warn!(%address, %error, "could not bind a listener");
                    }
                    for listener in listeners {
                        report_bind_error(listener.id, *address, &error, reports);
                    }
                }
            }
        }
        new_sockets
    }

    /// Reports the errors that may have changed since the last plan, for the addresses that are already bound.
    fn report_bound_listeners(&mut self, plan: &Arc<Plan>, reports: &Reports) {
        let previous = mem::replace(&mut self.applied, Arc::clone(plan));
        let keys = match previous.outdated == plan.outdated {
            true => changed_keys(&previous.sites, &plan.sites),
            false => plan.sites.keys().copied().collect(),
        };
        let sites = keys.iter().filter_map(|(_, id)| plan.listener(*id));
        for (address, listener) in sites.filter(|(address, _)| self.bound.contains(address)) {
            if previous.listener(listener.id).is_some_and(|(old_address, _)| old_address != address) {
                // The failure, if any, was that of the address which the site has left.
                reports.set_listener_failure(listener.id, None);
            }
            self.errors.report(listener, plan, reports);
        }
        for listener in self.bound.iter().filter_map(|address| plan.default_at(*address)) {
            self.errors.report(listener, plan, reports);
        }
    }

    /// Inherits or binds the sockets of an address, at least one per worker. Every inherited socket is used,
    /// because each has a backlog. A floating address may currently be on another node.
    fn open(&self, address: SocketAddr, is_floating: bool) -> io::Result<Vec<TcpListener>> {
        let inherited = self.takeover.take(&takeover_name(address)).into_iter().map(TcpListener::from);
        let mut sockets: Vec<TcpListener> = inherited.collect();
        if sockets.is_empty() {
            self.probe.ensure_free(address, Type::STREAM, &self.bound, &self.takeover)?;
            sockets = if is_floating {
                bind_floating(address, self.workers)?
            } else {
                bind(address, self.workers)?
            };
        }
        self.takeover.keep(&takeover_name(address), &sockets);
        // Additional workers share inherited sockets. A new socket would receive connections immediately, and
        // they would be lost if this process died before completing the takeover.
        let count = sockets.len();
        for index in count..self.workers {
            match sockets[index % count].try_clone() {
                Ok(socket) => sockets.push(socket),
                Err(error) => {
                    tracing::warn!(%address, %error, "could not duplicate a listening socket; one worker will not accept on it")
                }
            }
        }
        Ok(sockets)
    }

    /// Whether some address failed to bind and should be retried.
    pub(super) fn has_unbound(&self) -> bool {
        !self.unbound.is_empty()
    }
}

/// The name under which an address's sockets are passed to the next process.
fn takeover_name(address: SocketAddr) -> String {
    format!("listener {address}")
}

/// Binds `count` sockets to one address. `[::]` falls back to `0.0.0.0` on nodes without IPv6.
fn bind(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    let bind_all = |address: SocketAddr| (0..count).map(|_| listen(address)).collect::<io::Result<Vec<_>>>();
    match bind_all(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && is_ipv6_unavailable(&error) => {
            bind_all(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        result => result,
    }
}

/// Binds with `IP_FREEBIND`, so that the listener works as soon as the address moves to this node.
fn bind_floating(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    let bind_one = |_index| {
        let socket = new_socket(address)?;
        if address.is_ipv4() {
            socket.set_freebind_v4(true)?
        } else {
            socket.set_freebind_v6(true)?
        }
        bind_and_listen(socket, address)
    };
    (0..count).map(bind_one).collect()
}

pub(super) fn is_ipv6_unavailable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EAFNOSUPPORT) || error.kind() == io::ErrorKind::AddrNotAvailable
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind_and_listen(new_socket(address)?, address)
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // `[::]` also serves IPv4 clients.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    // A restart must not wait for the previous process's connections to leave `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    // Accepted connections inherit this option.
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Binds the socket of a load balancer in a subnet to its interface, which PrismNET may not have created yet.
pub(super) fn bind_to_interface(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if let Some(interface) = prismnet_proto::hosts::alias_interface(address.ip()) {
        socket.set_freebind_v4(true)?;
        socket.bind_device_by_index_v4(std::num::NonZeroU32::new(interface))?;
    }
    Ok(())
}

fn bind_and_listen(socket: Socket, address: SocketAddr) -> io::Result<TcpListener> {
    bind_to_interface(&socket, address)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Reports a bind failure in the listener's status.
pub(super) fn report_bind_error(listener: Uuid, address: SocketAddr, error: &io::Error, reports: &Reports) {
    match permanent_bind_error(address, error) {
        Some(reason) => reports.set_listener_barred(listener, reason),
        None => reports.set_listener_failure(listener, Some(format!("cannot listen on {address}: {error}"))),
    }
}

/// Describes a bind error that needs an operator. Returns `None` for transient errors, such as too many open
/// files.
fn permanent_bind_error(address: SocketAddr, error: &io::Error) -> Option<String> {
    let ip = address.ip();
    let port = address.port();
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

    fn ephemeral_address() -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
    }

    #[test]
    fn port_is_shared_by_workers_but_not_with_other_programs() {
        let first = listen(ephemeral_address()).unwrap();
        let address = first.local_addr().unwrap();
        let others = bind(address, 3).unwrap();
        assert!(others.iter().all(|socket| socket.local_addr().unwrap() == address));

        let foreign = TcpListener::bind(ephemeral_address()).unwrap();
        let error = bind(foreign.local_addr().unwrap(), 1).unwrap_err();
        let reason = permanent_bind_error(address, &error).unwrap();
        assert!(reason.ends_with("is taken by another program"), "{reason}");
    }

    #[test]
    fn accepted_connections_inherit_nodelay() {
        let socket = listen(ephemeral_address()).unwrap();
        socket.set_nonblocking(false).unwrap();
        let _client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        assert!(socket.accept().unwrap().0.nodelay().unwrap());
    }
}

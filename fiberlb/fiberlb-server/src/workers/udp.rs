//! The sockets of UDP listeners. Each address has one per worker, so that the kernel distributes the flows.
//!
//! A wildcard socket receives each datagram's destination address, because clients accept replies only from
//! that address.
//!
//! A successor process inherits these sockets instead of binding new ones. With new ones the kernel would
//! rehash the flows, and some datagrams would queue in a process that is not ready. The successor opens new
//! flows, because the member sockets stay with this process.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use nix::sys::socket::{setsockopt, sockopt};
use photon_runtime::Takeover;
use socket2::{Domain, Protocol, Socket, Type};

use super::port_probe::PortProbe;
use super::{
    errors::ListenerErrors,
    sockets::{is_ipv6_unavailable, report_bind_error},
};
use crate::{plan::Plan, reports::Reports};

/// Linux's default buffer overflows in bursts. The kernel caps this value at `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// Binds the UDP addresses of the plan, and tracks those that failed.
#[derive(Debug)]
pub(super) struct UdpSockets {
    workers: usize,
    pub(super) bound: BTreeSet<SocketAddr>,
    unbound: BTreeSet<SocketAddr>,
    probe: PortProbe,
    errors: ListenerErrors,
    /// Provides the previous process's sockets, and passes these on to the next.
    takeover: Takeover,
}

/// A listener address from the plan, with one worker's socket for it.
pub(super) type BoundUdp = (SocketAddr, UdpSocket);

impl UdpSockets {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            workers,
            bound: BTreeSet::new(),
            unbound: BTreeSet::new(),
            probe: PortProbe::default(),
            errors: ListenerErrors::default(),
            takeover: Takeover::default(),
        }
    }

    /// Enables passing sockets between processes.
    pub(super) fn set_takeover(&mut self, takeover: Takeover) {
        self.takeover = takeover;
    }

    /// Binds the plan's new addresses, and returns the new sockets per worker. The workers close the sockets
    /// of removed addresses.
    pub(super) fn reconcile(&mut self, plan: &Plan, reports: &Reports) -> Vec<Vec<BoundUdp>> {
        let removed = self.bound.extract_if(.., |address| !plan.udp_listeners.contains_key(address));
        for address in removed {
            self.takeover.forget(&takeover_name(address));
            self.probe.release(address);
        }
        self.unbound.retain(|address| plan.udp_listeners.contains_key(address));
        let mut new_sockets: Vec<Vec<BoundUdp>> = (0..self.workers).map(|_| Vec::new()).collect();
        for (address, listener) in &plan.udp_listeners {
            if self.bound.contains(address) {
                self.errors.report(listener, plan, reports);
                continue;
            }
            match self.open(*address, plan.addresses.contains_key(&address.ip())) {
                Ok(sockets) => {
                    for (index, socket) in sockets.into_iter().enumerate() {
                        new_sockets[index % self.workers].push((*address, socket));
                    }
                    self.bound.insert(*address);
                    self.unbound.remove(address);
                    reports.set_listener_failure(listener.id, None);
                    self.errors.report(listener, plan, reports);
                }
                Err(error) => {
                    if self.unbound.insert(*address) {
                        tracing::warn!(listener = %listener.id, %address, %error, "could not bind a listener");
                    }
                    if !listener.previous_addresses.contains(address) {
                        report_bind_error(listener.id, *address, &error, reports);
                    }
                }
            }
        }
        new_sockets
    }

    /// Inherits or binds the sockets of an address. If there are more workers than inherited sockets, some
    /// get none, because sharing a socket would split flows. A floating address may currently be on another
    /// node.
    fn open(&self, address: SocketAddr, is_floating: bool) -> io::Result<Vec<UdpSocket>> {
        let inherited = self.takeover.take(&takeover_name(address)).into_iter().map(UdpSocket::from);
        let mut sockets: Vec<UdpSocket> = inherited.collect();
        if sockets.is_empty() {
            self.probe.ensure_free(address, Type::DGRAM, &self.bound, &self.takeover)?;
            sockets = bind(address, self.workers, is_floating)?;
        }
        self.takeover.keep(&takeover_name(address), &sockets);
        Ok(sockets)
    }

    /// Whether some address failed to bind and should be retried.
    pub(super) fn has_unbound(&self) -> bool {
        !self.unbound.is_empty()
    }
}

/// The name under which an address's sockets are passed to the next process.
fn takeover_name(address: SocketAddr) -> String {
    format!("datagrams {address}")
}

/// Binds `count` sockets to one address. A floating address need not be assigned to this node yet.
fn bind(address: SocketAddr, count: usize, is_floating: bool) -> io::Result<Vec<UdpSocket>> {
    let bind_all =
        |address: SocketAddr| (0..count).map(|_| open(address, is_floating)).collect::<io::Result<Vec<_>>>();
    match bind_all(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && is_ipv6_unavailable(&error) => {
            bind_all(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        result => result,
    }
}

fn open(address: SocketAddr, is_floating: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    let is_wildcard = address.ip().is_unspecified();
    if address.is_ipv6() {
        // `[::]` also serves IPv4 clients.
        socket.set_only_v6(!is_wildcard)?;
    }
    match address {
        SocketAddr::V4(_) if is_wildcard => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) if is_wildcard => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        _ => {}
    }
    match address {
        SocketAddr::V4(_) if is_floating => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) if is_floating => socket.set_freebind_v6(true)?,
        _ => {}
    }
    socket.set_reuse_port(true)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    socket.set_nonblocking(true)?;
    super::sockets::bind_to_interface(&socket, address)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

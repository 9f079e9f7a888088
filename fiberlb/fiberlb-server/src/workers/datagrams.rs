//! The sockets to which clients send datagrams: for each address one of each worker, so that the kernel spreads the flows.
//!
//! A socket for all addresses learns which one each datagram was for. The answer has to come from there, or the client does not take it.
//!
//! The next process gets these very sockets, not others at the same address: the kernel would spread the flows anew over all of them, and some
//! datagrams would wait in a process that is not ready. From then on its flows are new, since those to members stay with this process.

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
    sockets::{is_without_ipv6, tell_unbound},
};
use crate::{plan::Plan, reports::Reports};

/// What waits for a worker. Linux's default is lost in bursts; it takes no more than `net.core.rmem_max` says.
const WAITING_BYTES: usize = 4 << 20;

/// The addresses of a plan for datagrams, as far as they can be had.
#[derive(Debug)]
pub(super) struct UdpSockets {
    workers: usize,
    pub(super) bound: BTreeSet<SocketAddr>,
    missing: BTreeSet<SocketAddr>,
    probe: PortProbe,
    errors: ListenerErrors,
    /// Where the sockets of the old process come from, and those for the next one go.
    takeover: Takeover,
}

/// A socket of one worker, and the address by which the plan knows it.
pub(super) type BoundUdp = (SocketAddr, UdpSocket);

impl UdpSockets {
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

    /// Binds what a plan has and was not bound before, and returns it for each worker. What it has no more, the workers close.
    pub(super) fn follow(&mut self, plan: &Plan, reports: &Reports) -> Vec<Vec<BoundUdp>> {
        let gone = self.bound.extract_if(.., |address| !plan.datagrams.contains_key(address));
        for address in gone {
            self.takeover.forget(&name(address));
            self.probe.release(address);
        }
        self.missing.retain(|address| plan.datagrams.contains_key(address));
        let mut new: Vec<Vec<BoundUdp>> = (0..self.workers).map(|_| Vec::new()).collect();
        for (address, listener) in &plan.datagrams {
            if self.bound.contains(address) {
                self.errors.tell(listener, plan, reports);
                continue;
            }
            match self.open(*address, plan.addresses.contains_key(&address.ip())) {
                Ok(sockets) => {
                    for (number, socket) in sockets.into_iter().enumerate() {
                        new[number % self.workers].push((*address, socket));
                    }
                    self.bound.insert(*address);
                    self.missing.remove(address);
                    reports.listener(listener.id, None);
                    self.errors.tell(listener, plan, reports);
                }
                Err(error) => {
                    if self.missing.insert(*address) {
                        tracing::warn!(listener = %listener.id, %address, %error, "could not bind a listener");
                    }
                    tell_unbound(listener.id, *address, &error, reports);
                }
            }
        }
        new
    }

    /// The sockets of an address. If there are more workers than the old process had, some get none: two at one socket would tear flows apart.
    /// An address that floats may be another machine's at the moment.
    fn open(&self, address: SocketAddr, floats: bool) -> io::Result<Vec<UdpSocket>> {
        let taken = self.takeover.take(&name(address)).into_iter().map(UdpSocket::from);
        let mut sockets: Vec<UdpSocket> = taken.collect();
        if sockets.is_empty() {
            self.probe.ensure_free(address, Type::DGRAM, &self.bound, &self.takeover)?;
            sockets = bind(address, self.workers, floats)?;
        }
        self.takeover.keep(&name(address), &sockets);
        Ok(sockets)
    }

    /// Whether it is worth to try again.
    pub(super) fn are_missing(&self) -> bool {
        !self.missing.is_empty()
    }
}

/// What the sockets of an address are called from one process to the next.
fn name(address: SocketAddr) -> String {
    format!("datagrams {address}")
}

/// Binds as many sockets to one address. If it `floats`, the machine need not have it yet.
fn bind(address: SocketAddr, count: usize, floats: bool) -> io::Result<Vec<UdpSocket>> {
    let all = |address: SocketAddr| (0..count).map(|_| open(address, floats)).collect::<io::Result<Vec<_>>>();
    match all(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && is_without_ipv6(&error) => {
            all(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        bound => bound,
    }
}

fn open(address: SocketAddr, floats: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    let is_any = address.ip().is_unspecified();
    if address.is_ipv6() {
        // `[::]` is for clients of IPv4 as well.
        socket.set_only_v6(!is_any)?;
    }
    match address {
        SocketAddr::V4(_) if is_any => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) if is_any => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        _ => {}
    }
    match address {
        SocketAddr::V4(_) if floats => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) if floats => socket.set_freebind_v6(true)?,
        _ => {}
    }
    socket.set_reuse_port(true)?;
    socket.set_recv_buffer_size(WAITING_BYTES)?;
    socket.set_nonblocking(true)?;
    super::sockets::confine(&socket, address)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

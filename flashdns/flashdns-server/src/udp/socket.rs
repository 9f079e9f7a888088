//! Creates the UDP sockets, one per worker and address. They share a port through `SO_REUSEPORT`, so the
//! kernel spreads clients over the workers without a shared lock.
//!
//! A wildcard socket receives each datagram's destination address (`IP_PKTINFO`) and replies from it. A
//! multihomed host might otherwise reply from a different address, and resolvers drop such replies.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use libc::c_int;
use nix::{
    setsockopt_impl,
    sys::socket::{setsockopt, sockopt},
};
use socket2::{Domain, Protocol, Socket, Type};

/// The Linux default (208 KiB) drops datagrams during bursts; every server that was benchmarked needs more.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The socket timeout, which bounds how long a blocked system call can delay shutdown.
const IO_TIMEOUT: Duration = Duration::from_millis(200);

/// The `IP_MTU_DISCOVER` option, which controls how the kernel reacts to ICMP "fragmentation needed"
/// messages.
#[derive(Debug, Clone, Copy)]
struct PathMtu4;
setsockopt_impl!(PathMtu4, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, c_int, sockopt::SetStruct<'_, c_int>);

/// The `IPV6_MTU_DISCOVER` option, the IPv6 equivalent of [`PathMtu4`].
#[derive(Debug, Clone, Copy)]
struct PathMtu6;
setsockopt_impl!(PathMtu6, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, c_int, sockopt::SetStruct<'_, c_int>);

/// One bound socket of one worker.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    pub(crate) socket: UdpSocket,
    /// Whether received datagrams carry their destination address.
    pub(crate) packet_info: bool,
}

/// Binds one worker's socket to `address`, which all workers share.
pub(crate) fn bind(address: SocketAddr) -> io::Result<BoundSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_port(true)?;
    grow_receive_buffer(&socket)?;
    socket.set_read_timeout(Some(IO_TIMEOUT))?;
    socket.set_write_timeout(Some(IO_TIMEOUT))?;
    let packet_info = address.ip().is_unspecified();
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    if packet_info {
        enable_packet_info(&socket, address)?;
    }
    ignore_path_mtu(&socket, address);
    socket.bind(&address.into())?;
    Ok(BoundSocket { socket: socket.into(), packet_info })
}

/// Ignores ICMP path MTU messages. An attacker can forge them to force fragmentation, and fragmented replies
/// are easier to spoof (RFC 9715 §3.1). A kernel without the option is tolerated.
fn ignore_path_mtu(socket: &Socket, address: SocketAddr) {
    let result = match address {
        SocketAddr::V4(_) => setsockopt(socket, PathMtu4, &libc::IP_PMTUDISC_OMIT),
        SocketAddr::V6(_) => setsockopt(socket, PathMtu6, &libc::IPV6_PMTUDISC_OMIT),
    };
    if let Err(error) = result {
        tracing::debug!(%address, %error, "could not disable path MTU discovery");
    }
}

fn enable_packet_info(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    match address {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(())
}

/// Enlarges the receive buffer: beyond the system limit with `CAP_NET_ADMIN`, and otherwise up to it.
fn grow_receive_buffer(socket: &Socket) -> io::Result<()> {
    match setsockopt(socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES) {
        Ok(()) => Ok(()),
        Err(_not_permitted) => socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES),
    }
}

#[cfg(test)]
mod tests {
    use nix::{getsockopt_impl, sys::socket::getsockopt};

    use super::*;

    getsockopt_impl!(PathMtu4, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, c_int, sockopt::GetStruct<c_int>);
    getsockopt_impl!(PathMtu6, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, c_int, sockopt::GetStruct<c_int>);

    #[test]
    fn path_mtu_discovery_is_disabled() {
        let bound = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert_eq!(getsockopt(&bound.socket, PathMtu4), Ok(libc::IP_PMTUDISC_OMIT));
        // The host may not have IPv6.
        if let Ok(bound) = bind("[::1]:0".parse().unwrap()) {
            assert_eq!(getsockopt(&bound.socket, PathMtu6), Ok(libc::IPV6_PMTUDISC_OMIT));
        }
    }
}

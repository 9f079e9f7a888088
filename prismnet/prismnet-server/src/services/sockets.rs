//! The listening sockets of the guest services. A socket stays in the network namespace of the thread that
//! opened it, regardless of which thread uses it.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd as _,
    sync::Arc,
};

use nix::{
    errno::Errno,
    libc,
    sys::socket::{setsockopt, sockopt::RcvBufForce},
};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};

const DHCP_PORT: u16 = 67;
const DHCPV6_PORT: u16 = 547;
const DNS_PORT: u16 = 53;
const METADATA_PORT: u16 = 80;
const S3_PORT: u16 = 9000;
const BACKLOG: i32 = 1_024;
/// Holds the bursts that several projects may send within their packet rates.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// Segments of this size reach a guest regardless of the MTU that it has configured.
const TCP_MSS: u32 = 1_220;
/// Neighbour discovery requires this hop limit, which proves that no router forwarded the packet (RFC 4861
/// §6.1.2).
const NDP_HOP_LIMIT: u32 = 255;
const ROUTER_SOLICITATION: usize = 133;
/// `ICMPV6_FILTER` in `linux/icmpv6.h`.
const FILTER: libc::c_int = 1;

/// The sockets of one address family.
pub(super) struct Sockets {
    pub(super) dhcp: Socket,
    pub(super) dns_udp: Socket,
    pub(super) dns_tcp: Socket,
    pub(super) metadata: Socket,
    pub(super) s3: Socket,
    /// Receives router solicitations. IPv6 only.
    pub(super) solicitations: Option<Socket>,
}

impl Sockets {
    /// Binds the sockets to the wildcard address `ip`, which also covers addresses added later.
    pub(super) fn open(ip: IpAddr) -> io::Result<Self> {
        Ok(Self {
            dhcp: bind_udp(ip, if ip.is_ipv4() { DHCP_PORT } else { DHCPV6_PORT })?,
            dns_udp: bind_udp(ip, DNS_PORT)?,
            dns_tcp: listen_tcp(ip, DNS_PORT)?,
            metadata: listen_tcp(ip, METADATA_PORT)?,
            s3: listen_tcp(ip, S3_PORT)?,
            solicitations: ip.is_ipv6().then(open_solicitation_socket).transpose()?,
        })
    }
}

fn bind_udp(ip: IpAddr, port: u16) -> io::Result<Socket> {
    open(Type::DGRAM, Protocol::UDP, (ip, port).into())
}

fn listen_tcp(ip: IpAddr, port: u16) -> io::Result<Socket> {
    let socket = open(Type::STREAM, Protocol::TCP, (ip, port).into())?;
    socket.set_tcp_mss(TCP_MSS)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Opens a raw ICMPv6 socket that receives only router solicitations.
fn open_solicitation_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    socket.set_nonblocking(true)?;
    socket.set_unicast_hops_v6(NDP_HOP_LIMIT)?;
    // A set bit blocks that ICMPv6 type.
    let mut types = [u32::MAX; 8];
    types[ROUTER_SOLICITATION / 32] &= !(1 << (ROUTER_SOLICITATION % 32));
    let length = libc::socklen_t::try_from(size_of_val(&types)).map_err(io::Error::other)?;
    // SAFETY: `types` is valid for reads of `length` bytes.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_ICMPV6, FILTER, types.as_ptr().cast(), length)
    };
    Errno::result(result)?;
    Ok(socket)
}

fn open(kind: Type, protocol: Protocol, address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    if address.is_ipv6() {
        // IPv4 has a socket of its own.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Registers a datagram socket with Tokio. This also works for raw and packet sockets.
pub(super) fn into_tokio_socket(socket: Socket) -> io::Result<Arc<UdpSocket>> {
    setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER_BYTES)
        .or_else(|_denied| socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES))?;
    UdpSocket::from_std(socket.into()).map(Arc::new)
}

pub(super) fn into_tokio_listener(socket: Socket) -> io::Result<TcpListener> {
    TcpListener::from_std(socket.into())
}

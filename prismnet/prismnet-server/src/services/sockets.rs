//! The sockets at which guests ask. They belong to the network namespace of the thread that opens them, whoever uses them later.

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

const DHCP: u16 = 67;
const DHCP_6: u16 = 547;
const NAMES: u16 = 53;
const METADATA: u16 = 80;
const S3: u16 = 9000;
/// The kernel keeps so many connections until they are accepted.
const BACKLOG: i32 = 1_024;
/// Holds the bursts that several projects may send within their packet rates.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// Whatever a guest thinks of its network's size, segments of that many bytes reach it.
const SEGMENT_BYTES: u32 = 1_220;
/// Of neighbours alone: each router takes one away (RFC 4861 §6.1.2).
const HOPS_OF_NEIGHBORS: u32 = 255;
const ROUTER_SOLICITATION: usize = 133;
/// `ICMPV6_FILTER` in `linux/icmpv6.h`.
const FILTER: libc::c_int = 1;

/// The sockets of one family of addresses.
pub(super) struct Sockets {
    pub(super) dhcp: Socket,
    pub(super) names: Socket,
    /// For names that are too long for a datagram.
    pub(super) long_names: Socket,
    pub(super) metadata: Socket,
    pub(super) s3: Socket,
    /// Of IPv6 alone.
    pub(super) solicitations: Option<Socket>,
}

impl Sockets {
    /// Opens them at all addresses that the namespace has, or will have.
    pub(super) fn open(ip: IpAddr) -> io::Result<Self> {
        Ok(Self {
            dhcp: datagrams(ip, if ip.is_ipv4() { DHCP } else { DHCP_6 })?,
            names: datagrams(ip, NAMES)?,
            long_names: streams(ip, NAMES)?,
            metadata: streams(ip, METADATA)?,
            s3: streams(ip, S3)?,
            solicitations: ip.is_ipv6().then(solicitations).transpose()?,
        })
    }
}

/// Opens a port for datagrams.
fn datagrams(ip: IpAddr, port: u16) -> io::Result<Socket> {
    open(Type::DGRAM, Protocol::UDP, (ip, port).into())
}

/// Opens a port for connections.
fn streams(ip: IpAddr, port: u16) -> io::Result<Socket> {
    let socket = open(Type::STREAM, Protocol::TCP, (ip, port).into())?;
    socket.set_tcp_mss(SEGMENT_BYTES)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Opens what hears guests look for routers.
fn solicitations() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    socket.set_nonblocking(true)?;
    socket.set_unicast_hops_v6(HOPS_OF_NEIGHBORS)?;
    // A bit that is set keeps a type out.
    let mut types = [u32::MAX; 8];
    types[ROUTER_SOLICITATION / 32] &= !(1 << (ROUTER_SOLICITATION % 32));
    let length = libc::socklen_t::try_from(size_of_val(&types)).map_err(io::Error::other)?;
    // SAFETY: the kernel reads as many bytes of the array as it has.
    let set = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_ICMPV6, FILTER, types.as_ptr().cast(), length)
    };
    Errno::result(set)?;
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

/// Hands a socket for datagrams to the runtime. One that is for packets of another protocol does the same.
pub(super) fn datagrams_of(socket: Socket) -> io::Result<Arc<UdpSocket>> {
    setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER_BYTES)
        .or_else(|_denied| socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES))?;
    UdpSocket::from_std(socket.into()).map(Arc::new)
}

/// Hands a socket for connections to the runtime.
pub(super) fn streams_of(socket: Socket) -> io::Result<TcpListener> {
    TcpListener::from_std(socket.into())
}

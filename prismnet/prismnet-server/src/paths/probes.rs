//! Sends a packet along each kind of path, and blocks until it arrives. `bpf/probes.h` is the other half.

use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    num::NonZeroU32,
    time::{Duration, Instant},
};

use nix::{
    net::if_::{if_nameindex, if_nametoindex},
    sys::socket::{setsockopt, sockopt::RcvBufForce},
};
use photon_addresses::{frames::checksum, link};
use prismnet_fabric::Mac;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::HostLink;
use crate::{
    devices::{NAT_LINK, ServiceNamespace},
    plan::hosts::{NAT_GUESTS, NAT_HOST},
};

/// Local paths run within the sending system call.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(200);
const OVERLAY_TIMEOUT: Duration = Duration::from_secs(1);
/// The program answers the nodes' pings to this address.
const PROBE_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 192, 0));
const PROBE_ETHER_TYPE: u16 = 0x88b5;
const OVERLAY_REQUEST: [u8; 14] = [2, 0, 0, 0, 1, 1, 2, 0, 0, 0, 0, 2, 0x88, 0xb5];
/// A request has the peer's address after its header, and then a number.
const NUMBER_OFFSET: usize = OVERLAY_REQUEST.len() + 16;
const REPLY_BUFFER_BYTES: usize = 8 << 20;
/// Only a socket for all protocols sees frames before the program.
const ETH_P_ALL: u16 = 3;
const DISCARD_PORT: u16 = 9;
/// An ICMP echo request with its checksum.
const PING: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];

/// Sends frames of the given sizes through the program and the tunnel, and returns those that are not echoed.
pub(super) fn overlay(
    namespace: &ServiceNamespace,
    frames: &[(IpAddr, usize)],
) -> io::Result<BTreeSet<usize>> {
    let socket = namespace.run_inside(|| {
        // The link to the program is the newest interface; 1 is the loopback interface.
        let newest = if_nameindex()?.iter().map(|link| link.index()).max();
        open_link(newest.filter(|index| *index > 1).ok_or(io::ErrorKind::NotFound)?, PROBE_ETHER_TYPE)
    });
    let mut socket = socket.map_err(io::Error::other)?;
    // Replies from a slow path arrive together.
    setsockopt(&socket, RcvBufForce, &REPLY_BUFFER_BYTES).ok();
    // Tells this round's replies from late ones.
    let first_number = u64::from(rand::random::<u32>());
    let mut missing: BTreeSet<usize> = (0..frames.len()).collect();
    let mut reply = [0; NUMBER_OFFSET + 8];
    let mut receive = |socket: &mut Socket, missing: &mut BTreeSet<usize>| {
        let is_received = socket.read(&mut reply).is_ok();
        let number = reply.last_chunk().copied().map(u64::from_be_bytes).filter(|_| is_received);
        let index = number.and_then(|number| usize::try_from(number.checked_sub(first_number)?).ok());
        if let Some(index) = index {
            missing.remove(&index);
        }
        is_received
    };
    socket.set_nonblocking(true)?;
    for (number, (peer, bytes)) in (first_number..).zip(frames) {
        let mut request = [&OVERLAY_REQUEST[..], &mapped(*peer), &number.to_be_bytes()].concat();
        request.resize(request.len().max(*bytes), 0);
        socket.send(&request)?;
        receive(&mut socket, &mut missing);
    }
    socket.set_nonblocking(false)?;
    let deadline = Instant::now() + OVERLAY_TIMEOUT;
    // A process that was not scheduled in time still reads the replies that have arrived.
    while !missing.is_empty() && (receive(&mut socket, &mut missing) || Instant::now() < deadline) {}
    Ok(missing)
}

/// Pings through a node's port. The reply takes the same way as a guest's.
pub(super) fn host(link: &HostLink<'_>) -> io::Result<()> {
    let socket = bind(link, Type::RAW, Protocol::ICMPV4)?;
    socket.connect(&SocketAddr::new(PROBE_ADDRESS, 0).into())?;
    socket.send(&PING)?;
    receive(&socket)
}

/// Delivers a datagram at a load balancer's port, as the program does, and receives it like a listener.
pub(super) fn vip(link: &HostLink<'_>) -> io::Result<()> {
    let listener = bind(link, Type::DGRAM, Protocol::UDP)?;
    let destination = listener.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    let device = if_nametoindex(link.port.device.as_str())?;
    open_link(device, 0)?.send(&udp_frame(link.port.mac, PROBE_ADDRESS, destination))?;
    receive(&listener)
}

/// Sends a datagram that the host forwards and masquerades like a guest's, but back into the NAT link.
pub(super) fn nat() -> io::Result<()> {
    let mut socket = open_link(if_nametoindex(NAT_LINK)?, ETH_P_ALL)?;
    // Classic BPF that compares the destination port.
    let filter = [(0x28, 0, 0, 36), (0x15, 0, 1, DISCARD_PORT.into()), (6, 0, 0, u32::MAX), (6, 0, 0, 0)];
    socket.attach_filter(&filter.map(|(code, yes, no, value)| SockFilter::new(code, yes, no, value)))?;
    let request = udp_frame(Mac::NETWORK, NAT_GUESTS, SocketAddr::new(NAT_GUESTS, DISCARD_PORT));
    let deadline = Instant::now() + LOCAL_TIMEOUT;
    let mut frame = [0; 38];
    loop {
        // Guests' frames may have filled the buffer before the filter was attached.
        socket.send(&request)?;
        let bytes = socket.read(&mut frame)?;
        let is_masqueraded = frame[26..30] == mapped(NAT_HOST)[12..];
        if bytes == frame.len() && is_masqueraded && frame[36..] == DISCARD_PORT.to_be_bytes() {
            return Ok(());
        }
        // The probe has come back untranslated, or only other frames arrive.
        if frame[26..34] == request[26..34] || Instant::now() > deadline {
            return Err(io::Error::other("the probe was not masqueraded"));
        }
    }
}

fn open_link(index: u32, ether_type: u16) -> io::Result<Socket> {
    let socket = Socket::from(link::open(index, ether_type)?);
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(LOCAL_TIMEOUT))?;
    socket.set_write_timeout(Some(LOCAL_TIMEOUT))?;
    Ok(socket)
}

fn bind(link: &HostLink<'_>, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind, Some(protocol))?;
    socket.bind_device_by_index_v4(NonZeroU32::new(link.index))?;
    socket.bind(&SocketAddr::new(link.address, 0).into())?;
    socket.set_read_timeout(Some(LOCAL_TIMEOUT))?;
    Ok(socket)
}

fn receive(mut socket: &Socket) -> io::Result<()> {
    socket.read(&mut [0]).map(drop)
}

fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// An empty IPv4 datagram from the discard port, without a UDP checksum.
fn udp_frame(mac: Mac, source: IpAddr, destination: SocketAddr) -> Vec<u8> {
    let mut ip = vec![0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0];
    ip.extend(&mapped(source)[12..]);
    ip.extend(&mapped(destination.ip())[12..]);
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    let udp = [DISCARD_PORT, destination.port(), 8, 0].map(u16::to_be_bytes);
    [&mac.0[..], &Mac::NETWORK.0, &[8, 0], &ip, udp.as_flattened()].concat()
}

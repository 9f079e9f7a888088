//! Raw Ethernet sockets, and the node's own addresses.

use std::{
    collections::BTreeSet,
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
    ptr,
};

use nix::{
    ifaddrs::getifaddrs,
    libc::{AF_PACKET, sockaddr_ll},
    sys::socket::{
        AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, SockaddrLike as _, bind, socket,
    },
};

/// Opens a non-blocking socket that receives frames of one EtherType (0: none) on one interface (0: all).
///
/// # Errors
/// If the process lacks `CAP_NET_RAW` or the interface does not exist.
pub fn open(interface: u32, ether_type: u16) -> io::Result<OwnedFd> {
    let address = sockaddr_ll {
        sll_family: u16::try_from(AF_PACKET).map_err(io::Error::other)?,
        sll_protocol: ether_type.to_be(),
        sll_ifindex: interface.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer refers to a complete `sockaddr_ll`, which is copied.
    let address = unsafe { LinkAddr::from_raw(ptr::from_ref(&address).cast(), None) };
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    // With no protocol, the socket receives nothing until it is bound.
    let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None::<SockProtocol>)?;
    bind(socket.as_raw_fd(), &address.ok_or(io::ErrorKind::InvalidInput)?)?;
    Ok(socket)
}

/// Returns the MAC address of an interface.
///
/// # Errors
/// If the interface does not exist.
pub fn mac_address(interface: u32) -> io::Result<[u8; 6]> {
    let mut links = getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr().copied());
    let mac = links.find(|link| link.ifindex() == interface as usize).and_then(|link| link.addr());
    mac.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Whether an address can be reached from beyond its link.
pub fn is_routable(address: IpAddr) -> bool {
    !address.is_loopback()
        && match address {
            IpAddr::V4(address) => !address.is_link_local(),
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        }
}

/// The routable addresses of this node.
pub fn node_addresses() -> BTreeSet<IpAddr> {
    let addresses = getifaddrs().into_iter().flatten().filter_map(|entry| {
        let address = entry.address?;
        let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
    });
    addresses.filter(|address| is_routable(*address)).collect()
}

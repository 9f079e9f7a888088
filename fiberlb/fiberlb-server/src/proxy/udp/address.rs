//! Encodes and decodes the socket addresses and `PKTINFO` control messages of datagrams (ip(7), ipv6(7)).
//! Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use nix::libc::{
    AF_INET, AF_INET6, IP_PKTINFO, IPPROTO_IP, IPPROTO_IPV6, IPV6_PKTINFO, cmsghdr, in_pktinfo, in6_pktinfo,
    sa_family_t, sockaddr_in, sockaddr_in6,
};

/// The buffer size for an IPv4 or IPv6 socket address.
pub(super) const NAME_BYTES: usize = size_of::<sockaddr_in6>();
/// The buffer size for an IPv4 or IPv6 `PKTINFO` control message.
pub(super) const CONTROL_BYTES: usize = (HEADER_BYTES + size_of::<in6_pktinfo>()).next_multiple_of(ALIGNMENT);

const HEADER_BYTES: usize = size_of::<cmsghdr>();
const ALIGNMENT: usize = align_of::<cmsghdr>();
/// The offset of `cmsg_level` and `cmsg_type`, the last two fields of `cmsghdr`.
const LEVEL_OFFSET: usize = HEADER_BYTES - 8;

/// The addresses that identify a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct FlowKey {
    pub(super) client: SocketAddr,
    /// The local address that the client sent to. `None` if the socket is bound to a single address.
    pub(super) server: Option<IpAddr>,
}

/// Decodes a socket address. Returns `None` for port 0, which cannot be replied to.
pub(super) fn read_sockaddr(name: &[u8; NAME_BYTES]) -> Option<SocketAddr> {
    let family = sa_family_t::from_ne_bytes([name[0], name[1]]);
    let port = u16::from_be_bytes([name[2], name[3]]);
    let address = match i32::from(family) {
        AF_INET => SocketAddr::from((Ipv4Addr::from(array_at::<4>(name, 4)), port)),
        AF_INET6 => {
            let flow = u32::from_ne_bytes(array_at(name, 4));
            let scope = u32::from_ne_bytes(array_at(name, 24));
            SocketAddrV6::new(Ipv6Addr::from(array_at::<16>(name, 8)), port, flow, scope).into()
        }
        _ => return None,
    };
    (port > 0).then_some(address)
}

/// Encodes a socket address and returns its length.
pub(super) fn write_sockaddr(address: SocketAddr, name: &mut [u8; NAME_BYTES]) -> usize {
    name[2..4].copy_from_slice(&address.port().to_be_bytes());
    let (family, bytes) = match address {
        SocketAddr::V4(address) => {
            name[4..8].copy_from_slice(&address.ip().octets());
            (AF_INET, size_of::<sockaddr_in>())
        }
        SocketAddr::V6(address) => {
            name[4..8].copy_from_slice(&address.flowinfo().to_ne_bytes());
            name[8..24].copy_from_slice(&address.ip().octets());
            name[24..28].copy_from_slice(&address.scope_id().to_ne_bytes());
            (AF_INET6, size_of::<sockaddr_in6>())
        }
    };
    name[..2].copy_from_slice(&sa_family_t::try_from(family).unwrap_or_default().to_ne_bytes());
    bytes
}

/// Decodes a datagram's destination address from its `PKTINFO` control message, if present.
pub(super) fn read_pktinfo(control: &[u8; CONTROL_BYTES], bytes: usize) -> Option<IpAddr> {
    let level = i32::from_ne_bytes(array_at(control, LEVEL_OFFSET));
    let kind = i32::from_ne_bytes(array_at(control, LEVEL_OFFSET + 4));
    match (level, kind) {
        // `ipi_spec_dst`, the source address for replies, follows the interface index.
        (IPPROTO_IP, IP_PKTINFO) if bytes >= HEADER_BYTES + size_of::<in_pktinfo>() => {
            Some(Ipv4Addr::from(array_at::<4>(control, HEADER_BYTES + 4)).into())
        }
        (IPPROTO_IPV6, IPV6_PKTINFO) if bytes >= HEADER_BYTES + size_of::<in6_pktinfo>() => {
            Some(Ipv6Addr::from(array_at::<16>(control, HEADER_BYTES)).into())
        }
        _ => None,
    }
}

/// Encodes a `PKTINFO` control message that sets a reply's source address but not its interface. Returns its
/// length.
pub(super) fn write_pktinfo(server: IpAddr, control: &mut [u8; CONTROL_BYTES]) -> usize {
    control.fill(0);
    let (level, kind, data_bytes) = match server {
        IpAddr::V4(server) => {
            control[HEADER_BYTES + 4..HEADER_BYTES + 8].copy_from_slice(&server.octets());
            (IPPROTO_IP, IP_PKTINFO, size_of::<in_pktinfo>())
        }
        IpAddr::V6(server) => {
            control[HEADER_BYTES..HEADER_BYTES + 16].copy_from_slice(&server.octets());
            (IPPROTO_IPV6, IPV6_PKTINFO, size_of::<in6_pktinfo>())
        }
    };
    control[..size_of::<usize>()].copy_from_slice(&(HEADER_BYTES + data_bytes).to_ne_bytes());
    control[LEVEL_OFFSET..LEVEL_OFFSET + 4].copy_from_slice(&level.to_ne_bytes());
    control[LEVEL_OFFSET + 4..HEADER_BYTES].copy_from_slice(&kind.to_ne_bytes());
    (HEADER_BYTES + data_bytes).next_multiple_of(ALIGNMENT)
}

/// Copies `N` bytes starting at `offset`. The range must be in bounds.
fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[offset + index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        for text in ["192.0.2.7:53", "[2001:db8::7]:53", "[fe80::1%3]:53", "[::ffff:192.0.2.7]:53"] {
            let address = text.parse().unwrap();
            let mut name = [0; NAME_BYTES];
            let bytes = write_sockaddr(address, &mut name);
            assert_eq!(
                (read_sockaddr(&name), bytes),
                (Some(address), if address.is_ipv4() { 16 } else { 28 })
            );
            let mut control = [0; CONTROL_BYTES];
            let bytes = write_pktinfo(address.ip(), &mut control);
            assert_eq!(read_pktinfo(&control, bytes), Some(address.ip()));
            assert_eq!(read_pktinfo(&control, 0), None);
        }
        let mut name = [0; NAME_BYTES];
        assert_eq!(read_sockaddr(&name), None);
        write_sockaddr("192.0.2.7:0".parse().unwrap(), &mut name);
        assert_eq!(read_sockaddr(&name), None);
    }
}

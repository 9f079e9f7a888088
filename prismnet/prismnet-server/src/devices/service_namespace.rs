//! The private network namespace for guest services, connected to the host by one interface.
//!
//! Inside it, a guest's source address encodes the index of its host-side interface. Ordinary sockets can
//! therefore identify the guest, whatever address it has in its own network, or before it has one. The eBPF
//! program rewrites these addresses (`services.h` in `prismnet-ebpf`) and forwards all packets, so no
//! neighbour resolution is needed. The namespace and its interface are destroyed when the process exits.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::RawFd,
};

use ipnet::IpNet;
use prismnet_fabric::SERVICES;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};

use super::{
    SERVICES_LINK, addressing,
    error::DeviceError,
    links::Link,
    namespace::{self, Namespace},
    netlink::Netlink,
};

/// A guest's IPv4 address is 240.0.0.0/4 plus its interface index.
const GUESTS: (Ipv4Addr, u8) = (Ipv4Addr::new(240, 0, 0, 0), 4);
/// A guest's IPv6 address is fd50:4e50::/96 plus its interface index.
const GUESTS_6: (Ipv6Addr, u8) = (Ipv6Addr::new(0xfd50, 0x4e50, 0, 0, 0, 0, 0, 0), 96);

/// A handle that keeps the namespace alive.
#[derive(Debug)]
pub(crate) struct ServiceNamespace(Namespace);

impl ServiceNamespace {
    /// Needs `CAP_SYS_ADMIN`.
    pub(crate) fn new() -> io::Result<Self> {
        Namespace::create("of the network's services").map(Self)
    }

    /// Runs `work` on a thread inside the namespace, for example to open a socket.
    pub(crate) fn run_inside<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> Result<T, DeviceError> {
        self.0.run_inside(work)
    }

    /// Decodes a guest's interface index from its address in the namespace. Returns `None` for other
    /// addresses.
    pub(crate) fn interface_of(guest: IpAddr) -> Option<u32> {
        match guest {
            IpAddr::V4(address) => address.to_bits().checked_sub(GUESTS.0.to_bits()),
            IpAddr::V6(address) => {
                let number = address.to_bits().checked_sub(GUESTS_6.0.to_bits());
                number.and_then(|number| u32::try_from(number).ok())
            }
        }
    }

    /// Returns the IPv6 address in the namespace of the guest at `interface`.
    pub(crate) fn ipv6_of(interface: u32) -> Ipv6Addr {
        Ipv6Addr::from_bits(GUESTS_6.0.to_bits() | u128::from(interface))
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.0.descriptor()
    }

    /// Configures the veth peer of `interface` with the service addresses and the routes back to guests.
    pub(super) fn configure_peer(&self, interface: u32) -> Result<(), DeviceError> {
        let configure_error = |error| DeviceError::Configure(SERVICES_LINK.to_owned(), error);
        let mut netlink = self.run_inside(Netlink::open)?;
        let link = namespace::find_peer(&mut netlink, SERVICES_LINK, interface).map_err(configure_error)?;
        let up = LinkUnspec::new_with_ifindex(link.index).arp(false).up().build();
        netlink.execute(RouteNetlinkMessage::SetLink(up), 0).map_err(configure_error)?;
        for (service_address, prefix) in SERVICES.into_iter().zip(guest_prefixes()) {
            let result = addressing::add_address(&mut netlink, link.index, service_address.into());
            let result = result.and_then(|()| addressing::put_direct_route(&mut netlink, link.index, prefix));
            match result {
                Err(error) if service_address.is_ipv6() => {
                    tracing::warn!(%error, "guest services are unavailable over IPv6, which this node lacks");
                }
                result => result.map_err(configure_error)?,
            }
        }
        Ok(())
    }

    /// Lets the veth peer of `interface` transmit now that both ends are up.
    pub(super) fn sync_peer_carrier(&self, interface: u32) -> Result<(), DeviceError> {
        let mut netlink = self.run_inside(Netlink::open)?;
        namespace::find_peer(&mut netlink, SERVICES_LINK, interface)
            .and_then(|link| Link::sync_carrier(&mut netlink, link.index))
            .map_err(|error| DeviceError::Configure(SERVICES_LINK.to_owned(), error))
    }
}

fn guest_prefixes() -> [IpNet; 2] {
    let ipv4 = IpAddr::from(GUESTS.0);
    let ipv6 = IpAddr::from(GUESTS_6.0);
    [IpNet::new(ipv4, GUESTS.1).unwrap_or_default(), IpNet::new(ipv6, GUESTS_6.1).unwrap_or_default()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_address_encodes_interface_index() {
        let interface = |text: &str| ServiceNamespace::interface_of(text.parse().unwrap());
        assert_eq!((interface("240.0.0.7"), interface("255.255.255.255")), (Some(7), Some(0x0fff_ffff)));
        assert_eq!((interface("fd50:4e50::7"), interface("fd50:4e50::ffff:ffff")), (Some(7), Some(u32::MAX)));
        for non_guest in ["239.255.255.255", "169.254.169.254", "::1", "fd50:4e50::1:0:0", "fd50:4e51::7"] {
            assert_eq!(interface(non_guest), None, "{non_guest}");
        }
        assert_eq!(ServiceNamespace::interface_of(ServiceNamespace::ipv6_of(7).into()), Some(7));
        assert_eq!(guest_prefixes().map(|prefix| prefix.to_string()), ["240.0.0.0/4", "fd50:4e50::/96"]);
    }
}

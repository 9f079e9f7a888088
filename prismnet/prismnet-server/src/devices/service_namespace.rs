//! The private network namespace for guest services, connected to the host by one interface.
//!
//! In there, a guest's address says by which interface of the machine it is plugged in. So ordinary sockets know who asks, whatever address a guest has
//! in its network, or does not have yet. The kernel's program gives packets these addresses (`services.h` in `prismnet-ebpf`) and sends everything on,
//! so nobody looks for neighbours. The namespace ends with the process, and the interface with it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::RawFd,
};

use ipnet::IpNet;
use prismnet_fabric::SERVICES;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};

use super::{
    TO_ROOM, addressing,
    error::DeviceError,
    namespace::{self, Namespace},
    netlink::Netlink,
};

/// 240.0.0.0/4, to which the number of an interface is added.
const GUESTS: (Ipv4Addr, u8) = (Ipv4Addr::new(240, 0, 0, 0), 4);
/// fd50:4e50::/96, likewise.
const GUESTS_6: (Ipv6Addr, u8) = (Ipv6Addr::new(0xfd50, 0x4e50, 0, 0, 0, 0, 0, 0), 96);

/// The namespace. It is there for as long as this is.
#[derive(Debug)]
pub(crate) struct ServiceNamespace(Namespace);

impl ServiceNamespace {
    /// Needs `CAP_SYS_ADMIN`.
    pub(crate) fn new() -> io::Result<Self> {
        Namespace::create("of the network's services").map(Self)
    }

    /// Does something on a thread that is in there, such as opening a socket.
    pub(crate) fn visit<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> Result<T, DeviceError> {
        self.0.visit(work)
    }

    /// By which interface of the machine somebody is plugged in who has this address in there; `None`: it is no guest.
    pub(crate) fn interface_of(guest: IpAddr) -> Option<u32> {
        match guest {
            IpAddr::V4(address) => address.to_bits().checked_sub(GUESTS.0.to_bits()),
            IpAddr::V6(address) => {
                let number = address.to_bits().checked_sub(GUESTS_6.0.to_bits());
                number.and_then(|number| u32::try_from(number).ok())
            }
        }
    }

    /// The address of a guest in there.
    pub(crate) fn ipv6_of(interface: u32) -> Ipv6Addr {
        Ipv6Addr::from_bits(GUESTS_6.0.to_bits() | u128::from(interface))
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.0.descriptor()
    }

    /// Gives the other end of an interface of the machine, which is in there, the addresses at which guests ask, and the ways back to them.
    pub(super) fn settle(&self, interface: u32) -> Result<(), DeviceError> {
        let failed = |error| DeviceError::Change(TO_ROOM.to_owned(), error);
        let mut kernel = self.visit(Netlink::open)?;
        let link = namespace::end(&mut kernel, TO_ROOM, interface).map_err(failed)?;
        let up = LinkUnspec::new_with_index(link.index).arp(false).up().build();
        kernel.order(RouteNetlinkMessage::SetLink(up), 0).map_err(failed)?;
        for (own, guests) in SERVICES.into_iter().zip(guests()) {
            let done = addressing::add_address(&mut kernel, link.index, own.into());
            let done = done.and_then(|()| addressing::put_direct_route(&mut kernel, link.index, guests));
            match done {
                Err(error) if own.is_ipv6() => {
                    tracing::warn!(%error, "guest services are unavailable over IPv6, which this node lacks");
                }
                done => done.map_err(failed)?,
            }
        }
        Ok(())
    }
}

/// All addresses of guests in there.
fn guests() -> [IpNet; 2] {
    let (ipv4, ipv6) = (IpAddr::from(GUESTS.0), IpAddr::from(GUESTS_6.0));
    [(ipv4, GUESTS.1), (ipv6, GUESTS_6.1)].map(|(first, bits)| IpNet::new(first, bits).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_are_known_by_their_interfaces() {
        let interface = |text: &str| ServiceNamespace::interface_of(text.parse().unwrap());
        assert_eq!((interface("240.0.0.7"), interface("255.255.255.255")), (Some(7), Some(0x0fff_ffff)));
        assert_eq!((interface("fd50:4e50::7"), interface("fd50:4e50::ffff:ffff")), (Some(7), Some(u32::MAX)));
        for stranger in ["239.255.255.255", "169.254.169.254", "::1", "fd50:4e50::1:0:0", "fd50:4e51::7"] {
            assert_eq!(interface(stranger), None, "{stranger}");
        }
        assert_eq!(ServiceNamespace::interface_of(ServiceNamespace::ipv6_of(7).into()), Some(7));
        assert_eq!(guests().map(|guests| guests.to_string()), ["240.0.0.0/4", "fd50:4e50::/96"]);
    }
}

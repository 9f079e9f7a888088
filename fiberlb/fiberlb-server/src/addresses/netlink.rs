//! Gives addresses to network interfaces, by rtnetlink(7).
//!
//! Each address is given for some seconds and has to be renewed. So one that a process leaves behind when it is killed goes by itself, and a
//! process that is stuck loses what others have taken over. An address that is there for another reason is never touched.

use std::{collections::BTreeMap, io, net::IpAddr};

use fiberlb_xdp::netlink::request;
use rtnetlink::{
    packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE},
    packet_route::{
        RouteNetlinkMessage::{DelAddress, GetAddress, NewAddress},
        address::{AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, CacheInfo},
    },
};

/// Gives an address to an interface for so long; the kernel counts whole seconds. Fails with [`io::ErrorKind::AlreadyExists`] if the interface
/// has it already.
pub(super) fn add(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    request(NewAddress(expiring(interface, address, lifetime_s)), NLM_F_CREATE | NLM_F_EXCL).map(drop)
}

/// Lets an interface have an address for so long from now on, whether or not it has it.
pub(super) fn renew(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    request(NewAddress(expiring(interface, address, lifetime_s)), NLM_F_CREATE | NLM_F_REPLACE).map(drop)
}

/// Takes an address from an interface. That it is not there is no error.
pub(super) fn remove(interface: u32, address: IpAddr) -> io::Result<()> {
    match request(DelAddress(message(interface, address)), 0).map(drop) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
        removed => removed,
    }
}

/// The addresses of an interface, and whether each of them goes if nobody renews it.
pub(super) fn list(interface: u32) -> io::Result<BTreeMap<IpAddr, bool>> {
    let all = request(GetAddress(AddressMessage::default()), NLM_F_DUMP)?;
    Ok(all
        .iter()
        .filter_map(|found| match found {
            NewAddress(found) => address_at(interface, found),
            _ => None,
        })
        .collect())
}

fn address_at(interface: u32, message: &AddressMessage) -> Option<(IpAddr, bool)> {
    // The two attributes differ only on point-to-point links.
    let address = message.attributes.iter().fold(None, |found, attribute| match *attribute {
        AddressAttribute::Local(address) => Some(address),
        AddressAttribute::Address(address) => found.or(Some(address)),
        _ => found,
    })?;
    (message.header.index == interface)
        .then_some((address, !message.header.flags.contains(AddressHeaderFlags::Permanent)))
}

fn message(interface: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    (message.header.family, message.header.index) = (address.into(), interface);
    message.header.prefix_len = if address.is_ipv4() { 32 } else { 128 };
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}

fn expiring(interface: u32, address: IpAddr, lifetime_s: u32) -> AddressMessage {
    // The preferred lifetime stays 0, so that it is never the source of outgoing connections.
    let (mut message, mut lifetimes) = (message(interface, address), CacheInfo::default());
    lifetimes.ifa_valid = lifetime_s;
    message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    if address.is_ipv6() {
        // Usable at once, although another node may still have it.
        message.attributes.push(AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_they_are_given() {
        let address = "fd00::1".parse().unwrap();
        let message = expiring(7, address, 2);
        assert_eq!((address_at(7, &message), address_at(8, &message)), (Some((address, true)), None));
    }

    #[test]
    fn loopback_is_there_for_good() {
        let loopback = list(1).unwrap();
        assert_eq!(loopback.get(&IpAddr::from([127, 0, 0, 1])), Some(&false));
    }
}

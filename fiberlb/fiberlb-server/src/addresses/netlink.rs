//! Assigns addresses to network interfaces through rtnetlink(7).
//!
//! Each address has a lifetime of a few seconds and must be renewed. The addresses of a killed process
//! therefore expire, and a stuck process loses those that other nodes have taken over. Addresses configured
//! by other means are never changed.

use std::{collections::BTreeMap, io, net::IpAddr};

use fiberlb_xdp::netlink::request;
use rtnetlink::{
    packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE},
    packet_route::{
        RouteNetlinkMessage::{DelAddress, GetAddress, NewAddress},
        address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressHeaderFlags, AddressMessage},
    },
};

/// Adds an address that expires after `lifetime_s`; the kernel counts whole seconds. Fails with
/// [`io::ErrorKind::AlreadyExists`] if the interface already has the address.
pub(super) fn add(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    request(NewAddress(expiring_address_message(interface, address, lifetime_s)), NLM_F_CREATE | NLM_F_EXCL)
        .map(drop)
}

/// Resets the lifetime of an address, adding the address if it is missing.
pub(super) fn renew(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    request(
        NewAddress(expiring_address_message(interface, address, lifetime_s)),
        NLM_F_CREATE | NLM_F_REPLACE,
    )
    .map(drop)
}

/// Removes an address from an interface. Succeeds if the address is already absent.
pub(super) fn remove(interface: u32, address: IpAddr) -> io::Result<()> {
    match request(DelAddress(address_message(interface, address)), 0).map(drop) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
        result => result,
    }
}

/// Returns the addresses of an interface, each with `true` if it expires unless renewed.
pub(super) fn list(interface: u32) -> io::Result<BTreeMap<IpAddr, bool>> {
    let responses = request(GetAddress(AddressMessage::default()), NLM_F_DUMP)?;
    Ok(responses
        .iter()
        .filter_map(|response| match response {
            NewAddress(message) => parse_address(interface, message),
            _ => None,
        })
        .collect())
}

fn parse_address(interface: u32, message: &AddressMessage) -> Option<(IpAddr, bool)> {
    // The two attributes differ only on point-to-point links.
    let address = message.attributes.iter().fold(None, |found, attribute| match *attribute {
        AddressAttribute::Local(address) => Some(address),
        AddressAttribute::Address(address) => found.or(Some(address)),
        _ => found,
    })?;
    let expires = !message.header.flags.contains(AddressHeaderFlags::Permanent);
    (message.header.index == interface).then_some((address, expires))
}

fn address_message(interface: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = address.into();
    message.header.index = interface;
    message.header.prefix_len = if address.is_ipv4() { 32 } else { 128 };
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}

fn expiring_address_message(interface: u32, address: IpAddr, lifetime_s: u32) -> AddressMessage {
    // The preferred lifetime stays 0, so the address is never chosen as the source of outgoing connections.
    let mut message = address_message(interface, address);
    let mut lifetimes = AddressCacheInfo::default();
    lifetimes.ifa_valid = lifetime_s;
    message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    if address.is_ipv6() {
        // Skip duplicate address detection: the address must work immediately, even if another node still has
        // it.
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_message_round_trips() {
        let address = "fd00::1".parse().unwrap();
        let message = expiring_address_message(7, address, 2);
        assert_eq!(parse_address(7, &message), Some((address, true)));
        assert_eq!(parse_address(8, &message), None);
    }

    #[test]
    fn loopback_address_is_permanent() {
        let loopback = list(1).unwrap();
        assert_eq!(loopback.get(&IpAddr::from([127, 0, 0, 1])), Some(&false));
    }
}

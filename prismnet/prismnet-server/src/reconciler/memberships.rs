//! Joins the solicited-node multicast groups of the IPv6 addresses that this node answers for on a LAN.
//!
//! Cards, and switches with MLD snooping, drop the neighbour solicitations of a group without members.

use std::{collections::BTreeSet, io, net::Ipv6Addr};

use socket2::{Domain, Socket, Type};

/// `net.core.optmem_max` limits the groups of one socket, by default to about 300.
const GROUPS_PER_SOCKET: usize = 100;
/// `ff02::1:ff00:0/104` (RFC 4291 §2.7.1).
const SOLICITED_NODE: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);

#[derive(Debug, Default)]
pub(super) struct Memberships {
    /// Interfaces and groups.
    groups: BTreeSet<(u32, Ipv6Addr)>,
    sockets: Vec<Socket>,
}

impl Memberships {
    /// Joins the groups of these addresses at their interfaces, and then leaves all others.
    pub(super) fn set(&mut self, addresses: impl Iterator<Item = (u32, Ipv6Addr)>) -> io::Result<()> {
        let group =
            |address: Ipv6Addr| Ipv6Addr::from_bits(SOLICITED_NODE.to_bits() | address.to_bits() & 0xff_ffff);
        let groups: BTreeSet<_> = addresses.map(|(interface, address)| (interface, group(address))).collect();
        if groups == self.groups {
            return Ok(());
        }
        let mut sockets = Vec::new();
        for chunk in Vec::from_iter(&groups).chunks(GROUPS_PER_SOCKET) {
            let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
            chunk.iter().try_for_each(|(interface, group)| socket.join_multicast_v6(group, *interface))?;
            sockets.push(socket);
        }
        self.groups = groups;
        self.sockets = sockets;
        Ok(())
    }
}

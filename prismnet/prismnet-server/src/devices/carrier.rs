//! Tells whether a guest is running, by the carrier of its port's interface.

use std::io;

use rtnetlink::{
    LinkUnspec,
    packet_core::NLM_F_ACK,
    packet_route::{
        RouteNetlinkMessage,
        link::{LinkFlags, LinkHeader},
    },
};

use super::Devices;

impl Devices {
    /// Whether a process has the TAP device open, or the other end of the veth pair is up. The cache of links
    /// omits this, because each change there causes a reconciliation.
    pub(crate) fn has_carrier(&mut self, interface: u32) -> io::Result<bool> {
        let request = RouteNetlinkMessage::GetLink(LinkUnspec::new_with_ifindex(interface).build());
        let mut header = None;
        self.netlink.query(request, NLM_F_ACK, |_, body| header = LinkHeader::parse(body).ok())?;
        let header = header.ok_or(io::ErrorKind::NotFound)?;
        Ok(header.flags.contains(LinkFlags::LowerUp))
    }
}

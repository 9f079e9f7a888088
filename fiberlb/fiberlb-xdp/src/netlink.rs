//! Synchronous rtnetlink(7) requests, which the kernel answers immediately.

use std::io;

use nix::libc::NETLINK_ROUTE;
use rtnetlink::{
    packet_core::{Emitable as _, NLM_F_ACK, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload},
    packet_route::RouteNetlinkMessage,
    sys::Socket,
};

/// Sends a request with these additional flags, and returns the messages of the response.
///
/// # Errors
/// The kernel's error, or a response that cannot be parsed.
pub fn request(message: RouteNetlinkMessage, flags: u16) -> io::Result<Vec<RouteNetlinkMessage>> {
    let mut request = NetlinkMessage::from(message);
    request.header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
    let socket = Socket::new(NETLINK_ROUTE)?;
    let mut bytes = Vec::new();
    request.emit(&mut bytes).map_err(io::Error::other)?;
    socket.send(&bytes, 0)?;
    let mut messages = Vec::new();
    loop {
        let (datagram, _sender) = socket.recv_from_full()?;
        let mut offset = 0;
        while offset < datagram.len() {
            let response = NetlinkMessage::deserialize(&datagram[offset..]).map_err(io::Error::other)?;
            offset += (response.header.length as usize).next_multiple_of(4);
            match response.payload {
                NetlinkPayload::InnerMessage(message) => messages.push(message),
                NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                _ => return Ok(messages),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_route::link::LinkMessage;

    use super::*;

    #[test]
    fn kernel_returns_messages_or_an_error() {
        let link = |index| {
            let mut link = LinkMessage::default();
            link.header.index = index;
            request(RouteNetlinkMessage::GetLink(link), 0)
        };
        assert!(matches!(link(1).unwrap()[..], [RouteNetlinkMessage::NewLink(_)]));
        assert_eq!(link(0x7fff_fff0).unwrap_err().raw_os_error(), Some(nix::libc::ENODEV));
    }
}

//! A synchronous rtnetlink(7) client. It sends one request at a time, and the kernel replies immediately.
//!
//! Callers parse only the attributes that they need, because newer kernels add unknown ones and a dump of
//! thousands of interfaces has very many.

use std::{
    fmt, io,
    os::fd::{AsRawFd, RawFd},
};

use nix::libc::{NETLINK_NETFILTER, NETLINK_ROUTE};
use rtnetlink::{
    packet_core::{Emitable as _, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NlaBuffer},
    packet_route::RouteNetlinkMessage,
    sys::{Socket, SocketAddr},
};

/// The kernel splits long replies into datagrams below this size.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
const HEADER_BYTES: usize = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// The multicast group for link events.
const RTMGRP_LINK: u32 = 1;

/// A netlink socket. It stays bound to the network namespace in which it was opened, on any thread.
pub(super) struct Netlink {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Netlink {
    /// Opens a routing socket in this thread's network namespace.
    pub(super) fn open() -> io::Result<Self> {
        Self::connect(NETLINK_ROUTE)
    }

    /// Opens a socket for connection tracking.
    pub(super) fn netfilter() -> io::Result<Self> {
        Self::connect(NETLINK_NETFILTER)
    }

    fn connect(protocol: i32) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self { socket, sequence: 0, buffer: vec![0; DATAGRAM_BYTES_MAX] })
    }

    /// Opens a non-blocking socket that is subscribed to link events.
    pub(super) fn listen() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind(&SocketAddr::new(0, RTMGRP_LINK))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, sequence: 0, buffer: vec![0; DATAGRAM_BYTES_MAX] })
    }

    /// Sends a request and waits for its acknowledgement.
    pub(super) fn execute(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.query(message, NLM_F_ACK | flags, |_, _| {})
    }

    /// Requests a dump, and calls `read` with each message's type and body.
    pub(super) fn dump(
        &mut self,
        message: RouteNetlinkMessage,
        read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        self.query(message, NLM_F_DUMP, read)
    }

    /// Sends a request, and calls `read` for each reply before the final status.
    pub(super) fn query(
        &mut self,
        message: RouteNetlinkMessage,
        flags: u16,
        read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        let mut body = Vec::new();
        message.emit(&mut body).map_err(io::Error::other)?;
        self.request(message.message_type(), flags, &body, read)
    }

    /// Like [`Self::query`], for an encoded message.
    pub(super) fn request(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        mut read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut bytes = [&[0; HEADER_BYTES], body].concat();
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        bytes[..size_of::<u32>()].copy_from_slice(&length.to_ne_bytes());
        let mut header = NetlinkBuffer::new(&mut bytes).map_err(io::Error::other)?;
        header.set_message_type(kind);
        header.set_flags(NLM_F_REQUEST | flags);
        header.set_sequence_number(self.sequence);
        self.socket.send(&bytes, 0)?;
        let mut status = None;
        while status.is_none() {
            let expected = self.sequence;
            self.receive(|sequence, kind, body| match kind {
                // Skip replies to earlier, abandoned requests.
                _ if sequence != expected => {}
                NLMSG_DONE => status = Some(Ok(())),
                NLMSG_ERROR => status = Some(parse_ack(body)),
                _ => read(kind, body),
            })?;
        }
        status.unwrap_or(Ok(()))
    }

    /// Receives one datagram, and calls `read` with each message's sequence number, type and body.
    pub(super) fn receive(&mut self, mut read: impl FnMut(u32, u16, &[u8])) -> io::Result<()> {
        let length = self.socket.recv(&mut self.buffer, 0)?;
        let mut rest = &self.buffer[..length];
        while let Ok(message) = NetlinkBuffer::new(rest) {
            let body = message.payload();
            read(message.sequence_number(), message.message_type(), body);
            rest = rest.get((HEADER_BYTES + body.len()).next_multiple_of(4)..).unwrap_or_default();
        }
        Ok(())
    }
}

impl fmt::Debug for Netlink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Netlink").field(&self.socket.as_raw_fd()).finish()
    }
}

impl AsRawFd for Netlink {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

/// Parses the body of `NLMSG_ERROR`: a negated errno, or 0 for success.
fn parse_ack(body: &[u8]) -> io::Result<()> {
    match parse_u32(body).map(u32::cast_signed) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
        None => Err(io::Error::other("invalid response from the kernel")),
    }
}

/// Treats a request for a deleted interface as successful.
pub(super) fn ignore_enodev(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => Ok(()),
        result => result,
    }
}

pub(super) fn parse_u32(data: &[u8]) -> Option<u32> {
    data.first_chunk().copied().map(u32::from_ne_bytes)
}

/// Calls `read` with each attribute's type, without its flag bits, and payload.
pub(super) fn for_each_attribute<'a>(mut attributes: &'a [u8], mut read: impl FnMut(u16, &'a [u8])) {
    // Check for the end first, because the parser's error allocates.
    while !attributes.is_empty()
        && let Ok(attribute) = NlaBuffer::new(attributes)
    {
        read(attribute.kind_bare(), attribute.value());
        let length = usize::from(attribute.length()).next_multiple_of(4);
        attributes = attributes.get(length..).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_maps_errno_to_io_error() {
        parse_ack(&0_i32.to_ne_bytes()).unwrap();
        let error = parse_ack(&(-17_i32).to_ne_bytes()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert!(parse_ack(&[]).is_err());
    }

    #[test]
    fn attribute_parsing_stops_at_truncation() {
        let mut attributes = Vec::new();
        let complete = [8_u8, 0, 4, 0, 1, 2, 3, 4];
        for_each_attribute(&[&complete[..], &[8, 0, 5, 0, 1]].concat(), |kind, data| {
            attributes.push((kind, data.to_vec()))
        });
        assert_eq!(attributes, [(4, vec![1, 2, 3, 4])]);
    }

    #[test]
    fn attribute_parsing_skips_flags_and_padding() {
        let nested = [5_u8, 0, 1, 0x80, 7, 0, 0, 0];
        let big_endian = [6_u8, 0, 2, 0x40, 8, 9];
        let mut attributes = Vec::new();
        for_each_attribute(&[&nested[..], &big_endian].concat(), |kind, data| {
            attributes.push((kind, data.to_vec()))
        });
        assert_eq!(attributes, [(1, vec![7]), (2, vec![8, 9])]);
    }
}

//! Speaks with the kernel about interfaces, by rtnetlink(7): one question at a time, whose answer is there at once.
//!
//! Only those attributes are read that somebody needs: newer kernels have others, and thousands of interfaces have thousands of them.

use std::{
    fmt, io,
    os::fd::{AsRawFd, RawFd},
};

use rtnetlink::{
    packet_core::{
        NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer,
        NetlinkSerializable as _, NlasIterator,
    },
    packet_route::RouteNetlinkMessage,
    sys::{
        Socket, SocketAddr,
        protocols::{NETLINK_NETFILTER, NETLINK_ROUTE},
    },
};

/// The kernel cuts long answers into pieces that are shorter.
const PIECE_BYTES_MAX: usize = 64 << 10;
const HEADER_BYTES: usize = 16;
/// `RTMGRP_LINK`: news of interfaces.
const LINK_NEWS: u32 = 1;

/// A line to the kernel, about the network namespace in which it was opened, whoever uses it later.
pub(super) struct Netlink {
    socket: Socket,
    number: u32,
    answer: Vec<u8>,
}

impl Netlink {
    /// About the network namespace that the thread is in.
    pub(super) fn open() -> io::Result<Self> {
        Self::connect(NETLINK_ROUTE)
    }

    /// A socket for connection tracking.
    pub(super) fn netfilter() -> io::Result<Self> {
        Self::connect(NETLINK_NETFILTER)
    }

    fn connect(protocol: isize) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self { socket, number: 0, answer: Vec::with_capacity(PIECE_BYTES_MAX) })
    }

    /// One that hears whenever an interface changes, and never waits.
    pub(super) fn listen() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind(&SocketAddr::new(0, LINK_NEWS))?;
        socket.set_non_blocking(true)?;
        Ok(Self { socket, number: 0, answer: Vec::with_capacity(PIECE_BYTES_MAX) })
    }

    /// Has the kernel do something.
    pub(super) fn order(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.ask(message, NLM_F_ACK | flags, |_, _| {})
    }

    /// Asks for all that there are, and reads each answer's kind and body.
    pub(super) fn list(
        &mut self,
        message: RouteNetlinkMessage,
        read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        self.ask(message, NLM_F_DUMP, read)
    }

    /// Asks, and reads what comes before the end of the answer.
    pub(super) fn ask(
        &mut self,
        message: RouteNetlinkMessage,
        flags: u16,
        read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        let mut body = vec![0; message.buffer_len()];
        message.serialize(&mut body);
        self.request(message.message_type(), flags, &body, read)
    }

    /// Like [`Self::ask`], for an encoded message.
    pub(super) fn request(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        mut read: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        self.number = self.number.wrapping_add(1);
        let mut bytes = [&[0; HEADER_BYTES], body].concat();
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let mut header = NetlinkBuffer::new(&mut bytes);
        header.set_length(length);
        header.set_message_type(kind);
        header.set_flags(NLM_F_REQUEST | flags);
        header.set_sequence_number(self.number);
        self.socket.send(&bytes, 0)?;
        let mut end = None;
        while end.is_none() {
            let number = self.number;
            self.receive(|of, kind, body| match kind {
                // Something older that nobody has waited for.
                _ if of != number => {}
                NLMSG_DONE => end = Some(Ok(())),
                NLMSG_ERROR => end = Some(outcome(body)),
                _ => read(kind, body),
            })?;
        }
        end.unwrap_or(Ok(()))
    }

    /// Reads what has come: the number of the question, the kind and the body of each message.
    pub(super) fn receive(&mut self, mut read: impl FnMut(u32, u16, &[u8])) -> io::Result<()> {
        self.answer.clear();
        self.socket.recv(&mut self.answer, 0)?;
        let mut rest = self.answer.as_slice();
        while let Ok(message) = NetlinkBuffer::new_checked(rest) {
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

/// How an order has ended: an error's number, which is 0 if there is none.
fn outcome(body: &[u8]) -> io::Result<()> {
    match number(body).map(u32::cast_signed) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
        None => Err(io::Error::other("invalid response from the kernel")),
    }
}

/// An order whose interface is gone had nothing to do.
pub(super) fn unless_gone(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => Ok(()),
        done => done,
    }
}

/// The number at the beginning of some data.
pub(super) fn number(data: &[u8]) -> Option<u32> {
    data.first_chunk().copied().map(u32::from_ne_bytes)
}

/// Reads the kind and the data of each attribute.
pub(super) fn each(attributes: &[u8], mut read: impl FnMut(u16, &[u8])) {
    for attribute in NlasIterator::new(attributes).flatten() {
        read(attribute.kind(), attribute.value());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_says_what_went_wrong() {
        outcome(&0_i32.to_ne_bytes()).unwrap();
        let refused = outcome(&(-17_i32).to_ne_bytes()).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert!(outcome(&[]).is_err());
    }

    #[test]
    fn attributes_are_read_until_one_is_cut_off() {
        let (mut found, whole) = (Vec::new(), [8_u8, 0, 4, 0, 1, 2, 3, 4]);
        each(&[&whole[..], &[8, 0, 5, 0, 1]].concat(), |kind, data| found.push((kind, data.to_vec())));
        assert_eq!(found, [(4, vec![1, 2, 3, 4])]);
    }
}

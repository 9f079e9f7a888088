//! Batched datagram I/O with `recvmmsg` and `sendmmsg`.
//!
//! This is the crate's only `unsafe` module. The kernel takes arrays of headers that point into buffers, and
//! the available safe wrappers either rebuild them for every call or fail to reset the buffer lengths.
//! Invariants:
//! - Every pointer in a header points into the same [`Batch`], and is set just before the system call that
//!   reads it.
//! - Lengths returned by the kernel are clamped to the size of their buffers.

use std::{
    fmt, io,
    ops::Range,
    os::fd::{AsRawFd as _, BorrowedFd},
    ptr,
};

use nix::libc;

use super::address::{
    CONTROL_BYTES, FlowKey, NAME_BYTES, read_pktinfo, read_sockaddr, write_pktinfo, write_sockaddr,
};

/// Datagrams per system call.
const BATCH_SIZE: usize = 32;
/// Fits the largest datagram. Only pages that are written to use physical memory.
const DATAGRAM_BYTES: usize = 1 << 16;

/// A buffer for a socket address, with the alignment that the kernel requires.
#[repr(C, align(8))]
#[derive(Clone, Copy)]
struct SockaddrBuffer([u8; NAME_BYTES]);

#[repr(C, align(8))]
#[derive(Clone, Copy)]
struct ControlBuffer([u8; CONTROL_BYTES]);

pub(crate) struct Batch {
    data: Box<[u8]>,
    lengths: [usize; BATCH_SIZE],
    /// One per received datagram, plus a final one for sending.
    names: Box<[SockaddrBuffer]>,
    controls: Box<[ControlBuffer]>,
    vectors: Box<[libc::iovec]>,
    headers: Box<[libc::mmsghdr]>,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("lengths", &self.lengths).finish_non_exhaustive()
    }
}

impl Default for Batch {
    fn default() -> Self {
        // SAFETY: `mmsghdr` contains only integers and pointers, for which zero is valid.
        let header: libc::mmsghdr = unsafe { std::mem::zeroed() };
        let vector = libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 };
        Self {
            data: vec![0; BATCH_SIZE * DATAGRAM_BYTES].into(),
            lengths: [0; BATCH_SIZE],
            names: vec![SockaddrBuffer([0; NAME_BYTES]); BATCH_SIZE + 1].into(),
            controls: vec![ControlBuffer([0; CONTROL_BYTES]); BATCH_SIZE + 1].into(),
            vectors: vec![vector; BATCH_SIZE].into(),
            headers: vec![header; BATCH_SIZE].into(),
        }
    }
}

impl Batch {
    /// Replaces the batch's contents with the socket's pending datagrams, and returns their number.
    pub(super) fn receive(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let slots = self.data.as_chunks_mut::<DATAGRAM_BYTES>().0.iter_mut().zip(&mut self.vectors);
        let metadata = self.names.iter_mut().zip(&mut self.controls);
        for (((slot, vector), (name, control)), header) in slots.zip(metadata).zip(&mut self.headers) {
            *vector = libc::iovec { iov_base: slot.as_mut_ptr().cast(), iov_len: slot.len() };
            let header = &mut header.msg_hdr;
            header.msg_name = name.0.as_mut_ptr().cast();
            header.msg_namelen = NAME_LENGTH;
            header.msg_control = control.0.as_mut_ptr().cast();
            header.msg_controllen = CONTROL_BYTES;
            header.msg_iov = vector;
            header.msg_iovlen = 1;
        }
        let headers = self.headers.as_mut_ptr();
        // SAFETY: all `BATCH_SIZE` headers have just been pointed at this batch's buffers, with the correct
        // lengths.
        let received = unsafe {
            libc::recvmmsg(socket.as_raw_fd(), headers, BATCH_SIZE_U32, libc::MSG_DONTWAIT, ptr::null_mut())
        };
        let received = usize::try_from(received).map_err(|_negative| io::Error::last_os_error())?;
        for (length, header) in self.lengths.iter_mut().zip(&self.headers).take(received) {
            *length = (header.msg_len as usize).min(DATAGRAM_BYTES);
        }
        Ok(received.min(BATCH_SIZE))
    }

    /// The flow key of a received datagram, or `None` if it cannot be replied to.
    pub(super) fn flow_key(&self, index: usize) -> Option<FlowKey> {
        let client = read_sockaddr(&self.names[index].0)?;
        let control_len = self.headers[index].msg_hdr.msg_controllen;
        Some(FlowKey { client, server: read_pktinfo(&self.controls[index].0, control_len) })
    }

    /// The total size of the datagrams in `range`.
    pub(super) fn bytes(&self, range: Range<usize>) -> u64 {
        self.lengths[range].iter().map(|length| *length as u64).sum()
    }

    /// Sends received datagrams to the client of `destination`, or else to the socket's peer. Returns the
    /// number of bytes sent. Datagrams that the kernel rejects are dropped.
    ///
    /// Fails if the peer refused an earlier datagram. The unsent datagrams can then be sent elsewhere.
    pub(super) fn send(
        &mut self,
        socket: BorrowedFd<'_>,
        range: Range<usize>,
        destination: Option<FlowKey>,
    ) -> io::Result<u64> {
        self.prepare_send(range.clone(), destination);
        let mut first = range.start;
        let mut sent_bytes = 0;
        while first < range.end {
            let rest = &mut self.headers[first..range.end];
            let count = u32::try_from(rest.len()).unwrap_or(BATCH_SIZE_U32);
            // SAFETY: `prepare_send` has just pointed these headers at this batch's buffers, with the correct
            // lengths.
            let sent =
                unsafe { libc::sendmmsg(socket.as_raw_fd(), rest.as_mut_ptr(), count, libc::MSG_DONTWAIT) };
            match usize::try_from(sent) {
                Ok(sent) if sent > 0 => {
                    sent_bytes += self.bytes(first..first + sent);
                    first += sent;
                }
                _ => {
                    let error = io::Error::last_os_error();
                    if error.kind() == io::ErrorKind::ConnectionRefused {
                        return Err(error);
                    }
                    first += 1;
                }
            }
        }
        Ok(sent_bytes)
    }

    /// Sets the destination and length in the headers of the datagrams in `range`.
    fn prepare_send(&mut self, range: Range<usize>, destination: Option<FlowKey>) {
        let name = &mut self.names[BATCH_SIZE].0;
        let control = &mut self.controls[BATCH_SIZE].0;
        let name_bytes = destination.map_or(0, |destination| write_sockaddr(destination.client, name));
        let control_bytes = destination
            .and_then(|destination| destination.server)
            .map_or(0, |server| write_pktinfo(server, control));
        let name = name.as_mut_ptr().cast();
        let control = control.as_mut_ptr().cast();
        for index in range {
            self.vectors[index].iov_len = self.lengths[index];
            let header = &mut self.headers[index].msg_hdr;
            header.msg_name = if name_bytes == 0 { ptr::null_mut() } else { name };
            header.msg_namelen = u32::try_from(name_bytes).unwrap_or(NAME_LENGTH);
            header.msg_control = if control_bytes == 0 { ptr::null_mut() } else { control };
            header.msg_controllen = control_bytes;
            header.msg_flags = 0;
        }
    }
}

const BATCH_SIZE_U32: u32 = 32;
const NAME_LENGTH: libc::socklen_t = 28;
const _: () = assert!(
    BATCH_SIZE_U32 as usize == BATCH_SIZE && NAME_LENGTH as usize == NAME_BYTES,
    "the lengths passed to the kernel must match the buffers"
);

#[cfg(test)]
mod tests {
    use std::{
        net::{Ipv4Addr, UdpSocket},
        os::fd::AsFd as _,
        time::Duration,
    };

    use nix::sys::socket::{setsockopt, sockopt};

    use super::*;

    fn socket() -> UdpSocket {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket
    }

    #[test]
    fn datagrams_are_forwarded_intact_and_in_order() {
        let client = socket();
        let upstream = socket();
        let member = socket();
        upstream.connect(member.local_addr().unwrap()).unwrap();
        let server = socket();
        let sent: Vec<Vec<u8>> = (0..40_u8).map(|number| vec![number; usize::from(number) * 50]).collect();
        for data in &sent {
            client.send_to(data, server.local_addr().unwrap()).unwrap();
        }
        let mut batch = Batch::default();
        let mut forwarded = 0;
        while forwarded < sent.len() {
            let count = batch.receive(server.as_fd()).unwrap();
            let key = batch.flow_key(0).unwrap();
            assert_eq!((key.client, key.server), (client.local_addr().unwrap(), None));
            assert!((1..count).all(|index| batch.flow_key(index) == Some(key)));
            let bytes = batch.bytes(0..count);
            assert_eq!(batch.send(upstream.as_fd(), 0..count, None).unwrap(), bytes);
            // The same batch can be sent to a second destination.
            assert_eq!(batch.send(server.as_fd(), 0..count, Some(key)).unwrap(), bytes);
            forwarded += count;
        }
        let mut buffer = vec![0; DATAGRAM_BYTES];
        for receiver in [&member, &client] {
            for data in &sent {
                let bytes = receiver.recv(&mut buffer).unwrap();
                assert!(buffer[..bytes] == data[..]);
            }
        }
    }

    #[test]
    fn reply_source_is_request_destination() {
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            // Some hosts have no IPv6.
            let Ok(server) = UdpSocket::bind(wildcard) else { continue };
            match server.local_addr().unwrap().is_ipv4() {
                true => setsockopt(&server, sockopt::Ipv4PacketInfo, &true).unwrap(),
                false => setsockopt(&server, sockopt::Ipv6RecvPacketInfo, &true).unwrap(),
            }
            let client = socket();
            // A connected socket ignores replies from other addresses.
            client.connect(("127.0.0.2", server.local_addr().unwrap().port())).unwrap();
            client.send(b"asked").unwrap();
            let mut batch = Batch::default();
            assert_eq!(batch.receive(server.as_fd()).unwrap(), 1);
            let key = batch.flow_key(0).unwrap();
            assert_eq!(key.server.unwrap().to_canonical(), Ipv4Addr::new(127, 0, 0, 2));
            batch.send(server.as_fd(), 0..1, Some(key)).unwrap();
            assert_eq!(client.recv(&mut [0; 10]).unwrap(), 5);
        }
    }

    #[test]
    fn empty_socket_returns_would_block() {
        let error = Batch::default().receive(socket().as_fd()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }
}

//! A batch of datagrams: received in one system call, answered in place, sent in one system call.
//!
//! This is the crate's only `unsafe` module. `recvmmsg` and `sendmmsg` take arrays of headers that point into
//! buffers. The existing safe wrappers rebuild those arrays for each packet, which costs as much as the
//! answer itself. Invariants:
//! - Every pointer in a header points into a buffer owned by the same [`Batch`], and is rewritten just before
//!   the system call that reads it, so moving a `Batch` is safe.
//! - Lengths from the kernel are clamped to their buffer's size before use.
//!
//! The module is independent of DNS, and allocates only in [`Batch::new`].
#![expect(unsafe_code, reason = "recvmmsg and sendmmsg have no safe binding that keeps its header arrays")]

use std::{
    fmt, io,
    net::{SocketAddr, SocketAddrV6},
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
};

/// Datagrams per system call. A larger batch gains nothing measurable and uses more cache.
pub(crate) const BATCH_SIZE: usize = 64;

/// Buffer size per query. It holds any datagram, because some clients send large updates only by UDP. A query
/// touches only the start of its slot, so the rest needs no memory. The size is an odd multiple of a cache line,
/// so that the slots map to different cache sets.
const RECEIVE_BYTES: usize = 1025 * 64;

/// Buffer size for one `IP_PKTINFO` or `IPV6_PKTINFO` control message.
const CONTROL_BYTES: usize = 64;

/// Ancillary data of one datagram, aligned for `cmsghdr`.
#[repr(C, align(8))]
#[derive(Clone, Copy)]
struct Control([u8; CONTROL_BYTES]);

/// Buffers and headers for [`BATCH_SIZE`] datagrams in each direction.
pub(crate) struct Batch {
    queries: Box<[u8]>,
    replies: Box<[u8]>,
    reply_bytes: usize,
    addresses: Box<[libc::sockaddr_storage]>,
    controls: Box<[Control]>,
    vectors: Box<[libc::iovec]>,
    receives: Box<[libc::mmsghdr]>,
    sends: Box<[libc::mmsghdr]>,
    /// Number of filled headers in `sends`.
    pending: usize,
    /// Whether to receive each query's destination address and reply from it. Only wildcard sockets need
    /// this.
    packet_info: bool,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("pending", &self.pending).finish_non_exhaustive()
    }
}

/// Where a datagram came from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source<'a> {
    /// Its position in the batch.
    pub(crate) index: usize,
    pub(crate) address: SocketAddr,
    /// Ancillary data that sets the reply's source address to the query's destination.
    pub(crate) control: &'a [u8],
}

/// The result of sending a batch.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct SendStats {
    /// Replies that the kernel accepted.
    pub(crate) sent: usize,
    /// Replies that the kernel rejected, for lack of a route or buffer space, or because of a filter.
    pub(crate) failed: usize,
}

fn empty_header() -> libc::mmsghdr {
    // SAFETY: `mmsghdr` is plain integers and pointers, for which all-zero is a valid (null, empty) value.
    unsafe { std::mem::zeroed() }
}

impl Batch {
    /// Allocates buffers for replies of up to `reply_bytes`.
    pub(crate) fn new(reply_bytes: usize, packet_info: bool) -> Batch {
        // An odd multiple of a cache line, for the same reason as `RECEIVE_BYTES`.
        let reply_bytes = (reply_bytes.div_ceil(64) | 1) * 64;
        // SAFETY: as `empty_header`: all-zero is a valid `sockaddr_storage` (family unspecified).
        let address: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        let vector = libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 };
        Batch {
            queries: vec![0; BATCH_SIZE * RECEIVE_BYTES].into(),
            replies: vec![0; BATCH_SIZE * reply_bytes].into(),
            reply_bytes,
            addresses: vec![address; BATCH_SIZE].into(),
            controls: vec![Control([0; CONTROL_BYTES]); BATCH_SIZE].into(),
            vectors: vec![vector; BATCH_SIZE].into(),
            receives: vec![empty_header(); BATCH_SIZE].into(),
            sends: vec![empty_header(); BATCH_SIZE].into(),
            pending: 0,
            packet_info,
        }
    }

    /// Waits for at least one datagram, receives up to a full batch, and returns the count. Fails with
    /// `WouldBlock` if the socket's receive timeout expires.
    pub(crate) fn receive(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        self.prepare_receive();
        let count = u32::try_from(BATCH_SIZE).unwrap_or(u32::MAX);
        // SAFETY: `receives` holds `BATCH_SIZE` headers, each of which `prepare_receive` just pointed at this
        // batch's own buffers with their true lengths; nothing else touches them during the call.
        let received = unsafe {
            libc::recvmmsg(
                socket.as_raw_fd(),
                self.receives.as_mut_ptr(),
                count,
                libc::MSG_WAITFORONE,
                ptr::null_mut(),
            )
        };
        usize::try_from(received).map_err(|_negative| io::Error::last_os_error())
    }

    fn prepare_receive(&mut self) {
        let slots = self.queries.as_chunks_mut::<RECEIVE_BYTES>().0.iter_mut().zip(&mut self.vectors);
        let metadata = self.addresses.iter_mut().zip(&mut self.controls);
        for (((query, vector), (address, control)), header) in slots.zip(metadata).zip(&mut self.receives) {
            vector.iov_base = query.as_mut_ptr().cast();
            vector.iov_len = RECEIVE_BYTES;
            let header = &mut header.msg_hdr;
            header.msg_name = ptr::from_mut(address).cast();
            header.msg_namelen = ADDRESS_BYTES;
            header.msg_iov = vector;
            header.msg_iovlen = 1;
            if self.packet_info {
                header.msg_control = control.0.as_mut_ptr().cast();
                header.msg_controllen = CONTROL_BYTES;
            }
        }
    }

    /// Iterates over the first `received` datagrams.
    pub(crate) fn queries(&self, received: usize) -> impl Iterator<Item = &[u8]> {
        let slots = self.queries.as_chunks::<RECEIVE_BYTES>().0.iter().zip(&self.receives).take(received);
        slots.map(|(query, header)| received_bytes(query, header))
    }

    /// Calls `answer(source, query, reply buffer)` for each of the first `received` datagrams, in order, and
    /// queues the replies for [`Batch::send`]. Datagrams from port 0 are skipped. Returns
    /// the number of datagrams without a reply.
    pub(crate) fn answer(
        &mut self,
        received: usize,
        mut answer: impl FnMut(Source<'_>, &[u8], &mut [u8]) -> Option<usize>,
    ) -> usize {
        let received = received.min(BATCH_SIZE);
        self.pending = 0;
        let mut queries = self.queries.as_chunks::<RECEIVE_BYTES>().0.iter();
        let mut replies = self.replies.chunks_exact_mut(self.reply_bytes);
        for slot in 0..received {
            let (Some(query), Some(reply)) = (queries.next(), replies.next()) else { break };
            let header = &mut self.receives[slot];
            let address = socket_address(&self.addresses[slot]);
            if address.port() == 0 {
                continue;
            }
            let control_bytes = header.msg_hdr.msg_controllen.min(CONTROL_BYTES);
            clear_interface(&mut self.controls[slot], control_bytes);
            let control = &self.controls[slot].0[..control_bytes];
            let source = Source { index: slot, address, control };
            let Some(length) = answer(source, received_bytes(query, header), reply) else { continue };
            // Reuse the slot's receive iovec for the reply.
            let vector = &mut self.vectors[slot];
            vector.iov_base = reply.as_mut_ptr().cast();
            vector.iov_len = length.min(self.reply_bytes);
            let send = &mut self.sends[self.pending].msg_hdr;
            *send = header.msg_hdr;
            send.msg_flags = 0;

            self.pending += 1;
        }
        received - self.pending
    }

    /// Sends the replies queued by [`Batch::answer`], skipping any that the kernel rejects.
    pub(crate) fn send(&mut self, socket: BorrowedFd<'_>) -> SendStats {
        let mut result = SendStats::default();
        let mut next = 0;
        while next < self.pending {
            let rest = &mut self.sends[next..self.pending];
            let count = u32::try_from(rest.len()).unwrap_or(u32::MAX);
            // SAFETY: `rest` holds headers that `answer` filled since the last receive. Their address, iovec
            // and control pointers refer to this batch's own buffers, which have not been modified since
            // (`&mut self`).
            let sent = unsafe { libc::sendmmsg(socket.as_raw_fd(), rest.as_mut_ptr(), count, 0) };
            match usize::try_from(sent) {
                Ok(sent) if sent > 0 => {
                    result.sent += sent;
                    next += sent;
                }
                _ => {
                    result.failed += 1;
                    next += 1;
                }
            }
        }
        self.pending = 0;
        result
    }
}

/// Returns the received bytes of a slot.
fn received_bytes<'a>(slot: &'a [u8], header: &libc::mmsghdr) -> &'a [u8] {
    &slot[..(header.msg_len as usize).min(slot.len())]
}

const ADDRESS_BYTES: libc::socklen_t = 128;
const _: () =
    assert!(size_of::<libc::sockaddr_storage>() == 128, "ADDRESS_BYTES must match sockaddr_storage");

fn socket_address(address: &libc::sockaddr_storage) -> SocketAddr {
    if i32::from(address.ss_family) == libc::AF_INET6 {
        // SAFETY: `sockaddr_storage` is larger than `sockaddr_in6`, at least as aligned, and any bytes are a
        // valid one.
        let address = unsafe { &*ptr::from_ref(address).cast::<libc::sockaddr_in6>() };
        let port = u16::from_be(address.sin6_port);
        return SocketAddrV6::new(address.sin6_addr.s6_addr.into(), port, 0, address.sin6_scope_id).into();
    }
    // SAFETY: `sockaddr_storage` is larger than `sockaddr_in`, at least as aligned, and any bytes are a valid
    // one.
    let address = unsafe { &*ptr::from_ref(address).cast::<libc::sockaddr_in>() };
    (address.sin_addr.s_addr.to_ne_bytes(), u16::from_be(address.sin_port)).into()
}

/// Clears the interface index of a received packet-info message but keeps its address, so that the reply is
/// routed normally. Link-local IPv6 keeps the index, since the reply would have no route without it.
fn clear_interface(control: &mut Control, bytes: usize) {
    const HEADER: usize = size_of::<libc::cmsghdr>();
    if bytes < HEADER {
        return;
    }
    // SAFETY: `Control` is aligned for `cmsghdr` and holds at least one; any bytes are a valid one.
    let header = unsafe { &*control.0.as_ptr().cast::<libc::cmsghdr>() };
    // `in_pktinfo` begins with the interface, `in6_pktinfo` ends with it.
    match (header.cmsg_level, header.cmsg_type) {
        (libc::IPPROTO_IP, libc::IP_PKTINFO) => control.0[HEADER..HEADER + 4].fill(0),
        (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
            let link_local = control.0[HEADER] == 0xfe && control.0[HEADER + 1] & 0xc0 == 0x80;
            if !link_local {
                control.0[HEADER + 16..HEADER + 20].fill(0);
            }
        }
        _ => (),
    }
}

#[cfg(test)]
mod tests {
    use std::{net::UdpSocket, os::fd::AsFd, time::Duration};

    use super::*;

    fn pair() -> (UdpSocket, UdpSocket) {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.connect(server.local_addr().unwrap()).unwrap();
        for socket in [&server, &client] {
            socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        }
        (server, client)
    }

    /// Receives `count` datagrams and replies to each through `edit`. Returns the number dropped.
    fn echo(
        server: &UdpSocket,
        count: usize,
        mut edit: impl FnMut(&[u8], &mut [u8]) -> Option<usize>,
    ) -> usize {
        let mut batch = Batch::new(512, false);
        let mut seen = 0;
        let mut dropped = 0;
        while seen < count {
            let received = batch.receive(server.as_fd()).unwrap();
            dropped += batch.answer(received, |_slot, query, reply| edit(query, reply));
            let sent = batch.send(server.as_fd());
            assert_eq!(sent.failed, 0);
            seen += received;
        }
        dropped
    }

    #[test]
    fn each_reply_matches_its_query() {
        let (server, client) = pair();
        for i in 0..100u8 {
            client.send(&[i; 20]).unwrap();
        }
        let dropped = echo(&server, 100, |query, reply| {
            reply[..query.len()].copy_from_slice(query);
            Some(query.len())
        });
        assert_eq!(dropped, 0);
        let mut buffer = [0; 64];
        for i in 0..100u8 {
            assert_eq!(client.recv(&mut buffer).unwrap(), 20);
            assert_eq!(buffer[..20], [i; 20]);
        }
    }

    #[test]
    fn dropped_and_large_datagrams_do_not_affect_others() {
        let (server, client) = pair();
        client.send(b"drop").unwrap();
        client.send(&vec![7; 65_000]).unwrap();
        client.send(b"keep").unwrap();
        let dropped = echo(&server, 3, |query, reply| {
            assert!([4, 65_000].contains(&query.len()));
            reply.get_mut(..query.len())?.copy_from_slice(query);
            (query != b"drop").then_some(query.len())
        });
        assert_eq!(dropped, 2);
        let mut buffer = [0; 64];
        let length = client.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"keep");
    }

    #[test]
    fn source_index_matches_query_order() {
        let (server, client) = pair();
        for i in 0..3u8 {
            client.send(&vec![i; 10 + usize::from(i)]).unwrap();
        }
        let mut batch = Batch::new(512, false);
        let mut seen = 0;
        while seen < 3 {
            let received = batch.receive(server.as_fd()).unwrap();
            let queries: Vec<Vec<u8>> = batch.queries(received).map(<[u8]>::to_vec).collect();
            assert_eq!(queries.len(), received);
            let dropped = batch.answer(received, |source, query, _reply| {
                assert_eq!(queries[source.index], query);
                assert_eq!(source.address, client.local_addr().unwrap());
                None
            });
            assert_eq!(dropped, received);
            seen += received;
        }
    }

    #[test]
    fn receive_timeout_returns_would_block() {
        let (server, _client) = pair();
        server.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let error = Batch::new(512, false).receive(server.as_fd()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }
}

//! The TCP connect probe. It is the default check, so a node may run it thousands of times per second.

use std::{cell::RefCell, io, net::SocketAddr, num::NonZeroU32, time::Duration};

use nix::libc::EINPROGRESS;
use socket2::{SockAddr, SockAddrStorage, Socket, Type};
use tokio::{net::TcpStream, task::yield_now};

/// The limit on cached sockets per address family. It exceeds the concurrent checks of 10,000 members.
const SPARE_MAX: usize = 256;

thread_local! {
    /// Disconnected IPv4 and IPv6 sockets for reuse. Creating and closing a socket is a third of the cost of
    /// a check.
    static SPARE: RefCell<[Vec<Socket>; 2]> = RefCell::default();
}

/// Connects, then resets the connection before the server application has to accept it. The kernel's response
/// is enough to pass the check.
pub(super) async fn probe(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<()> {
    // A socket stays bound to its interface, so it cannot be reused.
    if interface.is_some() {
        return connect(open(address, interface)?, address).await.map(drop);
    }
    let family = usize::from(address.is_ipv6());
    let cached = SPARE.with_borrow_mut(|spare| spare[family].pop());
    let socket = cached.map_or_else(|| open(address, None), Ok)?;
    socket.set_tcp_quickack(false)?;
    let socket = connect(socket, address).await?;
    SPARE.with_borrow_mut(|spare| {
        if spare[family].len() < SPARE_MAX && disconnect(&socket).is_ok() {
            spare[family].push(socket);
        }
    });
    Ok(())
}

/// A socket that resets its connection when it is closed, so that no port stays in use.
fn open(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<Socket> {
    let socket = crate::dial::socket(address, interface, Type::STREAM)?;
    socket.set_linger(Some(Duration::ZERO))?;
    Ok(socket)
}

async fn connect(socket: Socket, address: SocketAddr) -> io::Result<Socket> {
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() == Some(EINPROGRESS) => {}
        outcome => return outcome.map(|()| socket),
    }
    // A nearby member responds while the other due checks start, which saves registering the socket with
    // epoll.
    yield_now().await;
    if socket.peer_addr().is_ok() {
        return Ok(socket);
    }
    let stream = TcpStream::from_std(socket.into())?;
    stream.writable().await?;
    match stream.take_error()? {
        Some(error) => Err(error),
        None => Ok(stream.into_std()?.into()),
    }
}

/// Resets the connection and keeps the socket: see `AF_UNSPEC` in connect(2).
fn disconnect(socket: &Socket) -> io::Result<()> {
    let unspecified = SockAddrStorage::zeroed();
    let bytes = unspecified.size_of();
    // SAFETY: the storage is fully initialized, and its family is `AF_UNSPEC`, which has no fields.
    socket.connect(&unsafe { SockAddr::new(unspecified, bytes) })
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use futures::FutureExt as _;
    use tokio::time::timeout;

    use super::*;

    fn listener(host: Ipv4Addr) -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((host, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn reused_socket_reports_only_the_current_member() {
        let (_first, first_address) = listener(Ipv4Addr::new(127, 0, 0, 1));
        let (second, second_address) = listener(Ipv4Addr::new(127, 0, 0, 2));
        for address in [first_address, second_address, first_address] {
            probe(address, None).await.unwrap();
            assert_eq!(SPARE.with_borrow(|spare| spare[0].len()), 1);
        }
        drop(second);
        assert_eq!(probe(second_address, None).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        probe(first_address, None).await.unwrap();
    }

    #[tokio::test]
    async fn probe_waits_for_slow_member() {
        // With the accept queue full, the kernel drops the first SYN and responds to the retransmission.
        let (slow, slow_address) = listener(Ipv4Addr::LOCALHOST);
        socket2::SockRef::from(&slow).listen(0).unwrap();
        let _queued = TcpStream::connect(slow_address).await.unwrap();
        let mut pending_probe = probe(slow_address, None).boxed_local();
        assert!(timeout(Duration::from_millis(50), &mut pending_probe).await.is_err());
        drop(slow.accept().unwrap());
        pending_probe.await.unwrap();
    }
}

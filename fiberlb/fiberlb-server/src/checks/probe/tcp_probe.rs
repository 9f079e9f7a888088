//! The TCP connect probe. It is the default check, which a machine may make thousands of times in a second.

use std::{cell::RefCell, io, net::SocketAddr, num::NonZeroU32, time::Duration};

use nix::libc::EINPROGRESS;
use socket2::{SockAddr, SockAddrStorage, Socket, Type};
use tokio::{net::TcpStream, task::yield_now};

/// Of each family: more than the checks that 10,000 members have together.
const SPARE_MAX: usize = 256;

thread_local! {
    /// Sockets without a connection, of IPv4 and of IPv6. To make one and to close it costs a third of a check.
    static SPARE: RefCell<[Vec<Socket>; 2]> = RefCell::default();
}

/// Connects, and ends the connection before the server has to know of it: its kernel has taken it, which was the question.
pub(super) async fn knock(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<()> {
    // A socket stays bound to its interface, so it is not kept.
    if interface.is_some() {
        return connect(open(address, interface)?, address).await.map(drop);
    }
    let family = usize::from(address.is_ipv6());
    let socket =
        SPARE.with_borrow_mut(|spare| spare[family].pop()).map_or_else(|| open(address, None), Ok)?;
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
    // A member nearby answers while the other checks that are due begin. Then epoll need not know the socket.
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
    let nowhere = SockAddrStorage::zeroed();
    let bytes = nowhere.size_of();
    // SAFETY: all of it is initialized, and its family is `AF_UNSPEC`, which has no fields.
    socket.connect(&unsafe { SockAddr::new(nowhere, bytes) })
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
    async fn socket_that_is_used_again_tells_of_the_new_member_alone() {
        let [(_first, first), (second, closing)] =
            [1, 2].map(|host| listener(Ipv4Addr::new(127, 0, 0, host)));
        for address in [first, closing, first] {
            knock(address, None).await.unwrap();
            assert_eq!(SPARE.with_borrow(|spare| spare[0].len()), 1);
        }
        drop(second);
        assert_eq!(knock(closing, None).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        knock(first, None).await.unwrap();
    }

    #[tokio::test]
    async fn member_that_answers_late_is_waited_for() {
        // With its queue full, the kernel drops the first SYN, and answers when it comes again.
        let (slow, slow_at) = listener(Ipv4Addr::LOCALHOST);
        socket2::SockRef::from(&slow).listen(0).unwrap();
        let _queued = TcpStream::connect(slow_at).await.unwrap();
        let mut knocking = knock(slow_at, None).boxed_local();
        assert!(timeout(Duration::from_millis(50), &mut knocking).await.is_err());
        drop(slow.accept().unwrap());
        knocking.await.unwrap();
    }
}

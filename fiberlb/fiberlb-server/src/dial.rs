//! Opens sockets to members. A member in a PrismNET network is reached only through that network's interface,
//! because its address may also exist elsewhere.

use std::{io, net::SocketAddr, num::NonZeroU32};

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, UdpSocket};

pub(crate) fn socket(address: SocketAddr, interface: Option<NonZeroU32>, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
    if interface.is_some() {
        socket.bind_device_by_index_v4(interface)?;
    }
    Ok(socket)
}

/// Returns an unconnected TCP socket.
pub(crate) fn tcp(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<TcpSocket> {
    let socket = socket(address, interface, Type::STREAM)?;
    Ok(TcpSocket::from_std_stream(socket.into()))
}

/// Returns a UDP socket connected to `address`, so it exchanges datagrams only with that peer.
pub(crate) fn udp(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<UdpSocket> {
    let socket = socket(address, interface, Type::DGRAM)?;
    socket.connect(&address.into())?;
    UdpSocket::from_std(socket.into())
}

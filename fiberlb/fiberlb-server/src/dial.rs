//! Sockets to members. One in a network of PrismNET is reached only by that network's interface, whoever else has its address.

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

/// A socket that is not connected yet.
pub(crate) fn tcp(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<TcpSocket> {
    Ok(TcpSocket::from_std_stream(socket(address, interface, Type::STREAM)?.into()))
}

/// A socket that sends to this address alone, and hears nobody else.
pub(crate) fn udp(address: SocketAddr, interface: Option<NonZeroU32>) -> io::Result<UdpSocket> {
    let socket = socket(address, interface, Type::DGRAM)?;
    socket.connect(&address.into())?;
    UdpSocket::from_std(socket.into())
}

//! Binds the DNS sockets: for each address, one TCP listener and one UDP socket per worker.
//!
//! TCP is bound first. `SO_REUSEPORT` would let a second process silently share the UDP port, but the
//! exclusive TCP listener makes that process fail. Serving starts only after all sockets are bound.

use std::{
    io,
    net::{SocketAddr, TcpListener},
};

use socket2::{Domain, Protocol, Socket, Type};

use crate::{config::DnsConfig, udp};

/// Length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// Maximum number of attempts to find a free port when port 0 is configured.
const ATTEMPTS_MAX: u32 = 16;

/// A failure to bind a DNS listen address.
#[derive(Debug, thiserror::Error)]
#[error("dns.listen: cannot bind {address} for {transport}")]
pub struct ListenError {
    /// The address that could not be bound.
    pub address: SocketAddr,
    /// `TCP` or `UDP`.
    pub transport: &'static str,
    /// The operating system's error.
    #[source]
    pub source: io::Error,
}

/// The bound sockets, before serving starts.
#[derive(Debug)]
pub(crate) struct Listeners {
    pub(crate) tcp: Vec<TcpListener>,
    pub(crate) udp: udp::Sockets,
    pub(crate) udp_config: udp::WorkerConfig,
}

/// Binds all addresses. Port 0 becomes a port that is free for both transports.
pub(crate) fn bind(config: &DnsConfig) -> Result<Listeners, ListenError> {
    let mut attempt = 1;
    loop {
        match try_bind(config) {
            Err(error) if attempt < ATTEMPTS_MAX && is_ephemeral_port_clash(config, &error) => attempt += 1,
            other => return other,
        }
    }
}

/// Whether the kernel chose a TCP port that is in use for UDP, so that another attempt may succeed.
fn is_ephemeral_port_clash(config: &DnsConfig, error: &ListenError) -> bool {
    error.source.kind() == io::ErrorKind::AddrInUse && !config.listen.contains(&error.address)
}

fn try_bind(config: &DnsConfig) -> Result<Listeners, ListenError> {
    let mut tcp = Vec::with_capacity(config.listen.len());
    let mut addresses = Vec::with_capacity(config.listen.len());
    for &address in &config.listen {
        let tcp_error = |source| ListenError { address, transport: "TCP", source };
        let listener = bind_tcp(address).map_err(tcp_error)?;
        addresses.push(listener.local_addr().map_err(tcp_error)?);
        tcp.push(listener);
    }
    let workers = if config.workers == 0 { udp::core_count() } else { config.workers };
    let udp_config = udp::WorkerConfig {
        addresses,
        workers,
        payload_max: config.udp_payload_max,
        pin: config.pin_workers,
    };
    let udp = udp::bind(&udp_config).map_err(|(address, source)| ListenError {
        address,
        transport: "UDP",
        source,
    })?;
    Ok(Listeners { tcp, udp, udp_config })
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // A restart must not wait for connections of the last process to time out.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(address: SocketAddr) -> DnsConfig {
        DnsConfig { listen: vec![address], workers: 2, ..DnsConfig::default() }
    }

    #[test]
    fn port_0_is_one_port_for_both_transports() {
        let listeners = bind(&config("127.0.0.1:0".parse().unwrap())).unwrap();
        let address = listeners.tcp[0].local_addr().unwrap();
        assert_ne!(address.port(), 0);
        assert_eq!(listeners.udp_config.addresses, [address]);
    }

    #[test]
    fn port_in_use_error_names_address_and_transport() {
        let first = bind(&config("127.9.0.1:0".parse().unwrap())).unwrap();
        let address = first.udp_config.addresses[0];
        let error = bind(&config(address)).unwrap_err();
        assert_eq!((error.address, error.transport), (address, "TCP"));
        drop(first);
        let other = std::net::UdpSocket::bind("127.9.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let error = bind(&config(address)).unwrap_err();
        assert_eq!((error.address, error.transport), (address, "UDP"));
    }
}

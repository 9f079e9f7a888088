//! Reserves loopback ports for servers that a test starts or restarts later.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self, UnixDatagram},
    },
    process,
    sync::Mutex,
};

/// Below Linux's default `ip_local_port_range`, from which outgoing connections and binds to port 0 take theirs.
const PORTS: Range<u16> = 10_000..32_000;
/// The distance between the first ports of consecutive processes, so that a test rarely gets those of the last.
const PROCESS_STRIDE: usize = 37;

/// Abstract sockets that are named after the ports. The kernel keeps each name unique until its process exits.
static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// Returns an address that is free for TCP and UDP. No other test gets it while this process runs.
pub fn free_address() -> SocketAddr {
    let offset = process::id() as usize * PROCESS_STRIDE % PORTS.len();
    let mut candidates = PORTS.cycle().skip(offset).take(PORTS.len());
    candidates.find_map(reserve).unwrap()
}

fn reserve(port: u16) -> Option<SocketAddr> {
    let name = net::SocketAddr::from_abstract_name(format!("photon-test-port-{port}")).ok()?;
    let reservation = UnixDatagram::bind_addr(&name).ok()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    TcpListener::bind(address).ok()?;
    UdpSocket::bind(address).ok()?;
    RESERVATIONS.lock().unwrap().push(reservation);
    Some(address)
}

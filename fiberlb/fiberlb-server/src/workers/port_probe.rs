//! Detects ports that another program has bound with `SO_REUSEPORT`. Binding them with the same option would
//! succeed and split the traffic.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use photon_runtime::Takeover;
use socket2::{Domain, Socket, Type};

use super::sockets::bind_to_interface;

/// Workers close a released socket asynchronously, within this time.
const CLOSE_DELAY_MAX: Duration = Duration::from_secs(5);

/// Remembers recently released addresses, so that our own sockets are not mistaken for another program's.
#[derive(Debug, Default)]
pub(super) struct PortProbe(BTreeMap<SocketAddr, Instant>);

impl PortProbe {
    pub(super) fn release(&mut self, address: SocketAddr) {
        self.0.retain(|_, released| released.elapsed() < CLOSE_DELAY_MAX);
        self.0.insert(address, Instant::now());
    }

    /// Fails if an exclusive bind finds the address in use. Skipped where FiberLB's own sockets could be the
    /// cause.
    pub(super) fn ensure_free(
        &self,
        address: SocketAddr,
        kind: Type,
        bound: &BTreeSet<SocketAddr>,
        takeover: &Takeover,
    ) -> io::Result<()> {
        let overlaps = |own: &SocketAddr| {
            own.port() == address.port()
                && (*own == address || own.ip().is_unspecified() || address.ip().is_unspecified())
        };
        let closing = self
            .0
            .iter()
            .filter(|(_, released)| released.elapsed() < CLOSE_DELAY_MAX)
            .map(|(address, _)| address);
        if takeover.has_more() || bound.iter().chain(closing).any(overlaps) {
            return Ok(());
        }
        // For nodes without IPv6.
        let ipv4 = address.ip().is_unspecified().then(|| (Ipv4Addr::UNSPECIFIED, address.port()).into());
        let mut errors = ipv4.into_iter().chain([address]).filter_map(|address| bind(address, kind).err());
        errors.find(|error| error.kind() == io::ErrorKind::AddrInUse).map_or(Ok(()), Err)
    }
}

fn bind(address: SocketAddr, kind: Type) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    // Connections in TIME_WAIT do not count.
    socket.set_reuse_address(kind == Type::STREAM)?;
    bind_to_interface(&socket, address)?;
    socket.bind(&address.into())
}
